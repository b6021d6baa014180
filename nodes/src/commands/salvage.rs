//! `sector salvage`: each source from its newest backup whose list of files can be read, and the rest from the sectors.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use zoneward_consensus::model::Checkpoint;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::restore::{Place, Plan, Selection};
use zoneward_ops::units::{bytes, plural, show_path};
use zoneward_restore::history::{History, Order};
use zoneward_restore::salvage::{Salvaged, Wanted};
use zoneward_restore::{Held, sources_of};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::restore;
use crate::cli::Global;
use crate::output::Out;

/// The newest backup whose list of a source is not damaged, and whether it is the newest of all.
fn readable<'z>(zone: &'z Zone, source: &Held) -> Result<Option<(&'z Checkpoint, bool)>, ZoneError> {
    let (history, mut tried) = (History::new(zone), BTreeSet::new());
    for checkpoint in zone.state().complete().into_iter().rev() {
        if checkpoint.content_of(source.source).is_some_and(|task| tried.insert(&task.layers)) {
            match history
                .list(checkpoint.id, std::slice::from_ref(&source.name), Order::ByPath)
                .try_for_each(|item| item.map(drop))
            {
                Err(e) if e.is_damage() => {}
                listed => return listed.map(|()| Some((checkpoint, tried.len() == 1))),
            }
        }
    }
    Ok(None)
}

pub fn salvage(g: &Global, out: Out, zone: &Zone, to: &Path) -> Result<i32, Failure> {
    if std::fs::read_dir(to).is_ok_and(|mut all| all.next().is_some()) {
        return Err(Failure::new(table::DESTINATION_EXISTS, format!("{} is not empty", to.display()))
            .help("choose a new name. Nothing was changed"));
    }
    let (latest, mut wanted, mut code) = (zone.state().find_checkpoint("latest")?.id, Vec::new(), exit::OK);
    // This refuses a place in a target or in the home.
    Plan::new(zone, latest, Selection::of_paths(zone, latest, &[])?, Place::Below(to), Default::default(), &out)?;
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(to);
    made.and_then(|()| Ok(rustix::fs::access(to, rustix::fs::Access::WRITE_OK)?)).map_err(|e| {
        Failure::new(table::BAD_COMMAND_LINE, format!("cannot write {}", to.display()))
            .why(e.to_string())
            .help("choose a new name. Nothing was changed")
    })?;
    let has_unknown = !zoneward_restore::salvage::unknown(zone).is_empty();
    let owner = has_unknown.then(|| super::keys::unlock(g, zone)).transpose().unwrap_or_else(|e| {
        out.warn(format!("a target has sectors that the zone does not know, and they may hold newer files. They open only for the owner: {}", e.what));
        code = exit::DAMAGE;
        None
    });
    for source in sources_of(zone, latest) {
        let (name, found) = (show_path(&source.name), readable(zone, &source)?);
        let mut want = Wanted { path: source.path.clone(), restored_ms: 0, has_gaps: true };
        match found {
            Some((_, true)) => {}
            Some((older, _)) => out.warn(format!(
                "the newest list of {name} is damaged. Its files come from backup {}, and newer ones from the sectors",
                older.seq
            )),
            None => out.warn(format!("each list of {name} is damaged. Its files come from the sectors")),
        }
        if let Some((checkpoint, is_newest)) = found {
            let selection =
                Selection::of_paths(zone, checkpoint.id, &[PathBuf::from(std::ffi::OsStr::from_bytes(&source.name))])?;
            let (plan, started) = (
                Plan::new(zone, checkpoint.id, selection, Place::Below(to), Default::default(), &out)?,
                Instant::now(),
            );
            let report = restore::run(g, zone, &plan)?;
            code = code.max(restore::tell(out, &report, plan.to(), started.elapsed().as_secs_f64()));
            (want.restored_ms, want.has_gaps) = (checkpoint.started_ms, report.failed_count > 0);
            if is_newest && !want.has_gaps {
                continue;
            }
        }
        wanted.push(want);
    }
    let found = zoneward_restore::salvage::salvage(
        zone,
        &wanted,
        owner.as_ref().map(|it| &it.keys),
        to,
        &zoneward_ops::interrupt::stop(),
    )?;
    let Salvaged { files, bytes: len, failed, failed_count, older, older_count, newer_sectors, gaps } = found;
    out.warn_some(
        older.iter().map(|path| format!("/{}: this is an older version, or a file that was deleted", show_path(path))),
        older_count,
    );
    out.warn_some(failed.iter().map(|(path, why)| format!("/{}: {why}", show_path(path))), failed_count);
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.salvage/1", "files": files, "bytes": len, "failed": failed_count, "older": older_count, "gaps": gaps,
        "sources": Vec::from_iter(wanted.iter().map(|it| show_path(&it.path))),
    }));
    if newer_sectors > 0 {
        out.warn("the record of a newer backup is destroyed, or that backup was not finished. Its files come from its sectors");
    } else if wanted.is_empty() {
        return Ok(code);
    }
    out.say(format!("taken from the sectors: {}, {}", plural(files, "file", "files"), bytes(len)));
    out.warn(
        "only a list knows links, second copies of a file, and changes in large files. Without it these are missing or \
         older, like a file whose newest version is destroyed. Deleted files may be back",
    );
    Ok(exit::DAMAGE)
}
