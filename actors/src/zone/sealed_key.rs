//! The owner's sealed keys, as two equal files on each target. The recovery words open nothing else, so the files are
//! checked and repaired each hour and with each head.

use std::sync::Arc;
use std::time::Duration;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, TargetId, ZoneAlias};
use zoneward_sectors::keyfile::OwnerKeyFile;
use zoneward_targets::{ObjectName, Target, TargetError};

use crate::home::Home;
use crate::zone::Zone;
use crate::zone::errors::ZoneError;

/// Bytes of such a file at most.
pub(crate) const KEY_LEN_MAX: u64 = 1 << 16;
/// Another writer gets ten seconds, which is enough for a slow disk.
const BUSY_TRIES: u32 = 100;
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Puts both files. If one cannot be put, the other one is all the same.
pub(crate) fn put(target: &dyn Target, alias: ZoneAlias, bytes: &[u8]) -> Result<(), TargetError> {
    let names = ObjectName::KEYS.into_iter().filter(|name| target.keeps(*name));
    names.map(|name| when_free(BUSY_PAUSE, || target.put_object(alias, name, bytes))).fold(Ok(()), Result::and)
}

/// Waits for another writer of the same file. A daemon fills a new target as soon as the state knows it.
fn when_free(pause: Duration, mut put: impl FnMut() -> Result<(), TargetError>) -> Result<(), TargetError> {
    for _ in 1..BUSY_TRIES {
        match put() {
            Err(TargetError::Busy { .. }) => std::thread::sleep(pause),
            done => return done,
        }
    }
    put()
}

/// The faults in a target's two key files.
pub(crate) struct Wrong {
    /// The right bytes, if one of the two has them.
    right: Option<Vec<u8>>,
    names: Vec<ObjectName>,
    /// The message for the user, if there is one.
    told: Option<String>,
    /// One of them has a passphrase's seal too.
    with_passphrase: bool,
}

/// Compares both files; `None` if they are right, or one of them cannot be read now: that says nothing.
fn wrong(target: &dyn Target, alias: ZoneAlias, wanted: Digest) -> Option<Wrong> {
    let mut found = Wrong { right: None, names: Vec::new(), told: None, with_passphrase: false };
    let names = ObjectName::KEYS.into_iter().filter(|name| target.keeps(*name));
    for (name, read) in crate::at_once::each(names, |name| (name, target.get_object(alias, name, KEY_LEN_MAX))) {
        let what = match read {
            Ok(bytes) if sha256(&[&bytes]) == wanted => {
                found.right = Some(bytes);
                continue;
            }
            Ok(bytes) => {
                found.with_passphrase |= OwnerKeyFile::from_bytes(&bytes).is_ok_and(|f| f.has_passphrase());
                Some("another sealed key of the owner than was written there")
            }
            // Targets that an earlier release filled have one file.
            Err(e) if e.is_not_found() && name == ObjectName::SecondOwnerKey => None,
            Err(e) if e.is_not_found() => Some("no sealed key of the owner"),
            Err(TargetError::TooLarge { .. } | TargetError::Foreign { .. }) => {
                Some("something else in place of the owner's sealed key")
            }
            Err(_) => return None,
        };
        found.names.push(name);
        found.told = what.map(|what| format!("{what} ({})", name.file_name())).or(found.told);
    }
    (!found.names.is_empty()).then_some(found)
}

/// The forms of this home's key file that a target may hold: with the words' seal only, and whole. None if the zone knows
/// that another file took its place.
fn forms(home: &Home, state: &State) -> Option<(Digest, [Vec<u8>; 2])> {
    let kept = fsx::read_limited(&home.owner_key(), KEY_LEN_MAX).ok()?;
    let (file, hash) = (OwnerKeyFile::from_bytes(&kept).ok()?, sha256(&[&kept]));
    let outdated = state.zone.as_ref().is_some_and(|z| is_outdated(z, hash));
    (!outdated).then(|| (hash, [file.without_passphrase().to_bytes(), file.to_bytes()]))
}

/// The key file that the state records for other targets, if this home has it too.
fn like_others(state: &State, but: TargetId, forms: &[Vec<u8>; 2]) -> Option<Vec<u8>> {
    let held = |hash| state.targets.values().any(|t| t.id != but && t.owner_key_hash == Some(hash));
    forms.iter().find(|form| held(sha256(&[form]))).cloned()
}

/// Chooses a target's first sealed key. It is that of the other targets, because this home's file may be older. This
/// home's file is used if the owner last changed the keys here, or no other target can be asked.
fn first(zone: &Zone, id: TargetId) -> Option<Vec<u8>> {
    let state = zone.state();
    let own = forms(&zone.home, state);
    let read = |(other, target): (&TargetId, &Arc<dyn Target>)| {
        let wanted = state.targets.get(other).filter(|t| t.id != id)?.owner_key_hash?;
        let get = |name| target.get_object(zone.keys().alias(*other), name, KEY_LEN_MAX).ok();
        ObjectName::KEYS.into_iter().filter_map(get).find(|bytes| sha256(&[bytes]) == wanted)
    };
    let known = own.as_ref().and_then(|(_, forms)| like_others(state, id, forms));
    let theirs = known.or_else(|| zone.targets().iter().find_map(read));
    let newest = state.zone.as_ref().and_then(|z| z.owner_files.last().copied());
    match own {
        Some((hash, [by_words, whole])) if theirs.is_none() || newest == Some(hash) => {
            let with_passphrase = |bytes: Vec<u8>| OwnerKeyFile::from_bytes(&bytes).is_ok_and(|f| f.has_passphrase());
            Some(if theirs.is_some_and(with_passphrase) { whole } else { by_words })
        }
        _ => theirs,
    }
}

/// Gives a target its first sealed key. Where nobody who has the right one can be asked, it gets it with a later head.
pub(crate) fn put_first(zone: &mut Zone, id: TargetId, target: &dyn Target) -> Result<(), ZoneError> {
    let Some(bytes) = first(zone, id) else { return Ok(()) };
    let owner_key_hash = Some(sha256(&[&bytes]));
    zone.propose(Command::SetTarget { target: id, paused: None, owner_key_hash })?;
    Ok(put(target, zone.keys().alias(id), &bytes)?)
}

fn mend(target: &dyn Target, alias: ZoneAlias, names: &[ObjectName], bytes: &[u8]) -> Result<(), TargetError> {
    names.iter().map(|name| target.put_object(alias, *name, bytes)).fold(Ok(()), Result::and)
}

/// The hourly look: puts right what is not, from the other file or from this home, and tells what the target showed. `now`
/// is asked again before anything is written: the owner may be changing the keys.
pub(crate) fn look(
    state: &State,
    id: TargetId,
    target: &dyn Target,
    home: Option<&Home>,
    now: impl Fn() -> Option<Digest>,
) -> Option<Command> {
    let t = state.targets.get(&id)?;
    let Some(wanted) = t.owner_key_hash else {
        // It was added, and that was cut.
        let (_, forms) = home.and_then(|home| forms(home, state))?;
        let bytes = like_others(state, id, &forms).filter(|_| now().is_none())?;
        put(target, t.alias, &bytes).ok()?;
        return Some(Command::SetTarget { target: id, paused: None, owner_key_hash: Some(sha256(&[&bytes])) });
    };
    let found = wrong(target, t.alias, wanted)?;
    let right = found.right.or_else(|| {
        let (_, forms) = home.and_then(|home| forms(home, state))?;
        forms.into_iter().find(|form| sha256(&[form]) == wanted)
    });
    if now() != Some(wanted) {
        return None;
    }
    if let Some(bytes) = right {
        // A failed write is tried again at the next look, and with the next head.
        crate::log::dropped("put the owner's key back on a target", mend(target, t.alias, &found.names, &bytes));
    }
    Some(Command::Misshown { target: id, wrote: t.pointer?.hash, what: found.told? })
}

/// Reads both files for [`put_back`].
pub(crate) fn faults(zone: &Zone, id: TargetId, target: &dyn Target) -> Option<Wrong> {
    wrong(target, zone.keys().alias(id), zone.state().targets.get(&id)?.owner_key_hash?)
}

/// Puts both files right before a head is published: without them, words and target no longer open anything. What cannot be
/// read now is left alone, and so is a target whose key this home does not have; a check names both.
pub(crate) fn put_back(
    zone: &mut Zone,
    id: TargetId,
    target: &dyn Target,
    faults: Option<Wrong>,
) -> Result<(), ZoneError> {
    let Some(wanted) = zone.state().targets.get(&id).and_then(|t| t.owner_key_hash) else {
        return put_first(zone, id, target);
    };
    let alias = zone.keys().alias(id);
    let Some(found) = faults else { return Ok(()) };
    if let Some(bytes) = &found.right {
        return Ok(mend(target, alias, &found.names, bytes)?);
    }
    let Some((own, forms)) = forms(&zone.home, zone.state()) else { return Ok(()) };
    let newest = zone.state().zone.as_ref().and_then(|z| z.owner_files.last().copied());
    match forms.iter().find(|form| sha256(&[form]) == wanted) {
        Some(bytes) => put(target, alias, bytes)?,
        // The change of keys was cut before this target had its turn. A file that nobody knows may be a damaged one.
        None if newest == Some(own) => {
            let bytes = &forms[usize::from(found.with_passphrase)];
            put(target, alias, bytes)?;
            let owner_key_hash = Some(sha256(&[bytes]));
            zone.propose(Command::SetTarget { target: id, paused: None, owner_key_hash })?;
        }
        None => {}
    }
    Ok(())
}

/// The file that a node should get in place of its own: it knows that its own is an older one.
pub(crate) fn newer(zone: &zoneward_consensus::model::Zone, own: Digest) -> Option<Digest> {
    let (newest, older) = zone.owner_files.split_last()?;
    (own != *newest && older.contains(&own)).then_some(*newest)
}

/// Whether the zone knows that another file took the place of this one.
fn is_outdated(zone: &zoneward_consensus::model::Zone, file: Digest) -> bool {
    newer(zone, file).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_writer_is_waited_for_but_not_for_ever() {
        for (busy_for, expected) in [(0, (true, 1)), (3, (true, 4)), (u32::MAX, (false, BUSY_TRIES))] {
            let mut tries = 0;
            let done = when_free(Duration::ZERO, || {
                tries += 1;
                let busy = TargetError::Busy { op: zoneward_targets::Op::PutObject, what: "the key".into() };
                if tries > busy_for { Ok(()) } else { Err(busy) }
            });
            assert_eq!((done.is_ok(), tries), expected);
        }
    }
}
