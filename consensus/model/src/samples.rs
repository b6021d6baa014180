//! Commands and states for tests. Ids are small, so that random commands often refer to the same records.

mod differences;
#[cfg(any(test, feature = "stories"))]
mod random;
mod versions;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use differences::rebuilds;
#[cfg(any(test, feature = "stories"))]
pub use random::any_story;
pub use versions::*;
use zoneward_base::crypto::{Secret32, Signer, SigningKey, sha256};
use zoneward_base::ids::{
    CheckpointId, CopyId, Digest, LayerId, NodeId, SectorId, SourceId, TargetId, TokenId, UserId, ZoneAlias, ZoneId,
};

use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, Refusal, apply};
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::health::audits::{AuditPolicy, AuditResult, AuditedCopy};
use crate::health::quotas::{Price, PriceUnit, TargetTerms};
use crate::health::stripes::StripeSet;
use crate::records::policy::{Conditions, DailyWindow, Schedule, WorkLimit};
use crate::records::users::{Rights, User, UserKey};
use crate::records::{
    CheckpointKind, CopyState, LayerPart, RebasedChain, Source, SourceMounts, State, TaskStats, TokenScope,
};
use crate::retention::retention_policy::RetentionPolicy;
use crate::sources::consistency::{ReadOptions, SnapshotKind};

fn bytes(n: u8) -> [u8; 16] {
    let mut b = [0; 16];
    b[15] = n;
    b
}

macro_rules! ids {
    ($($name:ident: $id:ident),*) => { $(pub fn $name(n: u8) -> $id { $id(bytes(n)) })* };
}
ids!(target: TargetId, source: SourceId, checkpoint: CheckpointId, layer: LayerId, sector: SectorId, copy: CopyId);
ids!(token: TokenId, user: UserId);

pub fn node() -> NodeId {
    NodeId(bytes(1))
}

pub fn zone() -> ZoneId {
    ZoneId(bytes(9))
}

pub fn digest(n: u8) -> Digest {
    Digest([n; 32])
}

/// A hash over all of a state.
pub fn hash(state: &State) -> Digest {
    sha256(&[&serde_json::to_vec(state).unwrap()])
}

/// Applies a command that must succeed.
pub fn done(state: &mut State, index: u64, command: &Command) {
    let (outcome, _) = apply(state, index, 1000 + index, node(), command);
    assert_eq!(outcome, CommandOutcome::Done, "{command:?}");
}

/// Applies commands that must all succeed.
pub fn all_done(state: &mut State, commands: &[Command]) {
    for c in commands {
        let index = state.revision + 1;
        done(state, index, c);
    }
}

/// The state after commands that must all succeed.
pub fn state_after(commands: &[Command]) -> State {
    let mut state = State::default();
    all_done(&mut state, commands);
    state
}

pub fn create_zone() -> Command {
    Command::CreateZone {
        zone: zone(),
        name: "home".into(),
        owner_fingerprint: digest(1),
        owner_public: "cHVi".into(),
        owner_sign_public: "c2ln".into(),
        sector_min_log2: 20,
        sector_max_log2: 36,
        zstd_level: 3,
        secret_epoch: 1,
    }
}

pub fn add_target(n: u8, domain: Option<&str>) -> Command {
    Command::AddTarget {
        target: target(n),
        name: format!("t{n}"),
        url: format!("file:///t{n}"),
        alias: ZoneAlias(bytes(n)),
        domain: domain.map(str::to_owned),
        credentials: None,
    }
}

pub fn put_source(n: u8, path: &[u8], priority: i32) -> Command {
    let source = Source {
        priority,
        excludes: vec!["*.tmp".into()],
        exclude_caches: true,
        ..Source::new(source(n), path.to_vec(), Vec::new())
    };
    Command::PutSource { source }
}

pub fn open_checkpoint(n: u8, kind: CheckpointKind, sources: &[u8]) -> Command {
    let sources = sources.iter().map(|s| source(*s)).collect();
    Command::OpenCheckpoint { checkpoint: checkpoint(n), checkpoint_kind: kind, sources, allow_empty: false }
}

pub fn open_layer(l: u8, c: u8, s: u8, full: bool) -> Command {
    Command::OpenLayer { layer: layer(l), checkpoint: checkpoint(c), source: source(s), full }
}

pub fn open_sector(s: u8, c: u8, system: bool, copies_wanted: u8) -> Command {
    Command::OpenSector {
        sector: sector(s),
        checkpoint: checkpoint(c),
        class_log2: 20,
        system,
        copies_wanted,
        targets: Default::default(),
        assigned: Default::default(),
        min_priority: 0,
        write_only: false,
        form: None,
    }
}

pub fn open_copy(k: u8, s: u8, t: u8) -> Command {
    Command::OpenCopy {
        copy: copy(k),
        sector: sector(s),
        target: target(t),
        alias: ZoneAlias(bytes(t)),
        header: "aGVhZGVy".into(),
        header_hash: digest(k),
        sealed_dek: "ZGVr".into(),
        relayed: None,
    }
}

pub fn part(s: u8, part: u32) -> LayerPart {
    LayerPart { sector: sector(s), part, offset: u64::from(part) * 100, length: 100, entries: 3 }
}

pub fn seal(s: u8, k: u8, parts: &[(u8, LayerPart)]) -> Command {
    Command::SealSector {
        sector: sector(s),
        raw_id: digest(s),
        raw_len: 900,
        tar_len: 1000,
        index: (800, 100),
        seek_table: (850, 50),
        entries: 7,
        parts: parts.iter().map(|(l, p)| (layer(*l), *p)).collect(),
        refs: Default::default(),
        copy: copy(k),
        stored_len: 9000,
        stored_id: Some(digest(k)),
    }
}

pub fn finish_task(c: u8, s: u8) -> Command {
    let stats = TaskStats { files: 7, bytes: 70, ..TaskStats::default() };
    Command::FinishTask {
        checkpoint: checkpoint(c),
        source: source(s),
        stats,
        warnings: vec!["a: changed while it was read".into()],
        ground: Some(ground()),
        entries: 8,
    }
}

pub fn ground() -> SourceMounts {
    serde_json::from_str(r#"{"mount": "a mounted file system (ext4 01)", "below": ["media"]}"#).unwrap()
}

pub fn store(c: u8) -> Command {
    Command::StoreCheckpoint { checkpoint: checkpoint(c) }
}

pub fn head(n: u64, s: u8, c: u8) -> Command {
    let (sector, checkpoint) = (sector(s), checkpoint(c));
    Command::PublishHead { n, payload: "{}".into(), payload_hash: digest(7), sector, checkpoint }
}

pub fn put_token(n: u8, expires_ms: u64) -> Command {
    Command::PutToken {
        token: token(n),
        hash: digest(n),
        label: format!("t{n}"),
        scopes: [TokenScope::StatusRead, TokenScope::BackupRun].into(),
        expires_ms,
    }
}

/// A zone with three targets and two sources.
pub fn begin() -> Vec<Command> {
    vec![
        create_zone(),
        Command::AddNode { node: node(), name: "node".into(), public_key: "cHVi".into(), certificate: "Y2Vy".into() },
        Command::Upgrade { level: crate::commands::LEVEL, devices: 1 },
        add_target(1, None),
        add_target(2, Some("cellar")),
        add_target(3, Some("cellar")),
        put_source(1, b"/home/ann", 17),
        put_source(2, b"/h/\xff", -20),
    ]
}

/// A checkpoint of one source, in one sector on target 1. The layer, the sector and the copy have the checkpoint's
/// number.
pub fn backup(n: u8, kind: CheckpointKind, s: u8, full: bool) -> Vec<Command> {
    vec![
        open_checkpoint(n, kind, &[s]),
        open_layer(n, n, s, full),
        open_sector(n, n, false, 2),
        open_copy(n, n, 1),
        seal(n, n, &[(n, part(n, 0))]),
        finish_task(n, s),
        store(n),
    ]
}

/// About forty commands: a zone, a backup with copies and head, a backup that is interrupted and resumed, and one that
/// is abandoned.
pub fn story() -> Vec<Command> {
    let mut v = begin();
    v.extend(backup(1, CheckpointKind::Incremental, 1, true));
    v.extend([
        open_copy(11, 1, 2),
        Command::StoreCopy { copy: copy(11), stored_len: 9000, stored_id: Some(digest(11)) },
        open_sector(20, 1, true, 3),
        open_copy(20, 20, 1),
        seal(20, 20, &[]),
        head(1, 20, 1),
        Command::PublishedPointer { target: target(1), n: 1, hash: digest(9), shown: None },
        Command::Misshown { target: target(1), wrote: digest(9), what: "no head".into() },
        Command::PublishedPointer { target: target(1), n: 1, hash: digest(8), shown: None },
        Command::FinishCheckpoint { checkpoint: checkpoint(1) },
        Command::SetTarget { target: target(1), paused: None, owner_key_hash: Some(digest(4)) },
        Command::SetCredentials { target: target(1), credentials: "c2VhbGVk".into() },
        set_terms(2, 2 << 40),
        open_checkpoint(2, CheckpointKind::Incremental, &[2]),
        open_layer(2, 2, 2, true),
        open_sector(2, 2, false, 1),
        open_copy(2, 2, 1),
        seal(2, 2, &[(2, part(2, 0))]),
        open_sector(3, 2, false, 1),
        open_copy(3, 3, 1),
        Command::ResumeCheckpoint { checkpoint: checkpoint(2) },
        Command::AbandonCopy { copy: copy(3) },
        finish_task(2, 2),
        store(2),
        Command::Verified { copies: vec![copy(1), copy(2)], read: true, sampled: false },
        Command::Audited { results: vec![AuditedCopy { copy: copy(1), found: AuditResult::Whole { all: false } }] },
        Command::SetStripes { sets: vec![StripeSet::new(copy(1), 0, &[[7; 16]; 64])] },
        Command::SpendStripes { copies: vec![copy(1)] },
        Command::SetAudits { audits: AuditPolicy { every_s: 3600, ..AuditPolicy::default() } },
        Command::MarkCopy { copy: copy(11), state: CopyState::Lost },
        edit_target(3, Some(true)),
        Command::RemoveTarget { target: target(3), lose: false },
        add_target(3, Some("cellar")),
        open_checkpoint(4, CheckpointKind::Full, &[1, 2]),
        open_layer(4, 4, 1, true),
        Command::AbandonCheckpoint { checkpoint: checkpoint(4) },
        Command::SetZone { name: Some("house".into()), sector_min_log2: Some(21), zstd_level: Some(5) },
        put_schedule("weekly", &[1]),
        Command::SetConditions { conditions: Conditions { on_battery: true, ..Conditions::default() } },
        Command::SetLimits { limits: vec![limit(480, 1080)] },
        run_schedule("weekly", 0, 90_000_000, Some(5), &[1]),
        Command::AbandonCheckpoint { checkpoint: checkpoint(5) },
        Command::RemoveSchedule { name: "daily".into() },
        Command::SetWriteOnly { source: source(2), write_only: true, older: false },
        set_reading(1, "systemctl stop db", 30),
        map_name("media", Some("/mnt/media")),
        put_token(1, 100_000_000),
        put_token(2, 200_000_000),
        Command::RemoveToken { token: token(2) },
        Command::SetTags { checkpoint: checkpoint(1), tags: ["before the move".to_owned()].into() },
        Command::SetRetention { rules: Some(RetentionPolicy { daily: 7, ..RetentionPolicy::default() }) },
        Command::SetGrace { grace_s: 8 * 24 * 3600, owner: None },
        Command::Credit { credit_ms: 5_000 },
        Command::Forget { checkpoints: vec![checkpoint(1)], now: false, owner: None },
        Command::Remember { checkpoints: vec![checkpoint(1)] },
        Command::OpenRewrite { checkpoint: checkpoint(6), max_waste: Some(10), owner: None },
        open_layer(6, 6, 1, true),
        open_sector(6, 6, false, 2),
        open_copy(6, 6, 1),
        seal(6, 6, &[(6, part(6, 0))]),
        rebase(6, 1, &[1], &[6]),
        finish_task(6, 1),
        Command::AbandonCheckpoint { checkpoint: checkpoint(6) },
        Command::SetMaintenance { reason: Some("a rollback to checkpoint 1".into()) },
        Command::SetMaintenance { reason: None },
        put_user(1, "ann", &[1]),
        Command::SetUserKey { user: user(1), key: user_key() },
        put_user(2, "bob", &[]),
        Command::RemoveUser { user: user(2) },
    ]);
    v.push(seen_by_its_sender(&v, target(2)));
    v
}

/// A change of a target, based on the state after these commands.
fn seen_by_its_sender(before: &[Command], target: TargetId) -> Command {
    let state = state_after(before);
    let command = Command::SetTarget { target, paused: None, owner_key_hash: Some(digest(5)) };
    Command::IfSeen {
        seen: crate::commands::edit_conflicts::before(&state, &command).unwrap(),
        command: Box::new(command),
    }
}

pub fn rebase(c: u8, s: u8, old: &[u8], new: &[u8]) -> Command {
    let chain = |all: &[u8]| all.iter().map(|l| layer(*l)).collect();
    let r = RebasedChain { source: source(s), old: chain(old), new: chain(new), erased: None };
    Command::Rebase { checkpoint: checkpoint(c), chains: vec![r] }
}

pub fn edit_target(t: u8, leaving: Option<bool>) -> Command {
    Command::EditTarget { target: target(t), name: None, url: None, domain: None, leaving }
}

pub fn set_terms(t: u8, quota: u64) -> Command {
    let price = Price { currency: "EUR".into(), micros: 4_990_000, per: PriceUnit::Month };
    let terms = TargetTerms {
        price: Some(price),
        paid_until_ms: Some(1_803_859_200_000),
        quota_bytes: Some(quota),
        ..TargetTerms::default()
    };
    Command::SetTerms { target: target(t), terms }
}

pub fn set_reading(s: u8, before: &str, limit_s: u32) -> Command {
    let reading =
        ReadOptions { before: Some(before.into()), limit_s, snapshot: SnapshotKind::Btrfs, ..ReadOptions::default() };
    Command::SetReading { source: source(s), reading }
}

pub fn put_user(n: u8, name: &str, sources: &[u8]) -> Command {
    let sources = sources.iter().map(|s| source(*s)).collect();
    let rights = Rights { priority_max: if n == 1 { 50 } else { 0 }, ..Rights::default() };
    let user = User { id: user(n), name: name.into(), added_ms: 0, sources, rights, locked: n == 3, key: None };
    Command::PutUser { user }
}

pub fn user_key() -> UserKey {
    let (public, sign_public) = ("cHVi".to_owned(), "c2ln".to_owned());
    UserKey { fingerprint: digest(8), public, sign_public, file: "e30=".into(), signer: "c2VhbGVk".into() }
}

pub fn map_name(name: &str, path: Option<&str>) -> Command {
    Command::MapName { name: name.into(), node: Some(node()), path: path.map(str::to_owned) }
}

pub fn put_schedule(name: &str, sources: &[u8]) -> Command {
    let schedule = Schedule {
        drill: None,
        together: false,
        cron: "0 3 * * 0".into(),
        time_zone: Some("UTC".into()),
        window: Some(DailyWindow { from_min: 1320, to_min: 360 }),
        sources: sources.iter().map(|s| source(*s)).collect(),
        checkpoint_kind: CheckpointKind::Full,
        idle_wait_min: 10,
        paused: false,
        since_ms: 0,
        begun_ms: 0,
    };
    Command::PutSchedule { name: name.into(), schedule }
}

pub fn limit(from_min: u16, to_min: u16) -> WorkLimit {
    WorkLimit {
        window: DailyWindow { from_min, to_min },
        upload_bytes_s: Some(1 << 20),
        download_bytes_s: None,
        cpu_percent: Some(50),
    }
}

pub fn run_schedule(name: &str, after_ms: u64, due_ms: u64, id: Option<u8>, sources: &[u8]) -> Command {
    let sources = sources.iter().map(|s| source(*s)).collect();
    Command::RunSchedule { name: name.into(), after_ms, due_ms, checkpoint: id.map(checkpoint), sources }
}

/// The state at the end of the story.
pub fn state() -> State {
    state_after(&story())
}

/// The kind of a command, from the name of its variant.
pub fn kind_of(variant: &str) -> String {
    let letter = |c: char| if c.is_uppercase() { format!("_{}", c.to_ascii_lowercase()) } else { c.to_string() };
    variant.chars().map(letter).collect::<String>().split_off(1)
}

/// The signing key with this number. Each node has that of its own number.
pub fn key(n: u8) -> SigningKey {
    SigningKey::from_seed(&Secret32([n; 32]))
}

/// The owner's signing key, in a zone that [`owned_story`] makes.
pub fn owner() -> SigningKey {
    key(200)
}

/// The next word for an act, signed with this key.
pub fn word(state: &State, by: &SigningKey, act: OwnerAction<'_>) -> OwnerApproval {
    let message = crate::commands::owner_approval::message(state.zone.as_ref().unwrap(), act, u64::MAX);
    OwnerApproval { expires_ms: u64::MAX, signature: STANDARD.encode(by.sign(&message)) }
}

pub fn public_key(n: u8) -> String {
    STANDARD.encode(key(n).public_key())
}

pub fn add_node(n: u8) -> Command {
    let (node, name) = (NodeId(bytes(n)), format!("n{n}"));
    Command::AddNode { node, name, public_key: public_key(n), certificate: "Y2Vy".into() }
}

/// Changes the key that sectors are sealed for.
pub fn set_owner_key(n: u8) -> Command {
    Command::SetOwnerKey { fingerprint: sha256(&[&[n]]), public: STANDARD.encode([n]) }
}

/// The [`story`] with real keys, so that the owner can sign a roster.
pub fn owned_story() -> Vec<Command> {
    let mut all = story();
    if let Command::CreateZone { owner_sign_public, .. } = &mut all[0] {
        *owner_sign_public = STANDARD.encode(owner().public_key());
    }
    all[1] = add_node(1);
    all.push(set_owner_key(0));
    all
}
