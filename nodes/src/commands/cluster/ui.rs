//! `ui`: a link that signs a browser in to the console.

use hyper::Method;
use zoneward_http::console_auth::{Invitation, link};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::utc_time;

use crate::cli::GlobalArgs;
use crate::commands::cluster::node::client_failed;
use crate::commands::daemon;
use crate::daemon::client::ClientError;
use crate::output::Out;

pub(crate) fn invitation(g: &GlobalArgs) -> Result<Invitation, Failure> {
    let client = daemon::required(g, "the daemon serves the console")?;
    let answer = client.send(Method::POST, "/local/console", &()).map_err(client_failed)?;
    serde_json::from_slice(&answer.unwrap_or_default()).map_err(|_| client_failed(ClientError::Answer))
}

pub(crate) fn not_served(phone: bool) -> Failure {
    if phone {
        return Failure::new(table::NO_CONSOLE, "the console accepts connections only from this node")
            .why("the daemon was started without --tls, or another program was using its port")
            .help(
                "restart the daemon as zoneward up --tls 0.0.0.0:7446, or set ZONEWARD_TLS in /etc/default/zoneward",
            );
    }
    Failure::new(table::NO_CONSOLE, "the daemon is not serving the console")
        .why("it was started with --api off, or another program was using its port")
        .help("restart it with a free address: zoneward up --api 127.0.0.1:7450")
}

pub fn ui(g: &GlobalArgs, out: Out, phone: bool) -> Result<i32, Failure> {
    let Invitation { code, expires_ms, places } = invitation(g)?;
    let local = if phone { None } else { places.local_url() };
    let fingerprint = if local.is_none() { places.fingerprint } else { None };
    let url = local.or_else(|| places.tls_url()).ok_or_else(|| not_served(phone))?;
    let link = link(&url, &code);
    out.json(&serde_json::json!({
        "schema": "zoneward.ui/1", "link": link, "url": url, "code": code, "expires": utc_time(expires_ms),
        "fingerprint": fingerprint,
    }));
    if phone
        && !out.quiet
        && let Some(picture) = zoneward_http::qr::terminal(&link)
    {
        out.answer(picture);
    }
    out.say("Open this link in a browser. It works once, within 10 minutes:");
    out.answer(&link);
    out.say(t!("If you open the console at a different address, enter this code there: {code}"));
    if !out.quiet
        && let Some(fingerprint) = fingerprint
    {
        out.say("");
        out.say(
            "The browser will show a certificate warning. Continue only if the certificate has this SHA-256 \
             fingerprint:",
        );
        out.answer(fingerprint.0.map(|byte| format!("{byte:02X}")).join(" "));
    }
    Ok(0)
}
