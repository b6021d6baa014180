//! The tables of the file: their content, how it is read, and the only way to write it.

use std::ops::RangeBounds;

use redb::{
    Database, Durability, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    WriteTransaction,
};
use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;
use zoneward_model::commands::apply::StateRow;
use zoneward_model::records::State;

use super::checksums::{ChecksumMethod, RowChecksum, TableChecksum, seal, unseal};
use super::rows::StateLoader;
use super::{StoreError, rows, unreadable, write_error};
use crate::raft_types::{LogEntry, LogId, Membership, SnapshotMeta, Vote};

/// The version of files that earlier releases wrote below feature level 5. The first write raises it.
pub const FIRST_SCHEMA: u64 = 2;
/// The version while the zone has feature level 5, which release 0.5.0 can open.
const PREVIOUS_SCHEMA: u64 = 5;
/// The version from level 6 on. Release 0.5.0 then asks for a newer program, where it would call some records damaged.
pub const SCHEMA: u64 = 6;

/// Rows whose JSON is in memory together while they are written.
const ROWS_AT_ONCE: usize = 256;

pub const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
pub const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
pub const ROWS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("rows");
/// The table `meta` of schema 1.
const META_1: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");

/// The store's own values, besides log and records. They are in one row, so that they always belong together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoreHeader {
    /// The node to which the store belongs; `None` until it is first used.
    pub node: Option<NodeId>,
    /// The last vote. It is never taken back.
    pub vote: Option<Vote>,
    /// The newest entry known to be committed. This may lag behind.
    pub committed: Option<LogId>,
    /// The last entry that was removed from the beginning of the log.
    pub purged: Option<LogId>,
    /// The last entry of the log, or `purged` if it is empty.
    pub last: Option<LogId>,
    /// The last entry that was applied to the records.
    pub applied: Option<LogId>,
    /// The members of the zone as of `applied`.
    pub membership: Membership,
    /// The snapshot for nodes that are far behind.
    pub snapshot: Option<SnapshotMeta>,
    /// Number of snapshots made or received so far. So each file gets a name that was never used.
    pub snapshots: u64,
    pub next_seq: u64,
    pub last_time_ms: u64,
    pub rows: TableChecksum,
    pub log: TableChecksum,
    /// The file has version 5 or later. Release 0.5.0 reads this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_compact: bool,
}

impl StoreHeader {
    /// The state's revision: the number of the last applied entry.
    pub fn revision(&self) -> u64 {
        self.applied.map_or(0, |id| id.index)
    }
}

/// The content of a file.
#[derive(Debug, Default)]
pub struct LoadedStore {
    pub head: StoreHeader,
    pub state: State,
    /// The members by the last entry of the log that names some, applied or not.
    pub effective: Membership,
}

fn damaged(what: impl std::fmt::Display) -> StoreError {
    StoreError::Damaged(t!("{what}: its checksum is wrong"))
}

/// Reads and checks every row of the file; `None` if the file is new.
pub fn load(db: &Database) -> Result<Option<LoadedStore>, StoreError> {
    let read = db.begin_read().map_err(unreadable)?;
    let meta = match read.open_table(META) {
        Ok(meta) => meta,
        // A new file has no tables. If there are others, the name of this one was damaged.
        Err(TableError::TableDoesNotExist(_)) if read.list_tables().map_err(unreadable)?.next().is_none() => {
            return Ok(None);
        }
        Err(TableError::TableTypeMismatch { .. }) => return Err(older(&read)),
        Err(e) => return Err(unreadable(e)),
    };
    let text = meta_row(&meta, "schema")?;
    match std::str::from_utf8(&text).ok().and_then(|t| t.parse().ok()) {
        Some(FIRST_SCHEMA | PREVIOUS_SCHEMA | SCHEMA) => {}
        Some(n) if n < FIRST_SCHEMA => return Err(StoreError::Older(n)),
        Some(n) => return Err(StoreError::Newer(n)),
        None => return Err(StoreError::Damaged(t!("its version is not a number"))),
    }
    let head = head_of(&meta)?;
    let state = load_rows(&read, &head)?;
    let effective = check_log(&read, &head)?;
    Ok(Some(LoadedStore { head, state, effective }))
}

fn meta_row(meta: &ReadOnlyTable<&str, &[u8]>, key: &str) -> Result<Vec<u8>, StoreError> {
    let row = meta.get(key).map_err(unreadable)?;
    let row = row.ok_or_else(|| StoreError::Damaged(t!("the record {key} is missing")))?;
    Ok(unseal("meta", key.as_bytes(), row.value()).ok_or_else(|| damaged(key))?.0.to_vec())
}

fn head_of(meta: &ReadOnlyTable<&str, &[u8]>) -> Result<StoreHeader, StoreError> {
    serde_json::from_slice(&meta_row(meta, "head")?).map_err(|e| StoreError::Damaged(Text::of(&e)))
}

/// The store's own values as of this transaction.
pub fn head(read: &ReadTransaction) -> Result<StoreHeader, StoreError> {
    head_of(&read.open_table(META).map_err(unreadable)?)
}

/// The zone's feature level as of this transaction.
pub fn feature_level(read: &ReadTransaction) -> Result<u32, StoreError> {
    let key = "zone";
    let mut loader = StateLoader::default();
    let row = match read.open_table(ROWS) {
        Ok(table) => table.get_owned(key).map_err(unreadable)?,
        Err(TableError::TableDoesNotExist(_)) => None,
        Err(e) => return Err(unreadable(e)),
    };
    if let Some(row) = row {
        let (value, _) = unseal("rows", key.as_bytes(), row.value()).ok_or_else(|| damaged(key))?;
        loader.put(key, Some(value)).map_err(StoreError::Damaged)?;
    }
    Ok(loader.finish().map_err(StoreError::Damaged)?.feature_level())
}

/// Passes on the key and the JSON of each record, after checking it.
pub fn each_row(
    read: &ReadTransaction,
    mut give: impl FnMut(&str, &[u8], RowChecksum) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let table = match read.open_table(ROWS) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(()),
        Err(e) => return Err(unreadable(e)),
    };
    for row in table.iter().map_err(unreadable)? {
        let (key, value) = row.map_err(unreadable)?;
        let key = key.value();
        let (value, sum) = unseal("rows", key.as_bytes(), value.value()).ok_or_else(|| damaged(key))?;
        give(key, value, sum)?;
    }
    Ok(())
}

/// Entries of the log from `range`, in order, until they have `len_max` bytes, but at least one if there is any.
pub fn entries(
    read: &ReadTransaction,
    range: impl RangeBounds<u64>,
    len_max: usize,
) -> Result<Vec<LogEntry>, StoreError> {
    let table = match read.open_table(LOG) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        Err(e) => return Err(unreadable(e)),
    };
    let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
    let mut out = Vec::new();
    let mut len = 0;
    for row in table.range(bounds).map_err(unreadable)? {
        let (key, value) = row.map_err(unreadable)?;
        let entry = entry(key.value(), value.value())?;
        len += value.value().len();
        if len > len_max && !out.is_empty() {
            break;
        }
        out.push(entry);
    }
    Ok(out)
}

pub fn last_index(read: &ReadTransaction) -> Result<Option<u64>, StoreError> {
    match read.open_table(LOG) {
        Ok(table) => Ok(table.last().map_err(unreadable)?.map(|(key, _)| key.value())),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(e) => Err(unreadable(e)),
    }
}

fn unseal_entry(index: u64, row: &[u8]) -> Result<(&[u8], RowChecksum), StoreError> {
    unseal("log", &index.to_be_bytes(), row).ok_or_else(|| damaged(t!("entry {index} of the log")))
}

fn entry(index: u64, row: &[u8]) -> Result<LogEntry, StoreError> {
    let value = unseal_entry(index, row)?.0;
    let entry: LogEntry =
        serde_json::from_slice(value).map_err(|e| StoreError::Damaged(t!("entry {index} of the log: {e}")))?;
    if entry.log_id.index != index {
        return Err(StoreError::Damaged(t!("entry {index} of the log holds a different entry")));
    }
    Ok(entry)
}

/// The error for an older file. Schema 1 had numbers in `meta`.
fn older(read: &ReadTransaction) -> StoreError {
    let schema = read.open_table(META_1).ok().and_then(|t| t.get("schema").ok().flatten().map(|v| v.value()));
    match schema {
        Some(n) if n < FIRST_SCHEMA => StoreError::Older(n),
        Some(n) => StoreError::Newer(n),
        None => StoreError::Damaged(t!("its tables have an unknown format")),
    }
}

fn load_rows(read: &ReadTransaction, head: &StoreHeader) -> Result<State, StoreError> {
    let mut loader = StateLoader::default();
    let mut tally = TableChecksum::default();
    each_row(read, |key, value, sum| {
        tally.add(sum);
        loader.put(key, Some(value)).map_err(StoreError::Damaged)
    })?;
    if tally != head.rows {
        return Err(StoreError::Damaged(t!("records are missing or outdated")));
    }
    let state = loader.finish().map_err(StoreError::Damaged)?;
    Ok(State { revision: head.revision(), next_seq: head.next_seq, last_time_ms: head.last_time_ms, ..state })
}

/// Checks that the log has no gap, and begins and ends where the head says. Returns the membership in force.
fn check_log(read: &ReadTransaction, head: &StoreHeader) -> Result<Membership, StoreError> {
    let mut tally = TableChecksum::default();
    let mut last = head.purged;
    let mut last_index = last.map(|id| id.index);
    let mut effective = head.membership.clone();
    let table = match read.open_table(LOG) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) if head.log == tally => return Ok(effective),
        Err(e) => return Err(unreadable(e)),
    };
    for row in table.iter().map_err(unreadable)? {
        let (key, value) = row.map_err(unreadable)?;
        let index = key.value();
        tally.add(unseal_entry(index, value.value())?.1);
        if last_index.is_some_and(|last| last.checked_add(1) != Some(index)) {
            return Err(StoreError::Damaged(t!("the log has a gap before entry {index}")));
        }
        last_index = Some(index);
        // For an entry that was applied long ago, the checksum is enough.
        if index < head.revision() && head.last.is_some_and(|last| index < last.index) {
            continue;
        }
        let entry = entry(index, value.value())?;
        let id = entry.log_id;
        last = Some(id);
        if Some(id) > head.applied
            && let openraft::EntryPayload::Membership(m) = entry.payload
        {
            effective = Membership::new(Some(id), m);
        }
    }
    if tally != head.log || last != head.last {
        return Err(StoreError::Damaged(t!("log entries are missing or outdated")));
    }
    Ok(effective)
}

/// A transaction. Nothing of it counts before it is committed.
pub struct StoreBatch {
    tx: WriteTransaction,
    /// The store's own values after the commit.
    pub head: StoreHeader,
}

impl StoreBatch {
    pub fn begin(db: &Database, head: &StoreHeader, durability: Durability) -> Result<Self, StoreError> {
        let mut tx = db.begin_write().map_err(write_error)?;
        tx.set_durability(durability).map_err(write_error)?;
        let mut batch = Self { tx, head: head.clone() };
        if !head.is_compact {
            batch.head.is_compact = true;
            batch.put_meta("schema", PREVIOUS_SCHEMA.to_string().as_bytes())?;
        }
        Ok(batch)
    }

    pub fn put_records(
        &mut self,
        state: &State,
        changed: impl IntoIterator<Item = StateRow>,
    ) -> Result<(), StoreError> {
        let changed = Vec::from_iter(changed);
        for some in changed.chunks(ROWS_AT_ONCE) {
            let values = some.iter().map(|row| Ok((rows::key(row), rows::value(state, row)?)));
            self.put_rows(values.collect::<serde_json::Result<Vec<_>>>().map_err(write_error)?)?;
        }
        self.head.next_seq = state.next_seq;
        self.head.last_time_ms = state.last_time_ms;
        Ok(())
    }

    /// Writes records, and deletes those without a value.
    pub fn put_rows(&mut self, rows: impl IntoIterator<Item = (String, Option<Vec<u8>>)>) -> Result<(), StoreError> {
        let mut table = self.tx.open_table(ROWS).map_err(write_error)?;
        let mut needs_new_schema = false;
        for (key, value) in rows {
            if key == "zone" {
                let zone = value.as_deref().and_then(|json| serde_json::from_slice::<serde_json::Value>(json).ok());
                needs_new_schema = zone.is_some_and(|zone| zone["feature_level"].as_u64() >= Some(SCHEMA));
            }
            let old = match value {
                Some(value) => {
                    let (row, sum) = seal(ChecksumMethod::Xxh3, "rows", key.as_bytes(), &value);
                    self.head.rows.add(sum);
                    table.insert(&key[..], &row[..]).map_err(write_error)?
                }
                None => table.remove(&key[..]).map_err(write_error)?,
            };
            if let Some(old) = old {
                self.head.rows.remove(RowChecksum::carried(old.value()).ok_or_else(|| damaged(&key))?);
            }
        }
        drop(table);
        if needs_new_schema {
            self.put_meta("schema", SCHEMA.to_string().as_bytes())?;
        }
        Ok(())
    }

    pub fn clear_rows(&mut self) -> Result<(), StoreError> {
        self.tx.delete_table(ROWS).map_err(write_error)?;
        self.head.rows = TableChecksum::default();
        Ok(())
    }

    /// Appends entries to the log, without a gap. Raft removes old entries before it writes others in their place.
    pub fn append<'a>(&mut self, entries: impl IntoIterator<Item = &'a LogEntry>) -> Result<(), StoreError> {
        let mut table = self.tx.open_table(LOG).map_err(write_error)?;
        for entry in entries {
            let id = entry.log_id;
            if self.head.last.is_some_and(|last| id.index > last.index.saturating_add(1)) {
                return Err(StoreError::Disorder(t!("an entry {id} after {:?}", self.head.last)));
            }
            let value = serde_json::to_vec(entry).map_err(write_error)?;
            let (row, sum) = seal(ChecksumMethod::Xxh3, "log", &id.index.to_be_bytes(), &value);
            self.head.log.add(sum);
            if self.head.last.is_none_or(|last| last.index <= id.index) {
                self.head.last = Some(id);
            }
            if let Some(old) = table.insert(id.index, &row[..]).map_err(write_error)? {
                self.head.log.remove(RowChecksum::carried(old.value()).ok_or_else(|| damaged("an entry of the log"))?);
            }
        }
        Ok(())
    }

    /// Removes these entries from the log. The caller records the new beginning and end.
    pub fn cut(&mut self, range: std::ops::RangeInclusive<u64>) -> Result<(), StoreError> {
        let mut table = self.tx.open_table(LOG).map_err(write_error)?;
        let found = table.range(range).map_err(write_error)?;
        let indexes = found.map(|row| row.map(|(key, _)| key.value())).collect::<Result<Vec<u64>, _>>();
        for index in indexes.map_err(write_error)? {
            if let Some(old) = table.remove(index).map_err(write_error)? {
                self.head.log.remove(RowChecksum::carried(old.value()).ok_or_else(|| damaged("an entry of the log"))?);
            }
        }
        Ok(())
    }

    /// Every release must be able to read the version, so these rows keep the first kind of checksum.
    fn put_meta(&self, key: &str, value: &[u8]) -> Result<(), StoreError> {
        let row = seal(ChecksumMethod::Sha256, "meta", key.as_bytes(), value).0;
        self.tx.open_table(META).map_err(write_error)?.insert(key, &row[..]).map_err(write_error)?;
        Ok(())
    }

    /// Commits the transaction. Returns the store's new values.
    pub fn commit(self) -> Result<StoreHeader, StoreError> {
        self.put_meta("head", &serde_json::to_vec(&self.head).map_err(write_error)?)?;
        self.tx.commit().map_err(write_error)?;
        Ok(self.head)
    }
}
