//! The *spool* is the folder of the state directory where a node stages sectors, until other nodes have made all
//! copies. It must not fill the system's disk.
//!
//! It takes at most half of the space that the disk has beyond its reserve. When other programs need that reserve,
//! staged copies are abandoned, unless one may be the last readable copy. A staged file is deleted only after the state
//! has forgotten it.

use std::path::{Path, PathBuf};

use zoneward_model::commands::Command;
use zoneward_model::planning::plan::{Work, staged_in_vain, staged_len};
use zoneward_model::records::State;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId};
use zoneward_sectors::system::free_space;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, io_at};

use crate::node::RunningNode;

/// The file of a copy while it is fetched.
pub(crate) fn unfinished(home: &StateDir, copy: CopyId) -> PathBuf {
    home.staged(copy).with_extension("part")
}

fn copy_of(name: &Path) -> Option<CopyId> {
    name.file_stem()?.to_str()?.parse().ok()
}

impl RunningNode {
    /// The longest sector that this node would stage now. Unfinished files count as space: they are continued.
    pub(crate) fn spool_space(&self) -> u64 {
        let Some(parts) = &self.parts else { return 0 };
        let spare = free_space::spare(parts.home.dir());
        if spare == 0 {
            return 0;
        }
        let mut spooled = 0;
        let mut finished = 0;
        for entry in std::fs::read_dir(parts.home.spool()).into_iter().flatten().flatten() {
            let path = entry.path();
            let len = entry.metadata().map_or(0, |metadata| metadata.len());
            spooled += len;
            if copy_of(&path).is_some_and(|copy| path == parts.home.staged(copy)) {
                finished += len;
            }
        }
        (spare.saturating_add(spooled) / 2).saturating_sub(finished)
    }

    pub(crate) fn has_space_to_stage(&self, state: &State, sector: SectorId) -> bool {
        staged_len(state, sector) <= self.spool_space()
    }

    /// Abandons the staged copies that nobody waits for, that are missing, or whose space is needed. Then deletes all
    /// unused files.
    pub(crate) fn tidy_spool(&self) -> Result<(), ZoneError> {
        let Some(parts) = &self.parts else { return Ok(()) };
        let home = &parts.home;
        let view = self.cluster.view();
        let in_vain = staged_in_vain(&view, self.id());
        for sector in view.sectors.unsettled() {
            let Some(copy) = sector.staged.get(&self.id()) else { continue };
            // If the sector's writer has died, this may be its last readable copy.
            let has_other = view.holders(sector.id).into_iter().any(|id| id != self.id() && self.is_reachable(id));
            let gives_way = has_other && free_space::spare(home.dir()) == 0;
            let is_missing = || !home.staged(*copy).exists();
            if gives_way || in_vain.contains(&sector.id) || is_missing() {
                // The file stays until the zone has forgotten it. The next round tries again.
                let _ = self.cluster.propose(&Command::Unstaged { sector: sector.id });
            }
        }
        let names = fsx::list(&home.spool()).map_err(io_at("list", &home.spool()))?;
        // Taken after the listing, so that it has the lease of each listed file.
        let view = self.cluster.view();
        for name in names {
            let path = home.spool().join(name);
            if !self.needs_spooled(&view, home, &path) {
                fsx::remove_file(&path).map_err(io_at("remove", &path))?;
            }
        }
        Ok(())
    }

    /// True if a file is staged, is being fetched, or can be continued.
    fn needs_spooled(&self, state: &State, home: &StateDir, path: &Path) -> bool {
        let Some(copy) = copy_of(path).and_then(|id| state.copies.get(&id)) else { return false };
        if let Some(sector) = state.sectors.get(&copy.sector)
            && sector.staged.get(&self.id()) == Some(&copy.id)
        {
            return true;
        }
        let work = Work::Stage { sector: copy.sector };
        if let Some(lease) = state.lease_of(&work) {
            return lease.node == self.id();
        }
        let can_resume = path == unfinished(home, copy.id) && self.has_space_to_stage(state, copy.sector);
        can_resume && self.memory.plan(state, self.takes(state)).contains(&work)
    }
}
