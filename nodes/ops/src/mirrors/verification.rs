//! Verifies this node's mirror, and reports the result to the zone.
//!
//! The daemon does that when a switch asks for it, and as often as audits read each copy in full. A report of damage
//! makes the mirror unready, so that an update repairs it before any switch.

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::limits::WHY_LEN_MAX;
use zoneward_model::records::State;
use zoneward_model::sources::mirrors::{MirrorChange, MirrorFolder, VERIFY_LEVEL, Verification};
use zoneward_restore::mirror::{MirrorTrees, VerificationStep};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::mirrors::VerificationLog;

use super::{MirrorObserver, change, in_brief, known, own_mirror};
use crate::OpContext;
use crate::errors::{Failure, exit};
use crate::text::units::{count, local_time};

/// Whether a mirror's files must be read now. `period_ms` is 0 if only switches ask for that.
pub(super) fn is_due(mirror: &MirrorFolder, log: &VerificationLog, period_ms: u64, now_ms: u64) -> bool {
    let is_requested = mirror.verify_request.is_some() && log.last.and_then(|it| it.request) != mirror.verify_request;
    // A clock that was far ahead must not put the next one off.
    let is_old = log.last.is_none_or(|last| now_ms.abs_diff(last.began_ms) >= period_ms);
    is_requested || (period_ms > 0 && (is_old || log.unfinished.is_some()))
}

/// The last verification, if the zone's level lets a report have it.
pub(super) fn for_report(state: &State, last: Option<Verification>) -> Option<Verification> {
    if state.feature_level() >= VERIFY_LEVEL { last } else { None }
}

/// Reads the mirror's files, from where an interrupted verification has stopped. Returns whether it needs an update.
pub(super) fn verify(
    cx: &OpContext,
    trees: &mut MirrorTrees,
    id: SourceId,
    watch: &MirrorObserver,
) -> Result<bool, Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let state = cx.newest_state();
    let request = own_mirror(&state, known(&state, id)?, cx.me())?.verify_request;
    drop(state);
    match cx.read_zone(|zone| Ok(trees.verify(zone, request, watch.progress)?)) {
        Ok(VerificationStep { needs_update, is_complete }) => {
            report(cx, trees, id, needs_update, None)?;
            if is_complete { Ok(needs_update) } else { Err(ZoneError::Interrupted.into()) }
        }
        Err(e) => {
            if e.exit != exit::INTERRUPTED {
                report(cx, trees, id, false, Some(t!("it cannot be verified: {}", in_brief(&e))))?;
            }
            Err(e)
        }
    }
}

pub(super) fn report(
    cx: &OpContext,
    trees: &MirrorTrees,
    id: SourceId,
    needs_update: bool,
    failure: Option<Text>,
) -> Result<(), Failure> {
    let state = cx.newest_state();
    let before = &own_mirror(&state, known(&state, id)?, cx.me())?.report;
    let mut report = before.clone();
    report.verified = for_report(&state, trees.verified()?);
    // Otherwise the failure is that of an update.
    if before.checked.is_some() {
        report.failure = failure.map(|why| why.shortened(WHY_LEN_MAX - 4));
    }
    if needs_update {
        report.checked = None;
    }
    if report != *before {
        change(cx, id, MirrorChange::Report { report })?;
    }
    Ok(())
}

/// Says when a mirror's files were last compared with the backup.
pub fn last_verified(last: Option<Verification>) -> Text {
    let Some(Verification { began_ms, damaged, .. }) = last else {
        return t!("its files have not been verified yet");
    };
    let time = local_time(began_ms);
    if damaged == 0 {
        t!("its files were last verified on {time}")
    } else {
        t!("its files were last verified on {time}. Damaged files found: {}", count(damaged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verification_is_due_at_first_after_its_period_and_for_each_new_request() {
        let at = |began_ms, request| Some(Verification { began_ms, request, damaged: 0 });
        for (verify_request, last, period_ms, expected) in [
            (None, None, 100, true),
            (None, None, 0, false),
            (None, at(901, None), 100, false),
            (None, at(900, None), 100, true),
            (None, at(5000, None), 100, true),
            (Some(1), at(999, None), 0, true),
            (Some(1), at(999, Some(2)), 100, true),
            (Some(1), at(999, Some(1)), 100, false),
        ] {
            let mirror = MirrorFolder { verify_request, ..MirrorFolder::default() };
            let log = VerificationLog { last, unfinished: None };
            assert_eq!(is_due(&mirror, &log, period_ms, 1000), expected, "{verify_request:?} {last:?} {period_ms}");
        }
    }
}
