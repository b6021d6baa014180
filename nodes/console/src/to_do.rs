//! A trouble as a box: its sentence, and the button or the commands that mend it.

use maud::{Markup, html};
use zoneward_consensus::levels::{LevelCause, NextStep};
use zoneward_ops::recover::rest::NotBackKind;
use zoneward_ops::troubles::sentences::ways;
use zoneward_ops::troubles::{Severity, Subject, Trouble, TroubleArea, TroubleKind, TroubleView};
use zoneward_ops::words::{self, Lang};

use super::parts::{Tone, callout, command, gap, name, post, sentence};
use super::{Visit, addresses, alarm, plain};

/// How the console helps with a trouble.
enum Cure {
    BackUp,
    Open(String, String),
}

fn cure(v: &Visit, t: &TroubleView) -> Option<Cure> {
    let open = |page: &str, label| Some(Cure::Open(page.to_owned(), label));
    let add_target = || open("targets/new", say!(v, "Add a target", "添加备份目标"));
    let open_alarm = |is_of_ruin| open(&alarm::address(t.subject_id.as_ref()?), alarm::label(v, is_of_ruin));
    match &t.trouble.kind {
        // The trouble that hinders its backup has the button.
        _ if t.trouble.hindered_by.is_some() => return None,
        TroubleKind::Level(cause) => match cause.next() {
            NextStep::AddSource => return open("sources/new", say!(v, "Choose a folder", "选择文件夹")),
            NextStep::AddTarget
            | NextStep::AddTargetElsewhere
            | NextStep::AddTargetOnOtherDevice
            | NextStep::AddTargetOnOtherDisk => {
                return add_target();
            }
            NextStep::Backup | NextStep::FillTarget | NextStep::StoreAgain => return Some(Cure::BackUp),
            NextStep::InviteNode => return open("devices/new", say!(v, "Add a device", "添加设备")),
            NextStep::Restore { .. } | NextStep::SaveWhatIsLeft { .. } | NextStep::SaveAllThatIsLeft => {
                return open("files", say!(v, "Restore files", "恢复文件"));
            }
            NextStep::PrintKit | NextStep::ConfirmKit => {
                return open("recovery#kit", say!(v, "Show me how", "查看方法"));
            }
            NextStep::LookAtCopies => return open("checks", say!(v, "Check now", "立即检查")),
            NextStep::FixPaths { .. } => return open("activity#past", say!(v, "See which files", "查看是哪些文件")),
            _ => {}
        },
        TroubleKind::BackupCut {} | TroubleKind::Backlog { .. } => return Some(Cure::BackUp),
        TroubleKind::TargetFull { .. } => return add_target(),
        TroubleKind::TargetMended { .. } => return open("checks", say!(v, "Check now", "立即检查")),
        TroubleKind::NobodyTold {} | TroubleKind::NoticeUndelivered { .. } => {
            return open("notices", say!(v, "Set up warnings", "设置通知"));
        }
        TroubleKind::NoSchedule { .. } | TroubleKind::SourceUnscheduled { .. } => {
            return open("setup#schedules", say!(v, "Set a time", "设定时间"));
        }
        TroubleKind::NotBack { part: NotBackKind::Ruined, .. } => return open_alarm(true),
        TroubleKind::TakeoverWaits { .. } => {
            return open(&addresses::mirrors(t.subject_id.as_ref()?), say!(v, "Show the mirrors", "查看镜像"));
        }
        // No page helps with these, and a button would fold their commands away.
        TroubleKind::Rollback { .. }
        | TroubleKind::RollbackUnreadable { .. }
        | TroubleKind::RollbackUnreported {}
        | TroubleKind::NotBack { .. }
        | TroubleKind::RecoveryUnfinished {} => return None,
        TroubleKind::BacklogGrows { .. } => return open("activity", say!(v, "See what is slow", "查看哪里太慢")),
        TroubleKind::BackupLate { .. } | TroubleKind::SourceLate { off: None, .. } => {
            return open("activity", say!(v, "See why", "查看原因"));
        }
        TroubleKind::SuddenChange { ruined, .. } => return open_alarm(*ruined),
        TroubleKind::MaybeOlder { .. } => return open_alarm(false),
        kind if kind.area() == TroubleArea::Kit => return open("recovery#kit", say!(v, "Show me how", "查看方法")),
        _ => {}
    }
    let (folder, label) = match t.subject {
        Subject::Source(_) => ("sources", say!(v, "Open the source", "打开备份源")),
        Subject::Device(_) => ("devices", say!(v, "Open the device", "打开设备")),
        Subject::Target(_) => ("targets", say!(v, "Open the target", "打开备份目标")),
        Subject::Zone => return None,
    };
    // Commands mend the rest, such as a wrong clock.
    let has_page = matches!(
        t.trouble.kind.area(),
        TroubleArea::Target | TroubleArea::Source | TroubleArea::Devices | TroubleArea::Zone
    );
    if !has_page {
        return None;
    }
    open(&format!("{folder}/{}", t.subject_id.as_ref()?), label)
}

/// The button for a trouble, if the console can do or show something.
pub fn button(v: &Visit, t: &TroubleView, quiet: bool) -> Option<Markup> {
    Some(match cure(v, t)? {
        Cure::BackUp => post(v, "backups", say!(v, "Back up now", "立即备份"), quiet, &[]),
        Cure::Open(page, label) => html! { a.button.quiet[quiet] href=(v.to(page)) { (label) } },
    })
}

/// The sentence below the first line of Home and Safety.
pub fn reason(v: &Visit, cause: Option<&LevelCause>) -> Markup {
    match cause {
        Some(cause) => sentence(v, &words::cause(v.lang, cause), ""),
        None => {
            html! { (say!(v, "Some data is in danger, or goes without a backup.", "有些数据面临风险，或者没有得到备份。")) }
        }
    }
}

pub fn tone(t: &TroubleView) -> Tone {
    match t.severity {
        Severity::Info => Tone::Plain,
        Severity::Warning => Tone::Warn,
        Severity::Error => Tone::Bad,
    }
}

fn text(v: &Visit, t: &TroubleView, (what, advice): (String, Option<String>)) -> Markup {
    html! { p { (sentence(v, &what, t.subject.name())) @if let Some(advice) = advice { (gap(v)) (sentence(v, &advice, "")) } } }
}

/// The button that puts a trouble off.
pub fn later(v: &Visit, t: &TroubleView) -> Markup {
    html! {
        form method="post" action=(v.to("later")) {
            button.bare name="key" value=(t.key) { (say!(v, "Remind me in 7 days", "7 天后再提醒")) }
        }
    }
}

/// On Home: one button, and perhaps a way to put it off.
pub fn short(v: &Visit, t: &TroubleView, may_put_off: bool) -> Markup {
    let tone = if t.severity == Severity::Error { Tone::Bad } else { Tone::Warn };
    let details = || html! { a.button.quiet href=(v.to("safety")) { (say!(v, "See what to do", "查看处理方法")) } };
    callout(
        tone,
        html! {
            (text(v, t, plain::trouble(v, &t.trouble)))
            div.row {
                (button(v, t, true).unwrap_or_else(details))
                @if may_put_off { (later(v, t)) }
            }
        },
    )
}

/// A trouble's commands, if they can help now: one, a choice of two, or numbered steps.
pub fn commands(v: &Visit, t: &Trouble) -> Option<Markup> {
    let mut all = t.commands();
    let ways = ways::of(v.lang, &t.kind);
    if ways.is_some() && matches!(t.kind, TroubleKind::Rollback { .. }) {
        all.push("zoneward rollback --undo".into());
    }
    let colon = say!(v, ":", "：");
    let place = t.device.as_ref().map(|device| html! { (say!(v, "on ", "在 ")) (name(device)) (say!(v, "", " 上")) });
    let lead = html! { @if let Some(place) = &place { p.hush { (say!(v, "Type this ", "请")) (place) (say!(v, ":", "输入：")) } } };
    Some(match (all.as_slice(), ways) {
        _ if t.hindered_by.is_some() => return None,
        ([], _) => return None,
        ([one, other], Some([first, second])) => html! {
            div.stack.ways {
                // The second way of a silent device is typed on another.
                @let is_one_place = !matches!(t.kind, TroubleKind::Level(_));
                @if is_one_place { (lead) }
                @let there = html! { @if !is_one_place { @if let Some(place) = &place { (gap(v)) (place) } } };
                p {
                    strong { (say!(v, "Either ", "要么")) }
                    @if v.lang == Lang::Zh { (there) (first) } @else { (first) (there) }
                    (colon)
                }
                (command(v, one))
                p { strong { (say!(v, "Or ", "要么")) } (second) (colon) }
                (command(v, other))
            }
        },
        ([one], _) => html! { div.stack { (lead) (command(v, one)) } },
        (steps, _) => {
            html! { div.stack { (lead) ol.steps.typed { @for step in steps { li { (command(v, step)) } } } } }
        }
    })
}

/// With its commands.
pub fn full(v: &Visit, t: &TroubleView) -> Markup {
    let typed = commands(v, &t.trouble);
    callout(
        tone(t),
        html! {
            (text(v, t, plain::said(v, &t.trouble)))
            @if let Some(since) = &t.since { p.hush { (say!(v, "Since {at}", "开始时间：{at}", at = v.when(since))) } }
            @match button(v, t, true) {
                Some(button) => {
                    div.row { (button) }
                    @if let Some(typed) = &typed { details { summary.hush { (say!(v, "In a terminal", "在终端中操作")) } (typed) } }
                }
                None => @if let Some(typed) = &typed { (typed) },
            }
        },
    )
}
