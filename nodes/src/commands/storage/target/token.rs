//! `target token`: who may use the target server on this machine.

use std::net::Ipv6Addr;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::{bytes, utc_time};
use zoneward_targets::code::TargetCode;
use zoneward_targets::server::{NewToken, TokenFile, TokenRecord, Tokens, address};
use zoneward_targets::{Credentials, ServerUrl, Url};

use crate::cli::TargetTokenCommand;
use crate::columns::{left, listed, right, word};
use crate::output::{Out, tell};

pub fn token(out: Out, command: TargetTokenCommand) -> Result<i32, Failure> {
    match command {
        TargetTokenCommand::Add { data, account, quota, role, days, zones, zone, code, host } => {
            let url = match server_url(&data, host.as_deref()) {
                Err(e) if code => return Err(e),
                url => url.ok(),
            };
            let roles = role.into_iter().collect();
            let new = NewToken { account, roles, quota_bytes: quota, zones_max: zones, zone, days };
            let file = TokenFile::of(&data);
            let (text, record) = file.add(&new)?;
            let about = json(&record, &file.load()?);
            let credentials = Credentials::of([("token", text.as_str())]);
            let coded = url.as_ref().map(|url| TargetCode::with_credentials(url, &credentials).to_text());
            out.json(&serde_json::json!({
                "schema": "zoneward.target-token/1", "token": *text, "about": about,
                "url": url.as_ref().map(Url::to_string), "code": coded.as_deref(),
            }));
            match &coded {
                Some(coded) if code => out.answer(coded.as_str()),
                _ => out.answer(text.as_str()),
            }
            // Standard output holds the secret alone, so that a script can catch it.
            if !out.quiet && !out.json {
                tell(t!("The token is shown only once. zoneward target token remove {} revokes it.", record.id));
                crate::output::tell(next_step(url.as_ref(), code).elsewhere());
            }
        }
        TargetTokenCommand::Ls { data } => show(out, &TokenFile::of(&data).load()?),
        TargetTokenCommand::Remove { data, token } => {
            let file = TokenFile::of(&data);
            let gone = file.remove(&token)?;
            out.say(t!("revoked token {} of {}; stored data is kept", gone.id, gone.account));
            if out.json {
                show(out, &file.load()?);
            }
        }
    }
    Ok(0)
}

/// The server's URL. `host` replaces its host, and its port if it has one.
fn server_url(data: &Path, host: Option<&str>) -> Result<Url, Failure> {
    let known = address::read(data).map_err(|e| {
        Failure::new(table::TARGET_TOKENS_UNUSABLE, t!("the URL of the server in {} is unknown", data.display()))
            .why(t!("server/url cannot be read: {e}"))
            .help("start zoneward target serve first, then run this as the same user. No token was created")
    })?;
    let place = match host {
        None => return Ok(Url::Server(known)),
        Some(host) if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{}", known.port),
        Some(host) if host.contains(':') && !host.ends_with(']') => host.to_owned(),
        Some(host) => format!("{host}:{}", known.port),
    };
    match format!("zoneward://{place}/").parse() {
        Ok(Url::Server(given)) => Ok(Url::Server(ServerUrl { pin: known.pin, ..given })),
        _ => Err(Failure::new(table::BAD_COMMAND_LINE, "--host is not a valid host name or address")
            .help("for example --host nas.example.org, or --host nas.example.org:8443")),
    }
}

fn next_step(url: Option<&Url>, code: bool) -> Text {
    let url = url.map_or_else(|| "URL".to_owned(), Url::to_string);
    if code {
        return t!(
            "It gives access to {url}\non the other computer: zoneward target add -   (paste it, and press Ctrl-D)"
        );
    }
    let url = zoneward_ops::errors::typed(&url.to_string());
    t!("on the other computer, put it in a file that only you can read: zoneward target add {url} \
         --credentials-file FILE\nWith --code you get the URL and a token as one string, zwt1-…, for zoneward target \
         add -")
}

fn roles(t: &TokenRecord) -> Vec<&'static str> {
    t.roles.iter().map(|r| r.name()).collect()
}

fn json(t: &TokenRecord, all: &Tokens) -> serde_json::Value {
    serde_json::json!({
        "id": t.id, "account": t.account, "roles": roles(t), "created": utc_time(t.created_ms),
        "expires": t.expires_ms.map(utc_time),
        "quota_bytes": all.accounts.get(&t.account).and_then(|a| a.quota_bytes),
    })
}

fn show(out: Out, all: &Tokens) {
    let rows: Vec<_> = all.tokens.iter().map(|t| json(t, all)).collect();
    out.json(&serde_json::json!({"schema": "zoneward.target-tokens/1", "tokens": rows}));
    for t in &all.tokens {
        let quota = all.accounts.get(&t.account).and_then(|a| a.quota_bytes);
        let quota = quota.map_or_else(|| listed("no quota"), bytes);
        let end = t.expires_ms.map_or_else(String::new, |ms| format!("  {} {}", word("until"), utc_time(ms)));
        out.answer(format!("{}  {} {}  {}{end}", t.id, left(&t.account, 20), right(&quota, 10), roles(t).join(" ")));
    }
}
