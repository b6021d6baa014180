//! After all computers are lost: where the backups are, what they hold, and the restore of the files.

use maud::html;
use zoneward_base::message::Text;
use zoneward_http::api::queries::alarms::AlarmView;
use zoneward_model::retention::alarms::AlarmCause;
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::disks::AttachedDisk;
use zoneward_ops::zone::recover::progress::RecoveryStatus;

use super::{FormRetry, Page, PageRequest, button, encoded, failure, live, page, start, warnings};
use crate::alarm;
use crate::recovery::running;
use crate::widgets::disks;
use crate::widgets::form::Field;
use crate::widgets::parts::{self, Icon, StatusColor, back, callout, command, heading, hero, name, named};

/// The backups that the 24 words have opened.
#[derive(Clone, Debug, Default)]
pub struct FoundZone {
    pub newest_ms: Option<u64>,
    /// Of the owner's key, as the kit prints it.
    pub fingerprint: String,
    /// Each lost computer, with its folders.
    pub computers: Vec<(String, Vec<String>)>,
    /// The other targets that are unreachable.
    pub away: Vec<String>,
    /// The sources that are suspect in the newest backup.
    pub alarms: Vec<AlarmView>,
}

#[derive(Clone, Default)]
pub struct ReturnProgress {
    pub files: Option<RecoveryStatus>,
    /// `true`: all files are restored, and backups run again.
    pub end: Option<Result<bool, Failure>>,
    /// Some restored files are corrupted.
    pub has_corruption: bool,
}

pub fn place(v: &PageRequest, all: &Result<Vec<AttachedDisk>, Text>) -> Page {
    let title = say!(v, "Where are the backups?");
    let pick = |disk: &AttachedDisk| {
        let point = disk.point().map(|point| encoded(point.as_os_str().as_encoded_bytes())).unwrap_or_default();
        button(v, &format!("open?place={point}"), named(say!(v, "Search @"), &[&disk.name]))
    };
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Have your printed recovery kit ready. Its second page lists your targets.")))
        (disks::list(v, all, pick))
        p { a href=(v.to("open")) { (say!(v, "They are in another folder, on a NAS or in online storage")) } }
    };
    live(title, body)
}

/// `place` is a folder, a credentials code, or empty.
pub fn open(v: &PageRequest, place: &str, retry: &FormRetry) -> Page {
    let title = say!(v, "Enter the 24 recovery words");
    let body = html! {
        (back(v, "loss", say!(v, "Choose a different location")))
        (heading(&title, say!(v, "They are on the first page of the recovery kit. This step changes nothing.")))
        (retry.notice(v, &["secret", "place"]))
        form.card method="post" action=(v.to("open")) autocomplete="off" {
            (Field::new("place", say!(v, "Folder or credentials code"))
                .hint(say!(v, "The last page of the kit has a credentials code for each NAS or online storage."))
                .fault(retry.fault(v, "place", say!(v, "This is not a folder or a complete credentials code."))).lines(place))
            (Field::new("secret", say!(v, "The 24 recovery words")).fault(retry.fault(v, "secret", say!(v, "This does not unlock the backups."))).lines(&retry.value("secret", "")))
            div { button { (say!(v, "Find my backups")) } }
        }
    };
    retry.finish(page(title, body))
}

pub fn found(v: &PageRequest, found: &FoundZone, warned: &[Text]) -> Page {
    let title = say!(v, "Found your backups");
    let second = match found.newest_ms {
        Some(at) => {
            say!(
                v,
                "The newest checkpoint is from {at}. If you expect a newer one, try another location.",
                at = v.when(&at)
            )
        }
        None => say!(v, "None of the backups was completed."),
    };
    let body = html! {
        (back(v, "loss", say!(v, "Choose a different location")))
        (heading(&title, second))
        p { (say!(v, "Compare this fingerprint with the second page of the kit, and stop if they differ: ")) code { (name(&found.fingerprint)) } }
        (warnings(v, warned))
        @for suspect in &found.alarms { (callout(StatusColor::Warn, html! {
            (alarm::sentences(v, suspect))
            @if suspect.cause == AlarmCause::Ruined {
                p { (say!(v, "Restore the files first. You can then replace the encrypted or damaged ones with their \
                     good versions.")) }
            } @else {
                p { (say!(v, "The newest state will be restored. Afterwards, you can open the last good checkpoint \
                     from the Overview page.")) }
            }
        })) }
        @if !found.away.is_empty() { p.hush { (named(say!(v, "Backups were also stored on @. If you still have it, plug it in and go back: it may have newer \
             checkpoints."), &[&found.away.join(", ")])) } }
        @if found.newest_ms.is_some() { form.card method="post" action=(v.to("return")) {
            fieldset.stack {
                legend { (say!(v, "Which computer does this one replace?")) }
                @for (computer, folders) in &found.computers { label.tick {
                    input type="radio" name="replaces" value=(computer) required checked[found.computers.len() == 1];
                    span { strong { (name(computer)) } " " span.hush { (name(folders.join(", "))) } }
                } }
            }
            p { (say!(v, "Its files are restored to their original locations and overwrite files with the same \
                 names. Continue only if none of the old computers still runs Zoneward.")) }
            div { button { (say!(v, "Restore the files")) } }
        } }
    };
    page(title, body)
}

/// `None`: a recovery was interrupted, and nothing works on it now.
pub fn returning(v: &PageRequest, r: Option<&ReturnProgress>, warned: &[Text]) -> Page {
    let again = || parts::post(v, "return", say!(v, "Resume the recovery"), false, &[]);
    let end = r.map_or(Some(&Ok(false)), |r| r.end.as_ref());
    let top = match end {
        None => {
            let second =
                say!(v, "The most important files are restored first. Leave the computer on and stay signed in.");
            hero(StatusColor::Plain, Icon::Clock, say!(v, "Recovering your files"), second, html! {})
        }
        Some(Ok(true)) if r.is_some_and(|r| r.has_corruption) => hero(
            StatusColor::Warn,
            Icon::Triangle,
            say!(v, "Your files were restored, but some are encrypted or damaged"),
            say!(v, "The next step replaces them with their good versions."),
            button(v, "rest", say!(v, "Continue")),
        ),
        Some(Ok(true)) => {
            let second = say!(v, "Next, restore everything else that was lost.");
            hero(
                StatusColor::Good,
                Icon::Tick,
                say!(v, "Your files were restored"),
                second,
                button(v, "rest", say!(v, "Continue")),
            )
        }
        Some(_) => {
            let second =
                say!(v, "Backups do not run until the recovery is finished. Plug in all remaining backup disks.");
            hero(StatusColor::Bad, Icon::Octagon, say!(v, "Some items are not yet restored"), second, again())
        }
    };
    let mut files = r.and_then(|r| r.files.clone());
    if let (Some(files), Some(Ok(true))) = (&mut files, end) {
        // The others belong to other computers.
        files.sources.retain(|source| source.stage.is_some());
    }
    let files = files.as_ref();
    let body = html! {
        (top)
        div #rest .stack data-live {
            @if let Some(Err(why)) = end { (failure(v, why)) }
            (warnings(v, warned))
            @if end.is_none() { @if let Some(files) = files { (running::card(v, files)) } }
            @if matches!(end, Some(Ok(false))) && (r.is_none() || files.is_some()) {
                p.hush { (say!(v, "If the remaining data cannot be found, this command abandons it:")) }
                (command(v, "zoneward recover --finish"))
            }
        }
        section #sources data-live { @if let Some(files) = files { (running::sources(v, files)) } }
    };
    live(say!(v, "Recovery"), body)
}
