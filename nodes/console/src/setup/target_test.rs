//! The test of a target, line by line.

use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::api::actions::target_checks::{TargetCheck, TargetCheckLine, TargetCheckOutcome};
use zoneward_ops::targets::probe::ProbeStep;
use zoneward_ops::text::units::bytes;

use crate::PageRequest;
use crate::widgets::parts::{StatusColor, english_sentence, name, state};

pub fn lines(v: &PageRequest, check: &TargetCheck) -> Html {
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
                        @if !line.zones.is_empty() { p { (say!(v, "It contains the zone ")) (name(line.zones.join(", "))) } }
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

fn trying(v: &PageRequest, step: ProbeStep) -> String {
    match step {
        ProbeStep::Reach | ProbeStep::Fingerprint | ProbeStep::Login => say!(v, "Connecting"),
        ProbeStep::Content | ProbeStep::List => say!(v, "Checking the contents"),
        ProbeStep::Room | ProbeStep::Keep => say!(v, "Checking supported features"),
        ProbeStep::Write => say!(v, "Writing"),
        ProbeStep::Range | ProbeStep::Read | ProbeStep::Recover => say!(v, "Reading"),
        ProbeStep::Add => say!(v, "Adding it to the zone"),
    }
}

fn passed(v: &PageRequest, line: &TargetCheckLine) -> String {
    let speed = line.bytes_per_second.map(bytes);
    match line.step {
        ProbeStep::Reach => say!(v, "The target is reachable"),
        ProbeStep::Fingerprint => say!(v, "The fingerprint matches"),
        ProbeStep::Login => say!(v, "The credentials were accepted"),
        ProbeStep::Content => match line.other_zones {
            None | Some(0) => say!(v, "The target is new and contains no backups"),
            Some(n) => say!(
                v,
                "The target also contains {n}; this zone gets its own folder",
                n = v.many(n, "other zone", "other zones")
            ),
        },
        ProbeStep::Room => match line.free_bytes {
            Some(n) => say!(v, "Free space: {n}", n = bytes(n)),
            None => say!(v, "The target does not report its free space"),
        },
        ProbeStep::List => say!(v, "Files can be listed"),
        ProbeStep::Keep => match line.keeps {
            Some(true) => say!(v, "The target can keep deleted files for a while"),
            Some(false) => say!(v, "The target does not keep deleted files"),
            None => say!(v, "The target does not report whether it keeps deleted files"),
        },
        ProbeStep::Write => say!(v, "Write speed: {n} per second", n = speed.unwrap_or_default()),
        ProbeStep::Range if line.tried == Some(false) => {
            say!(v, "Range reads can be tested after the first backup")
        }
        ProbeStep::Range => say!(v, "Range reads are supported"),
        ProbeStep::Read => match speed {
            Some(n) => say!(v, "Read speed: {n} per second"),
            None => {
                say!(v, "Read speed can be measured after the first backup")
            }
        },
        ProbeStep::Recover => say!(v, "A recovery can read the target"),
        ProbeStep::Add => say!(v, "Added to the zone"),
    }
}

pub fn failed(v: &PageRequest, step: ProbeStep) -> String {
    match step {
        ProbeStep::Reach => say!(v, "The target is unreachable"),
        ProbeStep::Fingerprint => say!(v, "The fingerprint does not match the expected one"),
        ProbeStep::Login => say!(v, "The target denied access to this node"),
        ProbeStep::Content => say!(v, "The location already contains other data"),
        ProbeStep::Room | ProbeStep::Keep => say!(v, "Could not determine which features the target supports"),
        ProbeStep::List => say!(v, "Could not list all files on the target"),
        ProbeStep::Write => say!(v, "Could not write to the target"),
        ProbeStep::Range => say!(v, "Could not read a byte range of a file"),
        ProbeStep::Read => say!(v, "Could not read a backup on the target"),
        ProbeStep::Recover => say!(v, "A recovery could not read the target"),
        ProbeStep::Add => say!(v, "Could not finish adding the target"),
    }
}
