//! `source import`: one backup for each folder of another program's backups.

use zoneward_base::message::Text;
use zoneward_ops::OpOutcome;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::sources::{self, import};
use zoneward_ops::text::units::{local_time, plural, show_path, shown, utc_time};
use zoneward_zone::Zone;

use super::request;
use crate::cli::{DatesArg, GlobalArgs, ImportArgs, SourceArgs};
use crate::commands::{backup, operate};
use crate::output::Out;

pub(super) fn import(g: &GlobalArgs, out: Out, mut zone: Zone, a: &ImportArgs) -> Result<i32, Failure> {
    let dates = match a.dates {
        DatesArg::Path => import::Dates::Path,
        DatesArg::Mtime => import::Dates::Mtime,
    };
    let name = import::name(zone.state(), &a.name)?;
    let all = import::dated(&a.folders, dates)?;
    if !a.without_acls {
        import::refuse_borg_mount(&all)?;
    }
    let args = SourceArgs { rules: super::with_pattern_files(&a.rules)?, ..SourceArgs::default() };
    let mut code = exit::OK;
    let mut moved = 0;
    let series = all.last().map_or(0, |old| old.series);
    let mut shown_series = 0;
    for old in &all {
        if series > 1 && !out.json && old.series != shown_series {
            let heading = crate::columns::listed(t!("series {} of {series}", old.series));
            out.answer(heading);
            shown_series = old.series;
        }
        let number = |zone: &Zone| import::stored(zone.state(), &name, old).map(|c| c.seq);
        let before = number(&zone);
        let whole = import::stored(zone.state(), &name, old).filter(|c| import::is_whole(c)).map(|c| c.seq);
        let mark = whole.map_or_else(Text::default, |seq| {
            t!("  {}", crate::columns::listed(t!("(checkpoint {seq} already has this date)")))
        });
        if !out.json {
            out.answer(format!("{}  {}{mark}", local_time(old.taken_ms), shown(&old.folder)));
        }
        if a.apply && whole.is_none() {
            if let Some(id) = import::of_other_series(zone.state(), &name, &all, old) {
                operate(g, &mut zone, |cx| sources::remove(cx, id, None))?;
                zone.refresh();
            }
            let settings = request::settings(&zone, &args)?;
            let change = operate(g, &mut zone, |cx| import::point_at(cx, &name, old, settings).map(OpOutcome::new))?;
            let ended = backup::of_import(g, out, &mut zone, change.source.id)?;
            zone.refresh();
            code = code.max(ended);
            if number(&zone) == before {
                out.warn("the import has stopped. Run the same command to resume it");
                return Ok(code.max(exit::INCOMPLETE));
            }
            moved += 1;
        }
    }
    if a.apply
        && let Some(id) = import::unfinished(zone.state(), &name).map(|source| source.id)
    {
        operate(g, &mut zone, |cx| sources::remove(cx, id, None))?;
    }
    let row = |old: &import::OldBackup| {
        let checkpoint = import::stored(zone.state(), &name, old).map(|c| c.seq);
        serde_json::json!({"folder": shown(&old.folder), "taken": utc_time(old.taken_ms), "checkpoint": checkpoint, "series": old.series})
    };
    out.json(&serde_json::json!({
        "schema": "zoneward.import/1", "name": show_path(&name), "applied": a.apply, "backups": Vec::from_iter(all.iter().map(row)),
    }));
    if series > 1 {
        out.say(t!("these backups form {series} series, from different folders or computers. The retention policy \
             applies to each series separately"));
    }
    if !a.apply {
        out.say("nothing was stored. Add --apply to import them");
        return Ok(code);
    }
    out.say(t!("imported {}. To list them: zoneward checkpoints", plural(moved, "checkpoint", "checkpoints"),));
    Ok(code)
}
