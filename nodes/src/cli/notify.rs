//! `notify`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_ops::notifications::channels::{ChatService, MailTls};

#[derive(Debug, Args)]
pub struct NotifyArgs {
    /// Data folder of a target server. Manages that server's channels instead, which report accounts that stop storing
    /// data
    #[arg(long, global = true, value_name = "DIR", help_heading = "Global options")]
    pub data: Option<PathBuf>,
    #[command(subcommand)]
    pub command: NotifyCommand,
}

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Add a notification channel, and send a test message. Notifications use the language that this command runs in
    #[command(subcommand)]
    Add(Box<NotifyAdd>),
    /// List notification channels and their delivery status
    Ls,
    /// Remove a notification channel
    Remove {
        /// Name of the channel
        name: String,
    },
    /// Send a channel a report of each night, with each source's changes, stored size, growth and cost
    Report {
        /// Name of the channel
        name: String,
        /// Stop sending the report
        #[arg(long)]
        off: bool,
    },
    /// Send a test notification from this node, and show the responses
    Test {
        /// Name of a channel [default: all]
        name: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum NotifyAdd {
    /// Send email through an SMTP server
    Mail(MailArgs),
    /// Publish to an ntfy topic, such as https://ntfy.example/family
    Ntfy {
        #[command(flatten)]
        web: WebArgs,
        /// Read the access token from the first line of this file, if the topic needs one. Or set
        /// ZONEWARD_NOTIFY_SECRET
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Send to a Gotify server, such as https://gotify.example
    Gotify {
        #[command(flatten)]
        web: WebArgs,
        /// Read the application token from the first line of this file [default: ZONEWARD_NOTIFY_SECRET, or prompt]
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Post signed JSON to a URL
    Webhook {
        #[command(flatten)]
        web: WebArgs,
        /// Read the signing key from the first line of this file [default: ZONEWARD_NOTIFY_SECRET, or a new key that is
        /// shown once]
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Call a URL daily, so that an external monitor detects when all nodes are down
    Ping(WebArgs),
    /// Send to a WeCom group bot
    Wecom(RobotArgs),
    /// Send to a DingTalk group bot
    Dingtalk(SecuredRobotArgs),
    /// Send to a Feishu or Lark group bot
    Feishu(SecuredRobotArgs),
    /// Send to a Slack incoming webhook
    Slack(RobotArgs),
    /// Send to a Discord webhook
    Discord(RobotArgs),
    /// Send to a Telegram chat, as a bot
    Telegram(TelegramArgs),
    /// Run a program on this node, with the notification as JSON on its standard input
    Command {
        /// Path of the program
        program: PathBuf,
        /// Arguments for the program, after --
        #[arg(last = true, value_name = "ARG")]
        args: Vec<String>,
        #[command(flatten)]
        channel: ChannelArgs,
    },
}

#[derive(Debug, Args)]
pub struct ChannelArgs {
    /// Name of the channel. An existing channel with this name is replaced [default: the channel type]
    #[arg(long)]
    pub name: Option<String>,
    /// Add the channel without testing it, for example while its server is down
    #[arg(long)]
    pub no_test: bool,
    /// Also send a report of each night, with each source's changes, stored size, growth and cost
    #[arg(long)]
    pub report: bool,
}

#[derive(Debug, Args)]
pub struct MailArgs {
    /// Recipient addresses
    #[arg(required = true, value_name = "ADDRESS")]
    pub to: Vec<String>,
    /// The SMTP server [default port: 587]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub server: String,
    /// User name on the SMTP server
    #[arg(long)]
    pub user: Option<String>,
    /// Read the user's password from the first line of this file [default: ZONEWARD_NOTIFY_SECRET, or prompt]
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
    /// Sender address [default: the user name if it is an address, otherwise the first recipient]
    #[arg(long, value_name = "ADDRESS")]
    pub from: Option<String>,
    /// Encryption [default: implicit on port 465, else starttls]
    #[arg(long, value_name = "KIND")]
    pub tls: Option<TlsMode>,
    /// PEM file with a CA certificate to trust in addition to the system's
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub channel: ChannelArgs,
}

#[derive(Debug, Args)]
pub struct WebArgs {
    /// The URL
    #[arg(required_unless_present = "url_file")]
    pub url: Option<String>,
    /// Read the URL from the first line of this file, if it is secret
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    pub url_file: Option<PathBuf>,
    /// PEM file with a CA certificate to trust in addition to the system's
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub channel: ChannelArgs,
}

#[derive(Debug, Args)]
pub struct RobotArgs {
    /// Always rejected. It is parsed only so that the error does not echo the URL
    #[arg(hide = true)]
    pub url: Option<String>,
    /// Read the bot's URL from the first line of this file [default: ZONEWARD_NOTIFY_SECRET, or prompt]
    #[arg(long, value_name = "FILE")]
    pub url_file: Option<PathBuf>,
    /// PEM file with a CA certificate to trust in addition to the system's
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub channel: ChannelArgs,
}

#[derive(Debug, Args)]
pub struct SecuredRobotArgs {
    #[command(flatten)]
    pub robot: RobotArgs,
    /// Read the signing secret from the first line of this file, if the bot requires signatures
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Keyword to start each message with, if the bot requires one. Every message already contains the word Zoneward
    #[arg(long, value_name = "WORD")]
    pub keyword: Option<String>,
}

#[derive(Debug, Args)]
pub struct TelegramArgs {
    /// Numeric chat id, or @NAME of a channel
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    pub chat: String,
    /// Read the bot's token from the first line of this file [default: ZONEWARD_NOTIFY_SECRET, or prompt]
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Bot API server
    #[arg(long, value_name = "URL", default_value = ChatService::TELEGRAM)]
    pub server: String,
    /// PEM file with a CA certificate to trust in addition to the system's
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub channel: ChannelArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum TlsMode {
    /// TLS from the first byte, usually on port 465
    Implicit,
    /// STARTTLS, usually on port 587. A server without it is refused
    Starttls,
    /// No encryption: only to a server on this node, and without a password
    None,
}

impl From<TlsMode> for MailTls {
    fn from(mode: TlsMode) -> Self {
        match mode {
            TlsMode::Implicit => Self::Implicit,
            TlsMode::Starttls => Self::Starttls,
            TlsMode::None => Self::None,
        }
    }
}
