//! Runs the reading steps of a recovery against a target, without the owner's keys.
//!
//! A backup mostly writes, so it succeeds for years with credentials or a server that no recovery could use. A target
//! is therefore accepted only after it has passed these steps.

use zoneward_base::message::Text;
use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::ids::{CopyId, ZoneAlias};
use zoneward_targets::limits::OBJECT_LEN_MAX;
use zoneward_targets::{ObjectName, Op, Target, TargetError};

use super::stored_zones::zones_on;

/// Bytes of a temporary sector.
const SAMPLE_LEN: usize = 64 << 10;
/// The first bytes of its id. If a crash leaves it behind, it is not taken for a backup.
const SAMPLE_PREFIX: &[u8] = b"zw-trial";

/// The files of a zone that lead a recovery to its sectors.
pub struct FoundFiles {
    /// The distinct key files.
    pub keys: Vec<Vec<u8>>,
    pub has_head: bool,
}

/// Finds a zone's key files, head and journals as a recovery does. None of them need exist yet.
pub fn find_files(target: &dyn Target, alias: ZoneAlias) -> Result<FoundFiles, TargetError> {
    let keys = zones_on(target, &alias.to_string())?.into_iter().flat_map(|zone| zone.keys).collect();
    let has_head = match target.get_object(alias, ObjectName::Pointer, OBJECT_LEN_MAX) {
        Ok(_) => true,
        Err(TargetError::NotFound { .. } | TargetError::TooLarge { .. }) => false,
        Err(e) => return Err(e),
    };
    target.journals().lengths(alias)?;
    // A recovery asks for sectors that the target may lack, and must be able to tell that from a failure.
    target.len(alias, CopyId::random())?;
    Ok(FoundFiles { keys, has_head })
}

/// Fails unless a recovery finds a key file that was just written.
pub fn find_key(target: &dyn Target, alias: ZoneAlias, key: &[u8]) -> Result<(), TargetError> {
    let zones = zones_on(target, &alias.to_string())?;
    if zones.iter().flat_map(|zone| &zone.keys).any(|found| found == key) {
        return Ok(());
    }
    Err(unusable(target, t!("it accepted the encrypted owner key, but does not return it")))
}

/// Stores a small temporary sector, and finds and reads it as a recovery does. Returns `false` if the credentials could
/// not remove it again.
pub fn try_sample_sector(target: &dyn Target, alias: ZoneAlias) -> Result<bool, TargetError> {
    let mut copy = CopyId::random();
    copy.0[..SAMPLE_PREFIX.len()].copy_from_slice(SAMPLE_PREFIX);
    if target.remove(alias, copy).is_err() {
        return Ok(false);
    }
    let mut noise = vec![0; SAMPLE_LEN];
    fill_random(&mut noise);
    let read = target.open(alias, copy).and_then(|sector| {
        sector.write_at(0, &noise)?;
        sector.seal(SAMPLE_LEN as u64)?;
        if !target.list_zones()?.contains(&alias) || !target.list(alias)?.sectors.iter().any(|(id, _)| *id == copy) {
            return Err(unusable(target, t!("it accepted a file but does not list it")));
        }
        compare_middle(target, alias, copy, &noise)
    });
    let cleared = target.remove(alias, copy).and(target.discard_incoming(alias, copy));
    read.and(cleared).map(|()| true)
}

pub fn is_sample(copy: CopyId) -> bool {
    copy.0.starts_with(SAMPLE_PREFIX)
}

/// Compares the middle of `start` with that range of a sector which begins so.
pub fn compare_middle(target: &dyn Target, alias: ZoneAlias, copy: CopyId, start: &[u8]) -> Result<(), TargetError> {
    let third = start.len() / 3;
    let mut middle = vec![0; third];
    target.read_at(alias, copy, third as u64, &mut middle)?;
    if middle == start[third..2 * third] {
        return Ok(());
    }
    let source = std::io::Error::other(t!("the data returned differs from what was requested"));
    Err(TargetError::Io { op: Op::Read, what: "a test sector".into(), source })
}

fn unusable(target: &dyn Target, reason: Text) -> TargetError {
    TargetError::Protocol { op: Op::Read, what: target.describe(), reason }
}
