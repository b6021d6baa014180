//! Uploads in progress. Two writers must never append to one sector, but a dead writer must not block it forever.
//!
//! So a writer holds a sector, as under a lease. It chooses its own id, which makes a repeated request idempotent. The
//! hold expires [`WRITER_HOLD`] after its last keep-alive, and then another writer may resume at the acknowledged
//! offset. A writer of a later epoch need not wait: the zone has abandoned the earlier one. A running append is never
//! interrupted. Bytes are written in order, so after any crash the file's length is the offset to resume at.

use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use zoneward_base::fsx;
use zoneward_base::ids::{CopyId, ZoneAlias};

use super::hashes::{self, LeafHasher};
use super::refusal::ServerRefusal;
use super::{TargetServer, failed_thread};
use crate::errors::TargetError;
use crate::limits::{LEAF_LEN, SECTOR_LEN_MAX, UPLOADS_MAX, UPLOADS_PER_ACCOUNT, WRITER_HOLD};
use crate::protocol::ProblemCode;
use crate::target::{BeginOptions, IncomingSector, Target};

pub(crate) type UploadKey = (ZoneAlias, CopyId);

/// The open file of a sector, and the hashes of the received bytes.
pub(crate) struct UploadFile {
    incoming: Box<dyn IncomingSector>,
    pub offset: u64,
    leaves: LeafHasher,
}

impl UploadFile {
    fn open(server: &TargetServer, (alias, copy): UploadKey, system: bool) -> Result<Self, ServerRefusal> {
        let incoming = server.target.begin(alias, copy, BeginOptions { urgent: system, ..BeginOptions::default() })?;
        let offset = incoming.offset();
        let mut leaves = LeafHasher::from(offset);
        // The beginning of the leaf that the next byte belongs to.
        let mut head = vec![0u8; (offset - leaves.start()) as usize];
        server.read_incoming((alias, copy), leaves.start(), &mut head)?;
        leaves.add(&head);
        Ok(Self { incoming, offset, leaves })
    }

    /// Writes and hashes the next bytes.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), TargetError> {
        self.incoming.write_at(self.offset, bytes)?;
        self.leaves.add(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    /// Seals the sector at exactly `len` bytes. Its hashes are durable first. Returns the bytes of quota to give back.
    fn seal(self, server: &TargetServer, (alias, copy): UploadKey, len: u64) -> Result<u64, ServerRefusal> {
        let sealed_before = server.target.len(alias, copy)?.is_some();
        let held = self.offset;
        if !sealed_before && held == len {
            let start = self.leaves.start();
            let mut all = LeafHasher::from(0);
            let mut piece = vec![0u8; LEAF_LEN];
            for at in (0..start).step_by(LEAF_LEN) {
                server.read_incoming((alias, copy), at, &mut piece)?;
                all.add(&piece);
            }
            let all = [all.finish(), self.leaves.finish()].concat();
            let saved = server.target.urgently(|| hashes::save(&server.own, alias, copy, &all));
            saved.map_err(|e| ServerRefusal::from_io(&e))?;
        }
        self.incoming.seal(len)?;
        // An upload begun beside a sealed sector is deleted by now.
        Ok(if sealed_before { held } else { 0 })
    }
}

/// The open file of an upload; `None`: it must be opened again.
pub(crate) type UploadSlot = Arc<tokio::sync::Mutex<Option<UploadFile>>>;

struct UploadHold {
    writer: String,
    epoch: Option<u64>,
    /// Zone metadata, which may use the reserve: a zone must write it before deleting anything.
    system: bool,
    account: String,
    seen: Instant,
    slot: UploadSlot,
    /// The end of the last complete append. Dropping it refuses waiting appends.
    appended: watch::Sender<u64>,
}

impl UploadHold {
    fn is_expired(&self) -> bool {
        self.seen.elapsed() >= WRITER_HOLD
    }

    /// Whether a request is using the file right now.
    fn is_in_use(&self) -> bool {
        self.slot.try_lock().is_err()
    }

    fn is_live(&self) -> bool {
        !self.is_expired() || self.is_in_use()
    }
}

/// Whether a new writer may take a sector before its hold has expired. Both writers must have named an epoch.
fn supersedes(new_epoch: Option<u64>, held_epoch: Option<u64>) -> bool {
    match (new_epoch, held_epoch) {
        (Some(new), Some(held)) => new > held,
        _ => false,
    }
}

/// Whether the server or this account has as many uploads as it may.
fn is_at_limit(holds: &HashMap<UploadKey, UploadHold>, account: &str) -> bool {
    holds.len() >= UPLOADS_MAX || holds.values().filter(|held| held.account == account).count() >= UPLOADS_PER_ACCOUNT
}

/// All sectors that a writer holds.
#[derive(Default)]
pub(crate) struct Uploads(Mutex<HashMap<UploadKey, UploadHold>>);

fn busy() -> ServerRefusal {
    ServerRefusal::new(ProblemCode::Busy, "another writer holds it")
}

impl Uploads {
    fn map(&self) -> MutexGuard<'_, HashMap<UploadKey, UploadHold>> {
        self.0.lock()
    }

    /// For tests: simulates this much idle time.
    #[cfg(test)]
    pub fn forget(&self, time: std::time::Duration) {
        self.map().values_mut().for_each(|held| held.seen = Instant::now().checked_sub(time).unwrap_or(held.seen));
    }

    /// Drops the holds of dead writers.
    pub fn sweep(&self) {
        self.map().retain(|_, held| held.is_live());
    }

    /// Makes `writer` the holder, unless a live writer holds the sector and `epoch` does not supersede it.
    fn hold(
        &self,
        key: UploadKey,
        account: &str,
        writer: &str,
        epoch: Option<u64>,
        system: bool,
    ) -> Result<UploadSlot, ServerRefusal> {
        let needs_space = {
            let map = self.map();
            !map.contains_key(&key) && is_at_limit(&map, account)
        };
        if needs_space {
            self.sweep();
        }
        let mut map = self.map();
        if let Some(held) = map.get_mut(&key) {
            if held.writer == writer {
                held.seen = Instant::now();
                // It restarts because it abandoned its in-flight appends.
                held.appended = watch::Sender::new(0);
                return Ok(held.slot.clone());
            }
            let may_take_over = supersedes(epoch, held.epoch) || held.is_expired();
            // A running append is allowed to finish first.
            if !may_take_over || held.is_in_use() {
                return Err(busy());
            }
            // The file closes with its slot, and the new writer can open it.
            map.remove(&key);
        }
        if is_at_limit(&map, account) {
            return Err(ServerRefusal::new(ProblemCode::Busy, "too many sectors are being written"));
        }
        let slot = UploadSlot::default();
        let writer = writer.to_owned();
        let account = account.to_owned();
        let seen = Instant::now();
        let appended = watch::Sender::new(0);
        map.insert(key, UploadHold { writer, epoch, system, account, seen, slot: slot.clone(), appended });
        Ok(slot)
    }

    /// Whether it is held as zone metadata.
    pub fn is_system(&self, key: UploadKey) -> bool {
        self.map().get(&key).is_some_and(|held| held.system)
    }

    /// The slot of a writer that holds the sector. Asking renews its hold.
    pub fn held_by(&self, key: UploadKey, writer: &str) -> Result<UploadSlot, ServerRefusal> {
        match self.map().get_mut(&key) {
            Some(held) if held.writer == writer => {
                held.seen = Instant::now();
                Ok(held.slot.clone())
            }
            Some(_) => Err(busy()),
            None => Err(ServerRefusal::new(ProblemCode::NotHeld, "no writer has it open: start it again")),
        }
    }

    /// Waits until a writer's appends have reached `offset`. Meanwhile the request holds neither memory nor the file.
    pub async fn wait_for_offset(&self, key: UploadKey, writer: &str, offset: u64) -> Result<(), ServerRefusal> {
        self.held_by(key, writer)?;
        let mut appended = self.map().get(&key).ok_or_else(busy)?.appended.subscribe();
        match tokio::time::timeout(WRITER_HOLD, appended.wait_for(|end| *end >= offset)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ServerRefusal::new(ProblemCode::Busy, "the previous append did not arrive")),
        }
    }

    /// Lets the next append in.
    pub fn appended(&self, key: UploadKey, end: u64) {
        if let Some(held) = self.map().get(&key) {
            held.appended.send_replace(end);
        }
    }

    /// Renews a writer's hold.
    pub fn touch(&self, key: UploadKey, writer: &str) {
        if let Some(held) = self.map().get_mut(&key)
            && held.writer == writer
        {
            held.seen = Instant::now();
        }
    }

    pub fn let_go(&self, key: UploadKey, writer: &str) {
        let mut map = self.map();
        if map.get(&key).is_some_and(|held| held.writer == writer) {
            map.remove(&key);
        }
    }

    /// Drops a dead writer's hold. A live writer's sector is busy.
    pub fn let_go_if_stale(&self, key: UploadKey) -> Result<(), ServerRefusal> {
        let mut map = self.map();
        if map.get(&key).is_some_and(UploadHold::is_live) {
            return Err(busy());
        }
        map.remove(&key);
        Ok(())
    }
}

/// Opens a slot's file unless it is open, and returns its offset.
pub(crate) async fn filled(
    server: &Arc<TargetServer>,
    key: UploadKey,
    sink: &mut Option<UploadFile>,
) -> Result<u64, ServerRefusal> {
    if let Some(sink) = sink {
        return Ok(sink.offset);
    }
    let again = server.clone();
    let system = server.uploads.is_system(key);
    let opened =
        tokio::task::spawn_blocking(move || UploadFile::open(&again, key, system)).await.map_err(failed_thread)??;
    Ok(sink.insert(opened).offset)
}

impl TargetServer {
    #[cfg(test)]
    pub(crate) fn waiting_appends(&self) -> usize {
        self.uploads.map().values().map(|held| held.appended.receiver_count()).sum()
    }

    /// Begins or resumes a sector.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        key: UploadKey,
        account: &str,
        writer: &str,
        epoch: Option<u64>,
        system: bool,
    ) -> Result<u64, ServerRefusal> {
        let slot = self.uploads.hold(key, account, writer, epoch, system)?;
        let mut sink = slot.lock().await;
        let filled = filled(self, key, &mut sink).await;
        if let Ok(held) = filled {
            self.uploads.appended(key, held);
        } else {
            drop(sink);
            self.uploads.let_go(key, writer);
        }
        filled
    }

    /// Seals a sector at `len` bytes; the writer's hold ends, whatever the outcome.
    pub(crate) async fn seal(
        self: &Arc<Self>,
        key: UploadKey,
        account: &str,
        writer: &str,
        len: u64,
    ) -> Result<(), ServerRefusal> {
        let slot = match self.uploads.held_by(key, writer) {
            Ok(slot) => slot,
            // The answer to an earlier seal was lost.
            Err(refusal) if refusal.code == ProblemCode::NotHeld && self.target.len(key.0, key.1)? == Some(len) => {
                return Ok(());
            }
            Err(refusal) => return Err(refusal),
        };
        let mut sink = slot.lock().await;
        filled(self, key, &mut sink).await?;
        let Some(taken) = sink.take() else { return Err(busy()) };
        let again = self.clone();
        let sealed = tokio::task::spawn_blocking(move || taken.seal(&again, key, len)).await.map_err(failed_thread);
        drop(sink);
        self.uploads.let_go(key, writer);
        self.accounts.give_back(account, sealed??);
        Ok(())
    }

    /// Deletes an unsealed sector. Its writer may always do so, and anybody of the account if no live writer holds it.
    pub(crate) async fn discard(
        self: &Arc<Self>,
        key: UploadKey,
        account: &str,
        writer: Option<&str>,
    ) -> Result<(), ServerRefusal> {
        match writer {
            Some(writer) => match self.uploads.held_by(key, writer) {
                Ok(slot) => {
                    // Its file closes here.
                    *slot.lock().await = None;
                    self.uploads.let_go(key, writer);
                }
                // Nobody holds it. It may be this writer's from before a restart.
                Err(refusal) if refusal.code == ProblemCode::NotHeld => self.uploads.let_go_if_stale(key)?,
                Err(refusal) => return Err(refusal),
            },
            None => self.uploads.let_go_if_stale(key)?,
        }
        let again = self.clone();
        let gone = move || -> Result<u64, ServerRefusal> {
            let len = again.target.incoming_len(key.0, key.1)?.unwrap_or(0);
            again.target.discard_incoming(key.0, key.1)?;
            Ok(len)
        };
        let gone = tokio::task::spawn_blocking(gone).await.map_err(failed_thread)??;
        self.accounts.give_back(account, gone);
        Ok(())
    }

    fn read_incoming(&self, (alias, copy): UploadKey, offset: u64, buf: &mut [u8]) -> Result<(), ServerRefusal> {
        if buf.is_empty() {
            return Ok(());
        }
        let path = self.data.join("zones").join(alias.to_string()).join("incoming").join(copy.to_string());
        let file: File = fsx::open_read(&path).map_err(|e| ServerRefusal::from_io(&e))?;
        fsx::read_exact_at(&file, buf, offset).map_err(|e| ServerRefusal::from_io(&e))
    }
}

/// Refuses an append that would make the file longer than any sector.
pub(crate) fn fits_sector(offset: u64, len: u64) -> Result<(), ServerRefusal> {
    if offset.saturating_add(len) > SECTOR_LEN_MAX {
        let mut refusal = ServerRefusal::new(ProblemCode::TooLarge, "it exceeds the maximum sector size");
        refusal.limit = Some(SECTOR_LEN_MAX);
        return Err(refusal);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::supersedes;

    #[test]
    fn only_a_higher_epoch_supersedes_a_known_one() {
        for (new, held, wanted) in [
            (Some(2), Some(1), true),
            (Some(1), Some(1), false),
            (Some(1), Some(2), false),
            (Some(1), None, false),
            (None, Some(1), false),
            (None, None, false),
        ] {
            assert_eq!(supersedes(new, held), wanted, "{new:?} {held:?}");
        }
    }
}
