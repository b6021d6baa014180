//! Random commands for property tests.

use proptest::prelude::*;
use zoneward_base::message::Text;

use super::*;
use crate::retention::retention_policy::SourceRetention;

/// Any command with few different ids. Most are refused; some refer to the same records.
fn any_command() -> impl Strategy<Value = Command> {
    let n = || 0u8..4;
    let kind =
        prop_oneof![Just(CheckpointKind::Full), Just(CheckpointKind::Incremental), Just(CheckpointKind::Differential)];
    let state = prop_oneof![Just(CopyState::Stored), Just(CopyState::Lost), Just(CopyState::Open)];
    let why = || "silence".to_owned();
    let found = prop_oneof![
        any::<bool>().prop_map(|all| AuditResult::Whole { all }),
        Just(AuditResult::Wrong { why: Text::plain(why()) }),
        Just(AuditResult::Gone { why: Text::plain(why()).into() }),
        Just(AuditResult::Silent { why: Text::plain(why()) }),
    ];
    prop_oneof![
        1 => (n(), proptest::option::of("[ab]")).prop_map(|(t, d)| add_target(t, d.as_deref())),
        1 => Just(Command::SeparateBackups {}),
        1 => Just(Command::RaiseLevel {}),
        1 => any::<bool>().prop_map(|on| Command::SetAutoPrune { on }),
        1 => (n(), n()).prop_map(|(k, id)| Command::IdentifyCopy { copy: copy(k), stored_id: digest(id) }),
        1 => (n(), -60i32..60).prop_map(|(s, p)| put_source(s, format!("/{s}").as_bytes(), p)),
        1 => (n(), "[ab]?", 0u32..3).prop_map(|(s, c, limit)| set_reading(s, &c, limit)),
        1 => ("[ab]", proptest::option::of("/?[ab]?")).prop_map(|(name, path)| map_name(&name, path.as_deref())),
        1 => n().prop_map(|s| Command::RemoveSource { source: source(s) }),
        1 => (n(), "[ab]", proptest::collection::vec(n(), 0..2)).prop_map(|(u, name, s)| put_user(u, &name, &s)),
        1 => n().prop_map(|u| Command::RemoveUser { user: user(u) }),
        1 => (n(), 0u64..3).prop_map(|(t, e)| put_token(t, 2_000 * e)),
        1 => n().prop_map(|t| Command::RemoveToken { token: token(t) }),
        1 => n().prop_map(|n| Command::SetMaintenance { reason: (n == 0).then(|| "a rollback".into()) }),
        1 => (n(), n()).prop_map(|(s, seen)| Command::IfSeen { seen: digest(seen), command: Box::new(put_source(s, b"/s", 1)) }),
        1 => (n(), any::<Option<bool>>())
            .prop_map(|(t, paused)| Command::SetTarget { target: target(t), paused, owner_key_hash: None }),
        1 => (n(), any::<Option<bool>>()).prop_map(|(t, leaving)| edit_target(t, leaving)),
        1 => (n(), 0u64..3).prop_map(|(t, quota)| set_terms(t, quota)),
        1 => (n(), any::<bool>()).prop_map(|(t, lose)| Command::RemoveTarget { target: target(t), lose }),
        4 => (n(), kind, proptest::collection::vec(n(), 1..3)).prop_map(|(c, k, s)| open_checkpoint(c, k, &s)),
        1 => n().prop_map(|c| Command::ResumeCheckpoint { checkpoint: checkpoint(c) }),
        1 => n().prop_map(|c| Command::AbandonCheckpoint { checkpoint: checkpoint(c) }),
        2 => (n(), any::<Option<u8>>())
            .prop_map(|(c, w)| Command::OpenRewrite { checkpoint: checkpoint(c), max_waste: w, owner: None }),
        2 => (n(), n(), proptest::collection::vec(n(), 0..3), proptest::collection::vec(n(), 0..3))
            .prop_map(|(c, s, old, new)| rebase(c, s, &old, &new)),
        2 => n().prop_map(|c| Command::Forget { checkpoints: vec![checkpoint(c)], now: false, owner: None }),
        1 => n().prop_map(|c| Command::Remember { checkpoints: vec![checkpoint(c)] }),
        2 => (n(), n()).prop_map(|(s, c)| forget_versions(&[version(s, c)])),
        1 => (n(), n()).prop_map(|(s, c)| Command::RememberVersions { versions: vec![version(s, c)] }),
        1 => (n(), prop_oneof![Just(SourceRetention::Inherit), Just(SourceRetention::KeepAll)])
            .prop_map(|(s, retention)| Command::SetSourceRetention { source: source(s), retention }),
        1 => (n(), "/?[0-3]")
            .prop_map(|(s, path)| Command::RenameSource { source: source(s), path: path.into(), excludes: Vec::new() }),
        1 => (n(), "[a,]?").prop_map(|(c, t)| Command::SetTags { checkpoint: checkpoint(c), tags: [t].into() }),
        2 => (0u64..2_000_000_000).prop_map(|credit_ms| Command::Credit { credit_ms }),
        4 => (n(), n(), n(), any::<bool>()).prop_map(|(l, c, s, full)| open_layer(l, c, s, full)),
        4 => (n(), n(), any::<bool>(), 0u8..4).prop_map(|(s, c, sys, w)| open_sector(s, c, sys, w)),
        4 => (n(), n(), n()).prop_map(|(k, s, t)| open_copy(k, s, t)),
        4 => (n(), n(), proptest::collection::vec((n(), n(), 0u32..3), 0..3)).prop_map(|(s, k, parts)| {
            seal(s, k, &parts.iter().map(|(l, s, p)| (*l, part(*s, *p))).collect::<Vec<_>>())
        }),
        1 => n().prop_map(|s| Command::AbandonSector { sector: sector(s) }),
        1 => n().prop_map(|k| Command::StoreCopy { copy: copy(k), stored_len: 1, stored_id: None }),
        1 => n().prop_map(|k| Command::AbandonCopy { copy: copy(k) }),
        1 => (n(), state).prop_map(|(k, state)| Command::MarkCopy { copy: copy(k), state }),
        1 => (n(), any::<bool>()).prop_map(|(k, read)| Command::Verified { copies: vec![copy(k)], read, sampled: !read }),
        1 => (n(), found).prop_map(|(k, found)| Command::Audited { results: vec![AuditedCopy { copy: copy(k), found }] }),
        1 => (n(), 0u32..3).prop_map(|(k, first)| Command::SetStripes {
            sets: vec![StripeSet::new(copy(k), first, &[[1; 16]; 64])],
        }),
        1 => n().prop_map(|k| Command::SpendStripes { copies: vec![copy(k)] }),
        1 => (n(), 0u8..4).prop_map(|(s, copies)| Command::RaiseCopies { sectors: vec![sector(s)], copies }),
        4 => (n(), n()).prop_map(|(c, s)| finish_task(c, s)),
        4 => n().prop_map(store),
        1 => (0u64..3, n(), n()).prop_map(|(n, s, c)| head(n, s, c)),
        1 => (n(), 0u64..3).prop_map(|(t, n)| Command::PublishedPointer { target: target(t), n, hash: digest(1), shown: None }),
        1 => n().prop_map(|c| Command::FinishCheckpoint { checkpoint: checkpoint(c) }),
        1 => ("[ab]", proptest::collection::vec(n(), 0..3)).prop_map(|(name, s)| put_schedule(&name, &s)),
        1 => "[ab]".prop_map(|name| Command::RemoveSchedule { name }),
        1 => (0u16..1500, 0u16..1500).prop_map(|(a, b)| Command::SetLimits { limits: vec![limit(a, b)] }),
        1 => ("[ab]", 0u64..3, 0u64..200_000_000, proptest::option::of(n()), proptest::collection::vec(n(), 0..3))
            .prop_map(|(name, after, due, id, s)| run_schedule(&name, after, due, id, &s)),
    ]
}

/// The commands of [`begin`], followed by any others.
pub fn any_story() -> impl Strategy<Value = Vec<Command>> {
    proptest::collection::vec(any_command(), 0..120).prop_map(|more| {
        let mut v = begin();
        v.extend(more);
        v
    })
}
