//! If only one node can read a sector, no further copy can be made once that node is offline. The stager fetches the
//! sector's stored bytes into this node's spool, so that copying and rebuilding can continue from here.
//!
//! The bytes stay encrypted in transit. They are written in order, so an interrupted transfer can resume. The file is
//! synced and verified before it is reported to the zone.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use zoneward_backup::copies::keyless::{CopyReadProgress, SealedCopy};
use zoneward_model::commands::Command;
use zoneward_model::planning::choose::WorkKind;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SectorId;
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_sectors::system::free_space;
use zoneward_transport::kind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::io_at;
use zoneward_zone::util::log::chain;

use super::ActorRole;
use crate::calls::{READ_LEN_MAX, ReadCopy};
use crate::claim;
use crate::node::running_steps::RunningStep;
use crate::node::{RunningNode, spool};

pub(super) const ROLE: ActorRole = ActorRole {
    name: "stager",
    width: 1,
    choose: |state, node, busy| claim::choose(WorkKind::Stage, state, node, busy, |_| true),
    run: |node, work| claim::run(node, &work),
};

/// The timeout for one range, ms. It allows for slow home connections.
const RANGE_MS: u64 = 30_000;

/// Fetches a sector from a node that can read it, verifies it, and records it as staged.
pub(crate) fn stage(
    zone: &mut Zone,
    node: &Arc<RunningNode>,
    sector: SectorId,
    running: &RunningStep,
) -> Result<(), ZoneError> {
    let state = zone.state();
    let found = state.copies.of(sector).filter(|c| c.is_stored()).find_map(|c| {
        let readers = &state.targets.get(&c.target)?.reached_by;
        Some((c.clone(), readers.iter().copied().find(|id| *id != node.id())?))
    });
    let (copy, from) = found.ok_or_else(|| ZoneError::Sector(t!("no node can read sector {sector}")))?;
    let name = state.nodes.get(&from).map_or_else(|| from.to_string(), |n| n.name.clone());
    running.say(t!("sector {:.8} from {name}", sector.to_string()));
    running.total.store(copy.stored_len, Ordering::Relaxed);
    let path = zone.home.staged(copy.id);
    let part = spool::unfinished(&zone.home, copy.id);
    fsx::create_dir_all(&zone.home.spool(), 0o700).map_err(io_at("make", &zone.home.spool()))?;
    let file = fsx::open_rw(&part, 0o600).map_err(io_at("open", &part))?;
    let mut at = fsx::size(&part).map_err(io_at("look at", &part))?.unwrap_or(0).min(copy.stored_len);
    running.spooled.store(at, Ordering::Relaxed);
    while at < copy.stored_len {
        if running.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        // Other programs may have taken the space meanwhile.
        if free_space::spare(zone.home.dir()) < copy.stored_len - at {
            fsx::remove_file(&part).map_err(io_at("remove", &part))?;
            return Err(io_at("write", &part)(free_space::full()).into());
        }
        let len = (copy.stored_len - at).min(u64::from(READ_LEN_MAX)) as u32;
        let ask = serde_json::to_vec(&ReadCopy { copy: copy.id, offset: at, len });
        let ask = ask.map_err(|_| ZoneError::State { what: "a byte range" })?;
        let answer = node.cluster.ask(from, kind::READ, &ask, Duration::from_millis(RANGE_MS));
        let bytes = answer.map_err(|e| ZoneError::NoTarget(t!("{name} did not send it: {}", chain(&e))))?;
        if bytes.len() != len as usize {
            return Err(ZoneError::Sector(t!("{name} sent {} bytes instead of {len}", bytes.len())));
        }
        fsx::write_all_at(&file, &bytes, at).map_err(io_at("write", &part))?;
        at += u64::from(len);
        running.spooled.store(at, Ordering::Relaxed);
        running.done.store(at, Ordering::Relaxed);
    }
    fsx::sync(&file).map_err(io_at("sync", &part))?;
    fsx::rename(&part, &path).and_then(|()| fsx::sync_dir(&zone.home.spool())).map_err(io_at("finish", &path))?;
    if let Err(e) = verify(zone, &copy, running) {
        // Delete the bad file, so that the next attempt starts over.
        fsx::remove_file(&path).map_err(io_at("remove", &path))?;
        return Err(e);
    }
    zone.propose(Command::Staged { sector, copy: copy.id })
}

/// Decrypts every segment of the fetched copy. Without a key, its bytes must be those that were sealed.
fn verify(zone: &Zone, copy: &zoneward_model::records::Copy, running: &RunningStep) -> Result<(), ZoneError> {
    if copy.is_keyless() {
        let sealed = SealedCopy::of(&zone.opener(), copy)?;
        let how = CopyReadProgress { done: None, stop: Some(&running.stop) };
        return match sealed.read_all(&mut Vec::new(), &how)? {
            Some(_) => Ok(()),
            None => Err(ZoneError::Interrupted),
        };
    }
    let (_, reader) = zone.opener().copy(copy)?;
    let layout = reader.layout();
    let mut scratch = Vec::new();
    let mut buf = Vec::with_capacity(SEGMENT_LEN);
    for i in 0..layout.segments() {
        if running.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        buf.resize(layout.segment_len(i), 0);
        reader.read_segment(i, &mut scratch, &mut buf)?;
    }
    Ok(())
}
