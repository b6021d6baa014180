//! Restores hard links. If a link is impossible, the name gets a copy.

use std::sync::atomic::AtomicBool;

use rustix::io::Errno;

use super::judge::{Stands, is_copy};
use crate::entry::Entry;
use crate::extract::{ExtractError, Extracted, Extractor, Lack, Warning};

/// Why two names cannot be one thing here: they lie on two disks, or the disk knows no such links or takes no more of them.
fn no_link(e: ExtractError) -> Result<std::io::Error, ExtractError> {
    let (ExtractError::NotPermitted { source, .. } | ExtractError::Io { source, .. }) = &e else { return Err(e) };
    match Errno::from_io_error(source) {
        Some(why @ (Errno::XDEV | Errno::PERM | Errno::NOTSUP | Errno::NOSYS | Errno::MLINK | Errno::INVAL)) => {
            Ok(why.into())
        }
        _ => Err(e),
    }
}

/// Makes a further name of what is at `holder`. `stands`: what was found in its place.
pub(super) fn name(
    extractor: &mut Extractor<'_>,
    entry: &Entry,
    (at, holder): (&[u8], &[u8]),
    stands: Stands,
    verify: bool,
    stop: &AtomicBool,
) -> Extracted {
    let there = stands == Stands::Same && !extractor.is_one(at, holder)?;
    let why = match there {
        true => Errno::XDEV.into(),
        false => match extractor.hard_link(at, holder) {
            Ok(()) => return Ok(Vec::new()),
            Err(e) => no_link(e)?,
        },
    };
    let mut lacks = extractor.copy_of(at, holder, &entry.meta, there, stop)?;
    if verify && !is_copy(extractor, at, holder) {
        let source = std::io::Error::other("it does not read back as it should: is the disk failing?");
        return Err(ExtractError::Io { what: "copy the file that it is a hard link to", source });
    }
    lacks.push(Warning { lack: Lack::Link, what: "link to its other names".into(), source: why });
    Ok(lacks)
}

#[cfg(test)]
mod tests;
