//! A user's number on this system may differ from the one in the backup. This file decides which entries get their
//! owners and groups by name.
//!
//! By default that holds for the accounts of people. Numbers stay wherever this system's names do not define them: in
//! containers, on shared file systems, and beside a restored `/etc/passwd`.
//!
//! The stored names are in a sector, which is read only when an entry names somebody other than the restoring user.
//! Unreadable names are an error only with `--owners-by-name`.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;

use rustix::process::{getegid, geteuid};
use zoneward_base::message::Text;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::accounts::{OwnerMapping, Renumbering, SystemAccounts, has_access_list};
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::{Entry, is_at_or_below};
use zoneward_sources::live_path;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::accounts_of;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;
use zoneward_zone::util::paths::{absolute, is_within};

use crate::tree::below;
use crate::{HeldSource, sources_of};

const PASSWD: &[u8] = b"/etc/passwd";
/// The folders in which container engines keep the files of their containers.
const CONTAINER_STORES: [&[u8]; 9] = [
    b"/var/lib/docker",
    b"/var/lib/containerd",
    b"/var/lib/containers",
    b"/var/lib/lxc",
    b"/var/lib/lxd",
    b"/var/lib/incus",
    b"/var/lib/machines",
    b"/var/snap/docker",
    b"/var/snap/lxd",
];

/// The mapping for a whole restore. Restoring `/etc/passwd` also restores the meaning of the stored ids. `is_restored`
/// tells whether a source's file of that name is selected.
pub(crate) fn mapping_for(
    zone: &Zone,
    checkpoint: CheckpointId,
    asked: OwnerMapping,
    is_restored: impl Fn(&HeldSource, &[u8]) -> bool,
) -> OwnerMapping {
    if asked != OwnerMapping::Personal {
        return asked;
    }
    let opener = zone.opener();
    for held in sources_of(zone, checkpoint).iter().filter(|held| is_within(PASSWD, &held.path)) {
        let inside = below(PASSWD, &held.path);
        if !is_restored(held, &absolute(&held.name, inside)) {
            continue;
        }
        // A catalog that cannot be read restores nothing, and the restore reports that.
        let Ok(catalog) = zone.catalogs(&opener).seek(&held.layers) else { continue };
        if matches!(catalog.get(inside), Ok(Some(_))) {
            return OwnerMapping::Numeric;
        }
    }
    asked
}

/// Maps the owners in the entries of nested sources.
pub(crate) struct Owners<'a> {
    zone: &'a Zone,
    opener: &'a SectorOpener,
    mapping: OwnerMapping,
    is_in_place: bool,
    own_ids: (u32, u32),
    /// Each source with its path among the entries, and its names once they are read. The deepest comes first.
    sources: Vec<(Vec<u8>, &'a HeldSource, Option<Renumbering>)>,
    /// The paths among the entries whose content belongs to containers.
    containers: Vec<Vec<u8>>,
    /// The stored names, if the caller has them already.
    known_names: Option<SystemAccounts>,
    warnings: BTreeSet<Text>,
}

impl<'a> Owners<'a> {
    /// Each source comes with its path among the entries, and with the absolute stored path of the entry there.
    pub fn new(
        zone: &'a Zone,
        opener: &'a SectorOpener,
        mapping: OwnerMapping,
        is_in_place: bool,
        placed: impl Iterator<Item = (Vec<u8>, Vec<u8>, &'a HeldSource)>,
    ) -> Self {
        let mut sources = Vec::new();
        let mut containers = Vec::new();
        for (at, stored, held) in placed {
            for store in CONTAINER_STORES {
                let overlaps = is_within(store, &stored) || is_within(&stored, store);
                if overlaps && mapping == OwnerMapping::Personal {
                    containers.push(crate::tree::join(&at, below(store, &stored)));
                }
            }
            sources.push((at, held, None));
        }
        sources.sort_by_key(|(at, ..)| std::cmp::Reverse(at.len()));
        let own_ids = (geteuid().as_raw(), getegid().as_raw());
        Self {
            zone,
            opener,
            mapping,
            is_in_place,
            own_ids,
            sources,
            containers,
            known_names: None,
            warnings: BTreeSet::new(),
        }
    }

    /// Uses these stored names, and reads none from the targets.
    pub fn with_names(self, names: SystemAccounts) -> Self {
        Self { known_names: Some(names), ..self }
    }

    /// Fails if all names are asked for and cannot be read.
    pub fn pass(&mut self, entry: &mut Entry) -> Result<(), CatalogError> {
        let names_others = (entry.meta.uid, entry.meta.gid) != self.own_ids || has_access_list(entry);
        if names_others
            && !self.containers.iter().any(|store| is_at_or_below(&entry.path, store))
            && let Some(names) = self.names_at(&entry.path)?
        {
            names.pass(entry);
        }
        Ok(())
    }

    /// Like [`Self::pass`], for a folder above the outermost source.
    pub fn pass_above(&mut self, folder: &mut ParentFolder) -> Result<(), CatalogError> {
        if let Some(names) = self.names_at(b"")? {
            names.pass_folder(folder);
        }
        Ok(())
    }

    fn names_at(&mut self, path: &[u8]) -> Result<Option<&mut Renumbering>, CatalogError> {
        let Some((_, held, names)) = self.sources.iter_mut().find(|(at, ..)| is_at_or_below(path, at)) else {
            return Ok(None);
        };
        if names.is_none() {
            let state = self.zone.state();
            let source = show_path(&held.name);
            let stored = match &self.known_names {
                Some(names) => Ok(names.clone()),
                None => accounts_of(state, self.opener, &held.layers),
            };
            let stored = match stored {
                Ok(stored) => stored,
                Err(e) if self.mapping == OwnerMapping::All => return Err(e),
                Err(e) => {
                    self.warnings.insert(t!("cannot read the names of the file owners in {source}: {}", chain(&e)));
                    SystemAccounts::default()
                }
            };
            if self.mapping == OwnerMapping::All && stored.is_empty() {
                self.warnings
                    .insert(t!("this checkpoint has no owner names for {source}: its files keep their numeric IDs"));
            }
            let is_local_folder = held.path.starts_with(b"/");
            let mapping = match self.mapping {
                OwnerMapping::Personal if !is_local_folder => OwnerMapping::Numeric,
                mapping => mapping,
            };
            let place = if self.is_in_place { live_path(state, self.zone.node(), &held.path) } else { None };
            let present = place.and_then(|place| place.metadata().ok()).map(|meta| (meta.uid(), meta.gid()));
            *names = Some(Renumbering::new(stored, SystemAccounts::here(), mapping, present));
        }
        Ok(names.as_mut())
    }

    /// Warnings about the owners of the entries processed so far. Only root can change owners, so other users get them
    /// only if they ask for names.
    pub fn warnings(self) -> BTreeSet<Text> {
        if self.own_ids.0 != 0 && self.mapping != OwnerMapping::All {
            return BTreeSet::new();
        }
        let of_names = self.sources.into_iter().filter_map(|(.., names)| names).flat_map(Renumbering::warnings);
        self.warnings.into_iter().chain(of_names).collect()
    }
}
