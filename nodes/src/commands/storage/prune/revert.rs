//! Repairs checkpoints from the sectors that a prune of an earlier release has replaced too early.

use zoneward_model::retention::deletion::targets_to_revert_to;
use zoneward_model::retention::redundancy;
use zoneward_ops::errors::Failure;
use zoneward_restore::recover::revert_prunes;
use zoneward_zone::Zone;

use crate::cli::GlobalArgs;
use crate::commands::access::keys;
use crate::commands::operate;

const ADVICE: &str = "some checkpoints have lost data that a target still has in older sectors. To repair them: \
     zoneward check --with-owner-key";

/// Reverts if due and the passphrase was given. Otherwise it informs the user. A failure is only a warning.
pub fn revert_if_due(g: &GlobalArgs, zone: &mut Zone) {
    if !targets_to_revert_to(zone.state()).iter().any(|target| zone.target(*target).is_some()) {
        return;
    }
    let has_passphrase = crate::passphrase::is_given(g.passphrase_file.as_deref(), keys::VARIABLE);
    if !has_passphrase && zone.owner_keys().is_none() {
        g.out().warn(ADVICE);
    } else if let Err(failure) = revert(g, zone) {
        g.out().warn(t!("the checkpoints could not be repaired from older sectors: {}", failure.what));
    }
}

fn revert(g: &GlobalArgs, zone: &mut Zone) -> Result<(), Failure> {
    let owner = match zone.owner_keys() {
        Some(keys) => keys,
        None => keys::unlock(g, zone)?.keys.into(),
    };
    if zone.state().feature_level() < redundancy::LEVEL {
        let level = operate(g, zone, zoneward_ops::zone::feature_level::raise)?;
        g.out().say(t!("the repair requires a higher feature level. The zone is now at level {level}"));
    }
    let targets = zone.state().targets.keys().copied().collect();
    let repaired = revert_prunes(zone, &owner, &targets)?;
    g.out().say(t!("checkpoints repaired from the sectors that a prune had replaced: {repaired}"));
    Ok(())
}
