//! `recover --kept`: lists and restores the backups that a target server or a versioned bucket still keeps.
//!
//! The target is only read, and the zone's earlier state is in a temporary state directory. So a live zone notices
//! nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::json;
use zoneward_base::message::Text;
use zoneward_consensus::store::Store;
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::moments::{self, RestoreTime};
use zoneward_ops::paths::stored_names::{DeviceScope, view_of};
use zoneward_ops::restore::{CheckedRestore, FileSelection, RestorePlace, exit_code, missing};
use zoneward_ops::text::time_input::exact;
use zoneward_ops::text::units::{bytes, local_time, plural, show_path, utc_time};
use zoneward_ops::zone::recover::find_zone::{ChosenZone, choose, takes_passphrase};
use zoneward_ops::zone::recover::notes::failed;
use zoneward_ops::zone::recover::target::{existing, unopened};
use zoneward_ops::zone::recover::{RecoveryUi, devices};
use zoneward_restore::recover::{DeletedBackup, kept_backups, take_over, zones_on};
use zoneward_targets::{DeletedFilesUnavailable, Target, UndeletedTarget, Url};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::StateDir;
use zoneward_zone::init::{TargetAccess, credentials_of};
use zoneward_zone::storage::copy_reader::Targets;

use super::{TerminalRecovery, options};
use crate::cli::RecoverArgs;
use crate::commands::reading::restore;
use crate::commands::reading::stored_names::{print_json, report_taken};
use crate::commands::storage::target::code::way_in;
use crate::commands::{ZoneUse, open_for};
use crate::output::Out;

/// The target, and how the zone on it is found.
struct TargetZoneLocator {
    place: TargetAccess,
    /// A prefix of the zone's alias.
    zone: String,
    key: Option<PathBuf>,
}

pub(super) fn recover(person: &TerminalRecovery<'_>, a: &RecoverArgs) -> Result<i32, Failure> {
    let out = person.out;
    let way = way(person, a)?;
    let kept = Arc::new(UndeletedTarget::open(&way.place.url, way.place.credentials.as_ref()).map_err(not_kept)?);
    let target: Arc<dyn Target> = kept.clone();
    let zones = zones_on(target.as_ref(), &way.zone).map_err(ZoneError::from)?;
    let key = way.key.as_deref();
    let open = |secret: &str| choose(person, &target, &zones, key, secret);
    let ChosenZone { alias, file, keys, .. } = person.unlock(takes_passphrase(&zones, key), &open)?;

    let sectors = kept.sectors(alias).map_err(ZoneError::from)?;
    if !sectors.iter().any(|sector| sector.is_deleted) {
        out.warn("this target retains no deleted data of the zone, only its current checkpoints");
    }
    out.say(t!("searching {} for checkpoints", plural(sectors.len() as u64, "sector", "sectors")));
    let all = kept_backups(&kept, alias, &keys).map_err(failed)?;
    if all.unread > 0 {
        out.warn(t!(
            "some checkpoints may be missing, because {} cannot be read",
            plural(all.unread, "sector", "sectors")
        ));
    }
    let backups = stored_by(&all.backups, a)?;
    let Some(to) = &a.to else {
        list(out, backups);
        out.say(t!("to restore the files of checkpoint N: {} --checkpoint N --to DIR", command(a)));
        return Ok(exit::OK);
    };
    let backup = named(backups, a)?;
    list(out, std::slice::from_ref(backup));
    if a.at.is_none() && a.checkpoint == "latest" {
        out.warn(
            "this is the newest checkpoint, which an intruder may have created. Choose an earlier one with --at \
             TIME or --checkpoint N",
        );
    }
    let found = backup.state(&kept, alias, &keys).map_err(failed)?;
    let replaces = devices::replaced(&found.state, a.replaces.as_deref(), false, person)?;

    let scratch = zoneward_ops::zone::recover::ransomware::temporary_home()?;
    take_over(&scratch.folder(), found, &keys, (&file, false), (target.id(), &way.place), "kept", replaces)
        .map_err(failed)?;
    let mut zone = open_with(&scratch.folder(), target)?;
    zone.use_owner_keys(keys);
    restore_files(person, a, &zone, backup, to)
}

/// Opens a state directory with no other target than this one.
fn open_with(dir: &Path, target: Arc<dyn Target>) -> Result<Zone, ZoneError> {
    let home = StateDir::open(dir)?;
    let store = Store::open(&home.state())?;
    Zone::unfinished(Arc::new(home), store, Targets::from([(target.id(), target)]))
}

/// A live state directory knows its targets, their credentials, and the key file that the passphrase opens.
fn way(person: &TerminalRecovery<'_>, a: &RecoverArgs) -> Result<TargetZoneLocator, Failure> {
    let as_typed = || -> Result<TargetZoneLocator, Failure> {
        let zone = a.zone.as_deref().unwrap_or_default().to_lowercase();
        Ok(TargetZoneLocator { place: existing(person, person.place()?)?, zone, key: a.key.clone() })
    };
    if a.target.as_ref().is_some_and(|text| text.contains('/')) {
        return as_typed();
    }
    let zone = match open_for(person.g, ZoneUse::Read) {
        Ok(zone) => zone,
        Err(_) if a.target.is_some() => return as_typed(),
        Err(f) => {
            return Err(
                f.help("specify the target as it appears in the recovery kit: zoneward recover --kept --target URL")
            );
        }
    };
    let mut fitting = Vec::from_iter(zone.state().targets.values());
    match &a.target {
        Some(name) => fitting.retain(|t| t.name == *name),
        None => fitting.retain(|t| may_keep(&t.url)),
    }
    let target = match fitting.as_slice() {
        [one] => one,
        [] if a.target.is_some() => return as_typed(),
        [] => return Err(not_kept(DeletedFilesUnavailable::DeletesAtOnce)),
        several => {
            let names = Vec::from_iter(several.iter().map(|t| t.name.as_str())).join(", ");
            return Err(Failure::new(table::BAD_COMMAND_LINE, t!("several targets may retain deleted data: {names}"))
                .help("specify one of them: zoneward recover --kept --target NAME"));
        }
    };
    let place = match &a.credentials_file {
        Some(file) => way_in(&target.url, Some(file), false)?,
        None => {
            let url = Url::parse_or_path(&target.url).map_err(|e| ZoneError::TargetUrl(Text::of(&e)))?;
            TargetAccess { url, credentials: credentials_of(&zone, target.id)? }
        }
    };
    let key = a.key.clone().unwrap_or_else(|| zone.home.owner_key());
    Ok(TargetZoneLocator { place, zone: target.alias.to_string(), key: Some(key) })
}

fn may_keep(url: &str) -> bool {
    matches!(url.parse::<Url>(), Ok(Url::Server(_) | Url::S3(_)))
}

/// The command that lists the kept backups of the same target.
fn command(a: &RecoverArgs) -> Text {
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let mut words = Vec::from(["recover", "--kept"].map(String::from));
    for (option, value) in [
        ("--target", a.target.clone()),
        ("--credentials-file", path(&a.credentials_file)),
        ("--key", path(&a.key)),
        ("--zone", a.zone.clone()),
    ] {
        if let Some(value) = value {
            words.extend([option.to_owned(), typed(&value)]);
        }
    }
    t!("zoneward {}", words.join(" "))
}

/// Names this command after a plain recovery that has missed data on a target that may keep it.
pub(super) fn advise(out: Out, a: &RecoverArgs, ended: &Result<i32, Failure>) {
    let misses_data = match ended {
        Ok(code) => [exit::DAMAGE, exit::INCOMPLETE].contains(code),
        Err(f) => {
            let kinds = [table::NO_SUCH_CHECKPOINT, table::NO_KEY_ON_TARGET, table::OTHER_TARGET];
            f.exit == exit::DAMAGE || kinds.into_iter().any(|kind| f.is(kind))
        }
    };
    if misses_data && a.target.as_deref().is_some_and(may_keep) {
        out.warn(t!("if checkpoints were deleted or overwritten, the target may still have them: {}", command(a)));
    }
}

fn not_kept(e: DeletedFilesUnavailable) -> Failure {
    match e {
        DeletedFilesUnavailable::Target(e) => unopened(e),
        DeletedFilesUnavailable::DeletesAtOnce => {
            Failure::new(table::NO_SUCH_TARGET, "only a target server or a bucket with versioning retains deleted data")
                .help("specify such a target with --target. If the storage has snapshots or a trash bin, look there")
        }
        DeletedFilesUnavailable::OlderServer => Failure::new(
            table::TARGET_PROTOCOL,
            "this target server's release is too old to serve the deleted data that it retains",
        )
        .help(
            "ask its administrator to update it, or specify its data folder with --target. Keep it stopped until \
             then: its retention period counts down only while it is running",
        ),
    }
}

/// The backups that the target had at the time that was asked for. There is at least one.
fn stored_by<'b>(all: &'b [DeletedBackup], a: &RecoverArgs) -> Result<&'b [DeletedBackup], Failure> {
    let Some(oldest) = all.first() else {
        return Err(Failure::new(table::NO_SUCH_CHECKPOINT, "the target retains no checkpoints of this zone")
            .help("try another --target"));
    };
    let at_ms = a.at.unwrap_or(u64::MAX);
    if at_ms < oldest.stored_ms {
        let what = t!("the target retains no zone metadata from before {}", exact(oldest.stored_ms));
        return Err(no_backup(what, a));
    }
    Ok(&all[..all.partition_point(|backup| backup.stored_ms <= at_ms)])
}

fn no_backup(what: Text, a: &RecoverArgs) -> Failure {
    Failure::new(table::NO_SUCH_CHECKPOINT, what).help(t!("to list the checkpoints that it retains: {}", command(a)))
}

/// Two histories may have used one number. Then it means the backup that was stored first.
fn named<'b>(backups: &'b [DeletedBackup], a: &RecoverArgs) -> Result<&'b DeletedBackup, Failure> {
    let name = a.checkpoint.to_lowercase();
    let mut found = backups.iter().find(|backup| backup.checkpoint.seq.to_string() == name);
    if name == "latest" {
        found = backups.iter().max_by_key(|backup| backup.checkpoint.started_ms);
    } else if found.is_none() && name.len() >= 4 {
        found = backups.iter().find(|backup| backup.checkpoint.id.to_string().starts_with(&name));
    }
    found.ok_or_else(|| no_backup(t!("no retained checkpoint matches {name:?}"), a))
}

fn list(out: Out, backups: &[DeletedBackup]) {
    let mut rows = Vec::new();
    for DeletedBackup { checkpoint: c, stored_ms, is_whole, is_suspect, .. } in backups {
        let files: u64 = c.tasks.iter().map(|task| task.stats.files).sum();
        let size: u64 = c.tasks.iter().map(|task| task.stats.bytes).sum();
        rows.push(json!({
            "seq": c.seq, "id": c.id, "content": utc_time(c.content_ms()), "stored": utc_time(*stored_ms),
            "files": files, "bytes": size, "whole": is_whole, "suspect": is_suspect,
        }));
        out.row(t!(
            "checkpoint {} ({:.8}) from {}: {}, {}; stored on the target by {}",
            c.seq,
            c.id.to_string(),
            local_time(c.content_ms()),
            plural(files, "file", "files"),
            bytes(size),
            exact(*stored_ms)
        ));
        if *is_suspect {
            out.warn(t!("checkpoint {} is newer than the last good checkpoint before an alarm", c.seq));
        }
        if !is_whole {
            out.warn(t!("this target has only part of checkpoint {}", c.seq));
        }
    }
    out.json(&json!({"type": "kept", "schema": "zoneward.recover/1", "backups": rows}));
}

fn restore_files(
    person: &TerminalRecovery<'_>,
    a: &RecoverArgs,
    own: &Zone,
    backup: &DeletedBackup,
    to: &Path,
) -> Result<i32, Failure> {
    let out = person.out;
    let when = match a.at {
        Some(ms) if a.checkpoint == "latest" && own.state().has_moments() => RestoreTime::At(ms),
        _ => RestoreTime::Checkpoint,
    };
    let mut zone = own;
    let mut id = backup.checkpoint.id;
    let view = view_of(own, id, when, &a.only, DeviceScope::One, person)?;
    if let Some(view) = &view {
        report_taken(out, own, view, when);
        print_json(out, view);
        zone = &view.zone;
        id = view.checkpoint;
    }
    zoneward_ops::zone::recover::ransomware::predict(person, own.state(), &backup.checkpoint);
    let selection = FileSelection::of_paths(zone, id, &a.only)?;
    if let Some(path) = missing(zone, id, &selection)? {
        let what = t!("checkpoint {} does not contain {}", backup.checkpoint.seq, show_path(&path));
        return Err(Failure::new(table::NO_SUCH_PATH, what));
    }
    let plan = CheckedRestore::new(zone, id, selection, RestorePlace::Below(to), options(a), person)?;
    let report = restore::run_and_report(person.g, zone, &plan)?;
    out.say(
        "only files were restored; the zone and the target are unchanged: deleted checkpoints stay deleted, and are \
         removed permanently when their lock expires",
    );
    Ok(moments::exit_code(view.as_ref(), exit_code(&report)))
}
