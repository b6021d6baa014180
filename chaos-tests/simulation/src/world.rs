//! The simulated computers: their folders, state directories and targets on a RAM disk, and one clock.
//!
//! A step runs the program's own command line, as without a daemon. So does each node in turn, on one shared state.
//! Each step is also noted as a person would type it.

mod files;
mod journals;
mod log;
mod nodes;
mod targets;
mod terminal;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use zoneward_consensus::store::Store;
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, seeded};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::home::StateDir;
use zoneward_zone::state::simulated;
use zoneward_zone::util::clock;

pub use self::files::MARKER_PREFIX;
use self::log::SharedLog;
pub use self::terminal::Terminal;
use crate::history::{Action, Cut, FIRST_NODE, NodeEvent, TIME_ZONES};

pub const PASSPHRASE: &str = "walnut ferry cobalt meadow trumpet";
/// The variables of a simulation's process.
pub const ENVIRONMENT: [(&str, &str); 2] = [("ZONEWARD_PASSPHRASE", PASSPHRASE), ("ZONEWARD_TEST_CHEAP_KEYS", "1")];
pub const MINUTE_MS: u64 = 60_000;
pub const DAY_MINUTES: u64 = 24 * 60;
/// 2080-12-20, 09:00 UTC. Files have real times, which must not be ahead of the simulated ones.
const FIRST_MINUTE: u64 = 58_365_180;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Home,
    Stopped,
    Travelling,
}

struct Node {
    id: NodeId,
    presence: Presence,
    time_zone: String,
}

/// A command that was run.
#[derive(Clone, Debug, Default)]
pub struct Typed {
    pub node: String,
    pub args: Vec<String>,
    pub code: i32,
    pub output: String,
    pub was_cut: bool,
    pub is_offline: bool,
}

impl Typed {
    /// Whether it begins with these words.
    pub fn is(&self, words: &str) -> bool {
        let words = Vec::from_iter(words.split(' '));
        self.args.get(..words.len()).is_some_and(|first| first == words)
    }

    pub fn has(&self, option: &str) -> bool {
        self.args.iter().any(|arg| arg == option)
    }

    /// The checkpoint that it names first.
    pub fn number(&self) -> Option<u64> {
        self.args.get(1)?.parse().ok()
    }
}

/// What became of a step.
pub enum Outcome {
    /// It does not apply, as a command on a node that is off.
    Skipped,
    Done,
    Typed(Typed),
    /// A node has recorded recovery points. Each is a source with its time.
    Recorded(Vec<(zoneward_sectors::ids::SourceId, u64)>),
}

pub struct World {
    pub root: PathBuf,
    /// Each step has a minute of its own, so a version's time tells which step has read it.
    pub minute: u64,
    /// The steps so far, as lines for a shell.
    pub script: Vec<String>,
    /// What each command has printed, by its line in the script.
    pub outputs: BTreeMap<usize, String>,
    pub used_time_zones: BTreeSet<String>,
    pub destroyed_targets: BTreeSet<String>,
    pub owner: Arc<OwnerKeys>,
    nodes: BTreeMap<String, Node>,
    log: Arc<SharedLog>,
    terminal: Terminal,
    last_marker: u32,
}

impl World {
    /// Creates the zone. A process can have only one world.
    pub fn new(root: &Path, mut terminal: Terminal, init_options: &[String]) -> Result<Self> {
        let log = Arc::new(SharedLog::default());
        ensure!(simulated::install(log.clone()), "this process has a world already");
        seeded::begin();
        clock::simulated::set(FIRST_MINUTE * MINUTE_MS, TimeZone::UTC);
        fs::create_dir_all(root.join("targets"))?;
        let home = root.join("state").join(FIRST_NODE);
        let first_target = root.join("targets/a").display().to_string();
        let mut args = Vec::from(["init", "--node-name", FIRST_NODE, "--target", &first_target].map(str::to_owned));
        args.extend_from_slice(init_options);
        let (code, output) = terminal.run(&home, &args)?;
        ensure!(code == 0, "init has failed: {output}");
        fs::write(root.join("words"), words_of(&fs::read_to_string(home.join("recovery-kit.html"))?))?;
        let key_file = OwnerKeyFile::from_bytes(&fs::read(StateDir::guest(&home).owner_key())?)?;
        let mut world = Self {
            root: root.to_owned(),
            minute: FIRST_MINUTE,
            script: terminal::PREAMBLE.map(str::to_owned).into(),
            outputs: BTreeMap::new(),
            used_time_zones: [TIME_ZONES[0].to_owned()].into(),
            destroyed_targets: BTreeSet::new(),
            owner: Arc::new(key_file.open_with_passphrase(PASSPHRASE)?),
            nodes: BTreeMap::new(),
            log,
            terminal,
            last_marker: 0,
        };
        world.script.push(world.line(FIRST_NODE, &args));
        world.take_over_state()?;
        world.command(
            FIRST_NODE,
            &["target", "set", "first", "--name", "a", "--domain", "site/a"].map(str::to_owned),
            None,
        )?;
        Ok(world)
    }

    /// Moves the state that `init` or `recover` has stored into the shared log.
    fn take_over_state(&mut self) -> Result<()> {
        let home = self.home(FIRST_NODE);
        let identity = Zone::read_only_without_targets(&home)?.identity().clone();
        let node = Node { id: identity.node(), presence: Presence::Home, time_zone: TIME_ZONES[0].to_owned() };
        self.nodes = [(FIRST_NODE.to_owned(), node)].into();
        self.log.begin(stored_state(&home)?, &home, identity);
        Ok(())
    }

    pub fn state(&self) -> Arc<State> {
        self.log.state()
    }

    /// The state as a node knows it.
    pub fn state_on(&self, node: &str) -> Arc<State> {
        self.node_id(node).map_or_else(|| self.state(), |id| self.log.view_of(id))
    }

    /// The kinds of all log commands so far.
    pub fn command_kinds(&self) -> BTreeSet<&'static str> {
        self.log.kinds()
    }

    pub fn home(&self, node: &str) -> PathBuf {
        self.root.join("state").join(node)
    }

    pub fn node_id(&self, node: &str) -> Option<NodeId> {
        Some(self.nodes.get(node)?.id)
    }

    pub fn node_names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    pub fn now_ms(&self) -> u64 {
        self.minute * MINUTE_MS
    }

    /// Begins the next step.
    pub fn tick(&mut self) -> Result<()> {
        self.minute += 1;
        self.set_clock(FIRST_NODE)
    }

    /// Sets the clock to the step's minute, in a node's time zone. It never goes back.
    fn set_clock(&self, node: &str) -> Result<()> {
        let zone = self.nodes.get(node).map_or(TIME_ZONES[0], |node| &node.time_zone);
        clock::simulated::set(self.now_ms().max(clock::now_ms()), TimeZone::get(zone)?);
        Ok(())
    }

    pub fn perform(&mut self, action: &Action) -> Result<Outcome> {
        match action {
            Action::Edit(edit) => self.edit(edit),
            Action::Wait { hours } => self.wait(*hours),
            Action::Command { node, args, cut } => match self.resolve(node, args) {
                Some(args) => self.command(node, &args, *cut),
                None => Ok(Outcome::Skipped),
            },
            Action::Node(node, NodeEvent::Record) => self.record(node),
            Action::Node(node, event) => self.node_event(node, event),
            Action::Target(target, event) => self.target_event(target, event),
            Action::Swap => self.swap(),
        }
    }

    fn wait(&mut self, hours: u64) -> Result<Outcome> {
        let end = self.minute + hours * 60;
        while self.minute < end {
            // No node's trusted time may be more than a day ahead of the others'.
            self.minute = end.min(self.minute + DAY_MINUTES / 2);
            self.set_clock(FIRST_NODE)?;
            self.report_time()?;
        }
        self.script.push(format!("# {hours} hours pass. It is {:.0}.", timestamp(self.now_ms())?));
        Ok(Outcome::Done)
    }

    /// Replaces the placeholders in a command's arguments. `None` if one stands for nothing.
    fn resolve(&self, node: &str, args: &[String]) -> Option<Vec<String>> {
        let state = self.state_on(node);
        let id = self.node_id(node)?;
        let nth_checkpoint = |nth: &str, is_forgotten: bool| {
            let mut all = state.complete();
            all.retain(|checkpoint| match is_forgotten {
                true => checkpoint.forgotten.is_some() || checkpoint.tasks.iter().any(|task| task.forgotten.is_some()),
                false => checkpoint.forgotten.is_none(),
            });
            Some(all.get(nth.parse::<usize>().ok()?.checked_rem(all.len())?)?.seq.to_string())
        };
        let mut resolved = Vec::new();
        for arg in args {
            match arg.split_at_checked(1)? {
                // Without a path, a node that has no daemon would report that it cannot ask the others.
                ("@", "@") if state.nodes.len() > 1 => {
                    let own = state.sources.values().filter(|source| source.is_on(id) && source.taken_ms.is_none());
                    let paths = BTreeSet::from_iter(own.map(|source| String::from_utf8_lossy(&source.path)));
                    resolved.extend(paths.into_iter().map(String::from));
                }
                ("@", "@") => {}
                ("@", path) => resolved.push(self.root.join(path).display().to_string()),
                ("#", nth) => resolved.push(nth_checkpoint(nth, false)?),
                ("!", nth) => resolved.push(nth_checkpoint(nth, true)?),
                _ => resolved.push(arg.clone()),
            }
        }
        if let [first, second, _, folder, ..] = &mut resolved[..]
            && [&**first, &**second] == ["source", "import"]
        {
            let taken = timestamp(self.now_ms() - 400 * DAY_MINUTES * MINUTE_MS).ok()?;
            *folder = format!("{folder}@{taken}");
        }
        Some(resolved)
    }

    fn command(&mut self, node: &str, args: &[String], cut: Option<Cut>) -> Result<Outcome> {
        self.set_clock(node)?;
        match self.nodes.get(node).map(|node| node.presence) {
            Some(Presence::Home) => {}
            Some(Presence::Travelling) => return self.offline_backup(node, args),
            _ => return Ok(Outcome::Skipped),
        }
        self.log.begin_command(cut);
        let (code, output) = self.terminal.run(&self.home(node), args)?;
        let cut_at = self.log.end_command();
        let mut line = self.line(node, args);
        match &cut_at {
            Some(place) => line += &format!("    # killed {place}"),
            None if code != 0 => line += &format!("    # exits with {code}"),
            None => {}
        }
        self.outputs.insert(self.script.len(), self.shown(&output));
        self.script.push(line);
        let was_cut = cut_at.is_some();
        Ok(Outcome::Typed(Typed {
            node: node.to_owned(),
            args: args.to_vec(),
            code,
            output,
            was_cut,
            is_offline: false,
        }))
    }

    /// Runs a command for the oracle, in the state directory of this name. It is no part of the history.
    pub fn inspect(&mut self, home: &str, args: &[&str]) -> Result<Typed> {
        let args = Vec::from_iter(args.iter().map(|arg| (*arg).to_owned()));
        let (code, output) = self.terminal.run(&self.home(home), &args)?;
        Ok(Typed { node: home.to_owned(), args, code, output, ..Typed::default() })
    }

    /// A command as a line for a shell.
    pub fn line(&self, node: &str, args: &[String]) -> String {
        let mut words = Vec::new();
        if let Some(node) = self.nodes.get(node)
            && node.time_zone != TIME_ZONES[0]
        {
            words.push(format!("TZ={}", node.time_zone));
        }
        words.push("zoneward".to_owned());
        if node != FIRST_NODE {
            words.push(format!("--home state/{node}"));
        }
        words.extend(args.iter().map(|arg| if arg.contains('*') { format!("'{arg}'") } else { arg.clone() }));
        self.shown(&words.join(" "))
    }

    /// A text with the variable of the script in place of this run's folder.
    pub fn shown(&self, text: &str) -> String {
        text.replace(&self.root.display().to_string(), "$D")
    }
}

/// The state in a state directory's own store.
pub fn stored_state(home: &Path) -> Result<State> {
    Store::read_only(&StateDir::guest(home).state()).context("reading a stored state")
}

pub fn timestamp(ms: u64) -> Result<Timestamp> {
    Ok(Timestamp::from_millisecond(ms.try_into()?)?)
}

fn words_of(kit: &str) -> String {
    let word = |item: &str| Some(item.split_once("</span>")?.1.split_once("</li>")?.0.to_owned());
    Vec::from_iter(kit.split("<li><span>").skip(1).take(24).filter_map(word)).join(" ")
}
