//! `node` and `join`: the devices of a zone.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Code from `node invite`: zw1-… Keep it secret until it is used [default: asked for, or read from standard input]
    pub code: Option<String>,
    /// File with the code, or with all that `node invite` printed. Use this if other users of this device could see
    /// your command line
    #[arg(long, value_name = "FILE", conflicts_with = "code")]
    pub code_file: Option<PathBuf>,
    /// Folder of this device in which other devices may add sources (repeatable)
    #[arg(long, value_name = "PATH")]
    pub allow: Vec<PathBuf>,
    /// Then bring back all that the lost device had. The invite must name that device. A person is asked once, a script is not
    #[arg(long)]
    pub restore: bool,
}

#[derive(Debug, Args)]
pub struct InviteArgs {
    /// Let in the first device that has the code, without a question. Scripts never get the question
    #[arg(long)]
    pub yes: bool,
    /// Name of the new device [default: node-2, node-3, …]
    #[arg(long)]
    pub name: Option<String>,
    /// Lost device whose name and sources the new device takes, as after a recovery
    #[arg(long = "as", value_name = "DEVICE", conflicts_with = "witness")]
    pub replaces: Option<String>,
    /// Minutes until the code expires
    #[arg(long, value_name = "MIN", default_value_t = 60, value_parser = super::between::<u16>(1, 10_080))]
    pub ttl_minutes: u16,
    /// Invite a witness: a device that votes and holds no data
    #[arg(long)]
    pub witness: bool,
    /// Address that the new device uses to reach this one [default: up to four of this device's addresses]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List devices with their standing, role and release, and when each was last heard
    Ls,
    /// Print a code that lets a new device join, and wait until it has joined
    Invite(InviteArgs),
    /// Show the zone's devices and sign that list with the owner's key. From then on, only the owner lets devices in
    Confirm,
    /// Give a device no new work, and let it finish what it has begun. Use this before you turn it off
    Drain {
        /// Name or id of the device
        node: String,
        /// Give the device work again
        #[arg(long)]
        undo: bool,
    },
    /// Let old backups be deleted while a device is away. It counts again as soon as it is back. Needs the passphrase
    Excuse {
        /// Name or id of the device
        node: String,
    },
    /// Mark a device as broken. The zone no longer waits for it. Use this if it will not come back soon
    MarkFaulty {
        /// Name or id of the device
        node: String,
        /// Give the device work again
        #[arg(long)]
        undo: bool,
    },
    /// Remove a device from the zone. Other devices no longer accept it. Without the passphrase, the owner confirms it
    /// later
    Remove {
        /// Name or id of the device
        node: String,
        /// Remove the device even if some sources can be read by it alone. Their stored data stays
        #[arg(short, long)]
        yes: bool,
        /// Remove the device even if no target answers that has its last moments. The zone loses them
        #[arg(long)]
        lose_moments: bool,
    },
    /// Replace an old device with a new one. The new one takes over the sources, and the old device is removed
    Replace {
        /// Name or id of the old device
        old: String,
        /// Name or id of the new device, which has joined already
        new: String,
        /// Keep the old device on standby. It takes no work and keeps its data until you wipe it
        #[arg(long)]
        keep: bool,
    },
    /// Put a device on standby. It takes no work and keeps its data. Use this when another device has replaced it
    Standby {
        /// Name or id of the device
        node: String,
        /// Give the device work again
        #[arg(long)]
        undo: bool,
    },
    /// Delete the keys and all zone data on a device, and remove it from the zone. The device must be on standby or
    /// marked as broken. Without the passphrase it is cut off, and wiped after `node confirm`
    Wipe {
        /// Name or id of the device
        node: String,
        /// Name of the device, again. Wiping cannot be undone
        #[arg(long, value_name = "NAME")]
        confirm: Option<String>,
    },
    /// Say that a device stands in another house. The levels then count its disks as safe from a fire at home
    Set {
        /// Name or id of the device
        node: String,
        /// Name of the house. `site` is the zone's own
        #[arg(long, value_name = "NAME")]
        domain: String,
    },
    /// Rename a device
    Rename {
        /// Name or id of the device
        node: String,
        /// New name
        name: String,
    },
}
