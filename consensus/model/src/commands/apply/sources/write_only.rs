//! Whoever takes over a node must not be able to read the past of a write-only source ([`crate::sources::write_only`]).
//!
//! This module marks such sources and sectors, deletes their keys from the state, and checks the copies that are made
//! without a key. A key is deleted only when each stored copy has a known hash, and no copy is being made: afterwards
//! the zone can only relay and compare stored bytes. The commands that raise the feature level are here too.

use std::collections::BTreeSet;

use zoneward_base::ids::{CopyId, Digest, SectorId, SourceId};

use crate::commands::Command;
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::limits::FORGET_KEYS_MAX;
use crate::records::Copy;
use crate::retention::versions;
use crate::sources::write_only::{copies_of, may_forget};

/// Raises the feature level, unless the zone has more nodes than the proposer knew.
pub fn raise_level(change: &mut StateChange<'_>, level: u32, devices: u32) -> ApplyResult {
    if level > crate::commands::LEVEL {
        return Err(Refusal::Range("the feature level"));
    }
    // A node that joined meanwhile may run an older release.
    if change.state.nodes.len() > devices as usize {
        return Err(Refusal::State("a zone with several nodes"));
    }
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    let gains_versions = zone.feature_level < versions::LEVEL && level >= versions::LEVEL;
    zone.feature_level = zone.feature_level.max(level);
    change.rows.insert(StateRow::Zone);
    if gains_versions && change.state.policy.retention.is_some() && change.state.newest().is_some() {
        change.state.policy.keeps_whole_checkpoints = true;
        change.rows.insert(StateRow::Policy);
    }
    if level > crate::commands::BASE_LEVEL {
        crate::commands::apply::parallel::switch_on(change);
    }
    Ok(())
}

/// Records the hash of a copy's stored bytes. A hash that is known never changes.
pub fn identify(change: &mut StateChange<'_>, copy: CopyId, stored_id: Digest) -> ApplyResult {
    let record = change.state.copies.get_mut(&copy).ok_or(Refusal::Unknown("the copy"))?;
    if !record.is_stored() {
        return Err(Refusal::State("the copy"));
    }
    if let Some(known) = record.stored_id
        && known != stored_id
    {
        return Err(Refusal::Differs("the stored bytes of the copy"));
    }
    record.stored_id = Some(stored_id);
    change.rows.insert(StateRow::Copy(copy));
    Ok(())
}

/// Deletes the keys of all copies of these sectors.
pub fn forget(change: &mut StateChange<'_>, sectors: &[SectorId]) -> ApplyResult {
    if sectors.len() > FORGET_KEYS_MAX {
        return Err(Refusal::Range("the number of sectors"));
    }
    let sectors: BTreeSet<SectorId> = sectors.iter().copied().collect();
    let copies_by_sector = copies_of(change.state, &sectors);
    for id in &sectors {
        // A sector that left the state meanwhile has no keys either.
        let Some(sector) = change.state.sectors.get(id) else { continue };
        let copies = copies_by_sector.get(id).map(Vec::as_slice).unwrap_or_default();
        if !may_forget(change.state, sector, copies) {
            return Err(Refusal::State("the sector"));
        }
    }
    for copy in change.state.copies.select_mut(|copy| sectors.contains(&copy.sector) && !copy.is_keyless()) {
        copy.sealed_dek.clear();
        // The keys of the challenges were derived from the copy's key.
        copy.stripes = None;
        change.rows.insert(StateRow::Copy(copy.id));
    }
    Ok(())
}

/// Sets whether a source is write-only. With `older`, its earlier sectors lose their keys too.
pub fn set(change: &mut StateChange<'_>, source: SourceId, write_only: bool, older: bool) -> ApplyResult {
    let record = change.state.sources.get_mut(&source).ok_or(Refusal::Unknown("the source"))?;
    if older && !write_only {
        return Err(Refusal::Differs("the request to discard older keys of a source that is not write-only"));
    }
    if write_only {
        crate::commands::apply::sources::mirrors::refuse_mirrored(record)?;
    }
    record.write_only = write_only;
    change.rows.insert(StateRow::Source(source));
    if !older {
        return Ok(());
    }
    let mut marked = change.state.older_of(source);
    // Earlier system data contains the keys of these sectors, sealed to the zone.
    marked.extend(change.state.sectors.values().filter(|it| it.system && it.is_sealed()).map(|it| it.id));
    crate::records::system_data::changes::clear(change);
    for id in marked {
        if let Some(sector) = change.state.sectors.get_mut(&id)
            && !sector.write_only
        {
            sector.write_only = true;
            change.rows.insert(StateRow::Sector(id));
        }
    }
    Ok(())
}

/// Checks how a copy may be opened. While the zone has keys of the sector, the copy needs a key. Afterwards it must
/// repeat the bytes of a copy whose stored id is known; that id is returned.
pub fn may_open(change: &StateChange<'_>, command: &Command) -> Result<Option<Digest>, Refusal> {
    let Command::OpenCopy { sector, header, header_hash, sealed_dek, relayed, .. } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    let Some(from) = relayed else {
        if sealed_dek.is_empty() {
            return Err(Refusal::Range("the copy's key"));
        }
        // The proposer did not know yet that the keys were deleted.
        if change.state.is_keyless(*sector) && has_copies(change, *sector) {
            return Err(Refusal::State("the sector's keys"));
        }
        return Ok(None);
    };
    if !sealed_dek.is_empty() || !crate::commands::apply::sectors::is_sealed(change.state, *sector) {
        return Err(Refusal::State("the sector's keys"));
    }
    let is_original = |copy: &&Copy| {
        let has_same_header = copy.header_hash == *header_hash && copy.header == *header;
        copy.sector == *sector && copy.named() == *from && has_same_header && copy.stored_id.is_some()
    };
    let original = change.state.copies.values().find(is_original).ok_or(Refusal::Differs("the relayed copy"))?;
    Ok(original.stored_id)
}

fn has_copies(change: &StateChange<'_>, sector: SectorId) -> bool {
    change.state.copies.values().any(|copy| copy.sector == sector)
}

#[cfg(test)]
mod tests {
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::commands::idempotency::took_effect;
    use crate::planning::work::Work;
    use crate::records::export::{export_state, import_state};
    use crate::records::{CheckpointKind, CopyState, RelayOrigin, State};
    use crate::samples as s;
    use crate::sources::write_only::{due, with_keys};

    fn say(state: &mut State, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        let done = apply(state, index, 1000, s::node(), &command).0;
        assert!(
            done != CommandOutcome::Done
                || took_effect(state, s::node(), &command)
                || matches!(command, Command::SetWriteOnly { .. })
        );
        done
    }

    fn write_only(source: u8, older: bool) -> Command {
        Command::SetWriteOnly { source: s::source(source), write_only: true, older }
    }

    /// Copies `source` relays: the second repeats the bytes of the first.
    fn relay(copy: u8, target: u8, from: u8, from_target: u8) -> Command {
        let Command::OpenCopy { copy, sector, target, alias, header, .. } = s::open_copy(copy, 1, target) else {
            unreachable!()
        };
        let Command::OpenCopy { copy: of, alias: at, header_hash, .. } = s::open_copy(from, 1, from_target) else {
            unreachable!()
        };
        let relayed = Some(RelayOrigin { copy: of, alias: at });
        Command::OpenCopy { copy, sector, target, alias, header, header_hash, sealed_dek: String::new(), relayed }
    }

    fn store(copy: u8, id: u8) -> Command {
        Command::StoreCopy { copy: s::copy(copy), stored_len: 9000, stored_id: Some(s::digest(id)) }
    }

    /// A write-only sector with one of two copies, in a checkpoint that still runs.
    fn begun() -> State {
        let mut v = s::begin();
        v.extend(s::backup(1, CheckpointKind::Full, 1, true));
        for c in &mut v {
            if let Command::OpenSector { write_only, .. } = c {
                *write_only = true;
            }
        }
        v.truncate(v.len() - 2);
        s::state_after(&v)
    }

    #[test]
    fn keys_are_deleted_only_after_all_copies_are_made() {
        let mut state = begun();
        let mut steps = vec![s::finish_task(1, 1), s::store(1), s::open_copy(2, 1, 2)];
        steps.push(store(2, 2));
        for command in steps {
            assert_eq!(due(&state), [], "before {command:?}");
            assert_eq!(say(&mut state, command), CommandOutcome::Done);
        }
        assert_eq!(due(&state), [s::sector(1)]);
        let forget = Command::ForgetKeys { sectors: vec![s::sector(1), s::sector(9)] };
        assert_eq!(say(&mut state, forget.clone()), CommandOutcome::Done);
        assert_eq!((due(&state), with_keys(&state).count()), (vec![], 0));
        assert!(state.is_keyless(s::sector(1)) && state.keyless().contains(&s::sector(1)));
        assert_eq!(say(&mut state, forget), CommandOutcome::Done, "said again, it changes nothing");
        // A node that has not heard of it cannot make a copy with a key.
        state.copies.get_mut(&s::copy(2)).unwrap().state = CopyState::Lost;
        assert!(matches!(say(&mut state, s::open_copy(3, 1, 2)), CommandOutcome::Refused(_)));
    }

    #[test]
    fn sectors_with_open_or_unhashed_copies_keep_their_keys() {
        let mut state = begun();
        s::all_done(&mut state, &[s::finish_task(1, 1), s::store(1)]);
        let forget = Command::ForgetKeys { sectors: vec![s::sector(1)] };
        let copy = Work::Copy { sector: s::sector(1), target: s::target(2) };
        let mut held = state.clone();
        s::all_done(&mut held, &[Command::StartNode { incarnation: 1, version: "0".into() }]);
        assert_eq!(say(&mut held, Command::Claim { incarnation: 1, work: vec![copy] }), CommandOutcome::Done);
        assert!(matches!(say(&mut held, forget.clone()), CommandOutcome::Refused(_)));
        let mut open = state.clone();
        s::all_done(&mut open, &[s::open_copy(2, 1, 2)]);
        assert!(matches!(say(&mut open, forget.clone()), CommandOutcome::Refused(_)));
        let mut unknown = state.clone();
        unknown.copies.get_mut(&s::copy(1)).unwrap().stored_id = None;
        assert!(matches!(say(&mut unknown, forget.clone()), CommandOutcome::Refused(_)));
        let mut readable = state.clone();
        readable.sectors.get_mut(&s::sector(1)).unwrap().write_only = false;
        assert!(matches!(say(&mut readable, forget.clone()), CommandOutcome::Refused(_)));
        assert_eq!(say(&mut state, forget), CommandOutcome::Done);
    }

    #[test]
    fn a_copy_without_a_stored_id_gets_one_once_and_then_loses_its_key() {
        let mut state = begun();
        s::all_done(&mut state, &[s::finish_task(1, 1), s::store(1), s::open_copy(2, 1, 2)]);
        let identify = |id| Command::IdentifyCopy { copy: s::copy(2), stored_id: s::digest(id) };
        let mut open = state.clone();
        assert!(matches!(say(&mut open, identify(2)), CommandOutcome::Refused(_)), "it is not stored yet");
        s::all_done(&mut state, &[Command::StoreCopy { copy: s::copy(2), stored_len: 9000, stored_id: None }]);
        let lacks = |state: &State| state.copies.values().filter(|c| state.awaits_id(c)).count();
        assert_eq!((due(&state), lacks(&state)), (vec![], 1));
        let audit = Work::Audit { target: s::target(2), copy: s::copy(2) };
        assert_eq!(crate::health::audits::due(&state, 1000), [(audit, crate::health::audits::AuditDepth::WHOLE)]);
        // A copy that is lost meanwhile holds up nothing, and never counts again.
        let mut lost = state.clone();
        let mark = |state| Command::MarkCopy { copy: s::copy(2), state };
        s::all_done(&mut lost, &[mark(CopyState::Lost), Command::ForgetKeys { sectors: vec![s::sector(1)] }]);
        assert!(matches!(say(&mut lost, mark(CopyState::Stored)), CommandOutcome::Refused(_)));
        assert_eq!(say(&mut state, identify(2)), CommandOutcome::Done);
        assert_eq!(crate::health::audits::due(&state, 1000), []);
        assert!(matches!(say(&mut state, identify(3)), CommandOutcome::Refused(_)), "other bytes");
        assert_eq!((due(&state), lacks(&state)), (vec![s::sector(1)], 0));
    }

    #[test]
    fn a_second_device_keeps_the_level_down() {
        let mut state = begun();
        let mut second = state.nodes[&s::node()].clone();
        second.id.0[0] ^= 1;
        state.nodes.insert(second.id, second);
        assert!(matches!(
            say(&mut state, Command::Upgrade { level: crate::commands::LEVEL, devices: 1 }),
            CommandOutcome::Refused(_)
        ));
    }

    #[test]
    fn a_relayed_copy_with_other_bytes_is_refused() {
        let mut state = begun();
        s::all_done(&mut state, &[s::finish_task(1, 1), s::store(1)]);
        assert_eq!(say(&mut state, Command::ForgetKeys { sectors: vec![s::sector(1)] }), CommandOutcome::Done);
        // The source copy is unknown, has another header, or the new copy comes with a key.
        let wrong = [
            relay(2, 2, 7, 1),
            relay(2, 2, 1, 2),
            match relay(2, 2, 1, 1) {
                Command::OpenCopy { copy, sector, target, alias, header, header_hash, relayed, .. } => {
                    let sealed_dek = "ZGVr".into();
                    Command::OpenCopy { copy, sector, target, alias, header, header_hash, sealed_dek, relayed }
                }
                other => other,
            },
        ];
        for command in wrong {
            assert!(matches!(say(&mut state, command.clone()), CommandOutcome::Refused(_)), "{command:?}");
        }
        assert_eq!(say(&mut state, relay(2, 2, 1, 1)), CommandOutcome::Done);
        assert!(matches!(say(&mut state, store(2, 9)), CommandOutcome::Refused(_)), "other bytes");
        assert_eq!(say(&mut state, store(2, 1)), CommandOutcome::Done);
        let made = &state.copies[&s::copy(2)];
        assert!(made.is_keyless() && made.named().copy == s::copy(1));
        // A relay of a relayed copy names the first copy too.
        state.copies.get_mut(&s::copy(1)).unwrap().state = CopyState::Lost;
        assert_eq!(say(&mut state, relay(3, 1, 1, 1)), CommandOutcome::Done);
    }

    #[test]
    fn system_data_never_holds_keys_of_write_only_sectors() {
        let mut state = begun();
        let mut text = Vec::new();
        export_state(&state, &mut text).unwrap();
        assert!(!String::from_utf8(text.clone()).unwrap().contains("ZGVr"));
        assert_eq!(state.copies[&s::copy(1)].sealed_dek, "ZGVr", "here it is still needed");
        state.copies.get_mut(&s::copy(1)).unwrap().sealed_dek.clear();
        assert_eq!(import_state(&text[..]).unwrap(), state);
    }

    #[test]
    fn older_sectors_become_write_only_unless_a_readable_source_needs_them() {
        let mut v = s::begin();
        v.extend(s::backup(1, CheckpointKind::Full, 1, true));
        v.extend(s::backup(2, CheckpointKind::Full, 2, true));
        v.extend(s::backup(3, CheckpointKind::Incremental, 1, false));
        let mut state = s::state_after(&v);
        // Source 2 names content in the first sector of source 1.
        state.layers.get_mut(&s::layer(2)).unwrap().refs = Some([s::sector(1)].into());
        assert!(matches!(
            say(&mut state, Command::SetWriteOnly { source: s::source(1), write_only: false, older: true }),
            CommandOutcome::Refused(_)
        ));
        assert_eq!(say(&mut state, write_only(1, false)), CommandOutcome::Done);
        assert!(state.sectors.values().all(|s| !s.write_only));
        assert_eq!(say(&mut state, write_only(1, true)), CommandOutcome::Done);
        let marked = |state: &State| state.sectors.values().filter(|s| s.write_only).map(|s| s.id).collect::<Vec<_>>();
        assert_eq!(marked(&state), [s::sector(3)]);
        // If the references of a readable source were not recorded, all sectors stay readable.
        let mut unknown = state.clone();
        unknown.layers.get_mut(&s::layer(2)).unwrap().refs = None;
        unknown.sectors.get_mut(&s::sector(3)).unwrap().write_only = false;
        assert_eq!(say(&mut unknown, write_only(1, true)), CommandOutcome::Done);
        assert_eq!(marked(&unknown), []);
        assert_eq!(say(&mut state, write_only(2, true)), CommandOutcome::Done);
        assert_eq!(marked(&state), [s::sector(1), s::sector(2), s::sector(3)]);
    }
}
