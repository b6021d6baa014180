//! Opens a copy of a sector for writing: a new one, or one that was interrupted.
//!
//! Each copy is encrypted under its own random data key. To *mint* a copy is to create that key and a signed header,
//! and to record both in the zone's state. That must happen before the first byte is sent, so that any node can resume
//! or delete an unfinished copy, and a resumed copy has the same header and key.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::RwLock;
use zoneward_model::commands::Command;
use zoneward_model::health::stripes::StripeSet;
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::format::encryption::{RecordKeys, SectorLayout};
use zoneward_sectors::format::header::{Header, HeaderCore};
use zoneward_sectors::format::sector_writer::SectorOut;
use zoneward_sectors::format::stripes::Stripes;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};
use zoneward_targets::{BeginOptions, IncomingSector, Target, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::copies::SAMPLES;

pub(crate) struct TargetOut {
    incoming: RwLock<Option<Box<dyn IncomingSector>>>,
    /// Computes the expected answers to later audits from the bytes that pass. `None` if that is not possible.
    stripes: Option<Stripes>,
}

impl TargetOut {
    pub fn new(incoming: Box<dyn IncomingSector>, stripes: Option<Stripes>) -> Arc<Self> {
        Arc::new(Self { incoming: RwLock::new(Some(incoming)), stripes })
    }

    /// The expected stripe answers for the sector of `len` bytes; `None` if the target gives no proofs, or not all
    /// bytes passed here.
    fn learned(&self, copy: CopyId, len: u64) -> Option<StripeSet> {
        let stripes = self.stripes.as_ref()?;
        // A sector that each audit reads in full needs no answers.
        if SectorLayout::of_file(len)?.segments() <= SAMPLES {
            return None;
        }
        Some(StripeSet::new(copy, stripes.first(), &stripes.answers(len)?))
    }

    fn take(&self) -> Option<Box<dyn IncomingSector>> {
        self.incoming.write().take()
    }

    /// Makes the sector durable and final.
    pub fn seal(&self, len: u64) -> Result<(), TargetError> {
        match self.take() {
            Some(incoming) => incoming.seal(len),
            None => Ok(()),
        }
    }

    pub fn abandon(&self) {
        if let Some(incoming) = self.take() {
            // If the removal fails, the next run finds the file and removes it.
            zoneward_zone::util::log::dropped("delete an unfinished copy", incoming.abandon());
        }
    }
}

impl SectorOut for TargetOut {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> std::io::Result<()> {
        if let Some(stripes) = &self.stripes {
            stripes.pass(offset, bytes);
        }
        // The lock must be shared: a target that takes bytes in order blocks a write until the earlier ones have come.
        match &*self.incoming.read() {
            Some(incoming) => incoming.write_at(offset, bytes).map_err(std::io::Error::other),
            None => Err(std::io::Error::other(t!("the sector is already closed"))),
        }
    }
}

/// A copy that may now be written.
pub(crate) struct MintedCopy {
    pub copy: CopyId,
    pub header: Header,
    pub keys: RecordKeys,
    pub out: Arc<TargetOut>,
}

/// Reopens a copy that any node has minted, with the header and key from the zone's state. Also returns how many of its
/// bytes the target has already.
pub(crate) fn resume_copy(zone: &Zone, known: &zoneward_model::records::Copy) -> Result<(MintedCopy, u64), ZoneError> {
    let bad = |what| ZoneError::State { what };
    let used = STANDARD.decode(&known.header).map_err(|_| bad("the header of a copy"))?;
    let header = Header::from_used(&used).map_err(|_| bad("the header of a copy"))?;
    if header.hash() != known.header_hash {
        return Err(bad("the header of a copy"));
    }
    let sealed = STANDARD.decode(&known.sealed_dek).map_err(|_| bad("the key of a copy"))?;
    let dek = zone.keys().open_dek(known.id, &sealed).map_err(|_| bad("the key of a copy"))?;
    header.check_commitment(&dek).map_err(|_| bad("the key of a copy"))?;
    let keys = RecordKeys::derive(&dek, &header);
    let target = zone.target(known.target).ok_or_else(|| ZoneError::NoTarget(t!("it is unreachable")))?;
    target.versioning().lock_for(crate::copies::bucket_locks::lock_s(zone.state()));
    let urgent = is_urgent(zone, known.sector, known.target);
    let how = BeginOptions { epoch: zone.epoch(), urgent, ..BeginOptions::default() };
    let incoming = target.begin(known.alias, known.id, how)?;
    // A target that cannot resume gets the same bytes again.
    let held = if target.capabilities().resume { incoming.offset() } else { 0 };
    // The answers need all bytes. For a resumed copy, the next full read computes them.
    let stripes = if held == 0 { stripes(target.as_ref(), &keys, known.id) } else { None };
    Ok((MintedCopy { copy: known.id, header, keys, out: TargetOut::new(incoming, stripes) }, held))
}

fn stripes(target: &dyn Target, keys: &RecordKeys, copy: CopyId) -> Option<Stripes> {
    if !target.capabilities().proves {
        return None;
    }
    Some(Stripes::new(keys.audit_root(), copy, 0))
}

/// Records the answers that audits will expect from the target of a copy that was just stored.
pub(crate) fn record_stripes(zone: &mut Zone, copy: CopyId, out: &TargetOut, len: u64) -> Result<(), ZoneError> {
    match out.learned(copy, len) {
        Some(set) => zone.propose(Command::SetStripes { sets: vec![set] }),
        None => Ok(()),
    }
}

pub fn mint_header(zone: &Zone, (target, copy): (TargetId, CopyId), class_log2: u8, dek: &Secret32) -> Header {
    let alias = zone.keys().alias(target);
    let cert = zone.identity().certificate();
    let core =
        HeaderCore { class_log2, signer_epoch: cert.epoch, alias, copy, owner_fingerprint: zone.owner().fingerprint() };
    let wrapped = zone.owner().wrap(dek, &core.label().0);
    Header::mint(core, &wrapped, dek, cert, zone.signer())
}

pub(crate) fn mint_copy(
    zone: &mut Zone,
    sector: SectorId,
    class_log2: u8,
    target: TargetId,
) -> Result<MintedCopy, ZoneError> {
    let copy = CopyId::random();
    let dek = Secret32::random();
    let alias = zone.keys().alias(target);
    let header = mint_header(zone, (target, copy), class_log2, &dek);
    let sealed_dek = zone.keys().seal_dek(copy, &dek);
    fsx::point("open-copy:before");
    zone.propose(Command::OpenCopy {
        copy,
        sector,
        target,
        alias,
        header: STANDARD.encode(header.used()),
        header_hash: header.hash(),
        sealed_dek: STANDARD.encode(sealed_dek),
        relayed: None,
    })?;
    fsx::point("open-copy:after");
    let keys = RecordKeys::derive(&dek, &header);
    let opened = zone.target(target).ok_or_else(|| ZoneError::NoTarget(t!("it is unreachable")))?;
    let stripes = stripes(opened.as_ref(), &keys, copy);
    opened.versioning().lock_for(crate::copies::bucket_locks::lock_s(zone.state()));
    let (is_first_copy, is_system) = match zone.state().sectors.get(&sector) {
        Some(known) => (!known.is_sealed(), known.system),
        None => (false, false),
    };
    if is_system {
        keep_reserve(zone, opened.as_ref(), alias);
    }
    // Only the packer falls back to another target.
    let probe = is_first_copy && !is_system;
    let how = BeginOptions { epoch: zone.epoch(), urgent: is_urgent(zone, sector, target), is_new: true, probe };
    let incoming = opened.begin(alias, copy, how)?;
    if is_first_copy {
        // A first copy is abandoned with its sector when the packer stops.
        incoming.never_resumed();
    }
    let out = TargetOut::new(incoming, stripes);
    Ok(MintedCopy { copy, header, keys, out })
}

/// Reports the system data's length to a target, so that a prune finds space for it when the target is full.
pub(crate) fn keep_reserve(
    zone: &Zone,
    target: &dyn zoneward_targets::Target,
    alias: zoneward_sectors::ids::ZoneAlias,
) {
    // The newest may be a small delta.
    let longest = zone.state().sectors.unsettled().filter(|s| s.system).map(|s| s.raw_len).max();
    if let Some(len) = longest
        && len > 0
    {
        zoneward_zone::util::log::dropped(
            "reserve space for the zone metadata",
            target.upkeep().reserve_for(alias, len),
        );
    }
}

/// Whether a copy may use the reserve of a full target. System data and the copies that a synthetic checkpoint
/// needs may, because nothing is deleted before they are stored.
fn is_urgent(zone: &Zone, sector: SectorId, target: TargetId) -> bool {
    let state = zone.state();
    let Some(sector) = state.sectors.get(&sector) else { return false };
    if sector.system {
        return true;
    }
    let is_synthetic = state.checkpoints.get(&sector.checkpoint).is_some_and(|c| c.rewrite.is_some());
    is_synthetic && (!sector.is_sealed() || zoneward_model::retention::redundancy::is_awaited(state, sector.id, target))
}

#[cfg(test)]
mod tests {
    use parking_lot::{Condvar, Mutex};
    use std::time::Duration;

    use super::*;

    /// A target that takes bytes in order, as one behind a network may.
    #[derive(Clone, Default)]
    struct Ordered(Arc<(Mutex<(u64, bool)>, Condvar)>);

    impl Ordered {
        fn wait_until(&self, fits: impl Fn(&(u64, bool)) -> bool) -> bool {
            let mut state = self.0.0.lock();
            !self.0.1.wait_while_for(&mut state, |s| !fits(s), Duration::from_secs(60)).timed_out()
        }
    }

    impl IncomingSector for Ordered {
        fn offset(&self) -> u64 {
            0
        }

        fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
            self.0.0.lock().1 |= offset > 0;
            self.0.1.notify_all();
            assert!(self.wait_until(|(end, _)| *end == offset), "the stretch before {offset} never came");
            self.0.0.lock().0 += bytes.len() as u64;
            self.0.1.notify_all();
            Ok(())
        }

        fn seal(self: Box<Self>, _: u64) -> Result<(), TargetError> {
            Ok(())
        }

        fn abandon(self: Box<Self>) -> Result<(), TargetError> {
            Ok(())
        }
    }

    #[test]
    fn a_stretch_that_waits_for_its_turn_keeps_no_other_out() {
        let target = Ordered::default();
        let out = TargetOut::new(Box::new(target.clone()), None);
        std::thread::scope(|scope| {
            let later = scope.spawn(|| out.write_at(3, b"def"));
            // The later stretch is in the target's hands before the first one sets out.
            assert!(target.wait_until(|(_, waits)| *waits));
            out.write_at(0, b"abc").unwrap();
            later.join().unwrap().unwrap();
        });
        assert!(target.wait_until(|(end, _)| *end == 6));
    }
}
