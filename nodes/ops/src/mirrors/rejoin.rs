//! Lets a folder *rejoin* that was live until another node took over. It may have writes that are in no backup. Those
//! are moved aside, never deleted, and its program is stopped first.
//!
//! The original disks of a source may be volumes or qcow2 files, and are never written. They rejoin in a new folder,
//! which is filled from their unchanged blocks.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, MirrorFolder, MirrorVersion};
use zoneward_restore::mirror::{self, Divergence, MirrorTrees, MirrorUpdate, UpdateTrail};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::standby;
use zoneward_zone::home::mirrors::{MirrorLock, MirrorRecords, MirrorSettings, ProgramState};
use zoneward_zone::home::real;

use super::program::ProgramCommands;
use super::setup::{check_new_folder, refuse_overlap};
use super::update::{bring, newest, outcome};
use super::{MirrorObserver, change, images, known, path_of, refused, require_folder, word};
use crate::errors::{Failure, table};
use crate::health::alarms;
use crate::text::units::show_path;
use crate::{OpContext, OpOutcome};

/// This node's folder, if it was live when another node took over.
fn apart(source: &Source, me: NodeId) -> Result<&MirrorFolder, Failure> {
    match source.mirrors.folders.get(&me) {
        Some(folder) if folder.is_apart => Ok(folder),
        _ => Err(refused(t!("no other node has taken over {} from this one", show_path(&source.path)))
            .help("zoneward mirror ls shows each folder")),
    }
}

/// The backup that the takeover from a node continued with. Later backups of that node are not part of the live folder.
fn parted_at(state: &State, source: &Source, me: NodeId) -> Option<MirrorVersion> {
    let seq = source.mirrors.moves.iter().rfind(|moved| moved.from == me)?.seq;
    state.version_at(source.id, seq)
}

/// Fails if a diverged folder cannot become a mirror.
fn check_rejoin(cx: &OpContext, state: &State, source: &Source, path: &Path) -> Result<(), Failure> {
    refuse_overlap(cx, state, source, path)?;
    MirrorTrees::check_place(path).map_err(|e| {
        let name = word(&state.full_name(source));
        let inside = word(path.join("mirror").as_os_str().as_encoded_bytes());
        Failure::from(e).help(t!(
            "its files are kept. To create a new mirror next to them: zoneward mirror remove {name} && zoneward \
             mirror add {name} --to {inside}"
        ))
    })
}

/// The files that [`rejoin`] would put aside or replace.
pub fn divergence(
    cx: &OpContext,
    id: SourceId,
    to: Option<&Path>,
    watch: &MirrorObserver,
) -> Result<OpOutcome<Divergence>, Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let state = cx.confirmed_state()?;
    let source = known(&state, id)?;
    let folder = apart(source, cx.me())?;
    let newest = newest(&state, source)?;
    let versions = (parted_at(&state, source, cx.me()).unwrap_or(newest), newest);
    if to.is_some() {
        folder_for(cx, &state, source, to)?;
    }
    let found = if source.has_images() {
        let former = standby::former_disks(cx.home(), source, &folder.path);
        cx.read_zone(|zone| Ok(mirror::image_divergence(zone, id, &former, versions, watch.progress)?))?
    } else {
        check_rejoin(cx, &state, source, path_of(folder))?;
        cx.read_zone(|zone| Ok(mirror::divergence(zone, id, path_of(folder), versions, watch.progress)?))?
    };
    Ok(OpOutcome::with_warnings(found, alarms::warnings(&state, cx.me(), newest.checkpoint, &[source])))
}

/// The folder in which this node rejoins: `to`, or else the one that it has. Fails if it cannot become a mirror.
fn folder_for(cx: &OpContext, state: &State, source: &Source, to: Option<&Path>) -> Result<PathBuf, Failure> {
    let own = apart(source, cx.me())?;
    if to.is_some() && !source.has_images() {
        return Err(Failure::new(
            table::BAD_COMMAND_LINE,
            "--to is only for a disk or a virtual machine: a folder rejoins in place",
        ));
    }
    if let Some(new) = to.map(real).filter(|to| to != path_of(own)) {
        check_new_folder(cx, state, source, &new, false, "specify a new or empty folder")?;
        return Ok(new);
    }
    if source.has_images() && MirrorRecords::of(cx.home(), source.id).intent_log()?.path != own.path {
        return Err(refused("the original disks are never overwritten, so their mirror needs a new folder")
            .help(t!("zoneward mirror rejoin {} --to DIR --apply", word(&source.path))));
    }
    check_rejoin(cx, state, source, path_of(own))?;
    require_folder(path_of(own))
        .map_err(|e| e.help("if its disk was replaced, create the folder and run this command again"))?;
    Ok(path_of(own).to_owned())
}

/// Removes the commands of a disk or a machine that rejoins in a new folder. They would start the outdated disks.
fn forget_commands(source: &Source, records: &MirrorRecords) -> Result<Option<Text>, Failure> {
    let settings = records.settings()?;
    if standby::is_of_libvirt(source) || settings.start.is_none() {
        return Ok(None);
    }
    records.set_settings(&MirrorSettings { start: None, ..settings })?;
    Ok(Some(t!(
        "--start was removed, because it uses the old disks. Set one for the new folder: zoneward mirror set {} --start CMD",
        word(&source.path)
    )))
}

/// Makes a diverged folder a mirror. Its own changes are moved aside. Only a disk or a machine takes `to`.
pub fn rejoin(
    cx: &OpContext,
    id: SourceId,
    to: Option<&Path>,
    watch: &MirrorObserver,
) -> Result<OpOutcome<(MirrorVersion, MirrorUpdate)>, Failure> {
    let state = cx.confirmed_state()?;
    let source = known(&state, id)?;
    let folder = apart(source, cx.me())?;
    let records = MirrorRecords::of(cx.home(), id);
    let own = path_of(folder);
    let path = &folder_for(cx, &state, source, to)?;
    let _program = watch.lock(|| records.try_lock(MirrorLock::Program))?;
    if records.program()? != Some(ProgramState::Stopped) {
        ProgramCommands { records: &records, settings: &records.settings()?, folder: own.to_owned() }.stop()?;
    }
    let mut trees = watch.lock_trees(cx.home(), id)?;
    let mut warnings = Vec::new();
    if source.has_images() {
        standby::retire(cx.home(), source)?;
        if path != own {
            warnings.extend(forget_commands(source, &records)?);
        }
        warnings.extend(images::review(cx, source, path, &records.settings()?)?);
        MirrorTrees::prepare(path)?;
        warnings.extend(images::first_trial(cx, source, path, &records.settings()?)?);
        trees.follow_images(path, standby::former_disks(cx.home(), source, &folder.path))?;
        change(cx, id, MirrorChange::Put { path: path.as_os_str().as_bytes().to_vec(), auto_s: None })?;
    } else {
        trees.follow(path, parted_at(&state, source, cx.me()))?;
    }
    change(cx, id, MirrorChange::Rejoin {})?;
    let mut done = outcome(bring(cx, &mut trees, id, None, &mut UpdateTrail::default(), watch)?);
    done.warnings.extend(warnings);
    done.warnings.extend(alarms::warnings(&cx.state(), cx.me(), done.value.0.checkpoint, &[source]));
    Ok(done)
}
