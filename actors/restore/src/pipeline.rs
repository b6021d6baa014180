//! The one way from catalog entries to files. Restores, undos, rollbacks, mirrors and imports all use it, and a dry run
//! uses its first half.
//!
//! Stored entries cannot be written as they are. Each passes the [`Safeguards`] in the order of their fields, and then
//! the extractor writes it. The type has one constructor, and no safeguard is optional there: a caller says where the
//! files go, and cannot leave one out.

use std::path::PathBuf;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::restore::{
    PrivilegeFilter, RestoreError, RestoreProgress, RestoreReport, RestoreSettings, WantedEntry, restore,
};
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::{Entry, is_at_or_below};
use zoneward_zone::storage::copy_reader::SectorOpener;

use crate::safeguards::owners::Owners;
use crate::safeguards::private_parents::{Audience, ClosedParents};
use crate::safeguards::remote_files::AccessInheritance;
use crate::safeguards::torn::TornFiles;

pub(crate) type ChunkRequest = Result<WantedEntry, CatalogError>;

/// The parts of a stream of entries that lose their special rights, because another node or zone stored them.
pub(crate) struct ForeignParts {
    pub tops: Vec<Vec<u8>>,
    /// Reports name the entries below this path.
    pub name: Vec<u8>,
    pub filter: PrivilegeFilter,
}

impl ForeignParts {
    /// All of the stream, or none of it.
    pub fn all_if(is_foreign: bool, name: &[u8]) -> Self {
        Self {
            tops: Vec::from_iter(is_foreign.then(Vec::new)),
            name: name.to_vec(),
            filter: PrivilegeFilter::default(),
        }
    }

    /// Returns `false` if the entry must be skipped.
    fn pass(&mut self, entry: &mut Entry) -> bool {
        !self.tops.iter().any(|top| is_at_or_below(&entry.path, top)) || self.filter.pass(&self.name, entry)
    }
}

/// Reads the folders that were above the top of a stream. `None` if they are unknown, so that they count as closed.
pub(crate) type StoredParents<'a> = Box<dyn FnOnce() -> Option<Vec<ParentFolder>> + 'a>;

/// Where a stream of entries goes, compared with where it was backed up.
pub(crate) enum Placement<'a> {
    /// Below the folders that protected it then.
    BelowOwnParents,
    /// The user or a workload needs the exact modes, wherever it goes.
    AsStored,
    /// Its top becomes `top`, somewhere below the folder `around`.
    Elsewhere { top: PathBuf, around: PathBuf, stored_parents: StoredParents<'a> },
}

pub(crate) struct Safeguards<'a> {
    foreign: ForeignParts,
    /// The parts that came from another computer, and get the owner and the permissions of the destination.
    fetched: Vec<(Vec<u8>, AccessInheritance)>,
    owners: Owners<'a>,
    /// `None` if the stored modes apply as they are.
    closed_parents: Option<ClosedParents>,
    torn: TornFiles<'a>,
}

pub(crate) struct Destination<'a> {
    pub root: &'a ExtractRoot,
    /// The path of the stream's top below the root.
    pub top: &'a [u8],
    pub settings: RestoreSettings,
    /// Whether the caller has put an entry there already.
    pub has: &'a dyn Fn(&Entry) -> bool,
}

impl<'a> Safeguards<'a> {
    pub fn new(
        foreign: ForeignParts,
        fetched: Vec<(Vec<u8>, AccessInheritance)>,
        mut owners: Owners<'a>,
        placement: Placement<'_>,
        torn: TornFiles<'a>,
    ) -> Result<Self, CatalogError> {
        let mut closed_parents = None;
        if let Placement::Elsewhere { top, around, stored_parents } = placement {
            let mut outer = Audience::Nobody.unenforced_in(&around);
            // The stored folders are read only if the destination is open.
            if outer != Audience::Everybody
                && let Some(mut parents) = stored_parents()
            {
                for folder in &mut parents {
                    owners.pass_above(folder)?;
                }
                outer = Audience::behind(&parents).unenforced_in(&around);
            }
            closed_parents = Some(ClosedParents::new(top, outer));
        }
        Ok(Self { foreign, fetched, owners, closed_parents, torn })
    }

    /// For a folder that a program is to use. If its stored parents let one group in, it stays open to that group.
    pub fn for_live_use(mut self) -> Self {
        if let Some(closed) = &mut self.closed_parents {
            // Nobody else can give a folder to any group.
            closed.may_regroup = rustix::process::geteuid().is_root();
        }
        self
    }

    /// Gives a stored folder above the stream its owner on this system.
    pub fn pass_above(&mut self, folder: &mut ParentFolder) -> Result<(), CatalogError> {
        self.owners.pass_above(folder)
    }

    /// One entry as it is to be written. `None` if it is skipped.
    pub fn pass_one(&mut self, entry: Entry) -> Result<Option<Entry>, CatalogError> {
        let passed = self.pass(std::iter::once(Ok(WantedEntry::from(entry)))).next();
        Ok(passed.transpose()?.map(|wish| wish.entry))
    }

    /// The entries as they are to be written.
    pub fn pass(&mut self, wishes: impl Iterator<Item = ChunkRequest>) -> impl Iterator<Item = ChunkRequest> {
        let Self { foreign, fetched, owners, closed_parents, torn } = self;
        let mut pass_one = move |mut wish: WantedEntry| {
            if !foreign.pass(&mut wish.entry) {
                return Ok(None);
            }
            if let Some((_, access)) = fetched.iter_mut().find(|(top, _)| is_at_or_below(&wish.entry.path, top)) {
                access.apply(&mut wish.entry);
            }
            owners.pass(&mut wish.entry)?;
            if let Some(closed_parents) = closed_parents {
                closed_parents.pass(&mut wish);
            }
            Ok(Some(wish))
        };
        torn.added_to(wishes.filter_map(move |wish| wish.and_then(&mut pass_one).transpose()))
    }

    /// Adds what the safeguards have changed or found to a report.
    pub fn report(self, report: &mut RestoreReport) {
        report.limits.add(&self.foreign.filter.taken);
        report.owners.extend(self.owners.warnings());
        report.restricted += self.closed_parents.map_or(0, |closed_parents| closed_parents.restricted);
        self.torn.report(report);
    }

    pub fn restore(
        mut self,
        wishes: impl Iterator<Item = ChunkRequest>,
        to: Destination<'_>,
        opener: &SectorOpener,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, RestoreError> {
        let needed = self.pass(wishes).filter(|wish| !matches!(wish, Ok(wish) if (to.has)(&wish.entry)));
        let mut report = restore(needed, to.top, to.root, opener, &to.settings, progress)?;
        if let Some((beside, intact)) = self.torn.beside_top.take() {
            let settings = RestoreSettings { fresh: false, ..to.settings };
            report.add(&restore(std::iter::once(Ok(intact)), &beside, to.root, opener, &settings, progress)?);
        }
        self.report(&mut report);
        Ok(report)
    }
}
