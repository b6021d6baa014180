//! `sources/ID/alarm`: what is suspect, the last good time, and the two answers: undo it, or "that was me".

mod affected_files;
#[cfg(test)]
pub mod examples;
pub mod undone;

use actix_web::web::{Data, Path, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::queries::alarms::AlarmView;
pub use zoneward_http::api::queries::alarms::address;
use zoneward_http::api::queries::alarms::ransomware::{AlarmedSource, RuinView, alarmed_source, ruin};
use zoneward_http::api::{Api, Problem, actions, download};
use zoneward_model::retention::alarms::{AlarmCause, AlarmVerdict};
use zoneward_ops::Caller;
use zoneward_ops::errors::typed;

use super::visit::{TIMEOUT, encoded};
use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::access::signed_in::SignedIn;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{self, StatusColor, back, callout, command, gap, hero, name, named};
use crate::widgets::work::short_name;
use crate::widgets::{addresses, failures};

/// The files of each list on one page.
const FILES_MAX: usize = 20;
/// The alarms that another page shows.
const NOTICES_MAX: usize = 5;

/// The search for corrupted files. `None` if the source can only be restored as a whole.
type Search = Option<Result<RuinView, Problem>>;

#[get("/sources/{id}/alarm")]
pub async fn show(
    api: Data<Api>,
    v: PageRequest,
    own: ReqData<SignedIn>,
    id: Path<String>,
    fields: Fields,
) -> PageResult {
    let share = own.share();
    let source = alarmed_source(&api, &share, &id)?;
    let mut search = None;
    let may_be_corruption = source.alarm.as_ref().is_none_or(|alarm| alarm.cause == AlarmCause::Ruined);
    if source.is_judged && (may_be_corruption || fields.has("after")) {
        let cursor = exact(&fields, "after");
        search = Some(ruin((&api, &share), &id, (cursor.as_deref(), FILES_MAX), TIMEOUT).await);
    }
    v.show(&api, page(&v, &source, &search)).await
}

#[get("/sources/{id}/alarm/archive")]
pub async fn archive(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, id: Path<String>) -> PageResult {
    download::good_versions((&api, &own.share()), &id, v.lang).await
}

#[post("/sources/{id}/alarm")]
pub async fn that_was_me(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    actions::retention::that_was_me(&api, Caller::Browser, &id, fields.text("checkpoint").parse().unwrap_or(0)).await?;
    Ok(v.redirect(""))
}

fn page(v: &PageRequest, s: &AlarmedSource, search: &Search) -> Page {
    let found = search.as_ref().and_then(|found| found.as_ref().ok());
    let waits = found.is_some_and(|found| found.reading.is_some());
    let (tone, first) = verdict(v, s, search);
    let second = html! { @match &s.alarm {
        Some(alarm) => { (last_good(v, alarm)) (gap(v)) (say!(v, "The checkpoint from {at} raised the alarm.", at = v.second(&alarm.since))) },
        None if s.is_judged => (name(&s.name)),
        None => (say!(v, "Encrypted or damaged files can be detected only in folder sources.")),
    } };
    let body = html! {
        (back(v, "", say!(v, "Overview")))
        (hero(tone, tone.icon(), named(first, &[short_name(&s.name)]), second, html! {}))
        section #answers data-live {
            @match search {
                Some(Ok(found)) => (affected_files::offer(v, s, found)),
                Some(Err(problem)) => { (failures::notice(v, problem)) (whole(v, s, false)) },
                None => { (whole(v, s, false)) @if s.is_judged { p { (search_button(v, &s.id)) } } },
            }
            (own_doing(v, s))
        }
        section #corrupted data-live { @if let Some(found) = found { (affected_files::lists(v, s, found)) } }
        section #whole data-live { @if found.is_some() { (whole(v, s, true)) } }
    };
    // Each refresh reads the source, so the page is live only until it has its answer.
    Page { still: !waits, busy: waits, ..Page::new(MenuEntry::Files, say!(v, "Alarm"), body) }
}

/// The first line, with `@` for the source.
fn verdict(v: &PageRequest, s: &AlarmedSource, search: &Search) -> (StatusColor, String) {
    match (search, &s.alarm) {
        (Some(Ok(found)), _) if found.reading.is_some() => {
            (StatusColor::Plain, say!(v, "Scanning @ for encrypted or damaged files"))
        }
        (Some(Ok(found)), _) if found.ruined_count > 0 => {
            let files = v.many(found.ruined_count, "file in @ looks", "files in @ look");
            (StatusColor::Bad, say!(v, "{files} encrypted or damaged"))
        }
        (Some(Ok(found)), _) if found.unjudged_count > 0 || found.more || !found.doubts.is_empty() => {
            (StatusColor::Warn, say!(v, "Found no damage to undo in @"))
        }
        (Some(Ok(_)), _) => (StatusColor::Good, say!(v, "No files in @ look encrypted or damaged")),
        (_, Some(alarm)) if alarm.cause == AlarmCause::Unrestored => (StatusColor::Warn, cause(v, alarm)),
        (_, Some(alarm)) => (StatusColor::Bad, cause(v, alarm)),
        (_, None) => (StatusColor::Plain, say!(v, "@ has no alarm")),
    }
}

fn cause(v: &PageRequest, alarm: &AlarmView) -> String {
    match alarm.cause {
        AlarmCause::Ruined if alarm.answer == Some(AlarmVerdict::Undone) => {
            say!(v, "@ had encrypted or damaged files at this time")
        }
        AlarmCause::Ruined => {
            say!(v, "Files in @ look encrypted or damaged, possibly by ransomware")
        }
        AlarmCause::Changed => say!(v, "Most of @ changed at once"),
        AlarmCause::Unrestored => say!(v, "@ may be an older copy"),
    }
}

fn last_good(v: &PageRequest, alarm: &AlarmView) -> String {
    match (&alarm.last_good, alarm.checkpoint) {
        (Some(good), _) => say!(v, "The last known good state is from {at}.", at = v.second(&good.at)),
        (None, Some(_)) => say!(v, "The last good checkpoint was deleted."),
        (None, None) => say!(v, "This happened after the last backup."),
    }
}

/// The link to restore the entire source. `is_second`: the page offers an undo first.
fn whole(v: &PageRequest, s: &AlarmedSource, is_second: bool) -> Html {
    let Some(alarm) = &s.alarm else { return html! {} };
    let Some(good) = &alarm.last_good else {
        return html! { @if v.is_owner() { div.card {
            p { (say!(v, "A target server or a locked bucket may still have the deleted checkpoints:")) }
            (command(v, "zoneward recover --kept"))
        } } };
    };
    let files = format!("files?at={}", encoded(&s.name));
    let is_loaded = s.is_database && v.is_owner();
    let open = if is_loaded { addresses::load(&s.id, &good.on) } else { format!("{files}&on={}", encoded(&good.on)) };
    html! {
        div.card {
            h2 { @if is_second { (say!(v, "Or restore the whole source")) } @else { (say!(v, "If it was not you")) } }
            p {
                @if is_second { (say!(v, "Some kinds of damage cannot be detected. ")) }
                (named(say!(v, "The last good checkpoint contains all of @ as it was then, without later changes."), &[&s.name]))
            }
            div.row {
                a.button.quiet[is_second] href=(v.to(open)) { (say!(v, "Open the last good checkpoint")) }
                @if s.put_back_on.is_some() {
                    a.button.quiet href=(v.to(addresses::new_restore(&good.on, &s.name))) { (say!(v, "Restore the whole folder")) }
                }
                @if !is_second && !s.is_database { a.button.quiet href=(v.to(files + "&deleted")) { (say!(v, "View the current files")) } }
            }
            @if v.is_owner() { @if let Some(rollback) = &s.rollback_command {
                details open[!is_second && !is_loaded && s.put_back_on.is_none()] { summary.hush { (say!(v, "In a terminal")) } (command(v, rollback)) }
            } }
        }
    }
}

/// The answer "that was me".
fn own_doing(v: &PageRequest, s: &AlarmedSource) -> Html {
    if s.alarm.is_none() {
        return html! {};
    }
    html! { div.card {
        @if !v.is_owner() {
            p { (say!(v, "Contact the person who set up the backups. Only they can undo the damage or clear the alarm.")) }
        } @else if s.is_open {
            p { (say!(v, "If you made these changes yourself, or the problem is fixed, clear the alarm. Your files \
                 are not changed, and earlier checkpoints are not deleted immediately.")) }
            (parts::post(v, &address(&s.id), say!(v, "That was me"), true, &[("checkpoint", &s.newest_seq.to_string())]))
        } @else {
            p { (say!(v, "Someone answered “That was me”. An intruder could do that too, so the warnings remain for \
                 30 days. To clear them now, run this command and enter the passphrase:")) }
            (command(v, t!("zoneward undo {} --that-was-me", typed(&s.name))))
        }
    } }
}

/// The link to the first page of a source's corrupted files, whatever its alarm says.
pub fn search_button(v: &PageRequest, source: &str) -> Html {
    html! { a.button.quiet href=(v.to(address(source) + "?after=0")) { (say!(v, "Scan for damaged files")) } }
}

/// The text of the link to an alarm's page.
pub fn label(v: &PageRequest, is_of_corruption: bool) -> String {
    if is_of_corruption { say!(v, "View affected files") } else { say!(v, "See what happened") }
}

/// An alarm in two sentences.
pub fn sentences(v: &PageRequest, alarm: &AlarmView) -> Html {
    html! { p { strong { (named(cause(v, alarm), &[&alarm.name])) (say!(v, ". ")) } (last_good(v, alarm)) } }
}

/// Warns whoever gets suspect files, and links to the good ones.
pub fn notices(v: &PageRequest, all: &[AlarmView]) -> Html {
    let way = |alarm: &AlarmView| match (alarm.answer, &alarm.last_good) {
        // The source is repaired, so its page has no files.
        (Some(AlarmVerdict::Undone), Some(good)) => (
            format!("files?at={}&on={}", encoded(&alarm.name), encoded(&good.on)),
            say!(v, "Open the last good checkpoint"),
        ),
        _ => (address(&alarm.source), label(v, alarm.cause == AlarmCause::Ruined)),
    };
    html! {
        @for alarm in all.iter().take(NOTICES_MAX) {
            @let (page, label) = way(alarm);
            @let tone = if alarm.answer.is_none() { StatusColor::Bad } else { StatusColor::Warn };
            (callout(tone, html! { (sentences(v, alarm)) div.row { a.button.quiet href=(v.to(page)) { (label) } } }))
        }
        @if all.len() > NOTICES_MAX { p.hush { (say!(v, "and {n} more", n = all.len() - NOTICES_MAX)) } }
    }
}
