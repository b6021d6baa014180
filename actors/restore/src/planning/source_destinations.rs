//! Chooses the destination of each source of a checkpoint.
//!
//! Symlinks may have changed since the backup. A restore in place follows those above a source, as the backup did, but
//! it must not write one source over another. So if a newer link would merge two sources that were separate, one of
//! them is skipped and reported. So is a source behind a link that a restore made, and one on an unresponsive share.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::sources::names;
use zoneward_sectors::beneath::split;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::{EntryKind, is_at_or_below};
use zoneward_sources::link::follow;
use zoneward_sources::live_path;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::behind_silence;
use zoneward_zone::util::log::chain;

use crate::planning::in_place;
use crate::tree::{below, join};
use crate::{HeldSource, RestoreRequest, place_here, place_of, sources_of};

pub(crate) struct SourcePlace {
    pub held: HeldSource,
    pub at: Result<Vec<u8>, ZoneError>,
    pub stays: Option<Text>,
    /// Its destination with no link resolved.
    by_name: Vec<u8>,
    /// When the newest link above it was made.
    led_ms: Option<u64>,
}

impl SourcePlace {
    fn new(zone: &Zone, request: &RestoreRequest<'_>, held: HeldSource) -> Self {
        let live = live_path(zone.state(), zone.node(), &held.path).unwrap_or_default();
        let by_name = names::inside(live.as_os_str().as_bytes());
        if request.to.is_none()
            && let Some(path) = behind_silence(&Path::new("/").join(OsStr::from_bytes(&by_name)))
        {
            let stays = Some(chain(&ZoneError::SourceSilent { path, what: String::new() }));
            return Self { held, at: Ok(by_name.clone()), stays, by_name, led_ms: None };
        }
        let at = place_of(zone, request, &held);
        Self { held, at, stays: None, by_name, led_ms: None }
    }

    /// Whether the source's own path is a link that the backup followed.
    fn is_behind_own_link(&self, zone: &Zone) -> bool {
        match (&self.at, place_here(zone, &self.held)) {
            (Ok(at), Ok(without_own_link)) => *at != without_own_link,
            (Err(_), Err(_)) => false,
            _ => true,
        }
    }

    /// Notes the age of the links above the source. It is skipped if they cannot be followed, or a restore made one.
    fn check_links_above(&mut self, zone: &Zone, checkpoint: CheckpointId) {
        let path = self.path();
        let Some(above) = path.parent() else { return };
        match follow(above) {
            Ok(led) => self.led_ms = led.made_ms,
            Err(e) => self.stays = Some(chain(&e)),
        }
        let behind_restored_link = self.held.led_by_restore(zone, checkpoint, above);
        if self.stays.is_none() {
            self.stays = behind_restored_link;
        }
    }

    /// Whether a link leads the source away from its own path.
    fn is_led(&self) -> bool {
        self.at.as_ref().is_ok_and(|at| *at != self.by_name)
    }

    /// Its absolute path with no link resolved.
    fn path(&self) -> PathBuf {
        Path::new("/").join(OsStr::from_bytes(&self.by_name))
    }
}

/// The sources of a checkpoint that may be restored.
pub(crate) fn places(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    checkpoint: CheckpointId,
) -> Vec<SourcePlace> {
    let held = match request.to {
        Some(_) => sources_of(zone, checkpoint),
        None => in_place::choose(zone, checkpoint, request.within).taken,
    };
    let mut all: Vec<SourcePlace> = held.into_iter().map(|held| SourcePlace::new(zone, request, held)).collect();
    if request.to.is_some() || !all.iter().any(SourcePlace::is_led) {
        return all;
    }
    // Outer sources come first.
    all.sort_by_key(|near| near.by_name.len());
    all = one_by_one(all, |near, before| {
        let is_behind_own_link = near.is_behind_own_link(zone);
        if let Some(way) = way_inside(catalogs, near, before)
            && !is_behind_own_link
        {
            near.at = Ok(way);
        }
        if near.is_led() {
            near.check_links_above(zone, checkpoint);
        }
    });
    // A source that has not moved since it was read takes precedence.
    all.sort_by_key(|near| near.held.is_led_since(zone, checkpoint, near.led_ms));
    all = one_by_one(all, |near, before| {
        if near.stays.is_none() {
            near.stays = before.iter().find_map(|other| collision(zone, checkpoint, near, other));
        }
    });
    all.sort_by(|a, b| b.held.priority.cmp(&a.held.priority).then_with(|| a.held.path.cmp(&b.held.path)));
    all
}

/// Calls `settle` for each source, with the sources before it.
fn one_by_one(all: Vec<SourcePlace>, mut settle: impl FnMut(&mut SourcePlace, &[SourcePlace])) -> Vec<SourcePlace> {
    let mut done = Vec::with_capacity(all.len());
    for mut near in all {
        settle(&mut near, &done);
        done.push(near);
    }
    done
}

/// The location of a source inside the source around it, if a link would lead it elsewhere and the outer one holds its
/// parent folder. Both are then restored as one tree, and the link is judged when that folder is restored.
fn way_inside(catalogs: Catalogs<'_>, near: &SourcePlace, before: &[SourcePlace]) -> Option<Vec<u8>> {
    let around = before.iter().filter(|o| o.at.is_ok() && o.by_name != near.by_name);
    let around = around.filter(|o| is_at_or_below(&near.by_name, &o.by_name)).max_by_key(|o| o.by_name.len())?;
    let path = below(&near.by_name, &around.by_name);
    let way = join(around.at.as_ref().ok()?, path);
    let is_led_elsewhere = *near.at.as_ref().ok()? != way;
    if is_led_elsewhere && holds_folder(catalogs, &around.held, split(path).0) { Some(way) } else { None }
}

/// Whether a source holds a folder, as far as its catalog can be read.
fn holds_folder(catalogs: Catalogs<'_>, held: &HeldSource, path: &[u8]) -> bool {
    let Ok(chain) = catalogs.seek(&held.layers) else { return false };
    matches!(chain.get(path), Ok(Some(entry)) if entry.meta.kind == EntryKind::Dir)
}

/// The reason to skip a source, if a link that is newer than the backup leads it onto the `other` one.
fn collision(zone: &Zone, checkpoint: CheckpointId, near: &SourcePlace, other: &SourcePlace) -> Option<Text> {
    if other.stays.is_some() {
        return None;
    }
    let at = near.at.as_ref().ok()?;
    let other_at = other.at.as_ref().ok()?;
    let overlap = |a: &[u8], b: &[u8]| is_at_or_below(a, b) || is_at_or_below(b, a);
    if !overlap(at, other_at) || overlap(&near.by_name, &other.by_name) {
        return None;
    }
    near.held.led_onto(zone, checkpoint, near.led_ms, &other.held)
}

impl HeldSource {
    /// Whether a link that was made at `made_ms` is newer than this source's backup.
    pub(crate) fn is_led_since(&self, zone: &Zone, checkpoint: CheckpointId, made_ms: Option<u64>) -> bool {
        let Some(made_ms) = made_ms else { return false };
        let tasks = zone.state().checkpoints.get(&checkpoint).map(|c| &c.tasks[..]).unwrap_or_default();
        let read_ms = tasks.iter().find(|t| t.source == self.source).map_or(0, |t| t.as_of_ms);
        made_ms > read_ms
    }

    /// The reason to skip this source, if the link that leads it onto the `other` one is newer than its backup.
    pub(crate) fn led_onto(
        &self,
        zone: &Zone,
        checkpoint: CheckpointId,
        made_ms: Option<u64>,
        other: &Self,
    ) -> Option<Text> {
        let state = zone.state();
        // Each node maps a dfs name independently. Such sources are known to have been separate only if both were read
        // here.
        let has_scheme = |held: &Self| names::SourceName::parse(&held.path).has_scheme();
        let was_read_here = |held: &Self| match state.source_ever(held.source) {
            Some(source) => source.grounds.contains_key(&zone.node()),
            None => false,
        };
        let are_plain_paths = !has_scheme(self) && !has_scheme(other);
        let were_separate = are_plain_paths || (was_read_here(self) && was_read_here(other));
        if !were_separate || !self.is_led_since(zone, checkpoint, made_ms) {
            return None;
        }
        let place = |held: &Self| live_path(state, zone.node(), &held.path).unwrap_or_default();
        let path = place(self);
        let other = show_path(place(other).as_os_str().as_bytes());
        let link = path.ancestors().skip(1).find(|p| p.is_symlink()).unwrap_or(&path);
        let link = show_path(link.as_os_str().as_bytes());
        Some(t!(
            "the symlink {link} points to the location of {other}, so one would overwrite the other: restore it with \
             --to, or replace the symlink with a folder"
        ))
    }
}
