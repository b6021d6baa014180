//! Changes to the settings of a source, and their checks.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_model::limits::{COPIES_MAX, HOOK_LEN_MAX};
use zoneward_model::records::{Source, State};
use zoneward_model::sources::consistency::{ReadFault, ReadOptions, SnapshotKind};
use zoneward_model::sources::exclude_filters::ExcludeFilters;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_sectors::scan::glob::{Excludes, PatternError};
use zoneward_targets::Credentials;

use crate::errors::{Failure, table};
use crate::paths::patterns::PatternRefusal;
use crate::paths::patterns::resolver::{PatternNotes, PatternResolver};
use crate::{Caller, OpContext};

/// Each marker file costs a lookup in every folder.
const MARKERS_MAX: usize = 32;
/// Bytes of a file name.
const NAME_LEN_MAX: usize = 255;

/// A setting that is `None` stays as it is, or gets the default in a new source.
#[derive(Debug, Default)]
pub struct SourceSettings {
    pub priority: Option<i32>,
    /// `Some(None)`: by priority.
    pub copies: Option<Option<u8>>,
    /// An empty list means all, also later ones.
    pub targets: Option<Vec<TargetId>>,
    pub patterns: PatternChange,
    pub exclude_caches: Option<bool>,
    pub filters: FilterChange,
    pub one_file_system: Option<bool>,
    pub write_only: Option<bool>,
    pub continuous: Option<bool>,
    /// Whether a database gets drills automatically.
    pub auto_drill: Option<bool>,
    /// Seconds within which a new or changed file is expected. 0 ends that.
    pub expect_every_s: Option<u32>,
    /// The date of the old backup that an import reads next.
    pub taken_ms: Option<u64>,
    /// Only the command line sets its commands: they may run on this node from then on.
    pub reading: ReadChange,
}

/// Changes to exclude patterns, in the order in which they apply.
#[derive(Debug, Default)]
pub struct PatternChange {
    pub replace: Option<Vec<String>>,
    pub add: Vec<String>,
    pub remove: Vec<String>,
}

#[derive(Debug, Default)]
pub struct FilterChange {
    /// `Some(None)` removes the limit.
    pub larger_than: Option<Option<u64>>,
    /// Replaces the marker files.
    pub if_present: Option<Vec<String>>,
    /// `Some(None)` turns ignore files off.
    pub ignore_file_name: Option<Option<String>>,
}

/// Changes to a source's commands and snapshot. A blank command removes the old one.
#[derive(Debug, Default)]
pub struct ReadChange {
    pub before: Option<String>,
    pub after: Option<String>,
    pub limit_s: Option<u32>,
    pub snapshot: Option<SnapshotKind>,
    pub snapshot_command: Option<String>,
    pub command: Option<String>,
    pub from: Option<String>,
    pub password_file: Option<String>,
    pub credentials: Option<Credentials>,
    pub drill: Option<String>,
    /// This node has discovered the workload and its address itself.
    pub is_found: bool,
}

impl SourceSettings {
    /// Refuses numbers that the zone would refuse, and names the field.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.priority.is_some_and(|n| !(-50..=50).contains(&n)) {
            return Err(Failure::out_of_range("the priority").at("/priority", "-50 … 50"));
        }
        if self.copies.flatten().is_some_and(|n| !(1..=COPIES_MAX).contains(&n)) {
            return Err(Failure::out_of_range("the number of copies").at("/copies", t!("1 … {COPIES_MAX}")));
        }
        Ok(())
    }

    /// Applies the settings to a source that has its path and readers. Returns notes on the new patterns.
    pub(super) fn apply(&self, cx: &OpContext, source: &mut Source) -> Result<PatternNotes, Failure> {
        source.priority = self.priority.unwrap_or(source.priority);
        source.copies = self.copies.unwrap_or(source.copies);
        source.exclude_caches = self.exclude_caches.unwrap_or(source.exclude_caches);
        source.one_file_system = self.one_file_system.unwrap_or(source.one_file_system);
        source.write_only = self.write_only.unwrap_or(source.write_only);
        source.continuous = self.continuous.unwrap_or(source.continuous);
        source.expect_every_s = self.expect_every_s.or(source.expect_every_s).filter(|every_s| *every_s > 0);
        source.taken_ms = self.taken_ms.or(source.taken_ms);
        if let Some(asked) = &self.targets {
            super::choice::choose(cx, source, asked)?;
        }
        self.reading.apply(&mut source.reading)?;
        self.filters.apply(&mut source.filters)?;
        self.patterns.apply(cx, source)
    }
}

impl PatternChange {
    /// Refuses invalid patterns before their source is known.
    pub fn check(&self) -> Result<(), Failure> {
        let all: Vec<String> = self.replace.iter().flatten().chain(&self.add).cloned().collect();
        Excludes::with_negation(&all).map(drop).map_err(invalid)
    }

    fn apply(&self, cx: &OpContext, source: &mut Source) -> Result<PatternNotes, Failure> {
        // The resolver touches the source's disk, which may not answer.
        if self.replace.is_none() && self.add.is_empty() && self.remove.is_empty() {
            return Ok(PatternNotes::default());
        }
        let resolver = PatternResolver::of(&source.path, &source.nodes, cx.me());
        let mut resolver = if matches!(cx.caller, Caller::Typed) { resolver } else { resolver.elsewhere() };
        let mut take = |patterns: &[String]| {
            resolver.take(patterns).map_err(|e| match e {
                PatternRefusal::Slip(e) => invalid(e),
                PatternRefusal::Zone(e) => e.into(),
            })
        };
        let mut all = self.replace.as_deref().map_or_else(|| Ok(source.excludes.clone()), &mut take)?;
        all.extend(take(&self.add)?);
        for gone in &self.remove {
            // An invalid pattern can be removed too.
            let led = resolver.led(gone)?;
            let here = resolver.from_here(gone);
            let count = all.len();
            all.retain(|p| p != gone && *p != led && Some(p) != here.as_ref());
            if all.len() == count {
                return Err(Failure::new(table::BAD_PATTERN, t!("{gone:?} is not a pattern of this source"))
                    .help("zoneward source ls shows them; nothing was changed"));
            }
        }
        let notes = resolver.look(&mut all, &source.excludes);
        remove_duplicates(&mut all);
        source.excludes = all;
        Ok(notes)
    }
}

/// In a list with negated patterns the last match decides, so the last of equal patterns stays.
pub(super) fn remove_duplicates(patterns: &mut Vec<String>) {
    let has_negation = patterns.iter().any(|pattern| pattern.starts_with('!'));
    let mut seen = BTreeSet::new();
    if has_negation {
        patterns.reverse();
    }
    patterns.retain(|pattern| seen.insert(pattern.clone()));
    if has_negation {
        patterns.reverse();
    }
}

impl FilterChange {
    fn apply(&self, filters: &mut ExcludeFilters) -> Result<(), Failure> {
        filters.larger_than = self.larger_than.unwrap_or(filters.larger_than);
        if let Some(markers) = &self.if_present {
            filters.if_present.clone_from(markers);
        }
        if let Some(name) = &self.ignore_file_name {
            filters.ignore_file_name.clone_from(name);
        }
        let refuse = |field: &str, why: Text| {
            Err(Failure::new(table::BAD_PATTERN, "invalid exclude rule").why(why.clone()).at(field, why))
        };
        if filters.larger_than == Some(0) {
            return refuse("/exclude_larger_than", t!("a size limit of 0 would exclude every file that has content"));
        }
        if filters.if_present.len() > MARKERS_MAX {
            return refuse("/exclude_if_present", t!("a source can have at most {MARKERS_MAX} marker files"));
        }
        let markers = filters.markers().map(|(name, _)| ("/exclude_if_present", name));
        for (field, name) in markers.chain(filters.ignore_file_name.as_deref().map(|name| ("/ignore_file_name", name)))
        {
            if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) || name.len() > NAME_LEN_MAX {
                return refuse(field, t!("{name:?} is not a file name: specify a name without a folder"));
            }
        }
        Ok(())
    }
}

fn invalid(e: PatternError) -> Failure {
    Failure::new(table::BAD_PATTERN, "invalid pattern")
        .why(Text::of(&e))
        .help(crate::paths::patterns::HELP)
        .at("/excludes", Text::of(&e))
}

impl ReadChange {
    /// The commands of this change, without those that the source had before.
    pub fn commands(&self) -> ReadOptions {
        let before = self.before.clone();
        let after = self.after.clone();
        let snapshot_command = self.snapshot_command.clone();
        ReadOptions {
            before,
            after,
            snapshot_command,
            command: self.command.clone(),
            drill: self.drill.clone(),
            ..ReadOptions::default()
        }
    }

    fn apply(&self, options: &mut ReadOptions) -> Result<(), Failure> {
        let put = |old: &mut Option<String>, new: &Option<String>| {
            if let Some(text) = new {
                *old = Some(text.clone()).filter(|t| !t.trim().is_empty());
            }
        };
        put(&mut options.before, &self.before);
        put(&mut options.after, &self.after);
        put(&mut options.snapshot_command, &self.snapshot_command);
        put(&mut options.command, &self.command);
        put(&mut options.from, &self.from);
        put(&mut options.password_file, &self.password_file);
        put(&mut options.drill, &self.drill);
        options.limit_s = self.limit_s.unwrap_or(options.limit_s);
        options.snapshot = self.snapshot.unwrap_or(options.snapshot);
        if options.snapshot != SnapshotKind::Command && self.snapshot_command.is_none() {
            options.snapshot_command = None;
        }
        match options.fault() {
            None => Ok(()),
            Some(ReadFault::SnapshotCommand) => Err(Failure::new(
                table::BAD_HOOK,
                "--snapshot command and --snapshot-command CMD must be used together",
            )),
            Some(fault) => Err(Failure::new(table::BAD_HOOK, t!("{:t} cannot be used", fault.subject()))
                .why(t!("it can be at most {HOOK_LEN_MAX} bytes long"))),
        }
    }
}

/// The readers of a request as the state keeps them: sorted and deduplicated. A node that has left still counts.
pub(super) fn checked_readers(state: &State, asked: &[NodeId]) -> Result<Vec<NodeId>, Failure> {
    if let Some((i, id)) = asked.iter().enumerate().find(|(_, id)| state.device_name(**id).is_none()) {
        let failure = Failure::new(table::NO_SUCH_NODE, t!("there is no node named {:?}", id.to_string()));
        return Err(failure.at(format!("/nodes/{i}"), "no node has this id"));
    }
    Ok(asked.iter().copied().collect::<BTreeSet<_>>().into_iter().collect())
}
