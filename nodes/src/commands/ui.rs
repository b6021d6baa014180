//! `ui`: a link that signs a browser in to the console.

use std::net::SocketAddr;

use hyper::Method;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::units::utc_time;
use zoneward_transport::Interfaces;

use super::node::client_failed;
use crate::cli::Global;
use crate::console_auth::{Addresses, Invitation};
use crate::daemon::client::ClientError;
use crate::output::Out;

/// The console's address on this device.
pub(super) fn local_url(places: &Addresses) -> Option<String> {
    places.local.map(|address| format!("http://{address}/"))
}

/// The address of `up --tls` as other devices reach it.
pub(super) fn tls_url(places: &Addresses) -> Option<String> {
    let listens = places.tls?;
    if let Some(host) = places.hosts.first() {
        return Some(format!("https://{host}:{}/", listens.port()));
    }
    // Without a network, only this device can be meant.
    let outside = Interfaces::now().ok().and_then(|all| all.to_tell(listens.ip()).first().copied());
    let ip = outside.unwrap_or(if listens.ip().is_unspecified() { [127, 0, 0, 1].into() } else { listens.ip() });
    Some(format!("https://{}/", SocketAddr::new(ip, listens.port())))
}

pub(super) fn link(url: &str, code: &str) -> String {
    format!("{url}login?code={code}")
}

pub(super) fn invitation(g: &Global) -> Result<Invitation, Failure> {
    let client = super::daemon_for(g, "the daemon serves the console")?;
    let answer = client.send(Method::POST, "/local/console", &());
    match answer.and_then(|bytes| serde_json::from_slice(&bytes.unwrap_or_default()).map_err(|_| ClientError::Answer)) {
        Err(ClientError::NotFound) => Err(Failure::new(table::NO_CONSOLE, "the daemon serves no console")
            .why("it runs an older release")
            .help("restart it: systemctl restart zoneward, or Ctrl-C and zoneward up")),
        answer => answer.map_err(client_failed),
    }
}

fn not_served(phone: bool) -> Failure {
    if phone {
        return Failure::new(table::NO_CONSOLE, "the console listens only on this device")
            .why("it was started without --tls, or another program had its port")
            .help(
                "restart the daemon as zoneward up --tls 0.0.0.0:7446, or set ZONEWARD_TLS in /etc/default/zoneward",
            );
    }
    Failure::new(table::NO_CONSOLE, "the daemon serves no console")
        .why("it was started with --api off, or another program had its port")
        .help("restart it with a free address: zoneward up --api 127.0.0.1:7450")
}

pub fn ui(g: &Global, out: Out, phone: bool) -> Result<i32, Failure> {
    let Invitation { code, expires_ms, places } = invitation(g)?;
    let local = local_url(&places).filter(|_| !phone);
    let fingerprint = places.fingerprint.filter(|_| local.is_none());
    let url = local.or_else(|| tls_url(&places)).ok_or_else(|| not_served(phone))?;
    let link = link(&url, &code);
    out.json(&serde_json::json!({
        "schema": "zoneward.ui/1", "link": link, "url": url, "code": code, "expires": utc_time(expires_ms),
        "fingerprint": fingerprint,
    }));
    if let Some(picture) = crate::qr::terminal(&link).filter(|_| phone && !out.quiet) {
        out.answer(picture);
    }
    out.say("Open this link in a browser. It works once, within 10 minutes:");
    out.answer(&link);
    out.say(format!("If you reach the console at another address, type the code there: {code}"));
    if let Some(fingerprint) = fingerprint.filter(|_| !out.quiet) {
        out.say("");
        out.say("The browser warns of the certificate. Go on only if it shows this SHA-256 fingerprint:");
        out.answer(fingerprint.0.map(|byte| format!("{byte:02X}")).join(" "));
    }
    Ok(0)
}
