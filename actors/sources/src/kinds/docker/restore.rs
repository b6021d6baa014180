//! Restores stored volumes into new volumes of Docker.
//!
//! A volume that exists is never written. Docker "creates" such a volume without an error, so each new one gets a
//! random label, and is filled only if it shows that label. After a failure, the volumes that this restore has made are
//! removed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::paths::absolute;

use super::description::ProjectAbout;
use crate::kinds::docker::client::{self, DockerVolume, PROJECT};
use crate::kinds::docker::project::{VOLUMES, name_of};
use crate::kinds::shared::tool::WaitLimits;
use crate::restore_request::{
    LoadRequest, NEEDS_DATABASE, NO_DATABASE, StoredFiles, WithWarnings, WorkloadRestore, WorkloadRestoreError,
    unloadable,
};

/// Marks a volume as made by one restore.
const MARK: &str = "zoneward.restore";

pub(super) struct WantedVolumes<'a> {
    pub source: &'a Source,
    /// The name of the new volume, or of the new project.
    pub new_name: &'a str,
    pub files: &'a dyn StoredFiles,
    pub as_stored: bool,
}

/// The name of each new volume, with the report of its restore.
pub(crate) type NewVolumes = Vec<(String, RestoreReport)>;

/// Restores one volume, or all volumes of a project, under the name that `load` gives.
pub(crate) fn restore_into(
    workload_restore: &WorkloadRestore<'_>,
    load: &LoadRequest<'_>,
) -> Result<WithWarnings<NewVolumes>, WorkloadRestoreError> {
    let (destination, rest) = load.destination(workload_restore)?;
    if load.table.is_some() {
        return Err(unloadable(NEEDS_DATABASE));
    }
    if !rest.is_empty() {
        return Err(unloadable(NO_DATABASE));
    }
    let new_name = destination.rsplit('/').next().unwrap_or_default();
    let (_, source) = workload_restore.held()?;
    let wanted = WantedVolumes { source, new_name, files: load.files, as_stored: load.as_stored };
    let mut warnings = Vec::new();
    let names = new_names(&wanted, workload_restore.inside(), &mut warnings)?;
    let volumes = restore(&wanted, names, workload_restore.progress)?;
    Ok((volumes, warnings))
}

/// Makes and fills volumes, given by their stored paths, and returns their names and a report on each. After a failure
/// none of them is left.
pub(super) fn restore(
    wanted: &WantedVolumes<'_>,
    names: BTreeMap<Vec<u8>, String>,
    progress: &RestoreProgress,
) -> Result<Vec<(String, RestoreReport)>, ZoneError> {
    let timeouts = WaitLimits::unstoppable(600);
    let of_source = |e: WorkloadError| e.of(&wanted.source.path);
    let existing = client::volumes(&timeouts).map_err(of_source)?;
    if let Some(taken) = existing.into_iter().find(|volume| names.values().any(|new| *new == volume.name)) {
        return Err(of_source(WorkloadError::Exists(taken.name)));
    }
    let mut made = Vec::new();
    let make = |(stored, new): (Vec<u8>, String)| {
        let volume = create(&new, wanted, &timeouts).map_err(of_source)?;
        made.push(new.clone());
        // A folder that exists would keep its owner and mode.
        std::fs::remove_dir(&volume.mountpoint).map_err(WorkloadError::at(&volume.mountpoint)).map_err(of_source)?;
        Ok((new, fill(wanted, &stored, volume.mountpoint, progress)?))
    };
    let done: Result<Vec<_>, ZoneError> = names.into_iter().map(make).collect();
    if done.is_err() {
        for name in &made {
            dropped("remove a partly restored volume", client::run(["volume", "rm", "--", name], &timeouts));
        }
    }
    done
}

/// Restores a stored folder as `to`, and fails unless all its files are there.
pub(super) fn fill(
    wanted: &WantedVolumes<'_>,
    stored: &[u8],
    to: PathBuf,
    progress: &RestoreProgress,
) -> Result<RestoreReport, ZoneError> {
    let total = wanted.files.restore(stored, to, wanted.as_stored, progress)?;
    match total.failed.first() {
        Some((_, why)) => {
            let why = t!("some files cannot be restored; use --to to restore the others: {why}");
            Err(WorkloadError::Failed(why).of(&wanted.source.path))
        }
        None => Ok(total),
    }
}

/// The new name of each volume, by its stored path. `inside` is `volumes/NAME`, or empty for all.
fn new_names(
    wanted: &WantedVolumes<'_>,
    inside: &str,
    warnings: &mut Vec<Text>,
) -> Result<BTreeMap<Vec<u8>, String>, ZoneError> {
    let stored = |path: &str| absolute(&wanted.source.path, path.as_bytes());
    let about = ProjectAbout::stored(wanted.source, wanted.files)?;
    let old = name_of(wanted.source);
    let new = wanted.new_name;
    let mut names = BTreeMap::new();
    for volume in about.volumes.keys() {
        let path = format!("{VOLUMES}/{volume}");
        let name = match inside {
            "" if *volume == old => new.to_owned(),
            "" if old == new => {
                if let Some((_, at)) = about.anonymous_at(volume) {
                    warnings.push(t!(
                        "the volume at {at} was anonymous, so Compose would create an empty one: declare {volume} as \
                         external in the Compose file"
                    ));
                }
                volume.clone()
            }
            "" => {
                let short = volume.strip_prefix(&format!("{old}_"));
                let name = format!("{new}_{}", short.unwrap_or(volume));
                if short.is_none() {
                    warnings.push(t!(
                        "rename the volume to {name} in the new Compose file; otherwise the new project may use the \
                         live {volume}"
                    ));
                }
                name
            }
            inside if inside.trim_end_matches('/') == path => new.to_owned(),
            _ => continue,
        };
        if wanted.files.holds(&stored(&path))? {
            names.insert(stored(&path), name);
        }
    }
    if names.is_empty() {
        return Err(WorkloadError::Unfit(t!("the checkpoint has no such volume: specify volumes/NAME, or use --to"))
            .of(&wanted.source.path));
    }
    Ok(names)
}

/// Makes a new volume. Fails if one of this name exists.
fn create(name: &str, wanted: &WantedVolumes<'_>, timeouts: &WaitLimits) -> Result<DockerVolume, WorkloadError> {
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
        timeouts,
    )?;
    if let Some(volume) = client::inspect::<DockerVolume>("volume", &[name], timeouts)?.pop()
        && let Some(labels) = &volume.labels
        && labels.get(MARK) == Some(&mark)
    {
        return Ok(volume);
    }
    Err(WorkloadError::Exists(name.into()))
}
