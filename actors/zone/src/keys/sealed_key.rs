//! Keeps the owner's key file intact on each target.
//!
//! The recovery words open only this file. Without it, the words and the target together recover nothing. So each
//! target has two equal files, which are compared with the hash in the state each hour and before each head, and
//! repaired.
//!
//! The owner may have changed the keys on another node. So a repair never overwrites a file that may be newer than this
//! node knows: that one stays, and the known one is written beside it.

mod remembered;
mod renewal;
mod unknown;

use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{self, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, TargetId, ZoneAlias};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_targets::{ObjectName, Target, TargetError};

pub use self::remembered::remember;
use self::remembered::{remembered, remembered_if_whole};
pub use self::renewal::behind;
pub use self::unknown::retire;
use self::unknown::{ChangedSecret, former, resealed};
use crate::Zone;
use crate::errors::ZoneError;
use crate::home::{StateDir, files};

pub const KEY_LEN_MAX: u64 = files::OWNER_KEY.len_max;
/// The warning for a file that is kept.
pub const KEPT: &str = "a key file unknown to this node was kept, because a newer set of 24 recovery words may open \
     it. Run zoneward key passphrase with the newest words. If nobody changed the keys, run: zoneward key \
     show-recovery";
const NO_KEY_FILE: &str = "the 24 recovery words would not open it, because this node lacks the newest owner key \
     file. Copy owner-key.json from another node or target into the state directory";
/// Another writer gets ten seconds, which is enough for a slow disk.
const BUSY_TRIES: u32 = 100;
const BUSY_PAUSE: Duration = Duration::from_millis(100);

struct Slot {
    name: ObjectName,
    /// `None` if it is missing. Empty if it is too large, or no regular file.
    bytes: Option<Vec<u8>>,
}

struct OwnKeyFile {
    /// The hash of the file as the state directory has it.
    hash: Digest,
    /// The forms that a target may hold: with only the words' seal, and with the passphrase's too.
    forms: [Vec<u8>; 2],
}

impl OwnKeyFile {
    /// `None` if the file cannot be read, or if the zone knows that another file has replaced it.
    fn read(home: &StateDir, state: &State) -> Option<Self> {
        let bytes = fsx::read_limited(&home.owner_key(), KEY_LEN_MAX).ok()?;
        let file = OwnerKeyFile::from_bytes(&bytes).ok()?;
        let hash = hash_of(&bytes);
        if let Some(zone) = &state.zone
            && is_outdated(zone, hash)
        {
            return None;
        }
        Some(Self { hash, forms: [file.without_passphrase().to_bytes(), file.to_bytes()] })
    }

    fn form(&self, with_passphrase: bool) -> &[u8] {
        let [words_only, whole] = &self.forms;
        if with_passphrase { whole.as_slice() } else { words_only.as_slice() }
    }

    /// Whether the state names this file as the result of the owner's last change of keys.
    fn is_newest(&self, state: &State) -> bool {
        let Some(zone) = &state.zone else { return false };
        zone.owner_files.last() == Some(&self.hash)
    }
}

fn hash_of(bytes: &[u8]) -> Digest {
    sha256(&[bytes])
}

fn recorded_hash(state: &State, id: TargetId) -> Option<Digest> {
    state.targets.get(&id)?.owner_key_hash
}

/// The command that records these bytes as a target's key file.
pub(crate) fn record(id: TargetId, bytes: &[u8]) -> Command {
    Command::SetTarget { target: id, paused: None, owner_key_hash: Some(hash_of(bytes)) }
}

fn has_passphrase(bytes: &[u8]) -> bool {
    OwnerKeyFile::from_bytes(bytes).is_ok_and(|file| file.has_passphrase())
}

/// The content of those files that exist.
fn contents(slots: &[Slot]) -> impl Iterator<Item = &[u8]> {
    slots.iter().filter_map(|slot| slot.bytes.as_deref())
}

fn read(target: &dyn Target, alias: ZoneAlias) -> Result<Vec<Slot>, TargetError> {
    read_each(target, alias).into_iter().collect()
}

fn read_each(target: &dyn Target, alias: ZoneAlias) -> Vec<Result<Slot, TargetError>> {
    let slot = |name| match target.get_object(alias, name, KEY_LEN_MAX) {
        Ok(bytes) => Ok(Slot { name, bytes: Some(bytes) }),
        Err(e) if e.is_not_found() => Ok(Slot { name, bytes: None }),
        Err(TargetError::TooLarge { .. } | TargetError::Foreign { .. }) => Ok(Slot { name, bytes: Some(Vec::new()) }),
        Err(e) => Err(e),
    };
    crate::util::parallel::each(ObjectName::KEYS, slot)
}

/// Whether `file` is one of the two files on a target. If it is, the other one may be unreadable.
pub fn is_stored_on(target: &dyn Target, alias: ZoneAlias, file: &OwnerKeyFile) -> Result<bool, TargetError> {
    let bytes = Some(file.to_bytes());
    let slots = read_each(target, alias);
    if slots.iter().flatten().any(|slot| slot.bytes == bytes) {
        return Ok(true);
    }
    // A file that could not be read may be the one.
    for slot in slots {
        slot?;
    }
    Ok(false)
}

/// Whether other words than those of `old` open the key file `new`.
pub fn has_new_words(old: &[u8], new: &[u8]) -> bool {
    resealed(old, new) == Some(ChangedSecret::Words)
}

/// The hashes of the key files that the state or the state directory knows to be old.
fn retired(home: Option<&StateDir>, state: &State) -> Vec<Digest> {
    let mut hashes = Vec::new();
    if let Some(zone) = &state.zone
        && let Some((_newest, older)) = zone.owner_files.split_last()
    {
        hashes.extend_from_slice(older);
    }
    if let Some(home) = home {
        hashes.extend(former(home));
    }
    hashes
}

/// Whether the owner could have made the `held` file after the `known` one.
fn may_be_newer(held: &[u8], known: &[u8], retired: &[Digest]) -> bool {
    resealed(known, held).is_some() && !retired.contains(&hash_of(held))
}

/// The files that the `known` one must not overwrite.
fn kept<'a>(slots: &'a [Slot], known: &[u8], retired: &[Digest]) -> Vec<&'a Slot> {
    let mut kept: Vec<&Slot> = Vec::new();
    for slot in slots {
        if let Some(held) = &slot.bytes
            && may_be_newer(held, known, retired)
        {
            kept.push(slot);
        }
    }
    // Of two equal files, only the one whose name every release reads is kept.
    let are_equal = matches!(kept[..], [one, other] if one.bytes == other.bytes);
    if are_equal {
        kept.retain(|slot| slot.name == ObjectName::OwnerKey);
    }
    kept
}

/// Overwrites the files that differ from `bytes` and are not [`kept`]. If one write fails, the other is still tried.
fn repair(
    target: &dyn Target,
    alias: ZoneAlias,
    slots: &[Slot],
    bytes: &[u8],
    retired: &[Digest],
) -> Result<(), TargetError> {
    let kept = kept(slots, bytes, retired);
    let mut outcome: Result<(), TargetError> = Ok(());
    for slot in slots {
        let is_right = slot.bytes.as_deref() == Some(bytes);
        let is_kept = kept.iter().any(|other| other.name == slot.name);
        if is_right || is_kept {
            continue;
        }
        let written = when_free(BUSY_PAUSE, || target.put_object(alias, slot.name, bytes));
        outcome = outcome.and(written);
    }
    outcome
}

/// Writes both files, except one that may be newer.
pub(crate) fn put(zone: &Zone, id: TargetId, target: &dyn Target, bytes: &[u8]) -> Result<(), TargetError> {
    let alias = zone.keys().alias(id);
    let slots = read(target, alias)?;
    repair(target, alias, &slots, bytes, &retired(Some(&zone.home), zone.state()))
}

/// The distinct key files on the targets that answer, and the remembered ones. Those known to be old are left out.
pub fn shown(zone: &Zone) -> Vec<Vec<u8>> {
    let answers =
        crate::util::parallel::each(zone.targets(), |(id, target)| read(target.as_ref(), zone.keys().alias(*id)));
    let mut files: Vec<Vec<u8>> = answers.into_iter().flatten().flatten().filter_map(|slot| slot.bytes).collect();
    files.extend(remembered_if_whole(&zone.home));
    files.sort();
    files.dedup();
    let retired = retired(Some(&zone.home), zone.state());
    files.retain(|bytes| !retired.contains(&hash_of(bytes)));
    files
}

/// The key files on the targets that newer words than those of `file` may open.
pub fn of_other_words(zone: &Zone, file: &OwnerKeyFile) -> Vec<Vec<u8>> {
    let mut files = shown(zone);
    let bytes = file.to_bytes();
    files.retain(|other| has_new_words(&bytes, other));
    files
}

/// The name of a file that is kept on a target, beside the right one.
pub fn kept_beside(zone: &Zone, id: TargetId, target: &dyn Target) -> Option<ObjectName> {
    let KeyFileFaults { right, slots } = faults(zone, id, target)?;
    let right = right?;
    let retired = retired(Some(&zone.home), zone.state());
    let kept = kept(&slots, &right, &retired);
    Some(kept.first()?.name)
}

/// Retries while another process writes the same file. A daemon fills a new target as soon as the state knows it.
fn when_free(pause: Duration, mut put: impl FnMut() -> Result<(), TargetError>) -> Result<(), TargetError> {
    for _ in 1..BUSY_TRIES {
        match put() {
            Err(TargetError::Busy { .. }) => std::thread::sleep(pause),
            done => return done,
        }
    }
    put()
}

/// A target's key files, of which at least one is missing or differs from the recorded hash.
pub struct KeyFileFaults {
    /// The right bytes, if one of the two files has them.
    right: Option<Vec<u8>>,
    slots: Vec<Slot>,
}

impl KeyFileFaults {
    /// Compares both files with a hash. `None` if they are right, or if one cannot be read now, which proves nothing.
    fn find(target: &dyn Target, alias: ZoneAlias, wanted: Digest) -> Option<Self> {
        let slots = read(target, alias).ok()?;
        let mut right = None;
        let mut has_fault = false;
        for slot in &slots {
            match &slot.bytes {
                Some(bytes) if hash_of(bytes) == wanted => right = Some(bytes.clone()),
                _ => has_fault = true,
            }
        }
        if has_fault { Some(Self { right, slots }) } else { None }
    }

    fn message(&self) -> Option<Text> {
        self.slots.iter().rev().find_map(|slot| {
            let what = match &slot.bytes {
                Some(_) if slot.bytes == self.right => return None,
                Some(bytes) if bytes.is_empty() => "other data instead of the encrypted owner key",
                Some(_) => "an encrypted owner key that differs from the one written to it",
                // Targets that an earlier release filled have one file.
                None if slot.name == ObjectName::SecondOwnerKey => return None,
                None => "no encrypted owner key",
            };
            Some(t!("{what:t} ({})", slot.name.file_name()))
        })
    }
}

/// The first of the `candidates` that the state records for a target other than `except`.
fn like_others(state: &State, except: TargetId, candidates: &[Vec<u8>]) -> Option<Vec<u8>> {
    let is_recorded = |hash| state.targets.values().any(|t| t.id != except && t.owner_key_hash == Some(hash));
    candidates.iter().find(|bytes| is_recorded(hash_of(bytes))).cloned()
}

/// Downloads the recorded key file from the first target, other than `except`, that has it intact.
fn fetch_from_others(zone: &Zone, except: TargetId) -> Option<Vec<u8>> {
    for (&id, target) in zone.targets() {
        if id == except {
            continue;
        }
        let Some(wanted) = recorded_hash(zone.state(), id) else { continue };
        for name in ObjectName::KEYS {
            if let Ok(bytes) = target.get_object(zone.keys().alias(id), name, KEY_LEN_MAX)
                && hash_of(&bytes) == wanted
            {
                return Some(bytes);
            }
        }
    }
    None
}

/// Chooses a target's first key file. It is that of the other targets, because this state directory's file may be
/// older. This state directory's file is used if it is known to be the newest, or if that of the others cannot be had.
fn choose_first(zone: &Zone, id: TargetId, remembered: &[Vec<u8>]) -> Option<Vec<u8>> {
    let state = zone.state();
    let own = OwnKeyFile::read(&zone.home, state);
    let theirs = own
        .as_ref()
        .and_then(|own| like_others(state, id, &own.forms))
        .or_else(|| fetch_from_others(zone, id))
        .or_else(|| like_others(state, id, remembered));
    let Some(own) = own else { return theirs };
    let chosen = match theirs {
        Some(theirs) if own.is_newest(state) => own.form(has_passphrase(&theirs)).to_vec(),
        Some(theirs) => theirs,
        None => own.form(false).to_vec(),
    };
    Some(chosen)
}

/// Gives a target its first key file. If none can be had now, the target gets it with a later head.
fn put_first(zone: &mut Zone, id: TargetId, target: &dyn Target) -> Result<(), ZoneError> {
    let Some(bytes) = first_file(zone, id)? else { return Ok(()) };
    zone.propose(record(id, &bytes))?;
    Ok(write_first(zone, id, target, &bytes)?)
}

/// The first key file of a target, which the zone need not have yet. `None` if none can be had now.
pub(crate) fn first_file(zone: &Zone, id: TargetId) -> Result<Option<Vec<u8>>, ZoneError> {
    Ok(choose_first(zone, id, &remembered(&zone.home)?))
}

pub(crate) fn write_first(zone: &Zone, id: TargetId, target: &dyn Target, bytes: &[u8]) -> Result<(), TargetError> {
    // The newest words must open this target too, whichever they are. So a file that may be newer is copied first.
    if let Ok(file) = OwnerKeyFile::from_bytes(bytes)
        && let Some(unknown) = of_other_words(zone, &file).pop()
    {
        put(zone, id, target, &unknown)?;
    }
    put(zone, id, target, bytes)
}

/// The hourly check. It repairs a target's key files from the other file or from this state directory, and returns a
/// command that reports the fault. The owner may be changing the keys, so `now` is asked for the recorded hash before
/// any write.
pub fn look(
    state: &State,
    id: TargetId,
    target: &dyn Target,
    home: Option<&StateDir>,
    now: impl Fn() -> Option<Digest>,
) -> Option<Command> {
    let known = state.targets.get(&id)?;
    let alias = known.alias;
    let Some(wanted) = known.owner_key_hash else {
        // Adding the target was interrupted before it got a key file.
        let own = OwnKeyFile::read(home?, state)?;
        let bytes = like_others(state, id, &own.forms)?;
        let has_one_by_now = now().is_some();
        if has_one_by_now {
            return None;
        }
        let slots = read(target, alias).ok()?;
        repair(target, alias, &slots, &bytes, &retired(home, state)).ok()?;
        return Some(record(id, &bytes));
    };
    let found = KeyFileFaults::find(target, alias, wanted)?;
    let right = found.right.clone().or_else(|| find_in_home(home?, state, wanted));
    let keys_have_changed = now() != Some(wanted);
    if keys_have_changed {
        return None;
    }
    if let Some(bytes) = right {
        // A failed write is retried at the next check, and with the next head.
        let repaired = repair(target, alias, &found.slots, &bytes, &retired(home, state));
        crate::util::log::dropped("rewrite the owner key on a target", repaired);
    }
    Some(Command::Misshown { target: id, wrote: known.pointer?.hash, what: found.message()? })
}

/// The key file with this hash, among the forms of the state directory's own file and the remembered files.
fn find_in_home(home: &StateDir, state: &State, wanted: Digest) -> Option<Vec<u8>> {
    let mut candidates: Vec<Vec<u8>> = Vec::new();
    if let Some(own) = OwnKeyFile::read(home, state) {
        candidates.extend(own.forms);
    }
    candidates.extend(remembered_if_whole(home));
    candidates.into_iter().find(|bytes| hash_of(bytes) == wanted)
}

/// Reads and compares both files, for [`put_back`].
pub fn faults(zone: &Zone, id: TargetId, target: &dyn Target) -> Option<KeyFileFaults> {
    let wanted = recorded_hash(zone.state(), id)?;
    KeyFileFaults::find(target, zone.keys().alias(id), wanted)
}

/// Repairs both files before a head is published. Files that cannot be read now are left alone, and a check names them.
/// Fails if the target is left without a key file.
pub fn put_back(
    zone: &mut Zone,
    id: TargetId,
    target: &dyn Target,
    faults: Option<KeyFileFaults>,
) -> Result<(), ZoneError> {
    let was_renewed = renewal::renew(zone, id, target)?;
    if !was_renewed {
        put_recorded(zone, id, target, faults)?;
    }
    renewal::demand_key(zone, id, target)
}

/// Writes the key file that the state records. It comes from the target's other file, this state directory, or another
/// target.
fn put_recorded(
    zone: &mut Zone,
    id: TargetId,
    target: &dyn Target,
    faults: Option<KeyFileFaults>,
) -> Result<(), ZoneError> {
    let Some(wanted) = recorded_hash(zone.state(), id) else {
        put_first(zone, id, target)?;
        let has_one = recorded_hash(zone.state(), id).is_some();
        return if has_one { Ok(()) } else { put_any(zone, id, target) };
    };
    let alias = zone.keys().alias(id);
    let Some(found) = faults else { return Ok(()) };
    let retired = retired(Some(&zone.home), zone.state());
    let write = |bytes: &[u8]| repair(target, alias, &found.slots, bytes, &retired).map_err(ZoneError::from);
    if let Some(bytes) = &found.right {
        return write(bytes);
    }
    if let Some(own) = OwnKeyFile::read(&zone.home, zone.state()) {
        if let Some(bytes) = own.forms.iter().find(|form| hash_of(form) == wanted) {
            return write(bytes);
        }
        // A change of keys was interrupted before it reached this target. The state directory's file must be known to
        // be the newest: one that nobody knows may be damaged.
        if own.is_newest(zone.state()) {
            let bytes = own.form(contents(&found.slots).any(has_passphrase));
            write(bytes)?;
            return zone.propose(record(id, bytes));
        }
    }
    match shown(zone).into_iter().find(|bytes| hash_of(bytes) == wanted) {
        Some(bytes) => write(&bytes),
        None => put_any(zone, id, target),
    }
}

/// The last resort if the right file cannot be had: any file that holds the zone's key, because older words are better
/// than none. The state does not record it, so a check names the target, and each head tries the right file again.
fn put_any(zone: &Zone, id: TargetId, target: &dyn Target) -> Result<(), ZoneError> {
    let alias = zone.keys().alias(id);
    let owner = zone.owner();
    let slots = read(target, alias)?;
    if contents(&slots).any(|bytes| is_of_owner(zone, bytes)) {
        return Ok(());
    }
    let own = fsx::read_limited(&zone.home.owner_key(), KEY_LEN_MAX).ok();
    let candidates = remembered(&zone.home)?.into_iter().chain(own);
    let mut files = candidates.filter_map(|bytes| OwnerKeyFile::from_bytes(&bytes).ok());
    let Some(file) = files.find(|file| file.public().fingerprint() == owner.fingerprint()) else {
        return Err(ZoneError::NoTarget(NO_KEY_FILE.into()));
    };
    Ok(repair(target, alias, &slots, &file.without_passphrase().to_bytes(), &[])?)
}

fn is_of_owner(zone: &Zone, bytes: &[u8]) -> bool {
    let Ok(file) = OwnerKeyFile::from_bytes(bytes) else { return false };
    file.public().sign_public() == zone.owner().sign_public()
}

/// The hash of the file that should replace a node's `own`. `None` unless the zone knows that one as an older file.
pub fn newer(zone: &records::ZoneRecord, own: Digest) -> Option<Digest> {
    let (newest, older) = zone.owner_files.split_last()?;
    let was_replaced = own != *newest && older.contains(&own);
    if was_replaced { Some(*newest) } else { None }
}

/// Whether the zone knows that another file has replaced this one.
pub fn is_outdated(zone: &records::ZoneRecord, file: Digest) -> bool {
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
