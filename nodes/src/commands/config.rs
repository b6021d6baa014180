//! `config`: people keep a server's set-up in a file, and a tool applies it again and again. So the file must say all
//! that the commands can say, and applying it must do only what is missing.
//!
//! A table of the file is a command, and its keys are that command's options. The zone's state stays
//! the truth: the file is read only when somebody applies it.
//!
//! | module | holds |
//! | --- | --- |
//! | [`start`] | making a zone from a file, and `up --config` |
//! | [`tables`] | for each kind of table: how the zone's settings are read, and which operations change them |
//! | [`plan`] | finding the changes by a rehearsal, and making them |
//! | [`reset`] | resetting what is gone from the file, when a daemon starts from it |
//! | [`previous`] | the tables and keys that the file had when it was last applied |
//! | [`record`] | settings as the zone has them, their differences, and their TOML |
//! | [`keys`] | from a command's options to keys, their values, and the JSON Schema |
//! | [`mod@file`] | the TOML with its line numbers, and the secrets that it names |

mod file;
mod keys;
mod plan;
mod previous;
mod record;
mod reset;
pub(super) mod start;
mod tables;
#[cfg(test)]
mod tests;

use std::path::Path;

use serde_json::{Value, json};
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::process::state_dirs::holds_zone;
use zoneward_ops::retention::OwnerKeyPrompt;
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::shown;

use self::file::SettingsFile;
use self::plan::{Applier, ConfigAction, ConfigPlan, ConfigSession, ConfigStep, PlanScope};
use super::{ZoneUse, home, open, open_for};
use crate::cli::{ConfigArgs, ConfigCommand, GlobalArgs};
use crate::commands::storage::forget::owner_keys;
use crate::output::{Out, put};
use crate::passphrase;

pub fn config(g: &GlobalArgs, out: Out, command: ConfigCommand) -> Result<i32, Failure> {
    match command {
        ConfigCommand::Export => export(g, out),
        ConfigCommand::Diff(args) => diff(g, out, &args),
        ConfigCommand::Apply { args, init, owner } => apply(g, out, &args, init, owner),
        ConfigCommand::Schema => {
            let text = format!("{:#}", keys::schema());
            out.json(&json!({"schema": "zoneward.config-schema/1", "text": text}));
            out.answer(text);
            Ok(exit::OK)
        }
    }
}

fn export(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let mut zone = open_for(g, ZoneUse::Report)?;
    let file = SettingsFile::default();
    let session = ConfigSession::new(Applier { g, file: &file, owner: None }, &mut zone)?;
    let mut written = Vec::new();
    for table in tables::ALL {
        for record in (table.all)(&session)? {
            written.extend(record.to_toml(table));
        }
    }
    tables::warn_of_export(&session, out)?;
    let text = written.join("\n");
    out.json(&json!({"schema": "zoneward.config-export/1", "text": text}));
    if !out.json {
        // `Out::answer` would change some characters of paths.
        put(text.trim_end());
    }
    Ok(exit::OK)
}

fn scope(args: &ConfigArgs) -> PlanScope<'static> {
    if args.remove { PlanScope::All } else { PlanScope::Named }
}

fn diff(g: &GlobalArgs, out: Out, args: &ConfigArgs) -> Result<i32, Failure> {
    let file = SettingsFile::read(&args.file)?;
    let mut zone = open_for(g, ZoneUse::Report)?;
    let plan = Applier { g, file: &file, owner: None }.plan(&mut zone, scope(args))?;
    for step in &plan.steps {
        show_step(out, step);
    }
    show_rest(out, &plan);
    out.json(&to_json("zoneward.config-diff/1", &plan, None));
    if plan.steps.is_empty() {
        out.say("applying the file would change nothing");
        return Ok(exit::OK);
    }
    out.say("nothing was changed; zoneward config apply makes these changes");
    Ok(exit::DIFFERS)
}

fn apply(g: &GlobalArgs, out: Out, args: &ConfigArgs, init: bool, owner: bool) -> Result<i32, Failure> {
    let file = SettingsFile::read(&args.file)?;
    let dir = home(g)?;
    if init && holds_zone(&dir) == Some(false) {
        super::warn_of_own_home(g);
        let question = "passphrase for the owner's keys";
        let ask = || {
            passphrase::get_new(g.passphrase_file.as_deref(), crate::commands::access::keys::VARIABLE, &question.into())
        };
        let made = start::make_zone(g, out, &dir, &file, &ask)?;
        let plan = made.plan?;
        show_rest(out, &plan);
        out.json(&to_json("zoneward.config-apply/1", &plan, Some(&made.kit)));
        let code = super::begin(g, out, exit::OK)?;
        crate::commands::access::confirm_kit::ask(g, out, &made.kit, false)?;
        return Ok(code);
    }
    let mut zone = open(g)?;
    let keys = owner_keys(g);
    let applier = Applier { g, file: &file, owner: owner.then_some::<OwnerKeyPrompt<'_>>(&keys) };
    let plan = applier.plan(&mut zone, scope(args))?;
    applier.try_out(&mut zone, &plan)?;
    applier.carry_out(&mut zone, &plan, &|step| show_step(out, step))?;
    show_rest(out, &plan);
    out.json(&to_json("zoneward.config-apply/1", &plan, None));
    out.say(if plan.steps.is_empty() { "no changes were needed" } else { "applied the file" });
    Ok(exit::OK)
}

fn show_step(out: Out, step: &ConfigStep) {
    let sign = match step.action {
        ConfigAction::Add(_) => '+',
        ConfigAction::Change(_) => '~',
        ConfigAction::Remove(_) => '-',
    };
    out.answer(one_line(format!("{sign} {} {}", step.table.name, step.name).trim_end()));
    for difference in &step.differences {
        let new = difference.to.as_deref().unwrap_or("-");
        let key = difference.key;
        out.answer(one_line(&match &step.action {
            ConfigAction::Change(_) => format!("    {key}: {} -> {new}", difference.from.as_deref().unwrap_or("-")),
            _ => format!("    {key}: {new}"),
        }));
    }
}

/// Shows what stays as it is, although it differs from the file.
fn show_rest(out: Out, plan: &ConfigPlan) {
    for extra in &plan.only_in_zone {
        let what = format!("? {} {}", extra.table.name, extra.name);
        out.answer(one_line(&match &extra.setting {
            Some((key, value)) => format!("{}: {key}: {value}", what.trim_end()),
            None => what,
        }));
    }
    if !plan.only_in_zone.is_empty() {
        out.say("lines with ? exist only in the zone. They are kept, unless --remove can remove them");
    }
    show_waiting(out, plan);
}

fn show_waiting(out: Out, plan: &ConfigPlan) {
    for waiting in &plan.waiting {
        out.say(t!("skipped the table in line {}: {}", waiting.entry.line, waiting.why));
    }
}

fn to_json(schema: &str, plan: &ConfigPlan, kit: Option<&Path>) -> Value {
    let mut changes = Vec::new();
    for step in &plan.steps {
        let (action, line) = match &step.action {
            ConfigAction::Add(entry) => ("add", entry.own_line()),
            ConfigAction::Change(entry) => ("change", entry.own_line()),
            ConfigAction::Remove(_) => ("remove", None),
        };
        let keys = Vec::from_iter(step.differences.iter().map(|d| json!({"key": d.key, "from": d.from, "to": d.to})));
        changes
            .push(json!({"table": step.table.name, "name": step.name, "action": action, "line": line, "keys": keys}));
    }
    let only_in_zone = plan.only_in_zone.iter().map(|extra| {
        let (key, value) = extra.setting.clone().unzip();
        json!({"table": extra.table.name, "name": extra.name, "key": key, "value": value})
    });
    let skipped = plan.waiting.iter().map(|w| json!({"table": w.entry.table.name, "line": w.entry.line, "why": w.why}));
    json!({
        "schema": schema, "changed": !changes.is_empty() || kit.is_some(), "changes": changes,
        "only_in_zone": Vec::from_iter(only_in_zone), "skipped": Vec::from_iter(skipped), "recovery_kit": kit.map(shown),
    })
}
