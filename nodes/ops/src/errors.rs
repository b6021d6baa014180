//! Errors as a person sees them: what, why, what to do, with a stable code and an exit code.

pub mod convert;
mod fault;
pub mod table;

use std::fmt;

use zoneward_base::message::Text;

pub(crate) use self::fault::as_conflict;
pub use self::fault::{RefusedField, RequestFault};
use crate::text::escape::on_one_line;

/// Exit codes (`docs/reference/cli.md`). Any other code is a failure; codes may be added.
pub mod exit {
    pub const OK: i32 = 0;
    pub const FAILED: i32 = 1;
    pub const USAGE: i32 = 2;
    pub const INCOMPLETE: i32 = 3;
    pub const REFUSED: i32 = 4;
    pub const DAMAGE: i32 = 5;
    pub const TARGET: i32 = 7;
    pub const HOOK: i32 = 8;
    pub const NO_ZONE: i32 = 10;
    pub const BUSY: i32 = 11;
    pub const WRONG_KEY: i32 = 12;
    pub const NOT_PERMITTED: i32 = 13;
    /// Only of `config diff`: applying the file would change something.
    pub const DIFFERS: i32 = 14;
    pub const INTERRUPTED: i32 = 130;
}

/// A kind of error: one row of the [`table`].
#[derive(Clone, Copy, Debug)]
pub struct FailureKind {
    /// Stable and searchable: 1001 is shown as `ZW-1001`.
    pub number: u16,
    pub exit: i32,
    /// Every exit code that this number can have. The usual one comes first.
    pub exits: &'static [i32],
}

impl FailureKind {
    const fn new(number: u16, exits: &'static [i32]) -> Self {
        Self { number, exit: exits[0], exits }
    }

    /// Chooses among the exit codes that the table lists for this number.
    pub fn with_exit(self, exit: i32) -> Self {
        debug_assert!(self.exits.contains(&exit), "the table lacks exit code {exit} for ZW-{}", self.number);
        Self { exit, ..self }
    }
}

#[derive(Clone, Debug)]
pub struct Failure {
    /// Stable number, searchable: `ZW-1001`.
    pub code: u16,
    pub exit: i32,
    pub what: Text,
    pub why: Option<Text>,
    pub help: Option<Text>,
    pub fault: Option<Box<RequestFault>>,
}

impl Failure {
    pub fn new(kind: FailureKind, what: impl Into<Text>) -> Self {
        Self { code: kind.number, exit: kind.exit, what: what.into(), why: None, help: None, fault: None }
    }

    pub fn is(&self, kind: FailureKind) -> bool {
        self.code == kind.number
    }

    pub fn why(mut self, why: impl Into<Text>) -> Self {
        self.why = Some(why.into());
        self
    }

    pub fn help(self, help: impl Into<Text>) -> Self {
        Self { help: Some(help.into()), ..self }
    }

    /// Help with a command that must be run on another node.
    pub fn help_elsewhere(self, help: impl Into<Text>) -> Self {
        self.help(help.into().elsewhere())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        t!("error[ZW-{}] {}", self.code, on_one_line(&self.what)).fmt(f)?;
        if let Some(why) = &self.why {
            t!("\n  because: {}", on_one_line(why)).fmt(f)?;
        }
        if let Some(help) = &self.help {
            t!("\n  help: {}", on_one_line(help)).fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

pub use zoneward_zone::util::paths::typed;
