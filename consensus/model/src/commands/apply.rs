//! The state machine of the zone. Every node must turn the same log into the same state, in every release.
//!
//! `apply` checks that the sender may give a command, and passes the command to its handler in one of the modules
//! below. A handler checks first and changes afterwards, so a refusal changes no record. It notes each record that it
//! changes as a [`StateRow`], because the store writes only those.
//!
//! Logs of released programs are replayed through this code. So the result of a released command must never change, and
//! that includes which refusal it gets. A new rule needs a new feature level.

pub mod authority;
mod bucket_store;
pub(crate) mod checkpoints;
pub(crate) mod leases;
pub(crate) mod merges;
mod nodes;
mod offline_import;
pub(crate) mod parallel;
pub(crate) mod placement;
mod policy;
pub(crate) mod retention;
mod secrets;
mod sectors;
mod sources;
mod targets;
mod tokens;
mod users;
mod zone;

use std::collections::BTreeSet;

use zoneward_base::ids::{
    CheckpointId, CopyId, Digest, LayerId, NodeId, SectorId, SourceId, TargetId, TokenId, UserId,
};
use zoneward_base::message::messages;

use crate::RefusalCode;
use crate::commands::Command;
use crate::limits::{CREDENTIALS_LEN_MAX, NAME_LEN_MAX};
use crate::records::State;
use crate::records::system_data::changes;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandOutcome {
    Done,
    Refused(Refusal),
}

#[messages]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("no zone exists yet")]
    NoZone,
    #[error("a zone already exists")]
    ZoneExists,
    #[error("{0} is unknown")]
    Unknown(&'static str),
    #[error("{0} already exists")]
    Exists(&'static str),
    #[error("{0} is in the wrong state for this change")]
    State(&'static str),
    #[error("{}", crate::commands::valid_ranges::out_of_range(.0))]
    Range(&'static str),
    #[error("{0} differs from the zone's record")]
    Differs(&'static str),
    #[error("two copies of one sector cannot share a target or a failure domain")]
    SameTarget,
    #[error("this work is assigned to another node")]
    Held,
    #[error("the lease has expired: another node may have taken over this work")]
    Lease,
    #[error("the signature is not the owner's")]
    Signature,
    #[error("only the owner may do this")]
    Owner,
    #[error("only a full member of the zone may do this, and this node is not one")]
    Member,
    #[error("the zone is in maintenance: a node is rolling back its sources")]
    Maintenance,
}

impl Refusal {
    /// The kind of this refusal. Programs compare it, and it travels between nodes.
    pub fn code(&self) -> RefusalCode {
        match self {
            Self::NoZone => RefusalCode::NoZone,
            Self::ZoneExists => RefusalCode::ZoneExists,
            Self::Unknown(_) => RefusalCode::Unknown,
            Self::Exists(_) => RefusalCode::Exists,
            Self::State(_) => RefusalCode::State,
            Self::Range(_) => RefusalCode::Range,
            Self::Differs(_) => RefusalCode::Differs,
            Self::SameTarget => RefusalCode::SameTarget,
            Self::Held => RefusalCode::Held,
            Self::Lease => RefusalCode::Lease,
            Self::Signature => RefusalCode::Signature,
            Self::Owner => RefusalCode::Owner,
            Self::Member => RefusalCode::Member,
            Self::Maintenance => RefusalCode::Maintenance,
        }
    }
}

/// A record that a command touched and that the store has to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateRow {
    Zone,
    Head,
    Node(NodeId),
    Target(TargetId),
    Source(SourceId),
    /// A source that was removed, while checkpoints still hold it.
    Former(SourceId),
    Checkpoint(CheckpointId),
    Layer(LayerId),
    Sector(SectorId),
    Copy(CopyId),
    Lease(u64),
    Invite(Digest),
    Policy,
    Token(TokenId),
    User(UserId),
    Bases,
    Changed(changes::ChangedRecord),
}

/// The context of one command: the state that it changes, and the records that it has touched so far.
pub(crate) struct StateChange<'a> {
    pub state: &'a mut State,
    pub rows: &'a mut BTreeSet<StateRow>,
    /// The zone's time for this command, in milliseconds since 1970.
    pub now: u64,
    /// The sender of the command.
    pub node: NodeId,
    /// Number of the log entry.
    pub index: u64,
    /// The epoch of the lease under which the command was sent.
    pub lease: Option<u64>,
}

pub(crate) type ApplyResult = Result<(), Refusal>;

fn name_ok(name: &str) -> ApplyResult {
    if name.is_empty() || !is_plain_text(name, NAME_LEN_MAX) {
        return Err(Refusal::Range("the name"));
    }
    Ok(())
}

/// True if a text has at most `len_max` bytes, and no control character.
fn is_plain_text(text: &str, len_max: usize) -> bool {
    text.len() <= len_max && !text.chars().any(char::is_control)
}

/// Sealed credentials are opaque here, so only their length is checked.
pub(crate) fn credentials_ok(sealed: &str) -> ApplyResult {
    if sealed.len() > CREDENTIALS_LEN_MAX {
        return Err(Refusal::Range("the credentials"));
    }
    Ok(())
}

/// Applies one command that was logged at `index`. Returns its outcome and the records that changed.
pub fn apply(
    state: &mut State,
    index: u64,
    time_ms: u64,
    node: NodeId,
    command: &Command,
) -> (CommandOutcome, BTreeSet<StateRow>) {
    let mut rows = BTreeSet::new();
    let now = time_ms.max(state.last_time_ms);
    let mut change = StateChange { state, rows: &mut rows, now, node, index, lease: None };
    let done = dispatch(&mut change, command);
    if done.is_ok() {
        changes::note(&mut change, command);
    }
    // Only `Redate` sets the time back.
    let now = change.now;
    state.revision = index;
    state.last_time_ms = now;
    match done {
        Ok(()) => (CommandOutcome::Done, rows),
        Err(refusal) => {
            debug_assert!(rows.is_empty(), "a refusal must not touch anything");
            (CommandOutcome::Refused(refusal), rows)
        }
    }
}

/// A dry run of a command that the owner signs. Returns a copy of the state after it, and the records that changed.
pub(crate) fn tried(
    state: &State,
    now: u64,
    node: NodeId,
    command: Option<&Command>,
) -> Result<(State, BTreeSet<StateRow>), Refusal> {
    let mut after = state.clone();
    let mut rows = BTreeSet::new();
    let mut change = StateChange { state: &mut after, rows: &mut rows, now, node, index: state.revision, lease: None };
    nodes::spare_sender(&mut change);
    if let Some(command) = command {
        carry_out(&mut change, command)?;
    }
    Ok((after, rows))
}

fn dispatch(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    authority::check(change, command)?;
    carry_out(change, command)
}

fn carry_out(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    if change.state.zone.is_none() && !matches!(command, Command::CreateZone { .. }) {
        return Err(Refusal::NoZone);
    }
    let before = placement::Before::of(change.state, command);
    execute(change, command)?;
    if let Some(before) = before {
        placement::update(change, &before);
    }
    Ok(())
}

fn execute(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::CreateZone { .. } => zone::create(change, command),
        Command::SetZone { name, sector_min_log2, zstd_level } => {
            zone::set(change, name.as_deref(), *sector_min_log2, *zstd_level)
        }
        Command::SetOwnerKey { fingerprint, public } => zone::set_owner_key(change, *fingerprint, public),
        Command::AddNode { node, name, public_key, certificate } => {
            nodes::add(change, *node, name, public_key, certificate)
        }
        Command::StartNode { incarnation, version } => nodes::start(change, *incarnation, version),
        Command::SetNode { node, name, standing } => nodes::set(change, *node, name.as_deref(), *standing),
        Command::SetNodeDomain { node, domain } => nodes::set_domain(change, *node, domain.as_deref()),
        Command::WipeNode { node } => nodes::wipe(change, *node),
        Command::Wiped {} => nodes::wiped(change),
        Command::RemoveNode { node } => nodes::remove(change, *node),
        Command::SetOwnerFile { before, now } => secrets::set_owner_file(change, *before, *now),
        Command::ByOwner { roster, command } => authority::by_owner(change, roster, command.as_deref()),
        Command::OfferSecret { epoch, check } => secrets::offer(change, *epoch, *check),
        Command::HoldSecret { epoch, check } => secrets::hold(change, *epoch, *check),
        Command::OpenInvite { token, expires_ms, witness, name } => {
            nodes::open_invite(change, *token, *expires_ms, *witness, name.as_deref())
        }
        Command::CloseInvite { token } => nodes::close_invite(change, *token),
        Command::UseInvite { token, node, public_key, certificate } => {
            nodes::use_invite(change, *token, *node, public_key, certificate)
        }
        Command::Claim { incarnation, work } => leases::claim(change, *incarnation, work),
        Command::EndLease { epoch } => leases::end(change, *epoch),
        Command::Under { epoch, command } => leases::under(change, *epoch, command),
        Command::Reach { targets } => nodes::reach(change, targets),
        Command::Staged { sector, copy } => sectors::staged(change, *sector, *copy),
        Command::Unstaged { sector } => sectors::unstaged(change, *sector),
        Command::RefuseTask { checkpoint, refused } => checkpoints::refuse_task(change, *checkpoint, refused),
        Command::PassTask { checkpoint, refused } => checkpoints::pass_task(change, *checkpoint, refused),
        Command::RecoverQuorum { generation, signature } => nodes::recover_quorum(change, *generation, signature),
        Command::PutSchedule { name, schedule } => policy::put_schedule(change, name, schedule),
        Command::RemoveSchedule { name } => policy::remove_schedule(change, name),
        Command::Pause { seconds } => crate::planning::pause::set(change, *seconds),
        Command::SetConditions { conditions } => policy::set_conditions(change, *conditions),
        Command::SetAudits { audits } => policy::set_audits(change, *audits),
        Command::SetLimits { limits } => policy::set_limits(change, limits),
        Command::MapBucket { name, bucket } => policy::map_bucket(change, name, bucket),
        Command::MapName { name, node, path } => policy::map_name(change, name, *node, path.as_deref()),
        Command::RunSchedule { .. } => policy::run(change, command),
        Command::SetMaintenance { reason } => policy::set_maintenance(change, reason.as_ref()),
        Command::PutToken { token, hash, label, scopes, expires_ms } => {
            tokens::put(change, *token, *hash, label, scopes, *expires_ms)
        }
        Command::RemoveToken { token } => tokens::remove(change, *token),
        Command::PutUser { user } => users::put(change, user),
        Command::SetUserKey { user, key } => users::set_key(change, *user, key),
        Command::RemoveUser { user } => users::remove(change, *user),
        Command::IfSeen { seen, command } => match crate::commands::edit_conflicts::before(change.state, command) {
            Some(present) if present == *seen => dispatch(change, command),
            Some(_) => Err(Refusal::Differs("the record")),
            None => Err(Refusal::Unknown("the record")),
        },
        Command::AddTarget { .. } => targets::add(change, command),
        Command::EditTarget { .. } => targets::edit(change, command),
        Command::RemoveTarget { target, lose } => targets::remove(change, *target, *lose),
        Command::SetCredentials { target, credentials } => targets::set_credentials(change, *target, credentials),
        Command::SetTerms { target, terms } => targets::set_terms(change, *target, terms),
        Command::SetSwap { target, swap_s } => targets::set_swap(change, *target, *swap_s),
        Command::SetTarget { target, paused, owner_key_hash } => {
            targets::set(change, *target, *paused, *owner_key_hash)
        }
        Command::PutSource { source } => sources::put(change, source),
        Command::SeparateDevices { former_nodes } => sources::path_clashes::separate(change, former_nodes),
        Command::SeparateBackups {} => parallel::separate(change),
        Command::SetReading { source, reading } => sources::set_reading(change, *source, reading),
        Command::RemoveSource { source } => sources::remove(change, *source),
        Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty } => {
            checkpoints::open(change, *checkpoint, *checkpoint_kind, sources, *allow_empty)
        }
        Command::ResumeCheckpoint { checkpoint } => checkpoints::resume(change, *checkpoint),
        Command::AbandonCheckpoint { checkpoint } => checkpoints::abandon(change, *checkpoint),
        Command::OpenRewrite { checkpoint, max_waste, owner } => {
            retention::rewrites::open(change, *checkpoint, *max_waste, owner.as_ref())
        }
        Command::Rebase { checkpoint, chains } => retention::rewrites::rebase(change, *checkpoint, chains),
        Command::Forget { checkpoints, now, owner } => {
            retention::forget::forget(change, checkpoints, *now, owner.as_ref())
        }
        Command::Remember { checkpoints } => retention::forget::remember(change, checkpoints),
        Command::ForgetVersions { versions, now, owner } => {
            retention::versions::forget(change, versions, *now, owner.as_ref())
        }
        Command::RememberVersions { versions } => retention::versions::remember(change, versions),
        Command::SetSourceRetention { source, retention } => {
            retention::versions::set_retention(change, *source, retention)
        }
        Command::SeparateHistories {} => retention::versions::separate_histories(change),
        Command::Erase { step } => retention::erasure::step(change, step),
        Command::RenameSource { source, path, excludes } => sources::move_to(change, *source, path, excludes),
        Command::SetTags { checkpoint, tags } => retention::forget::set_tags(change, *checkpoint, tags),
        Command::SetRetention { rules } => retention::forget::set_retention(change, rules.as_ref()),
        Command::ConfirmRetention { confirmed, owner } => retention::previous_policy::confirm(change, confirmed, owner),
        Command::SetAutoPrune { on } => retention::forget::set_auto_prune(change, *on),
        Command::SetGrace { grace_s, owner } => retention::forget::set_grace(change, *grace_s, owner.as_ref()),
        Command::Credit { credit_ms } => retention::trusted_time::report(change, *credit_ms),
        Command::Unreferenced { target, change: marks, owner } => {
            retention::unreferenced::change_marks(change, *target, marks, owner.as_ref())
        }
        Command::Excuse { node, owner } => retention::trusted_time::excuse(change, *node, owner),
        Command::OpenLayer { layer, checkpoint, source, full } => {
            checkpoints::open_layer(change, *layer, *checkpoint, *source, *full)
        }
        Command::OpenMerge { layer, checkpoint, source } => merges::open(change, *layer, *checkpoint, *source),
        Command::FinishMerge { layer, replaces } => merges::finish(change, *layer, replaces),
        Command::FinishTask { .. } => checkpoints::finish_task(change, command),
        Command::StoreCheckpoint { checkpoint } => checkpoints::store(change, *checkpoint),
        Command::FinishCheckpoint { checkpoint } => checkpoints::finish(change, *checkpoint),
        Command::PublishHead { .. } => checkpoints::publish_head(change, command),
        Command::Misshown { target, wrote, what } => targets::misshown(change, *target, *wrote, what),
        Command::Vouch { word } => crate::records::heads::vouch(change, word),
        Command::VouchAnew { word } => crate::records::heads::vouch_anew(change, word),
        Command::GiveMandate { mandate } => crate::membership::mandate::give(change, mandate),
        Command::HandOver { n, signatures } => crate::records::heads::hand_over(change, *n, signatures),
        Command::PublishedPointer { target, n, hash, shown } => {
            targets::published(change, *target, *n, *hash, shown.as_ref())
        }
        Command::OpenSector { .. } => sectors::open(change, command),
        Command::OpenCopy { .. } => sectors::open_copy(change, command),
        Command::SealSector { .. } => sectors::seal(change, command),
        Command::AbandonSector { sector } => sectors::abandon(change, *sector),
        Command::StoreCopy { copy, stored_len, stored_id } => {
            sectors::store_copy(change, *copy, *stored_len, *stored_id)
        }
        // Nothing proposes these two any more. They stay because old logs have them.
        Command::RaiseLevel {} => sources::write_only::raise_level(change, 2, 1),
        Command::AllowPatches { devices } => sources::write_only::raise_level(change, 3, *devices),
        Command::Upgrade { level, devices } => sources::write_only::raise_level(change, *level, *devices),
        Command::IdentifyCopy { copy, stored_id } => sources::write_only::identify(change, *copy, *stored_id),
        Command::ForgetKeys { sectors } => sources::write_only::forget(change, sectors),
        Command::SetWriteOnly { source, write_only, older } => {
            sources::write_only::set(change, *source, *write_only, *older)
        }
        Command::AbandonCopy { copy } => sectors::abandon_copy(change, *copy),
        Command::RevertPrune { .. } => retention::rewrites::revert(change, command),
        Command::RemovedCopies { copies } => sectors::removed_copies(change, copies),
        Command::MarkCopy { copy, state } => sectors::mark(change, *copy, *state),
        Command::Verified { copies, read, sampled } => sectors::verified(change, copies, *read, *sampled),
        Command::Audited { results } => sectors::audited(change, results),
        Command::CountAudits { target, spent, bookmark } => {
            crate::health::audits::ledger::count(change, *target, *spent, *bookmark)
        }
        Command::SetStripes { sets } => crate::health::stripes::set(change, sets),
        Command::SpendStripes { copies } => crate::health::stripes::spend(change, copies),
        Command::RaiseCopies { sectors, copies } => sectors::raise_copies(change, sectors, *copies),
        Command::Continuous { checkpoint, source, step } => {
            sources::continuous::step(change, *checkpoint, *source, step)
        }
        Command::KeepMoments { seconds } => sources::continuous::keep_moments(change, *seconds),
        Command::Drilled { source, seq, failure } => {
            sources::workloads::drilled(change, *source, *seq, failure.as_ref())
        }
        Command::Drills { source, change: request } => sources::workloads::change_drills(change, *source, request),
        Command::AnswerAlarm { source, until_seq, is_undone, owner } => {
            retention::alarms::answer(change, *source, *until_seq, *is_undone, owner.as_ref())
        }
        Command::Journals { change: request } => sources::journals::change(change, request),
        Command::Mirror { source, change: request } => sources::mirrors::change(change, *source, request),
        Command::MoveSources { sources, to, how } => sources::mirrors::move_sources(change, sources, *to, *how),
        Command::Store { change: request } => bucket_store::change(change, request),
        Command::Adopt { parcel } => offline_import::adopt(change, parcel),
        Command::Redate { to_ms } => crate::records::time::redate(change, *to_ms),
    }
}

#[cfg(test)]
mod tests;
