//! A recovery point survives the loss of its node only once a target has it. This module appends the new records of the
//! state directory's journals to their copies on one target, re-encrypted under that target's keys.
//!
//! A copy must stay a prefix of the state directory's journal. So after a restart or a failure, the sender queries the
//! copy's length and compares its last record. A copy that differs is never continued: the sources begin new runs in a
//! new journal.

use std::collections::BTreeMap;
use std::sync::Arc;

use zoneward_model::records::State;
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_sectors::journal::{CLASS_LOG2, JournalKey, RecordPlace};
use zoneward_sectors::limits::HEADER_LEN;
use zoneward_targets::Target;
use zoneward_targets::limits::JOURNAL_APPEND_MAX;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::dek_of;
use super::spool::{JournalSpool, SpooledJournal};
use crate::copies::new_copy::mint_header;

/// The length that stands for a copy which cannot be continued.
const GIVEN_UP: u64 = u64::MAX;

pub struct JournalSender {
    spool: Arc<JournalSpool>,
    target: TargetId,
    /// The bytes that the target is known to have. A failure makes that unknown.
    sent: BTreeMap<CopyId, u64>,
}

impl JournalSender {
    pub fn new(spool: Arc<JournalSpool>, target: TargetId) -> Self {
        Self { spool, target, sent: BTreeMap::new() }
    }

    /// The journals of which the target may lack something.
    fn behind(&self, state: &State) -> Vec<Arc<SpooledJournal>> {
        let mut all = self.spool.journals();
        all.retain(|journal| {
            let sent_len = self.sent.get(&journal.id).copied().unwrap_or(HEADER_LEN as u64);
            journal.len() > sent_len && self.is_chosen_for(state, journal)
        });
        all
    }

    /// Whether every source in a journal allows this target.
    fn is_chosen_for(&self, state: &State, journal: &SpooledJournal) -> bool {
        let ids = journal.sources();
        let mut sources = ids.iter().filter_map(|id| state.source_ever(*id));
        sources.all(|source| state.is_chosen(&source.targets, self.target))
    }

    pub fn has_news(&self, state: &State) -> bool {
        !self.behind(state).is_empty()
    }

    /// Sends all records that are written by now.
    pub fn send(&mut self, zone: &Zone, target: &dyn Target) -> Result<(), ZoneError> {
        let kept = self.spool.journals();
        self.sent.retain(|id, _| kept.iter().any(|journal| journal.id == *id));
        super::space::leave_to_backup(zone, &self.spool, target)?;
        target.versioning().lock_for(crate::copies::bucket_locks::lock_s(zone.state()));
        for journal in self.behind(zone.state()) {
            let known_len = self.sent.remove(&journal.id);
            let len = match send(zone, target, &journal, known_len)? {
                Some(len) => len,
                None => {
                    self.give_up_copy(&journal);
                    GIVEN_UP
                }
            };
            self.sent.insert(journal.id, len);
            self.spool.note_sent();
        }
        Ok(())
    }

    /// The copy differs from the state directory's: this machine was rolled back, or one of the two files is damaged.
    fn give_up_copy(&self, journal: &SpooledJournal) {
        tracing::warn!(target = %self.target, journal = %journal.id, "a journal cannot be continued on a target");
        journal.sent.lock().insert(self.target, 0);
        if journal.is_open() {
            self.spool.begin_again();
        }
    }
}

/// Brings one copy up to date, and returns its new length. `None` if it differs from the state directory's, or that
/// cannot be read.
fn send(
    zone: &Zone,
    target: &dyn Target,
    journal: &SpooledJournal,
    known_len: Option<u64>,
) -> Result<Option<u64>, ZoneError> {
    let alias = zone.keys().alias(target.id());
    let id = journal.id;
    let key = JournalKey::new(id, dek_of(&journal.root, alias));
    let sealed = |place: RecordPlace| {
        journal.key.read(&journal.file, place).ok().map(|(signed, body)| key.seal(place.number, &signed, &body))
    };
    let mut len = match known_len {
        Some(len) => len,
        None => {
            let listed = target.journals().lengths(alias)?.into_iter().find(|(listed_id, _)| *listed_id == id);
            listed.map_or(0, |(_, len)| len)
        }
    };
    let places: Vec<RecordPlace> =
        journal.records.lock().iter().map(|record| record.place).filter(|p| p.end >= len).collect();
    let mut unsent = Vec::new();
    if len <= HEADER_LEN as u64 {
        // No header can be made twice, so a torn one cannot be completed.
        if len > 0 {
            target.journals().delete(alias, id)?;
        }
        len = 0;
        let header = mint_header(zone, (target.id(), id), CLASS_LOG2, &dek_of(&journal.root, alias));
        unsent.extend_from_slice(header.bytes());
    } else if known_len.is_none() {
        // Each record depends on all before it, so the last one tells whether the histories agree.
        let Some(last) = places.first() else { return Ok(None) };
        let mut theirs = vec![0; (len - last.start) as usize];
        target.journals().read(alias, id, last.start, &mut theirs)?;
        let Some(ours) = sealed(*last) else { return Ok(None) };
        if !ours.starts_with(&theirs) {
            return Ok(None);
        }
        journal.sent.lock().insert(target.id(), len);
    }
    let from = len;
    let end = places.last().map_or(len, |place| place.end);
    for place in places.into_iter().filter(|place| place.end > from) {
        let Some(bytes) = sealed(place) else { return Ok(None) };
        unsent.extend_from_slice(&bytes[from.saturating_sub(place.start) as usize..]);
        let is_last_record = place.end == end;
        while unsent.len() >= JOURNAL_APPEND_MAX || (is_last_record && !unsent.is_empty()) {
            let piece = unsent.len().min(JOURNAL_APPEND_MAX);
            target.journals().append(alias, id, len, &unsent[..piece])?;
            unsent.drain(..piece);
            len += piece as u64;
            journal.sent.lock().insert(target.id(), len);
        }
    }
    Ok(Some(len))
}
