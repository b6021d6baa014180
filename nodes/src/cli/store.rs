//! `store`: S3 buckets on the disks of the zone's devices.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_ops::text::units::parse_size;

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Show the store with its verified copies, ratings, disks and buckets
    Ls,
    /// Create a store for the zone. It starts once there is one node with a disk for each configured copy
    Init {
        /// Number of copies of each object, each on a different node
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = super::between::<u8>(1, 3))]
        copies: u8,
    },
    /// Add, replace and remove the store's disks on this node
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Add and remove buckets, and get their keys
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Verify and repair the copy on each node now, and wait until that is done
    Check {
        /// Also read every block, and compare it with its hash
        #[arg(long)]
        read_data: bool,
    },
    /// Change the number of copies, by creating a new store and restoring into it. Changes nothing without --apply
    Set {
        /// Number of copies of each object, each on a different node
        #[arg(long, value_name = "N", value_parser = super::between::<u8>(1, 3))]
        copies: u8,
        /// Discard the current store
        #[arg(long)]
        apply: bool,
        /// Proceed even if objects that are not backed up may be lost
        #[arg(long)]
        lose_copies: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// Add a folder on one of this node's disks to the store, or change its size
    Add {
        /// Empty folder. Use one per physical disk
        #[arg(value_name = "DIR")]
        path: PathBuf,
        /// Space that the store may use, such as 2TiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        size: u64,
        /// Space to keep free on the disk [default: 1 % of the size]
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        reserve: Option<u64>,
    },
    /// Replace an old or failed disk with a new one. Changes nothing without --apply
    Replace {
        /// Folder of the old disk
        old: PathBuf,
        /// Empty folder. It may be the same one, if the new disk is mounted there
        new: PathBuf,
        /// Space that the store may use [default: same as on the old disk]
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        size: Option<u64>,
        #[command(flatten)]
        exit: DiskExit,
    },
    /// Move a disk's blocks elsewhere, and remove the disk from the store. Changes nothing without --apply
    Remove {
        /// Folder of the old disk
        #[arg(value_name = "DIR")]
        path: PathBuf,
        #[command(flatten)]
        exit: DiskExit,
    },
}

#[derive(Debug, Args)]
pub struct DiskExit {
    /// Make the change, and wait until all copies are verified
    #[arg(long)]
    pub apply: bool,
    /// Do not wait. The daemons continue in the background
    #[arg(long, requires = "apply")]
    pub no_wait: bool,
    /// Proceed even if objects that are not backed up may be lost
    #[arg(long)]
    pub lose_copies: bool,
}

#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// Create a bucket with its own key. It is backed up as dfs://NAME
    Add {
        /// Name of the bucket
        name: String,
        /// New file to write the key to
        #[arg(long, value_name = "FILE")]
        credentials_file: PathBuf,
    },
    /// Write the key of a bucket into a file
    Key {
        /// Name of the bucket
        name: String,
        /// New file to write the key to
        #[arg(long, value_name = "FILE")]
        credentials_file: PathBuf,
        /// Create a new key. The old one stops working
        #[arg(long)]
        renew: bool,
    },
    /// Delete a bucket whose objects are all backed up. Its checkpoints are kept. Changes nothing without --apply
    Remove {
        /// Name of the bucket
        name: String,
        /// Delete the bucket and its objects
        #[arg(long)]
        apply: bool,
    },
}

/// The options of `up` for a device with a disk of the store.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Address to listen on for the other nodes of the store (TCP)
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_STORE_LISTEN", default_value = "0.0.0.0:7445")]
    pub store_listen: SocketAddr,
    /// Address at which this node serves the store's buckets: S3 without TLS
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_STORE_API", default_value = "127.0.0.1:7444")]
    pub store_api: SocketAddr,
}
