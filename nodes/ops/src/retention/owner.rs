//! Some changes let data be deleted sooner, and no node may decide them alone: it may be stolen.
//!
//! Their commands carry an [`OwnerApproval`]: the owner's signature of that one action, valid for ten minutes. The
//! owner's keys are unlocked only by the command line, and never travel over HTTP.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::{OwnerAction, OwnerApproval, message};
use zoneward_model::records::State;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

/// How long a signature of the owner is valid, ms: long enough for one command.
const WORD_MS: u64 = 600_000;

/// Asks the owner for their keys. Only the command line can: the keys never go over HTTP.
pub type OwnerKeyPrompt<'a> = &'a dyn Fn(&Zone) -> Result<OwnerKeys, Failure>;

pub(super) fn ask_owner(
    cx: &OpContext,
    unlock: OwnerKeyPrompt<'_>,
    act: OwnerAction<'_>,
) -> Result<OwnerApproval, Failure> {
    cx.read_zone(|zone| owner_word(&unlock(zone)?, zone.state(), act))
}

/// Lets grace periods and retention proceed without a node, until it is back.
pub fn excuse(cx: &OpContext, node: NodeId, unlock: OwnerKeyPrompt<'_>) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    if node == cx.me() {
        return Err(Failure::new(table::CHANGE_REFUSED, "this node is not offline"));
    }
    if let Some(record) = state.nodes.get(&node)
        && record.counts_time()
    {
        let owner = ask_owner(cx, unlock, OwnerAction::Excuse { node })?;
        cx.propose(Command::Excuse { node, owner })?;
    }
    Ok(OpOutcome::new(()))
}

/// Unlocks the keys with a passphrase that needs no prompt. A wrong one only adds a warning: signing is optional here.
pub(super) fn available_keys(
    cx: &OpContext,
    unlock: Option<OwnerKeyPrompt<'_>>,
    warnings: &mut Vec<Text>,
) -> Option<OwnerKeys> {
    match cx.read_zone(unlock?) {
        Ok(keys) => Some(keys),
        Err(failure) => {
            warnings.push(unsigned(&failure));
            None
        }
    }
}

/// The warning for a change that could not be signed.
pub(super) fn unsigned(failure: &Failure) -> Text {
    t!("the change is treated as made without the passphrase: {}", failure.what)
}

/// Signs one act for the zone as it is in `state`.
pub fn owner_word(keys: &OwnerKeys, state: &State, act: OwnerAction<'_>) -> Result<OwnerApproval, Failure> {
    let record = state
        .zone
        .as_ref()
        .ok_or_else(|| Failure::new(table::ZONE_UNFINISHED, "there is no zone in this state directory"))?;
    // The zone's time may be ahead of this machine's.
    let expires_ms = now_ms().max(state.last_time_ms) + WORD_MS;
    let signature = STANDARD.encode(keys.signing_key().sign(&message(record, act, expires_ms)));
    Ok(OwnerApproval { expires_ms, signature })
}
