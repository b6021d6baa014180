//! A lost node's *successor*, the node that replaces it, inherits its sources, consent, mirrors, store disks, users and
//! targets. This file turns each of them into a row of the list, or finds in the state that it is restored.
//!
//! The kind of a row decides whether `recover --rest` may write and run things without the user's decision. The record
//! of a loss is not signed, so a row gets such a kind only from signed settings, or from what the successor already
//! has.

use zoneward_model::records::{Source, State};
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_sources::consent::allowed;
use zoneward_zone::device_records::{DeviceLoss, DeviceRecords, DeviceSettings, LostFolder, LostItem};

use super::signed::SignedSettings;
use super::{PendingItem, PendingItemKind};

/// Whether a source may still have the corrupted files restored at `back_ms`. Ransomware damage in recovery points
/// raises no alarm until the next backup.
fn is_still_corrupted(state: &State, source: SourceId, back_ms: u64) -> bool {
    let mut is_answered = false;
    for alarm in state.alarm_records().filter(|alarm| alarm.source == source && alarm.is_of_corruption()) {
        match (alarm.answer, alarm.good) {
            (Some(answer), _) => is_answered |= answer.at_ms >= back_ms,
            // Later corruption has nothing to do with the loss.
            (None, Some(good)) if good.at_ms >= back_ms => {}
            (None, _) => return true,
        }
    }
    if is_answered {
        return false;
    }
    let Some((_, newest)) = state.readings_back(source).next() else { return false };
    newest.as_of_ms < back_ms
}

/// The node that now replaces a lost one. A successor may have been lost in turn.
pub(super) fn successor_of<'a>(state: &State, records: &'a DeviceRecords, mut loss: &'a DeviceLoss) -> Option<NodeId> {
    for _ in 0..records.0.len() {
        match loss.heir.or(loss.incoming_heir)? {
            heir if state.nodes.contains_key(&heir) => return Some(heir),
            heir => loss = records.loss(heir)?,
        }
    }
    None
}

/// The kind of row for a source's content. `None` if the content was not on the lost node.
fn part_of(state: &State, source: &Source) -> Option<PendingItemKind> {
    Some(match source.workload() {
        None if state.is_in_store(source) => PendingItemKind::Bucket,
        None if !state.is_folder(source) => return None,
        Some(Workload::Remote(_)) => return None,
        None => PendingItemKind::Folder,
        Some(Workload::Docker) => PendingItemKind::Project,
        Some(Workload::Database(_)) => PendingItemKind::Database,
        Some(Workload::Vm) if source.reading.from.as_ref().is_some_and(|from| from.starts_with('/')) => {
            PendingItemKind::QemuMachine
        }
        Some(Workload::Vm) => PendingItemKind::Machine,
        Some(Workload::Disk) => PendingItemKind::Disk,
        Some(Workload::Stream) => PendingItemKind::Stream,
    })
}

/// One lost node that has a successor.
pub(super) struct Inheritance<'a> {
    state: &'a State,
    pub lost: NodeId,
    pub loss: &'a DeviceLoss,
    /// The settings that the lost node has signed.
    settings: Option<&'a DeviceSettings>,
    pub heir: NodeId,
}

/// All lost nodes that have a successor, and what each node has signed.
pub(super) struct LostNodes<'a> {
    pub all: Vec<Inheritance<'a>>,
    signed: &'a SignedSettings,
}

impl<'a> LostNodes<'a> {
    pub fn of(state: &'a State, records: &'a DeviceRecords, signed: &'a SignedSettings) -> Self {
        let mut all = Vec::new();
        for (lost, loss) in records.losses() {
            if let Some(heir) = successor_of(state, records, loss) {
                all.push(Inheritance { state, lost, loss, heir, settings: signed.of_lost(state, lost) });
            }
        }
        Self { all, signed }
    }

    /// Whether a lost node had allowed a source as it is now, and its successor has not decided since. After a second
    /// loss, the first node's consent still counts.
    pub fn was_allowed(&self, heir: NodeId, source: &Source) -> bool {
        for inheritance in &self.all {
            let loss = inheritance.loss;
            let is_inherited = inheritance.heir == heir && loss.sources.contains(&source.id);
            let is_decided = loss.settled.contains(&LostItem::Consent(source.id));
            if is_inherited && !is_decided && inheritance.has_signed(&allowed::permit(inheritance.state, heir, source))
            {
                return true;
            }
        }
        false
    }
}

impl<'a> Inheritance<'a> {
    /// The lost node's sources that are now on the successor. An import is skipped: it has no location to be restored
    /// to, and only its own command reads it.
    fn sources(&self) -> impl Iterator<Item = &'a Source> {
        let all = self.loss.sources.iter().filter_map(|id| self.state.sources.get(id));
        all.filter(|source| source.is_on(self.heir) && source.taken_ms.is_none())
    }

    fn has_signed(&self, permit: &Digest) -> bool {
        self.settings.is_some_and(|settings| settings.permits.contains(permit))
    }

    /// The items that the state shows as restored.
    pub fn returned_items(&self) -> Vec<LostItem> {
        let Self { state, loss, heir, .. } = *self;
        let mut items = Vec::new();
        for source in self.sources() {
            let was_read_by_successor = source.grounds.contains_key(&heir);
            let is_shared_and_was_read = source.nodes.is_empty() && !source.grounds.is_empty();
            if was_read_by_successor || is_shared_and_was_read {
                items.push(LostItem::Content(source.id));
                items.push(LostItem::Consent(source.id));
            }
        }
        for id in loss.mirrors.keys() {
            let has_mirror = state.sources.get(id).is_some_and(|source| source.mirror_on(heir).is_some());
            if has_mirror && !self.has_settings(*id) {
                items.push(LostItem::Mirror(*id));
            }
        }
        let disks = Vec::from_iter(state.store_folders(heir));
        let has_enough_disks = disks.len() >= loss.disks.len();
        for path in loss.disks.keys() {
            if has_enough_disks || disks.contains(&path.as_str()) {
                items.push(LostItem::Disk(path.clone()));
            }
        }
        for id in &loss.targets {
            let has_head = state.targets.get(id).is_some_and(|target| target.pointer.is_some());
            if has_head {
                items.push(LostItem::Target(*id));
            }
        }
        items
    }

    fn has_settings(&self, mirrored: SourceId) -> bool {
        self.settings.is_some_and(|settings| settings.mirrors.contains(&mirrored))
    }

    /// Adds a row, unless its item is settled. Returns whether it did.
    fn add(&self, all: &mut Vec<PendingItem>, part: PendingItemKind, name: &[u8], item: LostItem) -> bool {
        let is_open = !self.loss.settled.contains(&item);
        let device =
            if matches!(part, PendingItemKind::Bucket | PendingItemKind::Target) { None } else { Some(self.heir) };
        if is_open {
            all.push(PendingItem { part, name: name.to_vec(), device, item, lost: self.lost });
        }
        is_open
    }

    pub fn add_rows(&self, estate: &LostNodes<'_>, all: &mut Vec<PendingItem>) {
        let Self { state, loss, .. } = *self;
        if self.settings.is_some_and(|settings| settings.has_people) {
            self.add(all, PendingItemKind::People, loss.name.as_bytes(), LostItem::People);
        }
        for source in self.sources() {
            self.add_rows_of_source(estate, source, all);
        }
        for (id, folder) in &loss.mirrors {
            if let Some(part) = self.part_of_mirror(estate, *id, folder) {
                self.add(all, part, &folder.path, LostItem::Mirror(*id));
            }
        }
        if state.bucket_store().is_some() {
            for path in loss.disks.keys() {
                let part = if self.has_signed(&allowed::disk_permit(path)) {
                    PendingItemKind::StoreDisk
                } else {
                    PendingItemKind::UnsignedStoreDisk
                };
                self.add(all, part, path.as_bytes(), LostItem::Disk(path.clone()));
            }
        }
        for target in loss.targets.iter().filter_map(|id| state.targets.get(id)) {
            self.add(all, PendingItemKind::Target, target.name.as_bytes(), LostItem::Target(target.id));
        }
    }

    /// The kind of row for the lost node's folder of a mirrored source. `None` if nothing needs to be restored.
    fn part_of_mirror(&self, estate: &LostNodes<'_>, id: SourceId, folder: &LostFolder) -> Option<PendingItemKind> {
        let source = self.state.sources.get(&id)?;
        if source.is_live_on(self.heir) {
            // Release 0.3 left no record. Its row only says so, and must not reset the successor's settings.
            let is_unrecorded =
                !estate.signed.0.contains_key(&self.lost) && !source.mirrors.folders.contains_key(&self.heir);
            let may_have_had_program = self.has_settings(id) || is_unrecorded;
            return if folder.was_live && may_have_had_program { Some(PendingItemKind::Program) } else { None };
        }
        let successor_has_mirror = source.mirror_on(self.heir).is_some();
        if successor_has_mirror || self.has_signed(&allowed::mirror_permit(id, &folder.path)) {
            Some(PendingItemKind::Mirror)
        } else if source.has_images() {
            // The lost node had the original disks, and no folder.
            None
        } else {
            Some(PendingItemKind::UnsignedMirror)
        }
    }

    fn add_rows_of_source(&self, estate: &LostNodes<'_>, source: &Source, all: &mut Vec<PendingItem>) {
        let Self { state, heir, .. } = *self;
        let name = state.full_name(source);
        let was_allowed = estate.was_allowed(heir, source);
        let is_allowed = was_allowed || estate.signed.permits(heir, &allowed::permit(state, heir, source));
        // Another node still reads a shared source, so its content was not lost.
        let is_elsewhere = source.nodes.iter().any(|id| *id != heir && state.nodes.contains_key(id));
        if let Some(mut part) = part_of(state, source)
            && state.newest_version_or_part(source.id).is_some()
            && !is_elsewhere
        {
            let needs_consent = part.comes_with_the_rest() && part != PendingItemKind::Bucket;
            if needs_consent && !is_allowed {
                part = PendingItemKind::UnsignedSource;
            }
            let brings_consent = part.comes_with_the_rest() || part == PendingItemKind::UnsignedSource;
            let is_listed = self.add(all, part, &name, LostItem::Content(source.id));
            if is_listed && brings_consent {
                return;
            }
        }
        if let Some(back_ms) = self.loss.ruined_ms.get(&source.id)
            && is_still_corrupted(state, source.id, *back_ms)
        {
            self.add(all, PendingItemKind::Ruined, &name, LostItem::Ruin(source.id));
        }
        // Each node has its own consent to a shared source.
        if !state.can_read(heir, source) {
            return;
        }
        if was_allowed {
            self.add(all, PendingItemKind::Consent, &name, LostItem::Consent(source.id));
        } else if !is_allowed && !state.is_in_store(source) {
            self.add(all, PendingItemKind::NewConsent, &name, LostItem::Consent(source.id));
        }
    }
}
