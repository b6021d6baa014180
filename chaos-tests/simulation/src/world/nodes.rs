//! Nodes that join, stop, travel and are removed.
//!
//! The commands for that need daemons and a network. So this module calls the functions that the daemons call.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::heads::offline_import::OfflineImport;
use zoneward_backup::work::checkpoint::{BackupRequest, backup};
use zoneward_backup::work::offline_backup::{own_sources, write_records};
use zoneward_model::commands::Command;
use zoneward_model::planning::leader::{LeaderAction, LeaderFacts, decide};
use zoneward_model::records::{CheckpointKind, MemberState};
use zoneward_ops::nodes::roster::{self, LastMomentsPolicy};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::identity::NodeIdentity;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, allowlist};
use zoneward_zone::state::trusted_time;

use super::{Node, Outcome, Presence, Typed, World};
use crate::history::{FIRST_NODE, NodeEvent, TIME_ZONES};

impl World {
    pub(super) fn open(&self, node: &str) -> Result<Zone> {
        self.log.begin_command(None);
        Ok(Zone::open(&self.home(node))?)
    }

    pub(super) fn node_event(&mut self, name: &str, event: &NodeEvent) -> Result<Outcome> {
        let Some(node) = self.nodes.get_mut(name) else {
            return if *event == NodeEvent::Join && !self.home(name).exists() {
                self.join(name)
            } else {
                Ok(Outcome::Skipped)
            };
        };
        let id = node.id;
        let (presence, words) = match event {
            NodeEvent::SetTimeZone(zone) => {
                node.time_zone.clone_from(zone);
                self.used_time_zones.insert(zone.clone());
                return Ok(Outcome::Done);
            }
            NodeEvent::Import => {
                self.script.push(format!("# The daemon of {name} imports offline backups."));
                return self.import(name);
            }
            NodeEvent::Remove => return self.remove(name, id),
            NodeEvent::Stop => (Presence::Stopped, "is switched off"),
            NodeEvent::Leave => (Presence::Travelling, "leaves the house, and reaches only the targets"),
            NodeEvent::Return => (Presence::Home, "is back"),
            NodeEvent::Join | NodeEvent::Record => return Ok(Outcome::Skipped),
        };
        if node.presence == presence {
            return Ok(Outcome::Skipped);
        }
        node.presence = presence;
        self.log.set_absent(id, presence != Presence::Home);
        self.script.push(format!("# {name} {words}."));
        if presence != Presence::Home {
            return Ok(Outcome::Done);
        }
        if self.state().nodes.get(&id).is_some_and(|record| record.standing == MemberState::Faulty) {
            self.command(FIRST_NODE, &["node", "mark-faulty", name, "--undo"].map(str::to_owned), None)?;
        }
        self.import(name)
    }

    fn join(&mut self, name: &str) -> Result<Outcome> {
        let mut zone = self.open(FIRST_NODE)?;
        let record = zone.state().zone.clone().context("the zone has no record")?;
        let owner = self.owner.signing_key();
        let id = NodeId::random();
        let home = StateDir::create(&self.home(name))?;
        let identity = NodeIdentity::create(&home.secrets(), id, record.secret_epoch, owner)?;
        fs::copy(zone.home.zone_secret(), home.zone_secret())?;
        fs::copy(zone.home.owner_key(), home.owner_key())?;
        allowlist::begin_with(home.dir(), &[])?;
        // It marks the folder as a state directory. The state is in the shared log.
        fs::write(home.state(), [])?;
        let token = sha256(&[name.as_bytes()]);
        let expires_ms = self.now_ms() + 3_600_000;
        zone.propose(Command::OpenInvite { token, expires_ms, witness: false, name: Some(name.to_owned()) })?;
        let public_key = STANDARD.encode(identity.certificate().public_key);
        let certificate = STANDARD.encode(identity.certificate().to_bytes());
        zone.propose_signed(owner, Some(Command::UseInvite { token, node: id, public_key, certificate }))?;
        self.log.add_home(home.dir(), id);
        self.log.propose(id, &Command::StartNode { incarnation: 1, version: zoneward::version::BUILD.to_owned() })?;
        self.nodes.insert(name.to_owned(), Node { id, presence: Presence::Home, time_zone: TIME_ZONES[0].to_owned() });
        self.script.push(format!(
            "# {name} joins, with `zoneward node invite --name {name}` and `zoneward --home state/{name} join`."
        ));
        Ok(Outcome::Done)
    }

    fn remove(&mut self, name: &str, id: NodeId) -> Result<Outcome> {
        self.import(FIRST_NODE)?;
        let mut zone = self.open(FIRST_NODE)?;
        if roster::remove(&mut zone, id, LastMomentsPolicy::Keep, Some(self.owner.signing_key())).is_err() {
            return Ok(Outcome::Skipped);
        }
        drop(zone);
        self.nodes.remove(name);
        self.log.set_absent(id, false);
        let args = ["node", "remove", name, "--yes"].map(str::to_owned).to_vec();
        self.script.push(self.line(FIRST_NODE, &args));
        self.compact_journals_of(id)?;
        Ok(Outcome::Typed(Typed { node: FIRST_NODE.to_owned(), args, ..Typed::default() }))
    }

    /// Runs the backup of a travelling node. It can run no other command.
    pub(super) fn offline_backup(&mut self, node: &str, args: &[String]) -> Result<Outcome> {
        let is_plain_backup =
            args.first().is_some_and(|first| first == "backup") && !args.iter().any(|it| it.starts_with("--"));
        let zone = self.open(node)?;
        if !is_plain_backup || zone.targets().is_empty() || own_sources(&zone).is_empty() {
            return Ok(Outcome::Skipped);
        }
        let run = |zone: Zone| -> Result<(), ZoneError> {
            let mut zone = zone.aside()?;
            let request = BackupRequest {
                sources: own_sources(&zone),
                kind: CheckpointKind::Incremental,
                dry_run: false,
                allow_empty: false,
                allow_older_home: false,
                threads: 2,
            };
            let report = backup(&mut zone, &request, &Arc::default(), &mut |_| {})?;
            write_records(&mut zone)?;
            report.refused.into_iter().next().map_or(Ok(()), Err)
        };
        let (code, output) = run(zone).map_or_else(|e| (1, e.to_string()), |()| (3, String::new()));
        let args = vec!["backup".to_owned()];
        self.script.push(format!(
            "{}    # an offline backup{}",
            self.line(node, &args),
            if code == 1 { " that fails" } else { "" }
        ));
        Ok(Outcome::Typed(Typed { node: node.to_owned(), args, code, output, was_cut: false, is_offline: true }))
    }

    /// Imports the offline backups in a node's state directory and on the targets.
    fn import(&mut self, node: &str) -> Result<Outcome> {
        let zone = self.open(node)?;
        if zone.targets().is_empty() || zone.state().nodes.len() == 1 {
            return Ok(Outcome::Done);
        }
        let mut propose = |command| zone.authority().propose(command);
        let mut import = OfflineImport::new(zone.shared_state(), zone.keys(), zone.targets(), &mut propose);
        import.of_home(&zone.home)?;
        import.of_records(&Vec::from_iter(zone.targets().keys().copied()), &mut BTreeSet::new())?;
        Ok(Outcome::Done)
    }

    /// The daemons of a zone with several nodes report the time that they see pass. A single node has no daemon here.
    pub(super) fn report_time(&self) -> Result<()> {
        if self.nodes.len() == 1 {
            return Ok(());
        }
        for (name, node) in self.nodes.iter().filter(|(_, node)| node.presence == Presence::Home) {
            let home = StateDir::guest(&self.home(name));
            let authority = zoneward_zone::state::simulated::Simulator::authority(self.log.clone(), home.dir());
            trusted_time::report(&*authority.context("a node without a state")?, &home, node.id)?;
        }
        Ok(())
    }

    /// Makes the leader's decisions, in a zone of several nodes.
    pub fn lead(&mut self) -> Result<()> {
        let me = self.node_id(FIRST_NODE).context("the first node is gone")?;
        if self.state().roster().is_none() || !self.home("laptop").exists() {
            return Ok(());
        }
        let long = Duration::from_hours(1);
        let silence_of = |node: &Node| if node.presence == Presence::Home { Duration::ZERO } else { long };
        let facts = LeaderFacts {
            me,
            leading: long,
            silence: self.nodes.values().map(|node| (node.id, Some(silence_of(node)))).collect(),
            deposed: None,
            voters: [me].into(),
            lag: Default::default(),
            settled: true,
            uptime_classes: Default::default(),
            spool_space: Default::default(),
        };
        loop {
            let mut has_changed = false;
            for action in decide(&self.state(), &facts) {
                if let LeaderAction::Propose(command) = action {
                    has_changed |= self.log.propose(me, &command).is_ok();
                }
            }
            if !has_changed {
                return Ok(());
            }
        }
    }
}
