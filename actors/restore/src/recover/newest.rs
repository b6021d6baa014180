//! Each target shows a head: a signed pointer to the zone's state. After a disaster the targets may disagree, because
//! one was offline, is damaged, or was written by a stolen node. This file finds the newest state that can be trusted.
//!
//! The search begins at one target. Its state lists the other targets with their credentials, and a newer state there
//! may list further ones. If the first target has no usable head, all its sectors are searched.
//!
//! A head is *vouched* if a chain of signatures leads from the owner to its voters. Any node can write an unvouched
//! head, so such a head replaces a vouched one only with the backing of most voters. A fork is an error, and is never
//! resolved by a guess.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use zoneward_backup::heads::freshness::POINTER_LEN_MAX;
use zoneward_backup::heads::headchain::{HeadComparison, SignedHead, signed_head};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::{TargetId, ZoneAlias};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::{ObjectName, Target, TargetError};
use zoneward_zone::open_target;
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::log::chain;

use super::find_copies::adopt;
use super::lagging_target::TargetPromises;
use super::state_trust::StateTrust;
use super::system::{
    OpenTarget, RecoveryTargets, SystemData, WASTE_MAX, has_system_data, keys_of, read_system, search, search_beside,
};
use super::target_heads::{SeenHead, SeenHeads};
use super::{FoundState, RecoverError, SearchNote};

/// Rounds in which a newer state may name further targets with a newer one still.
const ROUNDS_MAX: usize = 8;
/// The timeout for opening the sectors that the state of an unvouched head lists as content. That state may lie.
const SECOND_LOOK: Duration = Duration::from_secs(30);

/// A state, and the head that names it.
struct Candidate {
    system: SystemData,
    head: Option<SignedHead>,
}

/// The targets that the search has opened, and its findings about them.
struct HeadSearch<'a> {
    owner: &'a OwnerKeys,
    opened: RecoveryTargets,
    notes: Vec<SearchNote>,
    /// The head of each target that shows a valid one.
    heads: BTreeMap<TargetId, SignedHead>,
}

/// Finds the newest system data. With `only_here`, no other target is asked.
pub fn find(
    target: &Arc<dyn Target>,
    alias: ZoneAlias,
    owner: &OwnerKeys,
    only_here: bool,
) -> Result<FoundState, RecoverError> {
    let mut opened = RecoveryTargets::new();
    let mut notes = Vec::new();
    opened.insert(target.id(), OpenTarget::new(target.describe(), alias, target.clone()));
    let mut best = on_first_target(&opened, &opened[&target.id()], owner, &mut notes)?;
    let mut search = HeadSearch { owner, opened, notes, heads: BTreeMap::new() };
    if let Some(head) = &best.head {
        search.heads.insert(target.id(), head.clone());
    }
    let mut backing_max = StateTrust::Signed;
    if !only_here {
        best = search.follow_newer_heads(best, target.id())?;
        let mut succeeded_up_to = 0;
        if let Some(vouched) = &best.head
            && let Some((next, backing)) = successor(&search.opened, &best.system, vouched, owner)
        {
            succeeded_up_to = vouched.payload.n;
            backing_max = backing;
            best = next;
        }
        if let Some(head) = &best.head {
            compare(&search.opened, head, succeeded_up_to, owner, &mut search.notes)?;
        }
    }
    use_zones_name(&mut search.notes, target.as_ref(), &best.system.state);
    search.finish(best, backing_max)
}

impl HeadSearch<'_> {
    /// Asks the targets of the best state for a better head, and repeats that with the state of that head.
    fn follow_newer_heads(&mut self, mut best: Candidate, first: TargetId) -> Result<Candidate, RecoverError> {
        let mut tried = BTreeSet::from([first]);
        for _ in 0..ROUNDS_MAX {
            let newest = self.ask_untried(&best.system, &tried)?;
            tried.extend(best.system.state.targets.keys().copied());
            let Some((id, head)) = newest else { break };
            if let Some(known) = &best.head
                && !is_better(&head, known)
            {
                break;
            }
            let system = read_system(&self.opened, &head.payload, self.owner)?;
            let is_vouched = head.standing.is_some();
            if !is_vouched && !may_replace(&system, &best.system) {
                let target = self.opened[&id].name.clone();
                self.notes.push(SearchNote::Overruled { target, n: head.payload.n, time_ms: head.payload.time_ms });
                break;
            }
            best = Candidate { system, head: Some(head) };
        }
        Ok(best)
    }

    /// Opens the targets of a state that were not tried yet. Returns the best of their heads.
    fn ask_untried(
        &mut self,
        system: &SystemData,
        tried: &BTreeSet<TargetId>,
    ) -> Result<Option<(TargetId, SignedHead)>, RecoverError> {
        let keys = keys_of(system)?;
        let mut newest: Option<(TargetId, SignedHead)> = None;
        for record in system.state.targets.values() {
            if tried.contains(&record.id) {
                continue;
            }
            let away = |why: Text| SearchNote::Away { target: record.name.clone(), why };
            let open = match open_target(record, &keys, None) {
                Ok(target) => OpenTarget::new(record.name.clone(), keys.alias(record.id), target),
                Err(e) => {
                    self.notes.push(away(chain(&e)));
                    continue;
                }
            };
            match head_on(open.target.as_ref(), open.alias, self.owner) {
                Ok(Some(head)) => {
                    self.heads.insert(record.id, head.clone());
                    let is_best = newest.as_ref().is_none_or(|(_, known)| is_better(&head, known));
                    if is_best {
                        newest = Some((record.id, head));
                    }
                }
                Ok(None) => self.notes.push(SearchNote::Silent { target: record.name.clone() }),
                Err(e) => self.notes.push(away(chain(&e))),
            }
            self.opened.insert(record.id, open);
        }
        Ok(newest)
    }

    /// Corrects the chosen state by the targets' content, and determines who backs it.
    fn finish(self, best: Candidate, backing_max: StateTrust) -> Result<FoundState, RecoverError> {
        let Self { owner, opened, mut notes, heads } = self;
        let Candidate { mut system, head } = best;
        let keys = keys_of(&system)?;
        let files = adopt(&mut system.state, &opened, owner, &keys);
        for (id, open) in &opened {
            if open.wasted.get() > WASTE_MAX {
                let target = match system.state.targets.get(id) {
                    Some(record) => record.name.clone(),
                    None => id.to_string(),
                };
                notes.push(SearchNote::Wasteful { target });
            }
        }
        let time_ms = head.as_ref().map_or(system.time_ms, |head| head.payload.time_ms);
        let backing = system.backing(head.as_ref()).min(backing_max);
        let lone_signer = if backing == StateTrust::Lone { Some(system.state.label(system.sealer)) } else { None };
        let exported_user = system.exported_user().map(str::to_owned);
        let is_explained = match backing {
            StateTrust::Signed => head.as_ref().is_some_and(|head| !head.seconds.is_empty()),
            StateTrust::Mandated => true,
            StateTrust::Lone => false,
        };
        if is_explained || exported_user.is_some() {
            notes.retain(|note| !matches!(note, SearchNote::Unvouched { .. }));
        }
        if backing == StateTrust::Mandated {
            let voters = match &head {
                Some(head) => head.payload.voters.clone(),
                None => BTreeSet::from([system.sealer]),
            };
            notes.push(SearchNote::Mandated { voters: voters.into_iter().map(|id| system.state.label(id)).collect() });
        }
        let mut behind = TargetPromises::new();
        if let Some(head) = &head {
            // The owner may have begun a generation since the state was written. The new node's must come after it.
            if let Some(zone) = &mut system.state.zone
                && let Some(standing) = &head.standing
            {
                zone.generation = zone.generation.max(standing.generation);
            }
            // A backlog counts only for the target and the state that it was signed for.
            for (target, shown) in &heads {
                if let Some(lag) = &shown.behind
                    && lag.alias == opened[target].alias
                    && shown.payload.raw_id == head.payload.raw_id
                {
                    behind.insert(*target, lag.sources.clone());
                }
            }
        }
        let mut seen_heads = SeenHeads::new();
        for (target, head) in heads {
            // Without a listing, it is not known what the head leads to.
            let Some(files) = files.get(&target) else { continue };
            let open = &opened[&target];
            let has_system_data = has_system_data(open, files, &head.payload, owner);
            seen_heads.insert(target, SeenHead { head, alias: open.alias, has_system_data });
        }
        let targets: Targets = opened.into_iter().map(|(id, open)| (id, open.target)).collect();
        let (head_text, head) = head.map(|head| (head.text, head.payload)).unzip();
        Ok(FoundState {
            state: system.state,
            head,
            time_ms,
            notes,
            lone_signer,
            exported_user,
            offline_backups: Vec::new(),
            fallbacks: Vec::new(),
            behind,
            seen_heads,
            available: targets.keys().copied().collect(),
            targets,
            head_text,
            secret: system.secret,
            notices: system.notices,
            devices: system.devices,
        })
    }
}

/// Until a state is read, notes call the first target by its address. This puts in the name that the zone gave it.
fn use_zones_name(notes: &mut [SearchNote], first: &dyn Target, state: &State) {
    for note in notes {
        if let SearchNote::NoHead { target: name }
        | SearchNote::HeadAway { target: name, .. }
        | SearchNote::Unreadable { target: name, .. }
        | SearchNote::Unsearched { target: name }
        | SearchNote::Older { target: name, .. } = note
            && *name == first.describe()
            && let Some(record) = state.targets.get(&first.id())
        {
            name.clone_from(&record.name);
        }
    }
}

/// Reads the state of the target that the user named: by its head if possible, and else by a search of its sectors.
fn on_first_target(
    opened: &RecoveryTargets,
    here: &OpenTarget,
    owner: &OwnerKeys,
    notes: &mut Vec<SearchNote>,
) -> Result<Candidate, RecoverError> {
    let target = here.name.clone();
    let head = match head_on(here.target.as_ref(), here.alias, owner) {
        Ok(Some(head)) => head,
        Ok(None) => {
            let system = search(here, owner)?;
            notes.push(SearchNote::NoHead { target });
            return Ok(Candidate { system, head: None });
        }
        Err(e) => {
            let why = chain(&e);
            // If the whole target is unreachable, the first error says so best.
            let system = search(here, owner).map_err(|_| e)?;
            notes.push(SearchNote::HeadAway { target, why });
            return Ok(Candidate { system, head: None });
        }
    };
    let system = match read_system(opened, &head.payload, owner) {
        Ok(system) => system,
        Err(e) => {
            // An older state lists the other targets, which may have the newest one intact.
            let system = search(here, owner).map_err(|_| e)?;
            notes.push(SearchNote::Unreadable { target, n: head.payload.n, time_ms: head.payload.time_ms });
            return Ok(Candidate { system, head: None });
        }
    };
    // One node alone can write an unvouched head, and leave the roster out of its state.
    if head.standing.is_none()
        && let Ok((other, is_complete)) = search_beside(here, owner, &system.state, SECOND_LOOK)
    {
        if let Some(other) = other
            && !may_replace(&system, &other)
        {
            notes.push(SearchNote::NoHead { target });
            return Ok(Candidate { system: other, head: None });
        }
        if !is_complete {
            notes.push(SearchNote::Unsearched { target });
        }
    }
    Ok(Candidate { system, head: Some(head) })
}

/// Whether the state of an unvouched head may replace another one. A member must have sealed it, and its roster and
/// generation must not be older.
fn may_replace(system: &SystemData, other: &SystemData) -> bool {
    let authority = |system: &SystemData| {
        let generation = system.voters().map_or(0, |voters| voters.standing.generation);
        (system.serial(), generation)
    };
    system.is_by_member() && authority(system) >= authority(other)
}

/// The newest head that follows a vouched one without a handover, if most of the last vouched voters stand behind it. A
/// target that was offline during a removal without the owner still shows the vouched one, whose state is `known`.
fn successor(
    opened: &RecoveryTargets,
    known: &SystemData,
    vouched: &SignedHead,
    owner: &OwnerKeys,
) -> Option<(Candidate, StateTrust)> {
    let heads = opened.values().filter_map(|open| head_on(open.target.as_ref(), open.alias, owner).ok().flatten());
    let head =
        heads.filter(|head| vouched.against(head) == HeadComparison::Unvouched).max_by_key(|head| head.payload.n)?;
    // If this head is refused, `compare` fails on it.
    if head.payload.n <= vouched.payload.n {
        return None;
    }
    let system = read_system(opened, &head.payload, owner).ok()?;
    // The votes may have been handed over since that head, or since this state was packed.
    let before = vouched.standing.as_ref()?;
    let now = system.voters()?;
    let voters = if before.leads_to(&now.standing) { &now.nodes } else { &vouched.payload.voters };
    // The sealer does not count: anybody can name an old state in a new head.
    let backing = system.backing_by(voters, Some(&head), None);
    // The owner may have begun a generation after the state that both heads name.
    let is_current = now.standing.generation >= before.generation || head.payload.raw_id == vouched.payload.raw_id;
    if !is_current || backing == StateTrust::Lone || !may_replace(&system, known) {
        return None;
    }
    Some((Candidate { system, head: Some(head) }, backing))
}

/// Compares each target's head with the best one. An older or overruled head gets a note, and any other difference is
/// an error. Vouched heads up to the number `succeeded_up_to` have a [`successor`], and count as older.
fn compare(
    opened: &RecoveryTargets,
    best: &SignedHead,
    succeeded_up_to: u64,
    owner: &OwnerKeys,
    notes: &mut Vec<SearchNote>,
) -> Result<(), RecoverError> {
    let mut shown = Vec::new();
    for open in opened.values() {
        if let Ok(Some(head)) = head_on(open.target.as_ref(), open.alias, owner) {
            shown.push((open.name.clone(), head));
        }
    }
    let with_best = match shown.iter().find(|(_, head)| head.text == best.text) {
        Some((name, _)) => name.clone(),
        None => String::new(),
    };
    for (target, head) in shown {
        let n = head.payload.n;
        let time_ms = head.payload.time_ms;
        match best.against(&head) {
            HeadComparison::Same => {}
            HeadComparison::Older => notes.push(SearchNote::Older { target, n, time_ms }),
            HeadComparison::Overrules if n <= succeeded_up_to => notes.push(SearchNote::Older { target, n, time_ms }),
            HeadComparison::Overruled => notes.push(SearchNote::Overruled { target, n, time_ms }),
            HeadComparison::Unvouched => {
                return Err(RecoverError::Unvouched { one: with_best, n: best.payload.n, other: target, theirs: n });
            }
            HeadComparison::Newer | HeadComparison::Overrules | HeadComparison::Forked => {
                return Err(RecoverError::Forked { one: with_best, other: target, n });
            }
        }
    }
    if best.standing.is_none() {
        notes.push(SearchNote::Unvouched { n: best.payload.n });
    }
    Ok(())
}

fn is_better(head: &SignedHead, than: &SignedHead) -> bool {
    matches!(than.against(head), HeadComparison::Newer | HeadComparison::Overrules)
}

/// The head that a target shows, if a node that the owner certified signed it.
fn head_on(target: &dyn Target, alias: ZoneAlias, owner: &OwnerKeys) -> Result<Option<SignedHead>, TargetError> {
    match target.get_object(alias, ObjectName::Pointer, POINTER_LEN_MAX) {
        Ok(bytes) => Ok(signed_head(&bytes, owner.public().sign_public())),
        Err(TargetError::NotFound { .. } | TargetError::TooLarge { .. }) => Ok(None),
        Err(e) => Err(e),
    }
}
