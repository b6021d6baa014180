//! A recovery may take a night, and its page must show which sources are restored. The restore updates a
//! [`RecoveryProgress`], and the page takes a snapshot of it, a [`RecoveryStatus`], from another thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use zoneward_model::records::Source;
use zoneward_restore::{GroupStage, RestoreRequest, sources_of};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within;

use crate::restore::CheckedRestore;
use crate::text::throughput::Throughput;
use crate::text::units::{show_path, shown};

/// A snapshot of a recovery.
#[derive(Clone, Debug, Default)]
pub struct RecoveryStatus {
    pub zone: String,
    /// The folder that the files go to; `None`: in place.
    pub to: Option<String>,
    /// Only some paths were asked for.
    pub is_part: bool,
    /// The most important first.
    pub sources: Vec<RecoveringSource>,
    /// Of the sources that are being restored now. Nested sources are restored together.
    pub done_bytes: u64,
    pub total_bytes: Option<u64>,
    pub bytes_per_second: u64,
    pub seconds_left: Option<u64>,
    /// Once it is over: whether everything requested was restored.
    pub ended: Option<bool>,
}

#[derive(Clone, Debug, Default)]
pub struct RecoveringSource {
    pub id: SourceId,
    pub name: String,
    pub priority: i32,
    /// `None` if only a part of it was asked for.
    pub bytes: Option<u64>,
    /// `None` while it waits.
    pub stage: Option<GroupStage>,
    /// It comes with files that look corrupted.
    pub is_corrupted: bool,
}

struct Known {
    view: RecoveryStatus,
    /// The bytes of all sources before those that are being restored.
    before: u64,
    rate: Throughput,
}

pub struct RecoveryProgress {
    pub progress: Arc<RestoreProgress>,
    known: Mutex<Known>,
}

impl RecoveryProgress {
    pub fn of(zone: &Zone, plan: &CheckedRestore, ruined: &[Source]) -> Self {
        plan.with_request(|request| Self::of_request(zone, request, ruined))
    }

    fn of_request(zone: &Zone, request: &RestoreRequest<'_>, ruined: &[Source]) -> Self {
        let state = zone.state();
        let asked = request.within;
        let tasks = state.checkpoints.get(&request.checkpoint).map_or(&[][..], |c| &c.tasks);
        let mut sources = Vec::new();
        for held in sources_of(zone, request.checkpoint) {
            let is_imported = state.source_ever(held.source).is_some_and(|source| source.taken_ms.is_some());
            let is_whole = if asked.is_empty() {
                // An import has no original location to restore to.
                !is_imported || request.to.is_some()
            } else {
                asked.iter().any(|path| is_within(&held.name, path))
            };
            let has_asked_part = asked.iter().any(|path| is_within(path, &held.name));
            if !is_whole && !has_asked_part {
                continue;
            }
            let task = if is_whole { tasks.iter().find(|task| task.source == held.source) } else { None };
            sources.push(RecoveringSource {
                id: held.source,
                name: show_path(&held.name),
                priority: held.priority,
                bytes: task.map(|task| task.stats.bytes),
                stage: None,
                is_corrupted: ruined.iter().any(|source| source.id == held.source),
            });
        }
        let view = RecoveryStatus {
            zone: state.zone.as_ref().map(|z| z.name.clone()).unwrap_or_default(),
            to: request.to.as_deref().map(shown),
            is_part: !asked.is_empty(),
            sources,
            ..RecoveryStatus::default()
        };
        let progress =
            Arc::new(RestoreProgress { stop: crate::process::interrupt::stop(), ..RestoreProgress::default() });
        Self { progress, known: Mutex::new(Known { view, before: 0, rate: Throughput::new(Instant::now()) }) }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    pub fn reached(&self, sources: &[SourceId], stage: GroupStage) {
        let mut known = self.known();
        known.before = self.progress.bytes.load(Ordering::Relaxed);
        for source in &mut known.view.sources {
            if sources.contains(&source.id) {
                source.stage = Some(stage);
            }
        }
    }

    pub fn end(&self, is_whole: bool) {
        self.known().view.ended = Some(is_whole);
    }

    pub fn now(&self) -> RecoveryStatus {
        let Known { view, before, rate } = &mut *self.known();
        let all = self.progress.bytes.load(Ordering::Relaxed);
        rate.update(all, Instant::now());
        let begun = view.sources.iter().filter(|s| s.stage == Some(GroupStage::Begun));
        // The total is unknown if one size is. Sources that have begun together are nested, so the largest counts.
        let sizes: Option<Vec<u64>> = begun.map(|s| s.bytes).collect();
        let total_bytes = sizes.and_then(|sizes| sizes.into_iter().max());
        let done_bytes = all - *before;
        let bytes_per_second = rate.per_second().unwrap_or(0.0) as u64;
        let left = total_bytes.and_then(|total| total.checked_sub(done_bytes)?.checked_div(bytes_per_second));
        RecoveryStatus { done_bytes, total_bytes, bytes_per_second, seconds_left: left, ..view.clone() }
    }
}
