//! `mirror`: ready copies of sources on other devices.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// List the live folder and the mirrors of each source, and its last moves
    Ls,
    /// Make a folder of this device follow another device's source. Its files are not encrypted
    Add {
        /// Path, DEVICE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        /// Folder of the mirror. DIR.zoneward beside it gets the older versions
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        /// Use the files that are in the folder. Those that are in no backup are put aside
        #[arg(long)]
        adopt: bool,
        #[command(flatten)]
        settings: MirrorSettingsArgs,
    },
    /// Change the settings of this device's folder, live or mirror. Settings that you do not name stay as they are
    Set {
        /// Path, DEVICE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        #[command(flatten)]
        settings: MirrorSettingsArgs,
    },
    /// Bring this device's mirrors to the newest backup now. The daemon does that by itself
    Update {
        /// Sources, or the paths of their mirrors [default: all mirrors of this device]
        sources: Vec<OsString>,
    },
    /// Move live sources of this device to their mirrors, and lose no write
    Switch {
        /// Sources, or the paths of their mirrors
        #[arg(required = true)]
        sources: Vec<OsString>,
        /// Device with the mirrors
        #[arg(long, value_name = "DEVICE")]
        to: String,
    },
    /// Make this device's mirrors live, because their live device is dead. Changes nothing without --apply
    Takeover {
        /// Sources, or the paths of their mirrors
        #[arg(required = true)]
        sources: Vec<OsString>,
        /// Go on with the files of this backup [default: the newest that can be fetched]
        #[arg(long, value_name = "BACKUP", value_parser = super::values::lower)]
        checkpoint: Option<String>,
        /// Go on with the last moment, even if its files look ruined
        #[arg(long, conflicts_with = "checkpoint")]
        newest: bool,
        /// Do it. Without this, nothing is changed
        #[arg(long)]
        apply: bool,
    },
    /// After a takeover, make this device's old folder a mirror. Its own changes are put aside. Changes nothing without
    /// --apply
    Rejoin {
        /// Path, DEVICE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        /// Do it. Without this, nothing is changed
        #[arg(long)]
        apply: bool,
    },
    /// End a mirror. Its files stay
    Remove {
        /// Path, DEVICE:PATH or id of the source, or the path of one of its mirrors
        source: OsString,
        /// Device with the mirror [default: this one]
        #[arg(long, value_name = "DEVICE")]
        node: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct MirrorSettingsArgs {
    /// Number of older versions that stay beside the mirror [in a new mirror: 2]
    #[arg(long, value_name = "N", value_parser = super::between::<u8>(0, 30))]
    pub keep: Option<u8>,
    /// Command that starts the source's program when this folder is live. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub start: Option<String>,
    /// Command that stops the program, and ends only when nothing writes any more. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub stop: Option<String>,
    /// Let a mirror take over when the live device is silent for so long. Set it on both devices. 0 ends that
    #[arg(long, value_name = "SECONDS")]
    pub auto: Option<u32>,
    /// With --auto: command that tests the program every 5 s. Three failures in a row cause a switch. '' removes the
    /// command
    #[arg(long, value_name = "CMD")]
    pub check: Option<String>,
    /// Keep set-uid bits, capabilities and device files. Then whoever is root on the live device can be root here
    #[arg(long)]
    pub as_stored: bool,
}
