//! A mirror replicates ransomware damage too, and a move would make that live. So each move checks whether an alarm
//! covers its files, and which backup was the last good one.

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::retention::alarms::{Alarm, AlarmCause};
use zoneward_model::sources::mirrors::MirrorVersion;
use zoneward_sectors::ids::{NodeId, SourceId};

use crate::health::alarms;

/// Why the files that a takeover was asked for are suspect.
#[derive(Clone, Debug)]
pub struct SuspectFiles {
    /// The alarm that covers the backup.
    pub alarm: Option<Alarm>,
    /// The files of that backup that look corrupted in later recovery points.
    pub corrupted_in_moments: u64,
    /// The last good backup, unless it was deleted.
    pub good: Option<MirrorVersion>,
}

impl SuspectFiles {
    pub(super) fn of(
        state: &State,
        source: SourceId,
        backup: MirrorVersion,
        corrupted_in_moments: u64,
    ) -> Option<Self> {
        let alarm = alarm_in(state, source, backup);
        let good = match &alarm {
            Some(alarm) => version_before(state, alarm),
            None if corrupted_in_moments > 0 => Some(backup),
            None => return None,
        };
        Some(Self { alarm, corrupted_in_moments, good })
    }
}

/// The corruption or mass change alarm that covers a version.
pub(super) fn alarm_in(state: &State, source: SourceId, version: MirrorVersion) -> Option<Alarm> {
    let all = state.alarms_in(state.checkpoints.get(&version.checkpoint)?);
    all.into_iter().find(|alarm| alarm.source == source && doubts_files(alarm))
}

/// Whether an alarm is of corruption or of a mass change, and not merely of a folder that may be an older copy.
fn doubts_files(alarm: &Alarm) -> bool {
    alarm.evidence.cause >= AlarmCause::Changed
}

fn version_before(state: &State, alarm: &Alarm) -> Option<MirrorVersion> {
    let seq = alarm.good?.seq;
    state.version_at(alarm.source, seq)
}

/// The version that is kept beside a mirror while such an alarm is open.
pub(super) fn last_good(state: &State, source: SourceId) -> Option<MirrorVersion> {
    let alarm = state.alarm_of(source)?;
    if !doubts_files(&alarm) {
        return None;
    }
    version_before(state, &alarm)
}

/// The sentence of an alarm without its advice, which would be wrong once the source has moved.
pub(super) fn finding(state: &State, me: NodeId, source: &Source, alarm: &Alarm) -> Text {
    alarms::warning(state, me, source, alarm).into_iter().next().unwrap_or_default()
}
