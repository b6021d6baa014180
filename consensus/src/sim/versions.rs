//! What a user does with the history of one source, from feature level 6 on.

use zoneward_base::ids::{ErasureId, SourceId};
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::records::State;
use zoneward_model::retention::erasure::{ErasedTotals, ErasureStep};
use zoneward_model::retention::previous_policy::ConfirmedChanges;
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention};
use zoneward_model::retention::versions::LEVEL;
use zoneward_model::samples as s;

use super::net::Net;

fn pick<T>(dice: &Net, mut all: Vec<T>) -> Option<T> {
    let at = dice.roll(all.len() as u64) as usize;
    if at < all.len() { Some(all.swap_remove(at)) } else { None }
}

/// Draws a command, which the zone may refuse. `fresh` is an id that nothing has yet.
pub fn draw(state: &State, dice: &Net, fresh: [u8; 16]) -> Option<Command> {
    if state.feature_level() < LEVEL {
        return None;
    }
    let source = pick(dice, state.sources_ever().map(|source| source.id).collect())?;
    Some(match dice.roll(16) {
        0..9 => forget_or_remember(state, dice, source)?,
        9 => {
            let rules = RetentionPolicy { last: 1 + dice.roll(5) as u32, ..RetentionPolicy::default() };
            let all = vec![SourceRetention::Inherit, SourceRetention::KeepAll, SourceRetention::Rules(rules)];
            Command::SetSourceRetention { source, retention: pick(dice, all)? }
        }
        10 if !state.policy.former.sources.is_empty() => {
            let sources = state.policy.former.sources.keys().copied().collect();
            let confirmed = ConfirmedChanges { sources, ..ConfirmedChanges::default() };
            let owner = s::word(state, &s::owner(), OwnerAction::KeepLess { digest: confirmed.digest(&state.policy) });
            Command::ConfirmRetention { confirmed, owner }
        }
        10 => Command::SeparateHistories {},
        11 => {
            Command::RenameSource { source, path: format!("/moved/{}", SourceId(fresh)).into(), excludes: Vec::new() }
        }
        12 => Command::Erase { step: ErasureStep::Cancel { id: state.erasures().last()?.order.id } },
        _ => s::erase_by(state, &s::owner(), s::erasure_order(ErasureId(fresh), source, "secret", dice.roll(2) == 0)),
    })
}

fn forget_or_remember(state: &State, dice: &Net, source: SourceId) -> Option<Command> {
    let version = pick(dice, state.versions(source))?;
    let versions = vec![pick(dice, version.references().collect())?];
    Some(if version.task.forgotten.is_some() && dice.roll(2) == 0 {
        Command::RememberVersions { versions }
    } else if dice.roll(2) == 0 {
        s::forget_versions(&versions)
    } else {
        s::forget_versions_by(state, &s::owner(), &versions, dice.roll(3) > 0)
    })
}

/// What a prune that runs now takes out of a source's catalogs.
pub fn erased_from(state: &State, source: SourceId) -> Option<ErasedTotals> {
    let mut due = state.erasures().iter().filter(|erasure| erasure.is_due(state));
    if due.any(|erasure| erasure.order.sources().contains(&source)) {
        return Some(ErasedTotals { files: 1, bytes: 10, ..ErasedTotals::default() });
    }
    None
}
