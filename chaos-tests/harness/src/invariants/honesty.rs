//! A target counts as healthy until a step destroys data on it. A power cut or a full disk excuses nothing.

use std::collections::BTreeSet;

use super::{Invariant, Violation, broken};
use crate::history::{History, What};

pub const IT: Invariant = Invariant {
    name: "honesty",
    holds: "No daemon ends by itself, or gets a command that it cannot read. No healthy target is accused. No secret is in a log.",
    check,
};

/// How a leader rejects a log entry that it cannot decode. The first wording is that of releases up to 0.5.
const UNREADABLE_ENTRY: [&str; 3] = [
    "the zone refuses: an entry",
    "the zone refuses: a consensus log entry",
    "the zone refuses: cannot parse a consensus log entry",
];

fn check(history: &History) -> Result<(), Violation> {
    let mut harmed = BTreeSet::new();
    for (n, event) in history.events.iter().enumerate() {
        let host = &event.host;
        match &event.what {
            What::Ended { status, asked: false } => {
                return broken(&[n], format!("the daemon of {host} ended by itself, with {status}"));
            }
            What::Log { line } if UNREADABLE_ENTRY.iter().any(|words| line.contains(words)) => {
                return broken(&[n], format!("{host} proposed a command that its leader cannot read"));
            }
            What::Harmed => drop(harmed.insert(host)),
            What::Accused { of } if !harmed.contains(host) => {
                return broken(&[n], format!("no step harmed {host}, but the zone says: {of}"));
            }
            What::Secret { name, value } => {
                let leak =
                    history.events.iter().position(|e| matches!(&e.what, What::Log { line } if line.contains(value)));
                leak.map_or(Ok(()), |line| broken(&[line], format!("a log holds {name}")))?;
            }
            _ => {}
        }
    }
    Ok(())
}
