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
    /// Add a target. The next backup copies the missing data to it
    Add {
        /// Where to store backups: a path, file:///path, s3://host/bucket/folder, … The text from `target qr` also
        /// works. Use - to read it from standard input
        url: String,
        /// JSON file with the credentials of a remote target. It must be readable only by you (docs/targets/targets.md)
        #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
        credentials_file: Option<PathBuf>,
        /// Name of the target
        #[arg(long)]
        name: Option<String>,
        /// Location (failure domain) of the target. Use the same name for targets that can fail together: two copies of
        /// a sector are never stored in one location. Use site or site/NAME for a target at the same site as the nodes.
        /// Any other name means off-site
        #[arg(long)]
        domain: Option<String>,
    },
    /// Show a target as text and as a QR code. Another zone or node can add it with `target add`
    Qr {
        /// Name of the target
        target: String,
        /// Include the credentials. Anyone who has the text then has the same access to the target as this zone
        #[arg(long)]
        with_credentials: bool,
    },
    /// Stop storing new data on a target. Its existing data is kept and still read
    Pause {
        /// Name of the target
        target: String,
    },
    /// Resume storing new data on a paused target
    Resume {
        /// Name of the target
        target: String,
    },
    /// Change the name, address, location, price or quota of a target
    Set(Box<SetTargetArgs>),
    /// Show the space that you use on friends' servers, the space that they use on yours, and whether the copies they
    /// store were verified
    Balance,
    /// Ask a target to prove that it stores each copy. A target server proves this for a sample of each MiB, with
    /// little network traffic
    Prove {
        /// Name of the target
        target: String,
    },
    /// Test a target's capabilities and its write and read speed. No test data is left behind
    Test {
        /// Name of the target
        target: String,
        /// Amount of data to write and read
        #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = zoneward_ops::text::units::parse_rate)]
        size: u64,
    },
    /// Copy all data from a target to other targets, and stop storing new data on it. Use this before you remove it
    Evacuate {
        /// Name of the target
        target: String,
        /// Cancel the evacuation and keep the target
        #[arg(long)]
        undo: bool,
    },
    /// Remove a target from the zone, if other targets have all the required data. Data on the target is not deleted
    Remove {
        /// Name of the target
        target: String,
        /// Remove the target even if it has the only copy of some data. The zone loses that data
        #[arg(long)]
        lose_copies: bool,
    },
    /// Change the credentials of a target. The new ones are tested first
    Credentials {
        /// Name of the target
        target: String,
        /// JSON file with the new credentials. It must be readable only by you (docs/targets/targets.md)
        #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
        credentials_file: PathBuf,
    },
    /// Run a target server on this computer. It stores backups of other zones and cannot read them
    Serve(ServeArgs),
    /// List, add and remove tokens, which let zones use the target server on this computer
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
    /// New address. It must point to the same target
    #[arg(long)]
    pub url: Option<String>,
    /// JSON file with the credentials for the new address. It must be readable only by you (docs/targets/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE", requires = "url")]
    pub credentials_file: Option<PathBuf>,
    /// Location (failure domain) of the target (see `target add`). Use none to remove it
    #[arg(long)]
    pub domain: Option<String>,
    /// Price: 4.99EUR/month, or 5.49EUR/TiB/month for the space in use. '' removes it
    #[arg(long, value_name = "PRICE", value_parser = zoneward_ops::health::quotas::parse_price)]
    pub price: Option<TermInput<Price>>,
    /// Date until which the target is paid for, such as 2027-03-01. '' removes it
    #[arg(long, value_name = "DATE", value_parser = zoneward_ops::health::quotas::parse_day)]
    pub paid_until: Option<TermInput<u64>>,
    /// Space that this zone may use on the target, such as 2TiB. '' removes the limit
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::health::quotas::parse_quota)]
    pub quota: Option<TermInput<u64>>,
    /// Monthly download limit for audits of this target, such as 20GiB. '' resets it to the default for an off-site
    /// target: one twelfth of its data, and at least 1GiB
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::targets::audits::parse_budget)]
    pub audit_budget: Option<TermInput<u64>>,
    /// Account that the owner of this target has on your own target server, for `target balance`. '' removes it
    #[arg(long, value_name = "ACCOUNT")]
    pub in_return: Option<String>,
    /// Data folder of that server, on this node
    #[arg(long, value_name = "DIR", requires = "in_return")]
    pub data: Option<PathBuf>,
    /// How often you swap this disk, if you rotate it with others, such as 7d. '' removes it
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::health::quotas::parse_swap)]
    pub swap_every: Option<TermInput<u32>>,
    /// Store parity with new sectors in this folder, so that they survive bad blocks. It uses 3.4 % more space. `=no`
    /// disables this [initially: yes]
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub parity: Option<bool>,
}

#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Data folder of the server
    #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
    pub data: PathBuf,
    /// Address to listen on (TCP)
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_TARGET_LISTEN", default_value = "0.0.0.0:7443")]
    pub listen: String,
    /// Host name or address in the URL that the server prints [default: an address of this computer]
    #[arg(long, value_name = "HOST")]
    pub host: Option<String>,
    /// Number of days to retain deleted sectors. No token can shorten this
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = super::between::<u32>(0, 3650))]
    pub lock_days: u32,
    /// Largest sector size class that the server accepts
    #[arg(long, help_heading = EXPERTS, value_name = "SIZE", default_value = "64GiB", value_parser = zoneward_ops::text::units::parse_class)]
    pub largest: u8,
    /// Report to zones that every sector uses the full size of its size class
    #[arg(long, help_heading = EXPERTS)]
    pub fixed: bool,
    /// Price per GiB and month, such as 'EUR 0.004'. It is shown to zones. Nothing is billed
    #[arg(long, value_name = "PRICE", value_parser = zoneward_ops::text::units::parse_price)]
    pub price: Option<zoneward_targets::protocol::OfferedPrice>,
    /// File with your own certificate chain (PEM) [default: one that is generated at the first start]
    #[arg(long, value_name = "FILE", requires = "key")]
    pub certificate: Option<PathBuf>,
    /// File with the private key of the certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// Bytes per second that the server reads to check its data
    #[arg(long, help_heading = EXPERTS, value_name = "SIZE", default_value = "128MiB", value_parser = zoneward_ops::text::units::parse_rate)]
    pub scrub_rate: u64,
    /// Send an alert when an account has stored nothing for this many days. Set up the channel with `notify add --data
    /// DIR` [default: 3]
    #[arg(long, value_name = "N", value_parser = super::between::<u32>(1, 366))]
    pub silent_days: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub enum TargetTokenCommand {
    /// Create a token. It is shown only once
    Add {
        /// Data folder of the target server
        #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
        data: PathBuf,
        /// Account that the token gives access to. A new name creates an account
        #[arg(long, value_name = "NAME")]
        account: String,
        /// Quota of the account, such as 500GiB [default: unchanged; the whole disk for a new account]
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
        /// Existing zone folder to assign to the account
        #[arg(long, value_name = "ALIAS", value_parser = super::values::zone_alias)]
        zone: Option<zoneward_sectors::ids::ZoneAlias>,
        /// Print the server's URL and the token as one code, for `target add -` on the other computer
        #[arg(long)]
        code: bool,
        /// Host name or address that the other computer uses to reach the server [default: as in the URL that the
        /// server printed]
        #[arg(long, value_name = "HOST[:PORT]", requires = "code")]
        host: Option<String>,
    },
    /// List tokens and accounts. Secrets are not shown
    Ls {
        /// Data folder of the target server
        #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
        data: PathBuf,
    },
    /// Remove a token. The data of its account is kept
    Remove {
        /// Data folder of the target server
        #[arg(long, value_name = "DIR", env = "ZONEWARD_TARGET_DATA")]
        data: PathBuf,
        /// Token id or id prefix
        #[arg(value_parser = super::values::lower)]
        token: String,
    },
}
