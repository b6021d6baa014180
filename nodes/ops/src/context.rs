//! The context of an operation: the zone's authority, the state directory, the nodes' reports, and the caller.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_actors::node::{NodeReport, RunningNode};
use zoneward_actors::roles::scheduler::backup_queue::{self, ProposalResults};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::{AwaitedWork, WorkRequest};
use zoneward_model::records::State;
use zoneward_sectors::ids::{Digest, NodeId, TargetId};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::StateDirError;
use zoneward_zone::home::allowlist::Consent;
use zoneward_zone::state::dry_run::DryRunDepth;
use zoneward_zone::{Authority, Zone};

use crate::errors::{Failure, table};

pub type NodeReports = Arc<BTreeMap<NodeId, NodeReport>>;

/// Who requests a change. A token's scopes apply to the whole zone, but a node's files and network are open only to
/// callers that were authorized on that node.
#[derive(Clone, Copy, Debug)]
pub enum Caller {
    /// A command that was run on this node.
    Typed,
    /// A browser that is signed in to this node's console.
    Browser,
    /// A token by its hash; `None` if it was revoked meanwhile.
    Token(Option<Digest>),
}

impl Caller {
    /// Whether a source that the caller names counts as entered on this node.
    pub fn is_of_this_device(self, consent: Consent<'_>) -> Result<bool, StateDirError> {
        match self {
            Self::Typed | Self::Browser => Ok(true),
            Self::Token(hash) => hash.map_or(Ok(false), |hash| consent.is_own_token(hash)),
        }
    }
}

/// The result of an operation, and the warnings for the caller.
#[derive(Debug)]
pub struct OpOutcome<T> {
    pub value: T,
    pub warnings: Vec<Text>,
}

impl<T> OpOutcome<T> {
    pub fn new(value: T) -> Self {
        Self::with_warnings(value, Vec::new())
    }

    pub fn with_warnings(value: T, warnings: Vec<Text>) -> Self {
        Self { value, warnings }
    }
}

/// Access to the zone's authority.
enum Access<'a> {
    /// A command's handle: on the state directory's own store, or on the daemon that serves the state directory.
    Zone(RefCell<&'a mut Zone>),
    /// The running node itself. It may be a witness, which has no handle.
    Node(&'a Arc<RunningNode>),
}

pub struct OpContext<'a> {
    pub caller: Caller,
    access: Access<'a>,
    me: NodeId,
    home: PathBuf,
    reports: Box<dyn Fn() -> Option<NodeReports> + 'a>,
}

impl<'a> OpContext<'a> {
    /// The context of a CLI command. `reports` asks the state directory's daemon, and returns `None` if there is none.
    pub fn of_zone(zone: &'a mut Zone, reports: impl Fn() -> Option<NodeReports> + 'a) -> Self {
        let me = zone.node();
        let home = zone.home.dir().to_owned();
        Self { caller: Caller::Typed, access: Access::Zone(RefCell::new(zone)), me, home, reports: Box::new(reports) }
    }

    pub fn of_node(
        node: &'a Arc<RunningNode>,
        home: &Path,
        caller: Caller,
        reports: impl Fn() -> NodeReports + 'a,
    ) -> Self {
        let reports = Box::new(move || Some(reports()));
        Self { caller, access: Access::Node(node), me: node.id(), home: home.to_owned(), reports }
    }

    /// Refuses a token that was not created on this node with `--setup`.
    pub fn require_setup(&self) -> Result<(), Failure> {
        match self.caller {
            Caller::Typed | Caller::Browser => Ok(()),
            Caller::Token(Some(hash))
                if zoneward_sources::consent::allowed::is_allowed_for_setup(&self.home, hash)? =>
            {
                Ok(())
            }
            Caller::Token(_) => Err(Failure::new(
                table::SETUP_TOKEN_NEEDED,
                "the token is not allowed to set up this node",
            )
            .why("a scope alone does not let a token access a node's folders or connect the node to a new server")
            .help("on this node: zoneward token create --setup, with the scope that the request needs")),
        }
    }

    pub fn me(&self) -> NodeId {
        self.me
    }

    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Whether daemons do the zone's work. If not, the command itself has to.
    pub fn has_workers(&self) -> bool {
        match &self.access {
            Access::Zone(zone) => zone.borrow().has_workers(),
            Access::Node(node) => node.has_workers(),
        }
    }

    /// The state that is known here. A command knows it as of its last change or refresh.
    pub fn state(&self) -> Arc<State> {
        match &self.access {
            Access::Zone(zone) => zone.borrow().shared_state(),
            Access::Node(node) => node.view(),
        }
    }

    /// Like [`Self::state`], but a command first asks its daemon for a newer one.
    pub fn newest_state(&self) -> Arc<State> {
        if let Access::Zone(zone) = &self.access {
            zone.borrow_mut().refresh();
        }
        self.state()
    }

    /// A state that includes every command committed so far.
    pub fn confirmed_state(&self) -> Result<Arc<State>, Failure> {
        Ok(match &self.access {
            Access::Zone(zone) => zone.borrow_mut().confirm()?,
            Access::Node(node) => node.confirmed_view()?,
        })
    }

    /// Whether the zone ignores a node permanently, although its state still lists it.
    pub fn has_given_up(&self, node: NodeId) -> Result<bool, Failure> {
        let members = match &self.access {
            Access::Zone(zone) => zone.borrow().members()?,
            Access::Node(own) => own.members()?,
        };
        Ok(members.is_some_and(|members| !members.contains_key(&node)))
    }

    /// Asks the nodes for their reports. A node that is off takes a second. `None`: no daemon runs here.
    pub fn reports(&self) -> Option<NodeReports> {
        (self.reports)()
    }

    /// Set if the state is a copy that will be dropped. Nothing else may be changed then.
    pub fn rehearsal(&self) -> Option<DryRunDepth> {
        match &self.access {
            Access::Zone(zone) => zone.borrow().rehearsal(),
            Access::Node(_) => None,
        }
    }

    pub fn is_rehearsal(&self) -> bool {
        self.rehearsal().is_some()
    }

    /// The paths that this node lets the zone back up; `None` on a witness, and in a dry run.
    pub fn consent<'s>(&'s self, state: &'s State) -> Option<Consent<'s>> {
        let is_witness = matches!(self.access, Access::Node(node) if node.parts.is_none());
        (!is_witness && !self.is_rehearsal()).then_some(Consent { home: &self.home, state, me: self.me })
    }

    /// Whether this node can use the target now, without the help of another one.
    pub fn reaches(&self, target: TargetId) -> bool {
        match &self.access {
            Access::Zone(zone) => !zone.borrow().unavailable_targets().any(|u| u.target == target),
            Access::Node(node) => node.reaches(target),
        }
    }

    /// Commits a command, and returns a state that includes it. Only a CLI command records this node's consent to it.
    pub fn propose(&self, command: Command) -> Result<Arc<State>, Failure> {
        match &self.access {
            Access::Zone(zone) => zone.borrow_mut().propose(command)?,
            Access::Node(node) => return Ok(node.request(command)?),
        }
        Ok(self.state())
    }

    /// Like [`Self::propose`], for a record that must still have the settings `seen`. The zone compares when it applies
    /// the change, so only one of two racing clients wins.
    pub fn propose_if(&self, seen: Option<Digest>, command: Command) -> Result<Arc<State>, Failure> {
        self.propose(match seen {
            Some(seen) => Command::IfSeen { seen, command: Box::new(command) },
            None => command,
        })
    }

    /// Proposes commands by [`backup_queue::propose_all`].
    pub fn propose_all(&self, commands: Vec<Command>) -> Result<ProposalResults, Failure> {
        Ok(match &self.access {
            Access::Zone(zone) => backup_queue::propose_all(commands, |command| zone.borrow_mut().propose(command))?,
            Access::Node(node) => {
                for command in &commands {
                    node.ask_for_work_of(command);
                }
                node.with_majority(|node| backup_queue::propose_all(commands, |c| node.propose(c)))?
            }
        })
    }

    /// Informs the daemons that a user has waited for this work since that revision, so that they do not defer it.
    pub fn ask_for(&self, wanted: AwaitedWork, revision: u64) -> Result<(), Failure> {
        let request = WorkRequest { wanted, on: self.me, revision };
        match &self.access {
            Access::Zone(zone) => zone.borrow().ask_for(request)?,
            Access::Node(node) => node.ask_for(request)?,
        }
        Ok(())
    }

    /// Runs work that reads the zone's keys or targets, and changes no state. It needs no quorum.
    pub fn read_zone<T>(&self, work: impl FnOnce(&Zone) -> Result<T, Failure>) -> Result<T, Failure> {
        match &self.access {
            Access::Zone(zone) => work(&zone.borrow()),
            Access::Node(node) => work(&node.zone(None)?),
        }
    }

    /// The flag that ends a wait when the node stops. A signal ends a command by itself.
    pub fn stop(&self) -> Arc<AtomicBool> {
        match &self.access {
            Access::Zone(_) => Arc::default(),
            Access::Node(node) => node.stop.clone(),
        }
    }

    /// Runs work that needs the zone's keys or targets. A node starts it only if the zone has a quorum.
    pub fn with_zone<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Zone) -> Result<T, ZoneError> + Send + 'static,
    ) -> Result<T, Failure> {
        Ok(match &self.access {
            Access::Zone(zone) => work(&mut zone.borrow_mut())?,
            Access::Node(node) => node.with_majority(|node| work(&mut node.zone(None)?))?,
        })
    }
}

/// Receives the messages of a long operation while it runs.
pub trait Reporter {
    fn say(&self, line: &Text);
    fn warn(&self, line: &Text);
}
