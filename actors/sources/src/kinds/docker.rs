//! The kind of source that is a Compose project, or else a volume of Docker.

pub mod application;
pub(crate) mod client;
mod description;
mod managers;
mod order;
mod passes;
pub(crate) mod pause;
pub(crate) mod project;
mod referenced_files;
pub(crate) mod restore;
mod sizes;
mod variables;

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::mounts::probe::is_read;

use self::passes::Passes;
use self::project::Project;
use self::sizes::RootSizes;
use crate::consent::admission::AdmissionChecks;
use crate::excludes::left_out;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, LeavingSources, SourceKind};
use crate::kinds::shared::tool::WaitLimits;
use crate::preparation::begin_workload;
use crate::ready::ReadySource;
use crate::survey::Survey;
use crate::{Pass, PassPurpose};

/// The writable mounts that the last backup of a project found, and that no source stores now.
pub fn unsaved_mounts<'a>(state: &'a State, source: &Source) -> Vec<&'a Path> {
    let Some(task) = state.newest_task(source.id) else { return Vec::new() };
    let is_stored = |mount: &Path| source.nodes.iter().any(|node| is_in_folder_source(state, *node, mount));
    let mounts = task.warnings.iter().filter_map(|warning| project::unsaved_mount_in(warning.english()));
    mounts.filter(|mount| project::needs_backup(source, mount) && !is_stored(mount)).collect()
}

fn is_in_folder_source(state: &State, node: NodeId, path: &Path) -> bool {
    state.sources.values().any(|source| {
        let Some(top) = state.folder_read_by(node, source).filter(|top| path.starts_with(top)) else { return false };
        left_out(source).is_ok_and(|is_left_out| is_read(&top, path, &|inside| is_left_out(inside, true)))
    })
}

pub(crate) struct Docker;

impl AdmissionChecks for Docker {}

impl SourceKind for Docker {
    fn probe(&self, _: &Path, source: &Source, timeouts: &WaitLimits) -> Result<Vec<Text>, WorkloadError> {
        Ok(Project::of(source, timeouts)?.warnings(|_| false))
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let mut prepared = begin_workload(pass, source)?;
        if pass.purpose == PassPurpose::Backup
            && let Err(e) = pause::resume_left(pass.zone.home.dir())
        {
            prepared.failed += 1;
            prepared.notes.push(zoneward_zone::util::log::chain(&e));
        }
        let project = Project::of(source, &WaitLimits::of(source, pass.stop)).map_err(|e| e.of(&source.path))?;
        let state = pass.zone.state();
        let me = pass.zone.node();
        prepared.notes.extend(project.warnings(|path| is_in_folder_source(state, me, path)));
        Ok(Box::new(Passes::new(pass, source, prepared, project)?))
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Files
    }

    fn stored_facts(
        &self,
        zone: &Zone,
        checkpoint: &Checkpoint,
        source: &Source,
    ) -> Result<Option<SourceFacts>, ZoneError> {
        let task = checkpoint.tasks.iter().find(|task| task.source == source.id);
        let opener = zone.opener();
        let mut sizes = RootSizes::default();
        for entry in zone.catalogs(&opener).entries(task.map_or(&[][..], |task| &task.layers))? {
            let entry = entry?;
            sizes.see(&entry.path, &entry.meta);
        }
        Ok(Some(sizes.facts(&[])))
    }

    /// `prepare` has checked its disks and its containers.
    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    fn clean_up(&self, cleaning: Cleaning<'_>) -> Vec<ZoneError> {
        if !pause::has_records(cleaning.home) {
            return Vec::new();
        }
        Vec::from_iter(pause::resume_left(cleaning.home).err())
    }

    fn release(&self, _: LeavingSources<'_>) -> Vec<ZoneError> {
        Vec::new()
    }
}
