//! `undo`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub struct UndoArgs {
    /// Path or name of the source [default: the source that has an alarm]
    pub source: Option<OsString>,
    /// Restore the files. Without this, only show what would change
    #[arg(long)]
    pub apply: bool,
    /// Write only the good versions to this folder, and leave the source unchanged
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,
    /// List all files, not only the first few
    #[arg(long)]
    pub all: bool,
    /// Clear the alarm, because you made the changes yourself. With the passphrase, restores also stop warning about
    /// them
    #[arg(long, conflicts_with_all = ["apply", "to", "all"])]
    pub that_was_me: bool,
}
