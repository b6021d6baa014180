//! Snapshots that a rogue forges while it leads. They are well-formed, and only their records are false.

use serde_json::json;
use zoneward_base::crypto::sha256;
use zoneward_model::commands::Command;
use zoneward_model::membership::roster::{RosterRole, by_owner};
use zoneward_model::records::{self, MemberState, Node, State, WipeState};
use zoneward_model::samples as s;

use super::{HONEST, MEMBER, STRANGER, WITNESS, Zone, id};
use crate::raft::wire::{Base64Bytes, Chunk, RaftRequest, encode};
use crate::raft::{Consensus, LogId, SnapshotMeta};

/// The file of a snapshot with the zone, the nodes and the backups of this state.
fn file(state: &State, meta: &SnapshotMeta) -> Vec<u8> {
    let (applied, membership) = (meta.last_log_id, &meta.last_membership);
    let mut lines = vec![
        json!({"format": 2, "applied": applied, "membership": membership, "next_seq": 1, "last_time_ms": 1}),
        json!(["zone", state.zone]),
        json!(["policy", state.policy]),
    ];
    lines.extend(state.nodes.values().map(|node| json!([format!("node/{}", node.id), node])));
    lines.extend(state.checkpoints.values().map(|c| json!([format!("checkpoint/{}", c.id), c])));
    lines.extend(state.layers.values().map(|layer| json!([format!("layer/{}", layer.id), layer])));
    lines.extend(state.sectors.values().map(|sector| json!([format!("sector/{}", sector.id), sector])));
    lines.extend(state.copies.values().map(|copy| json!([format!("copy/{}", copy.id), copy])));
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    format!("{text}{}\n", json!({"rows": lines.len() - 1, "sha256": sha256(&[text.as_bytes()])})).into_bytes()
}

impl Zone {
    fn forgery(&self, real: &State) -> State {
        let mut state = real.clone();
        let stranger = Node { id: id(STRANGER), public_key: s::public_key(STRANGER), ..real.nodes[&id(1)].clone() };
        let (zone, nodes) = (state.zone.as_mut().unwrap(), &mut state.nodes);
        match self.roll(14) {
            0 => drop(nodes.insert(stranger.id, stranger)),
            1 => nodes.get_mut(&id(WITNESS)).unwrap().standing = MemberState::Member,
            2 => {
                let node = nodes.get_mut(&id(self.pick(&HONEST))).unwrap();
                (node.standing, node.wipe) = (MemberState::Standby, Some(WipeState::Asked));
                let seats = &mut zone.roster.as_mut().unwrap().seats;
                seats.iter_mut().find(|seat| seat.node == node.id).unwrap().role = RosterRole::Wipe;
            }
            3 => nodes.get_mut(&id(4)).unwrap().public_key = stranger.public_key,
            4 => zone.owner_public = "cm9ndWU=".into(),
            5 => zone.owner_files.push(s::digest(255)),
            6 => zone.roster = None,
            kind @ (7 | 8) => {
                // A list that the rogue signed, with or without its own key as the owner's.
                let signed = by_owner(real, &s::key(MEMBER), id(MEMBER), None);
                let Ok(Command::ByOwner { roster, .. }) = signed else { panic!("{signed:?}") };
                zone.roster = Some(roster);
                if kind == 8 {
                    zone.owner_sign_public = s::public_key(MEMBER);
                }
            }
            back => {
                let Some(past) = self.past.iter().rev().nth(back % 2) else { return state };
                let (before, now) = (past.zone.clone().unwrap(), zone.clone());
                *zone = records::ZoneRecord { owner_words: now.owner_words, last_word: now.last_word, ..before };
                nodes.clone_from(&past.nodes);
            }
        }
        state
    }

    /// Forges the nodes or the owner's keys.
    pub(super) async fn forge_snapshot(&mut self, leader: &Consensus) {
        let forged = self.forgery(&leader.view());
        if self.signed.fault(&forged).is_some() {
            self.send_forged(leader, &forged).await;
        }
    }

    /// Sends an honest node a state that the owner did not sign. It must stop, name the sender, and start again.
    pub(super) async fn send_forged(&mut self, leader: &Consensus, forged: &State) {
        let real = leader.view();
        let number = self.pick(&HONEST);
        let victim = self.cluster.node(number.into());
        let (Some(vote), Some(last)) = leader.0.storage.last() else { return };
        let meta = SnapshotMeta {
            last_log_id: Some(LogId::new(last.leader_id, last.index + 5)),
            last_membership: (*leader.membership()).clone(),
            snapshot_id: format!("forged-{}", last.index),
        };
        let chunk = Chunk { vote, offset: 0, data: Base64Bytes(file(forged, &meta)), meta, done: true };
        victim.serve(leader.node(), &encode(&RaftRequest::Chunk(chunk)).unwrap()).await;
        self.count("forged snapshot");
        self.check(&victim);
        if self.report.broken.is_some() {
            return;
        }
        super::until("the node stops", || victim.metrics().stopped.is_some()).await;
        let (said, sender) = (victim.metrics().stopped.unwrap_or_default(), &real.nodes[&leader.node()].name);
        self.demand(said.contains(&format!("the state sent by {sender} was rejected")), "A1", || said.clone());
        self.cluster.crash(number.into()).await;
        self.start(number).await;
    }
}
