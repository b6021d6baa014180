//! Keeps the last good version of a source beside its mirror while an alarm is active.
//!
//! Slow ransomware is noticed days after the mirror has dropped that version, so it is rebuilt from the targets. The
//! targets may be lost together with the live node. So the good files must also outlast a takeover, in which the
//! suspect ones become live.

use zoneward_sectors::ids::LayerId;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::home::mirrors::{MirrorContent, OlderVersion, VersionStage};

use super::compare::SourceCatalogs;
use super::layout::{MirrorPlace, NEXT};
use super::tree::{DiskTree, TreeItem};
use super::{MirrorError, MirrorTrees, PathSample, UpdateRequest, UpdateTrail};

impl MirrorTrees {
    /// The first older tree that was built with this content.
    pub(super) fn older_with(
        &self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        layer: LayerId,
    ) -> Result<Option<(OlderVersion, DiskTree)>, MirrorError> {
        for older in &self.intent_log.older {
            if older.content.is_built
                && stored.ends_with(older.content.version, layer)
                && let Some(tree) = place.older(&older.name)?
            {
                return Ok(Some((older.clone(), tree)));
            }
        }
        Ok(None)
    }

    fn folder_holds(&self, layer: LayerId) -> bool {
        self.intent_log.current.is_some_and(|held| held.version.layer == layer)
    }

    /// Builds the requested version beside the folder, unless it is there and intact. The folder is unchanged.
    pub fn keep_beside(
        &mut self,
        zone: &Zone,
        request: &UpdateRequest,
        progress: &RestoreProgress,
    ) -> Result<(), MirrorError> {
        let place = self.followed()?;
        self.settle(&place)?;
        let version = request.version;
        // Images cannot have a version beside them. Their logs from before an alarm are kept instead.
        if self.folder_holds(version.layer) || self.intent_log.images.is_some() {
            return Ok(());
        }
        let opener = zone.opener();
        let stored = SourceCatalogs { zone, opener: &opener, source: self.source, stop: &progress.stop, focus: None };
        let content = MirrorContent { version, is_built: true };
        // A write into a file of the mirror also changes each version that shares the file.
        if let Some((older, tree)) = self.older_with(&stored, &place, version.layer)?
            && older.stage != VersionStage::Leaving
            && stored.is_whole(&tree, content)?
        {
            return Ok(());
        }
        zone.catalogs(&opener).keep(stored.layers(version).unwrap_or_default())?;
        let trail = &mut UpdateTrail::default();
        let aside = &mut PathSample::default();
        let access = self.access(&stored, request)?;
        match self.build_next((&stored, &place), (request, &access), trail, progress, aside) {
            Ok(built) if built.written.is_none() => return Ok(()),
            Ok(_) => {}
            Err(e) => {
                // The mirror needs the space to go on. A spare tree may still have somebody's files.
                if e.is_no_space() && self.intent_log.spare.is_none() {
                    place.remove(NEXT)?;
                }
                return Err(e);
            }
        }
        let name = place.free_name(&version.seq.to_string());
        let all = &mut self.intent_log.older;
        let at = all.iter().take_while(|older| older.content.version.seq > version.seq).count();
        all.insert(at, OlderVersion { name: name.clone(), content, stage: VersionStage::Unsorted });
        // After a crash, a record without its tree is dropped. A tree without a record would stay for ever.
        self.save()?;
        place.keep_next(&name)?;
        for older in &mut self.intent_log.older {
            if stored.ends_with(older.content.version, version.layer) && older.name != name {
                older.stage = VersionStage::Leaving;
            }
        }
        self.tidy((&stored, &place), request.keep, trail, aside)
    }

    /// Lets the good version stay beside a live folder. It loses the files that the two share, because a program writes
    /// those.
    pub(super) fn detach_good(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        good: LayerId,
    ) -> Result<(), MirrorError> {
        let Some((older, tree)) = self.older_with(stored, place, good)? else { return Ok(()) };
        if self.folder_holds(good) || older.stage == VersionStage::Kept {
            return Ok(());
        }
        let live = place.current()?;
        for (path, item) in tree.walk(None)? {
            stored.not_stopped()?;
            if let TreeItem::Entry(seen) = item
                && seen.meta.kind != EntryKind::Dir
                && live.shares(&seen)
            {
                tree.remove(&path)?;
            }
        }
        Ok(self.set_stage(&older.name, VersionStage::Kept)?)
    }
}
