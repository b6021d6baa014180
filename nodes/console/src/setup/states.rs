//! The status of a source, a target or a node, in words: short for the lists, and as the first lines of its own page.

use maud::{Html, html};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::{NodeView, SourceView, TargetView};
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_model::records::RefusedSource;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Severity};
use zoneward_ops::text::units::bytes;
use zoneward_zone::errors::ZoneError;

use crate::PageRequest;
use crate::plain_language::said;
use crate::to_do::commands;
use crate::widgets::parts::{StatusColor, callout, hero, named, sentence};

/// Days of space or paid time left at which a target needs attention.
const SOON_DAYS: u64 = 30;

pub struct SetupStatus {
    pub tone: StatusColor,
    pub short: String,
    /// The first line, with `@` for the name.
    first: String,
    second: String,
}

impl SetupStatus {
    fn new(tone: StatusColor, short: String, first: String, second: String) -> Self {
        Self { tone, short, first, second }
    }

    pub fn hero(&self, of: &str, action: Html) -> Html {
        hero(self.tone, self.tone.icon(), named(self.first.clone(), &[of]), &self.second, action)
    }

    /// A target is not shown as healthy above a test that it has failed.
    pub fn unless_failed(self, v: &PageRequest, has_failed: bool) -> Self {
        if !has_failed || self.tone != StatusColor::Good {
            return self;
        }
        let second = say!(v, "New backups may not be stored on it. The failed step is shown below.");
        Self::new(StatusColor::Warn, self.short, say!(v, "@ failed its last test"), second)
    }

    /// An entry is not shown as healthy or waiting while the zone has a problem with it.
    fn or_troubled(self, v: &PageRequest, setup: &Setup, id: &str) -> Self {
        if self.rank() < 2 {
            return self;
        }
        let Some(worst) = others(setup, id).next() else { return self };
        let first = say!(v, "@ needs attention");
        Self { tone: tone(worst), short: say!(v, "Needs attention"), first, ..self }
    }
}

/// The problems of an entry that its status does not show, the worst first.
fn others<'a>(setup: &'a Setup, id: &'a str) -> impl Iterator<Item = &'a HealthIssue> {
    use RatingCause::{NeverStored, NodeDown, Refused, SourceWaits, TargetAway};
    let is_reported = |kind: &HealthIssueKind| match kind {
        HealthIssueKind::Level(
            NeverStored { .. } | NodeDown { .. } | Refused { .. } | SourceWaits { .. } | TargetAway { .. },
        )
        | HealthIssueKind::TargetUnusable { .. }
        | HealthIssueKind::TargetFull { .. }
        | HealthIssueKind::TargetExpires { .. } => true,
        // The kit concerns the zone, and is shown under Recovery.
        other => other.area() == zoneward_ops::health::issues::HealthIssueArea::Kit,
    };
    let own = setup.troubles.iter().filter(move |(of, _)| of == id).map(|(_, issue)| issue);
    own.filter(move |t| t.severity > Severity::Info && !is_reported(&t.kind))
}

fn tone(issue: &HealthIssue) -> StatusColor {
    if issue.severity == Severity::Error { StatusColor::Bad } else { StatusColor::Warn }
}

/// Those problems as boxes, each with its commands.
pub fn troubles(v: &PageRequest, setup: &Setup, id: &str) -> Html {
    html! { @for issue in others(setup, id) { (explained(v, issue)) } }
}

/// A problem with its advice and its commands.
pub fn explained(v: &PageRequest, issue: &HealthIssue) -> Html {
    let (text, advice) = said(issue);
    let content = html! {
        p { (sentence(v, &text, issue.subject.name())) }
        @if let Some(advice) = advice { p { (sentence(v, &advice, "")) } }
        @if let Some(typed) = commands(v, issue) { (typed) }
    };
    callout(tone(issue), content)
}

pub fn source(v: &PageRequest, setup: &Setup, s: &SourceView) -> SetupStatus {
    let next = match &s.next_run {
        Some(at) => say!(v, "Next backup: {at}.", at = v.when(at)),
        None => say!(v, "It has no schedule, so it is only backed up manually."),
    };
    if let Some(r) = &s.refused {
        return refused(v, s, r.result_code, v.when(&r.since));
    }
    let standing = match (&s.last_success, s.copies_present) {
        (None, _) => {
            SetupStatus::new(StatusColor::Plain, say!(v, "Not backed up yet"), say!(v, "@ is not backed up yet"), next)
        }
        (Some(_), Some(0)) => SetupStatus::new(
            StatusColor::Bad,
            say!(v, "Checkpoint damaged"),
            say!(v, "The newest checkpoint of @ is incomplete"),
            say!(v, "Some of its data has no copy left. Run a new backup to store that data again."),
        ),
        (Some(at), _) => {
            let ago = v.ago(at);
            SetupStatus::new(StatusColor::Good, say!(v, "Backed up {ago}"), say!(v, "@ was backed up {ago}"), next)
        }
    };
    standing.or_troubled(v, setup, &s.id)
}

fn refused(v: &PageRequest, s: &SourceView, code: u16, since: String) -> SetupStatus {
    let (short, first) = match code {
        RefusedSource::EMPTY => (say!(v, "Unexpectedly empty"), say!(v, "@ is empty")),
        RefusedSource::MOVED => (say!(v, "On a different disk"), say!(v, "@ is now on a different disk")),
        RefusedSource::GONE | RefusedSource::SILENT => (say!(v, "Cannot be read"), say!(v, "@ cannot be read")),
        RefusedSource::HOOK => (say!(v, "Command failed"), say!(v, "A backup command for @ failed")),
        RefusedSource::SNAPSHOT => (say!(v, "Snapshot failed"), say!(v, "Could not create a snapshot of @")),
        ZoneError::PATH_NOT_ALLOWED => (say!(v, "Not allowed yet"), say!(v, "@ has not been allowed on its node yet")),
        _ => (say!(v, "Not backed up"), say!(v, "@ could not be backed up")),
    };
    let second = match s.last_success {
        Some(_) => {
            say!(v, "Since {since}. The last good checkpoint is kept.")
        }
        None => say!(v, "Since {since}. It has no checkpoints yet."),
    };
    SetupStatus::new(StatusColor::Bad, short, first, second)
}

pub fn target(v: &PageRequest, setup: &Setup, t: &TargetView) -> SetupStatus {
    let holds = say!(v, "It stores {n} of encrypted data.", n = bytes(t.used_bytes));
    let standing = match t.left_to_copy {
        Some(0) => SetupStatus::new(
            StatusColor::Plain,
            say!(v, "Can be removed"),
            say!(v, "@ can be removed"),
            say!(v, "All its data has copies on other targets."),
        ),
        _ if t.swapped_out => SetupStatus::new(
            StatusColor::Plain,
            say!(v, "Swapped out"),
            say!(v, "@ is swapped out"),
            say!(v, "The newest checkpoint is copied to it when you plug it in again."),
        ),
        _ if !t.up && t.away.is_empty() => SetupStatus::new(
            StatusColor::Plain,
            say!(v, "Status unknown"),
            say!(v, "No node has reported the status of @ yet"),
            say!(v, "Nodes check their targets every few seconds."),
        ),
        _ if !t.up => SetupStatus::new(
            StatusColor::Bad,
            say!(v, "Unreachable"),
            say!(v, "@ is unreachable"),
            say!(v, "You cannot back up to it or restore from it until it is reachable again."),
        ),
        Some(n) => {
            let left = v.many(n, "piece", "pieces");
            let second = say!(v, "Its copies are being rebuilt on other targets: {left} left.");
            SetupStatus::new(StatusColor::Plain, say!(v, "Being evacuated"), say!(v, "@ is being evacuated"), second)
        }
        None if t.paused => SetupStatus::new(
            StatusColor::Plain,
            say!(v, "Paused"),
            say!(v, "@ is paused"),
            say!(v, "No new data is written to it. Its checkpoints are kept and can be restored."),
        ),
        None => running_out(v, t).unwrap_or_else(|| {
            let short = t.free_bytes.map_or_else(|| say!(v, "Ready"), |n| say!(v, "{n} free", n = bytes(n)));
            SetupStatus::new(StatusColor::Good, short, say!(v, "@ is ready for backups"), holds)
        }),
    };
    standing.or_troubled(v, setup, &t.id)
}

/// The status of a target whose space or paid time ends soon.
fn running_out(v: &PageRequest, t: &TargetView) -> Option<SetupStatus> {
    let space = say!(v, "Free up space on it, or add another target.");
    let renew = match t.paid_until_from.as_deref() {
        Some("target") => say!(v, "Its token expires then. Ask for a new one and enter it below."),
        _ => {
            say!(v, "Renew it with its provider, and set the new date below.")
        }
    };
    let days = |n| v.many(n, "day", "days");
    Some(match (t.free_bytes, t.renew_in_days, t.full_in_days) {
        (Some(0), ..) => SetupStatus::new(StatusColor::Bad, say!(v, "Full"), say!(v, "@ is full"), space),
        (_, Some(..0), _) => SetupStatus::new(StatusColor::Bad, say!(v, "Expired"), say!(v, "@ has expired"), renew),
        (_, Some(n), _) if n.unsigned_abs() < SOON_DAYS => {
            let n = days(n.unsigned_abs());
            SetupStatus::new(StatusColor::Warn, say!(v, "Expires in {n}"), say!(v, "@ expires in {n}"), renew)
        }
        (.., Some(n)) if n < SOON_DAYS => {
            let n = days(n);
            SetupStatus::new(StatusColor::Warn, say!(v, "Full in {n}"), say!(v, "@ will be full in about {n}"), space)
        }
        _ => return None,
    })
}

pub fn device(v: &PageRequest, setup: &Setup, n: &NodeView) -> SetupStatus {
    let resting = |short, first| {
        let second = say!(v, "It finishes its running jobs and accepts no new ones.");
        SetupStatus::new(StatusColor::Plain, short, first, second)
    };
    let standing = match n.standing.as_str() {
        "faulty" => SetupStatus::new(
            StatusColor::Bad,
            say!(v, "Marked as broken"),
            say!(v, "@ is marked as broken"),
            say!(v, "No jobs wait for this node. Replace or remove it."),
        ),
        "standby" => resting(say!(v, "On standby"), say!(v, "@ is on standby")),
        "draining" => resting(say!(v, "Draining"), say!(v, "@ is draining")),
        _ if !n.up => away(v, n),
        "witness" => SetupStatus::new(
            StatusColor::Good,
            say!(v, "Online"),
            say!(v, "@ is online"),
            say!(v, "It is a witness: it counts toward the quorum, but stores no data."),
        ),
        _ => SetupStatus::new(
            StatusColor::Good,
            say!(v, "Online"),
            say!(v, "@ is online"),
            say!(v, "It is responding and accepts jobs."),
        ),
    };
    standing.or_troubled(v, setup, &n.id)
}

fn away(v: &PageRequest, n: &NodeView) -> SetupStatus {
    let (short, since) = match &n.silent_since {
        Some(at) => (say!(v, "Last seen {ago}", ago = v.ago(at)), say!(v, "Last seen: {at}.", at = v.when(at))),
        None => (say!(v, "Unreachable"), say!(v, "It has not been seen since this node started.")),
    };
    match n.sleeps {
        Some(true) => {
            let second = say!(v, "{since} It is often off, and catches up when it is back online.");
            SetupStatus::new(StatusColor::Plain, short, say!(v, "@ is asleep"), second)
        }
        _ => {
            let second = say!(v, "{since} Check that it is on and connected.");
            SetupStatus::new(StatusColor::Warn, short, say!(v, "@ is not responding"), second)
        }
    }
}
