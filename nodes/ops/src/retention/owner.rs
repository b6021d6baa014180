//! The owner's signature for deletions that no node may decide alone.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_consensus::model::State;
use zoneward_consensus::owner::{Act, OwnerWord, message};
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::clock::now_ms;

use crate::Context;
use crate::errors::{Failure, table};

/// How long a word of the owner is valid, ms: long enough for one command.
const WORD_MS: u64 = 600_000;

/// Asks the owner for their keys. Only the command line can: the keys never go over HTTP.
pub type Unlock<'a> = &'a dyn Fn(&Zone) -> Result<OwnerKeys, Failure>;

pub(super) fn ask_owner(cx: &Context, unlock: Unlock<'_>, act: Act<'_>) -> Result<OwnerWord, Failure> {
    cx.read_zone(|zone| owner_word(&unlock(zone)?, zone.state(), act))
}

/// The keys by a passphrase that is at hand. A wrong one only adds a warning: the change needs none.
pub(super) fn keys_at_hand(cx: &Context, unlock: Option<Unlock<'_>>, warnings: &mut Vec<String>) -> Option<OwnerKeys> {
    cx.read_zone(unlock?).map_err(|failure| warnings.push(unsigned(&failure))).ok()
}

pub(super) fn unsigned(failure: &Failure) -> String {
    format!("the change counts as made without the passphrase: {}", failure.what)
}

pub fn owner_word(keys: &OwnerKeys, state: &State, act: Act<'_>) -> Result<OwnerWord, Failure> {
    let record = state.zone.as_ref().ok_or_else(|| Failure::new(table::ZONE_UNFINISHED, "this home has no zone"))?;
    // The zone's time may be ahead of this machine's.
    let expires_ms = now_ms().max(state.last_time_ms) + WORD_MS;
    let signature = STANDARD.encode(keys.signing_key().sign(&message(record, act, expires_ms)));
    Ok(OwnerWord { expires_ms, signature })
}
