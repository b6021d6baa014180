//! Records as rows: `kind/id` to JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde::de::DeserializeOwned;
use zoneward_base::ids::CheckpointId;
use zoneward_base::message::Text;
use zoneward_model::commands::apply::StateRow;
use zoneward_model::records::system_data::changes::ChangedRecord;
use zoneward_model::records::table::RecordTable;
use zoneward_model::records::task_encoding::{ReadCheckpoints, WrittenTasks, compact};
use zoneward_model::records::users::User;
use zoneward_model::records::{
    Checkpoint, Copy, Invite, Layer, Lease, Node, RawSector, Source, State, TargetRecord, Token,
};

pub fn key(row: &StateRow) -> String {
    match row {
        StateRow::Zone => "zone".into(),
        StateRow::Head => "head".into(),
        StateRow::Node(id) => format!("node/{id}"),
        StateRow::Target(id) => format!("target/{id}"),
        StateRow::Source(id) => format!("source/{id}"),
        StateRow::Former(id) => format!("former/{id}"),
        StateRow::Checkpoint(id) => format!("checkpoint/{id}"),
        StateRow::Layer(id) => format!("layer/{id}"),
        StateRow::Sector(id) => format!("sector/{id}"),
        StateRow::Copy(id) => format!("copy/{id}"),
        StateRow::Lease(epoch) => format!("lease/{epoch}"),
        StateRow::Invite(token) => format!("invite/{token}"),
        StateRow::Policy => "policy".into(),
        StateRow::Token(id) => format!("token/{id}"),
        StateRow::User(id) => format!("user/{id}"),
        StateRow::Bases => "bases".into(),
        StateRow::Changed(record) => format!("changed/{record}"),
    }
}

/// A record's JSON; `None` if it is gone.
pub fn value(state: &State, row: &StateRow) -> serde_json::Result<Option<Vec<u8>>> {
    fn json<T: serde::Serialize>(v: Option<&T>) -> serde_json::Result<Option<Vec<u8>>> {
        v.map(serde_json::to_vec).transpose()
    }
    match row {
        StateRow::Zone => json(state.zone.as_ref()),
        StateRow::Head => json(state.head.as_ref()),
        StateRow::Node(id) => json(state.nodes.get(id)),
        StateRow::Target(id) => json(state.targets.get(id)),
        StateRow::Source(id) => json(state.sources.get(id)),
        StateRow::Former(id) => json(state.former.get(id)),
        StateRow::Checkpoint(id) => json(state.checkpoints.get(id).map(|c| compact(c, &state.checkpoints)).as_ref()),
        StateRow::Layer(id) => json(state.layers.get(id)),
        StateRow::Sector(id) => json(state.sectors.get(id)),
        StateRow::Copy(id) => json(state.copies.get(id)),
        StateRow::Lease(epoch) => json(state.leases.get(epoch)),
        StateRow::Invite(token) => json(state.invites.get(token)),
        StateRow::Policy => json(Some(&state.policy)),
        StateRow::Token(id) => json(state.tokens.get(id)),
        StateRow::User(id) => json(state.users.get(id)),
        StateRow::Bases => json(state.changes.bases.as_ref()),
        StateRow::Changed(record) => json(state.changes.records.get(record)),
    }
}

pub fn all(state: &State) -> Vec<StateRow> {
    between(&State::default(), state)
}

/// The rows in which two states differ, and those that exist only once.
pub fn between(old: &State, new: &State) -> Vec<StateRow> {
    fn differing<K: Ord + Clone, V: PartialEq>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> impl Iterator<Item = K> {
        let ids = old.keys().chain(new.keys()).filter(|id| old.get(id) != new.get(id));
        BTreeSet::from_iter(ids.cloned()).into_iter()
    }
    let mut rows = vec![StateRow::Zone, StateRow::Head, StateRow::Policy];
    rows.extend(differing(&old.nodes, &new.nodes).map(StateRow::Node));
    rows.extend(differing(&old.targets, &new.targets).map(StateRow::Target));
    rows.extend(differing(&old.sources, &new.sources).map(StateRow::Source));
    rows.extend(differing(&old.former, &new.former).map(StateRow::Former));
    rows.extend(differing(&old.leases, &new.leases).map(StateRow::Lease));
    rows.extend(differing(&old.invites, &new.invites).map(StateRow::Invite));
    rows.extend(differing(&old.tokens, &new.tokens).map(StateRow::Token));
    rows.extend(differing(&old.users, &new.users).map(StateRow::User));
    rows.extend(new.checkpoints.changes_since(&old.checkpoints).map(|(id, ..)| StateRow::Checkpoint(id)));
    rows.extend(new.layers.changes_since(&old.layers).map(|(id, ..)| StateRow::Layer(id)));
    rows.extend(new.sectors.changes_since(&old.sectors).map(|(id, ..)| StateRow::Sector(id)));
    rows.extend(new.copies.changes_since(&old.copies).map(|(id, ..)| StateRow::Copy(id)));
    rows.extend(new.changes.records.changes_since(&old.changes.records).map(|(record, ..)| StateRow::Changed(record)));
    if old.changes.bases != new.changes.bases {
        rows.push(StateRow::Bases);
    }
    rows
}

/// The checkpoints whose compact rows build on one that has changed since `before`.
pub fn followers(before: &RecordTable<CheckpointId, Checkpoint>, state: &State) -> Vec<StateRow> {
    let mut rows = Vec::new();
    for (id, old, new) in state.checkpoints.changes_since(before) {
        for version in old.into_iter().chain(new).filter(|version| version.is_complete()) {
            rows.extend(state.checkpoints.after(version.seq, id).next().map(|next| StateRow::Checkpoint(next.id)));
        }
    }
    rows
}

/// Builds a state from rows in any order. An error text names what is wrong with a row.
#[derive(Default)]
pub struct StateLoader {
    state: State,
    checkpoints: ReadCheckpoints,
    /// Records that equal those of this state share its memory.
    known: State,
}

impl StateLoader {
    /// For rows that change this state.
    pub fn changing(state: State) -> Self {
        Self { state, ..Self::default() }
    }

    /// For all rows of a state that is to replace this one.
    pub fn replacing(known: &State) -> Self {
        Self { known: known.clone(), ..Self::default() }
    }

    /// Without a value, the record is removed.
    pub fn put(&mut self, key: &str, value: Option<&[u8]>) -> Result<(), Text> {
        let state = &mut self.state;
        macro_rules! map {
            ($map:ident, $id_of:expr) => {
                match with_id(key, value, $id_of)? {
                    (id, Some(record)) => _ = state.$map.insert(id, record),
                    (id, None) => _ = state.$map.remove(&id),
                }
            };
        }
        macro_rules! table {
            ($table:ident, $id_of:expr) => {
                match with_id(key, value, $id_of)? {
                    (id, Some(record)) => state.$table.insert_sharing(id, record, &self.known.$table),
                    (id, None) => _ = state.$table.remove(&id),
                }
            };
        }
        match key.split('/').next().unwrap_or_default() {
            "zone" => state.zone = read(key, value)?,
            "head" => state.head = read(key, value)?,
            "policy" => state.policy = read(key, value)?.unwrap_or_default(),
            "node" => map!(nodes, |x: &Node| x.id),
            "target" => map!(targets, |x: &TargetRecord| x.id),
            "source" => map!(sources, |x: &Source| x.id),
            "former" => map!(former, |x: &Source| x.id),
            "token" => map!(tokens, |x: &Token| x.id),
            "user" => map!(users, |x: &User| x.id),
            "invite" => map!(invites, |x: &Invite| x.token),
            "lease" => map!(leases, |x: &Lease| x.epoch),
            "layer" => table!(layers, |x: &Layer| x.id),
            "sector" => table!(sectors, |x: &RawSector| x.id),
            "copy" => table!(copies, |x: &Copy| x.id),
            "checkpoint" => match with_id(key, value, |x: &Checkpoint<WrittenTasks>| x.id)? {
                (_, Some(record)) => self.checkpoints.push(record),
                (id, None) => _ = state.checkpoints.remove(&id),
            },
            "bases" => state.changes.bases = read(key, value)?,
            "changed" => {
                let record = ChangedRecord::try_from(key.trim_start_matches("changed/").to_owned())?;
                match read(key, value)? {
                    Some(revision) => state.changes.records.insert(record, revision),
                    None => _ = state.changes.records.remove(&record),
                }
            }
            other => return Err(t!("records of the unknown kind {other:?}: was it written by a newer zoneward?")),
        }
        Ok(())
    }

    /// The caller sets the revision, the next number and the time.
    pub fn finish(mut self) -> Result<State, Text> {
        self.checkpoints.expand_into(&mut self.state.checkpoints, &self.known.checkpoints)?;
        Ok(self.state)
    }
}

fn read<T: DeserializeOwned>(key: &str, value: Option<&[u8]>) -> Result<Option<T>, Text> {
    let Some(value) = value else { return Ok(None) };
    // Checking all of it for UTF-8 at once is much quicker than checking each string.
    let text = std::str::from_utf8(value).map_err(|e| t!("the record {key}: {e}"))?;
    serde_json::from_str(text).map(Some).map_err(|e| t!("the record {key}: {e}"))
}

/// The id in a key, and the record, which must have that id.
fn with_id<K: FromStr + PartialEq, V: DeserializeOwned>(
    key: &str,
    value: Option<&[u8]>,
    id_of: fn(&V) -> K,
) -> Result<(K, Option<V>), Text> {
    let record: Option<V> = read(key, value)?;
    match key.split_once('/').and_then(|(_, id)| id.parse::<K>().ok()) {
        Some(id) if record.as_ref().is_none_or(|record| id_of(record) == id) => Ok((id, record)),
        _ => Err(t!("the record {key} contains a different record")),
    }
}
