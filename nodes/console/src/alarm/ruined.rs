//! The ruined files before and after, and the buttons that give them back.

use maud::{Markup, html};
use zoneward_backup::ruin::FileHarm;
use zoneward_consensus::alarms::AlarmCause;
use zoneward_http::api::queries::alarms::ruin::{AlarmedSource, RuinView, RuinedFileView};
use zoneward_ops::units::bytes;
use zoneward_pictures::PictureFormat;

use super::address;
use crate::Visit;
use crate::addresses::{self, of_version};
use crate::form::Field;
use crate::parts::{self, ByteProgress, Icon, icon, moment_warnings, name, named};

pub fn offer(v: &Visit, s: &AlarmedSource, found: &RuinView) -> Markup {
    if found.reading.is_some() {
        let label = html! { (say!(v, "Each changed file is looked at. This page updates by itself.", "正在逐个查看改动过的文件，页面会自动更新。")) };
        let progress = ByteProgress { done: 0, total: None, bytes_per_second: 0, seconds_left: None };
        return parts::running(v, "reading", label, &progress, html! {});
    }
    let undo = |label: String| parts::post(v, &addresses::new_job(&s.id), label, false, &[("action", "undo")]);
    let is_of_ruin = s.alarm.as_ref().is_some_and(|it| it.cause == AlarmCause::Ruined && it.last_good.is_some());
    let can_end = is_of_ruin && found.doubts.is_empty() && !found.more && !found.keeps_alarm;
    html! {
        (moment_warnings(v, &[], &found.doubts))
        @if found.ruined_count > 0 {
            div.card {
                p { strong { (say!(v, "First stop whatever did this, or it will ruin them again.", "请先停止造成毁坏的程序，否则文件会再次被毁。")) } }
                @if found.in_place && v.is_owner() {
                    p { (say!(v, "Each of these files gets its newest good version, under its old name. All other files stay as they are. The ruined ones are put aside, and not deleted.",
                        "这些文件都会以原来的名字恢复为各自最新的完好版本。其他文件保持不变。被毁坏的文件会移到一旁，不会删除。")) }
                    (undo(say!(v, "Undo it", "撤销毁坏")))
                    details { summary.hush { (say!(v, "Or take a copy of the good versions", "或者另取一份完好的版本")) } div.stack { (copies(v, s, found, true)) } }
                } @else {
                    p { (say!(v, "You get the newest good version of each of these files, and no other file. Copy them to their places, take the ruined ones out, and come back here after the next backup.",
                        "您会得到这些文件各自最新的完好版本，不含其他文件。请把它们复制回原处，移走被毁坏的文件，下次备份之后再回到此页。")) }
                    @if s.is_elsewhere && v.is_owner() { @if let Some(device) = &s.put_back_on {
                        p { (named(say!(v, "In the console of @, this page does it with one button.", "在 @ 的控制台中，此页只需一个按钮即可完成。"), &[device])) }
                    } }
                    (copies(v, s, found, false))
                }
                @if found.more { p { (say!(v, "These are only the first files. Once they are back, this page finds the next ones.", "这只是第一批文件。它们恢复之后，此页会找出下一批。")) } }
            }
        } @else if can_end && v.is_owner() {
            div.card {
                p { (say!(v, "If the good files are back in their places, nothing else is left to do.", "如果完好的文件都已回到原处，就没有别的事要做了。")) }
                (undo(say!(v, "End the alarm", "解除警报")))
            }
        }
    }
}

/// A ZIP file, or a new folder on this device.
fn copies(v: &Visit, s: &AlarmedSource, found: &RuinView, quiet: bool) -> Markup {
    let hint = say!(
        v,
        "It is made on the device of this console, and must not exist yet.",
        "将在此控制台所在的设备上新建，不能是已有的文件夹。"
    );
    html! {
        div.row {
            a.button.quiet[quiet] href=(v.to(address(&s.id) + "/archive")) { (say!(v, "Download them as a ZIP", "下载为压缩包")) }
            span.hush { (bytes(found.bytes)) }
        }
        @if v.is_owner() {
            form.stack method="post" action=(v.to(addresses::new_job(&s.id))) {
                input type="hidden" name="action" value="undo";
                (Field::new("to", say!(v, "New folder", "新文件夹")).hint(hint).input("text", &found.new_folder))
                div { button.quiet { (say!(v, "Put them into this folder", "放入此文件夹")) } }
            }
        }
    }
}

/// A path below its source.
fn inside<'a>(s: &AlarmedSource, path: &'a str) -> &'a str {
    path.strip_prefix(&s.name).and_then(|rest| rest.strip_prefix('/')).unwrap_or(path)
}

pub fn lists(v: &Visit, s: &AlarmedSource, found: &RuinView) -> Markup {
    html! {
        @if !found.items.is_empty() {
            h2 { (say!(v, "The ruined files", "被毁坏的文件")) }
            table.ruined {
                thead { tr { th scope="col" { (say!(v, "Before", "之前")) } th scope="col" { (say!(v, "Now", "现在")) } } }
                tbody { @for file in &found.items { (row(v, s, file)) } }
            }
        }
        @if !found.unjudged.is_empty() {
            h2 { (say!(v, "{files} could not be judged", "有 {files}无法判断", files = v.many(found.unjudged_count, "file", "files", "个文件"))) }
            div.card {
                p { (say!(v, "These files may be damaged. An undo leaves them as they are, so try to open them.", "这些文件可能已损坏。撤销不会改动它们，请试着打开看看。")) }
                @if found.keeps_alarm && s.is_open {
                    p { (say!(v, "The alarm stays open and keeps their earlier versions until you end it.", "在您解除警报之前，警报会一直保留它们的早期版本。")) }
                }
                ul.paths { @for path in &found.unjudged { li { (name(inside(s, path))) } } }
            }
        }
        @if found.gone_count > 0 {
            p.card { (say!(v, "Deleted since the last good backup: {files}. An undo does not bring such files back.", "自最后一次完好的备份以来删除了 {files}。撤销不会找回这些文件。", files = v.many(found.gone_count, "file", "files", "个文件"))) }
        }
        @if let Some(next) = &found.next { p { a href=(v.to(format!("{}?after={next}#ruined", address(&s.id)))) { (say!(v, "Further files ›", "更多文件 ›")) } } }
    }
}

fn row(v: &Visit, s: &AlarmedSource, file: &RuinedFileView) -> Markup {
    let is_picture = PictureFormat::of_name(&file.path).is_some();
    let harm = match (file.harm, &file.remains) {
        (FileHarm::OtherName, None) => say!(v, "Gone, or under an unknown name", "已消失，或改成了未知的名字"),
        (_, None) => say!(v, "Ruined, then deleted", "被毁坏后又被删除"),
        (FileHarm::Emptied, _) => say!(v, "Empty", "已被清空"),
        (FileHarm::Overwritten, _) => say!(v, "Unreadable", "无法读取"),
        (FileHarm::LongerName | FileHarm::OtherName, _) => say!(v, "Unreadable, and renamed", "无法读取，且已改名"),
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
                // A ruined photo has no picture.
                @if is_picture { (icon(Icon::Octagon)) }
                div { @if let Some(remains) = &file.remains { (name(inside(s, remains))) } div.hush { (harm) } }
            } }
        }
    }
}
