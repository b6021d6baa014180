//! The one way from catalog entries to files. Restores, undos, rollbacks, mirrors and imports all use it, and a dry run
//! uses its first half.
//!
//! Stored entries cannot be written as they are. Each passes the [`Safeguards`] in the order of their fields, and then
//! the extractor writes it. The type has no default, so a new safeguard does not compile until each caller has decided
//! on it.

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::restore::{
    PrivilegeFilter, RestoreError, RestoreProgress, RestoreReport, RestoreSettings, WantedEntry, restore,
};
use zoneward_sectors::tree::entry::{Entry, is_at_or_below};
use zoneward_zone::storage::copy_reader::SectorOpener;

use crate::safeguards::owners::Owners;
use crate::safeguards::private_parents::ClosedParents;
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

pub(crate) struct Safeguards<'a> {
    pub foreign: ForeignParts,
    /// The parts that came from another computer, and get the owner and the permissions of the destination.
    pub fetched: Vec<(Vec<u8>, AccessInheritance)>,
    /// `None` keeps the stored numbers of users and groups.
    pub owners: Option<Owners<'a>>,
    /// `None` if the stored modes apply as they are.
    pub closed_parents: Option<ClosedParents>,
    pub torn: TornFiles<'a>,
}

pub(crate) struct Destination<'a> {
    pub root: &'a ExtractRoot,
    /// The path of the stream's top below the root.
    pub top: &'a [u8],
    pub settings: RestoreSettings,
    /// Whether the caller has put an entry there already.
    pub has: &'a dyn Fn(&Entry) -> bool,
}

impl Safeguards<'_> {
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
            if let Some(owners) = owners {
                owners.pass(&mut wish.entry)?;
            }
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
        report.owners.extend(self.owners.into_iter().flat_map(Owners::warnings));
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
