use proptest::prelude::*;
use zoneward_base::message::Text;

use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::health::audits::{AuditResult, AuditedCopy};
use crate::planning::plan::{Work, plan};
use crate::records::{CheckpointKind, CopyState};
use crate::samples::{self as s, all_done, rebuilds};

fn open(n: u8, checkpoint: u8, with: SystemForm) -> Command {
    let mut open = s::open_sector(n, checkpoint, true, 3);
    if let Command::OpenSector { form, .. } = &mut open {
        *form = Some(with);
    }
    open
}

fn next_base(state: &State) -> Option<SectorId> {
    state.next_difference(s::target(1), |_| true).map(|next| next.base.id)
}

/// Makes backup `n` and its system sector `100 + n` on target 1. Four differences weigh as much as a whole state.
fn back_up(state: &mut State, n: u8) -> Option<SectorId> {
    all_done(state, &s::backup(n, CheckpointKind::Incremental, 1, n == 1));
    let base = next_base(state);
    let form = base.map_or(SystemForm::Whole { revision: state.revision }, |base| SystemForm::Difference { base });
    let mut seal = s::seal(100 + n, 100 + n, &[]);
    if let Command::SealSector { raw_len, .. } = &mut seal {
        *raw_len = if base.is_some() { BASE_LEN_MIN / 4 } else { BASE_LEN_MIN };
    }
    all_done(state, &[open(100 + n, n, form), s::open_copy(100 + n, 100 + n, 1), seal]);
    base
}

/// A zone with 30 backups, and with the whole states 131 and 132 of two more.
fn aged() -> State {
    let mut state = s::state_after(&s::begin());
    for n in 1..=30 {
        all_done(&mut state, &s::backup(n, CheckpointKind::Incremental, 1, n == 1));
    }
    assert_eq!([31, 32].map(|n| back_up(&mut state, n)), [None, None]);
    state
}

fn copy_to(state: &mut State, copy: u8, sector: u8, target: u8) {
    let store = Command::StoreCopy { copy: s::copy(copy), stored_len: 1, stored_id: None };
    all_done(state, &[s::open_copy(copy, sector, target), store]);
}

/// The plan for system data and heads.
fn planned(state: &State) -> Vec<Work> {
    let mut state = state.clone();
    for content in state.sectors.select_mut(|sector| !sector.system) {
        content.copies_wanted = 1;
    }
    plan(&state)
}

#[test]
fn differences_alternate_between_two_bases_until_they_outweigh_them() {
    let mut state = aged();
    let bases: Vec<u8> = (33..=44).map(|n| back_up(&mut state, n).map_or(0, |base| base.0[15])).collect();
    assert_eq!(bases, [131, 132, 131, 132, 131, 132, 131, 132, 0, 0, 141, 142]);
    assert_eq!(Vec::from_iter(state.systems().iter().map(|sector| sector.id.0[15])), [144, 143, 142, 141]);
    assert!(state.replaced_systems().is_empty());
    assert!(!state.changes.since(0).contains(&StateRow::Layer(s::layer(40))), "both bases have it");
}

#[test]
fn a_small_state_is_written_whole() {
    let mut state = aged();
    state.sectors.get_mut(&s::sector(131)).unwrap().raw_len -= 1;
    assert_eq!(next_base(&state), None);
}

#[test]
fn the_base_of_the_head_stays_and_is_audited() {
    let mut state = aged();
    back_up(&mut state, 33);
    all_done(&mut state, &[s::head(1, 133, 33)]);
    for n in 34..=44 {
        back_up(&mut state, n);
    }
    assert!(state.has_system(s::target(1), s::sector(133)));
    assert!(!state.replaced_systems().contains(&s::sector(131)));
}

#[test]
fn a_target_gets_the_base_then_the_difference_then_the_head() {
    let mut state = aged();
    back_up(&mut state, 33);
    let target = s::target(2);
    let for_it = |state: &State| Vec::from_iter(planned(state).into_iter().filter(|w| w.target() == Some(target)));
    assert_eq!(for_it(&state), [Work::Copy { sector: s::sector(131), target }]);
    copy_to(&mut state, 201, 131, 2);
    assert_eq!(for_it(&state), [Work::Copy { sector: s::sector(133), target }]);
    copy_to(&mut state, 202, 133, 2);
    assert_eq!(for_it(&state), [Work::Publish { target }]);
    all_done(&mut state, &[Command::MarkCopy { copy: s::copy(201), state: CopyState::Lost }]);
    assert_eq!(for_it(&state), [Work::Copy { sector: s::sector(131), target }]);
    assert!(state.only_on(s::target(1)).contains(&s::sector(131)));
}

#[test]
fn a_difference_that_loses_its_base_before_its_head_is_replaced() {
    let mut state = aged();
    back_up(&mut state, 33);
    all_done(&mut state, &[Command::MarkCopy { copy: s::copy(131), state: CopyState::Damaged }]);
    assert_eq!(planned(&state), [Work::WriteSystem { checkpoint: s::checkpoint(33) }]);
    assert_eq!([34, 35].map(|n| back_up(&mut state, n)), [None, Some(s::sector(132))]);
}

/// The differences 133 and 134, whose head target 1 shows. Then it loses these sectors.
fn after_losing(lost: &[u8]) -> State {
    let mut state = aged();
    back_up(&mut state, 33);
    back_up(&mut state, 34);
    let shown = Command::PublishedPointer { target: s::target(1), n: 1, hash: Default::default(), shown: None };
    all_done(&mut state, &[s::head(1, 134, 34), shown]);
    for n in lost {
        all_done(&mut state, &[Command::MarkCopy { copy: s::copy(*n), state: CopyState::Lost }]);
    }
    state
}

#[test]
fn a_target_restores_only_what_its_readable_system_data_describes() {
    let as_of = |lost: &[u8]| {
        let state = after_losing(lost);
        crate::planning::rotation::alone(&state, &state.targets[&s::target(1)]).as_of.map(|c| c.id.0[15])
    };
    assert_eq!(as_of(&[131]), Some(34));
    assert_eq!(as_of(&[132]), Some(33));
    assert_eq!(as_of(&[134]), Some(33));
    assert_eq!(as_of(&[132, 133]), Some(31));
    assert_eq!(as_of(&[131, 132]), None);
}

#[test]
fn one_backup_replaces_all_lost_system_data() {
    for lost in [&[131][..], &[132], &[133], &[134], &[131, 132]] {
        let mut state = after_losing(lost);
        back_up(&mut state, 35);
        all_done(&mut state, &[s::head(2, 135, 35)]);
        assert!(lost.iter().all(|n| state.replaced_systems().contains(&s::sector(*n))), "{lost:?}");
        let kept = state.kept_systems();
        assert_eq!(kept.len(), 3 - lost.len(), "{lost:?}");
        let files = Vec::from_iter(kept.into_iter().flat_map(RawSector::with_base));
        assert_eq!(BTreeSet::from_iter(&files).len(), files.len(), "{lost:?}: they share a file");
    }
}

#[test]
fn a_base_that_a_target_cannot_get_is_not_built_on() {
    let mut state = aged();
    assert!(state.next_difference(s::target(2), |_| true).is_none(), "the first target lacks it");
    copy_to(&mut state, 201, 131, 2);
    // Targets 2 and 3 share a failure domain.
    assert!(state.next_difference(s::target(1), |target| target != s::target(3)).is_some());
    assert!(state.next_difference(s::target(1), |target| target != s::target(2)).is_none());
}

#[test]
fn only_an_audit_that_finds_damage_enters_a_difference() {
    let mut state = aged();
    let before = state.revision;
    let results = vec![
        AuditedCopy { copy: s::copy(1), found: AuditResult::Whole { all: true } },
        AuditedCopy { copy: s::copy(2), found: AuditResult::Gone { why: Text::plain("gone").into() } },
    ];
    let listed = Command::Verified { copies: (1..=30).map(s::copy).collect(), read: false, sampled: false };
    all_done(&mut state, &[listed, Command::Audited { results }]);
    assert_eq!(state.changes.since(before), [StateRow::Copy(s::copy(2))].into());
}

#[test]
fn no_base_outlasts_the_keys_in_it() {
    let write_only = Command::SetWriteOnly { source: s::source(1), write_only: true, older: true };
    for command in [s::set_owner_key(9), write_only] {
        let mut state = aged();
        all_done(&mut state, &[command]);
        assert_eq!(state.changes, Default::default());
        assert_eq!([33, 34, 35].map(|n| back_up(&mut state, n)), [None, None, Some(s::sector(133))]);
    }
}

#[test]
fn a_state_from_before_the_tracking_is_no_base() {
    let mut state = State { changes: Default::default(), ..aged() };
    let revision = state.revision - 1;
    all_done(&mut state, &[open(200, 32, SystemForm::Whole { revision })]);
    assert_eq!(state.changes.base(s::sector(200)), None);
}

#[test]
fn too_many_changes_clear_the_list() {
    let mut state = aged();
    let like = state.sectors[&s::sector(1)].clone();
    let sectors: Vec<_> = (0..changes::CHANGED_MAX as u128).map(|n| SectorId((!n).to_be_bytes())).collect();
    state.sectors.extend(sectors.iter().map(|id| (*id, RawSector { id: *id, ..like.clone() })));
    all_done(&mut state, &[Command::RaiseCopies { sectors, copies: 3 }]);
    assert_eq!(state.changes, Default::default());
}

#[test]
fn a_difference_needs_a_whole_base() {
    let is_refused = |state: &State, form| {
        apply(&mut state.clone(), state.revision + 1, 0, s::node(), &open(200, 1, form)).0 != CommandOutcome::Done
    };
    let mut state = aged();
    back_up(&mut state, 33);
    let refused = [131, 133, 1, 222].map(|n| is_refused(&state, SystemForm::Difference { base: s::sector(n) }));
    assert_eq!(refused, [false, true, true, true]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_base_and_its_difference_give_the_state_after_any_commands(story in s::any_story()) {
        let mut state = s::state_after(&s::begin());
        all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
        let base = state.clone();
        all_done(&mut state, &[open(200, 1, SystemForm::Whole { revision: base.revision })]);
        for command in &story {
            let index = state.revision + 1;
            apply(&mut state, index, index, s::node(), command);
        }
        prop_assume!(state.changes.base(s::sector(200)).is_some());
        prop_assert!(rebuilds(&base, &state.changes.since(base.revision), &state));
    }
}
