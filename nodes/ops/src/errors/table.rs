//! Every error, with its exit codes, its HTTP status and its explanation. The rows are in `table.txt`.

use zoneward_model::records::RefusedSource;
use zoneward_zone::errors::ZoneError;

use super::{FailureKind, exit};

pub struct ErrorRow {
    pub kind: FailureKind,
    pub http_status: Option<u16>,
    pub explanation: Explanation,
}

/// What `zoneward explain` says about an error. Each field is a message, and is translated when it is shown.
pub struct Explanation {
    pub subject: &'static str,
    pub meaning: &'static str,
    pub cause: Option<&'static str>,
    pub action: &'static str,
}

// A constant for each row, and `ALL`.
include!(concat!(env!("OUT_DIR"), "/errors.rs"));

pub fn row(number: u16) -> Option<&'static ErrorRow> {
    ALL.iter().find(|row| row.kind.number == number)
}

/// The kind of error for the number that a checkpoint stores with a source that it did not back up.
///
/// Any number without an exit code of its own counts as a refusal, even one from a newer release.
pub fn of_refused_source(number: u16) -> FailureKind {
    [
        SOURCE_UNREADABLE,
        HOOK_FAILED,
        TOOL_FAILED,
        SNAPSHOT_FAILED,
        SOURCE_SILENT,
        SOURCE_DEVICE_AWAY,
        SOURCE_COMES_NEXT,
        NO_USABLE_TARGET,
    ]
    .into_iter()
    .find(|kind| kind.number == number)
    .unwrap_or(FailureKind::new(number, &[exit::REFUSED]))
}
