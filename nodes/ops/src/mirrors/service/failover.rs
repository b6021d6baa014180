//! The thread for `--auto`: an unresponsive node may be dead, or only partitioned and still running its program.
//!
//! So a mirror does not take over at once. It commits a *challenge*, and waits the full `--auto` time. A live node that
//! sees the challenge answers it. One that does not has lost its lease by then, and has stopped its program. An
//! automatic takeover happens only with the newest backup, and never with suspect files.

use std::time::Instant;

use tracing::warn;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{ChallengeWait, MirrorChange, MoveReason};
use zoneward_restore::mirror::MirrorTrees;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::util::clock::steady_ms;

use super::{FolderKeeper, MirrorBackoff, PROBE};
use crate::errors::Failure;
use crate::mirrors::last_moment::catch_up;
use crate::mirrors::ransomware_check::alarm_in;
use crate::mirrors::setup::shorter_auto_s;
use crate::mirrors::{change, known, update};

impl FolderKeeper {
    /// On the live node: renews the lease, and reports on the program. On a mirror: challenges a silent live node, and
    /// takes over if that does not answer in time.
    pub(super) fn keep_in_touch(&self) {
        let mut backoff = MirrorBackoff::new();
        let mut vigil = ChallengeWait::default();
        let mut asked = Instant::now();
        self.each_tick(|state, source| {
            let is_wait_over = vigil.is_over(source, self.me(), steady_ms());
            let may_challenge = source.auto_s(self.me()).is_some() && !source.mirrors.is_challenged;
            if source.is_live_on(self.me()) {
                backoff.run(self, "tell of a program", || self.stay_live(source));
            } else if is_wait_over {
                backoff.run(self, "take over", || self.take_over(state, source));
            } else if may_challenge && asked.elapsed() > PROBE {
                if let Some(live) = source.live_device()
                    && self.is_silent(live)
                {
                    backoff.run(self, "take over", || {
                        change(&self.context(), self.id, MirrorChange::Challenge {}).map(drop)
                    });
                }
                asked = Instant::now();
            }
        });
    }

    /// Whether a node misses two pings in a row.
    fn is_silent(&self, device: NodeId) -> bool {
        !self.node.answers(&[device]) && !self.node.answers(&[device])
    }

    /// Answers a challenge, renews the lease when due, and reports how the program's last start or check went.
    fn stay_live(&self, source: &Source) -> Result<(), Failure> {
        let cx = self.context();
        let asked_ms = steady_ms();
        // The shorter time counts while it is being changed.
        let own = source.mirrors.folders.get(&self.me());
        let auto_s = shorter_auto_s(own.and_then(|own| own.auto_s), self.records.settings()?.auto_s);
        if source.mirrors.is_challenged {
            self.hold(&cx)?;
        } else if auto_s.is_some_and(|auto_s| self.permit.lock().is_due(auto_s, asked_ms)) {
            let state = cx.confirmed_state()?;
            self.permit.lock().renew(asked_ms, known(&state, self.id)?, self.me());
        }
        let Some(failure) = self.untold.lock().clone() else { return Ok(()) };
        let is_news = own.is_some_and(|own| own.report.failure != failure);
        if !source.mirrors.is_started || is_news {
            change(&cx, self.id, MirrorChange::Started { failure: failure.clone() })?;
        }
        // Another thread may have noted a newer outcome meanwhile.
        let mut untold = self.untold.lock();
        if *untold == Some(failure) {
            *untold = None;
        }
        Ok(())
    }

    fn wait_for_person(&self, trees: &mut MirrorTrees, source: &Source) -> Result<(), Failure> {
        trees.wait_for_person(source.mirrors.turn)?;
        warn!(source = %self.id, "not taken over: the newest files are suspect, so a person must choose");
        Ok(())
    }

    /// Makes this mirror live automatically. Suspect files are left to the user.
    fn take_over(&self, state: &State, source: &Source) -> Result<(), Failure> {
        let waits_for_person = self.records.intent_log()?.waits_in_turn == Some(source.mirrors.turn);
        if waits_for_person {
            return Ok(());
        }
        let Some(mut trees) = MirrorTrees::try_lock(&self.home, self.id)? else { return Ok(()) };
        if alarm_in(state, self.id, update::newest(state, source)?).is_some() {
            return self.wait_for_person(&mut trees, source);
        }
        let Some(mirror) = source.mirror_on(self.me()) else { return Ok(()) };
        // The challenge began a turn, so the mirror has tried to get the newest backup since. One that still lacks it
        // waits for a person. One that has it needs no target.
        let has_failed = mirror.report.failure.is_some();
        let has_newest = state.is_ready(source, mirror) || (state.is_current(source, mirror) && has_failed);
        if !has_newest {
            return Ok(());
        }
        trees.require_present()?;
        if has_failed {
            // The update may have failed while it repaired the folder.
            self.context().read_zone(|zone| Ok(trees.require_whole(zone, &self.node.stop)?))?;
        }
        let Some(backup) = mirror.report.holds else { return Ok(()) };
        let moment = catch_up(&self.context(), (self.id, backup), false, Some(&mut trees), &self.watch())?;
        if moment.value.ruined > 0 {
            return self.wait_for_person(&mut trees, source);
        }
        let sources = vec![(self.id, source.mirrors.turn)];
        self.context().propose(Command::MoveSources { sources, to: self.me(), how: MoveReason::Auto })?;
        let at = moment.value.at_ms.map(crate::text::units::utc_time);
        let verified = trees.verified()?.map(|last| crate::text::units::utc_time(last.began_ms));
        warn!(source = %self.id, seq = backup.seq, moment = at, verified, "taken over: the live device is silent");
        if !moment.warnings.is_empty() {
            warn!(source = %self.id, "the folder may lack its last moments: zoneward versions lists them");
        }
        Ok(())
    }
}
