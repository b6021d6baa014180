//! The daemon's verifications of a mirror. They run on the thread for its files, between updates.
//!
//! Nothing waits for one: it stops for a new backup, a challenge, and any command that needs the trees, and goes on
//! afterwards.

use std::sync::atomic::Ordering;

use tracing::{info, warn};
use zoneward_model::records::State;
use zoneward_model::sources::mirrors::MirrorFolder;
use zoneward_restore::mirror::MirrorTrees;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::home::mirrors::MirrorLock;
use zoneward_zone::util::clock::now_ms;

use super::{FolderKeeper, MirrorBackoff};
use crate::errors::Failure;
use crate::mirrors::{MirrorObserver, verification};

const DAY_S: u64 = 24 * 3600;

pub(super) struct AuditJob {
    backoff: MirrorBackoff,
    /// The last request of a switch. A new one resets the backoff.
    request: Option<u64>,
}

impl AuditJob {
    pub fn new() -> Self {
        Self { backoff: MirrorBackoff::new(), request: None }
    }
}

impl FolderKeeper {
    /// Verifies an up-to-date mirror if that is due, and reports a verification that the zone does not know yet.
    pub(super) fn audit(&self, job: &mut AuditJob, state: &State, mirror: &MirrorFolder) {
        if job.request != mirror.verify_request {
            *job = AuditJob { request: mirror.verify_request, ..AuditJob::new() };
        }
        let request = job.request;
        job.backoff.run(self, "verify a mirror", || {
            let log = self.records.verifications()?;
            let period_ms = u64::from(state.policy.audits.read_s).saturating_mul(self.day_ms) / DAY_S;
            let is_due = verification::is_due(mirror, &log, period_ms, now_ms());
            let is_reported = mirror.report.verified == verification::for_report(state, log.last);
            if (!is_due && is_reported) || self.must_give_way(request) {
                return Ok(());
            }
            let Some(mut trees) = MirrorTrees::try_lock(&self.home, self.id)? else { return Ok(()) };
            if is_due {
                return self.verify(&mut trees, request);
            }
            let has_damage = log.last.is_some_and(|last| last.damaged > 0);
            verification::report(&self.context(), &trees, self.id, has_damage, None)
        });
    }

    fn verify(&self, trees: &mut MirrorTrees, request: Option<u64>) -> Result<(), Failure> {
        let stoppable = self.node.unless(
            || self.must_give_way(request),
            |stop| {
                let progress = &RestoreProgress { stop: stop.clone(), ..RestoreProgress::default() };
                verification::verify(&self.context(), trees, self.id, &MirrorObserver { progress, say: &drop })
            },
        );
        // It has given way, which is no failure.
        let Ok(verified) = stoppable else { return Ok(()) };
        verified?;
        match trees.verified()?.map_or(0, |last| last.damaged) {
            0 => info!(source = %self.id, "mirror verified"),
            damaged => warn!(source = %self.id, damaged, "a mirror has damaged files, which are fetched again"),
        }
        Ok(())
    }

    /// Whether other work comes before the verification for `request`.
    fn must_give_way(&self, request: Option<u64>) -> bool {
        let state = self.node.cluster.view();
        let Some(source) = state.sources.get(&self.id) else { return true };
        let Some(mirror) = source.mirror_on(self.me()) else { return true };
        let is_outdated = !state.is_ready(source, mirror) || mirror.verify_request != request;
        let is_awaited = matches!(self.records.try_lock(MirrorLock::Waiting), Ok(None));
        let is_ending = self.progress.stop.load(Ordering::Relaxed);
        is_outdated || source.mirrors.is_challenged || is_awaited || is_ending || self.is_held()
    }
}
