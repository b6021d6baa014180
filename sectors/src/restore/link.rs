//! Restores hard links. A link is impossible across file systems, and on some of them at all. The name then gets a copy
//! and a warning, so that its content is not missing.

use std::sync::atomic::AtomicBool;

use rustix::io::Errno;

use super::existing_entries::{DestinationState, is_copy};
use crate::extract::{ExtractError, ExtractResult, Extractor, MissingProperty, MissingPropertyWarning};
use crate::tree::entry::Entry;

/// Accepts the errors that mean that no hard link is possible: two file systems, no support, or too many links. Any
/// other error is passed on.
fn no_link(e: ExtractError) -> Result<std::io::Error, ExtractError> {
    let (ExtractError::NotPermitted { source, .. } | ExtractError::Io { source, .. }) = &e else { return Err(e) };
    match Errno::from_io_error(source) {
        Some(why @ (Errno::XDEV | Errno::PERM | Errno::NOTSUP | Errno::NOSYS | Errno::MLINK | Errno::INVAL)) => {
            Ok(why.into())
        }
        _ => Err(e),
    }
}

/// Creates `at` as a hard link to `holder`, or else as a copy. `existing` is the state of `at`.
pub(super) fn name(
    extractor: &mut Extractor<'_>,
    entry: &Entry,
    (at, holder): (&[u8], &[u8]),
    existing: DestinationState,
    verify: bool,
    stop: &AtomicBool,
) -> ExtractResult {
    let has_copy = existing == DestinationState::Same && !extractor.is_one(at, holder)?;
    let why = if has_copy {
        Errno::XDEV.into()
    } else {
        match extractor.hard_link(at, holder) {
            Ok(()) => return Ok(Vec::new()),
            Err(e) => no_link(e)?,
        }
    };
    let mut lacks = extractor.copy_of(at, holder, &entry.meta, has_copy, stop)?;
    if verify && !is_copy(extractor, at, holder) {
        let source = std::io::Error::other(t!("verification after writing failed: is the disk failing?"));
        return Err(ExtractError::Io { what: "copy the file that it is a hard link to", source });
    }
    lacks.push(MissingPropertyWarning {
        lack: MissingProperty::Link,
        what: t!("link to its other names"),
        source: why,
    });
    Ok(lacks)
}

#[cfg(test)]
mod tests;
