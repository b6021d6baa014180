//! Adds, changes and removes targets, and records which head each one shows.
//!
//! Removing a target drops the records of all its copies. So that is refused while the target has the only copy of a
//! needed sector or journal, unless the command accepts the loss. The zone's last target always stays, and so does the
//! last one that a source has chosen.

use std::collections::BTreeSet;

use zoneward_base::ids::{CopyId, Digest, SourceId, TargetId};
use zoneward_base::message::Text;

use super::{ApplyResult, Refusal, StateChange, StateRow, credentials_ok, is_plain_text, leases, name_ok};
use crate::commands::Command;
use crate::health::quotas::TargetTerms;
use crate::health::restorable::RestorableBackups;
use crate::limits::{ISSUE_LEN_MAX, PATH_LEN_MAX};
use crate::records::{HeadPointer, State, TargetRecord, WrongHead};
use crate::sources::target_choice::copies_within;

pub fn add(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::AddTarget { target, name, url, alias, domain, credentials } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    name_ok(name)?;
    if let Some(credentials) = credentials {
        credentials_ok(credentials)?;
    }
    if change.state.targets.values().any(|t| t.id == *target || t.name == *name || t.url == *url) {
        return Err(Refusal::Exists("a target with this name or URL"));
    }
    let new = TargetRecord::new(*target, *alias, name.clone(), url.clone(), change.now);
    let record = TargetRecord { domain: domain.clone(), credentials: credentials.clone(), ..new };
    change.state.targets.insert(*target, record);
    change.rows.insert(StateRow::Target(*target));
    Ok(())
}

/// Changes a target's settings. Two targets never share a name or a URL.
pub fn edit(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::EditTarget { target, name, url, domain, leaving } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    if let Some(name) = name {
        name_ok(name)?;
    }
    if let Some(url) = url
        && !(1..=PATH_LEN_MAX).contains(&url.len())
    {
        return Err(Refusal::Range("the target's URL"));
    }
    if !change.state.targets.contains_key(target) {
        return Err(Refusal::Unknown("the target"));
    }
    let mut others = change.state.targets.values().filter(|t| t.id != *target);
    if others.any(|t| Some(&t.name) == name.as_ref() || Some(&t.url) == url.as_ref()) {
        return Err(Refusal::Exists("a target with this name or URL"));
    }
    let record = change.state.targets.get_mut(target).ok_or(Refusal::Unknown("the target"))?;
    if let Some(name) = name {
        record.name.clone_from(name);
    }
    if let Some(url) = url {
        record.url.clone_from(url);
        // The nodes that reached the old address have to try the new one.
        record.reached_by.clear();
    }
    if let Some(domain) = domain {
        record.domain = if domain.is_empty() { None } else { Some(domain.clone()) };
    }
    record.leaving = leaving.unwrap_or(record.leaving);
    change.rows.insert(StateRow::Target(*target));
    Ok(())
}

pub fn set(
    change: &mut StateChange<'_>,
    target: TargetId,
    paused: Option<bool>,
    owner_key_hash: Option<Digest>,
) -> ApplyResult {
    let record = change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    record.paused = paused.unwrap_or(record.paused);
    record.owner_key_hash = owner_key_hash.or(record.owner_key_hash);
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

pub fn set_credentials(change: &mut StateChange<'_>, target: TargetId, credentials: &str) -> ApplyResult {
    credentials_ok(credentials)?;
    let record = change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    record.credentials = Some(credentials.to_owned());
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

pub fn set_terms(change: &mut StateChange<'_>, target: TargetId, terms: &TargetTerms) -> ApplyResult {
    if !terms.are_valid() {
        return Err(Refusal::Range("the target's price, quota or date"));
    }
    let record = change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    record.terms.clone_from(terms);
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

pub fn set_swap(change: &mut StateChange<'_>, target: TargetId, swap_s: Option<u32>) -> ApplyResult {
    if swap_s == Some(0) {
        return Err(Refusal::Range("the interval between disk swaps"));
    }
    change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?.swap_s = swap_s;
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

pub fn remove(change: &mut StateChange<'_>, target: TargetId, lose: bool) -> ApplyResult {
    if !change.state.targets.contains_key(&target) {
        return Err(Refusal::Unknown("the target"));
    }
    if change.state.targets.len() == 1 {
        return Err(Refusal::Range("the number of targets"));
    }
    if !lose && has_only_copy(change.state, target) {
        return Err(Refusal::State("the target holds the only copy of some data, so it"));
    }
    if change.state.sources.values().any(|s| change.state.is_last_of(&s.targets, target)) {
        return Err(Refusal::State("the target"));
    }
    leave_choices(change, target);
    crate::commands::apply::sources::journals::forget_target(change, target);
    leases::end_all(change, |l| l.work.iter().any(|w| w.target() == Some(target)));
    let gone: BTreeSet<CopyId> = change.state.copies.values().filter(|k| k.target == target).map(|k| k.id).collect();
    for id in &gone {
        change.state.copies.remove(id);
        change.rows.insert(StateRow::Copy(*id));
    }
    // Staged bytes of copies on this target are no longer of use.
    for sector in change.state.sectors.select_mut(|sector| sector.staged.values().any(|copy| gone.contains(copy))) {
        sector.staged.retain(|_, copy| !gone.contains(copy));
        change.rows.insert(StateRow::Sector(sector.id));
    }
    change.state.targets.remove(&target);
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

/// True if a needed sector or journal is on no other target.
fn has_only_copy(state: &State, target: TargetId) -> bool {
    !state.only_on(target).is_empty() || state.journals_only_on(target).next().is_some()
}

/// Takes a target out of each source's and sector's choice of targets.
fn leave_choices(change: &mut StateChange<'_>, target: TargetId) {
    for source in change.state.sources.values_mut() {
        if source.targets.remove(&target) {
            change.rows.insert(StateRow::Source(source.id));
        }
    }
    for source in change.state.former.values_mut() {
        if source.targets.remove(&target) {
            change.rows.insert(StateRow::Former(source.id));
        }
    }
    for sector in change.state.sectors.values_mut() {
        if sector.targets.remove(&target) {
            sector.copies_wanted = copies_within(&sector.targets, sector.copies_wanted);
            change.rows.insert(StateRow::Sector(sector.id));
        }
    }
}

/// Records that the head of number `n` was written to a target.
pub fn published(
    change: &mut StateChange<'_>,
    target: TargetId,
    n: u64,
    hash: Digest,
    shown: Option<&RestorableBackups>,
) -> ApplyResult {
    let head = change.state.head.as_ref().ok_or(Refusal::Unknown("the head record"))?;
    if n > head.n {
        return Err(Refusal::Range("the head record's number"));
    }
    let record = change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    record.pointer = Some(HeadPointer { n, hash });
    record.shown = shown.cloned();
    if let Some(shown) = &mut record.shown {
        let is_known = |id: &SourceId| change.state.sources.contains_key(id) || change.state.former.contains_key(id);
        shown.behind.retain(|id, _| is_known(id));
        shown.incomplete.retain(is_known);
    }
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

/// Records that a target shows another head than it was given, so that it gets the newest head again. Refused if the
/// target has got another head since it was checked.
pub fn misshown(change: &mut StateChange<'_>, target: TargetId, wrote: Digest, what: &Text) -> ApplyResult {
    if !is_plain_text(what.english(), ISSUE_LEN_MAX) {
        return Err(Refusal::Range("the description of what was found on the target"));
    }
    let record = change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    if record.pointer.map(|pointer| pointer.hash) != Some(wrote) {
        return Err(Refusal::Differs("the head record written to the target"));
    }
    record.pointer = None;
    record.misshown = Some(WrongHead { at_ms: change.now, what: what.to_owned() });
    change.rows.insert(StateRow::Target(target));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::planning::plan::{Work, plan};
    use crate::records::{CheckpointKind, State};
    use crate::samples as s;

    fn say(state: &mut State, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, 1000 + index, s::node(), &command).0
    }

    fn edit(t: u8) -> Command {
        Command::EditTarget { target: s::target(t), name: None, url: None, domain: None, leaving: None }
    }

    fn zone() -> State {
        let mut state = s::state_after(&s::begin());
        s::all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
        state
    }

    #[test]
    fn a_target_cannot_take_the_name_or_url_of_another() {
        let mut state = zone();
        let with = |name: &str, url: &str| Command::EditTarget {
            target: s::target(1),
            name: Some(name.into()),
            url: Some(url.into()),
            domain: Some("attic".into()),
            leaving: None,
        };
        let exists = CommandOutcome::Refused(Refusal::Exists("a target with this name or URL"));
        assert_eq!(say(&mut state, with("t2", "file:///new")), exists);
        assert_eq!(say(&mut state, with("new", "file:///t3")), exists);
        state.targets.get_mut(&s::target(1)).unwrap().reached_by.insert(s::node());
        assert_eq!(say(&mut state, with("new", "file:///new")), CommandOutcome::Done);
        let t = &state.targets[&s::target(1)];
        assert_eq!((t.name.as_str(), t.url.as_str(), t.domain.as_deref()), ("new", "file:///new", Some("attic")));
        assert!(t.reached_by.is_empty());
        let Command::EditTarget { target, .. } = edit(1) else { unreachable!() };
        let none = Command::EditTarget { target, name: None, url: None, domain: Some(String::new()), leaving: None };
        assert_eq!(say(&mut state, none), CommandOutcome::Done);
        assert_eq!(state.targets[&s::target(1)].domain, None);
    }

    #[test]
    fn terms_are_replaced_as_a_whole_and_invalid_ones_refused() {
        let mut state = zone();
        let set = s::set_terms(1, 5);
        assert_eq!(say(&mut state, set.clone()), CommandOutcome::Done);
        let Command::SetTerms { terms, .. } = set else { unreachable!() };
        assert_eq!(state.targets[&s::target(1)].terms, terms);
        let before = state.clone();
        let bad = |f: &dyn Fn(&mut TargetTerms)| {
            let mut terms = terms.clone();
            f(&mut terms);
            Command::SetTerms { target: s::target(1), terms }
        };
        let currency = |c: &'static str| bad(&move |t| t.price.as_mut().unwrap().currency = c.into());
        for command in [
            bad(&|t| t.quota_bytes = Some(0)),
            bad(&|t| t.paid_until_ms = Some(0)),
            bad(&|t| t.price.as_mut().unwrap().micros = crate::limits::PRICE_MICROS_MAX + 1),
            currency("eur"),
            currency("\u{1b}[2J"),
        ] {
            assert!(matches!(say(&mut state, command), CommandOutcome::Refused(Refusal::Range(_))));
        }
        assert_eq!(state.targets, before.targets);
        assert_eq!(say(&mut state, s::set_terms(9, 5)), CommandOutcome::Refused(Refusal::Unknown("the target")));
        // Empty terms are not stored: the record is the same as before any were entered.
        let none = Command::SetTerms { target: s::target(1), terms: TargetTerms::default() };
        assert_eq!(say(&mut state, none), CommandOutcome::Done);
        assert!(!serde_json::to_string(&state.targets[&s::target(1)]).unwrap().contains("terms"));
    }

    #[test]
    fn a_target_can_be_removed_once_all_needed_sectors_lie_elsewhere() {
        let mut state = zone();
        let one = s::target(1);
        let remove = |lose| Command::RemoveTarget { target: one, lose };
        assert!(matches!(say(&mut state, remove(false)), CommandOutcome::Refused(Refusal::State(_))));
        assert_eq!(state.only_on(one).len(), 1);
        // A target that is being emptied no longer counts. Its sectors get copies elsewhere, even in its own domain.
        let leave = Command::EditTarget {
            target: one,
            name: None,
            url: None,
            domain: Some("cellar".into()),
            leaving: Some(true),
        };
        assert_eq!(say(&mut state, leave), CommandOutcome::Done);
        let to: Vec<u8> = plan(&state)
            .iter()
            .filter_map(|w| match w {
                Work::Copy { target, .. } => Some(target.0[15]),
                _ => None,
            })
            .collect();
        assert_eq!(to, [2], "the third shares its domain with the second");
        assert_eq!(say(&mut state, s::open_copy(7, 1, 2)), CommandOutcome::Done);
        assert_eq!(
            say(&mut state, Command::StoreCopy { copy: s::copy(7), stored_len: 9000, stored_id: None }),
            CommandOutcome::Done
        );
        assert_eq!(say(&mut state, remove(false)), CommandOutcome::Done);
        assert!(!state.targets.contains_key(&one) && state.copies.values().all(|k| k.target != one));
        // With `lose`, a target can be removed together with the only copy of something.
        let two = s::target(2);
        let lose = |lose| Command::RemoveTarget { target: two, lose };
        assert!(matches!(say(&mut state, lose(false)), CommandOutcome::Refused(Refusal::State(_))));
        assert_eq!(say(&mut state, lose(true)), CommandOutcome::Done);
        let last = Command::RemoveTarget { target: s::target(3), lose: true };
        assert!(matches!(say(&mut state, last), CommandOutcome::Refused(Refusal::Range(_))));
    }
}
