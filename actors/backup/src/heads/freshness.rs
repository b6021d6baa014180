//! A state directory or a target can go back in time, as when it is restored from an older copy. One rule covers both:
//! **a target's head is compared with the record of it before that head is replaced or a sector is deleted there.**
//!
//! If the two differ and the head belongs to another history, nothing is written or deleted. Otherwise the target is
//! listed, its missing copies are marked as lost, and the record is corrected. The work is then planned again, because
//! the old plan rested on a wrong record. A target that does not answer proves nothing, and its record stays.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::health::restorable::RestorableBackups;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Copy, HeadPointer, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId, ZoneAlias};
use zoneward_targets::{ObjectName, Target, TargetError};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::{chain, dropped};
use zoneward_zone::util::parallel;
use zoneward_zone::{PublishedHead, Zone};

use crate::copies::listing;
use crate::heads::forced_start;
use crate::heads::headchain::{SignedHead, signed_head};
use crate::heads::lineage::{HeadRecord, is_own};

/// Bytes of a pointer at most.
pub const POINTER_LEN_MAX: u64 = 1 << 20;

/// The result of reading a target's head.
pub(crate) type ReadHead = Result<Vec<u8>, TargetError>;

pub(crate) fn read_head(target: &dyn Target, alias: ZoneAlias) -> ReadHead {
    target.get_object(alias, ObjectName::Pointer, POINTER_LEN_MAX)
}

#[derive(Debug, Default)]
pub struct HeadCheck {
    /// The state was wrong about the target, and has been corrected. Work that was planned before may no longer be due.
    pub is_corrected: bool,
    /// The message for the user, if the target was rolled back or has lost its head.
    pub warning: Option<Text>,
}

/// Compares a target's head with the record, and corrects the state if they differ. Fails with
/// [`ZoneError::OlderHome`] if the head belongs to another history, and also if it cannot be read.
pub fn verify_head(zone: &mut Zone, id: TargetId) -> Result<HeadCheck, ZoneError> {
    // The private state of an offline backup has no heads, and deletes only copies that it has begun itself.
    if zone.is_offline() {
        return Ok(HeadCheck::default());
    }
    let Some(target) = zone.target(id).cloned() else { return Ok(HeadCheck::default()) };
    let first = demand_answer(read_head(target.as_ref(), zone.keys().alias(id)))?;
    match differing_head(zone, id, target.as_ref(), &first)? {
        None => Ok(HeadCheck::default()),
        Some(Err(e)) if !is_absent_or_oversized(&e) => Err(e.into()),
        Some(read) => correct_record(zone, id, target.as_ref(), &read),
    }
}

/// Like [`verify_head`], for a head that is about to be replaced. `first` is the caller's read of it.
///
/// A bad block is repaired only by rewriting the head, but a share or a server can give the same errors temporarily. So
/// if the head is unreadable, the target's files decide: another history's head would name an unknown sector.
pub(super) fn verify_before_write(
    zone: &mut Zone,
    id: TargetId,
    target: &dyn Target,
    first: ReadHead,
) -> Result<HeadCheck, ZoneError> {
    let Some(read) = differing_head(zone, id, target, &demand_answer(first)?)? else {
        if !may_hide_rollback(zone.state(), id) {
            return Ok(HeadCheck::default());
        }
        let is_corrected = list_copies(zone, id, target)?.has_changed;
        return Ok(HeadCheck { is_corrected, warning: None });
    };
    if let Err(e) = &read
        && !is_absent_or_oversized(e)
        && !matches!(e, TargetError::Foreign { .. })
        && has_unknown_sectors(zone, id, target)?
    {
        let error = chain(e);
        return Err(ZoneError::Sector(t!(
            "the head record was not replaced, because the target has sectors that are unknown to this state \
             directory and may hold newer checkpoints. If this persists and the state directory is not an old copy, \
             delete pointer.json on the target. Cause: {error}"
        )));
    }
    correct_record(zone, id, target, &read)
}

/// Whether a target may have received copies long after its head, or without one. A snapshot from before those copies
/// has the same head, so only a listing shows a rollback.
fn may_hide_rollback(state: &State, id: TargetId) -> bool {
    let Some(record) = state.targets.get(&id) else { return false };
    let Some(pointer) = record.pointer else { return true };
    let has_missed_a_head = state.head.as_ref().is_some_and(|newest| newest.n.saturating_sub(pointer.n) > 1);
    has_missed_a_head || record.shown().is_some_and(RestorableBackups::is_catching_up)
}

fn is_absent_or_oversized(e: &TargetError) -> bool {
    e.is_not_found() || matches!(e, TargetError::TooLarge { .. })
}

fn recorded_pointer(state: &State, id: TargetId) -> Option<HeadPointer> {
    state.targets.get(&id)?.pointer
}

/// Whether the state's record describes this answer completely.
fn matches_record(state: &State, id: TargetId, read: &ReadHead) -> bool {
    let Some(record) = state.targets.get(&id) else { return true };
    match (record.pointer, read) {
        (Some(pointer), Ok(bytes)) => {
            // A head from before the zone's upgrade has no record of its backups yet.
            record.shown.is_some() && pointer.hash == sha256(&[bytes])
        }
        (None, Err(e)) => e.is_not_found(),
        _ => false,
    }
}

/// For a step that cannot correct the record, and leaves the target alone instead.
pub(crate) fn shows_recorded_head(zone: &Zone, id: TargetId, target: &dyn Target) -> bool {
    matches_record(zone.state(), id, &read_head(target, zone.keys().alias(id)))
}

/// Returns `None` if the target has the recorded head. Otherwise it updates the state and rereads the head: another
/// node may just have written one, and a read error may be transient. The zone's state is older than the result.
fn differing_head(
    zone: &mut Zone,
    id: TargetId,
    target: &dyn Target,
    first: &ReadHead,
) -> Result<Option<ReadHead>, ZoneError> {
    if matches_record(zone.state(), id, first) {
        return Ok(None);
    }
    zone.confirm()?;
    let second = demand_answer(read_head(target, zone.keys().alias(id)))?;
    Ok(if matches_record(zone.state(), id, &second) { None } else { Some(second) })
}

/// Makes the state agree with a target whose head is not the recorded one. The listing comes first, so that a crash
/// leaves the difference for the next comparison.
fn correct_record(zone: &mut Zone, id: TargetId, target: &dyn Target, read: &ReadHead) -> Result<HeadCheck, ZoneError> {
    let record_of = |state: &State| state.targets.get(&id).map(|record| (record.pointer, record.shown().cloned()));
    let before = record_of(zone.state());
    let recorded = recorded_pointer(zone.state(), id);
    let head = shown(zone, read);
    if let Some(theirs) = confirmed_unknown_head(zone, id, read)? {
        let is_given_up = zone.left_behind().is_some_and(|given_up| theirs.n <= given_up.n);
        if !is_given_up {
            return Err(older_home(zone, id, theirs));
        }
        // The other history may have deleted copies that this one counts on.
        return Ok(HeadCheck { is_corrected: list_copies(zone, id, target)?.has_changed, warning: None });
    }
    let listed = list_copies(zone, id, target)?;
    let mut warning = None;
    let mut expected = recorded;
    if let Some(recorded) = recorded
        && let Some(what) = describe_rollback(recorded, read, head.as_ref())
    {
        let report = Command::Misshown { target: id, wrote: recorded.hash, what: what.clone() };
        // A refusal means that another node has written a new head meanwhile, or has removed the target.
        if zone.chore(|authority| authority.offer(report))? {
            let name = target_name(zone, id);
            warning = Some(t!("target {name} returned {what}: the target was rolled back or has lost data"));
            expected = None;
        }
    }
    if let Some(head) = &head {
        record_own_head(zone, id, head, &listed.files, expected)?;
    }
    Ok(HeadCheck { is_corrected: listed.has_changed || record_of(zone.state()) != before, warning })
}

/// Describes a head that is missing, invalid, or older than the recorded one.
fn describe_rollback(recorded: HeadPointer, read: &ReadHead, head: Option<&SignedHead>) -> Option<Text> {
    let n = recorded.n;
    match (head, read) {
        (Some(head), _) if head.payload.n >= n => None,
        (Some(head), _) => {
            Some(t!("head record {}, which is older than the head record {n} that was written to it", head.payload.n))
        }
        (None, Ok(_)) => Some(t!("data that is not a head record of this zone, instead of head record {n}")),
        (None, Err(e)) if e.is_not_found() => Some(t!("no head record, although head record {n} was expected")),
        (None, Err(TargetError::TooLarge { .. })) => Some(t!("an oversized file instead of head record {n}")),
        // An unreadable file may well be the right head.
        (None, Err(_)) => None,
    }
}

/// Records a head that was found on a target, unless another publisher has replaced the `expected` record or is about
/// to.
fn record_own_head(
    zone: &mut Zone,
    id: TargetId,
    head: &SignedHead,
    files: &BTreeSet<CopyId>,
    expected: Option<HeadPointer>,
) -> Result<(), ZoneError> {
    zone.confirm()?;
    let state = zone.state();
    let publisher = state.lease_of(&Work::Publish { target: id });
    let has_other_publisher = publisher.is_some_and(|lease| Some(lease.epoch) != zone.epoch());
    if has_other_publisher || recorded_pointer(state, id) != expected {
        return Ok(());
    }
    let has_system_data = lists_system_data(state, head, files);
    if let Some(HeadRecord { pointer, shown }) = HeadRecord::of(state, zone.keys().alias(id), head, has_system_data) {
        let record = Command::PublishedPointer { target: id, n: pointer.n, hash: pointer.hash, shown };
        // A refusal means that the target was removed meanwhile.
        zone.chore(|authority| authority.offer(record))?;
    }
    Ok(())
}

/// Whether a target's files include the system sector that a head names, and its base if the state knows of one.
fn lists_system_data(state: &State, head: &SignedHead, files: &BTreeSet<CopyId>) -> bool {
    let is_listed = |sector: SectorId| state.copies.of(sector).any(|copy| files.contains(&copy.id));
    let has_named_copy = head.payload.copies.iter().any(|named| files.contains(&named.copy));
    let base = state.sectors.get(&head.payload.sector).and_then(|system| system.base);
    (has_named_copy || is_listed(head.payload.sector)) && base.is_none_or(is_listed)
}

/// A target's listing, after it was compared with the state.
struct ListedCopies {
    files: BTreeSet<CopyId>,
    /// A copy was marked as lost, or a lost one is back.
    has_changed: bool,
}

/// Lists a target, and marks the copies that it lacks as lost.
fn list_copies(zone: &mut Zone, id: TargetId, target: &dyn Target) -> Result<ListedCopies, ZoneError> {
    let listed = listing::of(zone.state(), target, zone.keys().alias(id))?;
    let files = listed.sectors.iter().map(|(copy, _)| *copy).collect();
    let before = zone.shared_state();
    let is_hidden = |copy: &Copy| listing::is_hidden(target, copy);
    zone.chore(|authority| listing::compare(authority, &before, (id, listed), is_hidden))?;
    let lost = |state: &State| -> Vec<CopyId> {
        state.copies.values().filter(|copy| copy.target == id && copy.is_damaged_or_lost()).map(|c| c.id).collect()
    };
    Ok(ListedCopies { files, has_changed: lost(&before) != lost(zone.state()) })
}

fn has_unknown_sectors(zone: &mut Zone, id: TargetId, target: &dyn Target) -> Result<bool, ZoneError> {
    let mut unknown = target.list(zone.keys().alias(id))?.sectors;
    unknown.retain(|(copy, _)| !zone.state().copies.contains_key(copy));
    if unknown.is_empty() {
        return Ok(false);
    }
    // Another node may have written them a moment ago.
    zone.confirm()?;
    Ok(unknown.iter().any(|(copy, _)| !zone.state().copies.contains_key(copy)))
}

/// Fails if the target did not respond, since its head may then be a newer one. Other errors stay in the result: the
/// file may be missing or damaged.
fn demand_answer(read: ReadHead) -> Result<ReadHead, TargetError> {
    match read {
        Err(e @ (TargetError::Unreachable { .. } | TargetError::Throttled { .. } | TargetError::Busy { .. })) => Err(e),
        answer => Ok(answer),
    }
}

/// The head that a target shows, if it is readable and a node of this zone signed it.
pub fn shown(zone: &Zone, read: &ReadHead) -> Option<SignedHead> {
    let head = signed_head(read.as_ref().ok()?, zone.owner().sign_public())?;
    // Ignore a head whose node this state directory knows under another key. An unknown node may have joined since.
    if let Some(known) = zone.state().nodes.get(&head.certificate.node)
        && known.public_key != STANDARD.encode(head.certificate.public_key)
    {
        return None;
    }
    Some(head)
}

/// Whether a head on a target belongs to another history than this state's.
pub fn is_unknown(zone: &Zone, id: TargetId, head: &SignedHead) -> bool {
    !is_own(zone.state(), &forced_start::read(&zone.home), id, head)
}

fn unknown_head(zone: &Zone, id: TargetId, read: &ReadHead) -> Option<PublishedHead> {
    let head = shown(zone, read)?;
    if !is_unknown(zone, id, &head) {
        return None;
    }
    Some(PublishedHead { n: head.payload.n, payload_hash: head.payload_hash(), time_ms: head.payload.time_ms })
}

/// Like [`unknown_head`], but it updates the state first: another node may have written the head a moment ago.
fn confirmed_unknown_head(zone: &mut Zone, id: TargetId, read: &ReadHead) -> Result<Option<PublishedHead>, ZoneError> {
    if unknown_head(zone, id, read).is_none() {
        return Ok(None);
    }
    zone.confirm()?;
    Ok(unknown_head(zone, id, read))
}

/// Fails where [`verify_head`] does, but changes nothing, so that a dry run can use it.
pub fn demand_own_head(zone: &mut Zone, id: TargetId) -> Result<(), ZoneError> {
    let Some(target) = zone.target(id) else { return Ok(()) };
    let read = match read_head(target.as_ref(), zone.keys().alias(id)) {
        Err(e) if !is_absent_or_oversized(&e) => return Err(e.into()),
        read => read,
    };
    match confirmed_unknown_head(zone, id, &read)? {
        Some(theirs) => Err(older_home(zone, id, theirs)),
        None => Ok(()),
    }
}

/// Fails if a target shows that the zone continued without this state directory.
pub fn demand_newest(zone: &mut Zone) -> Result<(), ZoneError> {
    let heads = TargetHeads::read(zone);
    zone.chore(|authority| authority.confirmed_view())?;
    heads.refuse_older_home(zone, false)
}

/// The heads of all targets that are open.
pub struct TargetHeads(pub Vec<(TargetId, ReadHead)>);

impl TargetHeads {
    pub fn read(zone: &Zone) -> Self {
        Self(parallel::each(zone.targets(), |(id, target)| (*id, read_head(target.as_ref(), zone.keys().alias(*id)))))
    }

    /// Like [`Self::read`], without the targets that time out. Their calls finish in the background.
    pub fn read_within(zone: &Zone, time: Duration) -> Self {
        let (answer, answers) = crossbeam_channel::bounded(zone.targets().len());
        for (id, target) in zone.targets() {
            let id = *id;
            let target = target.clone();
            let alias = zone.keys().alias(id);
            let answer = answer.clone();
            // After the timeout, nobody receives the answer.
            let ask = move || drop(answer.send((id, read_head(target.as_ref(), alias))));
            dropped("request the head record from a target", std::thread::Builder::new().name("ask".into()).spawn(ask));
        }
        drop(answer);
        let until = Instant::now() + time;
        Self(std::iter::from_fn(|| answers.recv_deadline(until).ok()).collect())
    }

    /// True if the target sent its head, or said that it has none.
    pub fn has_answered(&self, target: TargetId) -> bool {
        let is_answer = |read: &ReadHead| match read {
            Ok(_) => true,
            Err(e) => e.is_not_found(),
        };
        self.0.iter().any(|(id, read)| *id == target && is_answer(read))
    }

    /// Corrects the state before a backup, so that it builds on no copy that a target has lost. A target that has
    /// missed a backup is listed even if its head is the recorded one. Returns the warnings for the user.
    pub fn correct_records(&self, zone: &mut Zone) -> Result<Vec<Text>, ZoneError> {
        let mut warnings = Vec::new();
        for (id, read) in &self.0 {
            match correct_before_backup(zone, *id, read) {
                Ok(warning) => warnings.extend(warning),
                // One target must not stop the backup. The comparison is repeated before its next head.
                failed @ Err(ZoneError::Target(_) | ZoneError::OlderHome { .. }) => dropped("check a target", failed),
                Err(e) => return Err(e),
            }
        }
        Ok(warnings)
    }

    /// Fails if a target shows that the zone continued without this state directory. With `go_on` the owner confirms
    /// that this state directory is the right one, and the unknown heads are abandoned.
    pub fn refuse_older_home(&self, zone: &mut Zone, go_on: bool) -> Result<(), ZoneError> {
        for (id, read) in &self.0 {
            if let Some(head) = unknown_head(zone, *id, read) {
                if !go_on {
                    return Err(older_home(zone, *id, head));
                }
                zone.leave_behind(head);
            }
        }
        Ok(())
    }
}

fn correct_before_backup(zone: &mut Zone, id: TargetId, read: &ReadHead) -> Result<Option<Text>, ZoneError> {
    let Some(target) = zone.target(id).cloned() else { return Ok(None) };
    let is_answer = match read {
        Ok(_) => true,
        Err(TargetError::Unreachable { .. }) => return Ok(None),
        Err(e) => is_absent_or_oversized(e),
    };
    if is_answer
        && !zone.is_offline()
        && let Some(differing) = differing_head(zone, id, target.as_ref(), read)?
    {
        return Ok(correct_record(zone, id, target.as_ref(), &differing)?.warning);
    }
    let is_behind = !zone.state().up_to_date().contains(&id);
    if is_behind && zone.state().copies.values().any(|copy| copy.target == id && copy.is_stored()) {
        list_copies(zone, id, target.as_ref())?;
    }
    Ok(None)
}

fn target_name(zone: &Zone, id: TargetId) -> String {
    zone.state().targets.get(&id).map_or_else(|| id.to_string(), |target| target.name.clone())
}

fn older_home(zone: &Zone, id: TargetId, head: PublishedHead) -> ZoneError {
    ZoneError::OlderHome { target: target_name(zone, id), theirs: head.n }
}

#[cfg(test)]
mod tests {
    use zoneward_targets::Op;

    use super::*;

    #[test]
    fn a_timeout_is_no_answer_about_a_head_but_a_bad_block_is() {
        let op = Op::GetObject;
        let what = String::new;
        for (error, is_answer) in [
            (TargetError::Unreachable { op, what: what(), reason: "timed out".into() }, false),
            (TargetError::Throttled { op, what: what(), wait_ms: None }, false),
            (TargetError::Busy { op, what: what() }, false),
            (TargetError::NotFound { op, what: what() }, true),
            (TargetError::Io { op, what: what(), source: std::io::Error::from_raw_os_error(5) }, true),
        ] {
            let text = error.to_string();
            assert_eq!(demand_answer(Err(error)).is_ok(), is_answer, "{text}");
        }
    }
}
