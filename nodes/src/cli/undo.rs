//! `undo`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub struct UndoArgs {
    /// The source, by its path or name [default: the one that has an alarm]
    pub source: Option<OsString>,
    /// Do it. Without this, it is only shown
    #[arg(long)]
    pub apply: bool,
    /// Write only the good versions into this folder, and leave the source as it is
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,
    /// List all files, and not only the first ones
    #[arg(long)]
    pub all: bool,
    /// End the alarm, because the changes were your own. With the passphrase, restores no longer warn
    #[arg(long, conflicts_with_all = ["apply", "to", "all"])]
    pub that_was_me: bool,
}
