//! `token`: tokens for the REST API.

use zoneward_model::records::Token;
use zoneward_ops::access::tokens::{self, TokenSecret};
use zoneward_ops::errors::Failure;
use zoneward_ops::text::units::utc_time;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use crate::cli::{GlobalArgs, TokenCommand};
use crate::columns::{left, word};
use crate::commands::{context, open};
use crate::output::{Out, tell};

pub fn token(g: &GlobalArgs, out: Out, command: TokenCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    match command {
        TokenCommand::Create { label, scope, days, setup } => {
            let (secret, expires_ms) = tokens::create(&context(g, &mut zone), label, &scope, days, setup)?;
            show_new(&zone, out, &secret, expires_ms)
        }
        TokenCommand::Ls => {
            show(&zone, out);
            Ok(0)
        }
        TokenCommand::Revoke { token } => {
            tokens::revoke(&context(g, &mut zone), &token)?;
            out.say("revoked the token");
            if out.json {
                show(&zone, out);
            }
            Ok(0)
        }
    }
}

fn show_new(zone: &Zone, out: Out, secret: &TokenSecret, expires_ms: u64) -> Result<i32, Failure> {
    let token = secret.id;
    let made = zone.state().tokens.get(&token).map(json).unwrap_or_default();
    out.json(&serde_json::json!({"schema": "zoneward.token/1", "token": secret.text(), "about": made}));
    out.answer(secret.text());
    if !out.quiet && !out.json {
        // A script catches standard output, so that has the token alone.
        tell(t!(
            "It is shown only once. It expires on {}; zoneward token revoke {:.8} revokes it immediately.",
            utc_time(expires_ms),
            token.to_string()
        ));
    }
    Ok(0)
}

fn json(t: &Token) -> serde_json::Value {
    serde_json::json!({
        "id": t.id, "label": t.label, "scopes": t.scopes, "created": utc_time(t.created_ms), "expires": utc_time(t.expires_ms),
    })
}

fn show(zone: &Zone, out: Out) {
    let mut all: Vec<&Token> = zone.state().tokens.values().collect();
    all.sort_by_key(|t| (t.created_ms, t.id));
    out.json(
        &serde_json::json!({"schema": "zoneward.tokens/1", "tokens": all.iter().map(|t| json(t)).collect::<Vec<_>>()}),
    );
    for t in all {
        let scopes: Vec<&str> = t.scopes.iter().map(|s| s.name()).collect();
        let over = word(if t.expires_ms <= now_ms() { "EXPIRED" } else { "until" });
        out.answer(format!(
            "{:.8}  {} {over} {}  {}",
            t.id.to_string(),
            left(&t.label, 20),
            utc_time(t.expires_ms),
            scopes.join(" ")
        ));
    }
}
