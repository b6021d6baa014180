//! `node` and `join`: the devices of a zone.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Code from `node invite`: zw1-… Keep it secret until it is used [default: prompt, or read from standard input]
    pub code: Option<String>,
    /// File with the code, or with the full output of `node invite`. Use this if other users of this computer could see
    /// your command line
    #[arg(long, value_name = "FILE", conflicts_with = "code")]
    pub code_file: Option<PathBuf>,
    /// Folder of this node in which other nodes may add sources (repeatable)
    #[arg(long, value_name = "PATH")]
    pub allow: Vec<PathBuf>,
    /// After joining, restore everything that the lost node had. The invite must name that node. Asks once for
    /// confirmation, except in scripts
    #[arg(long)]
    pub restore: bool,
}

#[derive(Debug, Args)]
pub struct InviteArgs {
    /// Accept the first computer that presents the code, without confirmation. Scripts are never prompted
    #[arg(long)]
    pub yes: bool,
    /// Name of the new node [default: node-2, node-3, …]
    #[arg(long)]
    pub name: Option<String>,
    /// Lost node whose name and sources the new node takes over, for example after a recovery
    #[arg(long = "as", value_name = "NODE", conflicts_with = "witness")]
    pub replaces: Option<String>,
    /// Minutes until the code expires
    #[arg(long, value_name = "MIN", default_value_t = 60, value_parser = super::between::<u16>(1, 10_080))]
    pub ttl_minutes: u16,
    /// Invite a witness: a node that counts towards the quorum but stores no data
    #[arg(long)]
    pub witness: bool,
    /// Address that the new node uses to reach this one [default: up to four of this node's addresses]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes with their status, role and release, and when each was last seen
    Ls,
    /// Print a code that lets a new computer join the zone, and wait until it has joined
    Invite(InviteArgs),
    /// Show the zone's nodes and sign the list with the owner's key. From then on, only the owner can add nodes
    Confirm,
    /// Stop assigning new work to a node, and let it finish its current work. Use this before you shut it down
    Drain {
        /// Name or id of the node
        node: String,
        /// Assign work to the node again
        #[arg(long)]
        undo: bool,
    },
    /// Let retention continue to delete old checkpoints while a node is offline. This ends as soon as the node is back.
    /// Requires the passphrase
    Excuse {
        /// Name or id of the node
        node: String,
    },
    /// Mark a node as faulty, so that the zone no longer waits for it. Use this if it will not be back soon
    MarkFaulty {
        /// Name or id of the node
        node: String,
        /// Assign work to the node again
        #[arg(long)]
        undo: bool,
    },
    /// Remove a node from the zone. Other nodes no longer accept it. Without the passphrase, the owner confirms the
    /// removal later
    Remove {
        /// Name or id of the node
        node: String,
        /// Remove the node even if no other node can read some of its sources. Their stored data is kept
        #[arg(short, long)]
        yes: bool,
        /// Remove the node even if no target with its latest recovery points is reachable. The zone loses those
        /// recovery points
        #[arg(long)]
        lose_moments: bool,
    },
    /// Replace an old node with a new one. The new one takes over the sources, and the old node is removed
    Replace {
        /// Name or id of the old node
        old: String,
        /// Name or id of the new node, which must have joined already
        new: String,
        /// Keep the old node on standby. It gets no work, and keeps its data until you wipe it
        #[arg(long)]
        keep: bool,
    },
    /// Put a node on standby. It gets no work and keeps its data. Use this when another node has replaced it
    Standby {
        /// Name or id of the node
        node: String,
        /// Assign work to the node again
        #[arg(long)]
        undo: bool,
    },
    /// Delete the keys and all zone data on a node, and remove it from the zone. The node must be on standby or marked
    /// as faulty. Without the passphrase, it is disconnected now and wiped after `node confirm`
    Wipe {
        /// Name or id of the node
        node: String,
        /// Repeat the node's name to confirm. Wiping cannot be undone
        #[arg(long, value_name = "NAME")]
        confirm: Option<String>,
    },
    /// Set the location (failure domain) of an off-site node. The safety rating then counts its disks as safe from a
    /// disaster at the main site
    Set {
        /// Name or id of the node
        node: String,
        /// Name of the location (failure domain). `site` is the zone's main site
        #[arg(long, value_name = "NAME")]
        domain: String,
    },
    /// Rename a node
    Rename {
        /// Name or id of the node
        node: String,
        /// New name
        name: String,
    },
}
