//! Users: `user`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_base::message::Text;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List users with their sources and rights, and whether they have a key
    Ls,
    /// Add a user, their sources and their rights
    Add(UserArgs),
    /// Change a user. Settings that you do not name stay as they are
    Set(SetUserArgs),
    /// Lock a user. Their settings and data cannot be changed, exported or imported. Backups go on
    Lock {
        /// Name or id of the user
        user: String,
        /// Unlock the user
        #[arg(long)]
        undo: bool,
    },
    /// Remove a user. Their sources stay and are still backed up
    #[command(visible_alias = "remove")]
    Rm {
        /// Name or id of the user
        user: String,
    },
    /// Create a key that opens a user's exports, and a kit with its 24 words
    Key(UserKeyArgs),
    /// Export a user's data and settings, encrypted with their own key. Another zone can import them
    Export(UserExportArgs),
    /// Import what `user export` wrote. Shows first what the user had, and what they get here
    Import(UserImportArgs),
}

#[derive(Debug, Args)]
pub struct UserArgs {
    /// Name of the user
    pub name: String,
    /// Path or id of a source that belongs to the user (repeatable)
    #[arg(long, value_name = "SOURCE")]
    pub source: Vec<OsString>,
    #[command(flatten)]
    pub rights: RightsArgs,
}

/// What a user may ask for.
#[derive(Debug, Default, Args)]
pub struct RightsArgs {
    /// Highest priority that the user's sources may have [initially: 0]
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = super::between::<i32>(-50, 50))]
    pub max_priority: Option<i32>,
    /// Highest number of copies that the user's sources may have [initially: 3]
    #[arg(long, value_name = "N", value_parser = super::between::<u8>(1, 3))]
    pub max_copies: Option<u8>,
    /// Space for the user's sources, as in 500GiB, or any. Imports must fit, backups need not [initially: any]
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    pub quota: Option<Quota>,
}

/// A number of bytes, or any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota(pub Option<u64>);

fn parse_quota(text: &str) -> Result<Quota, Text> {
    if text.eq_ignore_ascii_case("any") {
        return Ok(Quota(None));
    }
    zoneward_ops::text::units::parse_size(text).map(|n| Quota(Some(n)))
}

#[derive(Debug, Args)]
pub struct SetUserArgs {
    /// Name or id of the user
    pub user: String,
    /// New name
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Path or id of a source to give to the user (repeatable)
    #[arg(long, value_name = "SOURCE")]
    pub source: Vec<OsString>,
    /// Path or id of a source to take from the user (repeatable)
    #[arg(long, value_name = "SOURCE")]
    pub drop_source: Vec<OsString>,
    #[command(flatten)]
    pub rights: RightsArgs,
}

#[derive(Debug, Args)]
pub struct UserKeyArgs {
    /// Name or id of the user
    pub user: String,
    /// File for the kit with the 24 words. Nobody but the user should keep it
    #[arg(long, value_name = "FILE")]
    pub kit: PathBuf,
    /// Let a passphrase open the exports too. It is read from --user-passphrase-file or ZONEWARD_USER_PASSPHRASE, or
    /// you are asked
    #[arg(long)]
    pub passphrase: bool,
    /// File whose first line is that passphrase
    #[arg(long, value_name = "FILE", requires = "passphrase")]
    pub user_passphrase_file: Option<PathBuf>,
    /// Create another key for a user who has one. Older exports open with the old key only
    #[arg(long)]
    pub new: bool,
    /// Size of the RSA key in bits
    #[arg(long, value_name = "BITS", default_value = "3072", value_parser = ["3072", "4096"])]
    pub rsa_bits: String,
}

#[derive(Debug, Args)]
pub struct UserExportArgs {
    /// Name or id of the user
    pub user: String,
    /// Where the export goes: an empty folder, file:///path, s3://host/bucket/folder, …
    #[arg(long, value_name = "PLACE")]
    pub to: String,
    /// Backup: latest, its number, its id or the beginning of its id [default: the newest that holds data of the user]
    #[arg(long, value_name = "CP", value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    #[command(flatten)]
    pub time: super::restore::AtArg,
    /// JSON file with the credentials of storage on the network. It must be readable by you only (docs/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UserImportArgs {
    /// Where the export is: a folder, file:///path, s3://host/bucket/folder, …
    pub from: String,
    /// Show what the user had, what they get here, and what is in the way. Changes nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// New path for a source, as SOURCE=PATH (repeatable) [default: the old path]
    #[arg(long, value_name = "SOURCE=PATH")]
    pub at: Vec<OsString>,
    /// Name of the user in this zone [default: the old name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Give the user the rights that they had
    #[arg(long)]
    pub grant: bool,
    /// Import even if the user has fewer rights here. Priorities and copies are lowered to fit
    #[arg(long, conflicts_with = "grant")]
    pub fewer_rights: bool,
    /// Keep the stored owners, set-uid bits, capabilities and device files. Use this only if you trust the export
    #[arg(long)]
    pub as_stored: bool,
    /// Give up an interrupted import. Files that have not reached their destination yet are deleted
    #[arg(long, conflicts_with_all = ["dry_run", "grant", "fewer_rights"])]
    pub give_up: bool,
    /// File whose first line is the user's 24 words or passphrase. Without it, ZONEWARD_USER_PASSPHRASE is used, or you
    /// are asked
    #[arg(long, value_name = "FILE")]
    pub user_passphrase_file: Option<PathBuf>,
    /// File with the user's key. Use it if the export has none
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// JSON file with the credentials of storage on the network. It must be readable by you only (docs/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
}
