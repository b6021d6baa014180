//! The checker: pure functions of a history. Each holds for every beginning of a good history too, so a run can stop at
//! its first violation.
//!
//! A new invariant is a file with an [`Invariant`], and its name in [`ALL`].

pub mod backups;
mod changes;
mod claims;
pub mod costs;
mod deleted;
mod fire;
mod healing;
mod honesty;
mod kept;
mod moments;
mod objects;
mod one_side;
mod reads;
mod redundancy;
mod removed;
mod safe;
mod switch;
#[cfg(test)]
mod tests;

use crate::history::{History, Op, Outcome};

pub const ALL: [Invariant; 17] = [
    changes::IT,
    reads::IT,
    removed::IT,
    backups::IT,
    deleted::IT,
    moments::IT,
    kept::IT,
    safe::IT,
    redundancy::IT,
    costs::IT,
    fire::IT,
    honesty::IT,
    one_side::IT,
    switch::IT,
    objects::IT,
    claims::IT,
    healing::IT,
];

pub struct Invariant {
    pub name: &'static str,
    pub holds: &'static str,
    check: fn(&History) -> Result<(), Violation>,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub what: String,
    /// The lines of the history that contradict each other.
    pub lines: Vec<usize>,
}

fn broken(lines: &[usize], what: String) -> Result<(), Violation> {
    Err(Violation { what, lines: lines.into() })
}

/// The first violation of each invariant.
pub fn check(history: &History) -> Vec<(&'static str, Violation)> {
    ALL.iter()
        .filter_map(|i| Some((i.name, (i.check)(history).and_then(|()| demands(history, i.name)).err()?)))
        .collect()
}

fn demands(history: &History, name: &str) -> Result<(), Violation> {
    history.operations.iter().try_for_each(|o| match o.op {
        Op::Demand { invariant, that } if invariant == name && o.answer.outcome == Outcome::Refused => {
            let host = if o.host.is_empty() { "the zone" } else { o.host };
            broken(&[o.call], format!("{host} fails at \"{that}\": {}", o.answer.text))
        }
        _ => Ok(()),
    })
}
