//! What the operations on mirrors do in addition for a disk or a machine.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::limits::WHY_LEN_MAX;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sectors::system::free_space::DiskSpace;
use zoneward_sources::ReadingDevice;
use zoneward_sources::standby::{self, StandbyMachine, StandbyPreview};
use zoneward_zone::home::mirrors::{MirrorRecords, MirrorSettings};
use zoneward_zone::util::log::chain;

use super::refused;
use super::update::newest;
use crate::OpContext;
use crate::errors::{Failure, table};
use crate::text::units::{bytes, show_path};
use crate::zone::feature_level::require_level;

pub(super) fn here<'a>(cx: &'a OpContext, state: &'a State) -> ReadingDevice<'a> {
    ReadingDevice { home: cx.home(), state, node: cx.me() }
}

/// Refuses `--auto` for a disk or a machine, and any mirror of one while the zone has nodes of the last release.
pub(super) fn check_settings(state: &State, source: &Source, auto_s: Option<u32>) -> Result<(), Failure> {
    if !source.has_images() {
        return Ok(());
    }
    require_level(state, 6)?;
    if auto_s.is_none_or(|seconds| seconds == 0) {
        return Ok(());
    }
    Err(refused("--auto is not available for disks and virtual machines")
        .why("a guest keeps running when its node's daemon dies, so it could run on both nodes")
        .help("when the live node has failed, power it off and run zoneward mirror takeover"))
}

fn preview<'s>(cx: &OpContext, source: &'s Source, as_stored: bool) -> Result<StandbyPreview<'s>, Failure> {
    cx.read_zone(|zone| {
        let advice = t!("back it up on its node first: zoneward backup {name}", name = show_path(&source.path));
        let version = newest(zone.state(), source).map_err(|e| e.help(advice))?;
        let gone = || Failure::new(table::NO_SUCH_CHECKPOINT, t!("checkpoint {} no longer exists", version.seq));
        let checkpoint = zone.state().checkpoints.get(&version.checkpoint).ok_or_else(gone)?;
        Ok(StandbyPreview::of(zone, checkpoint, source, as_stored)?)
    })
}

/// Refuses a new mirror that has no space, or whose machine could not be fenced. Returns warnings of what the machine
/// would lack on this node.
pub(super) fn review(
    cx: &OpContext,
    source: &Source,
    path: &Path,
    settings: &MirrorSettings,
) -> Result<Vec<Text>, Failure> {
    let name = show_path(&source.path);
    let StandbyPreview { data_len, machine } = preview(cx, source, settings.as_stored)?;
    let is_new = std::fs::read_dir(path).map_or(true, |mut entries| entries.next().is_none());
    let disk = DiskSpace::at(path.ancestors().find(|above| above.exists()).unwrap_or(path));
    if is_new && disk.check(data_len).is_err() {
        return Err(refused(t!("{} cannot be a mirror", path.display())).why(t!(
            "{name} needs {}, and its file system has {} free",
            bytes(data_len),
            bytes(disk.free)
        )));
    }
    let mut warnings = Vec::new();
    if let Some(machine) = machine {
        if let Some(why) = machine.fencing_gap() {
            return Err(refused(t!("{} cannot have a mirror", name)).why(why));
        }
        warnings.extend(machine.losses());
    }
    if !standby::is_of_libvirt(source) && settings.start.is_none() {
        warnings.push(t!("nothing is started on this node after a move: set --start and --stop on both nodes"));
    }
    Ok(warnings)
}

/// Tries to start the machine of a new mirror, whose folder is prepared and still empty. Returns a warning if that fails.
pub(super) fn first_trial(
    cx: &OpContext,
    source: &Source,
    path: &Path,
    settings: &MirrorSettings,
) -> Result<Option<Text>, Failure> {
    if !standby::is_of_libvirt(source) {
        return Ok(None);
    }
    standby::forget_trial(cx.home(), source)?;
    let why = preview(cx, source, settings.as_stored)?.machine.and_then(|machine| machine.obstacle(cx.home(), path));
    Ok(why.map(|why| cannot_start(&cx.state().label(cx.me()), &why)))
}

pub(super) fn cannot_start(node: &str, why: &Text) -> Text {
    t!("the virtual machine could not start on {node}: {why}")
}

/// The [`obstacle`] that a node has last reported.
pub(super) fn known_obstacle(state: &State, source: SourceId, node: NodeId) -> Option<Text> {
    let why = state.sources.get(&source)?.mirror_on(node)?.report.obstacle.as_ref()?;
    Some(cannot_start(&state.label(node), why))
}

/// What a machine would lack after a move.
pub(super) fn losses(cx: &OpContext, source: &Source, as_stored: bool) -> Vec<Text> {
    match preview(cx, source, as_stored) {
        Ok(preview) => preview.machine.map(|machine| machine.losses()).unwrap_or_default(),
        Err(e) => vec![e.what],
    }
}

/// Why the machine in this node's mirror could not start here. Nothing is known while the folder is being filled or
/// updated.
pub(super) fn obstacle(cx: &OpContext, source: &Source, folder: &Path) -> Result<Option<Text>, Failure> {
    let has_files = std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some());
    if !standby::is_of_libvirt(source) || !has_files {
        return Ok(None);
    }
    let as_stored = MirrorRecords::of(cx.home(), source.id).settings()?.as_stored;
    let why = match StandbyMachine::in_folder(source, as_stored, folder) {
        Ok(machine) => machine.obstacle(cx.home(), folder),
        Err(e) => Some(chain(&e)),
    };
    Ok(why.map(|why| why.shortened(WHY_LEN_MAX - 4)))
}
