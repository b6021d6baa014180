//! The sentences for problems, for the first line of `status`, and for the checks of `doctor`.

use zoneward_actors::services::garage::engine::program::TESTED;
use zoneward_base::message::Text;

use super::{Headline, HealthIssue, HealthIssueArea, HealthIssueKind, Subject};
use crate::i18n;
use crate::text::escape::one_line;

/// The first line of `status` and of Home: the loss that the rating stands for.
pub fn headline(headline: Headline) -> Text {
    Text::from(match headline {
        Headline::Empty => "Nothing is backed up yet",
        Headline::NoSources => "Nothing is being backed up any more",
        Headline::Stopped => "Backups cannot run right now",
        Headline::Unreadable => "Some backups cannot be restored now",
        Headline::Attention => "Your backups need attention",
        Headline::Level(..=1) => "Your files are safe",
        Headline::Level(2) => "A disaster at your site, such as a fire, would lose some files",
        Headline::Level(3) => "If one node fails, files will be lost",
        Headline::Level(4) => "If one disk fails, files will be lost, but no important ones",
        Headline::Level(5) => "If one disk fails, important files will be lost",
        Headline::Level(6) => "Some files are lost. The rest can be saved",
        Headline::Level(7..) => "Zoneward cannot repair this zone automatically",
    })
}

pub fn text(issue: &HealthIssue) -> Text {
    match parts(issue) {
        (what, None) => what,
        (what, Some(advice)) => what + "; " + advice,
    }
}

/// Like [`text`], with the advice apart if it is a sentence of its own.
pub fn parts(issue: &HealthIssue) -> (Text, Option<Text>) {
    let what = without_commands(issue);
    match &issue.kind {
        HealthIssueKind::Level(cause) => (what, Some(i18n::next(&cause.next()))),
        kind => (kind.full_text(issue.subject.name(), what), None),
    }
}

/// The first of [`parts`], for views that show the commands separately.
pub fn without_commands(issue: &HealthIssue) -> Text {
    issue.kind.text(issue.subject.name(), issue.since_ms.unwrap_or(0))
}

/// The advice for a problem that has [`HealthIssue::hindered_by`].
pub fn hindered() -> Text {
    t!("fix the problem that blocks backups, then run a backup")
}

/// The effect of the problem just reported, until it is repaired.
pub fn meanwhile(effect: &Text) -> Text {
    t!("meanwhile, {effect}")
}

/// The commands of a problem. The node is named unless it is `me`, and an alternative to the first command says so.
pub fn commands(issue: &HealthIssue, me: &str) -> Vec<Text> {
    let mut all = issue.commands();
    if let Some(other) = all.get_mut(1)
        && issue.kind.choice().is_some()
        && !issue.kind.row().explains_choice
    {
        *other = t!("{other}  # or else");
    }
    on_device(all, issue.device.as_deref().filter(|d| *d != me))
}

/// Names the node on which to run the first command.
pub fn on_device(mut all: Vec<Text>, device: Option<&str>) -> Vec<Text> {
    if let Some(first) = all.first_mut()
        && let Some(device) = device
    {
        *first = t!("{first}  ## on {device}").elsewhere();
    }
    all
}

/// The sentence for a check of `doctor` that found no fault.
pub fn well(area: HealthIssueArea, subject: &Subject) -> Text {
    let name = subject.name();
    match area {
        HealthIssueArea::Zone => "no copy is known to be missing or damaged".into(),
        HealthIssueArea::Service => "the service starts at boot, and backups are scheduled".into(),
        HealthIssueArea::Devices => "all nodes are reachable".into(),
        HealthIssueArea::Clock => "the clocks of all nodes agree".into(),
        HealthIssueArea::Target => t!("target {name} passed its test"),
        HealthIssueArea::Source => t!("{name} has been backed up"),
        HealthIssueArea::Store => t!("the store's copies are verified, with Garage {TESTED}"),
        HealthIssueArea::Home => "the state directory is private, and is on a local disk with enough free space".into(),
        HealthIssueArea::Notices => "notifications are set up".into(),
        HealthIssueArea::Kit => "the recovery kit is not in the state directory".into(),
    }
}

/// The number of things that need attention.
pub fn summary(open: usize) -> Text {
    if open == 0 { t!("nothing needs attention") } else { t!("{open} to review") }
}

pub fn to_do() -> Text {
    t!("to do:")
}

/// The heading of the pending recovery list.
pub fn not_back() -> Text {
    t!("not yet restored:")
}

/// That list for a terminal: each row with its command, and the two commands that work on all rows.
pub fn pending_item_lines(rows: &[HealthIssue], me: &str) -> Vec<Text> {
    let mut lines = vec![not_back()];
    for row in rows {
        lines.push(t!("  - {}", text(row).map_plain(&one_line)));
        lines.extend(commands(row, me).iter().map(|command| t!("      {}", command.map_plain(&one_line))));
    }
    let is_own = |row: &&HealthIssue| {
        matches!(&row.kind, HealthIssueKind::NotBack { part, .. } if part.comes_with_the_rest())
            && row.device.as_deref().is_none_or(|it| it == me)
    };
    if rows.iter().filter(is_own).count() > 1 {
        lines.push(t!(
            "  {:t}",
            "to restore everything that this node can restore automatically: zoneward recover --rest"
        ));
    }
    lines.push(t!("  {:t}", "to remove an item from this list: zoneward recover --give-up NAME"));
    if rows.is_empty() { Vec::new() } else { lines }
}

pub fn details() -> Text {
    t!("details:")
}

/// Points to the other things to do.
pub fn more(more: usize, are_below: bool) -> Text {
    if are_below { t!("{more} more below") } else { t!("{more} more: zoneward status --all") }
}
