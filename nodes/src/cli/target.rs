//! `target`: where backups lie, and the server that others' backups are on.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_model::health::quotas::Price;
use zoneward_ops::health::quotas::TermInput;

use super::EXPERTS;

#[derive(Debug, Subcommand)]
pub enum TargetCommand {
    /// List targets with their space, growth and cost
    Ls,
    /// Add a target. The next backup copies to it what is missing there
    Add {
        /// Where the backups go: a path, file:///path, s3://host/bucket/folder, … The text from `target qr` works too.
        /// Use - to read it from standard input
        url: String,
        /// JSON file with the credentials of a target on the network. It must be readable by you only (docs/targets.md)
        #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
        credentials_file: Option<PathBuf>,
        /// Name of the target
        #[arg(long)]
        name: Option<String>,
        /// Place of the target: one name for targets that can fail together. Copies of a sector never share one. Use
        /// site or site/NAME for a target in the same house as the devices. Other names stand for other places
        #[arg(long)]
        domain: Option<String>,
    },
    /// Show a target as a text and a QR code. Another zone or device can add it with `target add`
    Qr {
        /// Name of the target
        target: String,
        /// Include the credentials. Whoever has the text can then use the target as this zone does
        #[arg(long)]
        with_credentials: bool,
    },
    /// Store nothing new on a target. Its data stays and is still read
    Pause {
        /// Name of the target
        target: String,
    },
    /// Store new data on a paused target again
    Resume {
        /// Name of the target
        target: String,
    },
    /// Change the name, address, place, price or space of a target
    Set(Box<SetTargetArgs>),
    /// Show the room that you use at your friends, the room that they use here, and whether their copies were proved
    Balance,
    /// Have a target prove that it holds each copy. A target server does that for a sample of each MiB, and sends little
    Prove {
        /// Name of the target
        target: String,
    },
    /// Test what a target can do, and how fast it writes and reads. Nothing is left behind
    Test {
        /// Name of the target
        target: String,
        /// Amount of data to write and read
        #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = zoneward_ops::text::units::parse_rate)]
        size: u64,
    },
    /// Copy all data of a target to other targets, and store nothing new on it. Use this before you remove it
    Evacuate {
        /// Name of the target
        target: String,
        /// Keep the target after all
        #[arg(long)]
        undo: bool,
    },
    /// Remove a target from the zone, if other targets hold all that is needed. Data on the target is not deleted
    Remove {
        /// Name of the target
        target: String,
        /// Remove the target even if it holds the only copy of something. The zone loses that data
        #[arg(long)]
        lose_copies: bool,
    },
    /// Change the credentials of a target. The new ones are tried first
    Credentials {
        /// Name of the target
        target: String,
        /// JSON file with the new credentials. It must be readable by you only (docs/targets.md)
        #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
        credentials_file: PathBuf,
    },
    /// Run a target server on this device. It stores backups of other zones and cannot read them
    Serve(ServeArgs),
    /// List, add and remove tokens, which let zones use the target server on this device
    #[command(subcommand)]
    Token(TargetTokenCommand),
}

#[derive(Debug, Args)]
pub struct SetTargetArgs {
    /// Name of the target
    pub target: String,
    /// New name
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// New address. The same target must be there
    #[arg(long)]
    pub url: Option<String>,
    /// JSON file with the credentials for the new address. It must be readable by you only (docs/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE", requires = "url")]
    pub credentials_file: Option<PathBuf>,
    /// Place of the target (see `target add`). Use none to remove it
    #[arg(long)]
    pub domain: Option<String>,
    /// Price: 4.99EUR/month, or 5.49EUR/TiB/month for the space in use. '' removes it
    #[arg(long, value_name = "PRICE", value_parser = zoneward_ops::health::quotas::parse_price)]
    pub price: Option<TermInput<Price>>,
    /// Day until which the target is paid for, as in 2027-03-01. '' removes it
    #[arg(long, value_name = "DATE", value_parser = zoneward_ops::health::quotas::parse_day)]
    pub paid_until: Option<TermInput<u64>>,
    /// Space that this zone may use there, as in 2TiB. '' removes the limit
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::health::quotas::parse_quota)]
    pub quota: Option<TermInput<u64>>,
    /// Amount that audits may download from there in a month, as in 20GiB. '' brings back the default for a distant
    /// target: a twelfth of its data, and at least 1GiB
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::targets::audits::parse_budget)]
    pub audit_budget: Option<TermInput<u64>>,
    /// Account that the owner of this target has on your own target server, for `target balance`. '' removes it
    #[arg(long, value_name = "ACCOUNT")]
    pub in_return: Option<String>,
    /// Folder of that server, on this device
    #[arg(long, value_name = "DIR", requires = "in_return")]
    pub data: Option<PathBuf>,
    /// This disk is used in turns with others, and you swap them so often, as in 7d. '' removes it
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::health::quotas::parse_swap)]
    pub swap_every: Option<TermInput<u32>>,
    /// Keep parity beside new sectors in this folder, so that they survive bad blocks. It takes 3.4 % more room. `=no` ends
    /// it [initially: yes]
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub parity: Option<bool>,
}

#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Folder for all data of the server
    #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
    pub data: PathBuf,
    /// Address to listen on (TCP)
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_TARGET_LISTEN", default_value = "0.0.0.0:7443")]
    pub listen: String,
    /// Host name or address in the URL that the server prints [default: an address of this device]
    #[arg(long, value_name = "HOST")]
    pub host: Option<String>,
    /// Days for which deleted sectors are kept. No token can shorten this
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = super::between::<u32>(0, 3650))]
    pub lock_days: u32,
    /// Largest sector class that the server accepts
    #[arg(long, help_heading = EXPERTS, value_name = "SIZE", default_value = "64GiB", value_parser = zoneward_ops::text::units::parse_class)]
    pub largest: u8,
    /// Tell zones that every sector takes the space of its whole class
    #[arg(long, help_heading = EXPERTS)]
    pub fixed: bool,
    /// Price of a GiB per month, as in 'EUR 0.004'. Zones see it. Nothing is billed
    #[arg(long, value_name = "PRICE", value_parser = zoneward_ops::text::units::parse_price)]
    pub price: Option<zoneward_targets::protocol::OfferedPrice>,
    /// File with your own certificate chain (PEM) [default: one that is made at the first start]
    #[arg(long, value_name = "FILE", requires = "key")]
    pub certificate: Option<PathBuf>,
    /// File with the private key of the certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// Bytes per second that the server reads to check its data
    #[arg(long, help_heading = EXPERTS, value_name = "SIZE", default_value = "128MiB", value_parser = zoneward_ops::text::units::parse_rate)]
    pub scrub_rate: u64,
    /// Send a notice when an account has stored nothing for so many days. `notify add --data DIR` says to whom
    /// [default: 3]
    #[arg(long, value_name = "N", value_parser = super::between::<u32>(1, 366))]
    pub silent_days: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub enum TargetTokenCommand {
    /// Create a token. It is shown only once
    Add {
        /// Folder with the data of the server
        #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
        data: PathBuf,
        /// Account that the token opens. A new name creates an account
        #[arg(long, value_name = "NAME")]
        account: String,
        /// Space for the account, as in 500GiB [default: unchanged; the whole disk for a new account]
        #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::text::units::parse_rate)]
        quota: Option<u64>,
        /// Role of the token: writer, auditor or marker (repeatable) [default: all three]
        #[arg(long, value_name = "ROLE", value_parser = zoneward_targets::protocol::TokenRole::parse)]
        role: Vec<zoneward_targets::protocol::TokenRole>,
        /// Days until the token expires [default: never]
        #[arg(long, value_name = "N", value_parser = super::between::<u32>(1, 36_500))]
        days: Option<u32>,
        /// Number of zone folders that the account may create [default: unchanged; 16 for a new account]
        #[arg(long, value_name = "N")]
        zones: Option<u32>,
        /// Existing zone folder to give to the account
        #[arg(long, value_name = "ALIAS", value_parser = super::values::zone_alias)]
        zone: Option<zoneward_sectors::ids::ZoneAlias>,
        /// Print the server's URL and the token as one text, for `target add -` on the other device
        #[arg(long)]
        code: bool,
        /// Name or address at which the other device reaches the server [default: as in the URL that the server printed]
        #[arg(long, value_name = "HOST[:PORT]", requires = "code")]
        host: Option<String>,
    },
    /// List tokens and accounts. Secrets are not shown
    Ls {
        /// Folder with the data of the server
        #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
        data: PathBuf,
    },
    /// Remove a token. The data of its account stays
    Remove {
        /// Folder with the data of the server
        #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
        data: PathBuf,
        /// Id of the token, or the beginning of it
        #[arg(value_parser = super::values::lower)]
        token: String,
    },
}
