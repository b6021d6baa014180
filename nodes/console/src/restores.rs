//! `restores/ID`: one restore, from its wait to its result.

#[cfg(test)]
mod examples;
pub mod new;

use actix_web::web::{Data, Path, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_actors::roles::restorer::put_back::PutBackCall;
use zoneward_http::api::queries::restores as queries;
use zoneward_http::api::queries::restores::RestoreView;
use zoneward_http::api::{Api, actions};
use zoneward_ops::text::units::{bytes, count};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::RestoreId;

use super::files::{fitting, html_len};
use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::access::signed_in::SignedIn;
use crate::widgets::form::Fields;
use crate::widgets::parts::{
    ByteProgress, StatusColor, back, callout, english, hero, moment_warnings, name, on_devices, post as button, running,
};

#[cfg(test)]
pub use self::examples::examples;

/// Paths that are listed, of those that were chosen.
const PATHS_SHOWN: usize = 6;

#[get("/restores/{id}")]
pub async fn show(
    api: Data<Api>,
    v: PageRequest,
    id: Path<String>,
    own: ReqData<SignedIn>,
    fields: Fields,
) -> PageResult {
    let restore = match (fields.text("device").parse(), id.parse()) {
        (Ok(device), Ok(id)) => queries::on_device((&api, &own.share()), device, PutBackCall::Show(id)).await?,
        _ => queries::shared(&api, &own.share(), &id)?,
    };
    v.show(&api, page(&v, &restore)).await
}

#[post("/restores/{id}/stop")]
pub async fn stop(api: Data<Api>, v: PageRequest, id: Path<String>, own: ReqData<SignedIn>) -> PageResult {
    queries::shared(&api, &own.share(), &id)?;
    match actions::restores::stop(&api, &id).await {
        // It ended by itself meanwhile, and its page says how.
        Err(problem) if queries::one(&api, &id)?.ended.is_none() => Err(problem),
        _ => Ok(v.redirect(format!("restores/{id}"))),
    }
}

#[post("/restores/{id}/retry")]
pub async fn retry(api: Data<Api>, v: PageRequest, id: Path<String>, own: ReqData<SignedIn>) -> PageResult {
    queries::shared(&api, &own.share(), &id)?;
    // A second click finds the restore of the first.
    let hash = sha256(&[b"zoneward retry\0", id.as_bytes()]);
    let again = actions::restores::again(
        &api,
        RestoreId(std::array::from_fn(|i| hash.0[i])),
        &id,
        zoneward_ops::Caller::Browser,
    )
    .await?;
    Ok(v.redirect(format!("restores/{}", again.id)))
}

fn page(v: &PageRequest, r: &RestoreView) -> Page {
    let (tone, first, second) = summary(v, r);
    let again = |label| button(v, &format!("restores/{}/retry", r.id), label, false, &[]);
    let action = match r.state {
        // Only its own node stops or repeats it.
        _ if r.elsewhere.is_some() => html! {},
        "incomplete" if r.failed > 0 => again(say!(v, "Retry failed files")),
        "failed" => again(say!(v, "Try again")),
        "stopped" => again(say!(v, "Restore the rest")),
        _ => html! {},
    };
    let body = html! {
        @if v.is_owner() { (back(v, "activity", say!(v, "Activity"))) } @else { (back(v, "files", say!(v, "All files"))) }
        (hero(tone, tone.icon(), &first, second, action))
        div #alarms .stack data-live { (super::alarm::notices(v, &r.alarms)) (crate::widgets::parts::warnings(v, &r.deleted_versions)) }
        div #progress data-live { @if r.ended.is_none() { (progress(v, r)) } }
        section #failed data-live { (failures(v, r)) }
        section #facts data-live { (facts(v, r)) (notes(v, r)) (moment_warnings(v, &r.taken, &r.doubts)) }
    };
    Page::new(if v.is_owner() { MenuEntry::Activity } else { MenuEntry::Files }, first, body).busy(r.ended.is_none())
}

fn summary(v: &PageRequest, r: &RestoreView) -> (StatusColor, String, Html) {
    let files = |n| v.many(n, "file", "files");
    let may_close = say!(v, "You can close this page. The restore continues, even after a restart.");
    let (tone, first, second) = match r.state {
        _ if r.stopping => (
            StatusColor::Plain,
            say!(v, "The restore is stopping"),
            say!(v, "This can take a while on a slow connection."),
        ),
        "waiting" => (StatusColor::Plain, say!(v, "The restore will start soon"), may_close),
        "running" => (StatusColor::Plain, say!(v, "Your files are being restored"), may_close),
        "done" if r.in_place => {
            (StatusColor::Good, say!(v, "Your files were restored"), say!(v, "They are in their original location."))
        }
        "done" => {
            let files = files(r.total_files.unwrap_or(r.files + r.kept));
            let size = bytes(r.total_bytes);
            (StatusColor::Good, say!(v, "Your files were restored"), say!(v, "{files}, {size}, in the folder below."))
        }
        "incomplete" if r.failed == 0 => (
            StatusColor::Warn,
            say!(v, "Some restored files may be corrupt"),
            say!(v, "They changed during their backup, and are listed below."),
        ),
        "incomplete" => {
            let why = match (r.unreachable, r.damaged) {
                (1.., _) => {
                    say!(v, "A target was unreachable. Connect it and try again.")
                }
                (_, 1..) => say!(
                    v,
                    "Some stored data is damaged or missing. If a target is offline, connect it and try again. An \
                     older version may be intact."
                ),
                _ => say!(v, "The reasons are listed below."),
            };
            // A failed path may be a whole folder or source, so only the restored files are counted.
            match r.files + r.kept {
                0 => (StatusColor::Bad, say!(v, "The files could not be restored"), why),
                n => (
                    StatusColor::Bad,
                    say!(v, "Some files could not be restored"),
                    say!(v, "Restored {back}. {why}", back = files(n)),
                ),
            }
        }
        "stopped" => (
            StatusColor::Warn,
            say!(v, "The restore was stopped"),
            say!(v, "Files that were already restored remain in the folder."),
        ),
        _ => {
            return (StatusColor::Bad, say!(v, "The restore failed"), english(v, r.why.clone().unwrap_or_default()));
        }
    };
    let is_suspect = tone == StatusColor::Good && !r.alarms.is_empty();
    (if is_suspect { StatusColor::Warn } else { tone }, first, html! { (second) })
}

fn progress(v: &PageRequest, r: &RestoreView) -> Html {
    let label = match (&r.waits_for, r.total_files) {
        (Some(why), _) => html! { (say!(v, "Waiting: ")) (english(v, why)) },
        (None, Some(total)) => {
            html! { (say!(v, "{done} of {total}", done = count(r.done_files), total = v.many(total, "file", "files"))) }
        }
        (None, None) => html! { (say!(v, "Restoring")) },
    };
    let total = (r.state == "running" || r.total_files.is_some()).then_some(r.total_bytes);
    let figures =
        ByteProgress { done: r.done_bytes, total, bytes_per_second: r.bytes_per_second, seconds_left: r.seconds_left };
    let stop_it = html! {
        @if r.elsewhere.is_none() {
            form method="post" action=(v.to(format!("restores/{}/stop", r.id))) { button.quiet.small disabled[r.stopping] { (say!(v, "Stop")) } }
        }
    };
    running(v, "restoring", label, &figures, stop_it)
}

fn paths(v: &PageRequest, all: &[String]) -> Html {
    html! {
        ul.paths {
            @for path in all.iter().take(PATHS_SHOWN) { li { (name(path)) } }
            @if all.is_empty() { li { (say!(v, "Everything")) } }
            @if all.len() > PATHS_SHOWN { li.hush { (say!(v, "and {n} more", n = all.len() - PATHS_SHOWN)) } }
        }
    }
}

fn facts(v: &PageRequest, r: &RestoreView) -> Html {
    html! {
        div.card { dl.facts {
            dt { (say!(v, "Destination folder")) } dd { strong { (name(&r.to)) } (on_devices(v, std::slice::from_ref(&r.device))) }
            dt { (say!(v, "Selection")) } dd { (paths(v, &r.paths)) }
            @if let Some(at) = r.taken.iter().filter(|taken| taken.moment).map(|taken| &taken.at).max() {
                dt { (say!(v, "From recovery point")) } dd { (zoneward_ops::i18n::capital(&v.second(at))) }
            } @else if let Some(started) = &r.checkpoint_started { dt { (say!(v, "From backup")) } dd { (v.moment(started)) } }
            dt { (say!(v, "Requested")) } dd { (v.moment(&r.asked)) }
            @if let Some(ended) = &r.ended { dt { (say!(v, "Ended")) } dd { (v.moment(ended)) } }
        } }
    }
}

/// Things that are not quite as they were stored.
fn notes(v: &PageRequest, r: &RestoreView) -> Html {
    let files = |n| v.many(n, "file", "files");
    html! {
        @if r.warnings + r.withheld + r.put_aside_count > 0 {
            (callout(StatusColor::Warn, html! {
                @if r.warnings > 0 {
                    p { (say!(v, "The owner or an attribute could not be set for {n}. The contents are intact.", n = files(r.warnings))) }
                }
                @if r.withheld > 0 {
                    p { (say!(v, "Special permissions were removed from {n} that came from another node.", n = files(r.withheld))) }
                }
                @if let Some(first) = r.put_aside.first() {
                    @if r.in_place {
                        p { (say!(v, "The replaced files were kept ({n}): see ", n = files(r.put_aside_count))) (name(&first.kept)) }
                    } @else {
                        p { (say!(v, "Moved aside {n} with a conflicting path. Nothing was lost: see ", n = files(r.put_aside_count))) (name(&first.kept)) }
                    }
                }
            }))
        }
    }
}

fn failures(v: &PageRequest, r: &RestoreView) -> Html {
    let row = |f: &queries::FailedPath| html! { tr { th scope="row" { (name(&f.path)) span.hush { (english(v, &f.why)) } } } };
    let rows = fitting(r.failed_paths.iter().map(row), html_len(&facts(v, r)) + 2000);
    let rest = r.failed.saturating_sub(rows.len() as u64);
    let used: usize = rows.iter().map(html_len).sum();
    let torn = fitting(r.torn.iter().map(row), html_len(&facts(v, r)) + used + 2000);
    html! {
        @if !torn.is_empty() {
            h2 { (say!(v, "Possibly corrupt")) }
            table { tbody { @for row in torn { (row) } } }
        }
        @if !rows.is_empty() {
            h2 { (say!(v, "Not restored")) }
            table { tbody { @for row in rows { (row) } } }
            @if rest > 0 { p.hush { (say!(v, "and {n} more", n = count(rest))) } }
        }
    }
}
