//! Marks and releases files that no state refers to ([`crate::retention::unreferenced`]).

use zoneward_base::ids::{Digest, TargetId};

use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::commands::owner_approval::OwnerApproval;
use crate::records::{Copy, CopyState};
use crate::retention::unreferenced::{LEVEL, MarkChange};

pub fn change_marks(
    change: &mut StateChange<'_>,
    target: TargetId,
    marks: &MarkChange,
    owner: Option<&OwnerApproval>,
) -> ApplyResult {
    if change.state.feature_level() < LEVEL {
        return Err(Refusal::State("the zone"));
    }
    match owner {
        Some(word) => check_owner_approval(change, marks.act(target), word)?,
        None if matches!(marks, MarkChange::Unmark(_)) => {}
        None => return Err(Refusal::Owner),
    }
    if let MarkChange::Release(files) = marks
        && files.iter().any(|file| change.state.mark_grace_left_ms(target, file.copy) != Some(0))
    {
        return Err(Refusal::State("the copy"));
    }
    let credit_ms = change.state.credit_ms();
    let record = change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?;
    match marks {
        MarkChange::Mark(copies) => {
            for copy in copies {
                record.unreferenced.entry(*copy).or_insert(credit_ms);
            }
        }
        MarkChange::Unmark(copies) => {
            for copy in copies {
                record.unreferenced.remove(copy);
            }
        }
        MarkChange::Release(files) => {
            for file in files {
                record.unreferenced.remove(&file.copy);
                // An import may have added the file or its sector since the proposer checked.
                if change.state.copies.contains_key(&file.copy) || change.state.sectors.contains_key(&file.sector) {
                    continue;
                }
                let copy = Copy::new(file.copy, file.sector, (target, record.alias), (String::new(), Digest([0; 32])));
                change
                    .state
                    .copies
                    .insert(file.copy, Copy { state: CopyState::Abandoned, stored_len: file.len, ..copy });
                change.rows.insert(StateRow::Copy(file.copy));
            }
        }
    }
    change.rows.insert(StateRow::Target(target));
    use_owner_approval(change, marks.act(target), owner);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::planning::plan::{Work, plan};
    use crate::records::{CheckpointKind, State};
    use crate::retention::unreferenced::ReleasedFile;
    use crate::samples as s;

    /// Sector 1 is stored as copy 1. The files 1, 8 and 9 are marked.
    fn marked() -> State {
        let mut state = s::state_after(&s::owned_story()[..s::begin().len()]);
        state.zone.as_mut().unwrap().feature_level = LEVEL;
        s::all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
        assert_eq!(by_owner(&mut state, MarkChange::Mark([1, 8, 9].map(s::copy).into())), CommandOutcome::Done);
        state
    }

    fn propose(state: &mut State, change: MarkChange, owner: Option<OwnerApproval>) -> CommandOutcome {
        apply(state, state.revision + 1, 1, s::node(), &Command::Unreferenced { target: s::target(1), change, owner }).0
    }

    fn by_owner(state: &mut State, change: MarkChange) -> CommandOutcome {
        let word = s::word(state, &s::owner(), change.act(s::target(1)));
        propose(state, change, Some(word))
    }

    fn release(copy: u8, sector: u8) -> MarkChange {
        MarkChange::Release(vec![ReleasedFile { copy: s::copy(copy), sector: s::sector(sector), len: 1 }])
    }

    /// Lets the grace period pass, except for its last `short_ms`.
    fn pass_grace(state: &mut State, short_ms: u64) {
        state.zone.as_mut().unwrap().credit_ms = u64::from(state.policy.grace_s) * 1000 - short_ms;
    }

    fn is_deleted(state: &State, copy: u8) -> bool {
        plan(state).contains(&Work::RemoveCopy { target: s::target(1), copy: s::copy(copy) })
    }

    #[test]
    fn only_a_marked_file_is_released_and_only_after_its_grace_period() {
        let mut state = marked();
        pass_grace(&mut state, 1);
        assert_ne!(by_owner(&mut state, release(9, 9)), CommandOutcome::Done);
        pass_grace(&mut state, 0);
        assert!(!is_deleted(&state, 9));
        assert_ne!(by_owner(&mut state, release(7, 7)), CommandOutcome::Done);
        assert_eq!(propose(&mut state, MarkChange::Unmark(vec![s::copy(8)]), None), CommandOutcome::Done);
        assert_ne!(by_owner(&mut state, release(8, 8)), CommandOutcome::Done);
        assert_eq!(by_owner(&mut state, release(9, 9)), CommandOutcome::Done);
        assert!(is_deleted(&state, 9));
    }

    #[test]
    fn marking_and_releasing_need_level_6_and_the_owners_signature_for_those_files() {
        let mut state = marked();
        pass_grace(&mut state, 0);
        for change in [MarkChange::Mark(vec![s::copy(7)]), release(9, 9)] {
            let by_member = s::word(&state, &s::key(2), change.act(s::target(1)));
            let for_other_target = s::word(&state, &s::owner(), change.act(s::target(2)));
            let for_other_file = s::word(&state, &s::owner(), release(8, 8).act(s::target(1)));
            for word in [by_member, for_other_target, for_other_file] {
                assert_eq!(
                    propose(&mut state, change.clone(), Some(word)),
                    CommandOutcome::Refused(Refusal::Signature)
                );
            }
            assert_eq!(propose(&mut state, change.clone(), None), CommandOutcome::Refused(Refusal::Owner));
            let mut older = state.clone();
            older.zone.as_mut().unwrap().feature_level = LEVEL - 1;
            assert_ne!(by_owner(&mut older, change), CommandOutcome::Done);
        }
    }

    #[test]
    fn a_file_or_a_sector_that_the_state_knows_is_not_released() {
        let mut state = marked();
        pass_grace(&mut state, 0);
        let before = state.copies.clone();
        assert!(before.contains_key(&s::copy(1)));
        for change in [release(1, 9), release(9, 1)] {
            assert_eq!(by_owner(&mut state, change), CommandOutcome::Done);
        }
        assert_eq!(state.copies, before);
    }
}
