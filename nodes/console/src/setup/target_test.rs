//! The test of a target, line by line.

use maud::{Markup, html};
use zoneward_base::message::Text;
use zoneward_http::api::actions::target_checks::{TargetCheck, TargetCheckLine, TargetCheckOutcome};
use zoneward_ops::targets::probe::ProbeStep;
use zoneward_ops::text::units::bytes;

use crate::Visit;
use crate::widgets::parts::{StatusColor, english_sentence, name, state};

pub fn lines(v: &Visit, check: &TargetCheck) -> Markup {
    html! {
        ol.card.lines {
            @for line in &check.lines { li data-step=(format!("{:?}", line.step).to_lowercase()) {
                @match line.state {
                    TargetCheckOutcome::Running => (state(StatusColor::Plain, say!(v, "{step}…", step = trying(v, line.step)))),
                    TargetCheckOutcome::Passed => (state(tone(line), html! {
                        (passed(v, line)) @if !line.zones.is_empty() { " " (name(format!("({})", line.zones.join(", ")))) }
                    })),
                    TargetCheckOutcome::Failed => {
                        (state(StatusColor::Bad, html! { strong { (failed(v, line.step)) } }))
                        @if !line.zones.is_empty() { p { (say!(v, "It holds the zone ")) (name(line.zones.join(", "))) } }
                        @if let Some(why) = &line.why {
                            @let why = v.shown(why);
                            @for part in why.lines() { p.hush { (english_sentence(v, Text::plain(part))) } }
                        }
                    }
                }
            } }
            @for warning in check.warnings.iter().chain(&check.caveat) { li { (state(StatusColor::Warn, english_sentence(v, warning))) } }
        }
    }
}

/// A step that had nothing to try gets no tick.
fn tone(line: &TargetCheckLine) -> StatusColor {
    let is_untried = line.tried == Some(false) || line.step == ProbeStep::Read && line.bytes_per_second.is_none();
    if is_untried { StatusColor::Plain } else { StatusColor::Good }
}

fn trying(v: &Visit, step: ProbeStep) -> String {
    match step {
        ProbeStep::Reach | ProbeStep::Fingerprint | ProbeStep::Login => say!(v, "Calling it"),
        ProbeStep::Content | ProbeStep::List => say!(v, "Looking at what it holds"),
        ProbeStep::Room | ProbeStep::Keep => say!(v, "Asking what it can do"),
        ProbeStep::Write => say!(v, "Writing"),
        ProbeStep::Range | ProbeStep::Read => say!(v, "Reading"),
        ProbeStep::Add => say!(v, "Adding it to the zone"),
    }
}

fn passed(v: &Visit, line: &TargetCheckLine) -> String {
    let speed = line.bytes_per_second.map(bytes);
    match line.step {
        ProbeStep::Reach => say!(v, "It answers"),
        ProbeStep::Fingerprint => say!(v, "It has the right fingerprint"),
        ProbeStep::Login => say!(v, "It takes the credentials"),
        ProbeStep::Content => match line.other_zones {
            None | Some(0) => say!(v, "It is new: it holds no backups"),
            Some(n) => say!(
                v,
                "It also holds {n}; this one gets a folder of its own",
                n = v.many(n, "other zone", "other zones")
            ),
        },
        ProbeStep::Room => match line.free_bytes {
            Some(n) => say!(v, "{n} are free", n = bytes(n)),
            None => say!(v, "It does not tell its free room"),
        },
        ProbeStep::List => say!(v, "It lists its files"),
        ProbeStep::Keep => match line.keeps {
            Some(true) => say!(v, "It can keep what is deleted for a while"),
            Some(false) => say!(v, "It keeps no copy of deleted files"),
            None => say!(v, "It does not tell whether it keeps what is deleted"),
        },
        ProbeStep::Write => say!(v, "It stores {n} a second", n = speed.unwrap_or_default()),
        ProbeStep::Range if line.tried == Some(false) => {
            say!(v, "Reading a range can be tested after its first backup")
        }
        ProbeStep::Range => say!(v, "It can read a part of a file"),
        ProbeStep::Read => match speed {
            Some(n) => say!(v, "It gives {n} a second"),
            None => {
                say!(v, "Its speed of reading can be measured after its first backup")
            }
        },
        ProbeStep::Add => say!(v, "It is added to the zone"),
    }
}

pub fn failed(v: &Visit, step: ProbeStep) -> String {
    match step {
        ProbeStep::Reach => say!(v, "It cannot be reached"),
        ProbeStep::Fingerprint => say!(v, "Its fingerprint is not the expected one"),
        ProbeStep::Login => say!(v, "The target does not let this device in"),
        ProbeStep::Content => say!(v, "Something else lies there already"),
        ProbeStep::Room | ProbeStep::Keep => say!(v, "It does not say what it can do"),
        ProbeStep::List => say!(v, "It does not list all of its files"),
        ProbeStep::Write => say!(v, "Nothing can be written to it"),
        ProbeStep::Range => say!(v, "It does not give back a range of a file"),
        ProbeStep::Read => say!(v, "A backup on it cannot be read"),
        ProbeStep::Add => say!(v, "Adding it did not finish"),
    }
}
