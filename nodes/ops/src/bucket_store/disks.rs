//! Adds, replaces and removes the store's disks. Each change is first tried on a copy of the state.

use std::path::{Path, PathBuf};

use serde::Serialize;
use zoneward_actors::services::garage::StoreCensus;
use zoneward_actors::services::garage::engine::{disks, folder};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{CommandOutcome, apply};
use zoneward_model::health::safety_rating::Observations;
use zoneward_model::limits::STORE_DISK_LEN_MIN;
use zoneward_model::records::bucket_store::{BucketStore, DiskRemoval, StoreChange, StoreDisk, StoreEngine};
use zoneward_model::records::{MemberState, State};
use zoneward_model::sources::names::is_place;
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::scan::state_dirs;
use zoneward_zone::home::real;
use zoneward_zone::util::clock::now_ms;

use super::view::{availability, reliability};
use super::{StoreObserver, StoreView, change, known, refused, require_garage, wait};
use crate::errors::{Failure, table, typed};
use crate::paths::source_paths::targets_met;
use crate::text::units::{bytes, shown};
use crate::{OpContext, OpOutcome};

const ADD_DISK: &str = "first add a disk: zoneward store disk add DIR --size SIZE";
/// Garage adds sizes without a check.
const DISK_LEN_MAX: u64 = 1 << 50;

#[derive(Debug)]
pub struct NewDisk {
    pub path: PathBuf,
    /// `None`: that of the disk which it replaces.
    pub size: Option<u64>,
    /// `None`: as it was chosen before, or a hundredth of the size.
    pub reserve: Option<u64>,
}

/// A disk of this node to add, one to remove, or both.
#[derive(Debug)]
pub struct DiskRequest {
    pub new: Option<NewDisk>,
    pub old: Option<PathBuf>,
    /// Removes a missing disk although it may have the only copy of some objects.
    pub lose: bool,
}

/// The store now, and once a change has settled.
#[derive(Debug, Serialize)]
pub struct Forecast {
    pub before: Outlook,
    pub after: Outlook,
    /// An estimate.
    pub move_bytes: u64,
    /// Further nodes that need a disk.
    pub lacks_devices: usize,
}

#[derive(Debug, Serialize)]
pub struct Outlook {
    pub reliability: u8,
    pub availability: u8,
    pub usable_bytes: u64,
    pub limited_by: Option<String>,
}

/// A change that passed all checks.
pub struct DiskChangePlan {
    pub forecast: Forecast,
    change: StoreChange,
}

impl DiskChangePlan {
    pub fn of(cx: &OpContext, seen: &Observations, request: &DiskRequest) -> Result<OpOutcome<Self>, Failure> {
        let state = cx.confirmed_state()?;
        let me = cx.me();
        let reports = cx.reports().unwrap_or_default();
        let store = known(&state)?;
        let count = StoreCensus::of(&state, &reports, now_ms());
        let old = request.old.as_deref().map(|path| own_disk(&state, me, path)).transpose()?;
        let exit = old.map(|disk| DiskRemoval { path: disk.path.clone(), is_lost: !disks::is_there(disk) });
        if exit.as_ref().is_some_and(|exit| exit.is_lost) && !request.lose && !has_other_copy(store, &count, me) {
            return Err(only_copy("the missing disk").help(
                "mount it, or wait for this to finish: zoneward store check. If the disk has failed, add \
                 --lose-copies and restore from a backup afterwards",
            ));
        }
        let mut warnings = Vec::new();
        let change = match (&request.new, exit) {
            (Some(new), instead) => {
                StoreChange::PutDisk { disk: new_disk(cx, &state, new, old, &mut warnings)?, instead }
            }
            (None, Some(exit)) => StoreChange::RemoveDisk { exit },
            (None, None) => return Err(refused("no disk was specified")),
        };
        let is_forced = matches!(&change, StoreChange::RemoveDisk { exit } if exit.is_lost);
        let after = tried(&state, me, &change, &count, is_forced)?;
        if !is_forced {
            require_space(&state, &after, &count, me)?;
        }
        let now = StoreView::of(&state, &reports, seen, now_ms());
        let forecast = Forecast::of(&state, now.as_ref(), &after, seen, &count, me)?;
        Ok(OpOutcome::with_warnings(Self { forecast, change }, warnings))
    }

    /// Makes the change. The daemons move the blocks afterwards.
    pub fn apply(&self, cx: &OpContext) -> Result<OpOutcome<()>, Failure> {
        if let StoreChange::PutDisk { disk, .. } = &self.change
            && !cx.is_rehearsal()
        {
            let state = cx.confirmed_state()?;
            if state.engine_on(cx.me()).is_none() {
                folder::clear(cx.home())?;
            }
            if !disks::is_there(disk) {
                disks::prepare(Path::new(&disk.path), disk.mark)?;
            }
        }
        change(cx, self.change.clone()).map(|_| OpOutcome::new(()))
    }
}

fn only_copy(what: impl Into<Text>) -> Failure {
    refused(t!("{} may have the only copy of some objects", what.into()))
        .why("no copy on another node has been verified")
}

/// Whether all objects are known to survive the loss of a node's copy.
fn has_other_copy(store: &BucketStore, count: &StoreCensus<'_>, node: NodeId) -> bool {
    !store.may_hold_objects() || count.copies > u8::from(count.counted.contains(&node))
}

fn own_disk<'s>(state: &'s State, me: NodeId, typed: &Path) -> Result<&'s StoreDisk, Failure> {
    let all = state.engine_on(me).into_iter().flat_map(|engine| &engine.disks);
    let places = [std::path::absolute(typed).unwrap_or_default(), real(typed)];
    all.into_iter().find(|disk| places.iter().any(|place| place == Path::new(&disk.path))).ok_or_else(|| {
        refused(t!("{} is not one of the store's disks on this node", shown(typed))).help("zoneward store ls shows it")
    })
}

fn new_disk(
    cx: &OpContext,
    state: &State,
    new: &NewDisk,
    old: Option<&StoreDisk>,
    warnings: &mut Vec<Text>,
) -> Result<StoreDisk, Failure> {
    let me = cx.me();
    let folder = real(&new.path);
    require_garage()?;
    let path = folder.to_str().filter(|path| is_place(path)).ok_or_else(|| {
        Failure::new(table::BAD_PATH, t!("cannot use {} as a disk of the store", shown(&new.path)))
            .why("the path must be absolute and valid UTF-8, and must not contain ..")
    })?;
    let same = state.engine_on(me).and_then(|engine| engine.disk(path));
    let kept = same.filter(|disk| disks::is_there(disk));
    let is_replaced = same.is_some() && same == old;
    match (same, kept) {
        (_, Some(_)) if is_replaced => {
            return Err(refused(t!("{path} is not missing")).help("zoneward store check fetches its missing blocks"));
        }
        (Some(_), None) if !is_replaced => {
            return Err(refused(t!("{path} is missing: is the right disk mounted?"))
                .help(t!("if a new disk is mounted there: zoneward store disk replace {0} {0} --apply", typed(path))));
        }
        (_, None) => refuse_place(cx, state, &folder, is_replaced)?,
        _ => {}
    }
    let size = new.size.or(old.map(|disk| disk.size)).unwrap_or(0);
    if size < STORE_DISK_LEN_MIN {
        let what = t!("a disk of the store must be at least {}", bytes(STORE_DISK_LEN_MIN));
        return Err(Failure::new(table::BAD_COMMAND_LINE, what));
    }
    if size > DISK_LEN_MAX {
        let what = t!("a disk of the store can be at most {}", bytes(DISK_LEN_MAX));
        return Err(Failure::new(table::BAD_COMMAND_LINE, what));
    }
    let chosen = kept.or(old).filter(|disk| disk.reserve != disk.size / 100).map(|disk| disk.reserve);
    let reserve = new.reserve.or(chosen).unwrap_or(size / 100);
    if let Some(free) = folder.ancestors().find_map(disks::free_bytes)
        && kept.is_none()
        && free < size.saturating_add(reserve)
    {
        warnings.push(t!(
            "{path} has only {} free, so it may fill up before the store reaches its configured size",
            bytes(free)
        ));
    }
    let mut sources = state.sources.values().filter_map(|source| state.folder_read_by(me, source));
    if let Some(source) = sources.find(|source| folder.starts_with(real(source))) {
        let source = typed(&shown(&source));
        warnings.push(t!(
            "this folder is inside a source, but its blocks do not need a backup: zoneward source set {source} \
             --exclude {}",
            typed(path)
        ));
    }
    let mark = kept.map_or_else(|| Digest(Secret32::random().0), |disk| disk.mark);
    Ok(StoreDisk { path: path.to_owned(), size, reserve, mark, is_leaving: false })
}

/// Refuses a folder that has, or may get, any other use.
fn refuse_place(cx: &OpContext, state: &State, folder: &Path, is_replaced: bool) -> Result<(), Failure> {
    let me = cx.me();
    let meets = |other: &&Path| folder.starts_with(other) || other.starts_with(folder);
    let mut others = state.store_folders(me).map(Path::new).filter(|other| !(is_replaced && *other == folder));
    let mirrors = state.sources.values().filter_map(|source| source.mirrors.folders.get(&me));
    let mut all = state.bucket_store().into_iter().flat_map(|store| store.engines.values()).flat_map(|e| &e.disks);
    let why = if let Some(home) = state_dirs::around(folder) {
        t!("it overlaps the state directory {}", home.display())
    } else if let Some(target) = targets_met(state, folder, |target| cx.reaches(target)).pop() {
        t!("it overlaps the target {target}")
    } else if let Some(other) = mirrors.map(crate::mirrors::path_of).find(meets) {
        t!("it overlaps the mirror {}", other.display())
    } else if let Some(other) = others.find(meets) {
        t!("it overlaps the disk {}", other.display())
    } else if !folder.parent().is_some_and(Path::is_dir) {
        t!("its parent folder is missing: is the right disk mounted?")
    } else if folder.is_file() || !disks::is_unused(folder, is_replaced)? {
        t!("it is not an empty folder")
    } else if disks::mark_in(folder).is_some_and(|mark| all.any(|disk| disk.mark == mark)) {
        t!("the store already uses it, under another name or on another node")
    } else {
        return Ok(());
    };
    Err(refused(t!("cannot use {} as a disk of the store", folder.display())).why(why))
}

/// The state after a change. Unless `is_forced`, it must have enough nodes, and space for what is stored.
fn tried(
    state: &State,
    by: NodeId,
    change: &StoreChange,
    count: &StoreCensus<'_>,
    is_forced: bool,
) -> Result<State, Failure> {
    let store = known(state)?;
    let mut after = state.clone();
    let too_few = || refused("the store would have fewer nodes than copies").help(ADD_DISK);
    let is_leaving = matches!(change, StoreChange::RemoveDisk { .. } | StoreChange::Drain { .. });
    match apply(&mut after, state.revision + 1, 0, by, &Command::Store { change: change.clone() }).0 {
        CommandOutcome::Refused(_) if is_leaving => return Err(too_few()),
        CommandOutcome::Refused(why) => return Err(refused(Text::of(&why))),
        CommandOutcome::Done => {}
    }
    let usable = known(&after)?.usable();
    let used = count.used_bytes();
    if !is_forced && usable < store.usable() && store.may_hold_objects() {
        if count.buckets.len() < store.buckets.len() {
            return Err(refused(
                "the store is not running, so Zoneward cannot check whether its objects would still fit",
            )
            .help("zoneward store ls shows it"));
        }
        if usable < used {
            let what = t!("the store holds {}, but would have space for only {}", bytes(used), bytes(usable));
            return Err(refused(what).help(ADD_DISK));
        }
    }
    Ok(after)
}

impl Forecast {
    /// `changed` is the node whose engine is expected to run afterwards, whatever it does now.
    fn of(
        state: &State,
        now: Option<&StoreView>,
        after: &State,
        seen: &Observations,
        count: &StoreCensus<'_>,
        changed: NodeId,
    ) -> Result<Self, Failure> {
        let old = known(state)?;
        let new = known(after)?;
        let is_down = |node: &NodeId| *node != changed && count.heard.get(node).is_none_or(|r| r.fault.is_some());
        let down = new.staying().filter(|(node, _)| is_down(node)).count() + new.lacks();
        let copies = new.copies.saturating_sub(down.try_into().unwrap_or(u8::MAX));
        let is_started = new.lacks() == 0 || count.cluster.is_some();
        let copies = if is_started { copies } else { 0 };
        let outlook = |state: &State, store: &BucketStore, (reliability, availability)| Outlook {
            reliability,
            availability,
            usable_bytes: store.usable(),
            limited_by: if store.lacks() == 0 { store.smallest().map(|node| state.label(node)) } else { None },
        };
        let levels_after = (
            reliability(after, &Observations { store_copies: copies, ..seen.clone() }, now_ms()).0,
            if is_started {
                availability(new, down, copies, count.used_bytes() >= new.usable() && new.lacks() == 0)
            } else {
                7
            },
        );
        Ok(Self {
            before: outlook(state, old, now.map_or((7, 7), |view| (view.reliability.number, view.availability.number))),
            after: outlook(after, new, levels_after),
            move_bytes: moved(old, new, count.used_bytes()).map(|(.., len)| len).sum(),
            lacks_devices: new.lacks(),
        })
    }
}

/// Garage 2.2 treats a block truncated by a full disk as intact, and then deletes the one that it was moving.
fn require_space(state: &State, after: &State, count: &StoreCensus<'_>, me: NodeId) -> Result<(), Failure> {
    for (node, disk, len) in moved(known(state)?, known(after)?, count.used_bytes()).filter(|(.., len)| *len > 0) {
        // An offline node reports nothing, and the change waits for it.
        let free = match node == me {
            true => Path::new(&disk.path).ancestors().find_map(disks::free_bytes),
            false => count.heard.get(&node).and_then(|report| report.free.get(&disk.path).copied()),
        };
        if let Some(free) = free.filter(|free| *free < len.saturating_add(len / 20).saturating_add(disks::NEARLY_FULL))
        {
            let place = format!("{}:{}", state.label(node), disk.path);
            return Err(refused(t!("{place} would have to receive {}, but has only {} free", bytes(len), bytes(free))));
        }
    }
    Ok(())
}

/// The bytes that each disk has to take in, if each holds its share of `used`.
fn moved<'s>(
    old: &'s BucketStore,
    new: &'s BucketStore,
    used: u64,
) -> impl Iterator<Item = (NodeId, &'s StoreDisk, u64)> {
    let share = move |store: &BucketStore, engine: &StoreEngine, disk: &StoreDisk| {
        let of_engine = used as f64 * (engine.size() as f64 / store.usable().max(1) as f64).min(1.0);
        if disk.is_leaving { 0.0 } else { of_engine * disk.size as f64 / engine.size() as f64 }
    };
    let held = move |node: &NodeId, disk: &StoreDisk| {
        let engine = old.engines.get(node)?;
        Some(share(old, engine, engine.disks.iter().find(|known| known.mark == disk.mark)?))
    };
    let disks = new.engines.iter().flat_map(|(node, engine)| engine.disks.iter().map(move |disk| (node, engine, disk)));
    disks.map(move |(node, engine, disk)| {
        (*node, disk, (share(new, engine, disk) - held(node, disk).unwrap_or(0.0)).max(0.0) as u64)
    })
}

/// Prepares the store for a node that leaves the zone. The copies of one that runs are first moved away.
///
/// `tell` receives the forecast. `lose`: an offline node may leave with the only copy of some objects.
pub fn free_device(
    cx: &OpContext,
    seen: &Observations,
    (node, lose): (NodeId, bool),
    tell: impl Fn(&Forecast),
    watch: &StoreObserver,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.newest_state();
    let reports = cx.reports().unwrap_or_default();
    let Some(store) = state.bucket_store().filter(|store| store.engines.contains_key(&node)) else {
        return Ok(OpOutcome::new(()));
    };
    let count = StoreCensus::of(&state, &reports, now_ms());
    let name = state.label(node);
    let now = StoreView::of(&state, &reports, seen, now_ms());
    let is_trusted = state.nodes.get(&node).is_some_and(|node| node.standing != MemberState::Faulty);
    let is_readable = count.heard.get(&node).is_some_and(|report| report.fault.is_none());
    let stays = t!("the objects on the disks of {name} are not encrypted, and remain there until you delete them");
    if !(is_trusted && is_readable && store.may_hold_objects()) {
        if !lose && !has_other_copy(store, &count, node) {
            return Err(only_copy(Text::plain(&name)).help(t!(
                "start it, or wait for this to finish: zoneward store check. If the node has failed: zoneward node \
                 remove {} --yes",
                typed(&name)
            )));
        }
        let mut after = State::clone(&state);
        if let Some(store) = &mut after.policy.store {
            store.engines.remove(&node);
        }
        tell(&Forecast::of(&state, now.as_ref(), &after, seen, &count, node)?);
        return Ok(OpOutcome::with_warnings((), vec![stays]));
    }
    let after = tried(&state, cx.me(), &StoreChange::Drain { node }, &count, false).map_err(|e| {
        e.help(t!(
            "add a disk on another node first. If this node is broken or stolen: zoneward node mark-faulty {}",
            typed(&name)
        ))
    })?;
    require_space(&state, &after, &count, cx.me())?;
    tell(&Forecast::of(&state, now.as_ref(), &after, seen, &count, node)?);
    change(cx, StoreChange::Drain { node })?;
    (watch.say)(t!("moving the store's copies off {name}. Keep it running"));
    wait(cx, watch, |store, _| !store.engines.contains_key(&node))?;
    Ok(OpOutcome::with_warnings((), vec![stays]))
}
