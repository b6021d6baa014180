//! The commands. Each opens the zone, calls the steps and prints the result.

pub(crate) mod access;
mod assistant;
mod backup;
pub(crate) mod cluster;
mod config;
mod daemon;
mod dfs;
mod driver;
pub(crate) mod health;
pub(crate) mod help;
mod init;
mod mirror;
mod pause;
mod question;
pub(crate) mod reading;
mod schedule;
mod settings;
mod source;
pub(crate) mod storage;
mod tidy;
pub(crate) mod trial;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::CommandFactory;
use zoneward_actors::node::known_zone::KnownZone;
use zoneward_base::message::Text;
use zoneward_consensus::store::StoreError;
use zoneward_model::records::State;
use zoneward_ops::access::kit::file::PendingKitOutcome;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::process::machine::threads;
use zoneward_ops::process::state_dirs::{holds_zone, may_mean_service};
use zoneward_ops::{OpContext, OpOutcome};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDirError, files};

use crate::cli::{CheckArgs, Cli, CliCommand, GlobalArgs, KeyCommand, RecoverArgs, TargetCommand};
use crate::daemon::client::{ClientError, DaemonClient};
use crate::daemon::presence::is_expected;
use crate::daemon::resync;
use crate::output::Out;

/// The state directory: flag, environment, or the usual one.
pub(crate) fn home(g: &GlobalArgs) -> Result<PathBuf, Failure> {
    let none = || {
        Failure::new(table::NO_HOME, "cannot determine your home directory")
            .help("pass --home DIR or set ZONEWARD_HOME")
    };
    g.home.clone().or_else(|| zoneward_ops::process::state_dirs::CallingUser::this().home()).ok_or_else(none)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZoneUse {
    /// It may change the zone, and so needs the state directory.
    Change,
    /// It only reads, or restores. That works in a state directory that cannot be locked or written.
    Read,
    /// It is `status`. That works beside another command, but must not hide a state directory that cannot be written.
    Report,
}

/// Opens the zone for a command that may change it.
pub(crate) fn open(g: &GlobalArgs) -> Result<Zone, Failure> {
    open_for(g, ZoneUse::Change)
}

/// Opens the zone: through the state directory's daemon if one runs, otherwise directly.
pub(crate) fn open_for(g: &GlobalArgs, purpose: ZoneUse) -> Result<Zone, Failure> {
    let zone = open_home(g, purpose)?;
    // A killed drill leaves plaintext.
    zoneward_sources::kinds::shared::scratch::Scratch::sweep(zone.node());
    with_owner(g, if purpose == ZoneUse::Read { zone.with_offline_backups()? } else { zone })
}

/// How long such a command waits for another one that took the state directory when the daemon did not come.
const TURN: Duration = Duration::from_secs(30);

/// Whether the state directory exists but cannot be locked or written. Reading it is still possible.
fn is_in_the_way(e: &ZoneError) -> bool {
    match e {
        ZoneError::Home(e) => matches!(e, StateDirError::Busy { .. } | StateDirError::Io { .. }),
        ZoneError::Store(e) => matches!(e, StoreError::Busy | StoreError::Open { .. } | StoreError::Write(_)),
        _ => false,
    }
}

fn open_home(g: &GlobalArgs, purpose: ZoneUse) -> Result<Zone, Failure> {
    let dir = home(g)?;
    let mut since = None;
    let mut waits_its_turn = || {
        let begin = || {
            g.out().warn(t!("another command is using this state directory; waiting up to {} s", TURN.as_secs()));
            Instant::now()
        };
        purpose == ZoneUse::Change
            && daemon::AWAITED.load(Ordering::Relaxed)
            && since.get_or_insert_with(begin).elapsed() < TURN
    };
    let opened = loop {
        let daemon = daemon::find(g, &dir);
        if let Ok(client) = &daemon {
            let (home, authority) = client.authority().map_err(crate::commands::cluster::node::client_failed)?;
            return Ok(Zone::with_authority(home, authority)?);
        }
        match (Zone::open(&dir), daemon) {
            // A daemon has taken the state directory since the check above.
            (Err(ZoneError::Home(StateDirError::Busy { .. })), Err(ClientError::NoDaemon(_))) if is_expected(&dir) => {}
            (Err(ZoneError::Home(StateDirError::Busy { .. })), Err(ClientError::NoDaemon(_))) if waits_its_turn() => {
                crate::daemon::restart_wait::blink().map_err(ZoneError::from)?;
            }
            (_, Err(ClientError::Interrupted)) => return Err(ZoneError::Interrupted.into()),
            (opened, _) => break opened,
        }
    };
    if purpose == ZoneUse::Report {
        resync::refuse_while_noted(&dir)?;
    }
    match opened {
        Err(ZoneError::Unfinished) if files::INTRODUCTION.path(&dir).exists() && KnownZone::kept(&dir).is_none() => {
            Err(Failure::new(
                table::ZONE_UNFINISHED,
                "this node has joined a zone, but has not received the zone's state yet",
            )
            .help("start the daemon to fetch the zone's state: zoneward up"))
        }
        Err(e) if purpose == ZoneUse::Read && is_in_the_way(&e) => {
            Zone::read_only(&dir).map_err(|_| resync::explain(&dir, e))
        }
        Err(e @ ZoneError::Home(StateDirError::Busy { .. })) if purpose == ZoneUse::Report => {
            let busy = Text::of(&e);
            Ok(Zone::read_only(&dir).inspect(|_| g.out().warn(busy)).map_err(|_| e)?)
        }
        opened => {
            let zone = opened.map_err(|e| resync::explain(&dir, e))?;
            // A key change may have been interrupted. A problem with the kit's disk must not stop the zone's work.
            let said = match zoneward_ops::access::kit::file::settle(&zone.home, true) {
                Ok(None) => None,
                Ok(Some(PendingKitOutcome::InPlace)) => Some(t!(
                    "a key change was interrupted after it took effect: the new recovery kit has replaced the old \
                     one. The old kit is in the same folder, with a name that ends in .old"
                )),
                Ok(Some(PendingKitOutcome::Dropped)) => {
                    Some(t!("a key change was interrupted before it took effect: the keys and the recovery kit are \
                         unchanged"))
                }
                Err(e) => Some(t!("{}, so a key change is still pending: {}", e.what, e.why.unwrap_or_default())),
            };
            if let Some(s) = said {
                g.out().warn(s);
            }
            Ok(zone)
        }
    }
}

/// Gives the zone the owner's keys if `--with-owner-key` is set.
fn with_owner(g: &GlobalArgs, mut zone: Zone) -> Result<Zone, Failure> {
    if g.with_owner_key {
        let unlocked = crate::commands::access::keys::unlock(g, &zone)?;
        zone.use_owner_keys(unlocked.keys);
    }
    Ok(zone)
}

pub(crate) fn context<'a>(g: &'a GlobalArgs, zone: &'a mut Zone) -> OpContext<'a> {
    OpContext::of_zone(zone, || Some(daemon::status_if_answered(g)?.reports.into()))
}

/// Runs an operation, prints its warnings, and returns its value.
pub(crate) fn operate<T>(
    g: &GlobalArgs,
    zone: &mut Zone,
    operation: impl FnOnce(&OpContext) -> Result<OpOutcome<T>, Failure>,
) -> Result<T, Failure> {
    let OpOutcome { value, warnings } = operation(&context(g, zone))?;
    if zone.rehearsal().is_none() {
        for warning in &warnings {
            g.out().warn(warning);
        }
    }
    Ok(value)
}

/// A node by its name, id, or id prefix.
pub(crate) fn node_by_name(state: &State, text: &str) -> Result<NodeId, Failure> {
    if let Some(n) = state.nodes.values().find(|n| n.name == text) {
        return Ok(n.id);
    }
    let mut fits = state.nodes.keys().filter(|id| text.len() >= 4 && id.to_string().starts_with(&text.to_lowercase()));
    match (fits.next(), fits.next()) {
        (Some(id), None) => Ok(*id),
        _ => Err(Failure::new(table::NO_SUCH_NODE, t!("there is no node named {text:?}"))
            .help("zoneward node ls lists them")),
    }
}

/// Runs a command, and returns the exit code.
pub fn run(cli: Cli) -> Result<i32, Failure> {
    let changed = if settings::may_change(&cli.command) { home(&cli.global).ok() } else { None };
    let repairer = crate::commands::health::damage::may_rewrite(&cli.command).then(|| cli.global.clone());
    let teller = settings::may_be_told(&cli.command).then(|| cli.global.clone());
    let done = dispatch(cli);
    if let Some(global) = &repairer {
        crate::commands::health::damage::rewrite_repaired(global);
    }
    let code = done?;
    if let Some(g) = &teller {
        crate::commands::health::notify::after_change(g);
    }
    if let Some(dir) = changed.filter(|dir| DaemonClient::connect(dir).is_err() && !is_expected(dir)) {
        settings::save(&dir);
    }
    Ok(code)
}

fn dispatch(cli: Cli) -> Result<i32, Failure> {
    let g = &cli.global;
    let out = cli.global.out();
    crate::commands::cluster::majority::before(g, &cli.command)?;
    crate::commands::cluster::majority::adopt_for(g, &cli.command)?;
    if matches!(
        cli.command,
        CliCommand::Init(_) | CliCommand::Join(_) | CliCommand::Recover(RecoverArgs { kept: false, .. })
    ) {
        warn_of_own_home(g);
    }
    let reads_long =
        matches!(cli.command, CliCommand::Restore(_) | CliCommand::Undo(_) | CliCommand::Check(_) | CliCommand::Cat(_));
    let _reader = if reads_long { zoneward_backup::repack::readers::ReaderLock::in_home(&home(g)?) } else { None };
    match cli.command {
        CliCommand::Init(a) => init::init(g, out, &a),
        CliCommand::Backup(a) => {
            let done = backup::backup(g, out, &a);
            crate::commands::health::notify::after_backup(g, out, &a, done.as_ref().err());
            done.inspect_err(|f| crate::commands::access::seal::report_failure(g, out, f))
        }
        CliCommand::Checkpoints(a) => crate::commands::reading::browse::checkpoints(g, out, &a),
        CliCommand::Ls(a) => crate::commands::reading::browse::ls(g, out, &a),
        CliCommand::Find(a) => crate::commands::reading::browse::find(g, out, &a),
        CliCommand::Versions(a) => crate::commands::reading::browse::versions(g, out, &a),
        CliCommand::Stats { path } => crate::commands::reading::browse::stats(g, out, path.as_deref()),
        CliCommand::Diff(a) => crate::commands::reading::browse::diff(g, out, &a),
        CliCommand::Cat(a) => crate::commands::reading::browse::cat(g, &a),
        CliCommand::Restore(a) => crate::commands::reading::restore::restore(g, out, &a),
        CliCommand::Rollback(a) => crate::commands::reading::rollback::rollback(g, out, &a),
        CliCommand::Undo(a) => crate::commands::reading::undo::undo(g, out, &a),
        CliCommand::Mount(a) => crate::commands::reading::mount::mount(g, out, &a),
        CliCommand::Start(a) => crate::commands::reading::workloads::start(g, out, &a),
        CliCommand::Recover(a) => crate::commands::reading::recover::recover(g, out, &a),
        CliCommand::Check(CheckArgs { drill: Some(named), .. }) => {
            crate::commands::reading::workloads::drill(g, out, &named)
        }
        CliCommand::Check(a) => crate::commands::health::check::check(g, out, &a),
        CliCommand::Forget(a) => crate::commands::storage::forget::forget(g, out, &a),
        CliCommand::Undelete(a) => crate::commands::storage::forget::undelete(g, out, &a),
        CliCommand::Retention(c) => crate::commands::storage::forget::retention(g, out, c),
        CliCommand::Prune(a) => crate::commands::storage::prune::prune(g, out, &a),
        CliCommand::Erase(a) => crate::commands::storage::erase::erase(g, out, &a),
        CliCommand::Tag(a) => crate::commands::storage::forget::tag(g, out, &a),
        CliCommand::Status { all, without } if without.is_empty() => {
            crate::commands::health::status::status(g, out, all)
        }
        CliCommand::Status { without, .. } => crate::commands::health::status::without(g, out, &without),
        CliCommand::Top => crate::commands::health::status::top(g, out),
        CliCommand::Doctor { bundle } => crate::commands::health::doctor::doctor(g, out, bundle.as_deref()),
        CliCommand::Tidy => tidy::tidy(g),
        CliCommand::Notify(c) => crate::commands::health::notify::notify(g, out, c),
        CliCommand::Up(a) if a.check => crate::commands::cluster::up::check(g, out),
        CliCommand::Up(a) => crate::commands::cluster::up::up(g, out, &a)
            .inspect_err(|f| crate::commands::access::seal::report_failure(g, out, f)),
        CliCommand::Ui { phone } => crate::commands::cluster::ui::ui(g, out, phone),
        CliCommand::Assistant { listen } => assistant::assistant(g, out, &listen),
        CliCommand::Join(a) => {
            crate::commands::cluster::up::join(g, out, &a, &|_| ())?;
            let code = begin(g, out, 0)?;
            if a.restore && code == 0 {
                crate::commands::reading::recover::pending::after_join(g, out)
            } else {
                Ok(code)
            }
        }
        CliCommand::Zone(c) => crate::commands::cluster::quorum::zone(g, out, c),
        CliCommand::Node(c) => crate::commands::cluster::node::node(g, out, c),
        CliCommand::Sector(c) => crate::commands::storage::sector::sector(g, out, c),
        CliCommand::Source(c) => source::source(g, out, c),
        CliCommand::Mirror(c) => mirror::mirror(g, out, c),
        CliCommand::Store(c) => crate::commands::storage::store::store(g, out, c),
        CliCommand::Dfs(c) => dfs::dfs(g, out, c),
        CliCommand::Target(TargetCommand::Serve(a)) => crate::commands::storage::target::serve::serve(out, &a),
        CliCommand::Target(TargetCommand::Token(c)) => crate::commands::storage::target::token::token(out, c),
        CliCommand::Target(c) => crate::commands::storage::target::target(g, out, c),
        CliCommand::Pause { time } => pause::pause(g, out, time),
        CliCommand::Resume => pause::resume(g, out),
        CliCommand::Config(c) => config::config(g, out, c),
        CliCommand::Schedule(c) => schedule::schedule(g, out, c),
        CliCommand::Key(KeyCommand::Seal) => {
            crate::commands::cluster::service::start(g, out, crate::commands::access::seal::seal(g, out)?)
        }
        CliCommand::Key(KeyCommand::Unseal) => {
            crate::commands::cluster::service::start(g, out, crate::commands::access::seal::unseal(g, out)?)
        }
        CliCommand::Key(c) => crate::commands::access::keys::key(g, out, c),
        CliCommand::User(c) => crate::commands::access::user::user(g, out, c),
        CliCommand::Token(c) => crate::commands::access::token::token(g, out, c),
        CliCommand::Try(a) => trial::trial(g, out, &a),
        CliCommand::Explain { number } => {
            crate::commands::help::explain::explain(out, zoneward_ops::i18n::Lang::chosen(g.lang), number.as_deref())
        }
        CliCommand::Help { command } => Ok(crate::commands::help::usage::help(g, &command)),
        CliCommand::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "zoneward", &mut script);
            let script = String::from_utf8_lossy(&script);
            out.json(
                &serde_json::json!({"schema": "zoneward.completions/1", "shell": shell.to_string(), "script": script}),
            );
            out.answer(script.trim_end());
            Ok(0)
        }
        CliCommand::Man { dir } => crate::commands::help::man::man(out, dir.as_deref()),
    }
}

/// Follows a command that has put a zone into the state directory.
fn begin(g: &GlobalArgs, out: Out, code: i32) -> Result<i32, Failure> {
    crate::commands::access::seal::offer(g, out);
    crate::commands::cluster::service::start(g, out, code)
}

fn warn_of_own_home(g: &GlobalArgs) {
    if home(g).is_ok_and(|dir| holds_zone(&dir) == Some(false) && may_mean_service(&dir)) {
        g.out().warn(
            "this creates a state directory for your user, which this node's service does not use. To use \
             the service's state directory, run the command with sudo",
        );
    }
}
