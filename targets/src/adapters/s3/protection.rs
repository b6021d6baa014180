//! Maintenance of a versioned bucket. There a delete only adds a delete marker, and object locks expire. So an attacker
//! can hide backups, live data loses its lock, and data that the zone deleted still takes space.
//!
//! Each round of [`protect`] restores what an attacker hid, extends the locks of live objects, and purges the old
//! versions of what the zone deleted. It handles a bounded number of locks and purges; later rounds do the rest.
//!
//! Only hidden objects are purged, and of those only dead sectors, spent journal pieces and the notes of uploads. A
//! visible sector that the zone does not know may be an upload that is not recorded yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use zoneward_base::ids::{CopyId, ZoneAlias};

use super::client::{S3Client, of_wire};
use super::lock::{is_denied, is_protected};
use super::old_versions::{ObjectVersion, OldVersions, VersionListing};
use super::sector_key;
use crate::errors::{Op, TargetError, TargetRetry};
use crate::journal::{self, JournalPiece};
use crate::limits::{JOURNAL_HIDDEN_BEFORE_S, JOURNAL_PURGES_MAX, MARKS_MAX, PROTECTION_ROUND_MAX, REPLACED_MAX};
use crate::target::{ObjectName, ProtectionReport};
use crate::transfer::net::WireError;
use crate::transfer::net::object_names;

/// The versions and delete markers of one key, each the newest first.
#[derive(Default)]
struct KeyHistory<'v> {
    versions: Vec<&'v ObjectVersion>,
    markers: Vec<&'v ObjectVersion>,
}

impl<'v> KeyHistory<'v> {
    fn is_hidden(&self) -> bool {
        self.markers.iter().any(|marker| marker.latest)
    }

    /// When it was hidden, by the bucket's clock.
    fn hidden_s(&self) -> Option<u64> {
        self.markers.iter().find(|marker| marker.latest)?.put_s
    }

    /// The order in which to remove the markers: while the newest is there, no older version shows.
    fn markers_oldest_first(&self) -> Vec<&'v ObjectVersion> {
        self.markers.iter().rev().copied().collect()
    }
}

fn by_key(all: &VersionListing) -> BTreeMap<&str, KeyHistory<'_>> {
    let mut histories: BTreeMap<&str, KeyHistory<'_>> = BTreeMap::new();
    for version in &all.versions {
        histories.entry(&version.key).or_default().versions.push(version);
    }
    for marker in &all.markers {
        histories.entry(&marker.key).or_default().markers.push(marker);
    }
    histories
}

/// When an attack began at the earliest; `None` without a sign of one. The zone hides spent journals itself, but never
/// the owner's key. So a hidden key shows that somebody else was at work.
fn attack_start_s(key: &str, versions: &VersionListing) -> Option<u64> {
    let hidden_s = by_key(versions).get(key).and_then(KeyHistory::hidden_s)?;
    Some(hidden_s.saturating_sub(JOURNAL_HIDDEN_BEFORE_S))
}

/// Whether an attacker hid a journal's piece. Any other hidden piece counts as spent, and is purged.
fn is_hidden_by_attack(hidden_s: Option<u64>, attack_s: Option<u64>) -> bool {
    match (hidden_s, attack_s) {
        (Some(hidden_s), Some(attack_s)) => hidden_s >= attack_s,
        _ => false,
    }
}

/// Whether a key names a sector that the zone no longer needs. Objects that are not our sectors are left alone.
fn is_dead_sector(alias: ZoneAlias, key: &str, living: &BTreeSet<CopyId>) -> bool {
    let prefix = format!("{}/", object_names::sectors(alias));
    match key.strip_prefix(&prefix).and_then(object_names::sector_of) {
        Some(copy) => !living.contains(&copy),
        None => false,
    }
}

/// Names and lengths of the journal pieces with this prefix that an attacker has hidden.
pub(super) async fn hidden_pieces(
    client: &S3Client,
    alias: ZoneAlias,
    prefix: &str,
) -> Result<Vec<(String, u64)>, TargetError> {
    let op = Op::List;
    let folder = format!("{}/", journal::folder(alias));
    let owner_key = object_names::object(alias, ObjectName::OwnerKey);
    let attack_s = attack_start_s(&owner_key, &client.readable_versions(op, &owner_key, &owner_key).await?);
    if attack_s.is_none() {
        return Ok(Vec::new());
    }
    let all = client.readable_versions(op, &folder, &[&folder, prefix].concat()).await?;
    let mut hidden = Vec::new();
    for (key, history) in by_key(&all) {
        if is_hidden_by_attack(history.hidden_s(), attack_s)
            && let Some(name) = key.strip_prefix(&folder)
            && let Some(newest) = history.versions.first()
        {
            hidden.push((name.to_owned(), newest.len));
        }
    }
    Ok(hidden)
}

/// One round, as [`crate::Versioning::protect`] describes it.
pub(super) async fn protect(
    client: &S3Client,
    alias: ZoneAlias,
    living: &BTreeSet<CopyId>,
    purge: bool,
) -> Result<ProtectionReport, TargetError> {
    let op = Op::Ask;
    let mut out = ProtectionReport::default();
    let protection = client.protection(op, client.url()).await?;
    let sector_folder = format!("{}/", object_names::sectors(alias));
    let sector_versions = match client.old_versions(op, client.url(), &sector_folder).await {
        OldVersions::Listed(all) => all,
        OldVersions::None => return Ok(out),
        OldVersions::Unknown(_) if protection.versions != Some(true) => return Ok(out),
        OldVersions::Unknown(why) if why.retry() != TargetRetry::Operator => return Err(why),
        // These credentials cannot list versions, so no lock can be checked.
        OldVersions::Unknown(_) => return Ok(ProtectionReport { unlocked: living.len() as u64 + 1, ..out }),
    };
    let sectors = by_key(&sector_versions);
    let folder = format!("{}/", journal::folder(alias));
    let piece_versions = client.old_versions(op, client.url(), &folder).await.required()?;
    let owner_key = object_names::object(alias, ObjectName::OwnerKey);
    let attack_s = attack_start_s(&owner_key, &client.old_versions(op, &owner_key, &owner_key).await.required()?);

    // Pieces come first: once the owner's key is visible again, nothing tells attacked pieces from spent ones.
    let mut spent_pieces = Vec::new();
    for (key, history) in by_key(&piece_versions) {
        let Some(name) = key.strip_prefix(&folder) else { continue };
        if !history.is_hidden() || JournalPiece::parse(alias, name).is_none() {
            continue;
        }
        if !is_hidden_by_attack(history.hidden_s(), attack_s) {
            spent_pieces.push(history);
        } else if let Some(newest) = history.versions.first()
            && !unhide(client, key, newest, &history).await?
        {
            out.unlocked += 1;
        }
    }
    let mut to_lock = unhide_objects(client, alias, &mut out).await?;
    for copy in living {
        let key = sector_key(alias, *copy);
        let Some(history) = sectors.get(key.as_str()) else { continue };
        let Some(newest) = history.versions.first() else { continue };
        if !history.is_hidden() {
            to_lock.push(key);
        } else if unhide(client, &key, newest, history).await? {
            out.brought_back.push(*copy);
            to_lock.push(key);
        } else {
            // It stays hidden, but its bytes must not expire.
            let _ = client.lengthen(&key, Some(&newest.id)).await;
            out.hidden.push(*copy);
        }
    }
    if protection.locks == Some(true) {
        extend_locks(client, &to_lock, &mut out).await?;
    }

    let mut dead_sectors = Vec::new();
    for (key, history) in &sectors {
        if history.is_hidden() && is_dead_sector(alias, key, living) {
            out.kept += history.versions.len() as u64;
            dead_sectors.push(history);
        }
    }
    for history in &spent_pieces {
        out.kept += history.versions.len() as u64;
    }
    if !purge {
        return Ok(out);
    }
    for history in in_turn(&dead_sectors) {
        purge_history(client, history, &mut out).await?;
    }
    // Pieces are many, and their locks end in the order in which they were put. So one refusal stands for all after it.
    spent_pieces.sort_by_key(|history| history.versions.first().map(|newest| newest.put_s));
    for history in spent_pieces.iter().take(JOURNAL_PURGES_MAX) {
        if !purge_history(client, history, &mut out).await? {
            break;
        }
    }
    purge_notes(client, alias).await?;
    Ok(out)
}

/// Purges the notes of finished uploads. That of an interrupted one has held the last bytes of its sector.
async fn purge_notes(client: &S3Client, alias: ZoneAlias) -> Result<(), TargetError> {
    let folder = format!("{}/", object_names::incoming(alias));
    let all = client.old_versions(Op::Ask, client.url(), &folder).await.required()?;
    for history in by_key(&all).values().filter(|history| history.is_hidden()).take(PROTECTION_ROUND_MAX) {
        // The report counts only the zone's data.
        let mut uncounted = ProtectionReport { kept: history.versions.len() as u64, ..ProtectionReport::default() };
        if !purge_history(client, history, &mut uncounted).await? {
            break;
        }
    }
    Ok(())
}

/// Makes the newest version of a hidden object visible again. False if the bucket does not allow that.
async fn unhide(
    client: &S3Client,
    key: &str,
    newest: &ObjectVersion,
    history: &KeyHistory<'_>,
) -> Result<bool, TargetError> {
    let markers = history.markers_oldest_first();
    client.show(newest, &markers).await.map_err(|e| of_wire(Op::Ask, key, &e))
}

/// Restores the target's marker file, the head and the owner's keys. Zoneward never deletes these, so somebody else hid
/// them. Returns the keys of those that have a version.
async fn unhide_objects(
    client: &S3Client,
    alias: ZoneAlias,
    out: &mut ProtectionReport,
) -> Result<Vec<String>, TargetError> {
    let mut keys = vec![object_names::MARKER.to_owned()];
    for name in ObjectName::ALL {
        if name.is_protected() {
            keys.push(object_names::object(alias, name));
        }
    }
    let mut present = Vec::new();
    for key in &keys {
        let all = client.old_versions(Op::Ask, key, key).await.required()?;
        let histories = by_key(&all);
        let Some(history) = histories.get(key.as_str()) else { continue };
        let Some(newest) = history.versions.first() else { continue };
        if history.is_hidden() && !unhide(client, key, newest, history).await? {
            out.unlocked += 1;
        }
        present.push(key.clone());
    }
    Ok(present)
}

/// Extends the locks that end soon, of the keys whose turn it is.
async fn extend_locks(client: &S3Client, keys: &[String], out: &mut ProtectionReport) -> Result<(), TargetError> {
    out.rounds = rounds(keys.len()) as u64;
    for key in in_turn(keys) {
        match client.lengthen(key, None).await {
            Ok(true) => out.extended += 1,
            Ok(false) => {}
            Err(e) if is_denied(&e) => out.unlocked += 1,
            // It was deleted since the listing.
            Err(WireError::Status { status, .. }) if status.as_u16() == 404 => {}
            Err(e) => return Err(of_wire(Op::Ask, key, &e)),
        }
    }
    Ok(())
}

/// Purges a hidden object. False if the bucket refuses.
async fn purge_history(
    client: &S3Client,
    history: &KeyHistory<'_>,
    out: &mut ProtectionReport,
) -> Result<bool, TargetError> {
    for version in &history.versions {
        match client.remove_version(version).await {
            Ok(()) => {
                out.purged += 1;
                out.kept -= 1;
            }
            // The markers must stay too, or the remaining versions would show again.
            Err(e) if is_protected(&e) => return Ok(false),
            Err(e) => return Err(of_wire(Op::Ask, &version.key, &e)),
        }
    }
    for marker in history.markers_oldest_first().into_iter().take(MARKS_MAX) {
        // A marker that stays has nothing left to hide.
        let _ = client.remove_version(marker).await;
    }
    Ok(true)
}

/// The earlier versions of an object, the newest first. There are none if the bucket has no versions, or does not let
/// us list them.
pub(super) async fn replaced(client: &S3Client, op: Op, key: &str, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
    let all = client.readable_versions(op, key, key).await?;
    let mut out = Vec::new();
    let older = all.versions.iter().filter(|v| v.key == key && !v.latest && (1..=limit).contains(&v.len));
    for version in older.take(REPLACED_MAX) {
        match client.range(op, key, key, 0..version.len, Some(version.id.clone())).await {
            Ok(bytes) => out.push(bytes.to_vec()),
            Err(e) if e.is_not_found() => {}
            Err(e) => return Err(e),
        }
    }
    Ok(out)
}

/// The share of `all` for this hour: at most [`PROTECTION_ROUND_MAX`] items.
fn in_turn<T>(all: &[T]) -> impl Iterator<Item = &T> {
    let hour = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 3600;
    let rounds = rounds(all.len());
    all.iter().skip(hour as usize % rounds).step_by(rounds)
}

/// The number of shares. It has no factor in common with 24, so that a daily round reaches every share too.
fn rounds(len: usize) -> usize {
    let least = len.div_ceil(PROTECTION_ROUND_MAX).max(1);
    (least..).find(|n| n % 2 != 0 && n % 3 != 0).unwrap_or(least)
}

#[cfg(test)]
mod checks {
    use super::*;

    #[test]
    fn a_hidden_piece_is_spent_unless_it_was_hidden_since_an_attack_began() {
        for (hidden_s, attack_s, is_attacked) in [
            (Some(100), Some(100), true),
            (Some(101), Some(100), true),
            (Some(99), Some(100), false),
            (Some(100), None, false),
            (None, Some(0), false),
            (None, None, false),
        ] {
            assert_eq!(is_hidden_by_attack(hidden_s, attack_s), is_attacked, "{hidden_s:?} {attack_s:?}");
        }
    }

    #[test]
    fn only_a_sector_of_this_zone_that_is_not_living_is_dead() {
        let alias = ZoneAlias::random();
        let live = CopyId::random();
        let dead = CopyId::random();
        let living = BTreeSet::from([live]);
        for (key, is_dead) in [
            (sector_key(alias, dead), true),
            (sector_key(alias, live), false),
            (sector_key(ZoneAlias::random(), dead), false),
            (format!("{}/notes.txt", object_names::sectors(alias)), false),
        ] {
            assert_eq!(is_dead_sector(alias, &key, &living), is_dead, "{key}");
        }
    }

    #[test]
    fn hourly_and_daily_rounds_reach_every_object() {
        for (len, wanted) in [
            (0, 1),
            (1, 1),
            (PROTECTION_ROUND_MAX, 1),
            (PROTECTION_ROUND_MAX + 1, 5),
            (6 * PROTECTION_ROUND_MAX, 7),
            (8 * PROTECTION_ROUND_MAX, 11),
        ] {
            let n = rounds(len);
            assert_eq!(n, wanted, "{len}");
            assert!(len.div_ceil(n) <= PROTECTION_ROUND_MAX);
            for step in [1, 24] {
                let seen: BTreeSet<usize> = (0..n).map(|i| 1000 + i * step).map(|hour| hour % n).collect();
                assert_eq!(seen.len(), n, "{len} {step}");
            }
        }
    }
}
