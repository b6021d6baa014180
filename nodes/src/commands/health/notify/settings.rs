//! Turns the arguments of `notify add` into the settings of a channel.

use std::io::IsTerminal;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::notifications::alerts::channel_editor::{bad, bot_token, check_keyword, secret as usable};
use zoneward_ops::notifications::channels::{ChannelKind, Chat, ChatService, Mail, WebEndpoint, certificates};
use zoneward_sectors::ids::Digest;
use zoneward_targets::input_file;

use crate::cli::{ChannelArgs, MailArgs, NotifyAdd, RobotArgs, SecuredRobotArgs, TelegramArgs, WebArgs};
use crate::output::Out;
use crate::passphrase;

const VARIABLE: &str = "ZONEWARD_NOTIFY_SECRET";
const CA_LEN_MAX: u64 = 32 << 10;

pub struct ChannelSettings<'a> {
    pub way: ChannelKind,
    pub args: &'a ChannelArgs,
    /// The key of a webhook's signature, if it was made here.
    pub new_key: Option<String>,
}

fn unusable(path: &Path, why: &Text) -> Failure {
    bad(t!("{} cannot be used: {why}", path.display()))
}

fn first_line(out: Out, path: &Path) -> Result<String, Failure> {
    if passphrase::others_can_read(path) {
        out.warn(t!(
            "other users can read {0}: chmod 600 {0}",
            zoneward_ops::i18n::next_commands::path(path.as_os_str().as_encoded_bytes())
        ));
    }
    passphrase::line_of(path).map(|line| line.to_string()).map_err(|why| unusable(path, &why))
}

/// A secret from a file or from the environment.
fn given(out: Out, file: Option<&Path>) -> Result<Option<String>, Failure> {
    let secret = match (file, std::env::var_os(VARIABLE)) {
        (Some(path), _) => first_line(out, path)?,
        (None, Some(text)) => text.into_string().map_err(|_| bad(t!("{VARIABLE} is not UTF-8")))?,
        (None, None) => return Ok(None),
    };
    usable(secret).map(Some)
}

fn needed(out: Out, file: Option<&Path>, option: &str, question: &Text) -> Result<String, Failure> {
    match given(out, file)? {
        Some(secret) => Ok(secret),
        None if std::io::stdin().is_terminal() => usable(passphrase::prompt(question, VARIABLE)?.to_string()),
        None => Err(Failure::new(table::BAD_CHANNEL, "the channel needs a password or a token")
            .why("there is no terminal to prompt on")
            .help(t!("set {VARIABLE}, or give a file that has it on its first line: {option} FILE"))),
    }
}

fn ca(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let read = |path: &Path| {
        let bytes = input_file::read(path, CA_LEN_MAX).map_err(|e| unusable(path, &Text::of(&e)))?;
        let pem = String::from_utf8_lossy(&bytes).into_owned();
        certificates(&pem).map(|_| pem).map_err(|why| unusable(path, &why))
    };
    file.map(read).transpose()
}

fn mail(out: Out, a: &MailArgs) -> Result<Mail, Failure> {
    let mail = Mail::new(a.to.clone(), a.from.clone(), (&a.server, a.tls.map(Into::into)), a.user.clone());
    let mut mail = Mail { ca: ca(a.ca_file.as_deref())?, ..mail.map_err(bad)? };
    if let Some((user, password)) = &mut mail.login {
        let question = t!("Password of {user} on {}", mail.host);
        *password = needed(out, a.password_file.as_deref(), "--password-file", &question)?;
    }
    Ok(mail)
}

fn web(out: Out, a: &WebArgs) -> Result<WebEndpoint, Failure> {
    let url = a.url_file.as_deref().map(|path| first_line(out, path)).transpose()?.or_else(|| a.url.clone());
    web_at(out, url.unwrap_or_default(), a.ca_file.as_deref())
}

fn web_at(out: Out, url: String, ca_file: Option<&Path>) -> Result<WebEndpoint, Failure> {
    let web = WebEndpoint { url, secret: None, ca: ca(ca_file)? };
    web.parsed().map_err(bad)?;
    if web.is_readable() {
        out.warn("with http://, others on the network can read the notifications, the URL and any token");
    }
    Ok(web)
}

fn robot(out: Out, service: ChatService, a: &RobotArgs) -> Result<Chat, Failure> {
    if a.url.is_some() {
        return Err(bad("a bot's URL is its password, and other users can see command-line arguments")
            .help("omit the URL to be prompted for it, or give a file that contains it: --url-file FILE"));
    }
    let url = needed(out, a.url_file.as_deref(), "--url-file", &t!("URL of the bot"))?;
    Ok(Chat { service, web: web_at(out, url, a.ca_file.as_deref())?, chat: None, keyword: None })
}

fn secured_robot(out: Out, service: ChatService, a: &SecuredRobotArgs) -> Result<Chat, Failure> {
    a.keyword.as_deref().map(check_keyword).transpose()?;
    let mut chat = Chat { keyword: a.keyword.clone(), ..robot(out, service, &a.robot)? };
    chat.web.secret = a.secret_file.as_deref().map(|path| usable(first_line(out, path)?.trim().into())).transpose()?;
    Ok(chat)
}

fn telegram(out: Out, a: &TelegramArgs) -> Result<Chat, Failure> {
    let web = web_at(out, a.server.clone(), a.ca_file.as_deref())?;
    let token = needed(out, a.token_file.as_deref(), "--token-file", &t!("Token of the bot"))?;
    let web = WebEndpoint { secret: Some(bot_token(&token)?), ..web };
    Ok(Chat { service: ChatService::Telegram, web, chat: Some(a.chat.clone()), keyword: None })
}

pub fn of(out: Out, add: &NotifyAdd) -> Result<ChannelSettings<'_>, Failure> {
    let mut new_key = None;
    let (way, args) = match add {
        NotifyAdd::Mail(a) => (ChannelKind::Mail(mail(out, a)?), &a.channel),
        NotifyAdd::Ntfy { web: a, token_file } => {
            let web = web(out, a)?;
            web.topic().map_err(bad)?;
            (ChannelKind::Ntfy(WebEndpoint { secret: given(out, token_file.as_deref())?, ..web }), &a.channel)
        }
        NotifyAdd::Gotify { web: a, token_file } => {
            let web = web(out, a)?;
            let token = needed(out, token_file.as_deref(), "--token-file", &t!("Token of the Gotify application"))?;
            (ChannelKind::Gotify(WebEndpoint { secret: Some(token), ..web }), &a.channel)
        }
        NotifyAdd::Webhook { web: a, secret_file } => {
            let web = web(out, a)?;
            let key = given(out, secret_file.as_deref())?;
            if key.is_none() {
                let mut random = Digest([0; 32]);
                zoneward_sectors::crypto::fill_random(&mut random.0);
                new_key = Some(random.to_string());
            }
            (ChannelKind::Webhook(WebEndpoint { secret: key.or_else(|| new_key.clone()), ..web }), &a.channel)
        }
        NotifyAdd::Ping(a) => (ChannelKind::Ping(web(out, a)?), &a.channel),
        NotifyAdd::Wecom(a) => (ChannelKind::Chat(robot(out, ChatService::WeCom, a)?), &a.channel),
        NotifyAdd::Dingtalk(a) => (ChannelKind::Chat(secured_robot(out, ChatService::DingTalk, a)?), &a.robot.channel),
        NotifyAdd::Feishu(a) => (ChannelKind::Chat(secured_robot(out, ChatService::Feishu, a)?), &a.robot.channel),
        NotifyAdd::Slack(a) => (ChannelKind::Chat(robot(out, ChatService::Slack, a)?), &a.channel),
        NotifyAdd::Discord(a) => (ChannelKind::Chat(robot(out, ChatService::Discord, a)?), &a.channel),
        NotifyAdd::Telegram(a) => (ChannelKind::Chat(telegram(out, a)?), &a.channel),
        NotifyAdd::Command { program, args, channel } => {
            // A daemon has another working directory and another PATH.
            let path = std::path::absolute(program).ok().filter(|path| path.is_file());
            let path = path.and_then(|path| path.into_os_string().into_string().ok());
            let path = path.ok_or_else(|| unusable(program, &t!("give the path of a program")))?;
            (ChannelKind::Command { words: std::iter::once(path).chain(args.iter().cloned()).collect() }, channel)
        }
    };
    Ok(ChannelSettings { way, args, new_key })
}
