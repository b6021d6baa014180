//! The spool: copies that this node has staged in its home.

use std::collections::BTreeMap;

use zoneward_consensus::command::Command;
use zoneward_consensus::plan::staged_in_vain;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::io_at;

use crate::node::Node;

impl Node {
    /// Lets go of what this node holds staged and nobody waits for, and of what it no longer has.
    pub(crate) fn tidy_spool(&self) -> Result<(), ZoneError> {
        let Some(parts) = &self.parts else { return Ok(()) };
        let (view, me) = (self.cluster.view(), self.id());
        let mut gone = staged_in_vain(&view, me);
        let mine = view.sectors.unsettled().filter_map(|s| Some((s.id, *s.staged.get(&me)?)));
        let mine: BTreeMap<SectorId, CopyId> = mine.collect();
        gone.extend(mine.iter().filter(|(_, copy)| !parts.home.staged(**copy).exists()).map(|(s, _)| *s));
        for sector in gone {
            // First the zone forgets it, then it goes: nobody relies on what is not there.
            if self.cluster.propose(&Command::Unstaged { sector }).is_ok()
                && let Some(copy) = mine.get(&sector)
            {
                let path = parts.home.staged(*copy);
                fsx::remove_file(&path).map_err(io_at("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Removes what an earlier start left in the spool and the zone does not know of.
    pub(crate) fn clean_spool(&self) -> Result<(), ZoneError> {
        let Some(parts) = &self.parts else { return Ok(()) };
        let (view, me, dir) = (self.cluster.view(), self.id(), parts.home.spool());
        let mine: Vec<_> =
            view.sectors.unsettled().filter_map(|s| s.staged.get(&me)).map(|c| parts.home.staged(*c)).collect();
        let entries = match std::fs::read_dir(&dir) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            entries => entries.map_err(io_at("list", &dir))?,
        };
        for entry in entries {
            let path = entry.map_err(io_at("list", &dir))?.path();
            if !mine.contains(&path) {
                fsx::remove_file(&path).map_err(io_at("remove", &path))?;
            }
        }
        Ok(())
    }
}
