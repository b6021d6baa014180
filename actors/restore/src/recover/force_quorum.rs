//! A zone that has lost most of its voters has no quorum, and can decide nothing. With the owner's signature, one
//! surviving node begins a new generation as the only voter.
//!
//! The lost nodes may have published a newer state than this node has, so the heads on all targets are read first.
//! Where the two histories have forked, the user must choose one. A newer state goes into a new store, which replaces
//! the old one by an atomic rename. So an interrupted run can be repeated.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::heads::forced_start::{self, ForceQuorumState};
use zoneward_backup::heads::freshness::{TargetHeads, is_unknown, shown};
use zoneward_backup::heads::headchain::SignedHead;
use zoneward_backup::heads::lineage::HeadRecord;
use zoneward_base::message::Text;
use zoneward_consensus::force_quorum;
use zoneward_consensus::store::Store;
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{StateRow, apply};
use zoneward_model::membership::roster;
use zoneward_model::records::{Head, HeadPointer, State};
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, StateDirError, io_at};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use super::new_home::head_record;
use super::target_heads::record_own;
use super::{FoundState, RecoverError, SearchNote, find};

/// The history that counts where this state directory and the targets differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryChoice {
    /// The newer one, if nothing is lost by that.
    Newest,
    Own,
    Targets,
}

/// Why the node does not force quorum. Nothing was changed, unless the cause is a [`ZoneError`].
#[derive(Debug)]
pub enum ForceQuorumError {
    Zone(ZoneError),
    /// The newer state does not have this node.
    Removed,
    /// This state directory has changes that the state on this target lacks.
    Forked(String),
    /// The newer state on this target cannot be read.
    Unreadable {
        target: String,
        why: Option<Text>,
    },
    /// The owner's keys were changed in the history that would not count.
    OtherKeys,
    /// Only this node has signed the newer state.
    Unbacked(String),
}

impl From<ZoneError> for ForceQuorumError {
    fn from(e: ZoneError) -> Self {
        Self::Zone(e)
    }
}

impl From<StateDirError> for ForceQuorumError {
    fn from(e: StateDirError) -> Self {
        Self::Zone(e.into())
    }
}

#[derive(Debug)]
pub struct ForcedQuorum {
    /// The state came from the targets.
    pub took_over: bool,
    /// The others chose voters without this node, and no backup shows whether they removed it.
    pub may_be_removed: bool,
    /// The targets that may know of newer data.
    pub unasked: Vec<SearchNote>,
}

/// Reads the head of each target. A target that shows none gets a note, unless it never had one.
pub(super) fn ask_targets(zone: &Zone) -> (Vec<(TargetId, SignedHead)>, Vec<SearchNote>) {
    let away = zone.unreachable().iter().map(|it| SearchNote::Away { target: it.name.clone(), why: chain(&it.error) });
    let mut heads = Vec::new();
    let mut unasked = Vec::from_iter(away);
    for (id, read) in TargetHeads::read(zone).0 {
        if let Some(head) = shown(zone, &read) {
            heads.push((id, head));
            continue;
        }
        let target = target_name(zone, id);
        let never_had_a_head = zone.state().targets.get(&id).is_some_and(|record| record.pointer.is_none());
        match read {
            Err(e) if !e.is_not_found() && !matches!(e, TargetError::TooLarge { .. }) => {
                unasked.push(SearchNote::Away { target, why: chain(&e) });
            }
            Err(_) if never_had_a_head => {}
            _ => unasked.push(SearchNote::Silent { target }),
        }
    }
    (heads, unasked)
}

pub(super) fn target_name(zone: &Zone, id: TargetId) -> String {
    zone.state().targets.get(&id).map_or_else(|| id.to_string(), |t| t.name.clone())
}

pub(super) fn generation(state: &State) -> u32 {
    state.zone.as_ref().map_or(0, |z| z.generation)
}

/// The command, signed by the owner, that begins the next generation with `me` as the only voter.
fn next_generation(state: &State, owner: &OwnerKeys, me: NodeId) -> Result<Command, ZoneError> {
    let zone = state.zone.as_ref().ok_or(ZoneError::Unfinished)?;
    let generation = zone.generation.saturating_add(1);
    let signature = STANDARD.encode(owner.signing_key().sign(&force_quorum::message(zone.id, generation, me)));
    Ok(Command::RecoverQuorum { generation, signature })
}

/// Makes this node the only voter. No daemon may serve the state directory, and it must be opened again afterwards.
/// `accepts` is asked about a newer state that rests only on mandates.
pub fn go_on_alone(
    mut zone: Zone,
    owner: &OwnerKeys,
    history: HistoryChoice,
    accepts: impl Fn(&SearchNote) -> bool,
) -> Result<ForcedQuorum, ForceQuorumError> {
    let (heads, mut unasked) = ask_targets(&zone);
    let unknown: Vec<_> = heads.iter().filter(|(id, head)| is_unknown(&zone, *id, head)).collect();
    let mut found = None;
    if history != HistoryChoice::Own {
        let with_new_state = unknown.iter().filter(|(_, head)| names_new_state(zone.state(), head));
        if let Some((id, head)) = with_new_state.max_by_key(|(_, head)| head.payload.n) {
            found = newer_state(&zone, *id, head, owner, history)?;
        }
    }
    if let Some(found) = found {
        for note in &found.notes {
            if let SearchNote::Mandated { voters } = note
                && !accepts(note)
            {
                return Err(ForceQuorumError::Unbacked(voters.join(", ")));
            }
        }
        update_unasked(&mut unasked, &found);
        // The state is useless without its secrets. They include all that the old state used.
        zoneward_zone::keys::secrets::store(&zone.home, &found.secret)?;
        let mut state = found.state;
        state.head = found.head.zip(found.head_text).map(|(head, text)| head_record(&head, &text));
        record_own(&mut state, &found.seen_heads);
        replace_store(&zone, state, &heads, owner, &unasked)?;
        return Ok(ForcedQuorum { took_over: true, may_be_removed: false, unasked });
    }

    let me = zone.node();
    let may_be_removed =
        unknown.iter().any(|(_, head)| !names_new_state(zone.state(), head) && !head.payload.voters.contains(&me));
    if !unasked.is_empty() {
        let start = ForceQuorumState::of(zone.state(), generation(zone.state()).saturating_add(1));
        forced_start::write(&zone.home, &[forced_start::read(&zone.home), vec![start]].concat())?;
    }
    zone.recover_quorum(next_generation(zone.state(), owner, me)?)?;
    if !unknown.is_empty() {
        replace_store(&zone, zone.state().clone(), &heads, owner, &unasked)?;
    }
    Ok(ForcedQuorum { took_over: false, may_be_removed, unasked })
}

/// False for a head that only changed the voters: it names system data that this state directory has seen.
fn names_new_state(own: &State, head: &SignedHead) -> bool {
    match own.sectors.get(&head.payload.sector) {
        Some(sector) => !sector.is_sealed(),
        None => true,
    }
}

/// Adapts the list of unresponsive targets to a newer state, which may have other targets.
fn update_unasked(unasked: &mut Vec<SearchNote>, found: &FoundState) {
    let is_listed = |name: &String| found.state.targets.values().any(|target| target.name == *name);
    unasked.retain(
        |note| matches!(note, SearchNote::Away { target, .. } | SearchNote::Silent { target } if is_listed(target)),
    );
    let mut also_away = Vec::new();
    for note in &found.notes {
        if matches!(note, SearchNote::Away { .. }) && !unasked.contains(note) {
            also_away.push(note.clone());
        }
    }
    unasked.extend(also_away);
}

/// Reads the state that an unknown head names. `None` if this state directory's state is at least as new.
fn newer_state(
    zone: &Zone,
    id: TargetId,
    head: &SignedHead,
    owner: &OwnerKeys,
    history: HistoryChoice,
) -> Result<Option<FoundState>, ForceQuorumError> {
    let own = zone.state();
    let target = target_name(zone, id);
    let must_lose_nothing = history == HistoryChoice::Newest;
    let went_on_before = head.payload.generation < generation(own);
    let start = forced_start::read(&zone.home).into_iter().find(|start| start.missed(&head.payload));
    let is_unchanged_since = start.is_some_and(|start| start.is_all_of(own));
    if must_lose_nothing && went_on_before && !is_unchanged_since {
        return Err(ForceQuorumError::Forked(target));
    }
    let unreadable = |why| ForceQuorumError::Unreadable { target: target.clone(), why };
    let at = zone.target(id).ok_or_else(|| unreadable(None))?;
    // On other targets this node's own heads would overrule it.
    let only_here = went_on_before;
    let found = match find(at, zone.keys().alias(id), owner, only_here) {
        Ok(found) if found.doubt().is_none() => found,
        Ok(_) => return Err(unreadable(None)),
        Err(RecoverError::Zone(e)) => return Err(e.into()),
        Err(e) => return Err(unreadable(Some(chain(&e)))),
    };
    // Revisions compare only within one log.
    let is_one_log = !went_on_before && generation(&found.state) == generation(own);
    if must_lose_nothing && is_one_log && found.state.revision <= own.revision {
        return Ok(None);
    }
    let is_still_member = found.state.nodes.get(&zone.node()).is_some_and(|node| node.wipe.is_none());
    if !is_still_member {
        return Err(ForceQuorumError::Removed);
    }
    if must_lose_nothing {
        if let Some(signer) = &found.lone_signer {
            return Err(ForceQuorumError::Unbacked(signer.clone()));
        }
        roster::follows(own, &found.state).map_err(|_| ForceQuorumError::Forked(target.clone()))?;
    }
    Ok(Some(found))
}

/// Raises a state's head number and generation, so that its next head comes after all known ones. The `heads` that were
/// read from the targets may be replaced from now on, because the owner has chosen this state.
pub(super) fn supersede_heads(state: &mut State, own: &State, heads: &[(TargetId, SignedHead)]) {
    let mut known: Vec<Head> = heads.iter().map(|(_, head)| head_record(&head.payload, &head.text)).collect();
    known.extend(own.head.clone());
    known.extend(state.head.take());
    let is_on_record = |(id, head): &(TargetId, SignedHead)| recorded_pointer(state, *id) == Some(head.pointer());
    state.head = highest_head(&known, !heads.iter().all(is_on_record));
    let mut newest_generation = generation(own).max(generation(state));
    for (_, head) in heads {
        if let Some(standing) = &head.standing {
            newest_generation = newest_generation.max(standing.generation);
        }
    }
    if let Some(zone) = &mut state.zone {
        zone.generation = newest_generation;
        zone.secret_next = None;
    }
    for id in Vec::from_iter(state.targets.keys().copied()) {
        record_superseded(state, id, heads);
    }
}

fn recorded_pointer(state: &State, id: TargetId) -> Option<HeadPointer> {
    state.targets.get(&id)?.pointer
}

/// Makes a target's record agree with the head that was read from it. If none was read, the record is cleared.
pub(super) fn record_superseded(state: &mut State, id: TargetId, heads: &[(TargetId, SignedHead)]) {
    if let Some((_, head)) = heads.iter().find(|(target, _)| *target == id) {
        if recorded_pointer(state, id) != Some(head.pointer()) {
            HeadRecord::without_backups(head).put_into(state, id);
        }
    } else if let Some(target) = state.targets.get_mut(&id) {
        target.pointer = None;
        target.shown = None;
    }
}

/// The head with the highest number. That number is raised by one if a different head has it too, or if a target shows
/// a head that is not the state's. Otherwise such a target could count as up to date.
fn highest_head(known: &[Head], has_foreign_head: bool) -> Option<Head> {
    let mut highest = known.iter().max_by_key(|head| head.n)?.clone();
    let has_rival = known.iter().any(|head| head.n == highest.n && head.payload != highest.payload);
    if has_rival || has_foreign_head {
        highest.n = highest.n.saturating_add(1);
    }
    Some(highest)
}

/// Drops the leases of a state and abandons its running backups, whose outcome nobody knows. An unreachable target may
/// show a newer state that needs their sectors, so the files stay until this node has published a backup.
pub(super) fn end_work(state: &mut State, me: NodeId) {
    // An exported state has no leases, but its sectors and copies still name them.
    state.leases.clear();
    for sector in state.sectors.values_mut() {
        sector.lease = None;
    }
    for copy in state.copies.values_mut() {
        copy.lease = None;
    }
    let running: Vec<_> = state.running_all().iter().map(|checkpoint| checkpoint.id).collect();
    let revision = state.revision;
    let time_ms = state.last_time_ms;
    let next_backup = state.next_seq.saturating_add(1);
    for checkpoint in running {
        let (_, changed) = apply(state, revision, time_ms, me, &Command::AbandonCheckpoint { checkpoint });
        for copy in state.copies.values_mut() {
            if changed.contains(&StateRow::Copy(copy.id)) {
                copy.unneeded = Some(next_backup);
            }
        }
    }
}

/// Makes `state` this state directory's, with this node as its only voter.
fn replace_store(
    zone: &Zone,
    mut state: State,
    heads: &[(TargetId, SignedHead)],
    owner: &OwnerKeys,
    unasked: &[SearchNote],
) -> Result<(), ZoneError> {
    let home = &zone.home;
    let me = zone.node();
    supersede_heads(&mut state, zone.state(), heads);
    end_work(&mut state, me);
    // The state directory may be an older copy, which counts its starts from a lower number.
    if let Some(record) = state.nodes.get_mut(&me)
        && let Some(own) = zone.state().nodes.get(&me)
    {
        record.incarnation = own.incarnation;
    }
    let mut store = new_store(home)?.seeded(state, me, Default::default())?;
    store.propose(now_ms(), me, next_generation(store.state(), owner, me)?)?;
    put_in_place(home, store, unasked)
}

pub(super) fn new_store(home: &StateDir) -> Result<Store, ZoneError> {
    let new = home.unfinished_state();
    fsx::remove_file(&new).map_err(io_at("remove", &new))?;
    Ok(Store::create(&new)?)
}

/// Renames a [`new_store`] into place. The state directory's note on unasked targets fits both stores until the rename
/// is durable.
pub(super) fn put_in_place(home: &StateDir, store: Store, unasked: &[SearchNote]) -> Result<(), ZoneError> {
    let start =
        if unasked.is_empty() { None } else { Some(ForceQuorumState::of(store.state(), generation(store.state()))) };
    drop(store);
    forced_start::write(home, &[forced_start::read(home), Vec::from_iter(start)].concat())?;
    fsx::point("alone:before");
    let done = fsx::rename(&home.unfinished_state(), &home.state()).and_then(|()| fsx::sync_dir(home.dir()));
    done.map_err(io_at("finish", &home.state()))?;
    fsx::point("alone:after");
    Ok(forced_start::write(home, start.as_slice())?)
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::{CheckpointId, Digest, SectorId};

    use super::*;

    fn head(n: u64, payload: &str) -> Head {
        Head {
            n,
            payload: payload.to_owned(),
            payload_hash: Digest::default(),
            sector: SectorId([0; 16]),
            checkpoint: CheckpointId([0; 16]),
            time_ms: 0,
            handovers: Vec::new(),
        }
    }

    #[test]
    fn the_head_number_passes_two_rivals_only_at_the_top() {
        let number = |known: &[Head]| highest_head(known, false).map(|head| head.n);
        assert_eq!(number(&[]), None);
        assert_eq!(number(&[head(5, "a"), head(4, "b")]), Some(5));
        assert_eq!(number(&[head(5, "a"), head(5, "a")]), Some(5));
        assert_eq!(number(&[head(5, "a"), head(5, "b")]), Some(6));
        assert_eq!(number(&[head(4, "a"), head(4, "b"), head(5, "c")]), Some(5));
        assert_eq!(highest_head(&[head(5, "a")], true).map(|head| head.n), Some(6));
    }
}
