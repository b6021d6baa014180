//! What takes the space, as `stats`, REST, the console and the nightly report show it. The measurement is in
//! [`zoneward_backup::repack::stats`]. This adds what may change while the catalogs do not: names, copies and prices.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::repack::stats::{Measured, NamedSpace, PathSpace, SourceSpace, ZoneSpace, growth_baselines};
pub use zoneward_backup::repack::stats::{of_path, of_sources};
use zoneward_base::message::Text;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::path_clashes::{bare, meet};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_zone::util::paths::is_within;

use crate::health::quotas::{self, MoneyView};
use crate::paths::patterns::escaped;
use crate::text::units::{bytes, plural, show_path, utc_time};

/// The space that each source takes. Bytes are compressed and deduplicated, and of one copy unless noted.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct ZoneStats {
    /// The largest first.
    pub sources: Vec<SourceStats>,
    /// All that the kept checkpoints need.
    pub stored_bytes: u64,
    /// The part of it that several sources need.
    pub shared_bytes: u64,
    /// Further bytes that no checkpoint needs. A prune can free them.
    pub reclaimable_bytes: u64,
    /// Why some figures are less exact.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Text>,
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct SourceStats {
    pub id: String,
    /// Its path, with its node if another node has that path too.
    pub name: String,
    /// It is no longer backed up, but checkpoints still hold it.
    pub removed: bool,
    /// It counts with the whole sectors that it needs.
    pub write_only: bool,
    /// The size of the files in its newest backup, before compression.
    pub file_bytes: u64,
    /// All that its kept backups need.
    pub stored_bytes: u64,
    /// The part that no other source needs. Deleting all of its backups would free that.
    pub exclusive_bytes: u64,
    /// The part that was added after `growth_since`.
    pub growth_bytes: u64,
    /// The time of its kept backup that is nearest to 30 days ago.
    #[schema(format = DateTime)]
    pub growth_since: String,
    /// Its share of all copies on all targets. Shared bytes are divided evenly.
    pub all_copies_bytes: u64,
    /// Its share of the targets' prices, one amount for each currency.
    pub cost_per_month: Vec<MoneyView>,
}

/// The space below a path, with all kept versions and deleted files.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct PathStats {
    /// The path itself.
    pub total: EntryStats,
    /// The largest folders and files directly in it, at most 50.
    pub entries: Vec<EntryStats>,
    /// The number of further ones.
    pub more_entries: usize,
    /// The largest files of at least 1 MiB in its folders, at most 10.
    pub largest_files: Vec<EntryStats>,
    /// Why some figures are less exact.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Text>,
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct EntryStats {
    /// Its path, with its node if another node has that path too.
    pub name: String,
    pub folder: bool,
    /// Only older backups have it.
    pub deleted: bool,
    /// All that its kept versions need.
    pub stored_bytes: u64,
    /// The part that no other path needs. Erasing it would free that.
    pub exclusive_bytes: u64,
    /// How to leave it out of future backups. `null` for a source itself, and where no pattern applies.
    pub exclude: Option<ExcludeAdvice>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ExcludeAdvice {
    /// The id of the source that needs the pattern.
    pub source: String,
    pub pattern: String,
}

impl ZoneStats {
    pub fn totals(&self) -> Text {
        t!(
            "one copy takes {}, of which {} is shared between sources; {} more is reclaimable by a prune",
            bytes(self.stored_bytes),
            bytes(self.shared_bytes),
            bytes(self.reclaimable_bytes)
        )
    }

    pub fn of(
        state: &State,
        me: NodeId,
        measured: &Measured<ZoneSpace>,
        targets: &BTreeMap<TargetId, TargetOutlook>,
        now_ms: u64,
    ) -> Self {
        let space = &measured.value;
        let baselines = growth_baselines(state, now_ms);
        let mut sources = Vec::new();
        for (id, of_source) in &space.sources {
            let Some(source) = state.source_ever(*id) else { continue };
            let on_targets = bytes_on_targets(state, of_source);
            sources.push(SourceStats {
                id: id.to_string(),
                name: show_path(&state.name_on(me, source)),
                removed: !state.sources.contains_key(id),
                write_only: measured.write_only.contains(id),
                file_bytes: state.newest_task(*id).map_or(0, |task| task.stats.bytes),
                stored_bytes: of_source.space.stored,
                exclusive_bytes: of_source.space.exclusive,
                growth_bytes: of_source.growth,
                growth_since: utc_time(baselines.get(id).copied().unwrap_or(now_ms)),
                all_copies_bytes: on_targets.values().sum(),
                cost_per_month: cost(&on_targets, targets),
            });
        }
        sources.sort_by_key(|source| (Reverse(source.stored_bytes), source.name.clone()));
        let stored_bytes: u64 = space.live.values().sum();
        let exclusive_bytes: u64 = sources.iter().map(|source| source.exclusive_bytes).sum();
        let running = BTreeSet::from_iter(state.running_all().into_iter().map(|c| c.id));
        let mut reclaimable_bytes = 0;
        for sector in state.sectors.values().filter(|s| s.is_sealed() && !s.system && !running.contains(&s.checkpoint))
        {
            reclaimable_bytes += sector.raw_len.saturating_sub(space.live.get(&sector.id).copied().unwrap_or(0));
        }
        let shared_bytes = stored_bytes.saturating_sub(exclusive_bytes);
        Self { sources, stored_bytes, shared_bytes, reclaimable_bytes, warnings: warnings(state, me, measured, b"/") }
    }
}

/// A source's part of each copy, with its part of that copy's encryption overhead.
fn bytes_on_targets(state: &State, source: &SourceSpace) -> BTreeMap<TargetId, u64> {
    let mut on_targets = BTreeMap::new();
    for (sector, share) in &source.shares {
        let Some(sector) = state.sectors.get(sector) else { continue };
        for copy in state.copies.of(sector.id).filter(|copy| copy.is_stored()) {
            *on_targets.entry(copy.target).or_default() += part_of(copy.stored_len, *share, sector.raw_len);
        }
    }
    on_targets
}

/// A flat price is divided by bytes too.
fn cost(on_targets: &BTreeMap<TargetId, u64>, targets: &BTreeMap<TargetId, TargetOutlook>) -> Vec<MoneyView> {
    let mut by_currency: BTreeMap<&str, u64> = BTreeMap::new();
    for (id, len) in on_targets {
        if let Some(TargetOutlook { price: Some(price), cost_micros: Some(micros), used_bytes, .. }) = targets.get(id) {
            *by_currency.entry(&price.currency).or_default() += part_of(*micros, *len, *used_bytes);
        }
    }
    let money = |(currency, micros): (&str, u64)| MoneyView { amount: quotas::cost(micros), currency: currency.into() };
    by_currency.into_iter().map(money).collect()
}

fn part_of(amount: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

impl SourceStats {
    /// `3.60 EUR + 1.00 USD`. Empty if none of its targets has a price.
    pub fn cost_text(&self) -> String {
        Vec::from_iter(self.cost_per_month.iter().map(|cost| format!("{} {}", cost.amount, cost.currency))).join(" + ")
    }

    /// The local date of `growth_since`.
    pub fn growth_day(&self) -> String {
        let since: jiff::Timestamp = self.growth_since.parse().unwrap_or_default();
        since.to_zoned_datetime(jiff::tz::TimeZone::system()).date().to_string()
    }
}

/// The names of those of these sources that are around or below `top`.
fn names_near(state: &State, me: NodeId, sources: &BTreeSet<SourceId>, top: &[u8]) -> Vec<String> {
    let names = sources.iter().filter_map(|id| state.source_ever(*id)).map(|source| state.name_on(me, source));
    names.filter(|name| top == b"/" || meet(name, top)).map(|name| show_path(&name)).collect()
}

fn warnings<T>(state: &State, me: NodeId, measured: &Measured<T>, top: &[u8]) -> Vec<Text> {
    let mut all = Vec::new();
    for name in names_near(state, me, &measured.unread, top) {
        all.push(t!(
            "this node cannot read all file lists of {name}, so it counts with the whole sectors that it needs"
        ));
    }
    if measured.unweighed > 0 {
        let sectors = plural(measured.unweighed as u64, "sector", "sectors");
        all.push(t!(
            "this node cannot read {sectors} now, so the sizes assume that all files in them compress equally"
        ));
    }
    all
}

impl PathStats {
    /// `None` if no kept checkpoint is known to have the path.
    pub fn of(state: &State, me: NodeId, top: &[u8], measured: &Measured<PathSpace>) -> Option<Self> {
        let mut warnings = warnings(state, me, measured, top);
        for name in names_near(state, me, &measured.write_only, top) {
            warnings.push(t!("{name} is write-only, so the sizes of its folders and files are not shown"));
        }
        let space = &measured.value;
        let sources = Vec::from_iter(state.sources.values().map(|source| (state.name_on(me, source), source)));
        let entry = |named: &NamedSpace| EntryStats {
            name: show_path(&named.name),
            folder: named.is_folder,
            deleted: named.is_deleted,
            stored_bytes: named.space.stored,
            exclusive_bytes: named.space.exclusive,
            exclude: exclude_advice(&sources, named),
        };
        let is_in_unread_source = || {
            let unread = &measured.write_only | &measured.unread;
            !names_near(state, me, &unread, top).is_empty()
        };
        let total = match &space.total {
            Some(total) => entry(total),
            None if is_in_unread_source() => EntryStats { name: show_path(top), ..EntryStats::default() },
            None => return None,
        };
        Some(Self {
            total,
            entries: space.children.iter().map(entry).collect(),
            more_entries: space.more_children,
            largest_files: space.files.iter().map(entry).collect(),
            warnings,
        })
    }
}

/// The innermost source around a name is the one that reads it.
fn exclude_advice(sources: &[(Vec<u8>, &Source)], named: &NamedSpace) -> Option<ExcludeAdvice> {
    let around = sources.iter().filter(|(top, _)| is_within(&named.name, top));
    let (top, source) = around.max_by_key(|(top, _)| top.len())?;
    let path = std::str::from_utf8(bare(&named.name)).ok()?;
    let fits_a_pattern = path.starts_with('/') && !path.contains(char::is_control);
    if *top == named.name || named.is_deleted || !fits_a_pattern {
        return None;
    }
    Some(ExcludeAdvice { source: source.id.to_string(), pattern: escaped(path) })
}
