//! The part of `up` that serves the console and the REST API, and the first link to the console.

use std::io::IsTerminal;
use std::path::Path;

use zoneward_http::api::{self, Listener, Listeners};
use zoneward_http::console_auth::certificate::Certificate;
use zoneward_http::console_auth::{ConsoleAuth, Invitation, leave_code, link};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::process::ports::MissedPort;
use zoneward_zone::util::clock::now_ms;

use crate::cli::{ConsoleArgs, GlobalArgs};
use crate::commands::cluster::ui::invitation;
use crate::daemon::Daemon;
use crate::output::Out;

/// The addresses and files of the options. They are taken before the node starts, so that a mistake costs no start.
pub struct TakenPorts {
    local: Option<Listener>,
    tls: Option<Listener>,
    given: Option<Certificate>,
    hosts: Vec<String>,
    /// The addresses that cannot be served.
    pub missed: Vec<MissedPort>,
}

fn host(name: &str) -> Result<String, Failure> {
    let plain = name.trim().to_ascii_lowercase();
    if !plain.is_empty() && plain.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)) {
        return Ok(plain);
    }
    Err(Failure::new(table::BAD_HOST_NAME, t!("{name:?} is not a valid host name"))
        .help("specify only the name, without https://, port or path, for example backup.example.org"))
}

impl TakenPorts {
    /// `place` is the address of the API.
    pub fn take(place: Option<&str>, a: &ConsoleArgs) -> Result<Self, Failure> {
        let hosts = a.host.iter().filter(|name| !name.is_empty()).map(|name| host(name)).collect::<Result<_, _>>()?;
        let (local, no_api) = api::bind(place)?;
        let (tls, no_tls) = api::bind_tls(a.tls.as_deref())?;
        let given = match (&a.tls_cert, &a.tls_key) {
            (Some(chain), Some(key)) if tls.is_some() => Some(Certificate::given(chain, key)?),
            _ => None,
        };
        Ok(Self { local, tls, given, hosts, missed: no_api.into_iter().chain(no_tls).collect() })
    }

    pub fn serve(self, daemon: &Daemon, home: &Path) -> Result<api::ApiServer, Failure> {
        let tls = match self.tls {
            Some(listener) => Some((listener, self.given.map_or_else(|| Certificate::own(home), Ok)?)),
            None => None,
        };
        api::ApiServer::start(
            Listeners { local: self.local, tls, hosts: self.hosts },
            &daemon.supervisor,
            daemon.console_auth.clone(),
            home,
            zoneward_console::mount,
        )
    }
}

/// Only a terminal gets a link that signs in: other output ends up in logs.
pub(crate) fn may_show_link(out: Out) -> bool {
    std::io::stdout().is_terminal() && !out.quiet && !out.json
}

/// A link for a new state directory, at the address that `up` will take. A service has settings of its own, so its link
/// comes from [`report_service`]. If another program has the address, there is none: that program would get the code.
pub(crate) fn link_before_up(home: &Path, out: Out) -> Option<String> {
    if !may_show_link(out) || crate::commands::cluster::service::is_set_up(home) {
        return None;
    }
    let chosen = std::env::var("ZONEWARD_API").ok();
    let address = api::bind(chosen.as_deref()).ok()?.0?.address;
    // With port 0, each start gets another one.
    let is_fixed = chosen.is_none_or(|chosen| chosen.parse() == Ok(address));
    let failed = |e: &std::io::Error| out.warn(t!("cannot create a link to the console: {e}"));
    let code = is_fixed.then(|| leave_code(home, now_ms()))?.inspect_err(failed).ok()?;
    Some(link(&format!("http://{address}/"), &code))
}

/// Shows a link to the console of a service that has just started.
pub(crate) fn report_service(g: &GlobalArgs, home: &Path, out: Out) {
    if may_show_link(out)
        && crate::daemon::client::DaemonClient::connect(home).is_ok()
        && let Ok(Invitation { code, places, .. }) = invitation(g)
        && let Some(url) = places.local_url()
    {
        out.say(t!("console: {} (this link works once, within 10 minutes)", link(&url, &code)));
    }
}

pub fn tell(server: &api::ApiServer, console_auth: &ConsoleAuth, out: Out) {
    if let Some(url) = server.places.local_url() {
        if may_show_link(out) {
            let link = link(&url, &console_auth.invite(now_ms()).code);
            out.say(t!("console: {link} (this link works once; zoneward ui creates a new one)"));
        } else {
            out.say(t!("console: {url} (zoneward ui creates a sign-in link)"));
        }
    }
    if let Some(url) = server.places.tls_url() {
        out.say(t!("console for other devices: {url} (zoneward ui --phone creates a sign-in link)"));
    }
    if let Some(address) = server.places.local {
        out.say(t!("API for programs on this node: http://{address}/api/v1 (zoneward token create)"));
    }
}
