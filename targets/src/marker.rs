//! The marker's content, which identifies a location as a target (`docs/dev/format.md` section 1).

use serde::Deserialize;
use zoneward_base::ids::TargetId;
use zoneward_base::message::Text;

use crate::errors::{Op, TargetError};

pub const NAME: &str = "zoneward-target.json";

/// The way to treat a store that is a target already, under another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingTargetPolicy {
    /// Refuse: [`TargetError::OtherTarget`].
    Refuse,
    /// Keep its marker and use its id: several zones can share a store, each under its own alias.
    Adopt,
}

#[derive(Deserialize)]
struct Format {
    format: u32,
}

#[derive(Deserialize)]
struct Marker {
    target: TargetId,
}

/// The id in a marker, or why it cannot be parsed.
pub(crate) fn parse(bytes: &[u8]) -> Result<TargetId, Text> {
    // The format is parsed first, so that a later release's marker is reported as such.
    let Format { format } = serde_json::from_slice(bytes).map_err(|e| Text::of(&e))?;
    if format != 1 {
        return Err(t!("format {format}: it was created by a newer release"));
    }
    serde_json::from_slice(bytes).map(|m: Marker| m.target).map_err(|e| Text::of(&e))
}

pub fn render(id: TargetId) -> String {
    format!("{{\"format\":1,\"target\":\"{id}\"}}\n")
}

/// Checks the marker that was read back from `what`, which was to become the target `id`.
pub(crate) fn created(
    what: String,
    found: Option<TargetId>,
    id: TargetId,
    existing: ExistingTargetPolicy,
) -> Result<TargetId, TargetError> {
    let op = Op::CreateTarget;
    match found {
        Some(found) if found == id || existing == ExistingTargetPolicy::Adopt => Ok(found),
        Some(found) => Err(TargetError::OtherTarget { op, what, found }),
        None => Err(TargetError::Protocol { op, what, reason: t!("the marker is missing right after it was written") }),
    }
}

/// The target id at a location with this marker; a given id must match it.
pub(crate) fn opened(what: &str, found: Option<TargetId>, id: Option<TargetId>) -> Result<TargetId, TargetError> {
    let away = |reason| Err(TargetError::Unplugged { op: Op::OpenTarget, what: what.to_owned(), reason });
    match (found, id) {
        (None, _) => away(t!("it contains no {NAME}")),
        (Some(found), Some(id)) if id != found => away(t!("it is target {found}, not {id}")),
        (Some(found), _) => Ok(found),
    }
}

/// The id in the marker of `what`, from the result of reading it. `None`: there is no marker.
pub(crate) fn found(
    op: Op,
    what: &str,
    read: Result<impl AsRef<[u8]>, TargetError>,
) -> Result<Option<TargetId>, TargetError> {
    match read {
        Ok(bytes) => parse(bytes.as_ref()).map(Some).map_err(|reason| TargetError::BadMarker {
            op,
            what: what.to_owned(),
            reason,
        }),
        Err(e) if e.is_not_found() => Ok(None),
        Err(e) => Err(e),
    }
}
