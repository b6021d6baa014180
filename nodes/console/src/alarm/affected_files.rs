//! The corrupted files before and after, and the buttons that restore them.

use maud::{Html, html};
use zoneward_backup::ransomware::FileHarm;
use zoneward_http::api::queries::alarms::ransomware::{AlarmedSource, RuinView, RuinedFileView};
use zoneward_model::retention::alarms::AlarmCause;
use zoneward_ops::text::units::bytes;
use zoneward_pictures::PictureFormat;

use super::address;
use crate::PageRequest;
use crate::widgets::addresses::{self, of_version};
use crate::widgets::form::Field;
use crate::widgets::parts::{self, ByteProgress, Icon, icon, moment_warnings, name, named};

pub fn offer(v: &PageRequest, s: &AlarmedSource, found: &RuinView) -> Html {
    if found.reading.is_some() {
        let label = html! { (say!(v, "Checking each changed file. This page updates automatically.")) };
        let progress = ByteProgress { done: 0, total: None, bytes_per_second: 0, seconds_left: None };
        return parts::running(v, "reading", label, &progress, html! {});
    }
    let undo = |label: String| parts::post(v, &addresses::new_job(&s.id), label, false, &[("action", "undo")]);
    let is_of_corruption = s.alarm.as_ref().is_some_and(|it| it.cause == AlarmCause::Ruined && it.last_good.is_some());
    let can_end = is_of_corruption && found.doubts.is_empty() && !found.more && !found.keeps_alarm;
    html! {
        (moment_warnings(v, &[], &found.doubts))
        @if found.ruined_count > 0 {
            div.card {
                p { strong { (say!(v, "First stop the program that did this, or it will damage the files again.")) } }
                @if found.in_place && v.is_owner() {
                    p { (say!(v, "Each of these files is restored to its newest good version, under its original \
                         name. Other files are not changed. The damaged files are moved aside, not deleted.")) }
                    (undo(say!(v, "Undo the damage")))
                    details { summary.hush { (say!(v, "Or get a copy of the good versions")) } div.stack { (copies(v, s, found, true)) } }
                } @else {
                    p { (say!(v, "You get only the newest good version of each of these files. Copy them to their \
                         original locations, remove the damaged files, and return to this page after the next backup.")) }
                    @if s.is_elsewhere && v.is_owner() { @if let Some(device) = &s.put_back_on {
                        p { (named(say!(v, "In the console of @, you can do this with one click on this page."), &[device])) }
                    } }
                    (copies(v, s, found, false))
                }
                @if found.more { p { (say!(v, "These are only the first files. After they are restored, this page lists the next ones.")) } }
            }
        } @else if can_end && v.is_owner() {
            div.card {
                p { (say!(v, "If the good files are back in their original locations, there is nothing else to restore.")) }
                (undo(say!(v, "Clear the alarm")))
            }
        }
    }
}

/// A ZIP file, or a new folder on this node.
fn copies(v: &PageRequest, s: &AlarmedSource, found: &RuinView, quiet: bool) -> Html {
    let hint = say!(v, "The folder is created on the node that runs this console, and must not already exist.");
    html! {
        div.row {
            a.button.quiet[quiet] href=(v.to(address(&s.id) + "/archive")) { (say!(v, "Download as ZIP")) }
            span.hush { (bytes(found.bytes)) }
        }
        @if v.is_owner() {
            form.stack method="post" action=(v.to(addresses::new_job(&s.id))) {
                input type="hidden" name="action" value="undo";
                (Field::new("to", say!(v, "New folder")).hint(hint).input("text", &found.new_folder))
                div { button.quiet { (say!(v, "Save to this folder")) } }
            }
        }
    }
}

/// A path below its source.
fn inside<'a>(s: &AlarmedSource, path: &'a str) -> &'a str {
    path.strip_prefix(&s.name).and_then(|rest| rest.strip_prefix('/')).unwrap_or(path)
}

pub fn lists(v: &PageRequest, s: &AlarmedSource, found: &RuinView) -> Html {
    html! {
        @if !found.items.is_empty() {
            h2 { (say!(v, "Encrypted or damaged files")) }
            table.ruined {
                thead { tr { th scope="col" { (say!(v, "Before")) } th scope="col" { (say!(v, "Now")) } } }
                tbody { @for file in &found.items { (row(v, s, file)) } }
            }
        }
        @if !found.unjudged.is_empty() {
            h2 { (say!(v, "{files} could not be checked for damage", files = v.many(found.unjudged_count, "file", "files"))) }
            div.card {
                p { (say!(v, "These files may be damaged. Undo does not change them, so check whether they open.")) }
                @if found.keeps_alarm && s.is_open {
                    p { (say!(v, "Until you clear the alarm, it stays active and their earlier versions are kept.")) }
                }
                ul.paths { @for path in &found.unjudged { li { (name(inside(s, path))) } } }
            }
        }
        @if found.gone_count > 0 {
            p.card { (say!(v, "Deleted since the last good checkpoint: {files}. Undo does not restore deleted files.", files = v.many(found.gone_count, "file", "files"))) }
        }
        @if let Some(next) = &found.next { p { a href=(v.to(format!("{}?after={next}#ruined", address(&s.id)))) { (say!(v, "More files ›")) } } }
    }
}

fn row(v: &PageRequest, s: &AlarmedSource, file: &RuinedFileView) -> Html {
    let is_picture = PictureFormat::of_name(&file.path).is_some();
    let harm = match (file.harm, &file.remains) {
        (FileHarm::OtherName, None) => say!(v, "Missing, or renamed to an unknown name"),
        (_, None) => say!(v, "Damaged, then deleted"),
        (FileHarm::Emptied, _) => say!(v, "Empty"),
        (FileHarm::Overwritten, _) => say!(v, "Unreadable"),
        (FileHarm::LongerName | FileHarm::OtherName, _) => say!(v, "Unreadable and renamed"),
    };
    html! {
        tr {
            th scope="row" { div.row {
                @if is_picture { img loading="lazy" alt="" src=(v.to(of_version("thumbnail", &file.path, &file.good.on))); }
                div {
                    a href=(v.to(of_version("preview", &file.path, &file.good.on))) { (name(inside(s, &file.path))) }
                    div.hush { (v.moment(&file.good.at)) " · " span.nowrap { (bytes(file.size)) } }
                }
            } }
            td { div.row {
                // A corrupted photo has no picture.
                @if is_picture { (icon(Icon::Octagon)) }
                div { @if let Some(remains) = &file.remains { (name(inside(s, remains))) } div.hush { (harm) } }
            } }
        }
    }
}
