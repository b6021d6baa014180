//! A database's files cannot be copied change by change, but its transaction log can be replayed to any time. So this
//! follower buffers the server's log, and each recovery point holds the part that its base and the earlier points lack.
//! A *mark* ties a log position to this node's clock.
//!
//! The recorded log must continue the base's without a gap. If it does not, or the buffer is full, the follower stops
//! recording and requests a new base.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sources::ReadingDevice;
use zoneward_sources::kinds::database::log_archive::layout::LogLayout;
use zoneward_sources::kinds::database::log_archive::log_buffer::LogBuffer;
use zoneward_sources::kinds::database::log_archive::mark::{LogMark, LogPosition};
use zoneward_sources::kinds::database::log_archive::receiver::{FULL, IfFull, LogReceiver, ReceiverAccess};
use zoneward_sources::kinds::shared::tool::WaitLimits;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::follow_status::FollowStatus;

use super::{BackupNeed, MomentRecorder, SourceFollower};

/// The timeout for reconnecting to an unresponsive server.
const SILENCE: Duration = Duration::from_secs(60);

struct Database {
    timeouts: WaitLimits,
    log_receiver: Option<LogReceiver>,
    /// The base of the recovery points, and its files.
    stored: Option<(CheckpointId, LogLayout)>,
    /// Why nothing can be recorded on that base.
    broken: Option<Text>,
    /// The end of the log in the run's recovery points.
    recorded: Option<LogPosition>,
    /// The last mark, if it had no changes. It is stored with the next changes, and proves that they came after it.
    quiet: Option<LogMark>,
}

pub(super) fn follower(_: &Zone, _: &Source, stop: &Arc<AtomicBool>) -> Result<Box<dyn SourceFollower>, ZoneError> {
    let timeouts = WaitLimits { silence: SILENCE, stop: stop.clone() };
    Ok(Box::new(Database { timeouts, log_receiver: None, stored: None, broken: None, recorded: None, quiet: None }))
}

impl SourceFollower for Database {
    fn look(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &mut MomentRecorder,
        reported: &mut FollowStatus,
    ) -> Result<BackupNeed, ZoneError> {
        let knows_base = self.stored.as_ref().is_some_and(|(id, _)| *id == recorder.base.id);
        if !knows_base {
            let stored = LogLayout::read(zone, &recorder.layers)?;
            LogBuffer::trim_to(zone.home.dir(), source, &stored);
            self.stored = Some((recorder.base.id, stored));
            self.broken = None;
        }
        if recorder.is_new_run() {
            self.recorded = None;
        }
        reported.trouble = None;
        if self.broken.is_none() {
            match self.catch_up(zone, source) {
                Ok(Some((buffer, mark))) => reported.trouble = self.record(zone, source, recorder, &buffer, mark)?,
                Ok(None) => self.broken = Some(FULL.into()),
                Err(WorkloadError::Stopped) => return Err(ZoneError::Interrupted),
                Err(e) => {
                    reported.trouble = Some(Text::of(&e));
                    self.log_receiver = None;
                }
            }
        }
        if let Some(why) = &self.broken {
            reported.trouble = Some(t!("it is waiting for a new base backup: {why}"));
            self.log_receiver = None;
        }
        if reported.trouble.is_some() {
            recorder.write_mark(zone)?;
        }
        // Every other problem closes the log receiver.
        let is_journal_full = reported.trouble.is_some() && self.log_receiver.is_some();
        if is_journal_full || recorder.needs_backup(zone) || self.broken.is_some() {
            Ok(BackupNeed::Backup)
        } else if self.is_ahead_of_base() {
            Ok(BackupNeed::Fold)
        } else {
            Ok(BackupNeed::None)
        }
    }
}

impl Database {
    /// Whether the run has recorded log beyond the end of the base's.
    fn is_ahead_of_base(&self) -> bool {
        let Some((_, stored)) = &self.stored else { return false };
        match (&self.recorded, &stored.end) {
            (Some(recorded), Some(stored_end)) => recorded > stored_end,
            (Some(_), None) => true,
            (None, _) => false,
        }
    }

    /// Receives the server's log up to now. `None` if the buffer is full.
    fn catch_up(&mut self, zone: &Zone, source: &Source) -> Result<Option<(LogBuffer, LogMark)>, WorkloadError> {
        let log_receiver = match &mut self.log_receiver {
            Some(log_receiver) => log_receiver,
            None => {
                self.log_receiver.insert(ReceiverAccess::of(ReadingDevice::of(zone), source, &self.timeouts)?.open()?)
            }
        };
        log_receiver.catch_up(0, IfFull::Stop)
    }

    /// Records the log up to a mark. Returns why that has to wait.
    fn record(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &mut MomentRecorder,
        buffer: &LogBuffer,
        mark: LogMark,
    ) -> Result<Option<Text>, ZoneError> {
        let of_source = |e: WorkloadError| e.of(&source.path);
        let joint = self.stored.as_ref().and_then(|(_, stored)| buffer.joint(stored));
        let Some((joint, history)) = joint.zip(recorder.base.log) else {
            self.broken = Some(buffer.why_apart());
            return Ok(None);
        };
        let start = self.recorded.clone().unwrap_or(joint.end);
        let span = TimeSpan { until_ms: mark.sure_ms.max(history.until_ms), ..history };
        if let Some(quiet) = &self.quiet
            && quiet.end != start
        {
            self.quiet = None;
        }
        if mark.end == start {
            if recorder.is_new_run() {
                recorder.record(zone, None, span, &[])?;
            } else {
                recorder.confirm(span.until_ms);
            }
            self.quiet = Some(mark);
            return Ok(None);
        }
        let mut marks = Vec::from_iter(self.quiet.take().into_iter().chain([mark.clone()]));
        for new_mark in &marks {
            buffer.note(new_mark).map_err(of_source)?;
        }
        if recorder.is_new_run() {
            marks = buffer.marks(&start, &mark).map_err(of_source)?;
        }
        let (task, changes) = buffer.changes(source, &buffer.pieces(&start..&mark.end).map_err(of_source)?, &marks);
        if task.estimate > recorder.room() {
            return Ok(Some(FULL.into()));
        }
        let packed = recorder.pack(zone, task, changes)?;
        if let Some((_, why)) = packed.report.unread.first() {
            return Err(of_source(WorkloadError::Failed(why.clone())));
        }
        recorder.record(zone, Some(packed), span, &[])?;
        self.recorded = Some(mark.end);
        Ok(None)
    }
}
