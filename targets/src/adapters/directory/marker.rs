//! `zoneward-target.json`: what makes a directory a target, and tells an empty mount point from the disk itself.

use std::fmt::Display;
use std::io;

use rustix::io::Errno;
use zoneward_base::fsx;
use zoneward_base::ids::TargetId;
use zoneward_base::message::Text;
use zoneward_base::parity::crc;

use super::dir::{FoundFile, TakenFile, TargetDir};
use super::{PARITY, repair};
use crate::errors::{Op, TargetError};
use crate::limits::MARKER_LEN_MAX;

pub(super) const NAME: &str = crate::marker::NAME;
/// Its temporary name before the rename.
const NEW_NAME: &str = ".zoneward-target.json.new";

/// Its spare, in the target's folder `parity`: the id and a checksum.
pub(super) const SPARE: &str = "marker";

/// The id in the marker; `None` if there is no marker.
fn read(root: &TargetDir, op: Op, what: &dyn Display) -> Result<Option<TargetId>, TargetError> {
    let bad = |reason: Text| TargetError::BadMarker { op, what: what.to_string(), reason };
    let io = |e: io::Error| TargetError::from_io(op, what, e);
    let (file, len) = match root.read(NAME).map_err(io)? {
        FoundFile::File(file, st) => (file, u64::try_from(st.st_size).unwrap_or(u64::MAX)),
        FoundFile::Nothing => return Ok(None),
        FoundFile::Foreign(reason) => {
            return Err(TargetError::Foreign { op, what: format!("{NAME} in {what}"), reason });
        }
    };
    if len > MARKER_LEN_MAX {
        return Err(bad(t!("{len} bytes")));
    }
    super::dir::keep_atime(&file);
    let mut bytes = vec![0u8; len as usize];
    let got = fsx::read_full_at(&file, &mut bytes, 0).map_err(io)?;
    bytes.truncate(got);
    crate::marker::parse(&bytes).map(Some).map_err(bad)
}

fn spare_of(id: TargetId) -> Vec<u8> {
    [&id.0[..], &crc(&id.0).to_le_bytes()].concat()
}

pub(super) fn spare(root: &TargetDir) -> Option<TargetId> {
    let FoundFile::File(file, _) = root.open(PARITY).ok()?.read(SPARE).ok()? else { return None };
    super::dir::keep_atime(&file);
    let mut bytes = [0; 20];
    fsx::read_exact_at(&file, &mut bytes, 0).ok()?;
    Some(TargetId(*bytes.first_chunk()?)).filter(|id| spare_of(*id) == bytes)
}

pub(super) fn keep_spare(root: &TargetDir, id: TargetId) -> io::Result<()> {
    if spare(root) != Some(id)
        && let TakenFile::Held(file, _) = root.make(PARITY)?.take(SPARE)?
    {
        replace_content(&file, &spare_of(id))?;
    }
    Ok(())
}

/// True if an id differs from the right one, but in at most half of its bytes. Two random ids are never so alike.
fn is_damaged_form(id: TargetId, right: TargetId) -> bool {
    let wrong_bytes = id.0.iter().zip(&right.0).filter(|(one, other)| one != other).count();
    (1..=right.0.len() / 2).contains(&wrong_bytes)
}

/// Like [`read`], but uses the spare if the marker is damaged. A missing marker, or a quite different id, is
/// intentional.
pub(super) fn read_repaired(
    root: &TargetDir,
    wanted: Option<TargetId>,
    op: Op,
    url: &str,
) -> Result<Option<TargetId>, TargetError> {
    let found = read(root, op, &url);
    let is_damaged = |right: &TargetId| match &found {
        Ok(id) => id.is_some_and(|id| is_damaged_form(id, *right)),
        Err(e) => matches!(e, TargetError::BadMarker { .. } | TargetError::Io { .. }),
    };
    if found.as_ref().is_ok_and(|id| id.is_none() || *id == wanted) {
        return found;
    }
    let Some(right) = spare(root).filter(is_damaged) else { return found };
    repair::note(url, None);
    Ok(Some(right))
}

/// Rewrites a damaged marker.
pub(super) fn rewrite(root: &TargetDir, id: TargetId) -> io::Result<()> {
    let TakenFile::Held(file, _) = root.take(NEW_NAME)? else { return Err(io::ErrorKind::ResourceBusy.into()) };
    replace_content(&file, crate::marker::render(id).as_bytes())?;
    root.rename(NEW_NAME, root, NAME).and_then(|()| root.sync())
}

/// Writes a marker durably if there is none. In a race the first writer wins: the caller reads it again.
pub(super) fn write(root: &TargetDir, id: TargetId, what: &dyn Display) -> Result<(), TargetError> {
    let op = Op::CreateTarget;
    let io = |e: io::Error| TargetError::from_io(op, what, e);
    let file = match root.take(NEW_NAME).map_err(io)? {
        TakenFile::Held(file, _) => file,
        TakenFile::Busy => return Err(TargetError::Busy { op, what: what.to_string() }),
        TakenFile::Foreign(reason) => {
            return Err(TargetError::Foreign { op, what: format!("{NEW_NAME} in {what}"), reason });
        }
    };
    // Nobody else writes it now: on a full disk it would stay for nothing.
    replace_content(&file, crate::marker::render(id).as_bytes())
        .inspect_err(|_| drop(root.remove(NEW_NAME)))
        .map_err(io)?;
    match root.rename_new(NEW_NAME, root, NAME) {
        Err(e) if e.raw_os_error() == Some(Errno::EXIST.raw_os_error()) => root.remove(NEW_NAME).map_err(io)?,
        r => r.map_err(io)?,
    }
    root.sync().map_err(io)
}

/// Makes `bytes` the whole durable content of a file.
pub(super) fn replace_content(file: &std::fs::File, bytes: &[u8]) -> io::Result<()> {
    fsx::gate(fsx::FileCall::Resize)?;
    rustix::fs::ftruncate(file, 0)?;
    fsx::write_all_at(file, bytes, 0)?;
    fsx::sync(file)
}
