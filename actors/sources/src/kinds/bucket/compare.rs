//! Compares a listing with the last backup. An object is unchanged if its size, ETag and time are. The time counts
//! because a change of metadata keeps the other two.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange};
use zoneward_sectors::scan::walk::FallbackEntry;
use zoneward_sectors::tree::entry::{Entry, Meta, path_cmp};

use super::listing::{BucketListing, ListingRow};
use super::members::meta_of;
use crate::survey::{CompareMode, SurveyBase};

pub(super) enum BucketStep {
    Known(Box<EntryChange>),
    Fetch(ListingRow, FallbackEntry),
    /// An unchanged object whose stored entry lacks its form.
    FetchHead(ListingRow, Box<Entry>),
}

pub(super) struct BucketComparison {
    rows: Box<dyn Iterator<Item = io::Result<ListingRow>> + Send>,
    base: SurveyBase,
    /// The next of each side, once it was read.
    row: Option<ListingRow>,
    old: Option<Entry>,
    pub counts: DiffCounts,
    pub relies_on: BTreeSet<u32>,
}

impl BucketComparison {
    pub fn new(listing: &BucketListing, base: SurveyBase) -> Self {
        Self {
            rows: Box::new(listing.rows()),
            base,
            row: None,
            old: None,
            counts: DiffCounts::default(),
            relies_on: BTreeSet::new(),
        }
    }

    pub fn is_whole(&self) -> bool {
        self.base.compare != CompareMode::Changes
    }

    fn step(&mut self) -> Result<Option<BucketStep>, CatalogError> {
        loop {
            self.row = self.row.take().map(Ok).or_else(|| self.rows.next()).transpose()?;
            self.old = self.old.take().map(Ok).or_else(|| self.base.entries.next()).transpose()?;
            let order = self
                .row
                .as_ref()
                .zip(self.old.as_ref())
                .map_or(Ordering::Equal, |(row, old)| path_cmp(&row.path, &old.path));
            let row = if order.is_le() { self.row.take() } else { None };
            let old = if order.is_ge() { self.old.take() } else { None };
            let step = match (row, old) {
                (None, None) => return Ok(None),
                (Some(row), old) => self.judge(row, old),
                (None, Some(old)) => {
                    self.counts.gone += 1;
                    (!self.is_whole()).then(|| BucketStep::Known(EntryChange::Gone(old.path).into()))
                }
            };
            if step.is_some() {
                return Ok(step);
            }
        }
    }

    fn judge(&mut self, row: ListingRow, old: Option<Entry>) -> Option<BucketStep> {
        let now = meta_of(row.object.as_ref(), row.is_folder);
        let is_whole = self.is_whole();
        let counts = &mut self.counts;
        *(if row.is_folder { &mut counts.dirs } else { &mut counts.files }) += 1;
        counts.bytes += now.size;
        let stamp = |meta: &Meta| (meta.kind, meta.size, meta.ino, meta.mtime);
        self.relies_on.extend(old.iter().flat_map(|old| old.extents.sectors()));
        match &old {
            None => counts.new += 1,
            Some(old) if stamp(&old.meta) != stamp(&now) => counts.changed += 1,
            Some(old)
                if self.base.compare == CompareMode::All
                    || old.extents.sectors().any(|n| self.base.gone.contains(&n)) =>
            {
                counts.again += 1
            }
            Some(stored) if self.base.completes_forms && stored.lacks_form() => {
                counts.again += 1;
                return old.map(|old| BucketStep::FetchHead(row, old.into()));
            }
            Some(_) if is_whole => return old.map(|old| BucketStep::Known(EntryChange::Keep(old).into())),
            Some(_) => return None,
        }
        counts.changed_bytes += now.size;
        counts.changed_data += now.size;
        let lost = (old.is_none() && !row.is_folder).then_some(now.size);
        let line = if is_whole { old.map(Arc::new) } else { None };
        Some(BucketStep::Fetch(row, FallbackEntry { lost, line }))
    }
}

impl Iterator for BucketComparison {
    type Item = Result<BucketStep, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}
