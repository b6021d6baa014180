//! `target test`: what a target can do, and how fast.

use zoneward_actors::log::chain;
use zoneward_actors::zone::Zone;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::targets::probe::{Finding, Probe, Step};
use zoneward_ops::units::bytes;
use zoneward_targets::{Capabilities, TargetError};

use super::find_target;
use crate::columns::{left, listed, word};
use crate::output::Out;

/// One thing that was tried.
struct Tried {
    what: &'static str,
    result: Result<String, TargetError>,
}

pub fn test(zone: &Zone, out: Out, name: &str, size: u64) -> Result<i32, Failure> {
    let id = find_target(zone.state(), name)?;
    let Some(target) = zone.target(id) else {
        let why = zone.unreachable().iter().find(|u| u.target == id).map(|u| chain(&u.error));
        return Err(Failure::new(table::NO_USABLE_TARGET, format!("target {name} cannot be reached"))
            .why(why.unwrap_or_default())
            .help("zoneward target ls says more"));
    };
    let probe = Probe::of(zone, &**target, size);
    let all = Step::ALL.map(|step| Tried { what: step.name(), result: probe.run(step).map(text) });
    let bad = all.iter().filter(|t| t.result.is_err()).count();
    for t in &all {
        let text = t.result.as_ref().map_or_else(|e| format!("FAILED: {}", chain(e)), Clone::clone);
        out.answer(format!("{} {}", left(&word(t.what), 9), listed(&text)));
    }
    out.json(&serde_json::json!({
        "schema": "zoneward.target-test/1", "target": name, "passed": bad == 0,
        "results": all.iter().map(|t| serde_json::json!({
            "what": t.what, "passed": t.result.is_ok(), "text": t.result.as_ref().map_or_else(|e| chain(e), Clone::clone),
        })).collect::<Vec<_>>(),
    }));
    Ok(if bad == 0 { 0 } else { exit::TARGET })
}

fn text(finding: Finding) -> String {
    match finding {
        Finding::Can(c) => can(c),
        Finding::Listed { sectors: n, time } => format!("lists {n} sectors of this zone in {} ms", time.as_millis()),
        Finding::Keeps(guard) => super::ls::guard_text(&guard),
        Finding::Moved(m) => format!("{} in {:.2} s: {}/s", bytes(m.len), m.seconds, bytes(m.per_second())),
        Finding::NothingToRead => "it has no sector to read yet".into(),
    }
}

fn can(c: Capabilities) -> String {
    let mut text = vec![format!("sectors up to {}", bytes(1 << c.max_class_log2))];
    text.push(if c.fixed_sectors { "each takes its whole class" } else { "each takes only its own size" }.into());
    text.push(if c.resume { "resumes interrupted uploads" } else { "restarts interrupted uploads" }.into());
    text.extend(c.free_bytes.map(|n| format!("{} free", bytes(n))));
    text.join(", ")
}
