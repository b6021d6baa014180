//! `target serve`: our own target server, until Ctrl-C.

use std::net::{IpAddr, TcpListener};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::{Level, debug, enabled, error, info, warn};
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::process::machine::host_name;
use zoneward_ops::process::release::RELEASE;
use zoneward_sectors::ids::hex;
use zoneward_sectors::log_throttle::{LogThrottle, count};
use zoneward_targets::ServerUrl;
use zoneward_targets::server::{GivenCertificate, ServerEvent, ServerSettings, TargetServer, address};
use zoneward_transport::Interfaces;
use zoneward_zone::util::clock::now_ms;

use crate::cli::ServeArgs;
use crate::output::Out;
use crate::version::COMMIT;

/// How often the stop flag is checked.
const LOOK: Duration = Duration::from_millis(200);

fn told(event: &ServerEvent) -> Text {
    match event {
        ServerEvent::ClockJumped(jump) => {
            t!("the clock jumped by {} s: no lock moved", jump.by_ms / 1000)
        }
        ServerEvent::Damaged(zone, copy) => {
            t!("DAMAGED: sector {copy} of zone {zone} is not what was received; look at the disk")
        }
        ServerEvent::Mended(zone, repaired) => {
            let file = repaired.copy.map_or_else(|| zoneward_targets::MARKER_NAME.to_owned(), |copy| copy.to_string());
            t!("DAMAGED: {file} of zone {zone} was repaired from its parity; check the disk")
        }
        ServerEvent::Purged(zone, copy) => t!("sector {copy} of zone {zone} is gone: its lock ended"),
        ServerEvent::Failed(why) => t!("a chore failed and will be tried again: {why}"),
    }
}

/// Shows an event to the operator: in the log, if there is one.
fn tell(event: &ServerEvent) {
    static SAID: LogThrottle = LogThrottle::new();
    let text = told(event);
    if !enabled!(Level::ERROR) {
        return crate::output::report_unchanged(text.english());
    }
    // A chore that fails does so each minute, and locks of a thousand sectors end together. Damage is always named.
    let damaged = match event {
        ServerEvent::Damaged(_, copy) => Some(copy),
        ServerEvent::Mended(_, repaired) => repaired.copy.as_ref(),
        _ => None,
    };
    let subject = (std::mem::discriminant(event), damaged);
    let Some(more) = SAID.say(subject, &text, now_ms()).map(count) else { return debug!("{text}") };
    match event {
        ServerEvent::ClockJumped(_) | ServerEvent::Failed(_) => warn!(more, "{text}"),
        ServerEvent::Damaged(zone, copy) => error!(%zone, %copy, more, "{text}"),
        ServerEvent::Mended(zone, _) => error!(%zone, more, "{text}"),
        ServerEvent::Purged(zone, copy) => info!(%zone, %copy, more, "{text}"),
    }
}

/// An address at which others reach this host: they may not know its name. Without a network there is only the name.
fn own_host(listen: IpAddr) -> String {
    if !listen.is_unspecified() {
        return listen.to_string();
    }
    Interfaces::now().unwrap_or_default().to_report(listen).first().map_or_else(host_name, IpAddr::to_string)
}

pub fn serve(out: Out, a: &ServeArgs) -> Result<i32, Failure> {
    let failed =
        |what: Text, e: &dyn std::fmt::Display| Failure::new(table::TARGET_SERVER_FAILED, what).why(Text::of(e));
    let certificate = match (&a.certificate, &a.key) {
        (Some(certificate), Some(key)) => Some(GivenCertificate { certificate: certificate.clone(), key: key.clone() }),
        _ => None,
    };
    let settings = ServerSettings {
        lock_days: a.lock_days,
        fixed_sectors: a.fixed,
        max_class_log2: a.largest,
        price: a.price.clone(),
        certificate,
        scrub_rate: a.scrub_rate,
    };
    let listener = TcpListener::bind(a.listen.as_str());
    let in_use = listener.as_ref().is_err_and(|e| e.kind() == std::io::ErrorKind::AddrInUse);
    // A second server for the same folder reports the first server, not "address in use".
    if in_use && a.data.join("server").is_dir() {
        TargetServer::open(&a.data, settings.clone(), Box::new(|_| {}))?;
    }
    let listener = listener.map_err(|e| {
        failed(t!("cannot listen on {}", a.listen), &e).help("specify a free address and port: --listen ADDR:PORT")
    })?;
    let server = TargetServer::open(&a.data, settings, Box::new(|event| tell(&event)))?;
    let mut watch = crate::commands::health::notify::watch(out, a)?;
    let stop = zoneward_ops::process::interrupt::stop();
    let running = server.start(listener)?;
    let host = a.host.clone().unwrap_or_else(|| own_host(running.address.ip())).to_lowercase();
    let pin = server.fingerprint();
    let url = ServerUrl { host, port: running.address.port(), pin: Some(pin) };
    if let Err(e) = address::write(&a.data, &url) {
        warn!(error = %e, "the URL cannot be recorded, so target token add makes no codes until the next start");
    }
    info!(listening = %running.address, version = RELEASE, commit = COMMIT, "serves");
    out.json(&serde_json::json!({
        "schema": "zoneward.target-serve/1", "url": url.to_string(), "listening": running.address.to_string(),
        "fingerprint": hex(&pin.0),
    }));
    out.answer(url.to_string());
    out.say(t!("listening on {}; press Ctrl-C to stop", running.address));
    if a.host.is_none() {
        out.say(
            "if this address may change, or zones connect from another network, specify a permanent host name \
             with --host",
        );
    }
    let data = a.data.to_string_lossy();
    out.say(t!("to give a zone access: zoneward target token add --data {} --account NAME --code", typed(&data)));
    while !stop.load(Ordering::Relaxed) {
        watch.look(&server, &stop);
        std::thread::sleep(LOOK);
    }
    info!("stopping");
    out.say("stopping; acknowledged data is kept");
    running.stop();
    Ok(0)
}
