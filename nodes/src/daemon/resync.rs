//! Messages for a state directory whose state is damaged or old, in a zone with other nodes. They advise continuing
//! alone only if those cannot supply the state, as that would create a second zone on the same targets.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use tracing::warn;
use zoneward_actors::node::known_zone::KnownZone;
use zoneward_actors::node::resync::{self, ResyncWait};
use zoneward_base::message::Text;
use zoneward_consensus::store::{Store, StoreError};
use zoneward_ops::errors::{Failure, table};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, StateDirError};
use zoneward_zone::util::log::chain;

use super::notify;

const START: &str = "start the daemon to fetch the state from the zone's other nodes: zoneward up";
const JOIN: &str =
    "join again with an empty state directory: zoneward node invite on another node, then zoneward node replace";

/// Opens the store for a daemon, and waits for the other nodes' state if it has to.
pub(super) fn open_store(home: &StateDir, stop: &AtomicBool) -> Result<Store, ZoneError> {
    resync::open_store(home, stop, |waits| match waits {
        // This wait depends on other nodes, and must not delay the boot of this one.
        ResyncWait::Begun => notify::ready("waiting for the zone's state from another node"),
        waits => {
            let Failure { why, help, .. } = failure(waits);
            warn!(
                error = why.as_ref().map(Text::english),
                help = help.as_ref().map(Text::english),
                "this node has no new state yet"
            );
        }
    })
}

/// Fails if the state directory waits for a new state.
pub(crate) fn refuse_while_noted(dir: &Path) -> Result<(), Failure> {
    resync::waits(dir).map_or(Ok(()), |waits| Err(failure(&waits)))
}

pub(crate) fn explain(dir: &Path, e: ZoneError) -> Failure {
    let is_damaged = matches!(e, ZoneError::Store(StoreError::Damaged(_)));
    let is_gone = matches!(e, ZoneError::Unfinished | ZoneError::Home(StateDirError::NoZone(_)));
    match resync::waits(dir) {
        Some(waits) if is_damaged || is_gone || matches!(e, ZoneError::Home(StateDirError::Busy { .. })) => {
            failure(&waits)
        }
        _ if is_damaged && KnownZone::read(dir).is_some() => Failure::new(table::STATE_DAMAGED, chain(&e)).help(START),
        _ if is_gone && KnownZone::kept(dir).is_some() => failure(&ResyncWait::Begun),
        _ => e.into(),
    }
}

fn failure(waits: &ResyncWait) -> Failure {
    let failure = Failure::new(
        table::STATE_AWAITED,
        "this node's state is damaged or out of date, and the node is waiting for a fresh copy",
    );
    match waits {
        ResyncWait::Begun => failure.help(START),
        ResyncWait::Silent { devices } => {
            failure.why(t!("no other node responds: {}", Text::join(devices.iter(), ", "))).help(
                "turn them on, and run zoneward up on them and on this node. Only if all of them are permanently \
                 lost: zoneward --home DIR recover --target URL",
            )
        }
        ResyncWait::Older { devices } => failure
            .why(t!("the zoneward on {} is too old to send the state", Text::join(devices.iter(), ", ")))
            .help_elsewhere(t!("update it there. Otherwise: {JOIN:t}")),
        ResyncWait::Refused { devices } => failure
            .why(t!("this node was removed: its key is not accepted by {}", Text::join(devices.iter(), ", ")))
            .help_elsewhere(JOIN),
        ResyncWait::Leader => {
            failure.why("other nodes respond, but the leader has not sent the state yet").help_elsewhere(
                "keep zoneward up running here. zoneward node ls on another node shows which one is the leader",
            )
        }
        ResyncWait::Majority { newest } => {
            let failure = failure.why(
                "the state cannot be fetched, because the other nodes that respond have no quorum without this one",
            );
            match newest {
                Some(name) => failure.help_elsewhere(t!(
                    "start the other voting nodes. If there are none, or they are permanently lost, run this on \
                     {name}, which has the newest state: zoneward zone recover-quorum"
                )),
                None => failure.help_elsewhere("start the other voting nodes"),
            }
        }
        ResyncWait::Doubled { by } => failure
            .why(t!("{by} has detected another machine running with a copy of this state directory"))
            .help_elsewhere(
                "to keep this machine, shut the other one down permanently, and restart the daemon here. To keep \
                 both, join this one again with an empty state directory: zoneward node invite on another node",
            ),
        ResyncWait::Failed { why } => {
            failure.why(why.clone()).help_elsewhere(t!("the daemon will retry. Otherwise: {JOIN:t}"))
        }
    }
}
