//! `up`, `join`: running a node.

use std::io::{IsTerminal, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tracing::{error, info};
use zoneward_actors::node::join::{JoinFailed, join as join_zone};
use zoneward_actors::node::{LET_GO, resync, wipe};
use zoneward_actors::services::garage;
use zoneward_base::message::Text;
use zoneward_consensus::store::Store;
use zoneward_model::records::State;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::mirrors::MirrorKeeper;
use zoneward_ops::notifications::alerts::Notifier;
use zoneward_ops::process::ports::{self, MissedPort};
use zoneward_ops::process::release::RELEASE;
use zoneward_sectors::ids::NodeId;
use zoneward_targets::input_file;
use zoneward_transport::{InviteCode, InviteError, JoinError, LinkFailure};
use zoneward_zone::home::{StateDir, StateDirError};
use zoneward_zone::util::log::chain;

use crate::cli::{GlobalArgs, JoinArgs, UpArgs};
use crate::commands::cluster::console;
use crate::commands::daemon::serving;
use crate::commands::{home, threads};
use crate::daemon::client::{ClientError, DaemonClient};
use crate::daemon::presence::DaemonLock;
use crate::daemon::{Daemon, DaemonSettings, day, notify};
use crate::disk_full;
use crate::output::Out;
use crate::version::COMMIT;

/// Time for a stop without commands of sources. Snapshots are removed in it.
const STOP_TIME: Duration = Duration::from_secs(300);
const NO_INVITE: &str =
    "copy the complete code that zoneward node invite shows on an existing node, or scan its QR code";
/// Bytes in which a code is looked for. `node invite` prints less than a tenth of this.
const CODE_TEXT_MAX: u64 = 1 << 20;
/// How often a running daemon checks whether it should exit, ms.
const LOOK_MS: u64 = 100;

fn settings(a: &UpArgs) -> Result<DaemonSettings, Failure> {
    let listen: SocketAddr = a.listen.parse().map_err(|_| {
        Failure::new(table::BAD_ADDRESS, t!("{:?} is not a valid listen address", a.listen))
            .help("use an IP address and a port, for example 0.0.0.0:7441 or [::]:7441")
    })?;
    Ok(DaemonSettings {
        listen,
        address: a.address.clone(),
        discovery: !a.no_discovery,
        threads: a.threads.map_or_else(threads, usize::from),
    })
}

/// Announces the start to commands. A second daemon is refused here, or its error would be "address in use".
fn announce(dir: &Path) -> Result<Option<DaemonLock>, Failure> {
    // This lock comes first, so that a command that finds the state directory taken knows by whom.
    let presence = StateDir::guest(dir).state().exists().then(|| DaemonLock::take(dir));
    let pid = match StateDir::open(dir) {
        Err(StateDirError::Busy { pid, .. }) if DaemonClient::connect(dir).is_ok() => pid,
        Err(busy @ StateDirError::Busy { .. }) => return Err(busy.into()),
        Ok(_) => return Ok(presence.transpose()?),
        // The start reports any other error.
        Err(_) => return Ok(None),
    };
    let by = if pid.is_empty() { Text::default() } else { t!(", as process {pid}") };
    let end = if pid.is_empty() { t!("Ctrl-C in its terminal") } else { t!("kill {pid}") };
    Err(Failure::new(table::HOME_BUSY, t!("a daemon is already running for the zone in {}{by}", dir.display())).help(
        t!("no action is needed: zoneward status --all shows its state. To restart it, stop it first: {end}, or \
         systemctl stop zoneward"),
    ))
}

enum Ended {
    Stopped,
    Wiped {
        told: bool,
        left: Vec<PathBuf>,
    },
    /// Its state is older than it was, and the next start fetches a new one. Or `zone upgrade` has replaced it.
    Outdated {
        api: Option<SocketAddr>,
    },
    /// The state directory's disk is full. `api` is the address of the REST API.
    Full {
        api: Option<SocketAddr>,
        why: Text,
    },
}

pub fn up(g: &GlobalArgs, out: Out, a: &UpArgs) -> Result<i32, Failure> {
    let dir = home(g)?;
    let settings = settings(a)?;
    if zoneward_zone::home::is_being_wiped(&dir) {
        // The wipe was interrupted. The zone gets no report: it notices that this node is silent.
        return wiped(out, false, &wipe::finish(&dir)?);
    }
    zoneward_ops::zone::recover::refuse_while_pending(&dir)?;
    resync::replace_missing(&dir)?;
    let stop = zoneward_ops::process::interrupt::stop_and_unpark()
        .map_err(|e| Failure::new(table::ACTORS_NOT_STARTED, "cannot start the worker threads").why(Text::of(&e)))?;
    if let Some(file) = &a.config {
        crate::commands::config::start::follow(g, &dir, file)?;
    }
    // After a restart, the API listens on the same address.
    let mut place = a.api.clone();
    let mut again = None::<Instant>;
    let mut is_first = true;
    let begun = Instant::now();
    let may_wait = |since: Instant| since.elapsed() < LET_GO && !stop.load(Ordering::Relaxed);
    let is_held = |f: &Failure| f.is(table::HOME_BUSY) && DaemonClient::connect(&dir).is_err();
    loop {
        let ended = match run(&dir, &settings, place.as_deref(), a, out, &stop, is_first) {
            // It could not even begin.
            Err(f) if again.is_some() && disk_full::is_full(&dir) => {
                Ended::Full { api: place.as_deref().and_then(|p| p.parse().ok()), why: Text::of(&f) }
            }
            // A node that joins has found that it needs a snapshot. The next start fetches one.
            Err(f) if f.is(table::STATE_AWAITED) && !stop.load(Ordering::Relaxed) => {
                again = Some(Instant::now());
                std::thread::sleep(Duration::from_millis(LOOK_MS));
                continue;
            }
            // The previous run, or a command that was typed in between, may take a moment to release the state
            // directory.
            Err(f) if again.is_some_and(may_wait) || (may_wait(begun) && is_held(&f)) => {
                std::thread::sleep(Duration::from_millis(LOOK_MS));
                continue;
            }
            ended => ended?,
        };
        let api = match ended {
            Ended::Stopped => return Ok(0),
            Ended::Wiped { told, left } => return wiped(out, told, &left),
            Ended::Full { api, why } => {
                out.warn(t!(
                    "the disk that holds {} is full, so this node is paused ({why}); it resumes automatically when \
                     space is available",
                    dir.display()
                ));
                if !disk_full::wait(&dir, api, &stop) {
                    return Ok(0);
                }
                out.warn("disk space is available again: restarting the daemon");
                api
            }
            Ended::Outdated { api } => api,
        };
        is_first = false;
        place = api.map(|a| a.to_string()).or(place);
        again = Some(Instant::now());
    }
}

/// Runs the node until it ends. `first`: its start has not been announced yet.
fn run(
    dir: &Path,
    settings: &DaemonSettings,
    place: Option<&str>,
    options: &UpArgs,
    out: Out,
    stop: &AtomicBool,
    first: bool,
) -> Result<Ended, Failure> {
    let presence = announce(dir)?;
    let taken = console::TakenPorts::take(place, &options.console)?;
    let own = ports::own_is_taken(settings.listen);
    // Other nodes learn the address when this one calls them.
    let any_port = own.as_ref().map(|_| DaemonSettings {
        listen: (settings.listen.ip(), 0).into(),
        address: None,
        ..settings.clone()
    });
    let missed: Vec<MissedPort> = taken.missed.iter().cloned().chain(own).collect();
    ports::missed().clone_from(&missed);
    let daemon = match Daemon::start(dir, any_port.as_ref().unwrap_or(settings), stop) {
        Err(f) if f.is(table::NO_ZONE) && !zoneward_ops::process::state_dirs::may_mean_service(dir) => {
            return Err(f.help(
                "create a zone: zoneward init --target URL; join one: zoneward join CODE (get the code on an \
                 existing node: zoneward node invite); or recover a lost one: zoneward recover --target URL",
            ));
        }
        started => started?,
    };
    for port in &missed {
        out.warn(warning(port));
    }
    let mut api = taken.serve(&daemon, dir)?;
    let addresses = garage::GarageAddresses { listen: options.store.store_listen, api: options.store.store_api };
    // They stop in this order.
    let services = [
        daemon.supervisor.keep(MirrorKeeper {
            home: dir.to_owned(),
            day_ms: crate::daemon::day::length_ms(crate::daemon::day::OF_UPTIME_CLASSES)?,
        }),
        daemon.supervisor.keep(garage::Garage(addresses)),
        daemon.supervisor.keep(Notifier::new(&daemon.node, day::length_ms(day::OF_NOTICES)?)),
    ];
    if let Some(p) = &presence {
        p.started(notify::is_service());
    }
    notify::ready("serving its home");
    let node = &daemon.node;
    let view = node.cluster.view();
    let name = view.nodes.get(&node.id()).map_or_else(String::new, |n| n.name.clone());
    let zone = view.zone.as_ref().map_or_else(String::new, |z| z.name.clone());
    if first {
        out.json(&serde_json::json!({
            "schema": "zoneward.up/1", "node": node.id(), "name": name, "zone": zone, "address": node.cluster.address(),
            "incarnation": node.incarnation, "home": dir.to_string_lossy(), "api": api.places.local, "tls": api.places.tls,
            "console": api.places.local_url(),
        }));
    }
    let incarnation = node.incarnation;
    let repaired = node.cluster.metrics().repaired;
    info!(node = name, id = %node.id(), zone, version = RELEASE, commit = COMMIT, incarnation, "up");
    if let Some(what) = repaired {
        error!(error = %what, "damage in this node's state was found and repaired: check its disk");
    }
    out.say(t!("node {name} of zone {zone} is up; other nodes reach it at {} (UDP)", node.cluster.address()));
    if node.cluster.addresses().is_empty() {
        out.say("this node has no network connection yet; the daemon will connect as soon as one is available");
    }
    console::tell(&api, &daemon.console_auth, out);
    if view.nodes.len() == 1 {
        out.say("this is the only node: zoneward node invite adds another");
    }
    drop(view);
    while !stop.load(Ordering::Relaxed) && !node.stopping() {
        if node.cluster.has_new_store() || node.cluster.gives_up_store()? {
            return Ok(Ended::Outdated { api: api.places.local });
        }
        if let Some(why) = daemon.ended() {
            error!(error = %why, "this node can no longer take part");
            if disk_full::is_full(dir) {
                return Ok(Ended::Full { api: api.places.local, why });
            }
            return Err(
                Failure::new(table::NODE_CANNOT_TAKE_PART, "this node can no longer take part in the zone").why(why)
            );
        }
        if daemon.is_to_be_wiped() {
            drop((services, api));
            let (told, left) = daemon.wipe(dir)?;
            return Ok(Ended::Wiped { told, left });
        }
        api.follow_phones();
        notify::alive();
        if node.cluster.is_idling() && !stop.load(Ordering::Relaxed) {
            node.cluster.park_while_idling(notify::alive_every());
        } else {
            std::thread::sleep(Duration::from_millis(LOOK_MS));
        }
    }
    info!("stopping");
    notify::stopping(time_to_stop(&node.cluster.view()));
    out.say("stopping; unfinished work resumes at the next start, or on another node");
    drop((services, api));
    let is_alone = node.cluster.view().nodes.len() == 1;
    drop(daemon);
    if is_alone {
        crate::commands::settings::save(dir);
    }
    if let Some(p) = presence {
        p.stopped(is_alone);
    }
    Ok(Ended::Stopped)
}

fn warning(MissedPort { option, address, why }: &MissedPort) -> Text {
    let (code, then) = match option.as_str() {
        "listen" => (table::CLUSTER_NOT_STARTED, "this node uses another free port"),
        "tls" => (table::API_CANNOT_LISTEN, "the console is not available to other devices"),
        _ => (table::API_CANNOT_LISTEN, "the console and the API are not available on this node"),
    };
    let number = code.number;
    t!("{address} cannot be used ({why}), so {then:t} (ZW-{number}). Backups continue. Use --{option} ADDR to set \
         another address")
}

/// The longest time that a stop may take: each command after a source runs to its end.
fn time_to_stop(state: &State) -> Duration {
    let readings = state.sources.values().map(|source| &source.reading).filter(|reading| reading.after.is_some());
    STOP_TIME + readings.map(|reading| Duration::from_secs(reading.limit_s.into())).sum::<Duration>()
}

/// `up --check`: reads the zone's state from the daemon, or else from the state directory. It changes nothing.
pub fn check(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let dir = home(g)?;
    let version = RELEASE;
    let daemon = serving(g);
    let file = StateDir::guest(&dir).state();
    // An upgrade is the fix for a daemon that hangs, or that is too old to answer.
    let answer = daemon.as_ref().filter(|client| !client.hangs()).map(|client| client.state(None));
    let state = match answer.filter(|answer| !matches!(answer, Err(ClientError::Outdated))) {
        Some(answer) => answer.and_then(|state| state.ok_or(ClientError::Answer)).map_err(|e| {
            Failure::new(table::UPGRADE_CHECK_FAILED, t!("zoneward {version} cannot read the running daemon's state"))
                .why(chain(&e))
                .help("leave the daemon running, and install the same release as the daemon's or a newer one")
        })?,
        None if matches!(file.try_exists(), Ok(false)) => return Err(StateDirError::NoZone(dir).into()),
        None => Store::read_only(&file).map_err(|e| crate::daemon::resync::explain(&dir, e.into()))?,
    };
    let level = state.feature_level();
    out.json(&serde_json::json!({"schema": "zoneward.up-check/1", "version": version, "feature_level": level, "daemon": daemon.is_some()}));
    out.say(t!("zoneward {version} can read this zone (feature level {level})"));
    if state.awaits_upgrade() {
        out.warn(
            "with this release, this node runs only offline backups until the zone is upgraded. Update all nodes, \
             then run on one of them: zoneward zone upgrade",
        );
    }
    Ok(0)
}

pub(crate) fn wiped(out: Out, told: bool, left: &[PathBuf]) -> Result<i32, Failure> {
    let names: Vec<_> = left.iter().map(|path| path.to_string_lossy()).collect();
    out.json(&serde_json::json!({"schema": "zoneward.wiped/1", "told": told, "left": names}));
    out.say("this state directory was wiped: it no longer belongs to a zone");
    for path in left {
        out.say(t!("not deleted, because Zoneward did not create it: {}", path.display()));
    }
    Ok(0)
}

fn join_failed(e: JoinFailed) -> Failure {
    let why = chain(&e);
    match e {
        JoinFailed::Zone(e) => e.into(),
        JoinFailed::Join(JoinError::Refused { .. }) => {
            Failure::new(table::JOIN_REFUSED, "the zone did not allow this computer to join").why(why).help(
                "get a new code: zoneward node invite on an existing node. Keep that command running until this \
                 computer has joined",
            )
        }
        // The member answered, so the network is not to blame.
        JoinFailed::Join(JoinError::Broken { source: LinkFailure::NoJoins, .. }) => {
            Failure::new(table::JOIN_REFUSED, "the zone did not allow this computer to join").why(why).help(
                "the code was already used, has expired or was cancelled. Get a new one: zoneward node invite on an \
                 existing node",
            )
        }
        JoinFailed::Join(_) => {
            Failure::new(table::NO_MEMBER_REACHED, "no node of the zone accepted this computer").why(why).help(
                "check that zoneward up is running on the inviting node, and that the firewall allows UDP port \
                 7441. Then join again",
            )
        }
        _ => Failure::new(table::JOIN_DATA_UNUSABLE, "this computer could not join the zone")
            .why(why)
            .help("use the same release on both computers, then join with a new code: zoneward node invite"),
    }
}

/// Reads a text that holds a code. The bytes around the code need not be UTF-8.
fn code_text(from: impl Read) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    from.take(CODE_TEXT_MAX).read_to_end(&mut bytes)?;
    let bytes = zoneward_sectors::text::unmarked(&bytes).map_err(std::io::Error::other)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Asks on a terminal until a line holds a code. Without a terminal, it reads all of standard input.
fn typed_code() -> std::io::Result<String> {
    if !std::io::stdin().is_terminal() {
        return code_text(std::io::stdin());
    }
    loop {
        let text = crate::commands::question::code("invite code", |text| {
            InviteCode::find(text) == Err(InviteError::Checksum)
        })?;
        if text.is_empty() || !matches!(InviteCode::find(&text), Err(InviteError::Prefix)) {
            return Ok(text.to_string());
        }
    }
}

/// `hear` gets the words that the inviting user compares. Returns this node's new id.
pub fn join(g: &GlobalArgs, out: Out, a: &JoinArgs, hear: &dyn Fn(&str)) -> Result<NodeId, Failure> {
    let code = match (&a.code, &a.code_file) {
        (Some(code), _) => code.clone(),
        (None, Some(path)) => {
            input_file::read(path, CODE_TEXT_MAX).and_then(|bytes| code_text(&bytes[..])).map_err(|e| {
                Failure::new(table::BAD_INVITE, t!("cannot read {}", path.display())).why(Text::of(&e)).help(NO_INVITE)
            })?
        }
        (None, None) => typed_code().map_err(|e| {
            Failure::new(table::BAD_INVITE, "the code cannot be read").why(Text::of(&e)).help(NO_INVITE)
        })?,
    };
    let invite = InviteCode::find(&code)
        .map_err(|e| Failure::new(table::BAD_INVITE, "invalid invite code").why(Text::of(&e)).help(NO_INVITE))?;
    let dir = home(g)?;
    let folder = |path: &PathBuf| {
        path.canonicalize().map_err(|e| {
            Failure::new(table::BAD_PATH, t!("cannot allow backups of {}", path.display())).why(Text::of(&e))
        })
    };
    let allowed = a.allow.iter().map(folder).collect::<Result<Vec<_>, _>>()?;
    let words = std::cell::Cell::new(String::new());
    let show = |shown: String| {
        out.say(t!("this computer shows: {shown}"));
        out.say("if the inviting node asks, confirm there that it shows the same words");
        hear(&shown);
        words.set(shown);
    };
    let joined = join_zone(&dir, &invite, &allowed, show).map_err(join_failed)?;
    out.json(&serde_json::json!({
        "schema": "zoneward.join/1", "node": joined.node, "zone": joined.introduction.zone,
        "name": joined.introduction.name, "home": dir.to_string_lossy(), "words": words.take(),
    }));
    out.say(t!("this node has joined zone {}", joined.introduction.name));
    out.say("it needs no target of its own: it can use the other nodes' targets through those nodes");
    if !a.restore {
        out.say(if crate::commands::cluster::service::is_set_up(&dir) {
            "next: zoneward backup PATH"
        } else {
            "next: zoneward up"
        });
    }
    Ok(joined.node)
}
