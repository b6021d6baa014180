//! After all computers are lost: where the backups are, what they hold, and the files that come back.

use maud::html;
use zoneward_base::message::Text;
use zoneward_http::api::queries::alarms::AlarmView;
use zoneward_model::retention::alarms::AlarmCause;
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::disks::AttachedDisk;
use zoneward_ops::zone::recover::progress::RecoveryStatus;

use super::{FormRetry, Page, Visit, button, encoded, failure, live, page, start, warnings};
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
    /// The other targets that do not answer.
    pub away: Vec<String>,
    /// The sources that are suspect in the newest backup.
    pub alarms: Vec<AlarmView>,
}

#[derive(Clone, Default)]
pub struct ReturnProgress {
    pub files: Option<RecoveryStatus>,
    /// `true`: all files are back, and backups run again.
    pub end: Option<Result<bool, Failure>>,
    /// Some of them came back corrupted.
    pub has_corruption: bool,
}

pub fn place(v: &Visit, all: &Result<Vec<AttachedDisk>, Text>) -> Page {
    let title = say!(v, "Where are the backups?");
    let pick = |disk: &AttachedDisk| {
        let point = disk.point().map(|point| encoded(point.as_os_str().as_encoded_bytes())).unwrap_or_default();
        button(v, &format!("open?place={point}"), named(say!(v, "Look on @"), &[&disk.name]))
    };
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Have the printed recovery kit at hand. Its second sheet lists the places.")))
        (disks::list(v, all, pick))
        p { a href=(v.to("open")) { (say!(v, "They are in another folder, on a NAS or in online storage")) } }
    };
    live(title, body)
}

/// `place` is a folder, a login code, or empty.
pub fn open(v: &Visit, place: &str, retry: &FormRetry) -> Page {
    let title = say!(v, "Type the 24 words");
    let body = html! {
        (back(v, "loss", say!(v, "Another place")))
        (heading(&title, say!(v, "They are on the first sheet of the recovery kit. Nothing is changed yet.")))
        (retry.notice(v, &["secret", "place"]))
        form.card method="post" action=(v.to("open")) autocomplete="off" {
            (Field::new("place", say!(v, "Folder or login code"))
                .hint(say!(v, "The last sheet has a login code for each NAS or online storage."))
                .fault(retry.fault(v, "place", say!(v, "This is no folder and no whole login code."))).lines(place))
            (Field::new("secret", say!(v, "The 24 words")).fault(retry.fault(v, "secret", say!(v, "This does not open the backups."))).lines(&retry.value("secret", "")))
            div { button { (say!(v, "Look for my backups")) } }
        }
    };
    retry.finish(page(title, body))
}

pub fn found(v: &Visit, found: &FoundZone, warned: &[Text]) -> Page {
    let title = say!(v, "Your backups are here");
    let second = match found.newest_ms {
        Some(at) => {
            say!(v, "The newest is from {at}. If you remember a newer one, try another place.", at = v.when(&at))
        }
        None => say!(v, "None of them was completed."),
    };
    let body = html! {
        (back(v, "loss", say!(v, "Another place")))
        (heading(&title, second))
        p { (say!(v, "The second sheet must have this fingerprint. If it differs, stop: ")) code { (name(&found.fingerprint)) } }
        (warnings(v, warned))
        @for suspect in &found.alarms { (callout(StatusColor::Warn, html! {
            (alarm::sentences(v, suspect))
            @if suspect.cause == AlarmCause::Ruined {
                p { (say!(v, "Bring the files back first. Then you are offered the good versions of the ruined ones.")) }
            } @else {
                p { (say!(v, "The newest state comes back. Afterwards, the overview leads to the last good backup.")) }
            }
        })) }
        @if !found.away.is_empty() { p.hush { (named(say!(v, "There were backups on @ too. If that still exists, plug it in and go back: it may have newer ones."), &[&found.away.join(", ")])) } }
        @if found.newest_ms.is_some() { form.card method="post" action=(v.to("return")) {
            fieldset.stack {
                legend { (say!(v, "Which computer does this one replace?")) }
                @for (computer, folders) in &found.computers { label.tick {
                    input type="radio" name="replaces" value=(computer) required checked[found.computers.len() == 1];
                    span { strong { (name(computer)) } " " span.hush { (name(folders.join(", "))) } }
                } }
            }
            p { (say!(v, "Its files go back to their old places, over any that have the same names. Do this only if none of the old computers still runs Zoneward.")) }
            div { button { (say!(v, "Bring the files back")) } }
        } }
    };
    page(title, body)
}

/// `None`: a recovery was interrupted, and nothing works on it now.
pub fn returning(v: &Visit, r: Option<&ReturnProgress>, warned: &[Text]) -> Page {
    let again = || parts::post(v, "return", say!(v, "Go on with it"), false, &[]);
    let end = r.map_or(Some(&Ok(false)), |r| r.end.as_ref());
    let top = match end {
        None => {
            let second = say!(v, "The most important come first. Leave the computer on, and stay signed in.");
            hero(StatusColor::Plain, Icon::Clock, say!(v, "Your files are coming back"), second, html! {})
        }
        Some(Ok(true)) if r.is_some_and(|r| r.has_corruption) => hero(
            StatusColor::Warn,
            Icon::Triangle,
            say!(v, "Your files are back, but some are ruined"),
            say!(v, "The next step gives them their good versions."),
            button(v, "rest", say!(v, "Go on")),
        ),
        Some(Ok(true)) => {
            let second = say!(v, "Next comes all else that was lost.");
            hero(
                StatusColor::Good,
                Icon::Tick,
                say!(v, "Your files are back"),
                second,
                button(v, "rest", say!(v, "Go on")),
            )
        }
        Some(_) => {
            let second = say!(v, "No backup runs until this has ended. Plug in all backup disks that are left.");
            hero(StatusColor::Bad, Icon::Octagon, say!(v, "Not everything is back yet"), second, again())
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
                p.hush { (say!(v, "If nothing more can be found, this command gives up the rest:")) }
                (command(v, "zoneward recover --finish"))
            }
        }
        section #sources data-live { @if let Some(files) = files { (running::sources(v, files)) } }
    };
    live(say!(v, "Recovery"), body)
}
