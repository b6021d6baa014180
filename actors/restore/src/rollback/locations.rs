//! Sources can be nested, and symbolic links on their paths can have changed since the backup. A rollback must know
//! where each source was then and where it is now, or it could replace one source with another.
//!
//! A nested source is rolled back with the outer one, by name. A link in its path is moved aside, unless the checkpoint
//! holds the link too. A source that is rolled back alone follows links, as its backups do. If a new link leads it onto
//! another source, it is left unchanged and reported.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::sources::names;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_sources::link::{ResolvedPath, follow};
use zoneward_sources::live_path;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;

use crate::safeguards::origin;
use crate::safeguards::owners::{Owners, mapping_for};
use crate::tree::{Region, ancestors, region};
use crate::{HeldSource, OwnerMapping, sources_of};

/// A source, and its location on this node.
pub(super) struct SourceLocation {
    held: HeldSource,
    /// Its path, with no link followed.
    name: PathBuf,
    /// Where links resolve it now, or why they are not followed.
    pub led: Result<ResolvedPath, Text>,
    /// Its location in the checkpoint's tree; `None` if it is unknown where a link pointed then.
    at: Option<PathBuf>,
    /// Why it cannot be rolled back on its own.
    pub stays: Option<Text>,
}

impl SourceLocation {
    /// Its current location, with links followed if allowed.
    fn now(&self) -> &Path {
        match &self.led {
            Ok(led) => &led.path,
            Err(_) => &self.name,
        }
    }

    /// False for a source that the checkpoint does not hold.
    fn is_stored(&self) -> bool {
        !self.held.layers.is_empty()
    }

    /// When the newest link on its path was made.
    fn link_made_ms(&self) -> Option<u64> {
        self.led.as_ref().ok()?.made_ms
    }

    /// Whether its location in the checkpoint's tree is its current one.
    fn is_at_present_place(&self) -> bool {
        self.at.as_deref() == Some(self.now())
    }

    /// Its location in the checkpoint's tree, as far as it is known.
    pub fn place(&self) -> &Path {
        self.at.as_deref().unwrap_or_else(|| self.now())
    }
}

/// The locations of all sources that a checkpoint holds, and of those that are read here and that it lacks.
pub(super) struct SourceLocations<'a> {
    pub zone: &'a Zone,
    pub checkpoint: CheckpointId,
    all: Vec<SourceLocation>,
}

impl<'a> SourceLocations<'a> {
    pub fn new(zone: &'a Zone, checkpoint: CheckpointId) -> Result<Self, ZoneError> {
        let opener = zone.opener();
        let catalogs = zone.catalogs(&opener);
        let mut named: Vec<SourceLocation> = Vec::new();
        for held in local_sources(zone, checkpoint) {
            let Some(name) = live_path(zone.state(), zone.node(), &held.path) else { continue };
            let led = follow(&name).map_err(|e| chain(&e));
            named.push(SourceLocation { held, name, led, at: None, stays: None });
        }
        // Outer sources come first.
        named.sort_by(|a, b| a.name.cmp(&b.name));
        let mut placed: Vec<SourceLocation> = Vec::with_capacity(named.len());
        for mut location in named {
            let name = &location.name;
            let around = placed.iter().rev().find(|outer| outer.name != *name && name.starts_with(&outer.name));
            location.at = match around {
                Some(around) => place_in(catalogs, around, &location)?,
                None => Some(location.now().to_owned()),
            };
            placed.push(location);
        }
        // A source that has not moved since it was read takes precedence.
        placed.sort_by_key(|it| it.is_stored() && it.held.is_led_since(zone, checkpoint, it.link_made_ms()));
        let mut all: Vec<SourceLocation> = Vec::with_capacity(placed.len());
        for mut location in placed {
            location.stays = why_it_stays(zone, checkpoint, catalogs, &location, &all)?;
            if location.stays.is_some() && location.is_at_present_place() {
                location.at = Some(location.name.clone());
            }
            all.push(location);
        }
        Ok(Self { zone, checkpoint, all })
    }

    pub fn of(&self, source: SourceId) -> Option<&SourceLocation> {
        self.all.iter().find(|location| location.held.source == source)
    }

    /// A source and the stored ones inside it, each with its path there.
    pub fn within(&self, source: &HeldSource) -> Vec<(Vec<u8>, &HeldSource)> {
        let Some(outer) = self.of(source.source) else { return Vec::new() };
        let mut all = Vec::new();
        for location in self.all.iter().filter(|location| location.is_stored()) {
            if let Ok(path) = location.place().strip_prefix(outer.place()) {
                all.push((path.as_os_str().as_bytes().to_vec(), &location.held));
            }
        }
        all
    }

    /// How owners are matched when these sources are rolled back.
    pub fn owner_mapping(&self, sources: &[SourceId]) -> OwnerMapping {
        mapping_for(self.zone, self.checkpoint, OwnerMapping::Personal, |held, _| sources.contains(&held.source))
    }

    pub fn owners<'o>(&'o self, opener: &'o SectorOpener, held: &'o HeldSource, mapping: OwnerMapping) -> Owners<'o> {
        Owners::new(self.zone, opener, mapping, true, std::iter::once((Vec::new(), held.path.clone(), held)))
    }

    /// Whether another node has stored a source, or one that is in or around it.
    pub fn is_foreign(&self, source: SourceId) -> Result<bool, ZoneError> {
        let mut near = vec![source];
        if let Some(own) = self.of(source) {
            for other in &self.all {
                if other.is_stored() && overlap(other.place(), own.place()) {
                    near.push(other.held.source);
                }
            }
        }
        Ok(!origin::foreign(self.zone, near.into_iter())?.is_empty())
    }

    /// The checkpoint's content at and below a source's location, whichever source read it last. Paths are relative to
    /// the source. The caller drops the files that are not `wanted`.
    pub fn region<'w>(
        &self,
        opener: &SectorOpener,
        source: &HeldSource,
        wanted: impl Fn(&[u8]) -> bool + Clone + Send + 'w,
    ) -> Result<Region<'w>, ZoneError> {
        let at = |held: &HeldSource| Some(names::inside(self.of(held.source)?.at.as_ref()?.as_os_str().as_bytes()));
        // Without the source's own location, it is unknown which others overlap it.
        let is_known = at(source).is_some();
        let place = |held: &HeldSource| if is_known { at(held) } else { None };
        region(self.zone, opener, self.checkpoint, source, place, wanted)
    }
}

/// The checkpoint's sources on this node's disks, and the sources that are read here and that it lacks. Those have no
/// layers.
fn local_sources(zone: &Zone, checkpoint: CheckpointId) -> Vec<HeldSource> {
    let state = zone.state();
    let mut all = sources_of(zone, checkpoint);
    // A source with a label is on another node's disk.
    all.retain(|held| held.name == held.path);
    for source in state.sources.values() {
        let is_held = all.iter().any(|held| held.source == source.id);
        if !is_held && state.can_read(zone.node(), source) {
            all.push(HeldSource {
                source: source.id,
                path: source.path.clone(),
                name: source.path.clone(),
                layers: Vec::new(),
                priority: source.priority,
            });
        }
    }
    all
}

/// Why a source must not follow its links: they lead onto one of the `earlier` sources, or a restore made one of them.
fn why_it_stays(
    zone: &Zone,
    checkpoint: CheckpointId,
    catalogs: Catalogs<'_>,
    location: &SourceLocation,
    earlier: &[SourceLocation],
) -> Result<Option<Text>, ZoneError> {
    for other in earlier {
        if collides(catalogs, location, other)?
            && let Some(why) = location.held.led_onto(zone, checkpoint, location.link_made_ms(), &other.held)
        {
            return Ok(Some(why));
        }
    }
    let is_behind_link = location.now() != location.name;
    if location.is_stored() && is_behind_link && location.is_at_present_place() {
        return Ok(location.held.led_by_restore(zone, checkpoint, &location.name));
    }
    Ok(None)
}

fn overlap(a: &Path, b: &Path) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

/// The location of a source in the enclosing one.
fn place_in(
    catalogs: Catalogs<'_>,
    around: &SourceLocation,
    inner: &SourceLocation,
) -> Result<Option<PathBuf>, ZoneError> {
    let path = inner.name.strip_prefix(&around.name).unwrap_or(&inner.name);
    let way = on_way(catalogs, &around.held, path.as_os_str().as_bytes())?.unwrap_or_default();
    let Some(link) = way.into_iter().find(|e| e.meta.kind == EntryKind::Symlink) else {
        return Ok(around.at.as_ref().map(|at| at.join(path)));
    };
    // It was read through that link, so its location is known only if the link is unchanged.
    let now = std::fs::read_link(around.now().join(OsStr::from_bytes(&link.path)));
    let is_same = now.is_ok_and(|to| to.as_os_str().as_bytes() == link.link);
    match &inner.led {
        Ok(led) if is_same => Ok(Some(led.path.clone())),
        _ => Ok(None),
    }
}

/// Whether a source would be rolled back onto another one that it is not part of.
fn collides(catalogs: Catalogs<'_>, location: &SourceLocation, other: &SourceLocation) -> Result<bool, ZoneError> {
    let now = location.now();
    let overlaps_stored_place = other.at.as_deref().is_some_and(|at| overlap(now, at));
    let overlaps_destination = other.stays.is_none() && overlap(now, other.now());
    if !overlaps_stored_place && !overlaps_destination {
        return Ok(false);
    }
    let is_nested_by_name = overlap(&location.name, &other.name);
    if !is_nested_by_name {
        return Ok(true);
    }
    if location.is_at_present_place() {
        return Ok(false);
    }
    // A link leads it to another folder of the outer source. They collide if the checkpoint may hold that folder.
    let Some(outer_place) = &other.at else { return Ok(false) };
    let Ok(path) = now.strip_prefix(outer_place) else { return Ok(false) };
    let path = path.as_os_str().as_bytes();
    match on_way(catalogs, &other.held, path)? {
        Some(way) => Ok(way.last().is_some_and(|entry| entry.path == path)),
        None => Ok(true),
    }
}

/// A source's entries for a path and its ancestors, the outermost first. `None` if this node has no key to its catalog.
fn on_way(catalogs: Catalogs<'_>, held: &HeldSource, path: &[u8]) -> Result<Option<Vec<Entry>>, ZoneError> {
    if !catalogs.are_open(&held.layers) {
        return Ok(None);
    }
    let mut way = Vec::new();
    let chain = catalogs.seek(&held.layers)?;
    for at in std::iter::once(path).chain(ancestors(path)) {
        way.extend(chain.get(at)?);
    }
    way.reverse();
    Ok(Some(way))
}
