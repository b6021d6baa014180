//! `rollback`.

use clap::Args;

#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// Checkpoint to roll back to: latest, a number, an id or an id prefix [default: show the rollback status]
    #[arg(conflicts_with_all = ["undo", "release", "status"], value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    /// Perform the rollback. Without this, only show what would change. If no checkpoint is given, resume an
    /// interrupted rollback
    #[arg(long)]
    pub apply: bool,
    /// Undo the rollback, restoring the files that it replaced
    #[arg(long, conflicts_with_all = ["release", "status"])]
    pub undo: bool,
    /// Delete the saved files that the rollback or --undo replaced. Without --apply, they are only listed
    #[arg(long, conflicts_with = "status")]
    pub release: bool,
    /// Show the rollback status
    #[arg(long, conflicts_with = "apply")]
    pub status: bool,
}
