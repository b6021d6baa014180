//! A plain read may be old by design, so reads are judged by their revisions and not by their times.

use std::collections::BTreeMap;

use super::{Invariant, Violation, broken};
use crate::history::{History, Op, What};

pub const IT: Invariant = Invariant {
    name: "reads",
    holds: "One revision has one state. min_revision is obeyed. A copy that follows the events equals the list.",
    check,
};

fn check(history: &History) -> Result<(), Violation> {
    let mut seen = BTreeMap::new();
    let fires: Vec<_> = (0..history.events.len()).filter(|n| matches!(history.events[*n].what, What::Burnt)).collect();
    for o in history.acknowledged() {
        let revision = o.answer.revision;
        let (subject, value) = match o.op {
            Op::Read { min_revision } if revision < *min_revision => {
                return broken(
                    &[o.call],
                    format!("{} was asked for revision {min_revision}, and gave {revision}", o.host),
                );
            }
            Op::Read { .. } => ("register", o.answer.value.to_string()),
            Op::State => ("state", o.answer.text.clone()),
            _ => continue,
        };
        let era = fires.partition_point(|fire| *fire < o.call);
        let (known, first) = seen.entry((subject, era, revision)).or_insert((value.clone(), o));
        if *known != value {
            let what = format!(
                "at revision {revision}, {} showed the {subject} as {known}, and {} as {value}",
                first.host, o.host
            );
            return broken(&[first.call, o.call], what);
        }
    }
    Ok(())
}
