//! Brings a user's export into this zone. That can take hours, and must neither overwrite a file nor leave half a
//! source at its destination.
//!
//! First the export is recovered into its own state directory in `imports/`. Then each source is restored beside its
//! destination, and renamed in one step if the name is free. Last, commands add the sources and the user to the zone.
//!
//! The note (`import.json`) is durable before each step, and each step is idempotent. An interrupted run continues
//! without the user's key, because the recovered state directory can open the export's sectors.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, statvfs};
use rustix::io::Errno;
use zoneward_model::commands::Command;
use zoneward_model::records::users::User;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::kernel::rename_free;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::{
    PrivilegeFilter, RestoreError, RestoreProgress, RestoreReport, RestoreSettings, WantedEntry,
};
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::above_of;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, LoadError, files, io_at};
use zoneward_zone::init::TargetAccess;
use zoneward_zone::util::paths::STAGED_PREFIX;

use super::plan::{ImportPlan, ImportedSource};
use super::{UserError, key, of_url, remove_all, remove_slowly};
use crate::OwnerMapping;
use crate::pipeline::{Destination, ForeignParts, Placement, Safeguards};
use crate::recover::{FoundState, take_over};
use crate::rollback::SpaceAndEntries;
use crate::safeguards::owners::Owners;
use crate::safeguards::torn::TornFiles;
use crate::{HeldSource, sources_of};

pub fn dir_of(home: &Path, from: &Url) -> PathBuf {
    files::IMPORTS.path(home).join(of_url(from))
}

fn note_in(dir: &Path) -> HomeFile<ImportPlan> {
    HomeFile::of(&files::IMPORT_PLAN, dir)
}

fn home_in(dir: &Path) -> PathBuf {
    dir.join("home")
}

/// An import that was begun and is not done.
pub fn begun(dir: &Path) -> Result<Option<ImportPlan>, UserError> {
    let file = note_in(dir);
    match file.load() {
        Ok(None) => Ok(None),
        Ok(Some(plan)) if plan.format == 1 => Ok(Some(plan)),
        Ok(Some(_)) | Err(LoadError::Damaged(_)) => Err(UserError::Note(file.path().to_owned())),
        Err(LoadError::Read(e)) => Err(ZoneError::from(e).into()),
    }
}

fn store_note(dir: &Path, plan: &ImportPlan) -> Result<(), UserError> {
    Ok(note_in(dir).store(plan).map_err(ZoneError::from)?)
}

/// Recovers the export into a state directory in `dir`, and stores the plan there. Nothing of this zone is changed.
pub fn begin(
    zone: &Zone,
    dir: &Path,
    found: FoundState,
    owner: &OwnerKeys,
    keyfile: &OwnerKeyFile,
    from: (TargetId, &TargetAccess),
    mut plan: ImportPlan,
) -> Result<ImportPlan, UserError> {
    // An earlier attempt that wrote no note does not count.
    remove_all(dir)?;
    fsx::create_dir_all(dir, 0o700).map_err(io_at("make", dir)).map_err(ZoneError::from)?;
    take_over(&home_in(dir), found, owner, (keyfile, false), from, "import", None)?;
    let has_key_here = zone.state().users.get(&plan.user).is_some_and(|user| user.key.is_some());
    if !has_key_here {
        plan.key = Some(key::adopt(zone.keys(), plan.user, owner, keyfile));
    }
    fsx::point("import-noted:before");
    store_note(dir, &plan)?;
    fsx::point("import-noted:after");
    Ok(plan)
}

/// Continues an import to its end. Files keep their owners and special rights only with `as_stored`.
pub fn go_on(
    zone: &mut Zone,
    dir: &Path,
    plan: &mut ImportPlan,
    as_stored: bool,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RestoreReport, UserError> {
    let mut total = RestoreReport::default();
    if plan.sources.iter().any(|imported| !imported.whole) {
        let from = Zone::open(&home_in(dir))?;
        let held = sources_of(&from, plan.checkpoint);
        require_space(&from, &held, plan)?;
        for i in 0..plan.sources.len() {
            let imported = &plan.sources[i];
            if imported.whole {
                continue;
            }
            let held = held.iter().find(|held| held.source == imported.held);
            let held = held.ok_or(UserError::NotAnExport("it no longer contains one of the sources"))?;
            let report = restore_beside(&from, plan, imported, held, as_stored, threads, progress)?;
            total.add(&report);
            if report.failed_count > 0 {
                return Err(UserError::Incomplete(Box::new(total)));
            }
            fsx::point("import-whole:before");
            plan.sources[i].whole = true;
            store_note(dir, plan)?;
            fsx::point("import-whole:after");
        }
    }
    for imported in &plan.sources {
        fsx::point("import-placed:before");
        put_in_place(plan, imported)?;
        fsx::point("import-placed:after");
    }
    report_zone(zone, plan)?;
    fsx::point("import-done:before");
    remove_all(dir)?;
    Ok(total)
}

/// Abandons an import, and deletes the staged sources. Those already at their destinations stay, and are returned.
pub fn give_up(dir: &Path, plan: &ImportPlan) -> Result<Vec<PathBuf>, UserError> {
    let mut stay = Vec::new();
    for imported in &plan.sources {
        let staged = staging_path(plan, imported);
        match staged.symlink_metadata() {
            Ok(meta) if meta.is_dir() => remove_slowly(&staged)?,
            Ok(_) => fsx::remove_file(&staged).map_err(failed("cannot remove", &staged))?,
            Err(_) if imported.whole => stay.push(imported.place()),
            Err(_) => {}
        }
    }
    remove_all(dir)?;
    Ok(stay)
}

fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> UserError {
    let path = path.to_owned();
    move |source| UserError::Place { what, path, source }
}

/// Where a source is until it is complete: in the same folder as its destination, so that a rename can move it.
fn staging_path(plan: &ImportPlan, imported: &ImportedSource) -> PathBuf {
    let name = format!("{STAGED_PREFIX}{:.8}-{:.8}", plan.zone.to_string(), imported.source.id.to_string());
    match imported.place().parent() {
        Some(dir) => dir.join(name),
        None => PathBuf::from(name),
    }
}

fn parent(path: &Path) -> Result<&Path, UserError> {
    path.parent().ok_or_else(|| failed("cannot use", path)(io::ErrorKind::InvalidInput.into()))
}

/// Fails if a file system lacks the space for its sources. A source that an earlier run has begun is not counted.
fn require_space(from: &Zone, held: &[HeldSource], plan: &ImportPlan) -> Result<(), UserError> {
    let opener = from.opener();
    let mut by_device: BTreeMap<u64, (PathBuf, SpaceAndEntries)> = BTreeMap::new();
    for imported in &plan.sources {
        if imported.whole || staging_path(plan, imported).symlink_metadata().is_ok() {
            continue;
        }
        let Some(held) = held.iter().find(|held| held.source == imported.held) else { continue };
        let place = imported.place();
        let dir = parent(&place)?;
        let device = rustix::fs::stat(dir).map_err(|e| failed("cannot inspect", dir)(e.into()))?.st_dev;
        let (_, sum) = by_device.entry(device).or_insert_with(|| (dir.to_owned(), SpaceAndEntries::default()));
        for entry in from.catalogs(&opener).entries(&held.layers).map_err(ZoneError::from)? {
            sum.add(SpaceAndEntries::of(&entry.map_err(ZoneError::from)?));
        }
    }
    for (dir, needs) in by_device.into_values() {
        let stats = statvfs(&dir).map_err(|e| failed("cannot check the free space in", &dir)(e.into()))?;
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        let with_overhead = needs.bytes.saturating_add(needs.bytes / 100);
        if with_overhead > free {
            return Err(UserError::Room { place: dir, needs: needs.bytes, free });
        }
    }
    Ok(())
}

/// Restores a source beside its destination. The files of an earlier run are compared, and not restored again.
fn restore_beside(
    from: &Zone,
    plan: &ImportPlan,
    imported: &ImportedSource,
    held: &HeldSource,
    as_stored: bool,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RestoreReport, UserError> {
    let staged = staging_path(plan, imported);
    let name = staged.file_name().map(|name| name.as_encoded_bytes().to_vec()).unwrap_or_default();
    let dir = parent(&staged)?;
    let root = ExtractRoot::open(dir).map_err(RestoreError::from).map_err(ZoneError::from)?;
    let fresh = staged.symlink_metadata().is_err();
    let settings = RestoreSettings { threads, verify: true, fresh, fingerprint_key: *from.keys().fingerprint_key() };
    let opener = from.opener();
    let entries = from.catalogs(&opener).entries(&held.layers).map_err(ZoneError::from)?;
    let around = rustix::fs::stat(dir).map_err(|e| failed("cannot inspect", dir)(e.into()))?;
    let filter = PrivilegeFilter::owned_by(around.st_uid, around.st_gid);
    let foreign = ForeignParts { filter, ..ForeignParts::all_if(!as_stored, &name) };
    // Without `as_stored`, the filter has given all files to the owner of the destination.
    let mapping = if as_stored { OwnerMapping::Personal } else { OwnerMapping::Numeric };
    let owners = Owners::new(from, &opener, mapping, false, std::iter::once((Vec::new(), held.path.clone(), held)));
    let placement = if as_stored {
        Placement::AsStored
    } else {
        // An export has a parent folder only if the original ones were open.
        let read = || above_of(from.state(), &opener, &held.layers).ok().filter(|stored| !stored.is_empty());
        Placement::Elsewhere { top: staged.clone(), around: dir.to_owned(), stored_parents: Box::new(read) }
    };
    let safeguards = Safeguards::new(foreign, Vec::new(), owners, placement, TornFiles::only_named(&name))
        .map_err(ZoneError::from)?;
    let entries = entries.map(|entry| entry.map(WantedEntry::from));
    let to = Destination { root: &root, top: &name, settings, has: &|_| false };
    let mut report = safeguards.restore(entries, to, &opener, progress).map_err(|e| match e {
        RestoreError::Catalog(e) => ZoneError::Catalogs(e.into()),
        e => ZoneError::from(e),
    })?;
    report.bad_copies = opener.take_reported();
    if report.failed_count == 0 {
        root.sync().map_err(RestoreError::from).map_err(ZoneError::from)?;
    }
    Ok(report)
}

/// Renames a staged source to its destination. Fails if something else has that name.
fn put_in_place(plan: &ImportPlan, imported: &ImportedSource) -> Result<(), UserError> {
    let from = staging_path(plan, imported);
    let to = imported.place();
    match from.symlink_metadata() {
        // An earlier run has renamed it: nothing else removes a staged source.
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(failed("cannot inspect", &from)(e)),
        Ok(_) => {}
    }
    match rename_free(CWD, &from, CWD, &to) {
        Err(Errno::EXIST | Errno::NOTEMPTY) => return Err(UserError::Taken(to)),
        renamed => renamed.map_err(|e| failed("cannot move the imported data to", &to)(e.into()))?,
    }
    let dir = parent(&to)?;
    fsx::sync_dir(dir).map_err(failed("cannot sync", dir))
}

/// Adds the sources, the user, their key and their schedules to the zone. This is idempotent.
fn report_zone(zone: &mut Zone, plan: &ImportPlan) -> Result<(), UserError> {
    zone.refresh();
    for imported in &plan.sources {
        if !zone.state().sources.contains_key(&imported.source.id) {
            fsx::point("import-source:before");
            zone.propose(Command::PutSource { source: imported.source.clone() })?;
        }
    }
    let known = zone.state().users.get(&plan.user).cloned();
    let mut user = known.clone().unwrap_or_else(|| User {
        id: plan.user,
        name: plan.name.clone(),
        added_ms: 0,
        sources: BTreeSet::new(),
        rights: plan.granted,
        locked: false,
        key: None,
    });
    user.sources.extend(plan.sources.iter().map(|imported| imported.source.id));
    if plan.grant {
        user.rights = user.rights.and(&plan.granted);
    }
    if known.as_ref() != Some(&user) {
        fsx::point("import-user:before");
        zone.propose(Command::PutUser { user })?;
    }
    let lacks_key = zone.state().users.get(&plan.user).is_some_and(|user| user.key.is_none());
    if let Some(key) = &plan.key
        && lacks_key
    {
        fsx::point("import-key:before");
        zone.propose(Command::SetUserKey { user: plan.user, key: key.clone() })?;
    }
    for (name, schedule) in &plan.schedules {
        if !zone.state().policy.schedules.contains_key(name) {
            zone.propose(Command::PutSchedule { name: name.clone(), schedule: schedule.clone() })?;
        }
    }
    Ok(())
}
