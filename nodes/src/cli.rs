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

/// The heading of the options that few people need.
const EXPERTS: &str = "Options for experts";

/// Encrypted backups of your own devices, on storage you need not trust.
#[derive(Debug, Parser)]
#[command(
    name = "zoneward",
    version = crate::version::BANNER,
    about = "Encrypted backups of your own devices, on storage you need not trust",
    disable_help_subcommand = true,
    mut_args = values::arg_in_any_case,
    mut_subcommands = values::command_in_any_case,
    // The manual page shows this. `help/groups.rs` has the main help.
    after_help = concat!(
        "First steps:\n",
        "  zoneward try --zone                          try it out, in a folder of its own\n",
        "  zoneward init --target file:///mnt/backup    create a zone and its first target\n",
        "  zoneward backup ~/Documents                  back up this folder; the zone remembers it\n",
        "  zoneward checkpoints                         list the backups\n",
        "  zoneward restore latest --to ~/restored      get the files back",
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
    /// Home of the zone on this device: the folder with its state and keys [default: ~/.zoneward; for root without a
    /// zone there, /var/lib/zoneward if that exists]
    #[arg(long, env = "ZONEWARD_HOME", global = true, value_name = "DIR")]
    pub home: Option<PathBuf>,
    /// File whose first line is the passphrase. Without it, ZONEWARD_PASSPHRASE is used, or you are asked
    #[arg(long, env = "ZONEWARD_PASSPHRASE_FILE", global = true, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Read write-only sources too. Asks for the passphrase or the 24 words
    #[arg(long, global = true)]
    pub with_owner_key: bool,
    /// Print the answer as JSON: one document, or one line for each event (docs/dev/json.md lists the fields)
    #[arg(long, global = true)]
    pub json: bool,
    /// Print only the answer, warnings and errors
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Show no progress, not even on a terminal
    #[arg(long, global = true)]
    pub no_progress: bool,
    /// Language of messages and help: en or zh-CN [default: from LC_ALL, LC_MESSAGES or LANG]
    #[arg(long, global = true, value_name = "LANG", value_parser = Lang::parse)]
    pub lang: Option<Lang>,
    /// Write a log of this level to standard error [default: info for `up` and `target serve`, else off]
    #[arg(long, env = "ZONEWARD_LOG", global = true, value_name = "LEVEL")]
    pub log: Option<LogLevel>,
    /// Form of the log: text for people, or one JSON object a line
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
    /// Back up all sources, or the ones that you name. The zone remembers new ones
    Backup(BackupArgs),
    /// List backups. Each one holds the zone's sources as they were at one moment
    #[command(visible_alias = "snapshots")]
    Checkpoints(CheckpointsArgs),
    /// List the files in a backup
    Ls(LsArgs),
    /// Find files in backups by a pattern
    Find(FindArgs),
    /// List the versions of a file in all backups
    Versions(VersionsArgs),
    /// Show the differences between two backups
    Diff(DiffArgs),
    /// Print a file from a backup
    Cat(CatArgs),
    /// Restore a backup, or some files from it
    Restore(RestoreArgs),
    /// Put all sources of this device back to how they were in a backup. Replaced files are kept. Changes nothing
    /// without --apply
    Rollback(RollbackArgs),
    /// After ransomware: give each ruined file its newest good version, and keep later work. Changes nothing without
    /// --apply or --to
    Undo(UndoArgs),
    /// Mount backups as a read-only file system, until Ctrl-C
    Mount(MountArgs),
    /// Run a private copy of a stored database server, disk or machine, until Ctrl-C
    Start(StartArgs),
    /// Bring a lost zone back on this device. Needs one target, and the 24 words or the passphrase
    Recover(RecoverArgs),
    /// Check that all stored data is there and undamaged
    Check(CheckArgs),
    /// Forget backups that you name, or that no rule keeps. Changes nothing without --apply
    Forget(ForgetArgs),
    /// Undo `forget`
    Undelete(UndeleteArgs),
    /// Show or set the rules that decide which backups are kept
    #[command(subcommand)]
    Retention(RetentionCommand),
    /// Free space that no backup needs any more. Changes nothing without --apply
    Prune(PruneArgs),
    /// Add tags to backups, or remove them. Rules can keep backups by their tags
    Tag(TagArgs),
    /// Show how safe the backups are, why, and what to do next
    Status {
        /// Show all details, causes and troubles (the default without a terminal)
        #[arg(long)]
        all: bool,
        /// Show the levels that the zone would have after losing this device or target (repeatable). Changes nothing
        #[arg(long, value_name = "NAME", conflicts_with = "all")]
        without: Vec<String>,
    },
    /// Show the status live, until Ctrl-C
    Top,
    /// Check this device's service, network, targets, sources and home, and say how to mend what is wrong
    Doctor {
        /// Also write a new JSON file for a bug report. It holds no secrets, names, paths or addresses
        #[arg(long, value_name = "FILE")]
        bundle: Option<PathBuf>,
    },
    /// Start the containers, thaw the guests and run the --after commands that a killed backup has left. The services do this
    /// by themselves
    Tidy,
    /// Be told of troubles by mail, ntfy, Gotify, a webhook, a ping or a command
    Notify(NotifyArgs),
    /// Run this device's daemon until Ctrl-C. It makes scheduled backups and shares the work with other devices
    Up(UpArgs),
    /// Print a link that opens the web console of this device in a browser. It works once
    Ui {
        /// Print a link for another device, also as a QR code. The daemon must serve TLS
        #[arg(long)]
        phone: bool,
    },
    /// Set this device up in a browser: a new zone, joining one, the recovery kit, or a recovery. Prints a link
    Assistant {
        /// Address of its pages, on this device only. Name a port to reach them through SSH
        #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
        listen: String,
    },
    /// Add this device to a zone. Needs a code from `node invite` on a device of that zone
    Join(JoinArgs),
    /// List, invite, replace and remove the devices of the zone
    #[command(subcommand)]
    Node(NodeCommand),
    /// Change the zone as a whole
    #[command(subcommand)]
    Zone(ZoneCommand),
    /// List raw sectors, the archives that backups are packed in, or open one
    #[command(subcommand)]
    Sector(SectorCommand),
    /// List, add, change and remove sources: the folders, databases, containers, disks, machines and streams that the zone backs up
    #[command(subcommand)]
    Source(SourceCommand),
    /// Keep a ready copy of a source on another device, and move the work there
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// Run S3 buckets on the disks of the zone's devices, with checked copies and backups
    #[command(subcommand)]
    Store(StoreCommand),
    /// Give one name, dfs://NAME/…, to a share that has different paths on different devices
    #[command(subcommand)]
    Dfs(DfsCommand),
    /// List, add, change and remove targets: the disks, buckets and servers that store the backups
    #[command(subcommand)]
    Target(TargetCommand),
    /// Set when the zone backs itself up, and how much it may use meanwhile
    #[command(subcommand)]
    Schedule(ScheduleCommand),
    /// Write the zone's settings into one file, compare it with the zone, or apply it
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Pause all transfers of the zone for some hours. They go on by themselves afterwards
    Pause {
        /// Length of the pause, as in 90min or 8h. At most a day [default: 3h]
        #[arg(value_parser = zoneward_ops::text::units::parse_time)]
        time: Option<u32>,
    },
    /// End the pause now
    Resume,
    /// Change the owner's passphrase and keys, or print a recovery kit
    #[command(subcommand)]
    Key(KeyCommand),
    /// Say which sources belong to which user, or move a user's data to another zone
    #[command(subcommand)]
    User(UserCommand),
    /// List, create and revoke tokens, which let programs use the REST API
    #[command(subcommand)]
    Token(TokenCommand),
    /// Try Zoneward out: back up a folder, check the backup, restore it and compare
    Try(TryArgs),
    /// Explain an error: what its number means, and what to do
    Explain {
        /// Number of the error, as in ZW-1403 or 1403 [default: list all numbers]
        number: Option<String>,
    },
    /// Show the help of a command
    Help {
        /// Command, as in `target add` [default: list all commands]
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
    /// Where the backups go: a path, file:///path, s3://host/bucket/folder, … Use - to read a target's code from
    /// standard input (repeatable) [default: none yet; `target add` adds one]
    #[arg(long, value_name = "URL")]
    pub target: Vec<String>,
    /// JSON file with the credentials of targets on the network. It must be readable by you only (docs/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Name of the zone
    #[arg(long, default_value = init::NAME)]
    pub name: String,
    /// Name of this device [default: its host name]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// File for the recovery kit [default: recovery-kit.html in the home]
    #[arg(long, value_name = "FILE")]
    pub kit: Option<PathBuf>,
    /// With standard, the zone keeps the last 10 backups and 7 daily, 5 weekly and 12 monthly ones, and prunes by
    /// itself. With none, it keeps all [default: none; a person at a terminal is asked]
    #[arg(long, value_name = "standard|none")]
    pub retention: Option<RetentionArg>,
    /// Smallest sector class: a power of two from 4KiB to 64GiB
    #[arg(long, help_heading = EXPERTS, value_name = "SIZE", default_value = init::SECTOR_MIN, value_parser = zoneward_ops::text::units::parse_class)]
    pub sector_min: u8,
    /// Size of the owner's RSA key in bits
    #[arg(long, help_heading = EXPERTS, value_name = "BITS", default_value = "3072", value_parser = ["3072", "4096"])]
    pub rsa_bits: String,
    /// Compression of new data (zstd level): 1 is fastest, 19 is smallest
    #[arg(long, help_heading = EXPERTS, value_name = "LEVEL", default_value_t = init::COMPRESSION, value_parser = between::<i32>(1, 19))]
    pub compression: i32,
    /// Store the owner's key on targets under the passphrase too. Without this, only the 24 words open it there
    #[arg(long, help_heading = EXPERTS, requires = "target")]
    pub passphrase_on_targets: bool,
}

#[derive(Debug, Default, Args)]
pub struct BackupArgs {
    /// Folders or files to back up. Settings that you do not name stay as they are [default: all sources]
    pub paths: Vec<PathBuf>,
    /// Show what would be backed up. Changes nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Tag for the new backup (repeatable)
    #[arg(long, value_name = "TAG")]
    pub tag: Vec<String>,
    /// Give up the running backup of this device, or that of the named sources. The data that it stored is deleted
    #[arg(long, conflicts_with_all = [
        "full", "differential", "synthetic", "dry_run", "tag", "allow_empty", "allow_older_home", "priority", "copies",
        "shared", "node", "RuleArgs",
    ])]
    pub stop: bool,
    #[command(flatten)]
    pub rules: RuleArgs,
    /// Priority of the named sources, from -50 to 50. Higher ones are backed up first [default: unchanged; 0 for a new
    /// source]
    #[arg(long, requires = "paths", value_name = "N", allow_hyphen_values = true, value_parser = between::<i32>(-50, 50))]
    pub priority: Option<i32>,
    /// Number of copies of the named sources, from 1 to 3 [default: unchanged; by priority for a new source]
    #[arg(long, requires = "paths", value_name = "N", value_parser = between::<u8>(1, 3))]
    pub copies: Option<u8>,
    /// Back up a mount that all devices share. Any of them may read it
    #[arg(long, requires = "paths", conflicts_with = "node")]
    pub shared: bool,
    /// Device that can read the source (repeatable) [default: unchanged; this device for a new source]
    #[arg(long, requires = "paths", value_name = "NODE")]
    pub node: Vec<String>,
    /// Store standard input as the named stream://NAME. If the program before the pipe fails, its cut output is stored:
    /// a source with its own command notices that
    #[arg(long, requires = "paths", conflicts_with_all = ["dry_run", "stop", "shared", "node"])]
    pub stdin: bool,
    /// Store everything again, not only changes
    #[arg(long, conflicts_with = "differential")]
    pub full: bool,
    /// Store all changes since the last full backup, not only those since the last backup
    #[arg(long, help_heading = EXPERTS)]
    pub differential: bool,
    /// Write the newest backup's catalogs in full again, from stored data. Reads no source
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = ["full", "differential", "paths", "dry_run", "allow_older_home"])]
    pub synthetic: bool,
    /// Make two backups: first of the sources with a priority from 0 up, then of the others. Schedules do this by default
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = ["synthetic", "stop", "stdin"])]
    pub important_first: bool,
    /// Back up a source that held files and is empty now, or that lies on another disk now. Without this, it is
    /// refused, because its disk may not be mounted
    #[arg(long)]
    pub allow_empty: bool,
    /// Continue with this home although a target holds newer backups. The zone loses those
    #[arg(long, help_heading = EXPERTS)]
    pub allow_older_home: bool,
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Read every stored byte
    #[arg(long)]
    pub read_data: bool,
    /// Read a random part of the stored bytes, in percent
    #[arg(long, value_name = "PERCENT", conflicts_with = "read_data", value_parser = zoneward_ops::text::units::parse_percent)]
    pub read_data_subset: Option<f64>,
    /// Prove the newest backup of these databases or machines instead: start a private copy of each, and test it
    /// [default: those of this device]
    #[arg(long, value_name = "SOURCE", num_args = 0.., conflicts_with_all = ["read_data", "read_data_subset"])]
    pub drill: Option<Vec<OsString>>,
}

#[derive(Debug, Subcommand)]
pub enum SectorCommand {
    /// List raw sectors and their copies, or the files in one sector
    Ls {
        /// Id of a sector, or the beginning of it [default: list all sectors]
        #[arg(value_parser = values::lower)]
        id: Option<String>,
    },
    /// Decrypt a sector and print it as an ordinary .tar.zst
    Cat {
        /// Id of the sector, or the beginning of it
        #[arg(value_parser = values::lower)]
        id: String,
    },
    /// Restore all that is whole, also files whose list is destroyed. Use this when restore fails for damage
    Salvage {
        /// Folder for the files. Each gets its whole path below it
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub enum DfsCommand {
    /// List names and their paths
    Ls,
    /// Set the path of a name, on all devices or on one
    Map {
        /// Name, with or without dfs://
        #[arg(value_parser = values::source)]
        name: String,
        /// Path of the share, or URL of a bucket: s3://HOST/BUCKET[/FOLDER]
        path: PathBuf,
        /// JSON file with the keys of the bucket. It must be readable by you only (docs/buckets.md)
        #[arg(long, value_name = "FILE", conflicts_with = "node")]
        credentials_file: Option<PathBuf>,
        /// Set the path on the named device only. It counts there before the path for all devices
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// Remove the path of a name, for all devices or on one
    Unmap {
        /// Name, with or without dfs://
        #[arg(value_parser = values::source)]
        name: String,
        /// Remove the path on the named device only
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum ZoneCommand {
    /// Continue with this device alone. Use this when more than half of the votes are lost for good (asks for the
    /// passphrase)
    RecoverQuorum {
        /// Name of the zone. It confirms that all other devices are off and stay off. Without it, nothing is changed
        #[arg(long, value_name = "ZONE")]
        confirm: Option<String>,
        /// Continue with this device's state, even if it is older or the device was removed. Newer backups are lost
        #[arg(long)]
        allow_older_home: bool,
        /// Take the state of the lost devices from the targets, even if this device's own backups since are lost
        #[arg(long, conflicts_with = "allow_older_home")]
        drop_own_backups: bool,
    },
    /// Make one history of two, and keep the backups of both. Use this after a device was put back to an earlier state
    /// (asks for the passphrase)
    Reunite {
        /// Do it. Without this, nothing is changed
        #[arg(long)]
        apply: bool,
    },
    /// Upgrade a zone that is below feature level 5. Run it once, on any device, after all are updated
    Upgrade {
        /// Go on without devices that are offline or not updated. They make no backups until they run this release
        #[arg(long)]
        without_absent: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Write a recovery kit with new words. The old words stop working
    ShowRecovery {
        /// File for the recovery kit [default: recovery-kit.html in the home]
        #[arg(long, value_name = "FILE")]
        kit: Option<PathBuf>,
        /// Write the kit with the same words and today's targets. Asks for the 24 words and changes nothing
        #[arg(long)]
        same_words: bool,
        /// File whose first line is a new passphrase. With the 24 words, ZONEWARD_NEW_PASSPHRASE works too, or you are asked
        #[arg(long, value_name = "FILE", conflicts_with = "same_words")]
        new_passphrase_file: Option<PathBuf>,
    },
    /// Change the passphrase. Stored data stays as it is
    Passphrase {
        /// File whose first line is the new passphrase. Without it, ZONEWARD_NEW_PASSPHRASE is used, or you are asked
        #[arg(long, value_name = "FILE")]
        new_passphrase_file: Option<PathBuf>,
    },
    /// Seal this device's secrets to its TPM, so that its disk alone opens no backup
    Seal,
    /// Take that seal off. Asks for the passphrase if the TPM is gone
    Unseal,
    /// Create a new RSA key for new sectors, and a new recovery kit. The new kit opens old sectors too
    Rotate {
        /// Size of the new RSA key in bits
        #[arg(long, value_name = "BITS", default_value = "3072", value_parser = ["3072", "4096"])]
        rsa_bits: String,
        /// File for the new recovery kit [default: recovery-kit.html in the home]
        #[arg(long, value_name = "FILE")]
        kit: Option<PathBuf>,
        /// File whose first line is a new passphrase. With the 24 words, ZONEWARD_NEW_PASSPHRASE works too, or you are asked
        #[arg(long, value_name = "FILE")]
        new_passphrase_file: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub struct TryArgs {
    /// Folder to back up [default: the current folder]. With smb://HOST/SHARE/FOLDER or sftp://HOST/FOLDER, each file there is
    /// only opened, and a report without names is printed
    pub path: Option<PathBuf>,
    /// Run three devices on this machine instead, with sample files. One is killed, a copy is destroyed, and the zone heals
    #[arg(long, conflicts_with = "path")]
    pub zone: bool,
    /// Folder to work in [default: a new one in the system's temporary folder]
    #[arg(long, value_name = "DIR")]
    pub work: Option<PathBuf>,
    /// JSON file with the login for smb:// or sftp://, which only you can read
    #[arg(long, value_name = "FILE", requires = "path", conflicts_with = "work")]
    pub credentials_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UpArgs {
    /// Address to listen on for other devices (UDP)
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_LISTEN", default_value = crate::daemon::LISTEN)]
    pub listen: String,
    /// Address that other devices use to reach this one, as host:port [default: this device's address on the network]
    #[arg(long, help_heading = EXPERTS, value_name = "HOST:PORT", env = "ZONEWARD_ADDRESS")]
    pub address: Option<String>,
    /// Do not announce this device on the local network, and do not look for other devices there (mDNS)
    #[arg(long, help_heading = EXPERTS, env = "ZONEWARD_NO_DISCOVERY", value_parser = clap::builder::FalseyValueParser::new())]
    pub no_discovery: bool,
    /// Number of threads for packing and copying [default: one for each core]
    #[arg(long, help_heading = EXPERTS, value_name = "N", value_parser = between::<u8>(1, 64))]
    pub threads: Option<u8>,
    /// Address of the console and the REST API, on this device only. Use off to turn them off [default: 127.0.0.1:7440]
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_API")]
    pub api: Option<String>,
    #[command(flatten)]
    pub console: ConsoleArgs,
    #[command(flatten)]
    pub store: StoreArgs,
    /// Settings file, or env:VARIABLE with its text. It makes the zone at the first start. Later starts apply only the
    /// tables that you have edited (docs/config.md)
    #[arg(long, value_name = "FILE", env = "ZONEWARD_CONFIG")]
    pub config: Option<PathBuf>,
    /// Start nothing, and only check that this program can read the zone. Use it before an upgrade replaces the daemon
    #[arg(long)]
    pub check: bool,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token. It is shown only once
    Create {
        /// Label that says what the token is for
        #[arg(long)]
        label: String,
        /// Scope: what the token permits (repeatable) [default: status:read]
        #[arg(long, value_name = "SCOPE", value_parser = zoneward_ops::text::units::parse_scope)]
        scope: Vec<zoneward_model::records::TokenScope>,
        /// Days until the token expires
        #[arg(long, value_name = "N", default_value_t = 90, value_parser = between::<u16>(1, 366))]
        days: u16,
        /// Within its scopes, also let the token list this device's folders, and add and remove targets here
        #[arg(long)]
        setup: bool,
    },
    /// List tokens. Their secrets are not shown
    Ls,
    /// Revoke a token at once
    Revoke {
        /// Label or id of the token, or the beginning of its id
        token: String,
    },
}
