//! A user whose backups are on somebody else's target wants to know that they are still there. [`prove`] audits all
//! copies of one target now, ignoring the schedule and the budget. [`TargetProof::of`] sums up the audits that the
//! state has recorded. The worst verdict on any copy is that of the target.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use zoneward_base::message::Text;
use zoneward_model::health::audits::AuditDepth;
use zoneward_model::limits::CLAIM_AUDITS_MAX;
use zoneward_model::records::{Copy, CopyState, State};
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::audit::{AuditBatch, audit};
use crate::copies::copy_sector::CopyProgress;

/// The retries for copies that a daemon is auditing at the same time, and the pause between them.
const TRIES: u32 = 30;
const PAUSE: Duration = Duration::from_secs(2);

/// From the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ProofVerdict {
    #[default]
    None,
    Right,
    Silent,
    Wrong,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetProof {
    pub verdict: ProofVerdict,
    /// The copies that passed their last audit, their bytes, and the oldest of those audits.
    pub copies: u64,
    pub bytes: u64,
    pub proved_ms: Option<u64>,
    /// The number of copies that failed, and one reason.
    pub failed: u64,
    pub why: Option<Text>,
}

impl TargetProof {
    /// The results of the last audits. A bad copy counts until the target has a good one of its sector.
    pub fn of(state: &State, target: TargetId) -> Self {
        let whole = state.sectors_on(|id| id == target);
        let replaced = state.replaced_systems();
        let mut proof = Self::default();
        let counts = |copy: &&Copy| {
            if copy.target != target || copy.is_open() {
                return false;
            }
            let is_made_good = whole.contains(&copy.sector) || replaced.contains(&copy.sector);
            copy.is_stored() || !is_made_good
        };
        let by_sector: BTreeMap<_, _> = state.copies.values().filter(counts).map(|c| (c.sector, c)).collect();
        for copy in by_sector.into_values() {
            proof.add(copy);
        }
        proof
    }

    fn add(&mut self, copy: &Copy) {
        let verdict = match copy.state {
            CopyState::Stored | CopyState::Lost if copy.silent.is_some() => ProofVerdict::Silent,
            CopyState::Stored if copy.trouble.is_none() && copy.audited_ms.is_none() => return,
            CopyState::Stored if copy.trouble.is_none() => ProofVerdict::Right,
            _ => ProofVerdict::Wrong,
        };
        if verdict == ProofVerdict::Right {
            self.copies += 1;
            self.bytes += copy.stored_len;
            self.proved_ms = self.proved_ms.into_iter().chain(copy.audited_ms).min();
        } else {
            self.failed += 1;
        }
        if verdict > self.verdict {
            self.verdict = verdict;
            self.why = copy.trouble.clone().map(Text::from);
        }
    }
}

/// Audits each stored copy of a target, and records the results. It ends early if the target stops responding.
pub fn prove(
    zone: &mut Zone,
    target: TargetId,
    progress: &CopyProgress,
    say: &mut dyn FnMut(Text),
) -> Result<TargetProof, ZoneError> {
    let stored = zone.state().copies.values().filter(|c| c.target == target && c.is_stored());
    let all: Vec<(CopyId, Option<u64>)> = stored.map(|c| (c.id, c.audited_ms)).collect();
    let mut proof = TargetProof::default();
    for some in all.chunks(CLAIM_AUDITS_MAX) {
        let copies = some.iter().map(|(copy, _)| (*copy, AuditDepth::Sample)).collect();
        let batch = AuditBatch { target, copies, is_budgeted: false };
        audit_with_retries(zone, &batch, progress, say)?;
        for (id, audited_before_ms) in some {
            let Some(copy) = zone.state().copies.get(id).filter(|copy| !copy.is_open()) else { continue };
            // The audit of a disk that went offline records nothing.
            let has_no_result = copy.trouble.is_none() && copy.audited_ms == *audited_before_ms;
            if has_no_result {
                proof.verdict = proof.verdict.max(ProofVerdict::Silent);
                proof.failed += 1;
            } else {
                proof.add(copy);
            }
        }
        if proof.verdict == ProofVerdict::Silent {
            break;
        }
    }
    // Earlier damage is not audited again, and a daemon may have repaired today's already.
    let recorded = TargetProof::of(zone.state(), target);
    Ok(if recorded.verdict > proof.verdict { recorded } else { proof })
}

fn audit_with_retries(
    zone: &mut Zone,
    batch: &AuditBatch,
    progress: &CopyProgress,
    say: &mut dyn FnMut(Text),
) -> Result<(), ZoneError> {
    let mut tries = 1;
    loop {
        match audit(zone, batch, say, progress, &|_| {}) {
            Err(ZoneError::LeaseEnded) if tries < TRIES => std::thread::sleep(PAUSE),
            done => return done,
        }
        tries += 1;
    }
}
