//! To write a difference, a node must know which records changed since the base. Downloading the base to compare would
//! cost as much as the difference saves.
//!
//! So the state lists each changed record with the revision of its last change. The list is replicated, but never
//! exported. A missing entry would corrupt the next difference, while clearing the list is always safe: the next system
//! data is then whole. Whoever changes a stored state outside [`apply`](crate::commands::apply::apply) must clear it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, CopyId, Digest, LayerId, SectorId};
use zoneward_base::message::Text;

use super::SystemForm;
use crate::commands::Command;
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::records::table::{RecordTable, TableRecord};
use crate::records::{Copy, State};

/// More changed records clear the list. At 36,000 backups on four targets, it has about 6,000.
pub(super) const CHANGED_MAX: usize = 32_768;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RecordChanges {
    /// `None` while nothing is tracked.
    pub bases: Option<Bases>,
    pub records: RecordTable<ChangedRecord, Revision>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bases {
    /// All changes after this revision are listed.
    since: u64,
    keys: KeysInUse,
    sectors: BTreeMap<SectorId, TrackedBase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct TrackedBase {
    /// The revision of the state in it.
    pub revision: u64,
    /// The bytes of all differences from it so far.
    pub sent: u64,
}

/// A base must not outlast these: it holds the old secret, opens with the old kit, or comes from a removed node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct KeysInUse {
    owner: Digest,
    generation: u32,
    secret_epoch: u32,
    secret_stale: bool,
}

impl KeysInUse {
    fn of(state: &State) -> Self {
        let Some(zone) = &state.zone else { return Self::default() };
        Self {
            owner: zone.owner_fingerprint,
            generation: zone.generation,
            secret_epoch: zone.secret_epoch,
            secret_stale: zone.secret_stale,
        }
    }
}

/// A record of a kind that a difference does not repeat. Its text is the record's key in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum ChangedRecord {
    Checkpoint(CheckpointId),
    Layer(LayerId),
    Sector(SectorId),
    Copy(CopyId),
}

impl Default for ChangedRecord {
    fn default() -> Self {
        Self::Checkpoint(CheckpointId::default())
    }
}

impl fmt::Display for ChangedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Checkpoint(id) => write!(f, "checkpoint/{id}"),
            Self::Layer(id) => write!(f, "layer/{id}"),
            Self::Sector(id) => write!(f, "sector/{id}"),
            Self::Copy(id) => write!(f, "copy/{id}"),
        }
    }
}

impl From<ChangedRecord> for String {
    fn from(changed: ChangedRecord) -> Self {
        changed.to_string()
    }
}

impl TryFrom<String> for ChangedRecord {
    type Error = Text;

    fn try_from(key: String) -> Result<Self, Text> {
        let changed = match key.split_once('/') {
            Some(("checkpoint", id)) => id.parse().ok().map(Self::Checkpoint),
            Some(("layer", id)) => id.parse().ok().map(Self::Layer),
            Some(("sector", id)) => id.parse().ok().map(Self::Sector),
            Some(("copy", id)) => id.parse().ok().map(Self::Copy),
            _ => None,
        };
        changed.ok_or_else(|| t!("the record {key} contains a different record"))
    }
}

/// The index of the log entry that last changed a record.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revision(u64);

impl TableRecord for Revision {
    type Group = ();

    fn group(&self) -> Option<()> {
        None
    }

    fn is_unsettled(&self) -> bool {
        false
    }
}

impl RecordChanges {
    pub fn is_empty(&self) -> bool {
        self.bases.is_none()
    }

    pub(super) fn base(&self, sector: SectorId) -> Option<TrackedBase> {
        self.bases.as_ref()?.sectors.get(&sector).copied()
    }

    /// The records that changed after a revision.
    pub(super) fn since(&self, revision: u64) -> BTreeSet<StateRow> {
        let later = self.records.iter().filter(|(_, at)| at.0 > revision);
        let rows = later.map(|(changed, _)| match *changed {
            ChangedRecord::Checkpoint(id) => StateRow::Checkpoint(id),
            ChangedRecord::Layer(id) => StateRow::Layer(id),
            ChangedRecord::Sector(id) => StateRow::Sector(id),
            ChangedRecord::Copy(id) => StateRow::Copy(id),
        });
        rows.collect()
    }
}

/// Records the form of a system sector that is being opened. It changes the state, so it must be the command's last
/// check.
pub(crate) fn open(change: &mut StateChange<'_>, sector: SectorId, form: SystemForm, copies_wanted: u8) -> ApplyResult {
    match form {
        SystemForm::Whole { revision } if revision >= change.index => {
            return Err(Refusal::State("the zone metadata sector"));
        }
        SystemForm::Whole { revision } => {
            let new = Bases { since: change.index - 1, keys: KeysInUse::of(change.state), sectors: BTreeMap::new() };
            let bases = change.state.changes.bases.get_or_insert(new);
            // Otherwise changes between the export and this command were not tracked.
            if revision >= bases.since {
                bases.sectors.insert(sector, TrackedBase { revision, sent: 0 });
            }
            change.rows.insert(StateRow::Bases);
        }
        SystemForm::Difference { base } => {
            let whole = change.state.sectors.get_mut(&base).ok_or(Refusal::Unknown("the zone metadata sector"))?;
            if !whole.system || !whole.is_sealed() || whole.base.is_some() {
                return Err(Refusal::State("the zone metadata sector"));
            }
            // Targets may have come or gone since.
            whole.copies_wanted = copies_wanted;
            change.rows.insert(StateRow::Sector(base));
        }
    }
    Ok(())
}

/// Counts the bytes of a sector that was just sealed, if it is a difference.
pub(crate) fn count_sent(change: &mut StateChange<'_>, sector: SectorId) {
    if let Some(sealed) = change.state.sectors.get(&sector)
        && let Some(base) = sealed.base
        && let Some(bases) = &mut change.state.changes.bases
        && let Some(tracked) = bases.sectors.get_mut(&base)
    {
        tracked.sent = tracked.sent.saturating_add(sealed.raw_len);
        change.rows.insert(StateRow::Bases);
    }
}

/// Notes the records that a command has touched.
pub(crate) fn note(change: &mut StateChange<'_>, command: &Command) {
    let Some(bases) = &change.state.changes.bases else { return };
    let mut touched = Vec::new();
    for row in change.rows.iter() {
        match *row {
            StateRow::Checkpoint(id) => touched.push(ChangedRecord::Checkpoint(id)),
            StateRow::Layer(id) => touched.push(ChangedRecord::Layer(id)),
            StateRow::Sector(id) => touched.push(ChangedRecord::Sector(id)),
            // Audits and listings visit every copy within days. Only the loss of one is worth sending.
            StateRow::Copy(id) if is_audit(command) && change.state.copies.get(&id).is_some_and(Copy::is_stored) => {}
            StateRow::Copy(id) => touched.push(ChangedRecord::Copy(id)),
            _ => {}
        }
    }
    let have_keys_changed = bases.keys != KeysInUse::of(change.state);
    let is_too_long = change.state.changes.records.len() + touched.len() > CHANGED_MAX;
    if have_keys_changed || is_too_long {
        clear(change);
        return;
    }
    for changed in touched {
        change.state.changes.records.insert(changed, Revision(change.index));
        change.rows.insert(StateRow::Changed(changed));
    }
    drop_removed_bases(change);
}

fn is_audit(command: &Command) -> bool {
    match command {
        Command::Under { command, .. } => is_audit(command),
        Command::Verified { .. } | Command::Audited { .. } => true,
        Command::SetStripes { .. } | Command::SpendStripes { .. } => true,
        _ => false,
    }
}

/// Forgets the bases that have left the state, and the changes that all others contain.
fn drop_removed_bases(change: &mut StateChange<'_>) {
    let Some(bases) = &mut change.state.changes.bases else { return };
    let before = bases.sectors.len();
    bases.sectors.retain(|id, _| change.state.sectors.contains_key(id));
    if bases.sectors.len() == before {
        return;
    }
    bases.since = bases.sectors.values().map(|base| base.revision).min().unwrap_or(change.index);
    let since = bases.since;
    change.rows.insert(StateRow::Bases);
    drop_records(change, since);
}

/// Stops tracking. No system sector that exists now will be the base of a further difference.
pub(crate) fn clear(change: &mut StateChange<'_>) {
    if change.state.changes.bases.take().is_some() {
        change.rows.insert(StateRow::Bases);
        drop_records(change, u64::MAX);
    }
}

fn drop_records(change: &mut StateChange<'_>, up_to: u64) {
    let old = change.state.changes.records.iter().filter(|(_, at)| at.0 <= up_to);
    change.rows.extend(old.map(|(changed, _)| StateRow::Changed(*changed)));
    change.state.changes.records.retain(|_, at| at.0 > up_to);
}
