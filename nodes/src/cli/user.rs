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
    /// Change a user. Settings that you omit are unchanged
    Set(SetUserArgs),
    /// Lock a user. Their settings and data cannot be changed, exported or imported. Backups continue
    Lock {
        /// Name or id of the user
        user: String,
        /// Unlock the user
        #[arg(long)]
        undo: bool,
    },
    /// Remove a user. Their sources are kept and still backed up
    #[command(visible_alias = "remove")]
    Rm {
        /// Name or id of the user
        user: String,
    },
    /// Create a key that decrypts a user's exports, and a kit with its 24 recovery words
    Key(UserKeyArgs),
    /// Export a user's data and settings, encrypted with their own key. Another zone can import them
    Export(UserExportArgs),
    /// Import the output of `user export`. First shows what the user had before, and what they get in this zone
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
    /// Quota for the user's sources, such as 500GiB, or any. It is enforced for imports, but not for backups
    /// [initially: any]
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
    /// Path or id of a source to assign to the user (repeatable)
    #[arg(long, value_name = "SOURCE")]
    pub source: Vec<OsString>,
    /// Path or id of a source to unassign from the user (repeatable)
    #[arg(long, value_name = "SOURCE")]
    pub drop_source: Vec<OsString>,
    #[command(flatten)]
    pub rights: RightsArgs,
}

#[derive(Debug, Args)]
pub struct UserKeyArgs {
    /// Name or id of the user
    pub user: String,
    /// Write the kit with the 24 recovery words to this file. Only the user should keep it
    #[arg(long, value_name = "FILE")]
    pub kit: PathBuf,
    /// Let a passphrase also decrypt the exports. It is read from --user-passphrase-file, ZONEWARD_USER_PASSPHRASE or a
    /// prompt
    #[arg(long)]
    pub passphrase: bool,
    /// Read that passphrase from the first line of this file
    #[arg(long, value_name = "FILE", requires = "passphrase")]
    pub user_passphrase_file: Option<PathBuf>,
    /// Create a new key for a user who already has one. Older exports still need the old key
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
    /// Where to write the export: an empty folder, file:///path, s3://host/bucket/folder, …
    #[arg(long, value_name = "URL")]
    pub to: String,
    /// Checkpoint: latest, a number, an id or an id prefix [default: the newest that contains the user's data]
    #[arg(long, value_name = "CP", value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    #[command(flatten)]
    pub time: super::restore::AtArg,
    /// JSON file with the credentials of remote storage. It must be readable only by you (docs/targets/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UserImportArgs {
    /// Where to read the export from: a folder, file:///path, s3://host/bucket/folder, …
    pub from: String,
    /// Show what the user had before, what they get in this zone, and what blocks the import. Changes nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// New path for a source, as SOURCE=PATH (repeatable) [default: the old path]
    #[arg(long, value_name = "SOURCE=PATH")]
    pub at: Vec<OsString>,
    /// Name of the user in this zone [default: the old name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Grant the user the rights that they had before
    #[arg(long)]
    pub grant: bool,
    /// Import even if the user has fewer rights here. Priorities and copies are lowered to fit
    #[arg(long, conflicts_with = "grant")]
    pub fewer_rights: bool,
    /// Keep the stored owners, set-uid bits, capabilities and device files. Use this only if you trust the export
    #[arg(long)]
    pub as_stored: bool,
    /// Cancel an interrupted import. Files that have not reached their destination yet are deleted
    #[arg(long, conflicts_with_all = ["dry_run", "grant", "fewer_rights"])]
    pub give_up: bool,
    /// Read the user's 24 recovery words or passphrase from the first line of this file [default:
    /// ZONEWARD_USER_PASSPHRASE, or prompt]
    #[arg(long, value_name = "FILE")]
    pub user_passphrase_file: Option<PathBuf>,
    /// File with the user's key. Use it if the export does not include the key
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// JSON file with the credentials of remote storage. It must be readable only by you (docs/targets/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
}
