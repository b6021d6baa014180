//! When a daemon starts from its file, a table or key that the previous version of the file had, and that is gone, is
//! removed or reset. Settings from the console and from commands stay.
//!
//! Nobody watches such a start. So a reset never deletes backups, empties a target, widens a source's targets or makes
//! a write-only source readable. Such a setting stays, and the log says so.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::text::units::parse_time;
use zoneward_sectors::ids::{Digest, SourceId};
use zoneward_zone::util::paths::is_within;

use super::file::ConfigEntry;
use super::plan::{ConfigPlan, ConfigSession, keys_not_in};
use super::previous::{AppliedTable, PreviousVersion};
use super::record::{ConfigRecord, IfUnnamed, Setting};
use super::tables::{self, ConfigTable, schedules};

/// Plans the edited tables, and the resets.
pub fn plan_edits(
    session: &mut ConfigSession,
    applied: &BTreeSet<Digest>,
    previous: Option<&PreviousVersion>,
) -> Result<ConfigPlan, Failure> {
    let file = session.file;
    // A file that says nothing beyond `[zone]` was probably truncated.
    let has_settings = file.entries.iter().any(|e| e.table.name != tables::zone::TABLE.name && !e.values.is_empty());
    let mut plan = ConfigPlan { has_resets: has_settings, ..ConfigPlan::default() };
    let resetting = if has_settings { previous } else { None };
    for entry in &file.entries {
        let recorded = previous.and_then(|previous| previous.unchanged(entry));
        if applied.contains(&entry.digest()) && (recorded.is_some() || previous.is_none()) {
            if let Some(recorded) = recorded {
                session.mark_named(entry.table, &recorded.id);
            }
            plan.unchanged.insert(entry.digest());
            continue;
        }
        let mut not_reset = Vec::new();
        session.plan_entry(entry, &mut plan, |record| {
            match resetting.and_then(|previous| previous.table_of(entry.table, &record.id)) {
                Some(earlier) => keys_to_reset(entry, record, earlier, &mut not_reset),
                None => Vec::new(),
            }
        })?;
        plan.not_reset.append(&mut not_reset);
    }
    if let Some(previous) = resetting {
        plan_deleted_tables(session, previous, &mut plan)?;
    }
    Ok(plan)
}

fn keys_to_reset(
    entry: &ConfigEntry,
    record: &ConfigRecord,
    earlier: &AppliedTable,
    not_reset: &mut Vec<Text>,
) -> Vec<&'static str> {
    let is_deleted = |setting: &Setting| !entry.has(setting.key) && earlier.made(setting);
    let is_rule = |key: &str| key.starts_with("keep-") && key != "keep-moments";
    // Without any rule, every backup is kept.
    let leaves_a_rule = record
        .settings
        .iter()
        .filter(|setting| is_rule(setting.key))
        .any(|rule| entry.has(rule.key) || (rule.reset().is_some() && !is_deleted(rule)));
    let mut keys = Vec::new();
    for setting in record.settings.iter().filter(|setting| is_deleted(setting)) {
        let must_stay = match (entry.table.name, setting.key) {
            ("source", "write-only" | "target") => true,
            // Without its rules, a source has the zone's policy, which may keep less.
            ("source", key) if is_rule(key) => true,
            ("retention", "grace" | "keep-moments") => is_longer_than_initial(setting),
            ("retention", key) if is_rule(key) => leaves_a_rule,
            _ => false,
        };
        if must_stay {
            not_reset.push(stays(&format!("{}: {}", label(entry.table, record), setting.key)));
        } else {
            keys.push(setting.key);
        }
    }
    keys
}

fn is_longer_than_initial(period: &Setting) -> bool {
    let seconds = |value: &serde_json::Value| value.as_str().and_then(|text| parse_time(text).ok());
    seconds(&period.value) > period.reset().and_then(seconds)
}

/// A record may go only after those that refer to it, so the tables come in reverse.
fn plan_deleted_tables(
    session: &mut ConfigSession,
    previous: &PreviousVersion,
    plan: &mut ConfigPlan,
) -> Result<(), Failure> {
    for table in tables::ALL.into_iter().rev().filter(|table| table.is_list) {
        for record in (table.all)(session)? {
            let is_deleted = previous.table_of(table, &record.id).is_some() && !session.is_named(table, &record.id);
            if !is_deleted || record.if_unnamed == IfUnnamed::Ignore {
                continue;
            }
            // That node may be misspelt or renamed, and its table may then mean this record.
            if tables::names_absent_device(session, table) || must_stay(session, table, &record) {
                plan.not_reset.push(stays(&label(table, &record)));
                continue;
            }
            if table.name == schedules::TABLE.name && !schedules::has_backups(session.file) {
                restore_nightly_backup(session, &record, plan)?;
            }
            if !session.is_named(table, &record.id) {
                session.plan_removal(table, record, plan)?;
                if table.name == tables::sources::TABLE.name {
                    session.check_references()?;
                }
            }
        }
    }
    Ok(())
}

fn must_stay(session: &ConfigSession, table: &ConfigTable, record: &ConfigRecord) -> bool {
    if table.remove.is_none() || table.name == tables::targets::TABLE.name {
        return true;
    }
    table.name == tables::sources::TABLE.name && record.id.parse().is_ok_and(|id| restricts_outer_source(session, id))
}

/// Whether removing a source would let the source around it store its files readably, or on more targets.
fn restricts_outer_source(session: &ConfigSession, id: SourceId) -> bool {
    let sources = &session.state().sources;
    let Some(inner) = sources.get(&id) else { return false };
    let is_restricted = inner.write_only || !inner.targets.is_empty();
    let shares_device =
        |nodes: &[_]| nodes.is_empty() || inner.nodes.is_empty() || nodes.iter().any(|n| inner.nodes.contains(n));
    is_restricted
        && sources
            .values()
            .any(|outer| outer.id != id && is_within(&inner.path, &outer.path) && shares_device(&outer.nodes))
}

/// Restores the nightly backup, unless a schedule other than the `deleted` one makes backups.
fn restore_nightly_backup(
    session: &mut ConfigSession,
    deleted: &ConfigRecord,
    plan: &mut ConfigPlan,
) -> Result<(), Failure> {
    let mut backups = session.state().policy.schedules.iter().filter(|(_, schedule)| schedule.drill.is_none());
    if backups.any(|(name, _)| *name != deleted.id) {
        return Ok(());
    }
    let nightly = ConfigEntry::absent(&schedules::TABLE);
    session.plan_entry(&nightly, plan, |record| keys_not_in(&nightly, record))
}

fn label(table: &ConfigTable, record: &ConfigRecord) -> String {
    format!("{} {}", table.header(), record.name).trim_end().to_owned()
}

fn stays(what: &str) -> Text {
    t!(
        "{what} is no longer in the settings file, but stays in force, because a reset could delete or expose backups. To \
         reset it: zoneward config apply --remove FILE"
    )
}
