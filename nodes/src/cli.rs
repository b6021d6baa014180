//! The command line: what can be typed. Words and shapes follow what users of restic, Garage and etcd expect.

#[cfg(test)]
mod advice_tests;
mod config;
mod console;
pub(crate) mod help;
mod mirror;
mod node;
mod notify;
mod restore;
mod retention;
mod rollback;
mod schedule;
mod source;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod undo;
mod user;
mod values;
mod zone;

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use zoneward_ops::i18n::{Lang, translated};
use zoneward_ops::zone::init;

use crate::log::{LogFormat, LogLevel};
use crate::output::Out;
pub use config::*;
pub use console::*;
pub use mirror::*;
pub use node::*;
pub use notify::*;
pub use restore::*;
pub use retention::*;
pub use rollback::*;
pub use schedule::*;
pub use source::*;
pub use store::*;
pub use target::*;
pub use undo::*;
pub use user::*;
pub use zone::ZoneCommand;

/// The heading of the options that few people need.
const EXPERTS: &str = "Options for experts";

/// Encrypted backups of your own computers, on storage you need not trust.
#[derive(Debug, Parser)]
#[command(
    name = "zoneward",
    version = crate::version::BANNER,
    about = "Encrypted backups of your own computers, on storage you need not trust",
    disable_help_subcommand = true,
    mut_args = values::arg_in_any_case,
    mut_subcommands = values::command_in_any_case,
    // The manual page shows this. `help/groups.rs` has the main help.
    after_help = concat!(
        "First steps:\n",
        "  zoneward try --zone                          run a demo in a temporary folder\n",
        "  zoneward init --target file:///mnt/backup    create a zone and its first target\n",
        "  zoneward backup ~/Documents                  back up this folder, and add it as a source\n",
        "  zoneward checkpoints                         list the checkpoints\n",
        "  zoneward restore latest --to ~/restored      restore the files",
    )
)]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: CliCommand,
}

impl Cli {
    /// Reads the program's own command line, with the rules that clap cannot check.
    pub(crate) fn read(args: &[OsString]) -> Result<Self, clap::Error> {
        let mut tree = Self::command();
        let matches = tree.try_get_matches_from_mut(args)?;
        if let Err(why) = values::check_pipes(&tree, &matches) {
            // clap keeps only the English of a message, so its translation goes with it as context.
            let mut error = tree.error(ErrorKind::ArgumentConflict, &why);
            error.insert(ContextKind::Custom, ContextValue::String(translated(Lang::chosen(Lang::among(args)), why)));
            error.insert(ContextKind::Usage, ContextValue::StyledStr(tree.render_usage()));
            return Err(error);
        }
        Self::from_arg_matches(&matches).map_err(|e| e.format(&mut tree))
    }

    /// The level of the command's log, if it has one.
    pub(crate) fn log_level(&self) -> Option<LogLevel> {
        let serves = matches!(self.command, CliCommand::Up(_) | CliCommand::Target(TargetCommand::Serve(_)));
        let usual = if self.global.quiet { LogLevel::Warn } else { LogLevel::Info };
        self.global.log.or(serves.then_some(usual)).filter(|level| *level != LogLevel::Off)
    }
}

/// Reads a number from `min` to `max`. The message of clap's own parser for that cannot be translated.
pub(crate) fn between<T: TryFrom<i64>>(
    min: i64,
    max: i64,
) -> impl Fn(&str) -> Result<T, Box<dyn Error + Send + Sync>> + Clone {
    move |text| {
        let n: i64 = text.parse()?;
        match T::try_from(n) {
            Ok(number) if (min..=max).contains(&n) => Ok(number),
            _ => Err(t!("{n} is not in {min}..={max}").into()),
        }
    }
}

/// Options that every command takes.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// State directory, which holds this node's zone state and keys [default: ~/.zoneward; for root without a zone
    /// there, /var/lib/zoneward if it exists]
    #[arg(long, env = "ZONEWARD_HOME", global = true, value_name = "DIR")]
    pub home: Option<PathBuf>,
    /// Read the passphrase from the first line of this file [default: ZONEWARD_PASSPHRASE, or prompt]
    #[arg(long, env = "ZONEWARD_PASSPHRASE_FILE", global = true, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Also read write-only sources. Asks for the passphrase or the 24 recovery words
    #[arg(long, global = true)]
    pub with_owner_key: bool,
    /// Print the result as JSON: one document, or one line per event (docs/dev/json.md lists the fields)
    #[arg(long, global = true)]
    pub json: bool,
    /// Print only results, warnings and errors
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Do not show progress, even on a terminal
    #[arg(long, global = true)]
    pub no_progress: bool,
    /// Language of messages and help: en or zh-CN [default: from LC_ALL, LC_MESSAGES or LANG]
    #[arg(long, global = true, value_name = "LANG", value_parser = Lang::parse)]
    pub lang: Option<Lang>,
    /// Log to standard error at this level [default: info for `up` and `target serve`, otherwise off]
    #[arg(long, env = "ZONEWARD_LOG", global = true, value_name = "LEVEL")]
    pub log: Option<LogLevel>,
    /// Log format: human-readable text, or one JSON object per line
    #[arg(long, global = true, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
}

impl GlobalArgs {
    /// The output that these options ask for.
    pub(crate) fn out(&self) -> Out {
        Out { json: self.json, quiet: self.quiet }
    }
}

#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Create a zone, its keys and its first target
    Init(InitArgs),
    /// Back up all sources, or the given ones. New paths are added to the zone as sources
    Backup(BackupArgs),
    /// List checkpoints. A checkpoint is the state of the zone's sources at one point in time
    #[command(visible_alias = "snapshots")]
    Checkpoints(CheckpointsArgs),
    /// List the files in a checkpoint
    Ls(LsArgs),
    /// Find files in checkpoints by pattern
    Find(FindArgs),
    /// List the versions of a file across all checkpoints
    Versions(VersionsArgs),
    /// Show the differences between two checkpoints
    Diff(DiffArgs),
    /// Print a file from a checkpoint
    Cat(CatArgs),
    /// Restore a checkpoint, or selected files from it
    Restore(RestoreArgs),
    /// Roll back all sources of this node to a checkpoint. Replaced files are kept. Changes nothing without --apply
    Rollback(RollbackArgs),
    /// Restore the last good version of each file that ransomware encrypted or damaged. Later work is kept. Changes
    /// nothing without --apply or --to
    Undo(UndoArgs),
    /// Mount checkpoints as a read-only file system, until Ctrl-C
    Mount(MountArgs),
    /// Run a test instance of a backed-up database server, disk or virtual machine, until Ctrl-C
    Start(StartArgs),
    /// Recover a lost zone on this computer. Requires one target, and the 24 recovery words or the passphrase
    Recover(RecoverArgs),
    /// Check that all stored data is present and intact
    Check(CheckArgs),
    /// Forget the given checkpoints, or those that the retention policy does not keep. Changes nothing without --apply
    Forget(ForgetArgs),
    /// Undo `forget`
    Undelete(UndeleteArgs),
    /// Show or set the retention policy, which decides which checkpoints are kept
    #[command(subcommand)]
    Retention(RetentionCommand),
    /// Free the space that no checkpoint needs any more. Changes nothing without --apply
    Prune(PruneArgs),
    /// Show what takes the space: each source's stored size, growth and cost, or the largest folders and files
    Stats {
        /// Show the largest folders and files below this path, including deleted ones
        path: Option<PathBuf>,
    },
    /// Erase a file, folder or source from all backups on all targets. Changes nothing without --apply
    Erase(EraseArgs),
    /// Add or remove tags on checkpoints. The retention policy can keep checkpoints by tag
    Tag(TagArgs),
    /// Show how safe the backups are, why, and what to do next
    Status {
        /// Show all details, causes and problems (the default if the output is not a terminal)
        #[arg(long)]
        all: bool,
        /// Show the safety and availability ratings that the zone would have without this node or target (repeatable).
        /// Changes nothing
        #[arg(long, value_name = "NAME", conflicts_with = "all")]
        without: Vec<String>,
    },
    /// Show the status live, until Ctrl-C
    Top,
    /// Check this node's service, network, targets, sources and state directory, and suggest fixes
    Doctor {
        /// Also write a new JSON file for a bug report. It contains no secrets, names, paths or addresses
        #[arg(long, value_name = "FILE")]
        bundle: Option<PathBuf>,
    },
    /// Clean up after a killed backup: restart containers, thaw guests and run pending --after commands. The services
    /// do this automatically
    Tidy,
    /// Set up alerts by email, ntfy, Gotify, webhook, ping or command
    Notify(NotifyArgs),
    /// Run this node's daemon until Ctrl-C. It runs scheduled backups and shares the work with other nodes
    Up(UpArgs),
    /// Print a one-time link that opens this node's web console in a browser
    Ui {
        /// Print a link and a QR code for another device, such as a phone. The daemon must serve TLS
        #[arg(long)]
        phone: bool,
    },
    /// Set up this computer in a browser: create or join a zone, get the recovery kit, or recover. Prints a link
    Assistant {
        /// Local address to serve the assistant on. Specify a port to reach it through SSH
        #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
        listen: String,
    },
    /// Add this computer to a zone. Requires a code from `node invite` on a node of that zone
    Join(JoinArgs),
    /// List, invite, replace and remove the nodes of the zone
    #[command(subcommand)]
    Node(NodeCommand),
    /// Run zone-wide maintenance operations
    #[command(subcommand)]
    Zone(ZoneCommand),
    /// List or decrypt raw sectors, the archives in which backup data is stored
    #[command(subcommand)]
    Sector(SectorCommand),
    /// List, add, change and remove sources: the folders, databases, containers, disks, machines and streams that the zone backs up
    #[command(subcommand)]
    Source(SourceCommand),
    /// Keep a standby copy of a source on another node, and switch or fail over to it
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// Host S3 buckets on the disks of the zone's nodes, with verified copies and backups
    #[command(subcommand)]
    Store(StoreCommand),
    /// Map one name, dfs://NAME/…, to a share that has different paths on different nodes
    #[command(subcommand)]
    Dfs(DfsCommand),
    /// List, add, change and remove targets: the disks, buckets and servers that store the backups
    #[command(subcommand)]
    Target(TargetCommand),
    /// Manage backup schedules and resource limits
    #[command(subcommand)]
    Schedule(ScheduleCommand),
    /// Export the zone's settings to a file, compare a file with the zone, or apply it
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Pause all transfers in the zone for a few hours. They resume automatically
    Pause {
        /// Duration of the pause, such as 90min or 8h. At most one day [default: 3h]
        #[arg(value_parser = zoneward_ops::text::units::parse_time)]
        time: Option<u32>,
    },
    /// Resume paused transfers now
    Resume,
    /// Change the owner's passphrase and keys, or print a recovery kit
    #[command(subcommand)]
    Key(KeyCommand),
    /// Assign sources to users, or move a user's data to another zone
    #[command(subcommand)]
    User(UserCommand),
    /// List, create and revoke tokens, which let programs use the REST API
    #[command(subcommand)]
    Token(TokenCommand),
    /// Try out Zoneward: back up a folder, then check, restore and compare it
    Try(TryArgs),
    /// Explain an error: what its number means, and what to do
    Explain {
        /// Error number, such as ZW-1403 or 1403 [default: list all numbers]
        number: Option<String>,
    },
    /// Show help for a command
    Help {
        /// Command, such as `target add` [default: list all commands]
        command: Vec<String>,
    },
    /// Print completions for a shell
    Completions {
        /// Shell to print completions for
        shell: clap_complete::Shell,
    },
    /// Print the manual page, or write all manual pages to a folder
    Man {
        /// Folder for all manual pages [default: print the main page only]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Target to store backups on: a path, file:///path, s3://host/bucket/folder, … Use - to read a target code from
    /// standard input (repeatable) [default: none; add one later with `target add`]
    #[arg(long, value_name = "URL")]
    pub target: Vec<String>,
    /// JSON file with the credentials of remote targets. It must be readable only by you (docs/targets/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Name of the zone
    #[arg(long, default_value = init::NAME)]
    pub name: String,
    /// Name of this node [default: its host name]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub node_name: Option<String>,
    /// Write the recovery kit to this file [default: recovery-kit.html in the state directory]
    #[arg(long, value_name = "FILE")]
    pub kit: Option<PathBuf>,
    /// Retention policy. standard keeps the last 10 checkpoints plus 7 daily, 5 weekly and 12 monthly ones, and prunes
    /// automatically. none keeps all [default: none; prompt on a terminal]
    #[arg(long, value_name = "standard|none")]
    pub retention: Option<RetentionArg>,
    /// Smallest sector size class: a power of two from 4KiB to 64GiB
    #[arg(long, help_heading = EXPERTS, value_name = "SIZE", default_value = init::SECTOR_MIN, value_parser = zoneward_ops::text::units::parse_class)]
    pub sector_min: u8,
    /// Size of the owner's RSA key in bits
    #[arg(long, help_heading = EXPERTS, value_name = "BITS", default_value = "3072", value_parser = ["3072", "4096"])]
    pub rsa_bits: String,
    /// zstd compression level for new data: 1 is fastest, 19 is smallest
    #[arg(long, help_heading = EXPERTS, value_name = "LEVEL", default_value_t = init::COMPRESSION, value_parser = between::<i32>(1, 19))]
    pub compression: i32,
    /// Let the passphrase also unlock the owner's key that is stored on targets. By default, only the 24 recovery words
    /// unlock it there
    #[arg(long, help_heading = EXPERTS, requires = "target")]
    pub passphrase_on_targets: bool,
}

#[derive(Debug, Default, Args)]
pub struct BackupArgs {
    /// Folders or files to back up. Settings that you omit are unchanged [default: all sources]
    pub paths: Vec<PathBuf>,
    /// Show what would be backed up. Changes nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Tag for the new checkpoint (repeatable)
    #[arg(long, value_name = "TAG")]
    pub tag: Vec<String>,
    /// Cancel the running backup of this node, or of the given sources. The data that it has stored is deleted
    #[arg(long, conflicts_with_all = [
        "full", "differential", "synthetic", "dry_run", "tag", "allow_empty", "allow_older_home", "priority", "copies",
        "shared", "node", "RuleArgs",
    ])]
    pub stop: bool,
    #[command(flatten)]
    pub rules: RuleArgs,
    /// Priority of the given sources, from -50 to 50. Higher priorities are backed up first [default: unchanged; 0 for
    /// a new source]
    #[arg(long, requires = "paths", value_name = "N", allow_hyphen_values = true, value_parser = between::<i32>(-50, 50))]
    pub priority: Option<i32>,
    /// Number of copies of the given sources, from 1 to 3 [default: unchanged; based on priority for a new source]
    #[arg(long, requires = "paths", value_name = "N", value_parser = between::<u8>(1, 3))]
    pub copies: Option<u8>,
    /// Back up a mount that all nodes share. Any of them may read it
    #[arg(long, requires = "paths", conflicts_with = "node")]
    pub shared: bool,
    /// Node that can read the source (repeatable) [default: unchanged; this node for a new source]
    #[arg(long, requires = "paths", value_name = "NODE")]
    pub node: Vec<String>,
    /// Back up standard input as the given stream://NAME. If the program that feeds the pipe fails, its truncated
    /// output is stored. A source with its own command detects such a failure
    #[arg(long, requires = "paths", conflicts_with_all = ["dry_run", "stop", "shared", "node"])]
    pub stdin: bool,
    /// Store everything again, not only changes
    #[arg(long, conflicts_with = "differential")]
    pub full: bool,
    /// Store all changes since the last full backup, instead of since the last backup
    #[arg(long, help_heading = EXPERTS)]
    pub differential: bool,
    /// Rewrite the newest checkpoint's catalogs in full from stored data. No source is read
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = ["full", "differential", "paths", "dry_run", "allow_older_home"])]
    pub synthetic: bool,
    /// Run two backups: first the sources with priority 0 or higher, then the rest. Schedules do this by default
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = ["synthetic", "stop", "stdin"])]
    pub important_first: bool,
    /// Back up a source even if it has become empty or is now on a different disk. By default this is refused, because
    /// its disk may not be mounted
    #[arg(long)]
    pub allow_empty: bool,
    /// Continue with this state directory even if a target has newer checkpoints. The zone loses those checkpoints
    #[arg(long, help_heading = EXPERTS)]
    pub allow_older_home: bool,
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Read all stored data
    #[arg(long)]
    pub read_data: bool,
    /// Read a random subset of the stored data, given in percent
    #[arg(long, value_name = "PERCENT", conflicts_with = "read_data", value_parser = zoneward_ops::text::units::parse_percent)]
    pub read_data_subset: Option<f64>,
    /// Instead, verify the newest checkpoint of these databases or virtual machines by starting and testing an instance
    /// of each [default: those of this node]
    #[arg(long, value_name = "SOURCE", num_args = 0.., conflicts_with_all = ["read_data", "read_data_subset"])]
    pub drill: Option<Vec<OsString>>,
}

#[derive(Debug, Subcommand)]
pub enum SectorCommand {
    /// List raw sectors and their copies, or the files in one sector
    Ls {
        /// Sector id or id prefix [default: list all sectors]
        #[arg(value_parser = values::lower)]
        id: Option<String>,
    },
    /// Decrypt a sector and print it as an ordinary .tar.zst
    Cat {
        /// Sector id or id prefix
        #[arg(value_parser = values::lower)]
        id: String,
    },
    /// Restore all intact files, including those whose catalog is destroyed. Use this if restore fails because of
    /// damaged data
    Salvage {
        /// Folder to restore to. Each file keeps its full path below it
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub enum DfsCommand {
    /// List names and their paths
    Ls,
    /// Map a name to a path, on all nodes or on one
    Map {
        /// Name, with or without dfs://
        #[arg(value_parser = values::source)]
        name: String,
        /// Path of the share, or URL of a bucket: s3://HOST/BUCKET[/FOLDER]
        path: PathBuf,
        /// JSON file with the bucket's access keys. It must be readable only by you (docs/sources/buckets.md)
        #[arg(long, value_name = "FILE", conflicts_with = "node")]
        credentials_file: Option<PathBuf>,
        /// Set the path on the given node only. There it overrides the path set for all nodes
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// Remove the path mapped to a name, on all nodes or on one
    Unmap {
        /// Name, with or without dfs://
        #[arg(value_parser = values::source)]
        name: String,
        /// Remove the path on the given node only
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Write a recovery kit with new recovery words. The old words stop working
    ShowRecovery {
        /// Write the recovery kit to this file [default: recovery-kit.html in the state directory]
        #[arg(long, value_name = "FILE")]
        kit: Option<PathBuf>,
        /// Write the kit with the existing recovery words and the current targets. Asks for the 24 words and changes
        /// nothing
        #[arg(long)]
        same_words: bool,
        /// Read a new passphrase from the first line of this file. If you use the 24 recovery words, the default is
        /// ZONEWARD_NEW_PASSPHRASE, or a prompt
        #[arg(long, value_name = "FILE", conflicts_with = "same_words")]
        new_passphrase_file: Option<PathBuf>,
    },
    /// Change the passphrase. Stored data is unchanged
    Passphrase {
        /// Read the new passphrase from the first line of this file [default: ZONEWARD_NEW_PASSPHRASE, or prompt]
        #[arg(long, value_name = "FILE")]
        new_passphrase_file: Option<PathBuf>,
    },
    /// Seal this node's secrets to its TPM, so that its disk alone cannot decrypt any backup
    Seal,
    /// Unseal this node's secrets from its TPM. Asks for the passphrase if the TPM is no longer available
    Unseal,
    /// Create a new RSA key for new sectors, and a new recovery kit. The new kit also decrypts old sectors
    Rotate {
        /// Size of the new RSA key in bits
        #[arg(long, value_name = "BITS", default_value = "3072", value_parser = ["3072", "4096"])]
        rsa_bits: String,
        /// Write the new recovery kit to this file [default: recovery-kit.html in the state directory]
        #[arg(long, value_name = "FILE")]
        kit: Option<PathBuf>,
        /// Read a new passphrase from the first line of this file. If you use the 24 recovery words, the default is
        /// ZONEWARD_NEW_PASSPHRASE, or a prompt
        #[arg(long, value_name = "FILE")]
        new_passphrase_file: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub struct TryArgs {
    /// Folder to back up [default: the current folder]. With smb://HOST/SHARE/FOLDER or sftp://HOST/FOLDER, only try to
    /// open each file there, and print a report that contains no names
    pub path: Option<PathBuf>,
    /// Instead, run a demo zone of three nodes on this computer, with sample files. It kills one node, destroys a copy,
    /// and shows the zone repairing itself
    #[arg(long, conflicts_with = "path")]
    pub zone: bool,
    /// Folder to work in [default: a new one in the system's temporary folder]
    #[arg(long, value_name = "DIR")]
    pub work: Option<PathBuf>,
    /// JSON file with the credentials for smb:// or sftp://. It must be readable only by you
    #[arg(long, value_name = "FILE", requires = "path", conflicts_with = "work")]
    pub credentials_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UpArgs {
    /// Address to listen on for other nodes (UDP)
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_LISTEN", default_value = crate::daemon::LISTEN)]
    pub listen: String,
    /// Address that other nodes use to reach this one, as host:port [default: this node's address on the network]
    #[arg(long, help_heading = EXPERTS, value_name = "HOST:PORT", env = "ZONEWARD_ADDRESS")]
    pub address: Option<String>,
    /// Do not announce this node on the local network, and do not look for other nodes there (mDNS)
    #[arg(long, help_heading = EXPERTS, env = "ZONEWARD_NO_DISCOVERY", value_parser = clap::builder::FalseyValueParser::new())]
    pub no_discovery: bool,
    /// Number of threads for packing and copying [default: one per core]
    #[arg(long, help_heading = EXPERTS, value_name = "N", value_parser = between::<u8>(1, 64))]
    pub threads: Option<u8>,
    /// Local address to serve the console and the REST API on. Use off to disable them [default: 127.0.0.1:7440]
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_API")]
    pub api: Option<String>,
    #[command(flatten)]
    pub console: ConsoleArgs,
    #[command(flatten)]
    pub store: StoreArgs,
    /// Settings file, or env:VARIABLE with its contents. The first start creates the zone from it. Later starts apply
    /// only the tables that you have edited (docs/reference/config.md)
    #[arg(long, value_name = "FILE", env = "ZONEWARD_CONFIG")]
    pub config: Option<PathBuf>,
    /// Only check that this program can read the zone, without starting the daemon. Use this before an upgrade replaces
    /// the daemon
    #[arg(long)]
    pub check: bool,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token. It is shown only once
    Create {
        /// Label that describes what the token is for
        #[arg(long)]
        label: String,
        /// Scope: what the token permits (repeatable) [default: status:read]
        #[arg(long, value_name = "SCOPE", value_parser = zoneward_ops::text::units::parse_scope)]
        scope: Vec<zoneward_model::records::TokenScope>,
        /// Days until the token expires
        #[arg(long, value_name = "N", default_value_t = 90, value_parser = between::<u16>(1, 366))]
        days: u16,
        /// Within its scopes, also let the token list this node's folders, and add and remove targets here
        #[arg(long)]
        setup: bool,
    },
    /// List tokens. Their secrets are not shown
    Ls,
    /// Revoke a token immediately
    Revoke {
        /// Label, id or id prefix of the token
        token: String,
    },
}
