//! Ends a split brain: two parts of a zone have gone on separately, and each has made backups.
//!
//! One history is kept, usually the one that the targets show. It adopts the backups of the other one, and the targets
//! that hold them. This node becomes the only voter of a new generation. The others stay members, and put their own
//! states aside when they meet it.
//!
//! No work may be lost: a backup whose files the newest one lacks gets a tag that exempts it from retention.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::heads::freshness::is_unknown;
use zoneward_backup::heads::headchain::SignedHead;
use zoneward_backup::heads::offline_import::in_state;
use zoneward_backup::retention::UNDELETED;
use zoneward_consensus::force_quorum;
use zoneward_consensus::raft::Peer;
use zoneward_consensus::store::StoreError;
use zoneward_model::commands::Command;
use zoneward_model::limits::STARTS_SKIPPED;
use zoneward_model::membership::fork_merge::{ForkMerge, removed_in};
use zoneward_model::membership::roster;
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_model::records::{Checkpoint, MemberState, State, Task, TaskState};
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecrets};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::count_start;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;
use zoneward_zone::{Zone, open_credentials, seal_credentials};

use super::force_quorum::{
    ask_targets, end_work, generation, new_store, put_in_place, record_superseded, supersede_heads, target_name,
};
use super::new_home::head_record;
use super::target_heads::record_own;
use super::{ForceQuorumError, FoundState, RecoverError, SearchNote, find};

/// A zone as it will be after the merge.
#[derive(Debug)]
pub struct ReunitedZone {
    pub state: State,
    /// The target whose state is kept. `None`: this state directory's is.
    pub from: Option<String>,
    /// The discarded history, as far as it is known here.
    pub other: Option<State>,
    pub adopted: usize,
    /// The backups whose work the newest one lacks.
    pub covered: Vec<CoveredBackup>,
    /// The nodes that only the other history has removed.
    pub removed: Vec<NodeId>,
    /// The targets that may know of a third history.
    pub unasked: Vec<SearchNote>,
    secrets: ZoneSecrets,
}

/// A backup of one history, whose files the other history's source never had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoveredBackup {
    pub source: SourceId,
    pub checkpoint: CheckpointId,
}

/// The last backup that read a source, and is not forgotten or synthetic.
fn last_reading(state: &State, source: SourceId) -> Option<(&Checkpoint, &Task)> {
    for checkpoint in state.complete().into_iter().rev() {
        if checkpoint.forgotten.is_some() || checkpoint.rewrite.is_some() {
            continue;
        }
        if let Some(task) = checkpoint.content_of(source)
            && task.state == TaskState::Done
        {
            return Some((checkpoint, task));
        }
    }
    None
}

/// The backups that later ones would hide. Call this before the histories are merged. `zone` has one of them.
fn covered_backups(kept: &State, other: &State, zone: &Zone) -> Vec<CoveredBackup> {
    let mut all = Vec::new();
    for source in kept.sources.keys().copied() {
        let Some(ours) = last_reading(kept, source) else { continue };
        let Some(theirs) = last_reading(other, source) else { continue };
        let (earlier, later, later_history) =
            if theirs.1.order() < ours.1.order() { (theirs, ours, kept) } else { (ours, theirs, other) };
        if !knows(later_history, earlier) {
            all.push(CoveredBackup { source, checkpoint: earlier.0.id });
        }
        // A recovery has given this node the older files, and its next backup reads those.
        let is_here = |state: &State| state.sources.get(&source).is_some_and(|it| it.is_on(zone.node()));
        if is_here(zone.state()) && !is_here(later_history) && !knows(zone.state(), later) {
            all.push(CoveredBackup { source, checkpoint: later.0.id });
        }
    }
    all
}

/// Whether a history has a backup of a source, as that checkpoint or as the same layers.
fn knows(history: &State, (checkpoint, task): (&Checkpoint, &Task)) -> bool {
    history.checkpoints.get(&checkpoint.id).is_some_and(Checkpoint::is_complete)
        || task.layers.iter().all(|layer| history.layers.contains_key(layer))
}

/// One history, with the secrets of its keys.
struct KeyedHistory {
    state: State,
    secrets: ZoneSecrets,
}

impl KeyedHistory {
    fn keys(&self) -> Result<ZoneKeys, ZoneError> {
        let zone = self.state.zone.as_ref().ok_or(ZoneError::Unfinished)?;
        Ok(ZoneKeys::derive(zone.id, self.secrets.clone(), zone.secret_epoch))
    }
}

/// The state that an unknown head names.
fn history_on(zone: &Zone, id: TargetId, owner: &OwnerKeys) -> Result<KeyedHistory, ForceQuorumError> {
    let unreadable = |why| ForceQuorumError::Unreadable { target: target_name(zone, id), why };
    let at = zone.target(id).ok_or_else(|| unreadable(None))?;
    let FoundState { mut state, head, head_text, secret, seen_heads, .. } =
        match find(at, zone.keys().alias(id), owner, true) {
            Ok(FoundState { lone_signer: Some(signer), .. }) => return Err(ForceQuorumError::Unbacked(signer)),
            Ok(found) if found.doubt().is_none() => found,
            Ok(_) => return Err(unreadable(None)),
            Err(RecoverError::Zone(e)) => return Err(e.into()),
            Err(e) => return Err(unreadable(Some(chain(&e)))),
        };
    state.head = head.zip(head_text).map(|(head, text)| head_record(&head, &text));
    record_own(&mut state, &seen_heads);
    Ok(KeyedHistory { state, secrets: secret })
}

impl ReunitedZone {
    /// Plans a reunion. It changes nothing.
    pub fn plan(zone: &Zone, owner: &OwnerKeys) -> Result<Self, ForceQuorumError> {
        let (heads, unasked) = ask_targets(zone);
        let me = zone.node();
        let own = KeyedHistory { state: zone.state().clone(), secrets: zone.keys().secrets() };
        let rank = |(_, head): &&(TargetId, SignedHead)| (head.payload.generation, head.payload.n);
        let (mut kept, other, from) =
            match heads.iter().filter(|(id, head)| is_unknown(zone, *id, head)).max_by_key(rank) {
                // The owner has ended that generation already.
                Some((id, head)) if head.payload.generation < generation(&own.state) => {
                    (own, Some(history_on(zone, *id, owner)?), None)
                }
                Some((id, _)) => (history_on(zone, *id, owner)?, Some(own), Some(target_name(zone, *id))),
                None => (own, None, None),
            };
        let mut removed: Vec<NodeId> = Vec::new();
        if let Some(other) = &other {
            removed.extend(removed_in(&other.state, &kept.state));
        }
        if !kept.state.takes_records_of(me) || removed.contains(&me) {
            return Err(ForceQuorumError::Removed);
        }
        let superseded = match &other {
            Some(other) => &other.state,
            None => zone.state(),
        };
        supersede_heads(&mut kept.state, superseded, &heads);
        end_work(&mut kept.state, me);
        let mut covered = Vec::new();
        let mut adopted = 0;
        if let Some(other) = &other {
            covered = covered_backups(&kept.state, &other.state, zone);
            adopted = merge(zone, &mut kept, other, &heads)?;
        }
        covered.retain(|it| kept.state.checkpoints.contains_key(&it.checkpoint));
        for it in &covered {
            // No retention policy forgets a backup with this tag.
            if let Some(checkpoint) = kept.state.checkpoints.get_mut(&it.checkpoint) {
                checkpoint.tags.insert(UNDELETED.into());
            }
        }
        let KeyedHistory { state, secrets } = kept;
        let other = other.map(|other| other.state);
        Ok(Self { state, from, other, adopted, covered, removed, unasked, secrets })
    }

    /// Makes the planned state this state directory's.
    pub fn apply(&self, zone: &Zone, owner: &OwnerKeys, addresses: &BTreeMap<NodeId, Peer>) -> Result<(), ZoneError> {
        let home = &zone.home;
        let me = zone.node();
        let signer = owner.signing_key();
        let mut state = self.state.clone();
        let starts = [zone.state(), &state].iter().filter_map(|s| s.nodes.get(&me)).map(|n| n.incarnation).max();
        count_start(home.dir(), starts.unwrap_or(0).saturating_add(STARTS_SKIPPED))?;
        // A node whose state directory was restored from an old copy counts its starts from a lower number.
        for node in state.nodes.values_mut() {
            node.incarnation = node.incarnation.min(1);
        }
        let serial = self.other.iter().chain([&state]).filter_map(State::roster).map(|roster| roster.serial).max();
        let record = state.zone.as_mut().ok_or(ZoneError::Unfinished)?;
        let id = record.id;
        let generation = record.generation.saturating_add(1);
        record.reunion = Some(ForkMerge::signed(id, generation, me, signer));
        if let Some(roster) = &mut record.roster
            && let Some(serial) = serial
        {
            roster.serial = serial;
        }
        let mut members = BTreeMap::new();
        for node in state.nodes.values() {
            if node.standing == MemberState::Faulty || self.removed.contains(&node.id) {
                continue;
            }
            let address = addresses.get(&node.id).map(|peer| peer.address.clone()).unwrap_or_default();
            members.insert(node.id, Peer { address, public_key: node.public_key.clone() });
        }
        let mut store = new_store(home)?.seeded(state, me, members)?;
        let signature = STANDARD.encode(signer.sign(&force_quorum::message(id, generation, me)));
        store.propose(
            now_ms(),
            me,
            Command::VouchAnew { word: FirstVoterVoucher { generation, node: me, signature } },
        )?;
        for node in self.removed.iter().copied() {
            store.propose(now_ms(), me, Command::RemoveNode { node })?;
        }
        if serial.is_some() {
            let signed = roster::by_owner(store.state(), signer, me, None).map_err(StoreError::Refused)?;
            store.propose(now_ms(), me, signed)?;
        }
        zoneward_zone::keys::secrets::store(home, &self.secrets)?;
        put_in_place(home, store, &self.unasked)
    }
}

/// Adds the other history's targets and backups to the one that is kept. Returns the number of those backups.
fn merge(
    zone: &Zone,
    kept: &mut KeyedHistory,
    other: &KeyedHistory,
    heads: &[(TargetId, SignedHead)],
) -> Result<usize, ForceQuorumError> {
    if let Some(other_zone) = &other.state.zone
        && let Some(newest_key_file) = other_zone.owner_files.last()
    {
        let is_known = kept.state.zone.as_ref().is_some_and(|record| record.owner_files.contains(newest_key_file));
        if !is_known {
            return Err(ForceQuorumError::OtherKeys);
        }
    }
    let keys = kept.keys()?;
    let other_keys = other.keys()?;
    let is_new = |sector| !kept.state.sectors.contains_key(sector);
    let lacking = &other.state.sectors.keys().filter(|id| is_new(*id)).copied().collect();
    let targets = other.state.targets_with(lacking).into_iter().filter(|t| !kept.state.targets.contains_key(&t.id));
    for mut target in targets.cloned().collect::<Vec<_>>() {
        if let Some(sealed) = target.credentials.take() {
            let credentials = open_credentials(&other_keys, target.id, &sealed)?;
            target.credentials = Some(seal_credentials(&keys, target.id, &credentials));
        }
        if kept.state.targets.values().any(|t| t.name == target.name) {
            target.name = format!("{}-{:.8}", target.name, target.id.to_string());
        }
        target.pointer = None;
        let id = target.id;
        kept.state.targets.insert(id, target);
        record_superseded(&mut kept.state, id, heads);
    }
    // The next secret must have an epoch that no node has used.
    for epoch in kept.secrets.newest().saturating_add(1)..=other.secrets.newest() {
        if let Some(secret) = other.secrets.get(epoch) {
            kept.secrets.put(secret.clone()).map_err(ZoneError::from)?;
        }
    }
    let here = (zone.node(), &keys, zone.targets());
    Ok(in_state(&mut kept.state, here, None, |adoption| adoption.of_history(&other.state, &other_keys))?)
}
