//! Verifies a mirror: reads all its files from the disk, and compares them with its checkpoint.
//!
//! Updates trust sizes and times, so a verification only marks what is damaged, and the next update replaces it. A
//! damaged file gets a new modification time, which shows in every tree that shares it, and makes it look like an
//! edited one. A damaged image is named in the intent log.
//!
//! A verification may take hours, so it can be stopped, and goes on later at the same place. Updates may run in
//! between, because they add only bytes that they have fetched or read.

use std::collections::BTreeSet;

use zoneward_model::sources::mirrors::Verification;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::mirrors::{MirrorContent, VerificationLog, VerificationPass};
use zoneward_zone::util::clock::now_ms;

use super::compare::SourceCatalogs;
use super::tree::DiskTree;
use super::{MirrorError, MirrorTrees};
use crate::safeguards::content_check::ContentCheck;

/// What one call of [`MirrorTrees::verify`] has done.
#[derive(Clone, Copy, Debug)]
pub struct VerificationStep {
    /// Files are marked as damaged. An update with a new trail repairs them.
    pub needs_update: bool,
    /// `false` if it was stopped, or cannot go on before that update.
    pub is_complete: bool,
}

impl MirrorTrees {
    /// Begins a verification, or goes on with the one for the same `request`.
    pub fn verify(
        &mut self,
        zone: &Zone,
        request: Option<u64>,
        progress: &RestoreProgress,
    ) -> Result<VerificationStep, MirrorError> {
        let place = self.followed()?;
        self.settle(&place)?;
        let tree = place.current()?;
        let Some(held) = self.intent_log.current.filter(|held| held.is_built) else {
            return Ok(VerificationStep { needs_update: true, is_complete: false });
        };
        let log = self.records.verifications()?;
        let mut pass = match log.unfinished {
            Some(pass) if pass.so_far.request == request => pass,
            _ => VerificationPass {
                so_far: Verification { began_ms: now_ms(), request, damaged: 0 },
                path: Vec::new(),
                offset: 0,
            },
        };
        let opener = zone.opener();
        let stored = SourceCatalogs { zone, opener: &opener, source: self.source, stop: &progress.stop, focus: None };
        let add = |check: &ContentCheck<'_>| add_files(&stored, (&tree, held), check, &mut pass);
        let (is_complete, damaged) = ContentCheck::run(zone.keys().fingerprint_key(), progress, add);
        let is_complete = is_complete?;
        self.mark(&tree, held, &damaged)?;
        pass.so_far.damaged += damaged.len() as u64;
        self.records.set_verifications(&if is_complete {
            VerificationLog { last: Some(pass.so_far), unfinished: None }
        } else {
            VerificationLog { last: log.last, unfinished: Some(pass) }
        })?;
        Ok(VerificationStep { needs_update: !damaged.is_empty(), is_complete })
    }

    /// Makes the next verification begin with the first file.
    pub fn restart_verification(&self) -> Result<(), MirrorError> {
        Ok(self.records.set_verifications(&VerificationLog { last: self.verified()?, unfinished: None })?)
    }

    /// Marks files durably, so that no update, switch or takeover takes them for intact.
    fn mark(&mut self, tree: &DiskTree, held: MirrorContent, damaged: &BTreeSet<Vec<u8>>) -> Result<(), MirrorError> {
        if damaged.is_empty() {
            return Ok(());
        }
        let Some(images) = &mut self.intent_log.images else {
            for path in damaged {
                tree.touch(path)?;
            }
            return tree.sync();
        };
        images.damaged.extend(damaged.iter().map(|name| String::from_utf8_lossy(name).into_owned()));
        self.intent_log.current = Some(MirrorContent { is_built: false, ..held });
        // The undo logs may have copied the damage.
        self.intent_log.older.clear();
        Ok(self.save()?)
    }
}

/// Adds the files from the place of `pass` on. `false` after a stop, and `pass` then has the new place.
fn add_files(
    stored: &SourceCatalogs<'_>,
    (tree, held): (&DiskTree, MirrorContent),
    check: &ContentCheck<'_>,
    pass: &mut VerificationPass,
) -> Result<bool, MirrorError> {
    let gone = || MirrorError::Unfit(t!("checkpoint {} no longer exists", held.version.seq));
    for entry in stored.entries(held.version)?.ok_or_else(gone)? {
        let entry = entry?;
        if path_cmp(&entry.path, &pass.path).is_lt() {
            continue;
        }
        let from = if entry.path == pass.path { pass.offset } else { 0 };
        let path = entry.path.clone();
        let Some(content) = content_to_read(stored, (tree, held), entry)? else { continue };
        let Some(file) = tree.open_file(&path) else {
            check.add_differing(&path);
            continue;
        };
        if let Some(offset) = check.add(&path, file, &content.extents, from) {
            pass.path = path;
            pass.offset = offset;
            return Ok(false);
        }
    }
    Ok(true)
}

/// The entry that has the content of a name. `None` if that is no file, or is read under another name.
fn content_to_read(
    stored: &SourceCatalogs<'_>,
    (tree, held): (&DiskTree, MirrorContent),
    entry: Entry,
) -> Result<Option<Entry>, MirrorError> {
    match entry.meta.kind {
        EntryKind::File => return Ok(Some(entry)),
        EntryKind::HardLink => {}
        _ => return Ok(None),
    }
    let inode = |path: &[u8]| tree.status(path).map(|found| (found.dev, found.ino));
    if inode(&entry.path) == inode(&entry.link) {
        return Ok(None);
    }
    // It is a copy: the file system has no hard links, or somebody has replaced this name.
    let layers = stored.layers(held.version).unwrap_or_default();
    let catalog = stored.zone.catalogs(stored.opener).seek(layers).map_err(ZoneError::from)?;
    let first = catalog.get(&entry.link).map_err(ZoneError::from)?;
    Ok(first.filter(|first| first.meta.kind == EntryKind::File))
}
