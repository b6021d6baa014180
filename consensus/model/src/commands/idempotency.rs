//! A proposer may never learn its command's outcome, for instance when the leader changes. Not every command is
//! idempotent, so it cannot simply retry.
//!
//! This module looks for the command's effect in the state. Proposers choose ids at random, so a record under such an
//! id is the one that this proposer asked for. A wrong "yes" loses a command. So one that leaves no trace, and does no
//! harm twice, counts as not done.

use zoneward_base::ids::{CheckpointId, NodeId, SourceId};

use crate::commands::Command;
use crate::health::audits::{AuditResult, AuditedCopy};
use crate::health::stripes::StripeSet;
use crate::planning::offline_backup::import::OfflineImportBatch;
use crate::records::bucket_store;
use crate::records::heads::Electorate;
use crate::records::policy::Schedule;
use crate::records::users::User;
use crate::records::{Checkpoint, CheckpointState, CopyState, RawSector, Source, State, Task, TaskState, WipeState};
use crate::retention::erasure::ErasureStep;
use crate::retention::unreferenced::MarkChange;
use crate::sources::mirrors;

/// True if the state already has what `command`, sent by `node`, asks for. If a command leaves no trace of its own, the
/// answer says whether it has to be sent again.
pub fn took_effect(state: &State, node: NodeId, command: &Command) -> bool {
    find_effect(state, node, command).unwrap_or(false)
}

/// `None` if the record that would show the effect is missing. Where a missing record means that nothing is left to do,
/// the arm says so with `is_none_or`.
fn find_effect(state: &State, sender: NodeId, command: &Command) -> Option<bool> {
    let is_done = match command {
        Command::CreateZone { zone, .. } => state.zone.as_ref()?.id == *zone,
        Command::SetZone { name, sector_min_log2, zstd_level } => {
            let zone = state.zone.as_ref()?;
            is_as_asked(name.as_ref(), &zone.name)
                && is_as_asked(*sector_min_log2, zone.sector_min_log2)
                && is_as_asked(*zstd_level, zone.zstd_level)
        }
        Command::SetOwnerKey { fingerprint, .. } => state.zone.as_ref()?.owner_fingerprint == *fingerprint,
        Command::AddNode { node, public_key, .. } => state.nodes.get(node)?.public_key == *public_key,
        Command::AddTarget { target, .. } => state.targets.contains_key(target),
        Command::SetTarget { target, paused, owner_key_hash } => {
            let record = state.targets.get(target)?;
            let has_key_hash = owner_key_hash.is_none() || *owner_key_hash == record.owner_key_hash;
            is_as_asked(*paused, record.paused) && has_key_hash
        }
        Command::EditTarget { target, name, url, domain, leaving } => {
            let record = state.targets.get(target)?;
            is_as_asked(name.as_ref(), &record.name)
                && is_as_asked(url.as_ref(), &record.url)
                && is_as_asked(domain.as_deref(), record.domain.as_deref().unwrap_or_default())
                && is_as_asked(*leaving, record.leaving)
        }
        Command::RemoveTarget { target, .. } => !state.targets.contains_key(target),
        Command::SetCredentials { target, credentials } => {
            state.targets.get(target)?.credentials.as_ref() == Some(credentials)
        }
        Command::SetTerms { target, terms } => state.targets.get(target)?.terms == *terms,
        Command::SetSwap { target, swap_s } => state.targets.get(target)?.swap_s == *swap_s,
        Command::SetNodeDomain { node, domain } => state.nodes.get(node)?.domain == *domain,
        Command::SeparateDevices { .. } => state.separates_devices(),
        Command::SeparateBackups {} => state.is_parallel(),
        Command::PutSource { source } => settings_of(state.sources.get(&source.id)?) == settings_of(source),
        Command::KeepMoments { seconds } => state.policy.keep_moments_s == Some(*seconds),
        Command::Continuous { step: crate::sources::continuous::ContinuousStep::OpenFold { layer }, .. } => {
            state.layers.contains_key(layer)
        }
        Command::Journals { change: crate::sources::journals::JournalChange::Fold { checkpoint, .. } } => {
            state.checkpoints.contains_key(checkpoint)
        }
        Command::AnswerAlarm { source, until_seq, .. } => {
            !state.alarms().iter().any(|alarm| alarm.source == *source && alarm.seq <= *until_seq && alarm.stands())
        }
        Command::Unreferenced { target, change, .. } => {
            let marks = &state.targets.get(target)?.unreferenced;
            match change {
                MarkChange::Mark(copies) => copies.iter().all(|copy| marks.contains_key(copy)),
                MarkChange::Unmark(copies) => !copies.iter().any(|copy| marks.contains_key(copy)),
                MarkChange::Release(files) => !files.iter().any(|file| marks.contains_key(&file.copy)),
            }
        }
        // Recording it twice does no harm.
        Command::Drilled { .. } | Command::Drills { .. } | Command::Continuous { .. } | Command::Journals { .. } => {
            false
        }
        Command::Mirror { source, change } => {
            let all = &state.sources.get(source)?.mirrors;
            match change {
                mirrors::MirrorChange::Remove { node } => !all.folders.contains_key(node),
                mirrors::MirrorChange::Challenge {} => all.is_challenged,
                // Sending any other again does no harm.
                _ => false,
            }
        }
        Command::MoveSources { sources, to, .. } => sources.iter().all(|(id, turn)| has_moved(state, *id, *turn, *to)),
        Command::SetReading { source, reading } => state.sources.get(source)?.reading == *reading,
        Command::Store { change } => find_effect_on_store(state, sender, change)?,
        Command::MapBucket { name, bucket } => state.policy.names.get(name)?.bucket.as_ref() == Some(bucket),
        Command::MapName { name, node, path } => is_mapped(state, name, *node, path.as_deref()),
        Command::RemoveSource { source } => !state.sources.contains_key(source),
        Command::OpenCheckpoint { checkpoint, .. } => state.checkpoints.contains_key(checkpoint),
        // Sending it again changes nothing more.
        Command::ResumeCheckpoint { .. } => false,
        Command::AbandonCheckpoint { checkpoint } => {
            state.checkpoints.get(checkpoint)?.state == CheckpointState::Abandoned
        }
        Command::OpenRewrite { checkpoint, .. } => state.checkpoints.contains_key(checkpoint),
        Command::Rebase { checkpoint, chains } => {
            let rewrite = state.checkpoints.get(checkpoint)?.rewrite.as_ref()?;
            chains.iter().all(|rebased| rewrite.chains.contains(rebased))
        }
        Command::Forget { checkpoints, now, .. } => checkpoints.iter().all(|id| is_forgotten(state, *id, *now)),
        Command::Remember { checkpoints } => {
            checkpoints.iter().all(|id| state.checkpoints.get(id).is_some_and(|record| record.forgotten.is_none()))
        }
        Command::ForgetVersions { versions, now, .. } => {
            let mut marks = versions.iter().map(|version| state.task_at(*version).and_then(|task| task.forgotten));
            marks.all(|mark| mark.is_some_and(|mark| mark.now || !now))
        }
        Command::RememberVersions { versions } => {
            versions.iter().all(|version| state.task_at(*version).is_some_and(|task| task.forgotten.is_none()))
        }
        Command::SetSourceRetention { source, retention } => state.policy.retention_of(*source) == retention,
        Command::SeparateHistories {} => state.separates_histories(),
        Command::RenameSource { source, path, .. } => state.sources.get(source)?.path == *path,
        Command::Erase { step } => match step {
            ErasureStep::Order { order, .. } => state.erasure(order.id).is_some(),
            ErasureStep::Cancel { id } => state.erasure(*id).is_none(),
            ErasureStep::Waiting { id, waits_for } => state.erasure(*id)?.waits_for == *waits_for,
            ErasureStep::Verified { id, .. } => state.erasure(*id)?.verified_ms.is_some(),
            ErasureStep::Found { id, target, finding } => {
                state.erasure(*id)?.targets.get(target)?.finding == Some(*finding)
            }
        },
        Command::SetTags { checkpoint, tags } => state.checkpoints.get(checkpoint)?.tags == *tags,
        Command::ConfirmRetention { confirmed, .. } => !state.policy.former.waits_for(confirmed),
        Command::SetRetention { rules } => state.policy.retention == *rules,
        Command::SetAutoPrune { on } => state.policy.auto_prune == *on,
        Command::SetGrace { grace_s, .. } => state.policy.grace_s == *grace_s,
        Command::Redate { to_ms } => state.last_time_ms < to_ms.saturating_add(crate::records::time::SLACK_MS),
        Command::Adopt { parcel } => is_adopted(state, parcel),
        Command::Excuse { node, .. } => state.nodes.get(node)?.is_excused,
        Command::Credit { credit_ms } => state.nodes.get(&sender)?.credit_ms >= *credit_ms,
        Command::OpenLayer { layer, .. } | Command::OpenMerge { layer, .. } => state.layers.contains_key(layer),
        Command::FinishMerge { layer, .. } => {
            let record = state.layers.get(layer)?;
            state.checkpoints.get(&record.checkpoint)?.task(record.source)?.layers.contains(layer)
        }
        Command::OpenSector { sector, .. } => state.sectors.contains_key(sector),
        Command::OpenCopy { copy, header_hash, .. } => state.copies.get(copy)?.header_hash == *header_hash,
        Command::SealSector { sector, raw_id, .. } => {
            let record = state.sectors.get(sector)?;
            record.is_sealed() && record.raw_id == Some(*raw_id)
        }
        Command::AbandonSector { sector } => !state.sectors.contains_key(sector),
        Command::RaiseLevel {} | Command::AllowPatches { .. } => true,
        Command::Upgrade { level, .. } => state.feature_level() >= *level,
        Command::IdentifyCopy { copy, stored_id } => state.copies.get(copy)?.stored_id == Some(*stored_id),
        Command::ForgetKeys { sectors } => {
            !state.copies.values().any(|copy| sectors.contains(&copy.sector) && !copy.is_keyless())
        }
        // With `older`, sending it again does the same.
        Command::SetWriteOnly { older: true, .. } => false,
        Command::SetWriteOnly { source, write_only, .. } => state.sources.get(source)?.write_only == *write_only,
        Command::StoreCopy { copy, stored_len, .. } => {
            let record = state.copies.get(copy)?;
            record.is_stored() && record.stored_len == *stored_len
        }
        Command::AbandonCopy { copy } => {
            state.copies.get(copy).is_none_or(|record| record.state == CopyState::Abandoned)
        }
        // Sending it again changes no further chain.
        Command::RevertPrune { .. } => false,
        Command::RemovedCopies { copies } => !copies.iter().any(|copy| state.copies.contains_key(copy)),
        Command::MarkCopy { copy, state: mark } => state.copies.get(copy)?.state == *mark,
        Command::Verified { .. } => false,
        Command::Audited { results } => results.iter().all(|result| is_audit_recorded(state, result)),
        Command::SetStripes { sets } => sets.iter().all(|set| has_stripes(state, set)),
        // Sending it again only uses up another key.
        Command::SpendStripes { .. } => false,
        // Bytes that are counted twice only delay an audit.
        Command::CountAudits { .. } => false,
        Command::SetAudits { audits } => state.policy.audits == *audits,
        Command::RaiseCopies { sectors, copies } => {
            let is_raised = |sector: &RawSector| sector.copies_wanted >= *copies;
            sectors.iter().filter_map(|id| state.sectors.get(id)).all(is_raised)
        }
        Command::FinishTask { checkpoint, source, .. } => {
            let record = state.checkpoints.get(checkpoint)?;
            record.tasks.iter().any(|task| task.source == *source && is_over(record, task))
        }
        Command::StoreCheckpoint { checkpoint } => state.checkpoints.get(checkpoint)?.is_complete(),
        Command::PublishHead { n, payload_hash, .. } => {
            let head = state.head.as_ref()?;
            head.n == *n && head.payload_hash == *payload_hash
        }
        Command::Misshown { target, wrote, .. } => {
            let pointer = state.targets.get(target).and_then(|record| record.pointer);
            pointer.is_none_or(|pointer| pointer.hash != *wrote)
        }
        Command::Vouch { word } | Command::VouchAnew { word } => state.zone.as_ref()?.vouched.as_ref() == Some(word),
        Command::GiveMandate { mandate } => state.mandates().contains(mandate),
        Command::HandOver { n, .. } => {
            let handovers = &state.head.as_ref()?.handovers;
            handovers.iter().filter_map(|handover| Electorate::of(&handover.payload)).any(|voters| voters.n == *n)
        }
        Command::PublishedPointer { target, n, hash, .. } => {
            let pointer = state.targets.get(target)?.pointer?;
            pointer.n == *n && pointer.hash == *hash
        }
        Command::FinishCheckpoint { checkpoint } => {
            state.checkpoints.get(checkpoint)?.state == CheckpointState::Published
        }
        Command::StartNode { incarnation, .. } => state.nodes.get(&sender)?.incarnation == *incarnation,
        Command::SetNode { node, name, standing } => {
            let record = state.nodes.get(node)?;
            is_as_asked(name.as_ref(), &record.name) && is_as_asked(*standing, record.standing)
        }
        Command::WipeNode { node } => state.nodes.get(node).is_none_or(|record| record.wipe.is_some()),
        Command::Wiped {} => state.nodes.get(&sender).is_none_or(|record| record.wipe == Some(WipeState::Done)),
        Command::RemoveNode { node } => !state.nodes.contains_key(node),
        Command::ByOwner { roster, command } => {
            let present = state.roster()?;
            if present.serial > roster.serial {
                // The owner has signed again since, so only the inner command can tell.
                took_effect(state, sender, command.as_deref()?)
            } else {
                present == roster
            }
        }
        Command::SetOwnerFile { now, .. } => state.zone.as_ref()?.owner_files.last() == Some(now),
        Command::OfferSecret { epoch, check } | Command::HoldSecret { epoch, check } => {
            let zone = state.zone.as_ref()?;
            let is_in_use = zone.secret_epoch == *epoch && zone.secret_check == Some(*check);
            if is_in_use {
                return Some(true);
            }
            let next = zone.secret_next.as_ref()?;
            next.epoch == *epoch && next.check == *check && next.holders.contains(&sender)
        }
        Command::OpenInvite { token, .. } => state.invites.contains_key(token),
        Command::CloseInvite { token } => !state.invites.contains_key(token),
        Command::UseInvite { token, node, .. } => {
            state.invites.get(token)?.used_by == Some(*node) && state.nodes.contains_key(node)
        }
        Command::Claim { incarnation, work } => {
            state.leases.values().any(|l| l.node == sender && l.incarnation == *incarnation && l.work == *work)
        }
        Command::EndLease { epoch } => !state.leases.contains_key(epoch),
        Command::Under { command, .. } => took_effect(state, sender, command),
        Command::Reach { targets } => {
            state.targets.values().all(|target| target.reached_by.contains(&sender) == targets.contains(&target.id))
        }
        Command::Staged { sector, copy } => state.sectors.get(sector)?.staged.get(&sender) == Some(copy),
        Command::Unstaged { sector } => {
            state.sectors.get(sector).is_none_or(|record| !record.staged.contains_key(&sender))
        }
        Command::RecoverQuorum { generation, .. } => state.zone.as_ref()?.generation == *generation,
        Command::PutSchedule { name, schedule } => {
            let settings = |schedule: &Schedule| Schedule { since_ms: 0, begun_ms: 0, ..schedule.clone() };
            settings(state.policy.schedules.get(name)?) == settings(schedule)
        }
        Command::RemoveSchedule { name } => !state.policy.schedules.contains_key(name),
        // An earlier pause looks the same, and a repetition does no harm.
        Command::Pause { .. } => false,
        Command::SetConditions { conditions } => state.policy.conditions == *conditions,
        Command::SetLimits { limits } => state.policy.limits == *limits,
        Command::RunSchedule { name, due_ms, checkpoint, .. } => {
            let lacks_checkpoint = checkpoint.is_some_and(|id| !state.checkpoints.contains_key(&id));
            !lacks_checkpoint && state.policy.schedules.get(name)?.begun_ms >= *due_ms
        }
        Command::SetMaintenance { reason } => {
            state.policy.maintenance.get(&sender).map(|m| &m.reason) == reason.as_ref()
        }
        Command::PutToken { token, hash, .. } => state.tokens.get(token)?.hash == *hash,
        Command::RemoveToken { token } => !state.tokens.contains_key(token),
        Command::PutUser { user } => {
            let settings = |user: &User| User { added_ms: 0, key: None, ..user.clone() };
            settings(state.users.get(&user.id)?) == settings(user)
        }
        Command::SetUserKey { user, key } => state.users.get(user)?.key.as_ref() == Some(key),
        Command::RemoveUser { user } => !state.users.contains_key(user),
        Command::IfSeen { command, .. } => took_effect(state, sender, command),
        Command::RefuseTask { checkpoint, refused } => state.checkpoints.get(checkpoint)?.refused.contains(refused),
        Command::PassTask { checkpoint, refused } => {
            let tasks = &state.checkpoints.get(checkpoint)?.tasks;
            tasks.iter().any(|task| task.source == refused.source && task.passed.contains_key(&sender))
        }
    };
    Some(is_done)
}

/// True if a field has the value that a command asks for, or the command leaves the field alone.
fn is_as_asked<T: PartialEq>(asked: Option<T>, present: T) -> bool {
    asked.is_none_or(|asked| asked == present)
}

/// A source without the fields that the zone sets, or that stay when it exists already.
fn settings_of(source: &Source) -> Source {
    Source {
        grounds: Default::default(),
        last_entries: 0,
        added_ms: 0,
        fed_ms: None,
        reading: Default::default(),
        write_only: false,
        drill: None,
        drills: Default::default(),
        mirrors: Default::default(),
        ..source.clone()
    }
}

fn has_moved(state: &State, id: SourceId, turn: u64, to: NodeId) -> bool {
    let Some(source) = state.sources.get(&id) else { return false };
    source.mirrors.moves.iter().any(|moved| moved.turn == turn && moved.to == to)
}

fn is_mapped(state: &State, name: &str, node: Option<NodeId>, path: Option<&str>) -> bool {
    let Some(mapped) = state.policy.names.get(name) else { return path.is_none() };
    let present = match node {
        Some(node) => mapped.nodes.get(&node),
        None => mapped.everywhere.as_ref(),
    };
    present.map(String::as_str) == path && mapped.bucket.is_none()
}

/// True if a checkpoint has left the state, or has a mark that goes at least as far as the one asked for.
fn is_forgotten(state: &State, id: CheckpointId, skips_grace: bool) -> bool {
    let Some(checkpoint) = state.checkpoints.get(&id) else { return true };
    let Some(mark) = checkpoint.forgotten else { return false };
    mark.now || !skips_grace
}

fn is_adopted(state: &State, parcel: &OfflineImportBatch) -> bool {
    let has_backup = match &parcel.backup {
        Some(backup) => state.checkpoints.get(&backup.checkpoint.id).is_some_and(Checkpoint::is_complete),
        None => true,
    };
    has_backup
        && parcel.sectors.iter().all(|sector| state.sectors.contains_key(&sector.id))
        && parcel.leftovers.iter().chain(&parcel.found).all(|copy| state.copies.contains_key(&copy.id))
}

fn is_audit_recorded(state: &State, result: &AuditedCopy) -> bool {
    let Some(copy) = state.copies.get(&result.copy) else { return true };
    match &result.found {
        // Sending it again reports the same of the same copy.
        AuditResult::Whole { .. } | AuditResult::Misproved { .. } => {
            copy.is_stored() && copy.silent.is_none() && copy.audited_ms.is_some()
        }
        AuditResult::Wrong { .. } => copy.state == CopyState::Damaged,
        AuditResult::Gone { .. } => copy.state == CopyState::Lost,
        AuditResult::Silent { .. } => copy.state == CopyState::Lost || copy.silent.is_some(),
    }
}

fn has_stripes(state: &State, set: &StripeSet) -> bool {
    let Some(stripes) = state.copies.get(&set.copy).and_then(|copy| copy.stripes.as_ref()) else { return false };
    stripes.first == set.first && stripes.answers == set.answers
}

/// Like [`find_effect`], for a change of the zone's own store.
fn find_effect_on_store(state: &State, sender: NodeId, change: &bucket_store::StoreChange) -> Option<bool> {
    use bucket_store::StoreChange as C;
    let store = state.bucket_store()?;
    let own = store.engines.get(&sender);
    let is_done = match change {
        C::Init { copies } | C::Anew { copies } => store.copies == *copies && store.engines.is_empty(),
        C::PutDisk { disk, .. } => own?.disks.contains(disk),
        C::RemoveDisk { exit } => match own.and_then(|engine| engine.disk(&exit.path)) {
            // A lost disk is removed at once. Any other is only marked.
            Some(disk) => disk.is_leaving && !exit.is_lost,
            None => true,
        },
        C::Drain { node } => store.engines.get(node).is_none_or(|engine| !engine.stays()),
        C::Release { .. } => !store.has_leaving_disks(),
        C::Contact { contact } => own?.contact.as_ref() == Some(contact),
        // A second one does no harm.
        C::Check { .. } => false,
        C::Read { .. } => own.is_none_or(|engine| !engine.must_read),
        C::PutBucket { name, credentials } => {
            state.policy.names.get(name)?.bucket.as_ref()?.credentials == *credentials
        }
        C::Made { name, id, .. } => *store.buckets.get(name)? == Some(*id),
        C::RemoveBucket { name } => !store.buckets.contains_key(name),
    };
    Some(is_done)
}

/// True if a task is finished. A task of a synthetic checkpoint then counts as carried over.
fn is_over(checkpoint: &Checkpoint, task: &Task) -> bool {
    task.state == TaskState::Done || (checkpoint.rewrite.is_some() && task.state == TaskState::Carried)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{self as s, done};

    /// Commands that have the same effect when they are sent twice, and leave no trace of their own.
    fn leaves_no_trace(c: &Command) -> bool {
        matches!(c, Command::ResumeCheckpoint { .. } | Command::Verified { .. } | Command::SpendStripes { .. })
    }

    #[test]
    fn each_command_counts_as_done_after_it_and_not_before() {
        let mut state = State::default();
        let mut unseen = 0;
        for (i, command) in s::story().iter().enumerate() {
            unseen += u32::from(!took_effect(&state, s::node(), command));
            done(&mut state, i as u64 + 1, command);
            assert!(took_effect(&state, s::node(), command) || leaves_no_trace(command), "{command:?}");
        }
        assert!(unseen as usize >= s::story().len() - 2, "{unseen}");
    }

    #[test]
    fn setting_and_ending_the_wait_for_new_files_count_as_done() {
        let mut state = s::state_after(&s::begin());
        for expect_every_s in [Some(3600), Some(60), None] {
            let source = Source { expect_every_s, ..state.sources[&s::source(1)].clone() };
            let command = Command::PutSource { source };
            assert!(!took_effect(&state, s::node(), &command), "{expect_every_s:?}");
            s::all_done(&mut state, std::slice::from_ref(&command));
            assert!(took_effect(&state, s::node(), &command), "{expect_every_s:?}");
        }
    }
}
