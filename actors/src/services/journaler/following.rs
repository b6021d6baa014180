//! The thread that follows one continuous source. Each turn it chooses the base, has the kind's follower record the
//! changes as a recovery point, and posts the result for the node's report.
//!
//! Only the node that read the base records them, and none during a rollback of its files. A failure is retried with
//! backoff. If the base is lost, the thread requests a new backup, because its recovery points could not be restored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::follow::{BackupNeed, MomentRecorder, SourceFollower, follower};
use zoneward_backup::journal::spool::JournalSpool;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::RecoveryPointBase;
use zoneward_model::sources::journals::BaseAvailability;
use zoneward_sectors::ids::{LayerId, SourceId, TargetId};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::{FollowStatus, LOOK_EVERY};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::failure_log::failed;
use zoneward_zone::util::log::{chain, dropped};
use zoneward_zone::{Authority, Zone};

use super::bases::{self, JournalBase};
use crate::node::RunningNode;
use crate::services::StopSignal;

/// The pause after a failure doubles up to this, or is twice as long as the try. A new base ends it.
const AGAIN_MAX: Duration = Duration::from_secs(30);
const NO_BASE: &str = "it is waiting for its first backup on this node";
const BASE_AWAY: &str = "the reachable targets lack the checkpoint that the recovery points are based on";
const ROLLBACK: &str = "this node is restoring its files";

/// A source without the fields that backups change.
fn settings(source: &Source) -> Source {
    Source {
        grounds: Default::default(),
        last_entries: 0,
        drill: None,
        drills: Default::default(),
        mirrors: Default::default(),
        ..source.clone()
    }
}

struct Thread<'a> {
    node: &'a Arc<RunningNode>,
    spool: &'a Arc<JournalSpool>,
    stop: &'a StopSignal,
    at_work: Option<(Source, Box<dyn SourceFollower>, MomentRecorder)>,
    told: FollowStatus,
    /// The last failure: when, on which base, and how long the pause is.
    failed: Option<(Instant, RecoveryPointBase, Duration)>,
    /// The catalog that the state directory is known to have.
    kept: Vec<LayerId>,
    /// A cache of [`Self::footing`], with the revision and the absent targets for which it holds.
    footing: Option<((u64, BTreeSet<TargetId>), BaseAvailability)>,
    /// Since when there are changes that count on no target, because their base is elsewhere.
    baseless_since_ms: Option<u64>,
}

pub(super) fn run(node: &Arc<RunningNode>, spool: &Arc<JournalSpool>, source: SourceId, stop: &StopSignal) {
    let told = FollowStatus { source, ..FollowStatus::default() };
    let mut thread = Thread {
        node,
        spool,
        stop,
        at_work: None,
        told,
        failed: None,
        kept: Vec::new(),
        footing: None,
        baseless_since_ms: None,
    };
    let goes_on = || stop.pause(Duration::ZERO) && !node.stopping();
    let mut last_news = None;
    while goes_on() {
        let begun = Instant::now();
        let wish = thread.turn();
        // New records must reach the targets at once.
        let news = Some((spool.bytes(), wish));
        if news != last_news {
            last_news = news;
            node.cluster.rouse();
        }
        let mark = thread.at_work.as_ref().and_then(|(_, _, recorder)| recorder.mark());
        let unsent_since_ms = spool.unsent_since_ms(&node.view(), source);
        let mut unsent_why = None;
        if unsent_since_ms.is_some() {
            unsent_why = node.journaler.unsent.lock().values().next().cloned();
        }
        if unsent_why.is_none() && thread.baseless_since_ms.is_some() {
            unsent_why = Some(Text::from(BASE_AWAY));
        }
        let unsent_since_ms = unsent_since_ms.into_iter().chain(thread.baseless_since_ms).min();
        if thread.told.trouble.is_some() {
            thread.told.trouble_since_ms.get_or_insert_with(now_ms);
        } else {
            thread.told.trouble_since_ms = None;
        }
        let told = FollowStatus { mark, unsent_since_ms, unsent_why, ..thread.told.clone() };
        match wish {
            Some(wish) => node.journaler.sources.lock().insert(source, (told, wish)),
            None => node.journaler.sources.lock().remove(&source),
        };
        while goes_on() {
            std::thread::park_timeout(LOOK_EVERY.saturating_sub(begun.elapsed()).max(LOOK_EVERY / 4));
            if begun.elapsed() >= LOOK_EVERY {
                break;
            }
        }
    }
    if thread.at_work.is_some() && !stop.is_set() {
        thread.turn();
    }
    thread.end_run();
    node.journaler.sources.lock().remove(&source);
}

impl Thread<'_> {
    /// `None` if another node follows the source.
    fn turn(&mut self) -> Option<BackupNeed> {
        let state = self.node.view();
        let me = self.node.id();
        let source = state.sources.get(&self.told.source)?;
        let current = self.at_work.as_ref().map(|(_, _, recorder)| recorder.base.id);
        let Some(chosen) = bases::choose(self.node, &state, source, current) else {
            self.rest(&NO_BASE.into());
            let is_first_reader = state.readers(source).next() == Some(me);
            return if is_first_reader { Some(BackupNeed::Backup) } else { None };
        };
        let base = chosen.base;
        if base.node != me || state.policy.maintenance.contains_key(&me) {
            self.rest(&ROLLBACK.into());
            return if base.node == me { Some(BackupNeed::None) } else { None };
        }
        if let Some((known, ..)) = &self.at_work
            && *known != settings(source)
        {
            self.end_run();
        }
        if let Some((failed_at, failed_base, pause)) = self.failed
            && failed_base == base
            && failed_at.elapsed() < pause
        {
            return Some(BackupNeed::None);
        }
        let begun = Instant::now();
        match self.look(source, chosen) {
            Ok(wish) => {
                self.failed = None;
                Some(wish)
            }
            Err(e) => {
                self.back_off(&e, base, begun);
                Some(BackupNeed::None)
            }
        }
    }

    /// Ends the run after a failed try that began at `begun`, and sets the pause until the next one.
    fn back_off(&mut self, e: &ZoneError, base: RecoveryPointBase, begun: Instant) {
        if !self.stop.is_set() {
            failed("follow", e);
        }
        self.rest(&chain(e));
        let backoff = match self.failed {
            Some((_, _, last_pause)) => AGAIN_MAX.min(last_pause * 2),
            None => LOOK_EVERY,
        };
        let pause = backoff.max(begun.elapsed() * 2);
        self.failed = Some((Instant::now(), base, pause));
    }

    fn look(
        &mut self,
        source: &Source,
        JournalBase { base, layers, aside }: JournalBase,
    ) -> Result<BackupNeed, ZoneError> {
        let mut zone = self.node.zone(None)?;
        if let Some(private) = aside {
            zone = zone.showing(private);
        }
        if self.kept != layers && !zone.targets().is_empty() {
            // Another node may have written these layers, and the targets may be gone in a minute.
            dropped("save the catalog of a base backup", zone.catalogs(&zone.opener()).keep(&layers));
            self.kept.clone_from(&layers);
        }
        let (_, follower, recorder) = match &mut self.at_work {
            Some(at_work) => at_work,
            None => {
                self.told.trouble = None;
                // An empty board closes the journals, also during a slow first scan.
                self.node
                    .journaler
                    .sources
                    .lock()
                    .entry(source.id)
                    .or_insert_with(|| (self.told.clone(), BackupNeed::None));
                let recorder = MomentRecorder::new(self.spool.clone(), source, base, self.stop.flag.clone());
                self.at_work.insert((settings(source), follower(&zone, source, &self.stop.flag)?, recorder))
            }
        };
        recorder.begin_look(&mut zone, base, &layers);
        let wish = follower.look(&zone, source, recorder, &mut self.told)?;
        let footing = if wish == BackupNeed::None { BaseAvailability::Whole } else { self.footing(&zone, &layers) };
        if footing == BaseAvailability::Whole {
            self.baseless_since_ms = None;
        } else {
            self.baseless_since_ms.get_or_insert_with(now_ms);
        }
        Ok(if footing == BaseAvailability::Lacking { BackupNeed::Backup } else { wish })
    }

    /// Whether the available targets have the base. Without any target it counts as complete: the state directory keeps
    /// the recovery points until a target with their base is back.
    fn footing(&mut self, zone: &Zone, base: &[LayerId]) -> BaseAvailability {
        let seen = (zone.state().revision, zone.absent());
        if zone.targets().is_empty() {
            return BaseAvailability::Whole;
        }
        if let Some((known, footing)) = &self.footing
            && *known == seen
        {
            return *footing;
        }
        let footing = zone.state().footing(base, &seen.1);
        self.footing = Some((seen, footing));
        footing
    }

    fn rest(&mut self, why: &Text) {
        self.end_run();
        self.baseless_since_ms = None;
        self.told.trouble = Some(why.to_owned());
    }

    fn end_run(&mut self) {
        if let Some((_, _, mut recorder)) = self.at_work.take() {
            // Without the mark, the gap only begins earlier.
            dropped(
                "end a series of recovery points",
                self.node.available_zone(None).and_then(|zone| recorder.write_mark(&zone)),
            );
        }
    }
}
