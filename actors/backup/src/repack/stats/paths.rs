//! The space below a path: of each child, and of the large files further down. All kept versions count, also those of
//! deleted files and those in compacted journals.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use serde::{Deserialize, Serialize};
use zoneward_model::records::path_text;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::{absolute, is_within};

use super::{KeptCatalogs, OUTSIDE, SpaceUse, StatsQuery, runs_on, staying};
use crate::journal::saves::ROOT_NAME;

/// The children that an answer lists, and the files further down.
const CHILDREN_MAX: usize = 50;
const FILES_MAX: usize = 10;
/// A file further down is measured by itself from this size on. That bounds the names in memory.
const LARGE_FILE_LEN: u64 = 1 << 20;
/// The owner for the path itself.
const TOP: u32 = 1;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NamedSpace {
    #[serde(with = "path_text")]
    pub name: Vec<u8>,
    pub is_folder: bool,
    /// The newest backup of its source does not have it.
    pub is_deleted: bool,
    pub space: SpaceUse,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PathSpace {
    /// `None` if no readable catalog has the path.
    pub total: Option<NamedSpace>,
    /// The largest first.
    pub children: Vec<NamedSpace>,
    pub more_children: usize,
    /// The largest files in the children that are folders.
    pub files: Vec<NamedSpace>,
}

/// The names that own bytes. An owner is a position in `named`.
struct NameOwners {
    top: Vec<u8>,
    named: Vec<NamedSpace>,
    /// For each owner, the child of `top` that holds it.
    child_of: Vec<u32>,
    by_name: HashMap<Vec<u8>, u32>,
    /// The owners that the newest backup of a source has.
    present: HashSet<(u32, SourceId)>,
    is_found: bool,
}

impl NameOwners {
    fn new(top: &[u8]) -> Self {
        Self {
            top: top.to_vec(),
            named: vec![NamedSpace::default(), NamedSpace { name: top.to_vec(), ..NamedSpace::default() }],
            child_of: vec![OUTSIDE, TOP],
            by_name: [(top.to_vec(), TOP)].into(),
            present: HashSet::new(),
            is_found: false,
        }
    }

    fn owner(&mut self, name: &[u8], child: Option<u32>) -> u32 {
        if let Some(owner) = self.by_name.get(name) {
            return *owner;
        }
        let owner = self.named.len() as u32;
        self.named.push(NamedSpace { name: name.to_vec(), ..NamedSpace::default() });
        self.child_of.push(child.unwrap_or(owner));
        self.by_name.insert(name.to_vec(), owner);
        owner
    }

    /// The owner for the child of `top` that holds a name of this source.
    fn child(&mut self, source_name: &[u8], name: &[u8]) -> u32 {
        if !is_within(name, &self.top) {
            return OUTSIDE;
        }
        self.is_found = true;
        // `/` also lists the sources whose names are no paths, such as databases.
        let child_name = if self.top == b"/" && !name.starts_with(b"/") {
            source_name
        } else {
            let mut after_top = name.iter().enumerate().skip(self.top.len() + 1);
            after_top.find(|(_, byte)| **byte == b'/').map_or(name, |(end, _)| &name[..end])
        };
        let child = self.owner(child_name, None);
        if name.len() > self.top.len() {
            self.named[TOP as usize].is_folder = true;
        }
        if name.len() > child_name.len() {
            self.named[child as usize].is_folder = true;
        }
        child
    }

    /// The owner of a source's catalogs. The folders above a source exist as long as it has a backup.
    fn of_source(&mut self, source: SourceId, source_name: &[u8]) -> u32 {
        let child = self.child(source_name, source_name);
        if child != OUTSIDE {
            self.present.extend([(child, source), (TOP, source)]);
        }
        child
    }

    /// `newest_of` is the line's source, if the line is on the chain of its newest backup.
    fn of_line(&mut self, source_name: &[u8], path: &[u8], line: &CatalogLine, newest_of: Option<SourceId>) -> u32 {
        let name = absolute(source_name, path);
        if !is_within(&name, &self.top) {
            return OUTSIDE;
        }
        let CatalogLine::Entry(entry) = line else {
            if let Some(source) = newest_of
                && let Some(owner) = self.by_name.get(&name)
            {
                self.present.remove(&(*owner, source));
            }
            return OUTSIDE;
        };
        let child = self.child(source_name, &name);
        let is_large_file = entry.meta.kind == EntryKind::File && entry.meta.size >= LARGE_FILE_LEN;
        let own = if is_large_file { Some(self.owner(&name, Some(child))) } else { self.by_name.get(&name).copied() };
        let Some(own) = own else { return child };
        self.named[own as usize].is_folder |= entry.meta.kind == EntryKind::Dir;
        if let Some(source) = newest_of {
            self.present.insert((own, source));
        }
        own
    }

    fn add_piece(&mut self, bytes: u64, owners: &[u32]) {
        if owners == [OUTSIDE] {
            return;
        }
        self.named[TOP as usize].space.add(bytes, !owners.contains(&OUTSIDE));
        let children = BTreeSet::from_iter(owners.iter().map(|owner| self.child_of[*owner as usize]));
        for child in children.iter().filter(|child| **child > TOP) {
            self.named[*child as usize].space.add(bytes, children.len() == 1);
        }
        for file in owners.iter().filter(|owner| !children.contains(owner)) {
            self.named[*file as usize].space.add(bytes, owners.len() == 1);
        }
    }

    fn into_answer(self) -> PathSpace {
        let present: HashSet<u32> = self.present.iter().map(|(owner, _)| *owner).collect();
        let mut answer = PathSpace::default();
        for (owner, (mut named, child)) in (0..).zip(self.named.into_iter().zip(self.child_of)) {
            named.is_deleted = !present.contains(&owner);
            match owner {
                TOP if self.is_found => answer.total = Some(named),
                OUTSIDE | TOP => {}
                _ if owner == child => answer.children.push(named),
                _ => answer.files.push(named),
            }
        }
        answer.more_children = answer.children.len().saturating_sub(CHILDREN_MAX);
        for (list, len_max) in [(&mut answer.children, CHILDREN_MAX), (&mut answer.files, FILES_MAX)] {
            list.sort_by_key(|named| Reverse(named.space.stored));
            list.truncate(len_max);
        }
        answer
    }
}

/// The path in its source for a line of a compacted journal, which is `RUN/NUMBER/files/PATH`. Its other lines belong
/// to the source's root.
fn path_in_journal(path: &[u8]) -> &[u8] {
    let mut parts = path.splitn(4, |byte| *byte == b'/').skip(2);
    match (parts.next(), parts.next()) {
        (Some(ROOT_NAME), Some(inside)) => inside,
        _ => b"",
    }
}

/// `top` is a name as this node shows it.
pub fn of_path<'a>(zone: &'a Zone, top: &'a [u8]) -> StatsQuery<'a, PathSpace> {
    let state = zone.state();
    let kept = KeptCatalogs::of(zone);
    let names = Vec::from_iter(state.sources_ever().map(|source| (source.id, state.name_on(zone.node(), source))));
    let newest = names.iter().filter_map(|(id, _)| state.newest_task(*id)?.layers.last().copied());
    let is_newest = runs_on(&kept.runs, &newest.collect());
    let folds = staying(state).flat_map(|c| &c.folds).filter_map(|fold| fold.layers.last().copied());
    let is_journal = runs_on(&kept.runs, &folds.collect());
    kept.query(("path", top, names.clone(), is_newest.clone()), move |ranges| {
        let kept = ranges.kept;
        let names: HashMap<SourceId, &[u8]> = names.iter().map(|(id, name)| (*id, name.as_slice())).collect();
        let mut owners = NameOwners::new(top);
        ranges.read(|at, line| {
            let source = kept.runs.runs[at].source;
            let Some(source_name) = names.get(&source) else { return OUTSIDE };
            let Some(line) = line else { return owners.of_source(source, source_name) };
            let path = if is_journal[at] { path_in_journal(line.path()) } else { line.path() };
            owners.of_line(source_name, path, line, is_newest[at].then_some(source))
        });
        ranges.each_piece(|_, bytes, of_piece| owners.add_piece(bytes, of_piece));
        owners.into_answer()
    })
}
