//! A problem as a box: its sentence, and the button or the commands that repair it.

use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{NextStep, RatingCause};
use zoneward_ops::health::issues::safety_rating as level_text;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueArea, HealthIssueKind, Severity, Subject, TroubleView};
use zoneward_ops::zone::recover::pending::PendingItemKind;

use super::{PageRequest, alarm, plain_language};
use crate::widgets::addresses;
use crate::widgets::parts::{StatusColor, callout, command, gap, named, post, sentence};

/// How the console helps with a problem.
enum Remedy {
    BackUp,
    Open(String, String),
}

fn cure(v: &PageRequest, t: &TroubleView) -> Option<Remedy> {
    let open = |page: &str, label| Some(Remedy::Open(page.to_owned(), label));
    let add_target = || open("targets/new", say!(v, "Add a target"));
    let open_alarm =
        |is_of_corruption| open(&alarm::address(t.subject_id.as_ref()?), alarm::label(v, is_of_corruption));
    match &t.trouble.kind {
        // The problem that blocks its backup has the button.
        _ if t.trouble.hindered_by.is_some() => return None,
        HealthIssueKind::Level(cause) => match cause.next() {
            NextStep::AddSource => return open("sources/new", say!(v, "Choose a folder")),
            NextStep::AddTarget
            | NextStep::AddTargetElsewhere
            | NextStep::AddTargetOnOtherDevice
            | NextStep::AddTargetOnOtherDisk => {
                return add_target();
            }
            NextStep::Backup | NextStep::FillTarget | NextStep::StoreAgain => return Some(Remedy::BackUp),
            NextStep::InviteNode => return open("devices/new", say!(v, "Add a node")),
            NextStep::Restore { .. } | NextStep::SaveWhatIsLeft { .. } | NextStep::SaveAllThatIsLeft => {
                return open("files", say!(v, "Restore files"));
            }
            NextStep::PrintKit | NextStep::ConfirmKit => {
                return open("recovery#kit", say!(v, "Show me how"));
            }
            NextStep::LookAtCopies => return open("checks", say!(v, "Check now")),
            NextStep::FixPaths { .. } => return open("activity#past", say!(v, "See which files")),
            _ => {}
        },
        HealthIssueKind::BackupCut {} | HealthIssueKind::Backlog { .. } => return Some(Remedy::BackUp),
        HealthIssueKind::TargetFull { .. } => return add_target(),
        HealthIssueKind::TargetMended { .. } => return open("checks", say!(v, "Check now")),
        HealthIssueKind::NobodyTold {} | HealthIssueKind::NoticeUndelivered { .. } => {
            return open("notices", say!(v, "Set up alerts"));
        }
        HealthIssueKind::NoSchedule { .. } | HealthIssueKind::SourceUnscheduled { .. } => {
            return open("setup#schedules", say!(v, "Set a time"));
        }
        HealthIssueKind::NotBack { part: PendingItemKind::Ruined, .. } => return open_alarm(true),
        HealthIssueKind::TakeoverWaits { .. } => {
            return open(&addresses::mirrors(t.subject_id.as_ref()?), say!(v, "Show the mirrors"));
        }
        // No page helps with these, and a button would hide their commands.
        HealthIssueKind::Rollback { .. }
        | HealthIssueKind::RollbackUnreadable { .. }
        | HealthIssueKind::RollbackUnreported {}
        | HealthIssueKind::NotBack { .. }
        | HealthIssueKind::RecoveryUnfinished {} => return None,
        HealthIssueKind::BacklogGrows { .. } => return open("activity", say!(v, "See what is slow")),
        HealthIssueKind::BackupLate { .. } | HealthIssueKind::SourceLate { off: None, .. } => {
            return open("activity", say!(v, "See why"));
        }
        HealthIssueKind::MassChange { ruined, .. } => return open_alarm(*ruined),
        HealthIssueKind::MaybeOlder { .. } => return open_alarm(false),
        kind if kind.area() == HealthIssueArea::Kit => return open("recovery#kit", say!(v, "Show me how")),
        _ => {}
    }
    let (folder, label) = match t.subject {
        Subject::Source(_) => ("sources", say!(v, "View the source")),
        Subject::Device(_) => ("devices", say!(v, "View the node")),
        Subject::Target(_) => ("targets", say!(v, "View the target")),
        Subject::Zone => return None,
    };
    // Commands repair the rest, such as a wrong clock.
    let has_page = matches!(
        t.trouble.kind.area(),
        HealthIssueArea::Target | HealthIssueArea::Source | HealthIssueArea::Devices | HealthIssueArea::Zone
    );
    if !has_page {
        return None;
    }
    open(&format!("{folder}/{}", t.subject_id.as_ref()?), label)
}

/// The button for a problem, if the console can do or show something.
pub fn button(v: &PageRequest, t: &TroubleView, quiet: bool) -> Option<Html> {
    Some(match cure(v, t)? {
        Remedy::BackUp => post(v, "backups", say!(v, "Back up now"), quiet, &[]),
        Remedy::Open(page, label) => html! { a.button.quiet[quiet] href=(v.to(page)) { (label) } },
    })
}

/// The sentence below the first line of Home and Safety.
pub fn reason(v: &PageRequest, cause: Option<&RatingCause>) -> Html {
    match cause {
        Some(cause) => sentence(v, level_text::cause(cause), ""),
        None => {
            html! { (say!(v, "Some data is at risk or is not being backed up.")) }
        }
    }
}

pub fn tone(t: &TroubleView) -> StatusColor {
    match t.severity {
        Severity::Info => StatusColor::Plain,
        Severity::Warning => StatusColor::Warn,
        Severity::Error => StatusColor::Bad,
    }
}

fn text(v: &PageRequest, t: &TroubleView, (what, advice): (Text, Option<Text>)) -> Html {
    html! { p { (sentence(v, &what, t.subject.name())) @if let Some(advice) = advice { (gap(v)) (sentence(v, &advice, "")) } } }
}

/// The button that snoozes a problem.
pub fn later(v: &PageRequest, t: &TroubleView) -> Html {
    html! {
        form method="post" action=(v.to("later")) {
            button.bare name="key" value=(t.key) { (say!(v, "Remind me in 7 days")) }
        }
    }
}

/// On Home: one button, and perhaps one to snooze it.
pub fn short(v: &PageRequest, t: &TroubleView, may_put_off: bool) -> Html {
    let tone = if t.severity == Severity::Error { StatusColor::Bad } else { StatusColor::Warn };
    let details = || html! { a.button.quiet href=(v.to("safety")) { (say!(v, "See what to do")) } };
    callout(
        tone,
        html! {
            (text(v, t, plain_language::trouble(&t.trouble)))
            div.row {
                (button(v, t, true).unwrap_or_else(details))
                @if may_put_off { (later(v, t)) }
            }
        },
    )
}

/// A problem's commands, if they can help now: one, a choice of two, or numbered steps.
pub fn commands(v: &PageRequest, t: &HealthIssue) -> Option<Html> {
    let mut all = t.commands();
    let ways = t.kind.choice();
    if ways.is_some() && matches!(t.kind, HealthIssueKind::Rollback { .. }) {
        all.push(t!("zoneward rollback --undo"));
    }
    let colon = say!(v, ":");
    let device = t.device.as_deref();
    let lead = html! { @if let Some(device) = device { p.hush { (named(say!(v, "Run this on @:"), &[device])) } } };
    Some(match (all.as_slice(), ways) {
        _ if t.hindered_by.is_some() => return None,
        ([], _) => return None,
        ([one, other], Some([first, second])) => html! {
            div.stack.ways {
                // The second option for an offline node is typed on another.
                @let is_one_place = !matches!(t.kind, HealthIssueKind::Level(_));
                @if is_one_place { (lead) }
                p {
                    strong { (say!(v, "Either ")) }
                    @match device {
                        Some(device) if !is_one_place => {
                            (named(say!(v, "{way} on @", way = v.shown(first)), &[device]))
                        }
                        _ => (v.shown(first)),
                    }
                    (colon)
                }
                (command(v, one))
                p { strong { (say!(v, "Or ")) } (v.shown(second)) (colon) }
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
pub fn full(v: &PageRequest, t: &TroubleView) -> Html {
    let typed = commands(v, &t.trouble);
    callout(
        tone(t),
        html! {
            (text(v, t, plain_language::said(&t.trouble)))
            @if let Some(since) = &t.since { p.hush { (say!(v, "Since {at}", at = v.when(since))) } }
            @match button(v, t, true) {
                Some(button) => {
                    div.row { (button) }
                    @if let Some(typed) = &typed { details { summary.hush { (say!(v, "In a terminal")) } (typed) } }
                }
                None => @if let Some(typed) = &typed { (typed) },
            }
        },
    )
}
