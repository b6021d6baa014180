//! Decides, before anything is written, which sources a restore reads and where they go.
//!
//! Some sources cannot be restored: only the owner's key opens them, their catalog is unreachable, or a link or an
//! unresponsive share is in the way. They are set apart, so that the others continue. Their locations are recorded as
//! unknown, because `--delete` must not treat the files there as extra. The whole restore is refused for a bad
//! destination, an unmounted disk, or `--delete` on a source that is only partly stored.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_backup::copies::keyless::closed;
use zoneward_base::message::Text;
use zoneward_model::sources::names;
use zoneward_sectors::extract::LinkPolicy;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_at_or_below, is_below};
use zoneward_sources::live_path;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::errors::{BadDestination, ZoneError};
use zoneward_zone::home::real;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::paths::{absolute, is_within};

use crate::planning::source_destinations::{SourcePlace, places};
use crate::safeguards::symlink_claims::{CheckpointClaims, SourceLayout};
use crate::safeguards::unmounted_disks;
use crate::tree::{Branch, PlacedSource, branches, from_base, join, rebased};
use crate::{HeldSource, RestoreRequest};

pub(crate) struct RestorePlan {
    pub branches: Vec<Branch>,
    /// Sources of which something wanted can be read only with the owner's key.
    pub closed: Vec<HeldSource>,
    /// The locations of the sources that are not restored. No file there counts as extra.
    pub unknown: Vec<Vec<u8>>,
    /// The closed sources whose catalogs can be read, so that a dry run can list them. Empty for a real restore.
    pub closed_branches: Vec<Branch>,
    /// Wanted sources that cannot go to their locations, each with the reason.
    pub stay: Vec<(HeldSource, Text)>,
    pub unread: Vec<(HeldSource, ZoneError)>,
    /// Decides whether a symlink in the place of a stored folder is followed.
    pub link_policy: Arc<LinkPolicy>,
}

impl RestorePlan {
    /// Fails if only the owner's key opens the wanted files.
    pub fn new(zone: &Zone, opener: &SectorOpener, request: &RestoreRequest<'_>) -> Result<Self, ZoneError> {
        Self::of(zone, opener, request, false)
    }

    /// The plan of a dry run, which needs no owner's key.
    pub fn to_look(zone: &Zone, opener: &SectorOpener, request: &RestoreRequest<'_>) -> Result<Self, ZoneError> {
        Self::of(zone, opener, request, true)
    }

    fn of(
        zone: &Zone,
        opener: &SectorOpener,
        request: &RestoreRequest<'_>,
        is_dry_run: bool,
    ) -> Result<Self, ZoneError> {
        crate::safeguards::destination::check_request(zone, request)?;
        let catalogs = zone.catalogs(opener);
        let everywhere = places(zone, catalogs, request, request.checkpoint);
        let layouts = layouts(zone, catalogs, request, &everywhere);
        let link_policy = Arc::new(LinkPolicy::new(CheckpointClaims::new(zone, opener, request.checkpoint, layouts)));
        let mut near = asked_for(request, everywhere);
        if request.options.delete {
            for (part, _) in crate::parts_among(zone, request.checkpoint, request.within) {
                if near.iter().any(|asked| asked.held.source == part.source) {
                    return Err(ZoneError::OnlyPart(show_path(&part.name)));
                }
            }
        }
        let mut placed = Vec::new();
        let mut unknown = Vec::new();
        let mut stay = Vec::new();
        let mut unread = Vec::new();
        for (SourcePlace { held, at, .. }, e) in take_unreadable(zone, catalogs, &mut near)? {
            unknown.extend(at);
            unread.push((held, e));
        }
        let all: Vec<HeldSource> = near.iter().map(|near| near.held.clone()).collect();
        let closed_positions = closed_of(zone, opener, &all, request)?;
        let closed: Vec<HeldSource> = closed_positions.iter().filter_map(|i| all.get(*i)).cloned().collect();
        if !closed.is_empty() && !is_dry_run {
            let mut wants_open_source = false;
            for (i, held) in all.iter().enumerate() {
                if !closed_positions.contains(&i) && wants_any(catalogs, held, request, &|_| true)? {
                    wants_open_source = true;
                }
            }
            if !wants_open_source {
                return Err(ZoneError::OwnerOnly(closed.iter().map(|h| show_path(&h.name)).collect()));
            }
        }
        let targets = crate::safeguards::destination::local_targets(zone);
        for (i, SourcePlace { held, at, stays, .. }) in near.into_iter().enumerate() {
            let is_closed = closed_positions.contains(&i);
            match (at, stays) {
                (Ok(at), Some(why)) => {
                    unknown.push(at);
                    if !is_closed && wants_any(catalogs, &held, request, &|_| true)? {
                        stay.push((held, why));
                    }
                }
                (Ok(at), None) if is_closed => {
                    unknown.push(at.clone());
                    if catalogs.are_open(&held.layers) {
                        placed.push(PlacedSource { at, held, mute: true });
                    }
                }
                (Ok(at), None) => {
                    refuse_other_disk(zone, catalogs, request, &held, &at)?;
                    refuse_in_target(&targets, catalogs, request, &held, &at)?;
                    placed.push(PlacedSource { at, held, mute: false });
                }
                // A source without a location on this node is an error only if some of it is wanted.
                (Err(e), _) if !is_closed && wants_any(catalogs, &held, request, &|_| true)? => return Err(e),
                (Err(_), _) => {}
            }
        }
        let base = request.base_place();
        let unknown = unknown.iter().filter_map(|at| from_base(at, &base)).collect();
        let tree = |placed: Vec<PlacedSource>| {
            let mut branches = rebased(branches(zone.state(), request.checkpoint, placed), &base);
            branches.retain(|b| !b.is_mute());
            branches
        };
        let closed_branches = if is_dry_run {
            tree(placed.iter().cloned().map(|p| PlacedSource { mute: !p.mute, ..p }).collect())
        } else {
            Vec::new()
        };
        Ok(Self { branches: tree(placed), closed, unknown, closed_branches, stay, unread, link_policy })
    }
}

/// True if a part of a source's catalog is neither on this node nor on a responding target.
fn is_out_of_reach(zone: &Zone, catalogs: Catalogs<'_>, held: &HeldSource) -> bool {
    let state = zone.state();
    let parts = held.layers.iter().filter_map(|l| state.layers.get(l)).flat_map(|l| &l.parts).map(|p| p.sector);
    let is_near = |sector| state.copies.of(sector).any(|c| c.is_stored() && zone.target(c.target).is_some());
    let far = BTreeSet::from_iter(parts.filter(|sector| !is_near(*sector)));
    !far.is_empty() && !catalogs.are_readable(&held.layers, &far)
}

/// Takes out the sources whose catalogs cannot be read, so that the others are restored. Fails if none is left.
fn take_unreadable(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    all: &mut Vec<SourcePlace>,
) -> Result<Vec<(SourcePlace, ZoneError)>, ZoneError> {
    let mut unreadable = Vec::new();
    for source in std::mem::take(all) {
        // A copy that counts as lost may be back, so only reading tells.
        let is_doubtful = is_out_of_reach(zone, catalogs, &source.held) && closed(zone, &source.held.layers).is_empty();
        if is_doubtful && let Err(e) = read_through(catalogs, &source.held) {
            unreadable.push((source, e));
        } else {
            all.push(source);
        }
    }
    if all.is_empty() && !unreadable.is_empty() {
        return Err(unreadable.swap_remove(0).1);
    }
    Ok(unreadable)
}

fn read_through(catalogs: Catalogs<'_>, held: &HeldSource) -> Result<(), ZoneError> {
    for entry in catalogs.entries(&held.layers)? {
        entry?;
    }
    Ok(())
}

/// Refuses to restore to the system's disk when a source's own disk is not mounted, unless the request allows it.
fn refuse_other_disk(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    held: &HeldSource,
    at: &[u8],
) -> Result<(), ZoneError> {
    if request.to.is_some() || request.options.other_disk {
        return Ok(());
    }
    let place = Path::new("/").join(OsStr::from_bytes(at));
    for disk in unmounted_disks::missing(zone, held.source, &place) {
        if wants_any(catalogs, held, request, &|e| is_below(&e.path, &disk.inside))? {
            return Err(ZoneError::SourceMoved { path: disk.at, was: disk.was, now: disk.now });
        }
    }
    Ok(())
}

/// Fails if a restore in place would write a source into a target.
fn refuse_in_target(
    targets: &[PathBuf],
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    held: &HeldSource,
    at: &[u8],
) -> Result<(), ZoneError> {
    let place = Path::new("/").join(OsStr::from_bytes(at));
    if request.to.is_none()
        && let Some(target) = targets.iter().find(|target| place.starts_with(target))
        && wants_any(catalogs, held, request, &|_| true)?
    {
        return Err(ZoneError::Destination { to: place, why: BadDestination::InTarget(target.clone()) });
    }
    Ok(())
}

/// The locations of all sources that a symlink could lead into: in the destination, and where backups read them.
fn layouts(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    all: &[SourcePlace],
) -> Vec<SourceLayout> {
    let layout = |dir: PathBuf, is_live: bool, place: &dyn Fn(&SourcePlace) -> Option<Vec<u8>>| {
        let base = if is_live { Vec::new() } else { request.base_place() };
        let mut out = SourceLayout { dir, base, is_live, placed: Vec::new(), unknown: Vec::new() };
        for source in all {
            let Some(at) = place(source) else { continue };
            let is_content_known = source.stays.is_none()
                && catalogs.are_open(&source.held.layers)
                && !is_out_of_reach(zone, catalogs, &source.held);
            if is_content_known {
                out.placed.push(PlacedSource { at, held: source.held.clone(), mute: false });
            } else {
                out.unknown.push(at);
            }
        }
        out
    };
    let restored_at = |source: &SourcePlace| source.at.as_ref().ok().cloned();
    let live_at = |source: &SourcePlace| {
        let place = live_path(zone.state(), zone.node(), &source.held.path)?;
        let has_device_label = source.held.name != source.held.path;
        if has_device_label { None } else { Some(names::inside(place.as_os_str().as_bytes())) }
    };
    match &request.to {
        Some(dir) => vec![layout(real(dir), false, &restored_at), layout("/".into(), true, &live_at)],
        None => vec![layout("/".into(), true, &restored_at)],
    }
}

/// The sources of a checkpoint that may hold a requested path, with their destinations.
pub(crate) fn near(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    checkpoint: CheckpointId,
) -> Vec<SourcePlace> {
    asked_for(request, places(zone, catalogs, request, checkpoint))
}

fn asked_for(request: &RestoreRequest<'_>, mut all: Vec<SourcePlace>) -> Vec<SourcePlace> {
    if request.within.is_empty() {
        return all;
    }
    // A path has several names if a dfs name is in another source. So destinations are compared, not names.
    let mut asked: Vec<Vec<u8>> = Vec::new();
    for source in &all {
        let Ok(at) = &source.at else { continue };
        asked.extend(request.subtrees_of(&source.held).tops().iter().map(|path| join(at, path)));
    }
    let named = |held: &HeldSource| request.within.iter().any(|p| is_within(p, &held.name) || is_within(&held.name, p));
    all.retain(|near| match &near.at {
        Ok(at) => asked.iter().any(|p| is_at_or_below(p, at) || is_at_or_below(at, p)),
        Err(_) => named(&near.held),
    });
    all
}

/// The positions in `all` of the sources whose wanted files need the owner's key, which is not available.
fn closed_of(
    zone: &Zone,
    opener: &SectorOpener,
    all: &[HeldSource],
    request: &RestoreRequest<'_>,
) -> Result<BTreeSet<usize>, ZoneError> {
    let catalogs = zone.catalogs(opener);
    let mut out = BTreeSet::new();
    for (i, held) in all.iter().enumerate() {
        let sectors = closed(zone, &held.layers);
        if sectors.is_empty() {
            continue;
        }
        if !catalogs.are_open(&held.layers) {
            out.insert(i);
            continue;
        }
        let numbers: BTreeSet<u32> = sectors.iter().map(|s| zone.table().number(*s)).collect();
        if wants_any(catalogs, held, request, &|e| e.extents.sectors().any(|sector| numbers.contains(&sector)))? {
            out.insert(i);
        }
    }
    Ok(out)
}

/// Whether a source has an entry that is wanted and passes the test `such`.
fn wants_any(
    catalogs: Catalogs<'_>,
    held: &HeldSource,
    request: &RestoreRequest<'_>,
    such: &dyn Fn(&Entry) -> bool,
) -> Result<bool, ZoneError> {
    for entry in catalogs.seek(&held.layers)?.subtrees(request.subtrees_of(held).tops().to_vec())? {
        let entry = entry?;
        if such(&entry) && (request.wanted)(&absolute(&held.name, &entry.path), entry.meta.kind == EntryKind::Dir) {
            return Ok(true);
        }
    }
    Ok(false)
}
