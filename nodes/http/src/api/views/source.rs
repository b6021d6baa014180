//! A source as clients see it, with what its backups say of it.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::roles::scheduler::calendar;
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::{RefusedSource, Source, State, TaskState};
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::Workload;
use zoneward_ops::health::issues::device_name;
use zoneward_ops::mirrors::{MirrorView, MoveView};
use zoneward_ops::moments::coverage::CoverageView;
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_ops::workloads::DrillView;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::util::clock::now_ms;

use crate::api::Api;

/// A source.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Source)]
pub struct SourceView {
    pub id: String,
    /// Absolute. Control characters and bytes that are not UTF-8 are escaped.
    pub path: String,
    /// The path as the answering node shows it: `laptop:/home/ann` if it could be taken for another node's.
    pub name: String,
    /// `folder`, `bucket`, or the `KIND` of a path `KIND://NAME`.
    pub kind: String,
    /// How to reach a database server, a disk or a machine; `null`: the default.
    pub from: Option<String>,
    /// The last drill of a database server or a machine.
    pub drill: Option<DrillView>,
    /// A database is drilled after its first backup, and then each week, unless it is write-only or a schedule drills
    /// it.
    pub auto_drill: bool,
    /// The live folder and its mirrors; empty without mirrors.
    pub mirrors: Vec<MirrorView>,
    /// Its last moves to a mirror, newest first.
    pub moves: Vec<MoveView>,
    /// -50 … 50
    #[schema(minimum = -50, maximum = 50)]
    pub priority: i32,
    /// Copies asked for, 1 … 3; `null`: by priority.
    #[schema(minimum = 1, maximum = 3)]
    pub copies: Option<u8>,
    /// Copies that it gets.
    pub copies_wanted: u8,
    /// Ids of the targets that may hold it; empty: all.
    pub targets: Vec<String>,
    pub excludes: Vec<String>,
    pub exclude_caches: bool,
    /// Files with more bytes are excluded.
    pub exclude_larger_than: Option<u64>,
    /// Marker files, as `NAME` or `NAME:HEADER`. The content of a folder that holds one is excluded.
    pub exclude_if_present: Vec<String>,
    /// Files of this name in the source have more patterns, like a `.gitignore`.
    pub ignore_file_name: Option<String>,
    pub one_file_system: bool,
    /// A daemon records each change.
    pub continuous: bool,
    /// `null` unless it is continuous.
    pub coverage: Option<CoverageView>,
    /// From what it is read: `auto`, `off`, `btrfs`, `zfs`, `lvm`, `reflink`, `command`.
    pub snapshot: String,
    /// Only the owner's key opens its backups. It is set on the command line only.
    pub write_only: bool,
    /// For what it has commands: `before`, `after`, `snapshot`, `stream`, `drill`. They are shown and set on the
    /// command line only.
    pub commands: Vec<String>,
    /// Nodes that can read it; empty: all can.
    pub nodes: Vec<String>,
    #[schema(format = DateTime)]
    pub added: String,
    /// Entries that it had when it was last backed up.
    pub entries: u64,
    /// The newest restorable checkpoint that read it.
    pub last_checkpoint: Option<u64>,
    /// Found by the answering node when the source or its patterns were set there: patterns that match nothing, or are
    /// stored differently than given, and a link that is not followed. Empty once that node has restarted.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Text>,
    /// The names of `nodes`.
    pub devices: Vec<String>,
    /// When it was read for its newest backup. This and the next three are `null` before the first one.
    #[schema(format = DateTime)]
    pub last_success: Option<String>,
    /// Size of its files then.
    pub bytes: Option<u64>,
    pub files: Option<u64>,
    /// Stored copies of that sector of its newest backup that has fewest.
    pub copies_present: Option<u64>,
    /// The next run of a schedule that covers it; `null` if none does.
    #[schema(format = DateTime)]
    pub next_run: Option<String>,
    /// Set while backups leave it as it was.
    pub refused: Option<RefusalView>,
    /// The version of its settings, for a form. REST has it in the ETag.
    #[serde(skip)]
    pub seen: String,
}

/// Why backups leave a source as it was.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Refusal)]
pub struct RefusalView {
    /// The first of the backups in a row that refused it.
    #[schema(format = DateTime)]
    pub since: String,
    /// Of the newest refusal: `zoneward explain` explains it.
    pub result_code: u16,
    #[schema(value_type = String)]
    pub why: Text,
}

impl SourceView {
    pub fn workload(&self) -> Option<Workload> {
        SourceName::parse(self.path.as_bytes()).workload()
    }

    /// `all`: by [`StoredBackups::of`].
    pub fn of(api: &Api, state: &State, s: &Source, all: &BTreeMap<SourceId, StoredBackups>) -> Self {
        let stored = all.get(&s.id).cloned().unwrap_or_default();
        let refusal = |(since_ms, r): (u64, RefusedSource)| RefusalView {
            since: utc_time(since_ms),
            result_code: r.code,
            why: api.outside(&r.why),
        };
        Self {
            id: s.id.to_string(),
            path: show_path(&s.path),
            name: show_path(&state.name_on(api.node.id(), s)),
            kind: state.kind_name(s).into(),
            from: s.reading.from.clone(),
            drill: DrillView::of(state, s),
            auto_drill: s.has_auto_drill(),
            mirrors: MirrorView::all(state, s, &|id| id == api.node.id() || api.node.is_reachable(id))
                .into_iter()
                .map(|folder| {
                    let outside = |why: Option<_>| why.map(|why| api.outside(&why));
                    MirrorView {
                        why: outside(folder.why),
                        obstacle: outside(folder.obstacle),
                        owner_warning: outside(folder.owner_warning),
                        ..folder
                    }
                })
                .collect(),
            moves: MoveView::all(state, s),
            priority: s.priority,
            copies: s.copies,
            copies_wanted: state.copies_wanted(s),
            targets: s.targets.iter().map(ToString::to_string).collect(),
            excludes: s.excludes.clone(),
            exclude_caches: s.exclude_caches,
            exclude_larger_than: s.filters.larger_than,
            exclude_if_present: s.filters.if_present.clone(),
            ignore_file_name: s.filters.ignore_file_name.clone(),
            one_file_system: s.one_file_system,
            continuous: s.continuous,
            coverage: CoverageView::of(state, api.node.id(), s, &api.node.followed()),
            snapshot: s.reading.snapshot.name().into(),
            write_only: s.write_only,
            commands: s.reading.commands().map(|(what, _)| what.into()).collect(),
            nodes: s.nodes.iter().map(ToString::to_string).collect(),
            added: utc_time(s.added_ms),
            entries: s.last_entries,
            last_checkpoint: stored.read_by,
            warnings: api.noticed.of(s),
            devices: s.nodes.iter().map(|id| device_name(state, *id)).collect(),
            last_success: stored.newest.map(|n| utc_time(n.as_of_ms)),
            bytes: stored.newest.map(|n| n.bytes),
            files: stored.newest.map(|n| n.files),
            copies_present: stored.copies,
            next_run: next_run_ms(state, s, now_ms()).map(utc_time),
            refused: stored.refused.map(refusal),
            seen: edit_conflicts::of_source(s).to_string(),
        }
    }
}

fn next_run_ms(state: &State, source: &Source, now_ms: u64) -> Option<u64> {
    let all = state.policy.schedules.values();
    let covering = all.filter(|s| s.backs_up(source));
    covering.filter_map(|s| calendar::parse(&s.cron, s.time_zone.as_deref()).ok()?.after(now_ms)).min()
}

/// The backups of one source.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredBackups {
    /// The newest restorable checkpoint that read it.
    read_by: Option<u64>,
    newest: Option<Newest>,
    /// Stored copies of that sector of its newest backup that has fewest.
    pub copies: Option<u64>,
    /// The newest refusal since it was last read, and the time of the first one.
    refused: Option<(u64, RefusedSource)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Newest {
    as_of_ms: u64,
    bytes: u64,
    files: u64,
}

impl StoredBackups {
    /// Of all sources. Each goes back to its last reading only.
    pub fn of(state: &State) -> BTreeMap<SourceId, Self> {
        let mut refusing =
            Vec::from_iter(state.checkpoints.values().filter(|c| !c.refused.is_empty() && !c.is_running()));
        refusing.sort_unstable_by_key(|c| c.seq);
        let mut all = BTreeMap::new();
        for &id in state.sources.keys() {
            let tasks = || state.history().rev().filter_map(|c| Some((c, c.tasks.iter().find(|t| t.source == id)?)));
            let readers = || tasks().filter(|(_, t)| t.state == TaskState::Done).map(|(c, _)| c);
            let mut of = Self { read_by: readers().next().map(|c| c.seq), ..Self::default() };
            if let Some((_, t)) = tasks().find(|(_, t)| !t.layers.is_empty()) {
                let copies = |sector| state.copies.of(sector).filter(|c| c.is_stored()).count() as u64;
                of.newest = Some(Newest { as_of_ms: t.as_of_ms, bytes: t.stats.bytes, files: t.stats.files });
                of.copies = state.needed_by(&t.layers).0.into_iter().map(copies).min();
            }
            // A synthetic checkpoint reads no source.
            let read_seq = readers().find(|c| c.rewrite.is_none()).map_or(0, |c| c.seq);
            for c in &refusing[refusing.partition_point(|c| c.seq < read_seq)..] {
                for r in c.refused.iter().filter(|r| r.source == id && !r.was_away()) {
                    let since_ms = of.refused.as_ref().map_or(c.started_ms, |(since_ms, _)| *since_ms);
                    of.refused = Some((since_ms, r.clone()));
                }
            }
            all.insert(id, of);
        }
        all
    }
}
