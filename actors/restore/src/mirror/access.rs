//! The owners and permissions of a mirror's files. As in a restore, owners are matched by name, and the folder stays
//! closed to those whom the original's parent folders keep out.
//!
//! The names and the parent folders are stored on the targets, which may be lost together with the live node. So the
//! mirror keeps the last ones that it has read.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_zone::catalogs::{above_of, accounts_of};
use zoneward_zone::home::mirrors::MirrorOrigin;
use zoneward_zone::util::log::dropped;

use super::compare::SourceCatalogs;
use super::{MirrorError, MirrorTrees, UpdateRequest};
use crate::pipeline::{ForeignParts, Placement, Safeguards};
use crate::safeguards::owners::{Owners, mapping_for};
use crate::safeguards::torn::TornFiles;
use crate::{HeldSource, OwnerMapping, sources_of};

/// All that the safeguards of one update depend on.
pub(super) struct MirrorAccess {
    held: HeldSource,
    folder: PathBuf,
    as_stored: bool,
    mapping: OwnerMapping,
    /// `None` if it has never been readable.
    origin: Option<MirrorOrigin>,
    /// The folders above the source, if they are known.
    parents: Option<Vec<ParentFolder>>,
    /// Changes whenever a stored owner may get another id on this node.
    pub owners_mark: u64,
}

impl MirrorTrees {
    pub(super) fn access(
        &self,
        stored: &SourceCatalogs<'_>,
        request: &UpdateRequest,
    ) -> Result<MirrorAccess, MirrorError> {
        let version = request.version;
        let gone = || MirrorError::Unfit(t!("checkpoint {} no longer exists", version.seq));
        let all = sources_of(stored.zone, version.checkpoint);
        let held = all.into_iter().find(|held| held.source == self.source).ok_or_else(gone)?;
        let mut origin = self.records.origin()?;
        if origin.as_ref().is_none_or(|origin| origin.layer != version.layer) {
            match read_origin(stored, &held.layers, version.layer) {
                Ok(read) => {
                    self.records.set_origin(&read)?;
                    origin = Some(read);
                }
                Err(e) => dropped::<(), _>("read the owners and the parent folders of a mirror's source", Err(e)),
            }
        }
        let parents = match (&origin, self.intent_log.current) {
            (Some(origin), _) => Some(origin.parents.clone()),
            // The folder stays as open as it has been. Closing it in a takeover could lock its program out.
            (None, Some(_)) => {
                let top = self.followed()?.current()?.top()?;
                Some(vec![ParentFolder { mode: top.mode, uid: top.uid, gid: top.gid }])
            }
            (None, None) => None,
        };
        let is_mirrored = |other: &HeldSource, _: &[u8]| other.source == self.source;
        let mapping = mapping_for(stored.zone, version.checkpoint, request.owners, is_mirrored);
        let owners_mark = owners_mark(mapping, origin.as_ref());
        let folder = self.path().to_owned();
        Ok(MirrorAccess { held, folder, as_stored: request.as_stored, mapping, origin, parents, owners_mark })
    }
}

fn read_origin(stored: &SourceCatalogs<'_>, layers: &[LayerId], layer: LayerId) -> Result<MirrorOrigin, CatalogError> {
    let state = stored.zone.state();
    let accounts = accounts_of(state, stored.opener, layers)?;
    Ok(MirrorOrigin { layer, accounts, parents: above_of(state, stored.opener, layers)? })
}

impl MirrorAccess {
    /// A mirror is compared with its catalog at each update, so it gets no intact versions beside torn files.
    pub fn safeguards<'s>(&'s self, stored: &SourceCatalogs<'s>) -> Result<Safeguards<'s>, CatalogError> {
        let placed = std::iter::once((Vec::new(), self.held.path.clone(), &self.held));
        let mut owners = Owners::new(stored.zone, stored.opener, self.mapping, false, placed);
        if let Some(origin) = &self.origin {
            owners = owners.with_names(origin.accounts.clone());
        }
        let stored_parents = || self.parents.clone();
        let around = self.folder.parent().unwrap_or(&self.folder).to_owned();
        let placement = if self.as_stored {
            Placement::AsStored
        } else {
            Placement::Elsewhere { top: self.folder.clone(), around, stored_parents: Box::new(stored_parents) }
        };
        let foreign = ForeignParts::all_if(!self.as_stored, b"");
        Ok(Safeguards::new(foreign, Vec::new(), owners, placement, TornFiles::only_named(b""))?.for_live_use())
    }
}

fn owners_mark(mapping: OwnerMapping, origin: Option<&MirrorOrigin>) -> u64 {
    let here = SystemAccounts::here();
    let mut hasher = DefaultHasher::new();
    (mapping as u8).hash(&mut hasher);
    for accounts in origin.map(|origin| &origin.accounts).into_iter().chain([&here]) {
        (&accounts.users, &accounts.groups).hash(&mut hasher);
    }
    hasher.finish()
}
