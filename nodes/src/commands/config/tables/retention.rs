//! `[retention]`: `retention set` and `retention clear`. The same rules in a `[[source]]` are `retention set --source`.
//!
//! An available passphrase signs nothing here. Without `--owner`, a former policy that keeps more still applies for 30
//! days, so that a typo in the file costs no backup.

use clap::Args;
use zoneward_model::records::policy::Policy;
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention};
use zoneward_model::sources::continuous::KEEP_S;
use zoneward_ops::errors::Failure;
use zoneward_ops::retention::{self, SetRetention, SetSourceRetention};
use zoneward_ops::text::units::parse_time;
use zoneward_sectors::ids::SourceId;

use super::{ConfigTable, never_waits};
use crate::cli::{KeepArgs, PruningArg};
use crate::commands::config::file::{ConfigEntry, at_key, mistake};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, time};

pub static TABLE: ConfigTable = ConfigTable {
    name: "retention",
    is_list: false,
    options: RetentionEntry::augment_args,
    left_out: &[],
    all: |session| Ok(vec![record(session)]),
    find: |session, _| Ok(Some(record(session))),
    waits: never_waits,
    put,
    remove: None,
};

#[derive(Args)]
struct RetentionEntry {
    #[command(flatten)]
    keep: KeepArgs,
    /// Time for which every recovery point of a continuous source is kept [initially: 7d]
    #[arg(long, value_parser = parse_time)]
    keep_moments: Option<u32>,
    /// With auto, the zone frees the space of forgotten backups automatically [initially: off]
    #[arg(long)]
    prune: Option<PruningArg>,
    /// Time in which `undelete` can bring back forgotten backups. A shorter one needs `--owner` [initially: 7d]
    #[arg(long, value_parser = parse_time)]
    grace: Option<u32>,
}

/// REST can set a grace of 0.
fn grace(seconds: u32) -> Option<String> {
    (seconds > 0).then(|| time(seconds))
}

fn with_rules(record: ConfigRecord, rules: RetentionPolicy) -> ConfigRecord {
    record
        .optional("keep-last", rules.last, 0)
        .optional("keep-hourly", rules.hourly, 0)
        .optional("keep-daily", rules.daily, 0)
        .optional("keep-weekly", rules.weekly, 0)
        .optional("keep-monthly", rules.monthly, 0)
        .optional("keep-yearly", rules.yearly, 0)
        .optional("keep-within", (rules.within_s > 0).then(|| time(rules.within_s)), None)
        .optional("keep-tag", Vec::from_iter(rules.tags), Vec::new())
}

fn record(session: &ConfigSession) -> ConfigRecord {
    let state = session.state();
    with_rules(ConfigRecord::new("", ""), state.policy.retention.clone().unwrap_or_default())
        .optional("keep-moments", time(state.keep_moments_s()), time(KEEP_S))
        .optional("prune", if state.policy.auto_prune { "auto" } else { "off" }, "off")
        .optional("grace", grace(state.policy.grace_s), grace(Policy::default().grace_s))
}

/// A retention policy with the entry's rules. `None` if no rule is left.
fn rules(old: RetentionPolicy, entry: &ConfigEntry, keep: KeepArgs) -> Option<RetentionPolicy> {
    let within_s = if entry.resets.contains(&"keep-within") { 0 } else { old.within_s };
    let new = RetentionPolicy {
        last: keep.keep_last.unwrap_or(old.last),
        hourly: keep.keep_hourly.unwrap_or(old.hourly),
        daily: keep.keep_daily.unwrap_or(old.daily),
        weekly: keep.keep_weekly.unwrap_or(old.weekly),
        monthly: keep.keep_monthly.unwrap_or(old.monthly),
        yearly: keep.keep_yearly.unwrap_or(old.yearly),
        within_s: keep.keep_within.map_or(within_s, u64::from),
        tags: if entry.has("keep-tag") { keep.keep_tag.into_iter().collect() } else { old.tags },
    };
    new.keep_something().then_some(new)
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let RetentionEntry { keep, keep_moments, prune, grace: grace_s } = session.parse(entry)?;
    let old = &session.state().policy;
    let new = rules(old.retention.clone().unwrap_or_default(), entry, keep);
    let mut request = SetRetention {
        rules: (new != old.retention).then_some(new),
        grace_s: grace_s.filter(|grace_s| *grace_s != old.grace_s),
        auto_prune: prune.map(|prune| prune == PruningArg::Auto),
        keep_moments_s: keep_moments,
        ..SetRetention::default()
    };
    if session.is_real() {
        request.owner = session.owner;
    } else if session.is_offline() || session.owner.is_some() {
        // The owner is asked only once. Without them, the online dry run refuses a shorter grace period.
        request.grace_s.take_if(|grace_s| *grace_s < old.grace_s);
    }
    session.operate(|cx| retention::set(cx, request))?;
    let mut after = record(session);
    if let Some(grace_s) = grace_s {
        after.predict("grace", grace(grace_s));
    }
    Ok(after)
}

#[derive(Args)]
pub struct SourceRetentionKeys {
    #[command(flatten)]
    keep: KeepArgs,
    /// Keep every version of the source, whatever the zone's policy is
    #[arg(long)]
    keep_all: bool,
}

fn own_rules(retention: &SourceRetention) -> RetentionPolicy {
    match retention {
        SourceRetention::Rules(rules) => rules.clone(),
        SourceRetention::Inherit | SourceRetention::KeepAll => RetentionPolicy::default(),
    }
}

pub fn with_source_keys(record: ConfigRecord, retention: &SourceRetention) -> ConfigRecord {
    with_rules(record, own_rules(retention)).optional("keep-all", *retention == SourceRetention::KeepAll, false)
}

/// Applies the retention keys of a `[[source]]`. A source that is left without a rule uses the zone's policy.
pub fn put_of_source(
    session: &mut ConfigSession,
    entry: &ConfigEntry,
    source: SourceId,
    SourceRetentionKeys { keep, keep_all }: SourceRetentionKeys,
) -> Result<(), Failure> {
    let old = session.state().policy.retention_of(source);
    let base = if keep_all { RetentionPolicy::default() } else { own_rules(old) };
    let retention = match rules(base, entry, keep) {
        Some(_) if keep_all => {
            return Err(at_key("keep-all", mistake("keep-all cannot be combined with another keep- key")));
        }
        Some(rules) => SourceRetention::Rules(rules),
        None if keep_all || (*old == SourceRetention::KeepAll && !entry.has("keep-all")) => SourceRetention::KeepAll,
        None => SourceRetention::Inherit,
    };
    if retention == *old {
        return Ok(());
    }
    let owner = if session.is_real() { session.owner } else { None };
    session.operate(|cx| retention::set_of_source(cx, SetSourceRetention { source, retention, owner, available: None }))
}
