//! Targets: where copies lie.

use std::collections::BTreeSet;

use zoneward_base::ids::{CopyId, Digest, TargetId};

use super::{Applied, Change, Refusal, Row, credentials_ok, leases, name_ok};
use crate::chosen::copies_within;
use crate::command::Command;
use crate::limits::TROUBLE_LEN_MAX;
use crate::model::{Misshown, Target};
use crate::terms::Terms;

pub fn add(c: &mut Change<'_>, command: &Command) -> Applied {
    let Command::AddTarget { target, name, url, alias, domain, credentials } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    name_ok(name)?;
    credentials.as_ref().map_or(Ok(()), |c| credentials_ok(c))?;
    if c.state.targets.values().any(|t| t.id == *target || t.name == *name || t.url == *url) {
        return Err(Refusal::Exists("a target of this name or URL"));
    }
    let new = Target::new(*target, *alias, name.clone(), url.clone(), c.now);
    let record = Target { domain: domain.clone(), credentials: credentials.clone(), ..new };
    c.state.targets.insert(*target, record);
    c.rows.insert(Row::Target(*target));
    Ok(())
}

/// Changes a target's settings. Two targets never share a name or a URL.
pub fn edit(c: &mut Change<'_>, command: &Command) -> Applied {
    let Command::EditTarget { target, name, url, domain, leaving } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    name.as_deref().map_or(Ok(()), name_ok)?;
    if url.as_deref().is_some_and(|u| u.is_empty() || u.len() > crate::limits::PATH_LEN_MAX) {
        return Err(Refusal::Range("the target's URL"));
    }
    if !c.state.targets.contains_key(target) {
        return Err(Refusal::Unknown("the target"));
    }
    let mut others = c.state.targets.values().filter(|t| t.id != *target);
    if others.any(|t| Some(&t.name) == name.as_ref() || Some(&t.url) == url.as_ref()) {
        return Err(Refusal::Exists("a target of this name or URL"));
    }
    if let Some(t) = c.state.targets.get_mut(target) {
        t.name = name.clone().unwrap_or_else(|| t.name.clone());
        t.url = url.clone().unwrap_or_else(|| t.url.clone());
        t.domain = match domain.as_deref() {
            None => t.domain.clone(),
            Some("") => None,
            Some(d) => Some(d.to_owned()),
        };
        t.leaving = leaving.unwrap_or(t.leaving);
        if url.is_some() {
            // The nodes that reached the old address have to try the new one.
            t.reached_by.clear();
        }
        c.rows.insert(Row::Target(*target));
    }
    Ok(())
}

pub fn set_terms(c: &mut Change<'_>, target: TargetId, terms: &Terms) -> Applied {
    if terms.audit_bytes.is_some() {
        crate::audits::ledger::demand_level(c)?;
    }
    if !terms.are_valid() {
        return Err(Refusal::Range("the target's price, quota or date"));
    }
    let t = c.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    t.terms.clone_from(terms);
    if terms.in_return.is_some() {
        c.need_level(crate::terms::RETURN_LEVEL);
    }
    c.rows.insert(Row::Target(target));
    Ok(())
}

pub fn set_swap(c: &mut Change<'_>, target: TargetId, swap_s: Option<u32>) -> Applied {
    if swap_s == Some(0) {
        return Err(Refusal::Range("the time between two swaps"));
    }
    let zone = c.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    c.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?.swap_s = swap_s;
    zone.feature_level = zone.feature_level.max(crate::rotation::LEVEL);
    c.rows.extend([Row::Zone, Row::Target(target)]);
    Ok(())
}

pub fn remove(c: &mut Change<'_>, target: TargetId, lose: bool) -> Applied {
    if !c.state.targets.contains_key(&target) {
        return Err(Refusal::Unknown("the target"));
    }
    if c.state.targets.len() == 1 {
        return Err(Refusal::Range("the number of targets"));
    }
    if !lose && (!c.state.only_on(target).is_empty() || c.state.journals_only_on(target).next().is_some()) {
        return Err(Refusal::State("the only copy of something: it"));
    }
    if c.state.sources.values().any(|s| c.state.is_last_of(&s.targets, target)) {
        return Err(Refusal::State("the target"));
    }
    leave_choices(c, target);
    super::journals::forget_target(c, target);
    leases::end_all(c, |l| l.work.iter().any(|w| w.target() == Some(target)));
    let gone: BTreeSet<CopyId> = c.state.copies.values().filter(|k| k.target == target).map(|k| k.id).collect();
    for id in &gone {
        c.state.copies.remove(id);
        c.rows.insert(Row::Copy(*id));
    }
    // Staged bytes of copies on this target are no longer of use.
    for s in c.state.sectors.select_mut(|s| s.staged.values().any(|k| gone.contains(k))) {
        s.staged.retain(|_, k| !gone.contains(k));
        c.rows.insert(Row::Sector(s.id));
    }
    c.state.targets.remove(&target);
    c.rows.insert(Row::Target(target));
    Ok(())
}

fn leave_choices(c: &mut Change<'_>, target: TargetId) {
    let state = &mut *c.state;
    c.rows.extend(state.sources.values_mut().filter_map(|s| s.targets.remove(&target).then_some(Row::Source(s.id))));
    c.rows.extend(state.former.values_mut().filter_map(|s| s.targets.remove(&target).then_some(Row::Former(s.id))));
    for s in state.sectors.values_mut() {
        if s.targets.remove(&target) {
            s.copies_wanted = copies_within(&s.targets, s.copies_wanted);
            c.rows.insert(Row::Sector(s.id));
        }
    }
}

/// Records that a target shows another head than it was given, so that it gets the newest head again. It may have got
/// that already since it was checked.
pub fn misshown(c: &mut Change<'_>, target: TargetId, wrote: Digest, what: &str) -> Applied {
    if what.len() > TROUBLE_LEN_MAX || what.chars().any(char::is_control) {
        return Err(Refusal::Range("what the target shows"));
    }
    let now = c.now;
    let t = c.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    if t.pointer.is_none_or(|p| p.hash != wrote) {
        return Err(Refusal::Differs("the head that was written there"));
    }
    t.pointer = None;
    t.misshown = Some(Misshown { at_ms: now, what: what.to_owned() });
    c.rows.insert(Row::Target(target));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Outcome, apply};
    use crate::model::{CheckpointKind, State};
    use crate::plan::{Work, plan};
    use crate::samples as s;

    fn say(state: &mut State, command: Command) -> Outcome {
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
        let exists = Outcome::Refused(Refusal::Exists("a target of this name or URL"));
        assert_eq!(say(&mut state, with("t2", "file:///new")), exists);
        assert_eq!(say(&mut state, with("new", "file:///t3")), exists);
        state.targets.get_mut(&s::target(1)).unwrap().reached_by.insert(s::node());
        assert_eq!(say(&mut state, with("new", "file:///new")), Outcome::Done);
        let t = &state.targets[&s::target(1)];
        assert_eq!((t.name.as_str(), t.url.as_str(), t.domain.as_deref()), ("new", "file:///new", Some("attic")));
        assert!(t.reached_by.is_empty());
        let Command::EditTarget { target, .. } = edit(1) else { unreachable!() };
        let none = Command::EditTarget { target, name: None, url: None, domain: Some(String::new()), leaving: None };
        assert_eq!(say(&mut state, none), Outcome::Done);
        assert_eq!(state.targets[&s::target(1)].domain, None);
    }

    #[test]
    fn terms_are_replaced_as_a_whole_and_invalid_ones_refused() {
        let mut state = zone();
        let set = s::set_terms(1, 5);
        assert_eq!(say(&mut state, set.clone()), Outcome::Done);
        let Command::SetTerms { terms, .. } = set else { unreachable!() };
        assert_eq!(state.targets[&s::target(1)].terms, terms);
        let before = state.clone();
        let bad = |f: &dyn Fn(&mut Terms)| {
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
            assert!(matches!(say(&mut state, command), Outcome::Refused(Refusal::Range(_))));
        }
        assert_eq!(state.targets, before.targets);
        assert_eq!(say(&mut state, s::set_terms(9, 5)), Outcome::Refused(Refusal::Unknown("the target")));
        // Empty terms are not stored: the record is the same as before any were entered.
        let none = Command::SetTerms { target: s::target(1), terms: Terms::default() };
        assert_eq!(say(&mut state, none), Outcome::Done);
        assert!(!serde_json::to_string(&state.targets[&s::target(1)]).unwrap().contains("terms"));
    }

    #[test]
    fn a_target_can_be_removed_once_all_needed_sectors_lie_elsewhere() {
        let mut state = zone();
        let one = s::target(1);
        let remove = |lose| Command::RemoveTarget { target: one, lose };
        assert!(matches!(say(&mut state, remove(false)), Outcome::Refused(Refusal::State(_))));
        assert_eq!(state.only_on(one).len(), 1);
        // A target that is being emptied no longer counts. Its sectors get copies elsewhere, even in its own domain.
        let leave = Command::EditTarget {
            target: one,
            name: None,
            url: None,
            domain: Some("cellar".into()),
            leaving: Some(true),
        };
        assert_eq!(say(&mut state, leave), Outcome::Done);
        let to: Vec<u8> = plan(&state)
            .iter()
            .filter_map(|w| match w {
                Work::Copy { target, .. } => Some(target.0[15]),
                _ => None,
            })
            .collect();
        assert_eq!(to, [2], "the third shares its domain with the second");
        assert_eq!(say(&mut state, s::open_copy(7, 1, 2)), Outcome::Done);
        assert_eq!(
            say(&mut state, Command::StoreCopy { copy: s::copy(7), stored_len: 9000, stored_id: None }),
            Outcome::Done
        );
        assert_eq!(say(&mut state, remove(false)), Outcome::Done);
        assert!(!state.targets.contains_key(&one) && state.copies.values().all(|k| k.target != one));
        // With `lose`, a target can be removed together with the only copy of something.
        let two = s::target(2);
        let lose = |lose| Command::RemoveTarget { target: two, lose };
        assert!(matches!(say(&mut state, lose(false)), Outcome::Refused(Refusal::State(_))));
        assert_eq!(say(&mut state, lose(true)), Outcome::Done);
        let last = Command::RemoveTarget { target: s::target(3), lose: true };
        assert!(matches!(say(&mut state, last), Outcome::Refused(Refusal::Range(_))));
    }
}
