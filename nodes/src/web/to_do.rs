//! A trouble as a box: its sentence, and the button or the commands that mend it.

use maud::{Markup, html};
use zoneward_actors::restore::rollback::Phase;
use zoneward_consensus::levels::Next;

use super::Visit;
use super::parts::{Tone, callout, command, gap, post, told};
use super::visit::encoded;
use crate::troubles::{Area, Kind, Severity, Subject, Trouble, TroubleView};
use crate::words::{self, capital};

/// How the console helps with a trouble.
enum Cure {
    BackUp,
    Open(String, String),
}

fn cure(v: &Visit, t: &TroubleView) -> Option<Cure> {
    let open = |page: &str, label| Some(Cure::Open(page.to_owned(), label));
    let add_target = || open("targets/new", say!(v, "Add a target", "添加备份目标"));
    match &t.trouble.kind {
        Kind::Level(cause) => match cause.next() {
            Next::AddSource => return open("sources/new", say!(v, "Choose a folder", "选择文件夹")),
            Next::AddTarget | Next::AddTargetElsewhere | Next::AddTargetOnOtherDevice | Next::AddTargetOnOtherDisk => {
                return add_target();
            }
            Next::Backup | Next::StoreAgain => return Some(Cure::BackUp),
            Next::InviteNode => return open("devices/new", say!(v, "Add a device", "添加设备")),
            Next::Restore { .. } | Next::SaveWhatIsLeft { .. } | Next::SaveAllThatIsLeft => {
                return open("files", say!(v, "Restore files", "恢复文件"));
            }
            Next::FixPaths { .. } => return open("activity#past", say!(v, "See which files", "查看是哪些文件")),
            _ => {}
        },
        Kind::BackupCut {} | Kind::Backlog { .. } => return Some(Cure::BackUp),
        Kind::TargetFull { .. } => return add_target(),
        Kind::BacklogGrows { .. } => return open("activity", say!(v, "See what is slow", "查看哪里太慢")),
        Kind::BackupLate { .. } | Kind::SourceLate { off: None, .. } => {
            return open("activity", say!(v, "See why", "查看原因"));
        }
        Kind::SuddenChange { .. } => {
            let page = format!("files?at={}&deleted", encoded(t.subject.name()));
            return open(&page, say!(v, "See which files", "查看是哪些文件"));
        }
        kind if kind.area() == Area::Kit => return open("recovery#kit", say!(v, "Show me how", "查看方法")),
        _ => {}
    }
    let (folder, label) = match t.subject {
        Subject::Source(_) => ("sources", say!(v, "Open the source", "打开备份源")),
        Subject::Device(_) => ("devices", say!(v, "Open the device", "打开设备")),
        Subject::Target(_) => ("targets", say!(v, "Open the target", "打开备份目标")),
        Subject::Zone => return None,
    };
    // Commands mend the rest, such as a wrong clock.
    let has_page = matches!(t.trouble.kind.area(), Area::Target | Area::Source | Area::Devices | Area::Zone);
    open(&format!("{folder}/{}", t.subject_id.as_ref().filter(|_| has_page)?), label)
}

pub fn is_cured_by_backup(v: &Visit, t: &TroubleView) -> bool {
    matches!(cure(v, t), Some(Cure::BackUp))
}

/// The button for a trouble, if the console can do or show something.
pub fn button(v: &Visit, t: &TroubleView, quiet: bool) -> Option<Markup> {
    Some(match cure(v, t)? {
        Cure::BackUp => post(v, "backups", say!(v, "Back up now", "立即备份"), quiet, &[]),
        Cure::Open(page, label) => html! { a.button.quiet[quiet] href=(v.to(page)) { (label) } },
    })
}

/// A sentence of [`words`], which holds names and paths. One that begins with a name keeps its small letter.
pub fn sentence(v: &Visit, text: &str, name: &str) -> Markup {
    let text = if !name.is_empty() && text.starts_with(name) || text.split(' ').next().is_some_and(|w| w.contains(":/"))
    {
        text.to_owned()
    } else {
        capital(text)
    };
    let end = if text.ends_with(['.', '。', '?', '？']) { String::new() } else { say!(v, ".", "。") };
    told(v, &(text + &end))
}

pub fn tone(t: &TroubleView) -> Tone {
    match t.severity {
        Severity::Info => Tone::Plain,
        Severity::Warning => Tone::Warn,
        Severity::Error => Tone::Bad,
    }
}

/// A trouble's sentence, and its advice. Behind a page a daemon runs, so the advice for a zone without one is left out.
pub fn said(v: &Visit, trouble: &Trouble) -> (String, Option<String>) {
    let (what, advice) = words::troubles::parts(v.lang, trouble);
    let Kind::Level(cause) = &trouble.kind else { return (what, advice) };
    let advice = match cause.next() {
        Next::MakeCopies => say!(v, "Zoneward makes the copies by itself", "Zoneward 会自动制作这些副本"),
        Next::StoreAgain => say!(v, "Zoneward backs the source up again by itself", "Zoneward 会自动重新备份该备份源"),
        Next::LookAtCopies => say!(v, "Zoneward reads a part of every copy by itself", "Zoneward 会自动抽查每个副本"),
        _ => return (what, advice),
    };
    (what, Some(advice))
}

fn text(v: &Visit, t: &TroubleView) -> Markup {
    let (what, advice) = said(v, &t.trouble);
    html! { p { (sentence(v, &what, t.subject.name())) @if let Some(advice) = advice { (gap(v)) (sentence(v, &advice, "")) } } }
}

/// On Home: one button, and perhaps a way to put it off.
pub fn short(v: &Visit, t: &TroubleView, may_put_off: bool) -> Markup {
    let tone = if t.severity == Severity::Error { Tone::Bad } else { Tone::Warn };
    let details = || html! { a.button.quiet href=(v.to("safety")) { (say!(v, "See what to do", "查看处理方法")) } };
    callout(
        tone,
        html! {
            (text(v, t))
            div.row {
                (button(v, t, true).unwrap_or_else(details))
                @if may_put_off {
                    form method="post" action=(v.to("later")) {
                        button.bare name="key" value=(t.key) { (say!(v, "Remind me in 7 days", "7 天后再提醒")) }
                    }
                }
            }
        },
    )
}

/// With its commands.
pub fn full(v: &Visit, t: &TroubleView) -> Markup {
    let mut commands = t.trouble.commands();
    if matches!(t.trouble.kind, Kind::Rollback { phase: Phase::Staging | Phase::Swapping | Phase::Swapped, .. }) {
        commands.push("zoneward rollback --undo".into());
    }
    let typed = html! {
        div.stack {
            @if let Some(device) = &t.device {
                p.hush { (say!(v, "Type this on ", "请在 ")) (super::parts::name(device)) (say!(v, ":", " 上输入：")) }
            }
            @for text in &commands { (command(v, text)) }
        }
    };
    callout(
        tone(t),
        html! {
            (text(v, t))
            @if let Some(since) = &t.since { p.hush { (say!(v, "Since {at}", "始于{at}", at = v.when(since))) } }
            @match button(v, t, true) {
                Some(button) => {
                    div.row { (button) }
                    @if !commands.is_empty() { details { summary.hush { (say!(v, "In a terminal", "在终端中操作")) } (typed) } }
                }
                None => @if !commands.is_empty() { (typed) },
            }
        },
    )
}
