//! `sector salvage`: each source from its newest backup whose list of files can be read, and the rest from the sectors.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_model::records::Checkpoint;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::paths::stored_names::DeviceScope;
use zoneward_ops::restore::{CheckedRestore, FileSelection, RestorePlace};
use zoneward_ops::targets::place::apart;
use zoneward_ops::text::units::{bytes, plural, show_path};
use zoneward_ops::zone::recover::{self, RecoveryUi, ZoneSearch};
use zoneward_restore::history::{History, SourceOrder};
use zoneward_restore::salvage::{SalvageReport, SourceToSalvage, UnknownSectors, require_no_home, with_last_changes};
use zoneward_restore::{HeldSource, RestoreOptions, sources_of};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::cli::{GlobalArgs, OverwriteWhen};
use crate::commands::reading::restore;
use crate::commands::reading::stored_names::CheckpointPath;
use crate::output::Out;

/// The newest backup whose list of a source can be read, and whether it is the newest of all.
fn readable<'z>(zone: &'z Zone, source: &HeldSource) -> Result<Option<(&'z Checkpoint, bool)>, ZoneError> {
    let history = History::new(zone);
    let mut tried = BTreeSet::new();
    for checkpoint in zone.state().complete().into_iter().rev() {
        if checkpoint.content_of(source.source).is_some_and(|task| tried.insert(&task.layers)) {
            match history
                .list(checkpoint.id, std::slice::from_ref(&source.name), SourceOrder::ByPath)
                .try_for_each(|item| item.map(drop))
            {
                Err(e) if e.is_damage() => {}
                // A disk that is there, and has bad blocks.
                Err(e @ (ZoneError::Catalogs(_) | ZoneError::Read(_) | ZoneError::NoCopy(_)))
                    if !e.needs_owner_key() && !zone.targets().is_empty() => {}
                listed => return listed.map(|()| Some((checkpoint, tried.len() == 1))),
            }
        }
    }
    Ok(None)
}

fn make_destination(to: &Path) -> Result<(), Failure> {
    require_no_home(to)?;
    if std::fs::read_dir(to).is_ok_and(|mut all| all.next().is_some()) {
        return Err(Failure::new(table::DESTINATION_EXISTS, t!("{} is not empty", to.display()))
            .help("choose a new name. Nothing was changed"));
    }
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(to);
    made.and_then(|()| Ok(rustix::fs::access(to, rustix::fs::Access::WRITE_OK)?)).map_err(|e| {
        Failure::new(table::BAD_COMMAND_LINE, t!("cannot write {}", to.display()))
            .why(Text::of(&e))
            .help("choose a new name. Nothing was changed")
    })
}

fn path_of(source: &HeldSource) -> [PathBuf; 1] {
    [OsStr::from_bytes(&source.name).into()]
}

fn restore_listed(
    g: &GlobalArgs,
    out: Out,
    zone: &Zone,
    checkpoint: CheckpointId,
    source: &HeldSource,
    to: &Path,
) -> Result<i32, Failure> {
    let selection = FileSelection::of_paths(zone, checkpoint, &path_of(source))?;
    let options = RestoreOptions { overwrite: restore::rule(OverwriteWhen::Always), ..RestoreOptions::default() };
    let plan = CheckedRestore::new(zone, checkpoint, selection, RestorePlace::Below(to), options, &out)?;
    let started = Instant::now();
    let report = restore::run(g, zone, &plan)?;
    Ok(restore::tell(out, &report, plan.to(), started.elapsed().as_secs_f64()))
}

/// `recover --salvage`.
pub(crate) fn without_state(
    out: Out,
    home: &Path,
    search: &ZoneSearch<'_>,
    to: &Path,
    person: &dyn RecoveryUi,
) -> Result<i32, Failure> {
    let (place, target, chosen) = recover::unlock(home, search, person)?;
    if apart(to, &[place.url]).is_err() {
        return Err(Failure::new(table::BAD_COMMAND_LINE, t!("{} overlaps the target", to.display()))
            .help("choose a new name. Nothing was changed"));
    }
    make_destination(to)?;
    let stop = zoneward_ops::process::interrupt::stop();
    let found = zoneward_restore::salvage::without_state(&target, chosen.alias, &chosen.keys, to, &stop)?;
    report_files(out, &found, &[]);
    Ok(report_sum(out, &found))
}

pub fn salvage(g: &GlobalArgs, out: Out, zone: &Zone, to: &Path) -> Result<i32, Failure> {
    let latest = zone.state().find_checkpoint("latest")?.id;
    // This refuses a destination in a target or in the state directory.
    CheckedRestore::new(
        zone,
        latest,
        FileSelection::of_paths(zone, latest, &[])?,
        RestorePlace::Below(to),
        Default::default(),
        &out,
    )?;
    make_destination(to)?;
    let mut wanted = Vec::new();
    let mut unlisted = Vec::new();
    let mut code = exit::OK;
    let unknown = UnknownSectors::of(zone);
    let failed = unknown.unlisted.iter().map(|(id, e)| (*id, chain(e)));
    for (id, why) in failed.chain(zone.unreachable().iter().map(|it| (it.target, chain(&it.error)))) {
        let name = zone.state().targets.get(&id).map_or("", |target| &target.name);
        out.warn(t!("target {name} cannot be listed, and may hold newer files: {why}"));
    }
    if !unknown.unlisted.is_empty() {
        code = exit::TARGET;
    }
    let owner = (!unknown.copies.is_empty())
        .then(|| crate::commands::access::keys::unlock(g, zone))
        .transpose()
        .unwrap_or_else(|e| {
            out.warn(t!(
                "a target has sectors that are unknown to the zone and may contain newer files. Only the owner \
             can decrypt them: {}",
                e.what
            ));
            code = exit::DAMAGE;
            None
        });
    for source in sources_of(zone, latest) {
        let name = show_path(&source.name);
        let found = readable(zone, &source)?;
        let mut want =
            SourceToSalvage { source: source.source, path: source.path.clone(), restored_ms: 0, has_gaps: true };
        match found {
            Some((_, true)) => {}
            Some((older, _)) => out.warn(t!(
                "the newest file list of {name} is damaged. Its files are taken from checkpoint {}, and newer ones \
                 directly from the sectors",
                older.seq
            )),
            None => out.warn(t!("all file lists of {name} are damaged. Its files are taken directly from the sectors")),
        }
        if let Some((checkpoint, is_newest)) = found {
            let ended = if is_newest {
                let mut spot = CheckpointPath::new(zone, OsStr::new("latest"))?;
                let then = spot.go_to(out, zone, None, &path_of(&source), DeviceScope::One)?;
                code = code.max(then.exit(exit::OK));
                restore_listed(g, out, then.zone(zone), spot.checkpoint, &source, to)?
            } else {
                crate::commands::reading::stored_names::warn_of_alarms(
                    out,
                    zone,
                    checkpoint.id,
                    &path_of(&source),
                    DeviceScope::One,
                )?;
                restore_listed(g, out, zone, checkpoint.id, &source, to)?
            };
            code = code.max(ended);
            // Nothing in a sector is newer than what the newest list gave.
            want.restored_ms = if is_newest { u64::MAX } else { checkpoint.started_ms };
            want.has_gaps = ended != exit::OK;
            if is_newest && !want.has_gaps {
                continue;
            }
        }
        wanted.push(want);
        let has_newest_list = found.is_some_and(|(_, is_newest)| is_newest);
        if !has_newest_list {
            unlisted.push(source);
        }
    }
    let found = zoneward_restore::salvage::salvage(
        zone,
        &wanted,
        owner.as_ref().map(|it| (&unknown, &it.keys)),
        to,
        &zoneward_ops::process::interrupt::stop(),
    )?;
    // The sectors of a newer backup must take precedence.
    if found.newer_sectors == 0 {
        for source in &unlisted {
            if let Some(changes) = with_last_changes(zone, latest, source.source) {
                out.say(t!(
                    "the latest changes to {} have a file list, and are applied on top",
                    show_path(&source.name)
                ));
                restore_listed(g, out, &zone.with_private(changes, Default::default())?, latest, source, to)?;
            }
        }
    }
    report_files(out, &found, &wanted);
    if found.newer_sectors > 0 {
        out.warn(
            "the record of a newer checkpoint is destroyed, or its backup did not finish. Its files are taken \
             directly from its sectors",
        );
    } else if wanted.is_empty() && found.undated_count + found.gaps == 0 && found.unopened.is_empty() {
        return Ok(code);
    }
    Ok(report_sum(out, &found))
}

fn report_files(out: Out, found: &SalvageReport, wanted: &[SourceToSalvage]) {
    let older = |path: &Vec<u8>| t!("/{}: this may be an older version, or a file that was deleted", show_path(path));
    out.warn_some(found.older.iter().map(older), found.older_count);
    let uncertain = |path: &Vec<u8>| {
        t!("/{}: this was found between two damaged areas, and may come from inside a tar file", show_path(path))
    };
    out.warn_some(found.uncertain.iter().map(uncertain), found.uncertain_count);
    out.warn_some(found.failed.iter().map(|(path, why)| t!("/{}: {why}", show_path(path))), found.failed_count);
    let undated = |path: &Vec<u8>| {
        t!("/{}: the timestamp of its sector is destroyed, so other versions may be newer or older", show_path(path))
    };
    out.warn_some(found.undated.iter().map(undated), found.undated_count);
    let unopened = |copy| t!("the file {copy} on a target cannot be opened, so its contents are unknown");
    out.warn_some(found.unopened.iter().map(unopened), found.unopened.len() as u64);
    if found.gaps > 0 {
        out.warn(
            "parts of some sectors are destroyed. Files that started in those parts are missing, and their \
             names are unknown",
        );
    }
    if !found.device_folders.is_empty() {
        let folders = Vec::from_iter(found.device_folders.iter().map(String::as_str)).join(", ");
        out.warn(t!("several nodes may have had the same paths, so each node has its own folder: {folders}"));
    }
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.salvage/1", "files": found.files, "bytes": found.bytes, "failed": found.failed_count,
        "older": found.older_count, "uncertain": found.uncertain_count, "gaps": found.gaps,
        "undated": found.undated_count, "unopened": found.unopened.len(),
        "sources": Vec::from_iter(wanted.iter().map(|it| show_path(&it.path))),
    }));
}

fn report_sum(out: Out, found: &SalvageReport) -> i32 {
    out.say(t!("salvaged from the sectors: {}, {}", plural(found.files, "file", "files"), bytes(found.bytes)));
    out.warn(
        "recovery points, hard links, duplicate files and small changes in files can only be restored with a \
         file list. Without it they are missing or outdated, as is any file whose newest version is destroyed. \
         Deleted files may reappear",
    );
    exit::DAMAGE
}
