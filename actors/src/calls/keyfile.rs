//! When the owner changes the passphrase or the recovery words on one node, the others still have the old key file.
//! This file brings them the new one.
//!
//! The state lists the hashes of all key files, the newest last. A node with an older file fetches the newest over its
//! links, and accepts it only with that hash and the same signing key. A file that the zone does not know is kept: it
//! may come from an interrupted change.

use std::sync::{Arc, Weak};
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, files, io_at};
use zoneward_zone::keys::sealed_key::{has_new_words, newer, retire};

use crate::handler::alive;
use crate::node::RunningNode;

/// How long another node may take to hand it over, ms.
const ASK_MS: u64 = 2_000;

fn read(home: &StateDir) -> Result<Vec<u8>, ZoneError> {
    Ok(files::OWNER_KEY.read(home.dir()).map_err(io_at("read", &home.owner_key()))?)
}

/// The nodes that have the owner's key file. The owner may change it on one that is on standby.
fn holders(state: &State) -> Vec<NodeId> {
    let holds = |standing| matches!(standing, MemberState::Member | MemberState::Draining | MemberState::Standby);
    state.nodes.values().filter(|n| holds(n.standing) && n.wipe.is_none()).map(|n| n.id).collect()
}

/// Hands the sealed keys to the nodes that hold them.
pub struct KeyFileHandler(pub Weak<RunningNode>);

impl RpcHandler for KeyFileHandler {
    fn handle(&self, from: NodeId, _: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            if !holders(&node.cluster.view()).contains(&from) {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data may request this",
                ));
            }
            let home = node.parts.as_ref().map(|p| p.home.clone());
            let home = home.ok_or_else(|| CallRefusal::new(CallRetry::Never, "a witness has no keys"))?;
            let file = tokio::task::spawn_blocking(move || read(&home)).await;
            let file = file.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            file.map_err(|_| CallRefusal::new(CallRetry::Later, "the owner key file cannot be read on that node"))
        })
    }
}

/// A kit with old recovery words must not be left for printing.
fn retire_kit(home: &StateDir) -> Result<(), ZoneError> {
    let kit = home.recovery_kit();
    match fsx::rename(&kit, &files::OLD_RECOVERY_KIT.path(home.dir())) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        done => Ok(done.map_err(io_at("rename", &kit))?),
    }
}

/// Gets the newest file, if this node's is known to be an older one.
pub(crate) fn step(node: &Arc<RunningNode>) -> Result<(), ZoneError> {
    let Some(parts) = &node.parts else { return Ok(()) };
    let state = node.cluster.view();
    let Some(zone) = state.zone.as_ref().filter(|z| z.owner_files.len() > 1) else { return Ok(()) };
    let own = read(&parts.home)?;
    let Some(wanted) = newer(zone, sha256(&[&own])) else { return Ok(()) };
    let others: Vec<NodeId> = holders(&state).into_iter().filter(|id| *id != node.id()).collect();
    for (_, answer) in node.cluster.ask_all(&others, kind::OWNER_KEY, &[], Duration::from_millis(ASK_MS)) {
        let Ok(bytes) = answer else { continue };
        if sha256(&[&bytes]) != wanted {
            continue;
        }
        let Ok(file) = OwnerKeyFile::from_bytes(&bytes) else { continue };
        if file.public().sign_public() == parts.owner().sign_public() {
            if has_new_words(&own, &bytes) {
                retire_kit(&parts.home)?;
            }
            retire(&parts.home, &[own])?;
            return Ok(files::OWNER_KEY.write(parts.home.dir(), &bytes)?);
        }
    }
    // The nodes that have the file are offline. The next round retries.
    Ok(())
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::Digest;

    use super::*;

    #[test]
    fn only_a_key_file_known_to_be_older_is_replaced() {
        let d = |n| Digest([n; 32]);
        let mut state = zoneward_model::records::State::default();
        let create = zoneward_model::commands::Command::CreateZone {
            zone: zoneward_sectors::ids::ZoneId([1; 16]),
            name: "home".into(),
            owner_fingerprint: d(0),
            owner_public: String::new(),
            owner_sign_public: String::new(),
            sector_min_log2: 20,
            sector_max_log2: 36,
            zstd_level: 3,
            secret_epoch: 1,
        };
        zoneward_model::commands::apply::apply(&mut state, 1, 1, NodeId([1; 16]), &create);
        let mut zone = state.zone.unwrap();
        assert_eq!(newer(&zone, d(1)), None);
        zone.owner_files = vec![d(1), d(2), d(3)];
        assert_eq!((newer(&zone, d(1)), newer(&zone, d(2))), (Some(d(3)), Some(d(3))));
        assert_eq!((newer(&zone, d(3)), newer(&zone, d(4))), (None, None), "one that is unknown may be newer still");
    }
}
