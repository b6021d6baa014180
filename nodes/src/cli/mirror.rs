//! `mirror`: ready copies of sources on other devices.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// List each source's live folder, mirrors, and recent switches and takeovers
    Ls,
    /// Mirror another node's folder, disk or virtual machine to a folder on this node. The mirrored files are not encrypted
    Add {
        /// Path, NODE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        /// Folder for the mirror. Older versions are kept next to it, in DIR.zoneward
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        /// Reuse the files that are already in the folder. Those that are not in any checkpoint are moved aside
        #[arg(long)]
        adopt: bool,
        #[command(flatten)]
        settings: MirrorSettingsArgs,
    },
    /// Change the settings of a live folder or mirror on this node. Settings that you omit are unchanged
    Set {
        /// Path, NODE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        #[command(flatten)]
        settings: MirrorSettingsArgs,
    },
    /// Update this node's mirrors to the newest checkpoint now. The daemon does this automatically
    Update {
        /// Sources, or the paths of their mirrors [default: all mirrors of this node]
        sources: Vec<OsString>,
        /// Also read all files, compare them with the checkpoint, and repair the damaged ones
        #[arg(long)]
        verify: bool,
    },
    /// Switch live sources on this node over to their mirrors, without losing writes
    Switch {
        /// Sources, or the paths of their mirrors
        #[arg(required = true)]
        sources: Vec<OsString>,
        /// Node that has the mirrors
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Fail over to this node's mirrors when the live node has failed. Changes nothing without --apply
    Takeover {
        /// Sources, or the paths of their mirrors
        #[arg(required = true)]
        sources: Vec<OsString>,
        /// Take over with the files of this checkpoint [default: the newest that can be fetched]
        #[arg(long, value_name = "CP", value_parser = super::values::lower)]
        checkpoint: Option<String>,
        /// Take over from the latest recovery point, even if its files look encrypted or damaged
        #[arg(long, conflicts_with = "checkpoint")]
        newest: bool,
        /// Perform the takeover. Without this, nothing is changed
        #[arg(long)]
        apply: bool,
    },
    /// After a takeover, turn this node's former live folder into a mirror. Its local changes are moved aside. Changes
    /// nothing without --apply
    Rejoin {
        /// Path, NODE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        /// New folder for the mirror of a disk or a virtual machine, whose original disks are never overwritten
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
        /// Turn the folder into a mirror. Without this, nothing is changed
        #[arg(long)]
        apply: bool,
    },
    /// Remove a mirror. Its files are kept
    Remove {
        /// Path, NODE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        /// Node that has the mirror [default: this node]
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct MirrorSettingsArgs {
    /// Number of older versions to keep next to the mirror [in a new mirror: 2]
    #[arg(long, value_name = "N", value_parser = super::between::<u8>(0, 30))]
    pub keep: Option<u8>,
    /// Command that starts the source's program when this folder is live. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub start: Option<String>,
    /// Command that stops the program. It must not exit until all writes have ended. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub stop: Option<String>,
    /// Fail over to a mirror automatically when the live node has not responded for this long. Set it on both nodes. 0
    /// disables this
    #[arg(long, value_name = "SECONDS")]
    pub auto: Option<u32>,
    /// With --auto: health check command for the program, run every 5 s. Three failures in a row trigger a switch. ''
    /// removes the command
    #[arg(long, value_name = "CMD")]
    pub check: Option<String>,
    /// Keep set-uid bits, capabilities and device files, or a virtual machine's host devices. Anyone who is root on the
    /// live node can then become root here
    #[arg(long)]
    pub as_stored: bool,
    /// Match all users and groups by name, including those of services and containers [default: only personal accounts]
    #[arg(long)]
    pub owners_by_name: bool,
    /// Keep the stored numeric ids of all users and groups
    #[arg(long, conflicts_with = "owners_by_name")]
    pub numeric_owners: bool,
}
