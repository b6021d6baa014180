//! Restores stored volumes into new volumes of Docker.

use std::collections::BTreeMap;

use serde_json::Value;
use zoneward_consensus::model::Source;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::restore::{Progress, RestoreReport};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::log::dropped;
use zoneward_zone::paths::absolute;

use super::Docker;
use crate::docker::client::{self, PROJECT, Volume};
use crate::docker::project::{VOLUMES, name_of};
use crate::revival::{Load, NEEDS_DATABASE, NO_DATABASE, Restored, Revival, Reviver, Unrevived, Warned, unloadable};
use crate::shared::tool::Patience;

/// Marks a volume as made by one restore. Docker "creates" a volume that exists without a word.
const MARK: &str = "zoneward.restore";

/// The volumes to restore.
struct Wanted<'a> {
    source: &'a Source,
    /// `volumes/NAME`; empty for all.
    inside: &'a str,
    /// The name of the new volume, or of the new project.
    new_name: &'a str,
    load: &'a Load<'a>,
}

impl Reviver for Docker {
    fn restore_into(&self, revival: &Revival<'_>, load: &Load<'_>) -> Result<Warned<Restored>, Unrevived> {
        let (destination, rest) = load.destination(revival)?;
        if load.table.is_some() || !rest.is_empty() {
            return Err(unloadable(if load.table.is_some() { NEEDS_DATABASE } else { NO_DATABASE }));
        }
        let new_name = destination.rsplit('/').next().unwrap_or_default();
        let wanted = Wanted { source: revival.held()?.1, inside: revival.inside(), new_name, load };
        let mut warnings = Vec::new();
        Ok((Restored::Volumes(restore(&wanted, revival.progress, &mut warnings)?), warnings))
    }
}

/// Makes and fills the volumes, and returns their names and a report on each. After a failure none of them is left.
fn restore(
    wanted: &Wanted<'_>,
    progress: &Progress,
    warnings: &mut Vec<String>,
) -> Result<Vec<(String, RestoreReport)>, ZoneError> {
    let (patience, of_source) = (Patience::unstoppable(600), |e: WorkloadError| e.of(&wanted.source.path));
    let (names, there) = (new_names(wanted, warnings)?, client::volumes(&patience).map_err(of_source)?);
    if let Some(taken) = there.into_iter().find(|volume| names.values().any(|new| *new == volume.name)) {
        return Err(of_source(WorkloadError::Exists(taken.name)));
    }
    let mut made = Vec::new();
    let fill = |(stored, new): (Vec<u8>, String)| {
        let volume = create(&new, wanted, &patience).map_err(of_source)?;
        made.push(new.clone());
        // A folder that exists would keep its owner and mode.
        std::fs::remove_dir(&volume.mountpoint).map_err(WorkloadError::at(&volume.mountpoint)).map_err(of_source)?;
        let total = wanted.load.files.restore(&stored, volume.mountpoint, wanted.load.as_stored, progress)?;
        match total.failed.first() {
            Some((_, why)) => Err(of_source(WorkloadError::Failed(format!(
                "not all files can be restored, and --to gives the others: {why}"
            )))),
            None => Ok((new, total)),
        }
    };
    let done: Result<Vec<_>, ZoneError> = names.into_iter().map(fill).collect();
    for name in made.iter().filter(|_| done.is_err()) {
        dropped("remove a volume that is half restored", client::run(["volume", "rm", "--", name], &patience));
    }
    done
}

/// The new name of each volume, by its stored path.
fn new_names(wanted: &Wanted<'_>, warnings: &mut Vec<String>) -> Result<BTreeMap<Vec<u8>, String>, ZoneError> {
    let stored = |path: &str| absolute(&wanted.source.path, path.as_bytes());
    let about = serde_json::from_slice::<Value>(&wanted.load.files.content(&stored("about.json"))?).unwrap_or_default();
    let old = name_of(wanted.source);
    let new = wanted.new_name;
    let mut names = BTreeMap::new();
    for volume in about[VOLUMES].as_object().into_iter().flat_map(|all| all.keys()) {
        let path = format!("{VOLUMES}/{volume}");
        let name = match wanted.inside {
            "" if *volume == old => new.to_owned(),
            "" if old == new => volume.clone(),
            "" => {
                let short = volume.strip_prefix(&format!("{old}_"));
                let name = format!("{new}_{}", short.unwrap_or(volume));
                warnings.extend(short.is_none().then(|| {
                    format!(
                        "name the volume {name} in the new Compose file, or the new project may use the live {volume}"
                    )
                }));
                name
            }
            inside if inside.trim_end_matches('/') == path => new.to_owned(),
            _ => continue,
        };
        names.extend(wanted.load.files.holds(&stored(&path))?.then(|| (stored(&path), name)));
    }
    if names.is_empty() {
        return Err(WorkloadError::Unfit("the backup has no such volume: name volumes/NAME, or use --to".into())
            .of(&wanted.source.path));
    }
    Ok(names)
}

fn create(name: &str, wanted: &Wanted<'_>, patience: &Patience) -> Result<Volume, WorkloadError> {
    let mark = SourceId::random().to_string();
    let mut labels = vec![format!("--label={MARK}={mark}")];
    // Compose takes a volume with these labels for its own.
    if let Some(short) = name.strip_prefix(&format!("{}_", wanted.new_name)) {
        labels.extend([
            format!("--label={PROJECT}={}", wanted.new_name),
            format!("--label=com.docker.compose.volume={short}"),
        ]);
    }
    client::run(
        ["volume", "create"].into_iter().chain(labels.iter().map(String::as_str)).chain(["--", name]),
        patience,
    )?;
    let is_ours = |volume: &Volume| volume.labels.as_ref().is_some_and(|labels| labels.get(MARK) == Some(&mark));
    client::inspect("volume", &[name], patience)?
        .pop()
        .filter(is_ours)
        .ok_or_else(|| WorkloadError::Exists(name.into()))
}
