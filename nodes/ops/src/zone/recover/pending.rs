//! Files are not all that a lost node had. Its databases, containers, machines, mirrors, buckets and console users must
//! be restored too, and its consent to read sources and run their commands.
//!
//! Each is a [`PendingItem`] on the pending recovery list. [`PendingRestorePlan::of`] picks the rows of this node and
//! describes them, the user answers one question, and [`run`] takes the steps. This is the third step of a recovery,
//! and all of it for a further node.
//!
//! The rows may run code from a backup. So a source is allowed only as it was shown in that question.

mod question;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_restore::recover::pending_items;
pub use zoneward_restore::recover::pending_items::{PendingItem, PendingItemKind};
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sources::consent::allowed::permit;
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceRecords, LostItem, PrivateSettings};
use zoneward_zone::errors::ZoneError;

pub use self::question::ConsentRequest;
pub use self::steps::run;
use crate::errors::{Failure, table};
use crate::health::alarms::{self, Undo};
use crate::health::issues::sentences::pending_item_lines;
use crate::health::issues::{HealthIssue, HealthIssueKind, Subject, not_back_rows, of_row};
use crate::health::status::NodeStatus;
use crate::restore::{CheckedRestore, exit_code};
use crate::text::units::show_path;
use crate::workloads::WorkloadProgress;
use crate::{OpContext, Reporter};

/// The user interface of the node that replaces a lost one.
pub trait ReplacementUi: Reporter {
    fn open(&self) -> Result<Zone, Failure>;
    fn owner_keys(&self, zone: &Zone) -> Result<OwnerKeys, Failure>;
    /// Shows the requests, and asks the one question.
    fn agrees_to(&self, wishes: &[ConsentRequest]) -> bool;
    /// Runs the restore of a folder or a bucket, with its progress and its result shown.
    fn restore(&self, zone: &Zone, plan: &CheckedRestore) -> Result<RestoreReport, Failure>;
    /// Runs work that loads `name`, with its progress shown.
    fn watch(&self, name: &str, work: &mut dyn FnMut(&WorkloadProgress));
    /// Adds the people of another console to this node's. Returns the names of those who are new.
    fn take_people(&self, console: &serde_json::Value) -> Result<Vec<String>, Failure>;
    /// The answer of the state directory's daemon, if one runs.
    fn daemon(&self) -> Option<NodeStatus>;
    /// Reports why a row stays on the list. The other rows are still tried.
    fn report_failure(&self, failure: &Failure);

    /// Whether the corrupted files of a folder get their good versions as soon as it is restored.
    fn agrees_to_undo(&self, _folder: &str) -> bool {
        false
    }

    /// Restores those files in place. Returns the exit code.
    fn undo(&self, zone: &mut Zone, found: &Undo) -> Result<i32, Failure> {
        let progress = RestoreProgress { stop: crate::process::interrupt::stop(), ..RestoreProgress::default() };
        let mut report = RestoreReport::default();
        for warning in alarms::undo(&OpContext::of_zone(zone, || None), found, None, &progress, &mut report)?.warnings {
            self.warn(&warning);
        }
        Ok(exit_code(&report))
    }
}

/// Rows that this node is to restore.
pub struct PendingRestorePlan {
    rows: Vec<PendingItem>,
    /// The sealed settings of the lost nodes.
    opened: BTreeMap<NodeId, PrivateSettings>,
    owner: Option<Arc<OwnerKeys>>,
    /// The sources as they were shown. The state may change while the user reads, or the files are restored.
    shown: BTreeSet<Digest>,
    /// All that a person agrees to.
    pub wishes: Vec<ConsentRequest>,
}

pub fn list(zone: &Zone) -> Vec<HealthIssue> {
    not_back_rows(zone).iter().map(|row| of_row(zone.state(), row)).collect()
}

/// Shows the list, after the open alarms that have no row in it.
pub fn tell(reporter: &dyn Reporter, zone: &Zone, list: &[HealthIssue]) {
    let state = zone.state();
    for source in state.sources.values() {
        let is_its_row = |row: &HealthIssue| {
            matches!(row.kind, HealthIssueKind::NotBack { part: PendingItemKind::Ruined, .. })
                && row.subject == Subject::source(state, source)
        };
        if let Some(alarm) = state.alarm_of(source.id)
            && !list.iter().any(is_its_row)
        {
            for line in alarms::warning(state, zone.node(), source, &alarm) {
                reporter.warn(&line);
            }
        }
    }
    for line in pending_item_lines(list, &zone.state().label(zone.node())) {
        reporter.say(&line);
    }
}

/// The rows of these names, or all.
fn named(zone: &Zone, names: &[String]) -> Result<Vec<PendingItem>, Failure> {
    let mut all = not_back_rows(zone);
    if let Some(name) = names.iter().find(|name| !all.iter().any(|row| is_called(row, name))) {
        return Err(Failure::new(table::NOT_ON_THE_LIST, t!("{name} is not on the list of items not yet restored"))
            .help("zoneward status shows that list"));
    }
    if !names.is_empty() {
        all.retain(|row| names.iter().any(|name| is_called(row, name)));
    }
    Ok(all)
}

/// Whether a typed name means a row. The node's label and a trailing slash may be omitted.
fn is_called(row: &PendingItem, typed: &str) -> bool {
    let typed = typed.trim_end_matches('/');
    let names = [&row.name[..], zoneward_model::sources::path_clashes::bare(&row.name)];
    names.iter().any(|name| show_path(name).trim_end_matches('/') == typed)
}

/// Whether this node restores a row automatically.
pub fn is_for(zone: &Zone, row: &PendingItem) -> bool {
    let is_for_this_device = match row.device {
        Some(device) => device == zone.node(),
        None => true,
    };
    row.part.comes_with_the_rest() && is_for_this_device
}

/// Whether [`PendingRestorePlan::of`] needs the owner's keys for a row.
fn needs_owner(zone: &Zone, records: &DeviceRecords, row: &PendingItem) -> bool {
    let settings = || records.settings(row.lost, zone.owner().sign_public());
    match row.item {
        LostItem::People => true,
        LostItem::Mirror(id) => settings().is_some_and(|settings| settings.mirrors.contains(&id)),
        LostItem::Content(id) => zone.state().sources.get(&id).is_some_and(|source| source.write_only),
        _ => false,
    }
}

impl PendingRestorePlan {
    /// The rows of these names, or all that this node can restore. `owner` is asked only if a row needs the keys.
    pub fn of(
        zone: &mut Zone,
        names: &[String],
        owner: impl FnOnce(&Zone) -> Result<Arc<OwnerKeys>, Failure>,
    ) -> Result<Self, Failure> {
        let mut rows = named(zone, names)?;
        if let Some(row) = rows.first()
            && !names.is_empty()
            && !rows.iter().any(|row| is_for(zone, row))
        {
            let issue = of_row(zone.state(), row);
            let commands = crate::health::issues::sentences::commands(&issue, &zone.state().label(zone.node()));
            return Err(Failure::new(
                table::NOT_ON_THE_LIST,
                t!("{} must be restored with a different command", show_path(&row.name)),
            )
            .help(Text::join(commands.iter(), "; ")));
        }
        rows.retain(|row| is_for(zone, row));
        let records = DeviceRecords::read(zone.home.dir());
        let needs_keys = rows.iter().any(|row| needs_owner(zone, &records, row));
        let owner = if needs_keys { Some(owner(zone)?) } else { None };
        if let Some(keys) = &owner {
            zone.use_owner_keys(keys.clone());
        }
        if !names.is_empty() {
            steps::add_partners(zone, &mut rows);
        }
        let mut opened = BTreeMap::new();
        for row in rows.iter().filter(|row| matches!(row.item, LostItem::People | LostItem::Mirror(_))) {
            if let Some(settings) = records.settings(row.lost, zone.owner().sign_public())
                && let Some(keys) = &owner
            {
                opened.insert(row.lost, settings.open(row.lost, keys)?);
            }
        }
        let shown = zone.state().sources.values().map(|source| permit(zone.state(), zone.node(), source)).collect();
        let mut rest = Self { rows, opened, owner, shown, wishes: Vec::new() };
        rest.wishes = rest.rows.iter().map(|row| question::wish(zone, &records, &rest, row)).collect();
        Ok(rest)
    }

    /// Whether a source still has the path and the commands that it had when the person was asked.
    fn has_shown(&self, zone: &Zone, source: &Source) -> bool {
        self.shown.contains(&permit(zone.state(), zone.node(), source))
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Keeps only the buckets. They wait for the store, which runs only in a daemon.
    pub fn buckets(mut self) -> Self {
        self.rows.retain(|row| row.part == PendingItemKind::Bucket);
        self
    }
}

/// Records that an item of a row is restored or abandoned.
fn settle(zone: &Zone, row: &PendingItem, item: &LostItem) -> Result<(), Failure> {
    // A successor that was lost in turn has left the same source, so that is settled in both losses.
    let is_shared = !matches!(item, LostItem::Device | LostItem::People | LostItem::Disk(_) | LostItem::Mirror(_));
    let edited = DeviceRecords::edit(zone.home.dir(), |all| {
        let heir = all.loss_mut(row.lost).heir;
        all.settle(item, |id, loss| {
            let is_predecessor = loss.heir == Some(row.lost);
            let is_successor = heir == Some(id);
            id == row.lost || (is_shared && (is_predecessor || is_successor))
        });
    });
    Ok(edited.map_err(ZoneError::from)?)
}

/// Restores the people of the one node that this one replaces. They need no question, because that node has signed
/// them. A port for phones does.
pub(super) fn take_own_people(
    home: &std::path::Path,
    owner: &OwnerKeys,
    heir: &dyn ReplacementUi,
) -> Result<(), Failure> {
    let zone = &Zone::read_only_without_targets(home)?;
    let records = DeviceRecords::read(home);
    let replaced = Vec::from_iter(records.losses().filter(|(_, loss)| loss.heir == Some(zone.node())));
    let only_replaced = match replaced[..] {
        [(id, _)] => Some(id),
        _ => None,
    };
    for row in &not_back_rows(zone) {
        if row.part != PendingItemKind::People || only_replaced != Some(row.lost) {
            continue;
        }
        let Some(settings) = records.settings(row.lost, zone.owner().sign_public()) else { continue };
        let private = settings.open(row.lost, owner)?;
        if !question::opens_port(&private) {
            steps::take_people(&private, heir)?;
            settle(zone, row, &LostItem::People)?;
        }
    }
    Ok(())
}

/// Takes rows off the list. Nothing else changes: their backups stay, and so do their settings.
pub fn give_up(zone: &Zone, names: &[String]) -> Result<Vec<PendingItem>, Failure> {
    let rows = named(zone, names)?;
    for row in &rows {
        settle(zone, row, &row.item)?;
        if let LostItem::Content(source) = row.item {
            settle(zone, row, &LostItem::Consent(source))?;
        }
    }
    Ok(rows)
}

/// Takes the row of a stream, a bucket or a workload off the list, after a restore of all of it.
pub fn note_restored(home: &std::path::Path, source: Option<SourceId>) {
    if let Some(id) = source {
        zoneward_zone::util::log::dropped("record that a source was restored", pending_items::note_content(home, id));
    }
}
