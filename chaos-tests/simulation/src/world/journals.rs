//! Continuous sources. A step records one recovery point of each, as a daemon does that starts and stops again.

use std::sync::Arc;

use anyhow::Result;
use zoneward_backup::copies::copy_sector::{CopyProgress, UnfinishedCopyPolicy};
use zoneward_backup::follow::{MomentRecorder, follower};
use zoneward_backup::journal::sender::JournalSender;
use zoneward_backup::journal::spool::JournalSpool;
use zoneward_backup::journal::{survey, tidy};
use zoneward_backup::work::{StepContext, run_one, under_lease};
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{CheckpointState, Source};
use zoneward_model::sources::journals::{JournalChange, news};
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::FollowStatus;

use super::{Outcome, Presence, World};
use crate::history::FIRST_NODE;

impl World {
    pub(super) fn record(&mut self, node: &str) -> Result<Outcome> {
        if self.nodes.get(node).is_none_or(|node| node.presence != Presence::Home) {
            return Ok(Outcome::Skipped);
        }
        let mut zone = self.open(node)?;
        let state = zone.shared_state();
        let me = zone.node();
        let sources = Vec::from_iter(state.sources.values().filter(|source| source.continuous && source.is_on(me)));
        if state.policy.maintenance.contains_key(&me) || (sources.is_empty() && !JournalSpool::exists(zone.home.dir()))
        {
            return Ok(Outcome::Skipped);
        }
        self.script.push(format!("timeout 20 {}", self.line(node, &["up".to_owned()])));
        let spool = Arc::new(JournalSpool::open(&zone)?);
        let mut needed = None;
        if tidy::is_settled(&state, &zone.targets().keys().copied().collect()) {
            needed = Some(tidy::tidy(&zone, Some(&spool), false).journals);
        }
        let mut points = Vec::new();
        for source in sources {
            // A daemon reports a source that it cannot follow, and tries again later.
            if let Ok(Some(at_ms)) = record_point(&mut zone, &spool, source) {
                points.push((source.id, at_ms));
            }
        }
        spool.close();
        for (id, target) in zone.targets() {
            let mut sender = JournalSender::new(spool.clone(), *id);
            if state.usable_targets().any(|usable| usable.id == *id) && sender.has_news(&state) {
                sender.send(&zone, &**target)?;
            }
        }
        let is_spent = |id| needed.as_ref().is_some_and(|needed| !needed.contains(&id));
        if let Some(command) = news(&state, me, spool.records(&state, me), &is_spent) {
            zone.authority().offer(command)?;
        }
        Ok(Outcome::Recorded(points))
    }

    /// Turns the last recovery points of a removed node into a checkpoint.
    pub(super) fn compact_journals_of(&mut self, removed: NodeId) -> Result<()> {
        let mut zone = self.open(FIRST_NODE)?;
        if zone.state().journals().all(|(_, journal)| journal.node != removed) {
            return Ok(());
        }
        survey::audit(&mut zone, &[removed].into())?;
        let sources = Vec::from_iter(zone.state().orphans(&|_| None));
        let checkpoint = CheckpointId::random();
        let work = Vec::from_iter(sources.iter().map(|source| Work::Pack { checkpoint, source: *source }));
        if work.is_empty()
            || !zone.authority().offer(Command::Journals { change: JournalChange::Fold { checkpoint, sources } })?
        {
            return Ok(());
        }
        zone.refresh();
        let incarnation = zone.state().nodes.get(&zone.node()).map_or(0, |node| node.incarnation);
        let context = StepContext {
            threads: 2,
            pack: &Arc::default(),
            copy: &CopyProgress::default(),
            tell: &mut |_| {},
            surveyed: Default::default(),
            unfinished: UnfinishedCopyPolicy::Keep,
            takes: &Default::default(),
            daemon: None,
        };
        // The leader stores it. If a target is away, a daemon would try again later.
        if under_lease(&mut zone, incarnation, &work, |zone, _| run_one(zone, &work, context)).is_err() {
            zone.authority().offer(Command::AbandonCheckpoint { checkpoint })?;
        }
        Ok(())
    }
}

/// Returns the time of the recovery point. `None` if the source has no backup yet to build on.
fn record_point(zone: &mut Zone, spool: &Arc<JournalSpool>, source: &Source) -> Result<Option<u64>, ZoneError> {
    let state = zone.shared_state();
    let published = state.history().rfind(|checkpoint| checkpoint.state == CheckpointState::Published);
    let Some(task) = published.and_then(|checkpoint| checkpoint.task(source.id)) else { return Ok(None) };
    let Some(base) = task.base.as_deref().copied().filter(|base| base.node == zone.node()) else { return Ok(None) };
    let stop = Arc::default();
    let mut follower = follower(zone, source, &stop)?;
    let mut recorder = MomentRecorder::new(spool.clone(), source, base, stop);
    recorder.begin_look(zone, base, &task.layers);
    follower.look(zone, source, &mut recorder, &mut FollowStatus::default())?;
    Ok(recorder.mark().map(|mark| mark.span.until_ms))
}
