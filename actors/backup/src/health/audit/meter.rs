//! Reading from a target may cost money, so audits have a budget. This module counts the bytes that they read, and
//! records them in the target's ledger, also after a failure or a stop. The ledger also gets a bookmark, from which a
//! long reading resumes.

use zoneward_model::commands::Command;
use zoneward_model::health::audits::AuditDepth;
use zoneward_model::health::audits::ledger::{AuditBookmark, SpentBudget};
use zoneward_model::records::Copy;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::AuditBatch;

/// If its node dies, a full reading has read at most this many bytes that no ledger knows. They are read again.
const UNRECORDED_MAX: u64 = 128 << 20;

pub(super) struct AuditMeter {
    target: TargetId,
    is_budgeted: bool,
    unrecorded: SpentBudget,
    bookmark: Option<AuditBookmark>,
}

impl AuditMeter {
    pub fn new(batch: &AuditBatch) -> Self {
        Self {
            target: batch.target,
            is_budgeted: batch.is_budgeted,
            unrecorded: SpentBudget::default(),
            bookmark: None,
        }
    }

    /// Charges the opener's latest bytes to audits of this depth.
    pub fn count(&mut self, opener: &SectorOpener, depth: AuditDepth) {
        let counter = if depth.is_full() { &mut self.unrecorded.readings } else { &mut self.unrecorded.samples };
        *counter += opener.take_read_bytes();
    }

    /// Notes that a full reading has found all before this segment right.
    pub fn advance(&mut self, zone: &mut Zone, copy: &Copy, segment: u64) -> Result<(), ZoneError> {
        self.bookmark = Some(AuditBookmark { copy: copy.id, segment, after_ms: copy.read_or_written_ms() });
        if self.unrecorded.total() < UNRECORDED_MAX { Ok(()) } else { self.record(zone) }
    }

    pub fn record(&mut self, zone: &mut Zone) -> Result<(), ZoneError> {
        let spent = std::mem::take(&mut self.unrecorded);
        if self.is_budgeted && spent.total() > 0 {
            zone.propose(Command::CountAudits { target: self.target, spent, bookmark: self.bookmark.take() })?;
        }
        Ok(())
    }
}
