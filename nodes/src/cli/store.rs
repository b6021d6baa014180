//! `store`: S3 buckets on the disks of the zone's devices.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_ops::text::units::parse_size;

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Show the store: its checked copies, its levels, its disks and its buckets
    Ls,
    /// Give the zone a store. It starts when as many devices have a disk as copies are wanted
    Init {
        /// Copies of each object, each on a device of its own
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = super::between::<u8>(1, 3))]
        copies: u8,
    },
    /// Add, replace and remove this device's disks of the store
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Add and remove buckets, and get their keys
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Have each device check and mend its copy now, and wait for that
    Check {
        /// Also read every block, and compare it with its hash
        #[arg(long)]
        read_data: bool,
    },
    /// Change the number of copies, by way of a new store and a restore. Changes nothing without --apply
    Set {
        /// Copies of each object, each on a device of its own
        #[arg(long, value_name = "N", value_parser = super::between::<u8>(1, 3))]
        copies: u8,
        /// Give up the present store
        #[arg(long)]
        apply: bool,
        /// Go on although objects may be lost that are in no backup
        #[arg(long)]
        lose_copies: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// Give the store a folder on a disk of this device, or change its size
    Add {
        /// Empty folder. Use one for each real disk
        #[arg(value_name = "DIR")]
        path: PathBuf,
        /// Room that the store may use, as in 2TiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        size: u64,
        /// Room that stays free on the disk [default: a hundredth of the size]
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        reserve: Option<u64>,
    },
    /// Put a new disk in the place of an old or dead one. Changes nothing without --apply
    Replace {
        /// Folder of the disk that goes
        old: PathBuf,
        /// Empty folder. It may be the same one, if the new disk is mounted there
        new: PathBuf,
        /// Room that the store may use [default: as on the old disk]
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        size: Option<u64>,
        #[command(flatten)]
        exit: DiskExit,
    },
    /// Move the blocks of a disk elsewhere, and take it out of the store. Changes nothing without --apply
    Remove {
        /// Folder of the disk that goes
        #[arg(value_name = "DIR")]
        path: PathBuf,
        #[command(flatten)]
        exit: DiskExit,
    },
}

#[derive(Debug, Args)]
pub struct DiskExit {
    /// Make the change, and wait until all copies are checked
    #[arg(long)]
    pub apply: bool,
    /// Do not wait. The daemons go on
    #[arg(long, requires = "apply")]
    pub no_wait: bool,
    /// Go on although objects may be lost that are in no backup
    #[arg(long)]
    pub lose_copies: bool,
}

#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// Make a bucket with a key of its own. It is backed up as dfs://NAME
    Add {
        /// Name of the bucket
        name: String,
        /// New file that gets the key
        #[arg(long, value_name = "FILE")]
        credentials_file: PathBuf,
    },
    /// Write the key of a bucket into a file
    Key {
        /// Name of the bucket
        name: String,
        /// New file that gets the key
        #[arg(long, value_name = "FILE")]
        credentials_file: PathBuf,
        /// Make a new key. The old one stops working
        #[arg(long)]
        renew: bool,
    },
    /// Delete a bucket whose objects are all in a backup. Its backups stay. Changes nothing without --apply
    Remove {
        /// Name of the bucket
        name: String,
        /// Delete it with its objects
        #[arg(long)]
        apply: bool,
    },
}

/// The options of `up` for a device with a disk of the store.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Address to listen on for the other devices of the store (TCP)
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_STORE_LISTEN", default_value = "0.0.0.0:7445")]
    pub store_listen: SocketAddr,
    /// Address at which this device serves the store's buckets: S3 without TLS
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_STORE_API", default_value = "127.0.0.1:7444")]
    pub store_api: SocketAddr,
}
