//! `target ls`: the targets, what is on them, what they cost, until when they are paid for.

use zoneward_backup::copies::bucket_locks::ProtectionStatus;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::KnownLocation;
use zoneward_ops::errors::typed;
use zoneward_ops::health::quotas;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::targets::audits;
use zoneward_ops::text::units::{bytes, local_time, plural, span, utc_time};
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use crate::cli::GlobalArgs;
use crate::columns::{left, listed, right};
use crate::commands::daemon;
use crate::output::Out;

pub fn list(g: &GlobalArgs, out: Out, zone: &Zone) {
    // Without a daemon's report, the targets are asked directly.
    let status = daemon::status_if_answered(g);
    let known = quotas::of_zone(zone, status.as_ref());
    let places = zoneward_ops::health::observations::places(&Locations::load(zone.home.dir()), zone, status.as_ref());
    let mut rows = Vec::new();
    for t in zone.state().targets.values() {
        let Some(o) = known.get(&t.id) else { continue };
        let protection = protection_of(zone, status.as_ref(), t.id);
        let why = zone.unreachable().iter().find(|u| u.target == t.id).map(|u| chain(&u.error));
        let through = zone.target(t.id).and_then(|open| open.connection().through());
        let mut row = serde_json::json!({
            "id": t.id, "name": t.name, "url": t.url, "domain": t.domain, "paused": t.paused, "evacuating": t.leaving,
            "left_to_copy": t.leaving.then(|| zone.state().left_on(t.id)), "reachable": why.is_none(), "why": why,
            "protection": protection, "sectors": o.copies, "head": t.pointer.map(|p| p.n),
            "through": through, "place": KnownLocation::of_target(zone.state(), &places, t).distance,
            "misshown": t.misshown.as_ref().map(|m| serde_json::json!({"at": utc_time(m.at_ms), "what": m.what})),
        });
        let alone = zoneward_model::planning::rotation::alone(zone.state(), t);
        let pace = zoneward_model::health::audits::pace(zone.state(), t, now_ms());
        row["audits"] = audits::json(&pace, t.terms.audit_bytes.is_some());
        row["swap_every_seconds"] = t.swap_s.into();
        row["whole_as_of"] = alone.as_of.map(|c| utc_time(c.content_ms())).into();
        row["restores"] =
            serde_json::json!(zoneward_ops::targets::restorable::RestorableView::all(zone.state(), &alone));
        row["lacks_sources"] = zoneward_ops::targets::restorable::lacking(zone.state(), &alone).into();
        if let (Some(row), serde_json::Value::Object(more)) = (row.as_object_mut(), quotas::json(o)) {
            row.extend(more);
        }
        rows.push(row);
        let state = why.map_or_else(
            || o.free_bytes.map_or_else(Text::default, |f| t!("{} free", bytes(f))),
            |w| t!("NOT REACHABLE: {w}"),
        );
        let state = match zone.state().left_on(t.id) as u64 {
            _ if !t.leaving => state,
            0 => t!("evacuated: zoneward target remove {}", t.name),
            n => t!("evacuating: {} left", plural(n, "sector", "sectors")),
        };
        let n = plural(o.copies, "sector", "sectors");
        let used = bytes(o.used_bytes);
        let name = left(&t.name, 12);
        let n = right(&listed(&n), 6);
        out.answer(format!("{name} {n}  {used:>9}  {}  {}", t.url, listed(&state)));
        for line in protection.iter().flat_map(protection_lines) {
            out.row(t!("{:<12} {line}", ""));
        }
        if protection.as_ref().is_some_and(|g| g.kept_days.is_some() || g.versions == Some(true)) {
            let line = t!("to recover deleted checkpoints: zoneward recover --kept --target {}", typed(&t.name));
            out.advise(t!("{:<12} {}", "", listed(&line)));
        }
        if let Some(device) = through {
            let line = t!("this node accesses it through {device}");
            out.row(t!("{:<12} {line}", ""));
        }
        out.row(t!("{:<12} {}", "", super::place::text(zone.state(), &places, t)));
        if let Some(swap_s) = t.swap_s {
            let line = t!("used in rotation with other disks, swapped every {}", span(swap_s.into()));
            out.row(t!("{:<12} {line}", ""));
        }
        for line in quotas::line(o).into_iter().chain(audits::lines(&pace, now_ms())) {
            out.row(t!("{:<12} {line}", ""));
        }
    }
    for t in zone.state().targets.values() {
        if let Some(m) = &t.misshown {
            out.row(t!(
                "{}: on {} it returned {}; the newest one was written to it again",
                t.name,
                local_time(m.at_ms),
                m.what
            ));
        }
    }
    out.json(&serde_json::json!({"schema": "zoneward.targets/1", "targets": rows}));
}

/// How a target protects deleted data, from the newest report or by asking it. `None` if it is unreachable.
fn protection_of(zone: &Zone, status: Option<&NodeStatus>, id: TargetId) -> Option<ProtectionStatus> {
    let reported = status.into_iter().flat_map(|s| s.reports.values());
    let newest = reported.filter_map(|r| Some((r.at_ms, r.guards.get(&id)?))).max_by_key(|(at, _)| *at);
    newest
        .map(|(_, protection)| protection.clone())
        .or_else(|| zoneward_backup::copies::bucket_locks::known(&**zone.target(id)?).ok())
}

/// A target's protection as lines. A target that simply deletes has none.
fn protection_lines(g: &ProtectionStatus) -> Vec<Text> {
    let mut lines = Vec::new();
    if !g.is_plain() {
        lines.push(protection_text(g));
    }
    lines.extend(g.concerns());
    lines
}

pub(crate) fn protection_text(g: &ProtectionStatus) -> Text {
    if let Some(days) = g.kept_days {
        let days = plural(u64::from(days), "day", "days");
        return t!("retains deleted data for {days}, measured by its own clock; no token can shorten this");
    }
    let text = match (g.locks, g.versions) {
        (Some(true), _) => "locks its data against deletion",
        (_, Some(true)) => "retains deleted versions, but cannot lock them",
        (None, _) | (_, None) => "may or may not lock its data: these credentials lack the permission to check",
        _ => "lets anyone with its credentials delete data immediately",
    };
    match g.kept {
        0 => Text::from(text),
        n => t!("{text:t}; still retains {}", plural(n, "deleted sector", "deleted sectors")),
    }
}
