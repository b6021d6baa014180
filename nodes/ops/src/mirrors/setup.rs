//! Adds, changes and removes a node's mirror of a source.
//!
//! Each update rewrites the mirror's folder, and moves aside whatever else it finds there. So a new folder must be
//! empty unless it is adopted, and must not overlap a state directory, a target, another source or another mirror.
//!
//! The commands of a folder are stored only in the state directory. Its `--auto` time is stored there and in the zone,
//! and while it changes, this node must obey the shorter one.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits::{AUTO_S, HOOK_LEN_MAX};
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::MirrorChange;
use zoneward_restore::mirror::moving::Readiness;
use zoneward_restore::mirror::{MirrorTrees, work_path};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sectors::scan::state_dirs;
use zoneward_sources::kinds::folder::mounts::has_mount_point;
use zoneward_sources::standby;
use zoneward_zone::home::mirrors::{MirrorLock, MirrorRecords, MirrorSettings, ProgramState};
use zoneward_zone::home::real;

use super::{MirrorObserver, change, images, known, own_mirror, path_of, portability, program, refused, word};
use crate::errors::{Failure, table};
use crate::paths::source_paths::targets_met;
use crate::text::units::show_path;
use crate::{OpContext, OpOutcome};

/// The settings that were named. An empty command, and 0 seconds, remove the setting.
#[derive(Clone, Debug, Default)]
pub struct SettingsChange {
    pub keep: Option<u8>,
    pub start: Option<String>,
    pub stop: Option<String>,
    pub check: Option<String>,
    pub auto_s: Option<u32>,
    pub as_stored: Option<bool>,
    pub owners_by_name: Option<bool>,
    pub numeric_owners: Option<bool>,
}

#[derive(Debug)]
pub struct AddMirror {
    pub source: SourceId,
    pub to: PathBuf,
    /// The folder may hold files. Those that the backup has are used, and the others are put aside.
    pub adopt: bool,
    pub settings: SettingsChange,
}

impl SettingsChange {
    /// The settings after this change, if they fit together.
    pub fn applied(&self, cx: &OpContext, old: &MirrorSettings) -> Result<MirrorSettings, Failure> {
        let text = |new: &Option<String>, old: &Option<String>| new.clone().or(old.clone()).filter(|t| !t.is_empty());
        let new = MirrorSettings {
            keep: self.keep.unwrap_or(old.keep),
            start: text(&self.start, &old.start),
            stop: text(&self.stop, &old.stop),
            check: text(&self.check, &old.check),
            auto_s: self.auto_s.or(old.auto_s).filter(|seconds| *seconds > 0),
            as_stored: self.as_stored.unwrap_or(old.as_stored),
            // Each of the two ends the other.
            owners_by_name: self.owners_by_name.unwrap_or(old.owners_by_name && self.numeric_owners != Some(true)),
            numeric_owners: self.numeric_owners.unwrap_or(old.numeric_owners && self.owners_by_name != Some(true)),
        };
        let bad = |what: Text| Err(Failure::new(table::BAD_COMMAND_LINE, what));
        let commands = [&new.start, &new.stop, &new.check];
        if commands.into_iter().flatten().any(|text| text.len() > HOOK_LEN_MAX) {
            return bad(t!("a command can be at most {HOOK_LEN_MAX} bytes long: put a longer one in a script"));
        }
        match new.auto_s {
            None if new.check.is_some() => bad(t!("--check works only with --auto")),
            Some(seconds) if !AUTO_S.contains(&seconds) => {
                bad(t!("--auto must be between {} and {} seconds", AUTO_S.start(), AUTO_S.end()))
            }
            Some(_) if new.stop.is_none() => {
                bad(t!("--auto requires --stop, otherwise the program could run on both nodes"))
            }
            Some(_) if self.auto_s.is_some() && votes(cx)? < 3 => Err(refused("--auto requires three voting nodes")
                .help("add a third node or a witness: zoneward node invite --witness")),
            _ => Ok(new),
        }
    }
}

pub(super) fn votes(cx: &OpContext) -> Result<usize, Failure> {
    let members = cx.read_zone(|zone| Ok(zone.members()?))?;
    let Some(members) = members else { return Ok(0) };
    Ok(members.into_values().filter(|votes| *votes).count())
}

/// The shorter of two `--auto` times. `None` is no limit.
pub(super) fn shorter_auto_s(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (Some(only), None) | (None, Some(only)) => Some(only),
        (None, None) => None,
    }
}

fn live_device(source: &Source) -> Result<NodeId, Failure> {
    source.live_device().ok_or_else(|| {
        refused(t!("{} cannot have a mirror", show_path(&source.path))).why(
            "only a folder, a disk or a virtual machine that belongs to a single node and is not write-only can be \
                 mirrored",
        )
    })
}

/// Refuses a folder that updates would share with a state directory, a target, another source or another mirror.
pub(super) fn refuse_overlap(cx: &OpContext, state: &State, source: &Source, path: &Path) -> Result<(), Failure> {
    let me = cx.me();
    let own = [path.to_owned(), work_path(path)];
    let meets = |other: &Path| own.iter().any(|own| own.starts_with(other) || other.starts_with(own));
    let others = || state.sources.values().filter(|other| other.id != source.id);
    let mut sources = others().filter_map(|other| state.folder_read_by(me, other));
    let folders = others().filter_map(|other| other.mirrors.folders.get(&me)).map(path_of);
    let mut mirrors = folders.flat_map(|other| [other.to_owned(), work_path(other)]);
    let mut home = state_dirs::around(path);
    if home.is_none() {
        let own_home = real(cx.home());
        if meets(&own_home) {
            home = Some(own_home);
        }
    }
    let why = if let Some(home) = home {
        t!("it overlaps the state directory {}", home.display())
    } else if let Some(target) = targets_met(state, path, |target| cx.reaches(target)).pop() {
        t!("it overlaps the target {target}")
    } else if let Some(other) = sources.find(|other| meets(&real(other))) {
        t!("it overlaps the source {}", other.display())
    } else if let Some(other) = mirrors.find(|other| meets(other)) {
        t!("it overlaps the mirror {}", other.display())
    } else {
        return Ok(());
    };
    Err(refused(t!("{} cannot be a mirror", path.display())).why(why))
}

/// Refuses a target in a mirror of this node: the next update would move it aside.
pub fn refuse_target(cx: &OpContext, target: &Path) -> Result<(), Failure> {
    let state = cx.state();
    let followers = state.sources.values().filter(|source| !source.is_live_on(cx.me()));
    let mut mirrors = followers.filter_map(|source| source.mirrors.folders.get(&cx.me())).map(path_of);
    let is_around = |mirror: &&Path| [mirror, &*work_path(mirror)].iter().any(|own| real(target).starts_with(own));
    let Some(mirror) = mirrors.find(is_around) else { return Ok(()) };
    Err(refused(t!("{} cannot be a target", target.display())).why(t!("it overlaps the mirror {}", mirror.display())))
}

/// Refuses a folder that holds files, unless it is adopted, or that overlaps anything.
pub(super) fn check_new_folder(
    cx: &OpContext,
    state: &State,
    source: &Source,
    path: &Path,
    adopt: bool,
    if_not_empty: &'static str,
) -> Result<(), Failure> {
    if path.components().any(|part| part == std::path::Component::ParentDir) {
        return Err(Failure::new(table::BAD_PATH, t!("{} is not a path", path.display())));
    }
    refuse_overlap(cx, state, source, path)?;
    let is_empty_or_missing = match std::fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(_) => path.symlink_metadata().is_err(),
    };
    let is_adopted = adopt && path.is_dir();
    if is_empty_or_missing || is_adopted {
        return Ok(());
    }
    Err(refused(t!("{} is not an empty folder", path.display())).help(if_not_empty))
}

/// Makes a folder of this node follow a source. Returns its path. A daemon fills it.
pub fn add(cx: &OpContext, request: &AddMirror, watch: &MirrorObserver) -> Result<OpOutcome<PathBuf>, Failure> {
    let state = cx.confirmed_state()?;
    let me = cx.me();
    let path = real(&request.to);
    let source = known(&state, request.source)?;
    if live_device(source)? == me {
        return Err(refused(t!("{} is live on this node", show_path(&source.path)))
            .help("run this command on the node that will hold the mirror"));
    }
    let own = source.mirrors.folders.get(&me);
    // A mirror that exists can only be adopted again, at the same path.
    if let Some(own) = own
        && (own.is_apart || path_of(own) != path || !request.adopt)
    {
        own_mirror(&state, source, me)?;
        return Err(refused(t!("this node already has a mirror of that source: {}", show_path(&own.path)))
            .help("zoneward mirror set changes its settings; zoneward mirror remove removes it"));
    }
    images::check_settings(&state, source, request.settings.auto_s)?;
    let how_to_adopt = "--adopt reuses the files in the folder, and moves aside those that are not in the backup";
    check_new_folder(cx, &state, source, &path, request.adopt, how_to_adopt)?;
    let records = MirrorRecords::of(cx.home(), source.id);
    let id = source.id;
    let old = if own.is_some() { records.settings()? } else { MirrorSettings::default() };
    let settings = request.settings.applied(cx, &old)?;
    let put = MirrorChange::Put { path: path.as_os_str().as_bytes().to_vec(), auto_s: settings.auto_s };
    let put = Command::Mirror { source: id, change: put };
    if cx.is_rehearsal() {
        cx.propose(put)?;
        return Ok(OpOutcome::new(path));
    }

    let mut warnings = if source.has_images() { images::review(cx, source, &path, &settings)? } else { Vec::new() };
    let mut trees = watch.lock_trees(cx.home(), id)?;
    MirrorTrees::prepare(&path)
        .map_err(|e| Failure::from(e).help("no mirror was added; fix the cause, or choose another folder"))?;
    if source.has_images() {
        warnings.extend(images::first_trial(cx, source, &path, &settings)?);
        trees.follow_images(&path, Default::default())?;
    } else {
        trees.follow(&path, None)?;
        // The folder is backed up once it is live.
        if let Some(consent) = cx.consent(&state) {
            consent.allow(&path)?;
        }
    }
    records.set_settings(&settings)?;
    records.set_program(&ProgramState::Stopped)?;
    cx.propose(put)?;
    if own.is_some() {
        change(cx, id, MirrorChange::Report { report: trees.report() })?;
    }
    warnings.extend(weaknesses(cx, &state, source, &path)?);
    Ok(OpOutcome::with_warnings(path, warnings))
}

/// Gives this node the folder that a lost one had, with its settings. The daemon starts the program of a live one.
pub fn inherit(
    cx: &OpContext,
    (id, path): (SourceId, &Path),
    settings: &MirrorSettings,
    watch: &MirrorObserver,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.confirmed_state()?;
    let me = cx.me();
    let source = known(&state, id)?;
    let records = MirrorRecords::of(cx.home(), id);
    let (path, warnings) = match source.mirrors.folders.get(&me) {
        Some(own) => (own.path.clone(), Vec::new()),
        None if source.is_live_on(me) => (source.first_folder().to_vec(), Vec::new()),
        None => {
            let request =
                AddMirror { source: id, to: path.to_owned(), adopt: true, settings: SettingsChange::default() };
            let OpOutcome { value, warnings } = add(cx, &request, watch)?;
            (value.into_os_string().into_encoded_bytes(), warnings)
        }
    };
    let program = watch.lock(|| records.try_lock(MirrorLock::Program))?;
    // Without a start command, the daemon has recorded the program as running, although nothing was started.
    if records.settings()?.start.is_none() {
        records.set_program(&ProgramState::Stopped)?;
    }
    records.set_settings(settings)?;
    drop(program);
    change(cx, id, MirrorChange::Put { path, auto_s: settings.auto_s })?;
    Ok(OpOutcome::with_warnings((), warnings))
}

/// Warnings of all that could keep this node from taking over.
fn weaknesses(cx: &OpContext, state: &State, source: &Source, path: &Path) -> Result<Vec<Text>, Failure> {
    let mut all = Vec::new();
    let live = live_device(source)?;
    let name = state.label(live);
    if votes(cx)? < 3 {
        all.push(t!("with fewer than three voting nodes, a takeover may need zoneward zone recover-quorum first. To \
             avoid that, add a witness: zoneward node invite --witness"));
    }
    if !state.targets.keys().any(|target| cx.reaches(*target)) {
        all.push(t!("this node cannot reach any target directly: without {name}, it may be unable to back up"));
    }
    let is_bound = |pattern: &&String| pattern.trim_start_matches('!').as_bytes().starts_with(&source.path);
    if let Some(pattern) = source.excludes.iter().find(is_bound)
        && path.as_os_str().as_bytes() != source.path
    {
        all.push(t!("the pattern {pattern} contains the path of the live folder, so it will exclude nothing on this \
             node after the source moves"));
    }
    let ready = Readiness::of(cx.home(), source, path)?;
    all.extend(portability::obstacle(state, source, cx.me(), ready));
    if !source.has_images() {
        all.extend(portability::losses(cx, source, cx.me(), ready.as_stored, None));
    }
    if source.grounds.get(&live).is_some_and(has_mount_point) {
        all.push(t!("on {name}, a file system is mounted at or inside the source. A planned switch is therefore not \
             possible, and after a takeover {name} needs a new mirror in a folder on that disk"));
    }
    Ok(all)
}

/// Changes the settings of this node's folder, which may be the live one. A live folder's program is assumed to run.
pub fn set(
    cx: &OpContext,
    id: SourceId,
    settings: &SettingsChange,
    watch: &MirrorObserver,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.confirmed_state()?;
    let me = cx.me();
    let source = known(&state, id)?;
    let own = source.mirrors.folders.get(&me);
    let is_live = live_device(source)? == me;
    images::check_settings(&state, source, settings.auto_s)?;
    let path: &[u8] = match own {
        Some(own) => &own.path,
        None if is_live => source.first_folder(),
        None => &own_mirror(&state, source, me)?.path,
    };
    let records = MirrorRecords::of(cx.home(), id);
    let old = if own.is_some() { records.settings()? } else { MirrorSettings::default() };
    let new = settings.applied(cx, &old)?;
    let put = Command::Mirror { source: id, change: MirrorChange::Put { path: path.to_vec(), auto_s: new.auto_s } };
    if cx.is_rehearsal() {
        cx.propose(put)?;
        return Ok(OpOutcome::new(()));
    }
    let program = watch.lock(|| records.try_lock(MirrorLock::Program))?;
    if is_live && (own.is_none() || records.program()?.is_none()) {
        records.set_program(&program::running())?;
    }
    // This node must stop its program before any mirror's wait is over, by the old time and by the new one.
    let shorter = shorter_auto_s(old.auto_s, new.auto_s);
    records.set_settings(&MirrorSettings { auto_s: shorter, stop: new.stop.clone().or(old.stop), ..new.clone() })?;
    drop(program);
    let state = cx.propose(put)?;
    records.set_settings(&new)?;
    let folders = &known(&state, id)?.mirrors.folders;
    let mut warnings = Vec::new();
    let automatic_folders = folders.values().filter(|folder| folder.auto_s.is_some()).count();
    if new.auto_s.is_some() && automatic_folders < 2 {
        warnings.push(t!("--auto takes effect once it is set on both the live node and a mirror node"));
    }
    let has_moved_here = is_live && !source.mirrors.moves.is_empty();
    let gets_start = old.start.is_none() && new.start.is_some();
    if has_moved_here && gets_start {
        warnings.push(t!(
            "--start runs at the next switch, takeover or boot: start the program manually if it is not running"
        ));
    }
    Ok(OpOutcome::with_warnings((), warnings))
}

/// Removes a node's mirror. Its files stay. Returns its path.
pub fn remove(
    cx: &OpContext,
    id: SourceId,
    node: NodeId,
    watch: &MirrorObserver,
) -> Result<OpOutcome<PathBuf>, Failure> {
    let state = cx.confirmed_state()?;
    let source = known(&state, id)?;
    let none = || refused(t!("{} has no mirror of {}", state.label(node), show_path(&source.path)));
    let folder = source.mirrors.folders.get(&node).ok_or_else(|| none().help("zoneward mirror ls lists them"))?;
    if source.is_live_on(node) && source.mirrors.folders.len() > 1 {
        return Err(refused(t!("{} is the live folder", show_path(&folder.path)))
            .help(t!("specify the mirror's node: zoneward mirror remove {} --node NAME", word(&folder.path))));
    }
    let records = MirrorRecords::of(cx.home(), id);
    let is_own_and_live = node == cx.me() && source.is_live_on(node);
    let starts = is_own_and_live && (standby::is_of_libvirt(source) || records.settings()?.start.is_some());
    if node == cx.me() && folder.is_apart && !cx.is_rehearsal() {
        standby::retire(cx.home(), source)?;
    }
    change(cx, id, MirrorChange::Remove { node })?;
    if node == cx.me() && !cx.is_rehearsal() {
        watch.lock_trees(cx.home(), id)?.forget()?;
        records.set_settings(&MirrorSettings::default())?;
    }
    let mut warnings = Vec::new();
    if starts {
        warnings.push(t!("Zoneward no longer starts the program: enable its own autostart again"));
    }
    Ok(OpOutcome::with_warnings(path_of(folder).to_owned(), warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_time_for_a_takeover_is_shorter_than_none() {
        for (one, other, expected) in [(None, None, None), (Some(60), None, Some(60)), (Some(60), Some(30), Some(30))] {
            assert_eq!(shorter_auto_s(one, other), expected);
            assert_eq!(shorter_auto_s(other, one), expected);
        }
    }
}
