//! `target test`: what a target can do, and how fast.

use std::cell::RefCell;

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::targets::by_name;
use zoneward_ops::targets::checks::{TargetTest, TargetTestEvent, test_known};
use zoneward_ops::targets::probe::{ProbeFinding, ProbeStep};
use zoneward_ops::text::units::bytes;
use zoneward_targets::{Capabilities, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::util::log::chain;

use crate::cli::GlobalArgs;
use crate::columns::{left, listed, word};
use crate::commands::context;

/// The steps, with their names in the output. `Range` is omitted, because it stores a sector on an empty target.
const STEPS: [(ProbeStep, &str); 6] = [
    (ProbeStep::Room, "can"),
    (ProbeStep::List, "answers"),
    (ProbeStep::Keep, "keeps"),
    (ProbeStep::Write, "writes"),
    (ProbeStep::Read, "reads"),
    (ProbeStep::Recover, "recovers"),
];

struct ProbeResult {
    what: &'static str,
    result: Result<Text, TargetError>,
}

pub fn test(g: &GlobalArgs, zone: &mut Zone, name: &str, size: u64) -> Result<i32, Failure> {
    let out = g.out();
    let id = by_name(zone.state(), name)?;
    let results = RefCell::new(Vec::new());
    let test = TargetTest { steps: &STEPS.map(|(step, _)| step), size, logs_in_again: false, goes_on: true };
    test_known(&context(g, zone), id, test, &|event| match event {
        TargetTestEvent::Passed(_, finding) => results.borrow_mut().push(Ok(text(finding))),
        TargetTestEvent::Failed(_, e) => results.borrow_mut().push(Err(e)),
        TargetTestEvent::Begun(_) | TargetTestEvent::Occupied(_) => {}
    })?;
    let all: Vec<_> =
        STEPS.iter().zip(results.take()).map(|((_, what), result)| ProbeResult { what, result }).collect();
    let bad = all.iter().filter(|t| t.result.is_err()).count();
    for t in &all {
        let text = t.result.as_ref().map_or_else(|e| t!("FAILED: {}", chain(e)), Clone::clone);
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

fn text(finding: ProbeFinding) -> Text {
    match finding {
        ProbeFinding::Can(c) => can(c),
        ProbeFinding::Listed { sectors: n, time } => {
            t!("listed {n} sectors of this zone in {} ms", time.as_millis())
        }
        ProbeFinding::Keeps(protection) => super::ls::protection_text(&protection),
        ProbeFinding::Moved(m) => t!("{} in {:.2} s: {}/s", bytes(m.len), m.seconds, bytes(m.per_second())),
        ProbeFinding::Recoverable => t!("a recovery can read it with these credentials"),
        ProbeFinding::Nothing => t!("it has no sectors to read yet"),
        // None of the steps finds these.
        ProbeFinding::Zones(_) | ProbeFinding::Range(_) => Text::default(),
    }
}

fn can(c: Capabilities) -> Text {
    let mut text = vec![t!("sectors up to {}", bytes(1 << c.max_class_log2))];
    text.push(
        if c.fixed_sectors { "each occupies its full size class" } else { "each occupies only its actual size" }.into(),
    );
    text.push(if c.resume { "resumes interrupted uploads" } else { "restarts interrupted uploads" }.into());
    text.extend(c.free_bytes.map(|n| t!("{} free", bytes(n))));
    Text::join(text.iter(), ", ")
}
