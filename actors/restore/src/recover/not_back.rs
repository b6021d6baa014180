//! The list of what is not back yet, after the loss of one device or of all (decision 0330).
//!
//! It follows from the state and the records of devices, so each device shows the same one. A row ends when its thing is
//! seen to be back, by whatever command, or when a person gives it up.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Serialize;
use zoneward_consensus::model::{Source, Standing, State};
use zoneward_consensus::workloads::Workload;
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_sources::sanity::noted_back;
use zoneward_sources::{Here, allowed};
use zoneward_zone::device_records::{DeviceRecords, Item, Loss, Settings};
use zoneward_zone::errors::ZoneError;

/// The kind of a row. They come back in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    People,
    Folder,
    /// The leave to read a source, and to run its commands.
    Consent,
    Database,
    Project,
    Machine,
    StoreDisk,
    Bucket,
    /// The settings of a live folder that has mirrors.
    Program,
    Mirror,
    /// Consent that the lost device had not given either.
    NewConsent,
    /// A machine that ran without libvirt.
    QemuMachine,
    Disk,
    Stream,
    /// A source whose live folder is lost, and that has a mirror.
    Takeover,
    Device,
    Target,
}

impl Part {
    pub const ALL: [Self; 17] = {
        use Part::*;
        [
            People,
            Folder,
            Consent,
            Database,
            Project,
            Machine,
            StoreDisk,
            Bucket,
            Program,
            Mirror,
            NewConsent,
            QemuMachine,
            Disk,
            Stream,
            Takeover,
            Device,
            Target,
        ]
    };

    /// Whether `recover --rest` brings it back. The others need a choice of a person.
    pub fn comes_with_the_rest(self) -> bool {
        self < Self::NewConsent
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub part: Part,
    /// The name of a source, a device or a target, or the path of a folder.
    pub name: Vec<u8>,
    /// The device that brings it back. `None`: any.
    pub device: Option<NodeId>,
    pub item: Item,
    /// The device that it was lost with.
    pub lost: NodeId,
}

/// The losses of a zone that a new `node` takes over. Without `replaces`, it is the heir of each device whose sources
/// all come to it.
pub(super) fn after_recovery(
    (state, records): (&State, &DeviceRecords),
    (node, replaces): (NodeId, Option<NodeId>),
    at_hand: &BTreeSet<TargetId>,
) -> BTreeMap<NodeId, Loss> {
    let devices = state.nodes.values().filter(|n| n.standing != Standing::Witness && n.wipe.is_none());
    let loss_of = |id| match records.loss(id).filter(|_| !state.nodes.contains_key(&id)) {
        Some(earlier) => Loss { revision: state.revision, ..earlier.clone() },
        None => Loss::of(state, id),
    };
    let mut all = BTreeMap::from_iter(devices.clone().map(|n| n.id).chain(replaces).map(|id| (id, loss_of(id))));
    let comes = |id: &SourceId| state.sources.get(id).is_some_and(|s| !state.sources.values().any(|o| s.clashes(o)));
    for (id, loss) in &mut all {
        let is_replaced = replaces.map_or(!loss.sources.is_empty() && loss.sources.iter().all(comes), |old| old == *id);
        loss.heir = is_replaced.then_some(node);
        loss.is_awaited = state.nodes.get(id).is_some_and(|n| n.standing != Standing::Standby);
    }
    let heirs = all.iter().filter(|(_, loss)| loss.heir.is_some()).map(|(id, _)| *id).next();
    let first = heirs.or(devices.min_by_key(|n| n.joined_ms).map(|n| n.id));
    if let Some(loss) = first.and_then(|id| all.get_mut(&id)) {
        // It also stands for what belongs to no device.
        loss.heir = Some(node);
        loss.sources.extend(state.sources.values().filter(|s| s.nodes.is_empty()).map(|s| s.id));
        let is_burnt = |t: &&zoneward_consensus::model::Target| !at_hand.contains(&t.id) && !t.is_swapped();
        loss.targets = state.targets.values().filter(is_burnt).map(|t| t.id).collect();
    }
    // The recovery itself brings the folders back, and is unfinished until it has.
    let folders = state.sources.values().filter(|s| state.is_folder(s)).map(|s| s.id);
    for loss in all.values_mut().filter(|loss| loss.heir.is_some()) {
        loss.settled.extend(folders.clone().filter(|id| loss.sources.contains(id)).map(Item::Content));
    }
    all
}

/// Remembers the part of a device that is about to leave the zone, or to hand its sources over. One that still answers is
/// retired on purpose, and is missed only for its sources.
pub fn note_loss(here: Here<'_>, device: NodeId, answers: bool) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(here.home, |all| {
        let has_people = all.settings(device, &owner_of(here.state)).is_some_and(|settings| settings.has_people);
        let (loss, mut now) = (all.loss_mut(device), Loss::of(here.state, device));
        now.is_awaited = !answers && (has_people || !now.mirrors.is_empty() || !now.disks.is_empty());
        // A run that was cut may have taken some of it from the state.
        now.sources.extend(&loss.sources);
        now.mirrors.extend(loss.mirrors.clone());
        now.disks.extend(loss.disks.clone());
        if loss.heir.is_none() && (loss.revision == 0 || here.state.nodes.contains_key(&device)) {
            loss.merge(now);
        }
    })?)
}

/// Notes the device that has taken the place of a lost one.
pub fn note_heir(home: &Path, lost: NodeId, heir: NodeId) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(home, |all| _ = all.loss_mut(lost).heir.get_or_insert(heir))?)
}

fn owner_of(state: &State) -> [u8; 32] {
    state.zone.as_ref().and_then(|zone| zone.owner_signer()).unwrap_or_default()
}

/// Notes that a person has brought the content of a source back.
pub fn note_content(home: &Path, source: SourceId) -> Result<(), ZoneError> {
    let item = Item::Content(source);
    let waits = |loss: &Loss| loss.sources.contains(&source) && !loss.settled.contains(&item);
    if DeviceRecords::read(home).losses().any(|(_, loss)| waits(loss)) {
        DeviceRecords::edit(home, |all| all.settle(&item, |_, loss| waits(loss)))?;
    }
    Ok(())
}

/// The devices that have left the zone and have no heir, with their names.
pub fn lost_devices(state: &State, records: &DeviceRecords) -> BTreeMap<NodeId, String> {
    let recorded = records.losses().filter(|(_, loss)| loss.heir.is_none() && !loss.name.is_empty());
    let mut all = BTreeMap::from_iter(recorded.map(|(id, loss)| (id, loss.name.clone())));
    all.extend(state.devices().into_iter().map(|id| (id, state.label(id))));
    all.retain(|id, _| !state.nodes.contains_key(id));
    all
}

/// The device of the zone that stands in for a lost one now. An heir may have been lost in turn.
fn heir_of<'a>(state: &State, records: &'a DeviceRecords, mut loss: &'a Loss) -> Option<NodeId> {
    for _ in 0..records.0.len() {
        match loss.heir? {
            heir if state.nodes.contains_key(&heir) => return Some(heir),
            heir => loss = records.loss(heir)?,
        }
    }
    None
}

fn part_of(state: &State, source: &Source) -> Option<Part> {
    Some(match source.workload() {
        None if state.is_in_store(source) => Part::Bucket,
        // It lies elsewhere, and was not lost with a device.
        None if !state.is_folder(source) => return None,
        Some(Workload::Remote(_)) => return None,
        None => Part::Folder,
        Some(Workload::Docker) => Part::Project,
        Some(Workload::Database(_)) => Part::Database,
        Some(Workload::Vm) if source.reading.from.as_ref().is_some_and(|from| from.starts_with('/')) => {
            Part::QemuMachine
        }
        Some(Workload::Vm) => Part::Machine,
        Some(Workload::Disk) => Part::Disk,
        Some(Workload::Stream) => Part::Stream,
    })
}

/// One lost device that has an heir.
struct Inheritance<'a> {
    state: &'a State,
    lost: NodeId,
    loss: &'a Loss,
    settings: Option<Settings>,
    heir: NodeId,
}

impl<'a> Inheritance<'a> {
    fn all(state: &'a State, records: &'a DeviceRecords) -> impl Iterator<Item = Self> {
        let owner = owner_of(state);
        records.losses().filter_map(move |(lost, loss)| {
            Some(Self {
                state,
                lost,
                loss,
                heir: heir_of(state, records, loss)?,
                settings: records.settings(lost, &owner),
            })
        })
    }

    fn sources(&self) -> impl Iterator<Item = &'a Source> {
        self.loss.sources.iter().filter_map(|id| self.state.sources.get(id)).filter(|s| s.is_on(self.heir))
    }

    /// Whether the lost device had allowed a source as it is now. Without its word, a backup of it must exist.
    fn was_allowed(&self, source: &Source) -> bool {
        match &self.settings {
            Some(settings) => settings.permits.contains(&allowed::permit(self.state, self.heir, source)),
            None => self.state.newest_version(source.id).is_some(),
        }
    }

    /// The items that the state shows to be back.
    fn returns(&self) -> Vec<Item> {
        let Self { state, loss, heir, .. } = *self;
        let is_read = |s: &&Source| s.grounds.contains_key(&heir) || (s.nodes.is_empty() && !s.grounds.is_empty());
        let read = self.sources().filter(is_read).flat_map(|s| [Item::Content(s.id), Item::Consent(s.id)]);
        let has_folder = |id: &&SourceId| {
            state.sources.get(*id).is_some_and(|s| s.mirror_on(heir).is_some() && !self.has_settings(**id))
        };
        let disks = Vec::from_iter(state.store_folders(heir));
        let has_disk = |path: &&String| disks.len() >= loss.disks.len() || disks.contains(&path.as_str());
        let has_head = |id: &&TargetId| state.targets.get(*id).is_some_and(|t| t.pointer.is_some());
        read.chain(loss.mirrors.keys().filter(has_folder).map(|id| Item::Mirror(*id)))
            .chain(loss.disks.keys().filter(has_disk).map(|path| Item::Disk(path.clone())))
            .chain(loss.targets.iter().filter(has_head).map(|id| Item::Target(*id)))
            .collect()
    }

    fn has_settings(&self, mirrored: SourceId) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.mirrors.contains(&mirrored))
    }

    fn rows(&self, all: &mut Vec<Row>) {
        let Self { state, lost, loss, heir, .. } = *self;
        let mut add = |part, name: &[u8], device, item| {
            let is_open = !loss.settled.contains(&item);
            all.extend(is_open.then(|| Row { part, name: name.to_vec(), device, item, lost }));
            is_open
        };
        if self.settings.as_ref().is_some_and(|settings| settings.has_people) {
            add(Part::People, loss.name.as_bytes(), Some(heir), Item::People);
        }
        for source in self.sources() {
            let name = state.full_name(source);
            // Each device has its own consent to a shared source.
            let has_consent = loss.settled.contains(&Item::Consent(source.id)) || !state.can_read(heir, source);
            if !has_consent && !self.was_allowed(source) && !state.is_in_store(source) {
                add(Part::NewConsent, &name, Some(heir), Item::Consent(source.id));
            }
            // Another device still reads a shared source, so its content was not lost.
            let is_elsewhere = source.nodes.iter().any(|id| *id != heir && state.nodes.contains_key(id));
            let part = part_of(state, source).filter(|_| state.newest_version(source.id).is_some() && !is_elsewhere);
            let device = (part != Some(Part::Bucket)).then_some(heir);
            let waits = part.filter(|part| add(*part, &name, device, Item::Content(source.id)));
            if !has_consent && self.was_allowed(source) && !waits.is_some_and(Part::comes_with_the_rest) {
                add(Part::Consent, &name, Some(heir), Item::Consent(source.id));
            }
        }
        for (id, folder) in &loss.mirrors {
            match state.sources.get(id).map(|source| source.is_live_on(heir)) {
                Some(true) if folder.was_live && (self.settings.is_none() || self.has_settings(*id)) => {
                    add(Part::Program, &folder.path, Some(heir), Item::Mirror(*id));
                }
                Some(false) => _ = add(Part::Mirror, &folder.path, Some(heir), Item::Mirror(*id)),
                _ => {}
            }
        }
        for path in loss.disks.keys().filter(|_| state.bucket_store().is_some()) {
            add(Part::StoreDisk, path.as_bytes(), Some(heir), Item::Disk(path.clone()));
        }
        for target in loss.targets.iter().filter_map(|id| state.targets.get(id)) {
            add(Part::Target, target.name.as_bytes(), None, Item::Target(target.id));
        }
    }
}

/// Settles what this device sees to be back.
fn see_returns(here: Here<'_>, records: &mut DeviceRecords) {
    let mut seen = Vec::new();
    for it in Inheritance::all(here.state, records) {
        let mut items = it.returns();
        let is_open =
            |id: &SourceId| [Item::Content(*id), Item::Consent(*id)].iter().any(|i| !it.loss.settled.contains(i));
        if it.heir == here.node && it.loss.sources.iter().any(is_open) {
            // A list that cannot be read allows nothing, and its rows stay.
            let allowed = allowed::in_force(here).unwrap_or_default().into_iter().map(|source| source.id);
            items.extend(allowed.filter(|id| it.loss.sources.contains(id)).map(Item::Consent));
            items.extend(noted_back(here.home).intersection(&it.loss.sources).map(|id| Item::Content(*id)));
        }
        seen.push((it.lost, items));
    }
    seen.into_iter().for_each(|(lost, items)| records.loss_mut(lost).settled.extend(items));
}

/// Records that for the other devices, and for good.
pub fn note_returns(here: Here<'_>) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(here.home, |all| see_returns(here, all))?)
}

/// Whether the lost device of a row had allowed its source as it is now.
pub fn was_allowed(state: &State, records: &DeviceRecords, row: &Row, source: &Source) -> bool {
    Inheritance::all(state, records).any(|it| it.lost == row.lost && it.was_allowed(source))
}

/// The list, in the order in which things come back. A target that `answers` is on it no longer.
pub fn rows(here: Here<'_>, answers: impl Fn(TargetId) -> bool) -> Vec<Row> {
    let mut records = DeviceRecords::read(here.home);
    see_returns(here, &mut records);
    let mut all = rows_of(here.state, &records);
    all.retain(|row| !matches!(row.item, Item::Target(id) if answers(id)));
    let Here { state, node, home } = here;
    // A folder may also come by `source set --node`, or from a release that keeps no records.
    let has_come = |s: &&Source| s.nodes == [node] && !s.grounds.is_empty() && !s.grounds.contains_key(&node);
    for source in state.sources.values().filter(has_come).filter(|s| state.is_folder(s) && s.mirrors.is_empty()) {
        let item = Item::Content(source.id);
        let is_known =
            records.losses().any(|(_, loss)| loss.sources.contains(&source.id) || loss.settled.contains(&item));
        if !is_known && state.newest_version(source.id).is_some() && !noted_back(home).contains(&source.id) {
            all.push(Row { part: Part::Folder, name: state.full_name(source), device: Some(node), item, lost: node });
        }
    }
    all.sort();
    all
}

fn rows_of(state: &State, records: &DeviceRecords) -> Vec<Row> {
    let mut all = Vec::new();
    Inheritance::all(state, records).for_each(|it| it.rows(&mut all));
    let none = Loss::default();
    let faulty = state.nodes.values().filter(|n| n.standing == Standing::Faulty).map(|n| (n.id, n.name.clone()));
    for (lost, name) in lost_devices(state, records).into_iter().chain(faulty) {
        let loss = records.loss(lost).unwrap_or(&none);
        let mut is_awaited = loss.is_awaited;
        for source in state.sources.values().filter(|source| source.nodes == [lost]) {
            let item = Item::Content(source.id);
            match source.mirrors.folders.iter().find(|(id, _)| source.mirror_on(**id).is_some()) {
                Some(_) if loss.settled.contains(&item) => {}
                Some((id, at)) => {
                    all.push(Row { part: Part::Takeover, name: at.path.clone(), device: Some(*id), item, lost })
                }
                None => is_awaited = true,
            }
        }
        if is_awaited && loss.heir.is_none() && !loss.settled.contains(&Item::Device) {
            all.push(Row { part: Part::Device, name: name.into_bytes(), device: None, item: Item::Device, lost });
        }
    }
    all.sort();
    // After a second loss, two devices may have left the same thing.
    all.dedup_by(|a, b| (a.part, &a.name, a.device) == (b.part, &b.name, b.device));
    all
}
