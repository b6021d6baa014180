//! Versions of single sources, and erasures.

use zoneward_base::ids::ErasureId;

use super::*;
use crate::retention::erasure::{ErasedPath, ErasureOrder, ErasureStep};
use crate::retention::versions::{VersionRef, forget_act};

/// An owned zone with ten full backups of one size. The odd ones read source 1, and the even ones source 2.
pub fn two_histories() -> State {
    let mut state = state_after(&owned_story()[..begin().len()]);
    for n in 1..=10 {
        all_done(&mut state, &backup(n, CheckpointKind::Full, 2 - n % 2, true));
    }
    state
}

pub fn version(s: u8, c: u8) -> VersionRef {
    VersionRef { source: source(s), checkpoint: checkpoint(c) }
}

/// Forgets versions without a signature.
pub fn forget_versions(versions: &[VersionRef]) -> Command {
    Command::ForgetVersions { versions: versions.to_vec(), now: false, owner: None }
}

pub fn forget_versions_by(state: &State, by: &SigningKey, versions: &[VersionRef], now: bool) -> Command {
    let owner = Some(word(state, by, forget_act(versions, now)));
    Command::ForgetVersions { versions: versions.to_vec(), now, owner }
}

pub fn erasure(n: u8) -> ErasureId {
    ErasureId(bytes(n))
}

/// The order to erase one path. The empty path is the whole source.
pub fn erasure_order(id: ErasureId, source: SourceId, path: &str, now: bool) -> ErasureOrder {
    let paths = [ErasedPath { source, path: path.into() }].into();
    ErasureOrder { id, names: vec![path.into()], paths, now, excludes: Vec::new(), removed: Vec::new() }
}

pub fn erase_by(state: &State, by: &SigningKey, order: ErasureOrder) -> Command {
    let owner = word(state, by, order.act());
    Command::Erase { step: ErasureStep::Order { order, owner } }
}

/// The reason why a state refuses a command; `None` if it does not.
pub fn refusal(state: &State, command: &Command) -> Option<Refusal> {
    let index = state.revision + 1;
    match apply(&mut state.clone(), index, 1000 + index, node(), command).0 {
        CommandOutcome::Done => None,
        CommandOutcome::Refused(why) => Some(why),
    }
}
