//! `source import`: one backup for each folder of another program's backups.

use zoneward_ops::Outcome;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::sources::{self, import};
use zoneward_ops::units::{local_time, plural, show_path, shown, utc_time};
use zoneward_ops::words::next;
use zoneward_zone::Zone;

use super::request;
use crate::cli::{Dates, Global, ImportArgs, SourceArgs};
use crate::columns::word;
use crate::commands::{backup, operate};
use crate::output::Out;

pub(super) fn import(g: &Global, out: Out, mut zone: Zone, a: &ImportArgs) -> Result<i32, Failure> {
    let dates = match a.dates {
        Dates::Path => import::Dates::Path,
        Dates::Mtime => import::Dates::Mtime,
    };
    let (name, all) = (import::name(zone.state(), &a.name)?, import::dated(&a.folders, dates)?);
    let args = SourceArgs { rules: super::with_pattern_files(&a.rules)?, ..SourceArgs::default() };
    let mut code = exit::OK;
    for old in &all {
        let is_stored = import::stored(zone.state(), &name, old).is_some();
        let mark = if is_stored { format!("  {}", word("(stored)")) } else { String::new() };
        if !out.json {
            out.answer(format!("{}  {}{mark}", local_time(old.taken_ms), shown(&old.folder)));
        }
        if a.apply && !is_stored {
            let settings = request::settings(&zone, &args)?;
            let change = operate(g, &mut zone, |cx| import::point_at(cx, &name, old, settings).map(Outcome::new))?;
            let ended = backup::of_import(g, out, &mut zone, change.source.id)?;
            zone.refresh();
            code = code.max(ended);
            if import::stored(zone.state(), &name, old).is_none() {
                out.warn("the import has stopped. The same command goes on with it");
                return Ok(code.max(exit::INCOMPLETE));
            }
        }
    }
    if let Some(id) = import::unfinished(zone.state(), &name).map(|source| source.id).filter(|_| a.apply) {
        operate(g, &mut zone, |cx| sources::remove(cx, id, None))?;
    }
    let row = |old: &import::OldBackup| {
        let checkpoint = import::stored(zone.state(), &name, old);
        serde_json::json!({"folder": shown(&old.folder), "taken": utc_time(old.taken_ms), "checkpoint": checkpoint})
    };
    out.json(&serde_json::json!({
        "schema": "zoneward.import/1", "name": show_path(&name), "applied": a.apply, "backups": Vec::from_iter(all.iter().map(row)),
    }));
    let count = plural(all.len() as u64, "backup", "backups");
    out.say(match a.apply {
        true => format!("{count} moved in. To see them: zoneward versions {}", next::path(&name)),
        false => format!("nothing was stored. --apply stores these {count}"),
    });
    Ok(code)
}
