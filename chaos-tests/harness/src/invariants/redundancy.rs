//! The harness learns what a target holds only from its own probes, in which it recovers from a copy of that target.
//! What one probe has restored, each later probe of that target must restore too, and so must the zone.

use std::collections::BTreeMap;

use super::{Invariant, Violation, broken};
use crate::history::{History, Op, Operation, What};

pub const IT: Invariant = Invariant {
    name: "redundancy",
    holds: "A backup that a target once restored alone comes back from it, until it is forgotten or that target is harmed.",
    check,
};

fn check(history: &History) -> Result<(), Violation> {
    // For each target and backup, the last probe that restored it.
    let mut proofs: BTreeMap<(&String, &String), &Operation> = BTreeMap::new();
    for o in history.operations.iter().filter(|o| o.end != usize::MAX) {
        match o.op {
            Op::Probe { target, backup } => {
                if let Some(proof) = proofs.get(&(target, backup)) {
                    compare(history, target, backup, proof, o, "a recovery from it")?;
                }
                if o.answer.is_ok() {
                    proofs.insert((target, backup), o);
                }
            }
            Op::RestoreOld { backup } => {
                for ((target, _), proof) in proofs.iter().filter(|((_, proved), _)| *proved == backup) {
                    compare(history, target, backup, proof, o, "the zone")?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// True if the target was harmed, or the backup forgotten, between two lines of the history.
fn is_excused(history: &History, target: &str, backup: &String, from: usize, to: usize) -> bool {
    history.events[from..to].iter().any(|event| match &event.what {
        What::Harmed => event.host == target,
        What::Call(Op::Forget { checkpoints }) => checkpoints.contains(backup),
        _ => false,
    })
}

fn compare(
    history: &History,
    target: &str,
    backup: &String,
    proof: &Operation,
    later: &Operation,
    by: &str,
) -> Result<(), Violation> {
    if is_excused(history, target, backup, proof.call, later.end) {
        return Ok(());
    }
    let what = if !later.answer.is_ok() {
        format!("fails: {}", later.answer.text)
    } else if later.answer.folders != proof.answer.folders {
        "gives other files".into()
    } else {
        return Ok(());
    };
    broken(&[proof.call, later.call], format!("{target} alone once restored {backup}, and now {by} {what}"))
}
