//! The zone's own store keeps S3 buckets on the disks of its nodes ([`crate::records::bucket_store`]). This module
//! changes its disks and buckets.
//!
//! Each change is made on a clone of the store's record, which replaces the old one only if all checks pass. A disk
//! leaves in two steps: it is marked as leaving, and released once the other copies were found intact. Every change
//! begins a new turn. A release counts only in the turn that was checked, so it never rests on a stale result.

use zoneward_base::ids::NodeId;

use super::{ApplyResult, Refusal, StateChange, StateRow, credentials_ok, name_ok, nodes};
use crate::limits::{COPIES_MAX, DFS_NAMES_MAX, STORE_DISK_LEN_MIN, STORE_DISKS_MAX};
use crate::records::bucket_store::{self, BucketStore, DiskRemoval, StoreDisk, StoreEngine, is_bucket_name};
use crate::sources::names::{NameMapping, NamedBucket, is_place};

pub fn change(change: &mut StateChange<'_>, request: &bucket_store::StoreChange) -> ApplyResult {
    use bucket_store::StoreChange as C;
    let mut store = match (change.state.bucket_store(), request) {
        (Some(_), C::Init { .. }) => return Err(Refusal::Exists("the store")),
        (Some(store), _) => store.clone(),
        (None, C::Init { .. }) => BucketStore::default(),
        (None, _) => return Err(Refusal::Unknown("the store")),
    };
    let me = change.node;
    let lacked_before = store.lacks();
    let last_turn = store.turn;
    store.turn += 1;
    match request {
        C::Init { copies } | C::Anew { copies } => {
            if !(1..=COPIES_MAX).contains(copies) {
                return Err(Refusal::Range("the number of copies"));
            }
            store.copies = *copies;
            store.drop_engines(|_, _| true);
        }
        C::PutDisk { disk, instead } => {
            nodes::check_keeps_data(change.state, me)?;
            put_disk(&mut store, me, disk, instead.as_ref())?;
        }
        C::RemoveDisk { exit } => {
            let is_lost = exit.is_lost || !store.may_hold_objects();
            leave(touch(&mut store, me)?, &DiskRemoval { is_lost, ..exit.clone() })?;
            store.drop_engines(|_, engine| engine.disks.is_empty());
            if !is_lost && store.lacks() > lacked_before {
                return Err(Refusal::Range("the number of nodes with a disk"));
            }
        }
        C::Drain { node } => {
            for disk in &mut touch(&mut store, *node)?.disks {
                disk.is_leaving = true;
            }
            if store.lacks() > 0 {
                return Err(Refusal::Range("the number of nodes with a disk"));
            }
        }
        C::Release { turn } => {
            if *turn != last_turn || lacked_before > 0 {
                return Err(Refusal::Differs("the store"));
            }
            for engine in store.engines.values_mut() {
                engine.disks.retain(|disk| !disk.is_leaving);
            }
            store.drop_engines(|_, engine| engine.disks.is_empty());
        }
        C::Contact { contact } => {
            name_ok(&contact.machine)?;
            if store.engines.iter().any(|(node, engine)| *node != me && engine.id() == Some(contact.id)) {
                return Err(Refusal::Exists("the engine"));
            }
            touch(&mut store, me)?.contact = Some(contact.clone());
        }
        C::Check { read_data } => {
            for engine in store.engines.values_mut() {
                engine.due = store.turn;
                engine.must_read |= *read_data;
            }
        }
        C::Read { turn } => match store.engines.get_mut(&me) {
            Some(engine) if engine.due <= *turn => engine.must_read = false,
            _ => return Err(Refusal::Differs("the store")),
        },
        C::Made { name, before, id } => {
            if store.buckets.get(name) != Some(before) {
                return Err(Refusal::Differs("the bucket"));
            }
            store.buckets.insert(name.clone(), Some(*id));
            if let Some((seq, _)) = change.state.backup_of_bucket(name) {
                store.emptied.insert(name.clone(), seq);
            }
        }
        C::PutBucket { name, credentials } => put_bucket(change, &mut store, name, credentials)?,
        C::RemoveBucket { name } => {
            store.buckets.remove(name).ok_or(Refusal::Unknown("the bucket"))?;
            store.emptied.remove(name);
            if change.state.sources.values().any(|source| source.name().dfs_name() == Some(name)) {
                return Err(Refusal::State("a name that a source uses"));
            }
            change.state.policy.names.remove(name);
        }
    }
    change.state.policy.store = Some(Box::new(store));
    change.rows.insert(StateRow::Policy);
    Ok(())
}

/// Returns a node's engine for a change, and invalidates the engine's last round of checks.
fn touch(store: &mut BucketStore, node: NodeId) -> Result<&mut StoreEngine, Refusal> {
    let engine = store.engines.get_mut(&node).ok_or(Refusal::Unknown("the disk"))?;
    engine.due = store.turn;
    Ok(engine)
}

/// Marks a disk as leaving. A lost disk has no blocks to hand over, and is removed at once.
fn leave(engine: &mut StoreEngine, exit: &DiskRemoval) -> ApplyResult {
    let disk = engine.disks.iter_mut().find(|disk| disk.path == exit.path).ok_or(Refusal::Unknown("the disk"))?;
    disk.is_leaving = true;
    if exit.is_lost {
        engine.disks.retain(|disk| disk.path != exit.path);
    }
    Ok(())
}

fn put_disk(store: &mut BucketStore, me: NodeId, disk: &StoreDisk, instead: Option<&DiskRemoval>) -> ApplyResult {
    if !is_place(&disk.path) {
        return Err(Refusal::Range("the path"));
    }
    if disk.size < STORE_DISK_LEN_MIN || disk.is_leaving {
        return Err(Refusal::Range("the size of the disk"));
    }
    store.engines.entry(me).or_default();
    let engine = touch(store, me)?;
    // The new disk takes the place of the old one, so that the blocks of the other disks stay where they are.
    let path = match instead {
        Some(exit) => &exit.path,
        None => &disk.path,
    };
    let at = engine.disks.iter().position(|old| old.path == *path).unwrap_or(engine.disks.len());
    if let Some(exit) = instead {
        leave(engine, exit)?;
    }
    if let Some(old) = engine.disk(&disk.path)
        && old.mark != disk.mark
    {
        return Err(Refusal::Exists("the disk"));
    }
    engine.disks.retain(|old| old.path != disk.path);
    engine.disks.insert(at.min(engine.disks.len()), disk.clone());
    if engine.disks.len() > STORE_DISKS_MAX { Err(Refusal::Range("the number of disks")) } else { Ok(()) }
}

fn put_bucket(change: &mut StateChange<'_>, store: &mut BucketStore, name: &str, credentials: &str) -> ApplyResult {
    if !is_bucket_name(name) {
        return Err(Refusal::Range("the name"));
    }
    credentials_ok(credentials)?;
    let names = &mut change.state.policy.names;
    if !store.buckets.contains_key(name) {
        if names.contains_key(name) {
            return Err(Refusal::Exists("the name"));
        }
        if names.len() >= DFS_NAMES_MAX {
            return Err(Refusal::Range("the number of names"));
        }
    }
    let bucket = NamedBucket { url: NamedBucket::store_url(name), credentials: credentials.to_owned() };
    names.insert(name.to_owned(), NameMapping { bucket: Some(bucket), ..NameMapping::default() });
    store.buckets.entry(name.to_owned()).or_default();
    Ok(())
}

/// Refuses to give the name of one of the store's buckets another meaning.
pub fn refuse_bucket(change: &StateChange<'_>, name: &str) -> ApplyResult {
    if let Some(store) = change.state.bucket_store()
        && store.buckets.contains_key(name)
    {
        return Err(Refusal::State("a bucket of the store"));
    }
    Ok(())
}

/// Removes the engine of a node that has left the zone. Its copies are gone with it.
pub fn forget_node(change: &mut StateChange<'_>, gone: NodeId) {
    if let Some(store) = &mut change.state.policy.store
        && store.engines.contains_key(&gone)
    {
        store.turn += 1;
        store.drop_engines(|node, _| node == gone);
        change.rows.insert(StateRow::Policy);
    }
}
