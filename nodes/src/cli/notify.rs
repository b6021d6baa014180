//! `notify`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_ops::notifications::channels::{ChatService, MailTls};

#[derive(Debug, Args)]
pub struct NotifyArgs {
    /// Data folder of a target server. The channels are then the server's, and tell of accounts that fall silent
    #[arg(long, global = true, value_name = "DIR", help_heading = "Global options")]
    pub data: Option<PathBuf>,
    #[command(subcommand)]
    pub command: NotifyCommand,
}

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Add a channel, and send a test through it. Its notices are in the language of this command
    #[command(subcommand)]
    Add(Box<NotifyAdd>),
    /// List the channels, and whether their notices arrive
    Ls,
    /// Remove a channel
    Remove {
        /// Name of the channel
        name: String,
    },
    /// Send a test from this device, and show the answers
    Test {
        /// Name of a channel [default: all]
        name: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum NotifyAdd {
    /// Send mail through an SMTP server
    Mail(MailArgs),
    /// Publish to an ntfy topic, as https://ntfy.example/family
    Ntfy {
        #[command(flatten)]
        web: WebArgs,
        /// File whose first line is the access token, if the topic needs one. Or set ZONEWARD_NOTIFY_SECRET
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Send to a Gotify server, as https://gotify.example
    Gotify {
        #[command(flatten)]
        web: WebArgs,
        /// File whose first line is the application's token. Without it, ZONEWARD_NOTIFY_SECRET is used, or you are asked
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Post signed JSON to a URL
    Webhook {
        #[command(flatten)]
        web: WebArgs,
        /// File whose first line is the key of the signature. Without it, ZONEWARD_NOTIFY_SECRET is used, or a new key is
        /// shown once
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Call a URL each day, so that a monitor elsewhere notices when all devices are dead
    Ping(WebArgs),
    /// Send to a group robot of WeCom
    Wecom(RobotArgs),
    /// Send to a group robot of DingTalk
    Dingtalk(SecuredRobotArgs),
    /// Send to a group robot of Feishu or Lark
    Feishu(SecuredRobotArgs),
    /// Send to an incoming webhook of Slack
    Slack(RobotArgs),
    /// Send to a webhook of Discord
    Discord(RobotArgs),
    /// Send to a Telegram chat, as a bot
    Telegram(TelegramArgs),
    /// Run a program on this device, with the notice as JSON on its standard input
    Command {
        /// Path of the program
        program: PathBuf,
        /// Its arguments, after --
        #[arg(last = true, value_name = "ARG")]
        args: Vec<String>,
        #[command(flatten)]
        channel: ChannelArgs,
    },
}

#[derive(Debug, Args)]
pub struct ChannelArgs {
    /// Name of the channel. It replaces a channel of that name [default: its kind]
    #[arg(long)]
    pub name: Option<String>,
    /// Add it without a test, for example while its server is down
    #[arg(long)]
    pub no_test: bool,
}

#[derive(Debug, Args)]
pub struct MailArgs {
    /// Addresses of the readers
    #[arg(required = true, value_name = "ADDRESS")]
    pub to: Vec<String>,
    /// The SMTP server [default port: 587]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub server: String,
    /// User on that server
    #[arg(long)]
    pub user: Option<String>,
    /// File whose first line is the user's password. Without it, ZONEWARD_NOTIFY_SECRET is used, or you are asked
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
    /// Address of the sender [default: the user if that is an address, else the first reader]
    #[arg(long, value_name = "ADDRESS")]
    pub from: Option<String>,
    /// Encryption [default: implicit on port 465, else starttls]
    #[arg(long, value_name = "KIND")]
    pub tls: Option<TlsMode>,
    /// PEM file with a certificate authority to trust besides the system's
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
    /// File whose first line is the URL, if that is a secret
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    pub url_file: Option<PathBuf>,
    /// PEM file with a certificate authority to trust besides the system's
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub channel: ChannelArgs,
}

#[derive(Debug, Args)]
pub struct RobotArgs {
    /// Taken only to be refused without being repeated
    #[arg(hide = true)]
    pub url: Option<String>,
    /// File whose first line is the robot's URL. Without it, ZONEWARD_NOTIFY_SECRET is used, or you are asked
    #[arg(long, value_name = "FILE")]
    pub url_file: Option<PathBuf>,
    /// PEM file with a certificate authority to trust besides the system's
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub channel: ChannelArgs,
}

#[derive(Debug, Args)]
pub struct SecuredRobotArgs {
    #[command(flatten)]
    pub robot: RobotArgs,
    /// File whose first line is the robot's signing secret, if it asks for signatures
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Word to begin each message with, if the robot asks for one. Each message holds the word Zoneward anyway
    #[arg(long, value_name = "WORD")]
    pub keyword: Option<String>,
}

#[derive(Debug, Args)]
pub struct TelegramArgs {
    /// Number of the chat, or @NAME of a channel
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    pub chat: String,
    /// File whose first line is the bot's token. Without it, ZONEWARD_NOTIFY_SECRET is used, or you are asked
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Server of the Bot API
    #[arg(long, value_name = "URL", default_value = ChatService::TELEGRAM)]
    pub server: String,
    /// PEM file with a certificate authority to trust besides the system's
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
    /// No encryption: only to a server on this device, and without a password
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
