//! Disaster recovery has no state: it relies on a target's head, key files and listing. So intact sectors are not
//! enough, and this part of a check compares those with what the zone wrote. It also reports signs of a failing disk
//! that have cost no data yet: files that parity has repaired, and a changed reserve.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::records::TargetRecord;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_targets::{MARKER_NAME, ObjectName, ParityWork, RepairedFile, SectorListing, Target, TargetError};
use zoneward_zone::util::log::chain;

use super::Checker;
use crate::copies::listing;
use crate::health::parity_repair;

/// The timeout for a head to appear in the state, and the polling interval.
const HEAD_WAIT: Duration = Duration::from_secs(3);
const HEAD_LOOK: Duration = Duration::from_millis(100);

/// Compares a target's head and key files with those written. Returns each problem, and whether it is damage. `kept` is
/// a key file that differs on purpose.
fn odd_objects(
    target: &dyn Target,
    alias: ZoneAlias,
    record: &TargetRecord,
    kept: Option<ObjectName>,
) -> Vec<(Text, bool)> {
    let wanted = [
        (ObjectName::Pointer, record.pointer.as_ref().map(|p| p.hash), "the head record (pointer.json)"),
        (ObjectName::OwnerKey, record.owner_key_hash, "the encrypted owner key (owner-key.json)"),
        (ObjectName::SecondOwnerKey, record.owner_key_hash, "the encrypted owner key (owner-key.2.json)"),
    ];
    let mut found = Vec::new();
    if record.owner_key_hash.is_none() {
        let what = "it lacks the encrypted owner key, so the 24 recovery words alone cannot open it: the next backup writes \
             the key to it";
        found.push((what.into(), false));
    }
    for (name, hash, what) in wanted {
        let Some(hash) = hash else { continue };
        if kept == Some(name) {
            continue;
        }
        match target.get_object(alias, name, 1 << 20) {
            Ok(bytes) if sha256(&[&bytes]) == hash => {}
            // Targets that an earlier release filled get it with the next backup.
            Err(e) if e.is_not_found() && name == ObjectName::SecondOwnerKey => {}
            Ok(_) => found.push((t!("{what:t} differs from what was written"), true)),
            Err(e) => {
                let damage = matches!(e, TargetError::NotFound { .. } | TargetError::TooLarge { .. });
                found.push((t!("{what:t} cannot be read: {}", chain(&e)), damage));
            }
        }
    }
    found
}

impl Checker<'_> {
    /// The head and the owner's key must be, to the byte, what was written. The marker was checked when the target was
    /// opened.
    pub(super) fn objects(&mut self) {
        let records: Vec<_> = self.zone.state().targets.values().cloned().collect();
        for mut record in records {
            let Some(target) = self.zone.target(record.id) else { continue };
            let alias = self.zone.keys().alias(record.id);
            let kept = zoneward_zone::keys::sealed_key::kept_beside(self.zone, record.id, target.as_ref());
            let mut found = odd_objects(target.as_ref(), alias, &record, kept);
            // A new head is on the target shortly before the state says so, and other nodes may be writing one now.
            // So a mismatch is tried again with a newer state.
            let begun = Instant::now();
            while found.iter().any(|(_, damage)| *damage) && begun.elapsed() < HEAD_WAIT {
                let Some(state) = self.zone.others_state() else { break };
                std::thread::sleep(HEAD_LOOK);
                let Some(now) = state.targets.get(&record.id).cloned() else { break };
                record = now;
                found = odd_objects(target.as_ref(), alias, &record, kept);
            }
            for (what, damage) in found {
                self.find(Some(record.id), None, None, what, damage);
            }
            if kept.is_some() {
                self.warn(record.id, zoneward_zone::keys::sealed_key::KEPT.into());
            }
        }
    }

    /// Reports the damage that this check found and parity repaired. It loses no copy.
    pub(super) fn mended(&mut self, before: &BTreeMap<TargetId, Vec<RepairedFile>>) {
        let state = self.zone.state();
        parity_repair::tend(self.zone, ParityWork::Sweep, |_| true);
        for (id, all) in parity_repair::tend(self.zone, ParityWork::Rewrite, |_| true) {
            for mended in &all {
                let was_rewritten_before =
                    mended.is_rewritten && before.get(&id).is_some_and(|old| old.contains(mended));
                if was_rewritten_before {
                    continue;
                }
                let file = match mended.copy {
                    None => MARKER_NAME.to_owned(),
                    // It is not one of the zone's copies, or it was reported for further damage.
                    Some(copy) if !state.copies.contains_key(&copy) || self.lost.contains_key(&copy) => continue,
                    Some(copy) => format!("{copy}.zws"),
                };
                let what = if mended.is_rewritten {
                    t!("{file} was repaired from its parity and rewritten. No data was lost")
                } else {
                    t!("{file} is repaired from its parity on every read, but has not been rewritten yet. No data \
                         was lost")
                };
                self.report.mended += 1;
                self.find(Some(id), None, None, what, true);
            }
        }
    }

    /// No backup needs the bytes of a reserve, but a disk that changes them will change others too.
    pub(super) fn reserves(&mut self) {
        for (id, target) in self.zone.targets().clone() {
            let why = match target.upkeep().reserve_is_whole() {
                Ok(true) => continue,
                Ok(false) => t!("has changed, so the disk may be failing"),
                Err(e) => t!("cannot be read ({})", chain(&e)),
            };
            let what = t!("zoneward-reserve {why}. It holds no data: delete it, and the next backup recreates it");
            self.warn(id, what);
        }
    }

    /// Compares each target's list with the copies that it acknowledged.
    pub(super) fn listings(&mut self) {
        let ids: Vec<TargetId> = self.zone.targets().keys().copied().collect();
        for id in ids {
            let Some(target) = self.zone.target(id) else { continue };
            let mut hidden = Vec::new();
            match crate::copies::bucket_locks::protect(self.zone.state(), id, &**target, false, None) {
                Ok(round) => {
                    hidden = round.hidden;
                    for what in round.guard.alarms() {
                        self.warn(id, what);
                    }
                }
                // The listing below reports an unresponsive target.
                Err(e) if e.retry() == zoneward_targets::TargetRetry::Later => {}
                Err(e) => self.find(Some(id), None, None, chain(&e), false),
            }
            match listing::of(self.zone.state(), &**target, self.zone.keys().alias(id)) {
                Ok(listing) => self.compare_listing(id, listing, &hidden),
                Err(e) => self.find(Some(id), None, None, t!("cannot list its sectors: {}", chain(&e)), false),
            }
        }
    }

    /// Counts the sectors that the state does not know, and notes the stored copies that are not listed with their
    /// length. `hidden` ones are under a delete marker, and were reported as such.
    fn compare_listing(&mut self, target: TargetId, listing: SectorListing, hidden: &[CopyId]) {
        let state = self.zone.state();
        let is_known = |id: &CopyId| state.copies.get(id).is_some_and(|copy| copy.target == target);
        let unknown = listing.sectors.iter().filter(|(id, _)| !is_known(id)).count() as u64;
        if unknown > 0 {
            self.report.unknown += unknown;
            self.report.unknown_on.push(target);
        }
        let listed_lens: HashMap<CopyId, u64> = listing.sectors.into_iter().collect();
        for copy in state.copies.values().filter(|copy| copy.target == target && copy.is_stored()) {
            let is_listed = listed_lens.get(&copy.id) == Some(&copy.stored_len);
            if !is_listed && !hidden.contains(&copy.id) {
                self.unlisted.insert(copy.id);
            }
        }
    }
}
