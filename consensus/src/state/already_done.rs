//! Checks whether a command has already taken effect, for a proposer that never heard its outcome. Proposers choose ids
//! at random. So a record under such an id is the one that this proposer asked for.

use zoneward_base::ids::NodeId;

use crate::audits::Found;
use crate::bucket_store::{self, BucketStore};
use crate::command::Command;
use crate::mirrors;
use crate::model::{Checkpoint, CheckpointState, CopyState, NextSecret, State, Task, TaskState, Wipe};
use crate::policy::Schedule;
use crate::users::User;

/// True if the state already has what `command`, sent by `node`, asks for. If a command leaves no trace of its own, the
/// answer says whether it has to be sent again.
pub fn took_effect(state: &State, node: NodeId, command: &Command) -> bool {
    match command {
        Command::CreateZone { zone, .. } => state.zone.as_ref().is_some_and(|z| z.id == *zone),
        Command::SetZone { name, sector_min_log2, zstd_level } => state.zone.as_ref().is_some_and(|z| {
            name.as_ref().is_none_or(|n| *n == z.name)
                && sector_min_log2.is_none_or(|m| m == z.sector_min_log2)
                && zstd_level.is_none_or(|l| l == z.zstd_level)
        }),
        Command::SetOwnerKey { fingerprint, .. } => {
            state.zone.as_ref().is_some_and(|z| z.owner_fingerprint == *fingerprint)
        }
        Command::AddNode { node, public_key, .. } => state.nodes.get(node).is_some_and(|n| n.public_key == *public_key),
        Command::AddTarget { target, .. } => state.targets.contains_key(target),
        Command::SetTarget { target, paused, owner_key_hash } => state.targets.get(target).is_some_and(|t| {
            paused.is_none_or(|p| p == t.paused) && owner_key_hash.is_none_or(|h| t.owner_key_hash == Some(h))
        }),
        Command::EditTarget { target, name, url, domain, leaving } => state.targets.get(target).is_some_and(|t| {
            name.as_ref().is_none_or(|n| *n == t.name)
                && url.as_ref().is_none_or(|u| *u == t.url)
                && domain.as_deref().is_none_or(|d| d == t.domain.as_deref().unwrap_or_default())
                && leaving.is_none_or(|l| l == t.leaving)
        }),
        Command::RemoveTarget { target, .. } => !state.targets.contains_key(target),
        Command::SetCredentials { target, credentials } => {
            state.targets.get(target).is_some_and(|t| t.credentials.as_ref() == Some(credentials))
        }
        Command::SetTerms { target, terms } => state.targets.get(target).is_some_and(|t| t.terms == *terms),
        Command::SetSwap { target, swap_s } => state.targets.get(target).is_some_and(|t| t.swap_s == *swap_s),
        Command::SetNodeDomain { node, domain } => state.nodes.get(node).is_some_and(|n| n.domain == *domain),
        Command::SeparateDevices { .. } => state.separates_devices(),
        Command::SeparateBackups {} => state.is_parallel(),
        Command::PutSource { source } => state.sources.get(&source.id).is_some_and(|s| {
            let learned = |s: &crate::model::Source| crate::model::Source {
                grounds: Default::default(),
                last_entries: 0,
                added_ms: 0,
                // These fields stay when the source exists already.
                reading: crate::reading::ReadOptions::default(),
                write_only: false,
                drill: None,
                drills: Default::default(),
                mirrors: Default::default(),
                ..s.clone()
            };
            learned(s) == learned(source)
        }),
        Command::KeepMoments { seconds } => state.policy.keep_moments_s == Some(*seconds),
        Command::Continuous { step: crate::continuous::Step::OpenFold { layer }, .. } => {
            state.layers.contains_key(layer)
        }
        Command::Journals { change: crate::journals::Change::Fold { checkpoint, .. } } => {
            state.checkpoints.contains_key(checkpoint)
        }
        Command::AnswerAlarm { source, until_seq, .. } => {
            !state.alarms().iter().any(|alarm| alarm.source == *source && alarm.seq <= *until_seq && alarm.stands())
        }
        // Recording it twice does no harm.
        Command::Drilled { .. } | Command::Drills { .. } | Command::Continuous { .. } | Command::Journals { .. } => {
            false
        }
        Command::Mirror { source, change } => state.sources.get(source).is_some_and(|s| match change {
            mirrors::Change::Remove { node } => !s.mirrors.folders.contains_key(node),
            mirrors::Change::Challenge {} => s.mirrors.is_challenged,
            // Sending any other again does no harm.
            _ => false,
        }),
        Command::MoveSources { sources, to, .. } => sources.iter().all(|(id, turn)| {
            state.sources.get(id).is_some_and(|s| s.mirrors.moves.iter().any(|m| (m.turn, m.to) == (*turn, *to)))
        }),
        Command::SetReading { source, reading } => state.sources.get(source).is_some_and(|s| s.reading == *reading),
        Command::Store { change } => state.bucket_store().is_some_and(|store| store_has(state, store, node, change)),
        Command::MapBucket { name, bucket } => {
            state.policy.names.get(name).is_some_and(|m| m.bucket.as_ref() == Some(bucket))
        }
        Command::MapName { name, node, path } => {
            let mapped = state.policy.names.get(name);
            let now = mapped.and_then(|m| node.map_or(m.everywhere.as_ref(), |n| m.nodes.get(&n)));
            now == path.as_ref() && mapped.is_none_or(|m| m.bucket.is_none())
        }
        Command::RemoveSource { source } => !state.sources.contains_key(source),
        Command::OpenCheckpoint { checkpoint, .. } => state.checkpoints.contains_key(checkpoint),
        // Sending it again changes nothing more.
        Command::ResumeCheckpoint { .. } => false,
        Command::AbandonCheckpoint { checkpoint } => {
            state.checkpoints.get(checkpoint).is_some_and(|c| c.state == CheckpointState::Abandoned)
        }
        Command::OpenRewrite { checkpoint, .. } => state.checkpoints.contains_key(checkpoint),
        Command::Rebase { checkpoint, chains } => state
            .checkpoints
            .get(checkpoint)
            .and_then(|c| c.rewrite.as_ref())
            .is_some_and(|w| chains.iter().all(|r| w.chains.contains(r))),
        Command::Forget { checkpoints, now, .. } => checkpoints
            .iter()
            .all(|id| state.checkpoints.get(id).is_none_or(|c| c.forgotten.is_some_and(|f| f.now >= *now))),
        Command::Remember { checkpoints } => {
            checkpoints.iter().all(|id| state.checkpoints.get(id).is_some_and(|c| c.forgotten.is_none()))
        }
        Command::SetTags { checkpoint, tags } => state.checkpoints.get(checkpoint).is_some_and(|c| c.tags == *tags),
        Command::ConfirmRetention { confirmed, .. } => !state.policy.former.waits_for(confirmed),
        Command::SetRetention { rules } => state.policy.retention == *rules,
        Command::SetAutoPrune { on } => state.policy.auto_prune == *on,
        Command::SetGrace { grace_s, .. } => state.policy.grace_s == *grace_s,
        Command::Redate { to_ms } => state.last_time_ms < to_ms.saturating_add(crate::time::SLACK_MS),
        Command::Adopt { parcel } => {
            let is_stored = |id| state.checkpoints.get(id).is_some_and(Checkpoint::is_complete);
            parcel.backup.as_ref().is_none_or(|backup| is_stored(&backup.checkpoint.id))
                && parcel.sectors.iter().all(|s| state.sectors.contains_key(&s.id))
                && parcel.leftovers.iter().chain(&parcel.found).all(|k| state.copies.contains_key(&k.id))
        }
        Command::Excuse { node, .. } => state.nodes.get(node).is_some_and(|n| n.is_excused),
        Command::Credit { credit_ms } => state.nodes.get(&node).is_some_and(|n| n.credit_ms >= *credit_ms),
        Command::OpenLayer { layer, .. } | Command::OpenMerge { layer, .. } => state.layers.contains_key(layer),
        Command::FinishMerge { layer, .. } => {
            let task = state.layers.get(layer).and_then(|l| state.checkpoints.get(&l.checkpoint)?.task(l.source));
            task.is_some_and(|task| task.layers.contains(layer))
        }
        Command::OpenSector { sector, .. } => state.sectors.contains_key(sector),
        Command::OpenCopy { copy, header_hash, .. } => {
            state.copies.get(copy).is_some_and(|c| c.header_hash == *header_hash)
        }
        Command::SealSector { sector, raw_id, .. } => {
            state.sectors.get(sector).is_some_and(|s| s.is_sealed() && s.raw_id == Some(*raw_id))
        }
        Command::AbandonSector { sector } => !state.sectors.contains_key(sector),
        Command::RaiseLevel {} => state.spares_hashes(),
        Command::AllowPatches { .. } => state.allows_patches(),
        Command::Upgrade { level, .. } => state.feature_level() >= *level,
        Command::IdentifyCopy { copy, stored_id } => {
            state.copies.get(copy).is_some_and(|c| c.stored_id == Some(*stored_id))
        }
        Command::ForgetKeys { sectors } => {
            !state.copies.values().any(|c| sectors.contains(&c.sector) && !c.is_keyless())
        }
        // With `older`, sending it again does the same.
        Command::SetWriteOnly { source, write_only, older } => {
            !older && state.sources.get(source).is_some_and(|s| s.write_only == *write_only)
        }
        Command::StoreCopy { copy, stored_len, .. } => {
            state.copies.get(copy).is_some_and(|c| c.is_stored() && c.stored_len == *stored_len)
        }
        Command::AbandonCopy { copy } => state.copies.get(copy).is_none_or(|c| c.state == CopyState::Abandoned),
        Command::RemovedCopies { copies } => !copies.iter().any(|copy| state.copies.contains_key(copy)),
        Command::MarkCopy { copy, state: s } => state.copies.get(copy).is_some_and(|c| c.state == *s),
        Command::Verified { .. } => false,
        Command::Audited { results } => results.iter().all(|r| {
            state.copies.get(&r.copy).is_none_or(|k| match &r.found {
                // Sending it again reports the same of the same copy.
                Found::Whole { .. } | Found::Misproved { .. } => {
                    k.is_stored() && k.silent.is_none() && k.audited_ms.is_some()
                }
                Found::Wrong { .. } => k.state == CopyState::Damaged,
                Found::Gone { .. } => k.state == CopyState::Lost,
                Found::Silent { .. } => k.state == CopyState::Lost || k.silent.is_some(),
            })
        }),
        Command::SetStripes { sets } => sets.iter().all(|s| {
            let now = state.copies.get(&s.copy).and_then(|k| k.stripes.as_ref());
            now.is_some_and(|n| n.first == s.first && n.answers == s.answers)
        }),
        // Sending it again only uses up another key.
        Command::SpendStripes { .. } => false,
        // Bytes that are counted twice only delay an audit.
        Command::CountAudits { .. } => false,
        Command::SetAudits { audits } => state.policy.audits == *audits,
        Command::RaiseCopies { sectors, copies } => {
            sectors.iter().all(|s| state.sectors.get(s).is_none_or(|s| s.copies_wanted >= *copies))
        }
        Command::FinishTask { checkpoint, source, .. } => state
            .checkpoints
            .get(checkpoint)
            .is_some_and(|c| c.tasks.iter().any(|t| t.source == *source && is_over(c, t))),
        Command::StoreCheckpoint { checkpoint } => state.checkpoints.get(checkpoint).is_some_and(|c| c.is_complete()),
        Command::PublishHead { n, payload_hash, .. } => {
            state.head.as_ref().is_some_and(|h| h.n == *n && h.payload_hash == *payload_hash)
        }
        Command::Misshown { target, wrote, .. } => {
            state.targets.get(target).is_none_or(|t| t.pointer.is_none_or(|p| p.hash != *wrote))
        }
        Command::Vouch { word } | Command::VouchAnew { word } => {
            state.zone.as_ref().is_some_and(|z| z.vouched.as_ref() == Some(word))
        }
        Command::GiveMandate { mandate } => state.mandates().contains(mandate),
        Command::HandOver { n, .. } => state.head.as_ref().is_some_and(|h| {
            let handed = h.handovers.iter().filter_map(|o| crate::heads::Electorate::of(&o.payload));
            handed.into_iter().any(|e| e.n == *n)
        }),
        Command::PublishedPointer { target, n, hash, .. } => {
            state.targets.get(target).and_then(|t| t.pointer).is_some_and(|p| p.n == *n && p.hash == *hash)
        }
        Command::FinishCheckpoint { checkpoint } => {
            state.checkpoints.get(checkpoint).is_some_and(|c| c.state == CheckpointState::Published)
        }
        Command::StartNode { incarnation, .. } => state.nodes.get(&node).is_some_and(|n| n.incarnation == *incarnation),
        Command::SetNode { node, name, standing } => state
            .nodes
            .get(node)
            .is_some_and(|n| name.as_ref().is_none_or(|x| *x == n.name) && standing.is_none_or(|s| s == n.standing)),
        Command::WipeNode { node } => state.nodes.get(node).is_none_or(|n| n.wipe.is_some()),
        Command::Wiped {} => state.nodes.get(&node).is_none_or(|n| n.wipe == Some(Wipe::Done)),
        Command::RemoveNode { node } => !state.nodes.contains_key(node),
        Command::ByOwner { roster, command } => state.roster().is_some_and(|now| {
            let is_done = || command.as_ref().is_some_and(|command| took_effect(state, node, command));
            now == roster || (now.serial > roster.serial && is_done())
        }),
        Command::SetOwnerFile { now, .. } => state.zone.as_ref().is_some_and(|z| z.owner_files.last() == Some(now)),
        Command::OfferSecret { epoch, check } | Command::HoldSecret { epoch, check } => {
            state.zone.as_ref().is_some_and(|z| {
                let held = |n: &NextSecret| (n.epoch, n.check) == (*epoch, *check) && n.holders.contains(&node);
                (z.secret_epoch, z.secret_check) == (*epoch, Some(*check)) || z.secret_next.as_ref().is_some_and(held)
            })
        }
        Command::OpenInvite { token, .. } => state.invites.contains_key(token),
        Command::CloseInvite { token } => !state.invites.contains_key(token),
        Command::UseInvite { token, node, .. } => {
            state.invites.get(token).is_some_and(|i| i.used_by == Some(*node)) && state.nodes.contains_key(node)
        }
        Command::Claim { incarnation, work } => {
            state.leases.values().any(|l| l.node == node && l.incarnation == *incarnation && l.work == *work)
        }
        Command::EndLease { epoch } => !state.leases.contains_key(epoch),
        Command::Under { command, .. } => took_effect(state, node, command),
        Command::Reach { targets } => {
            state.targets.values().all(|t| t.reached_by.contains(&node) == targets.contains(&t.id))
        }
        Command::Staged { sector, copy } => {
            state.sectors.get(sector).is_some_and(|s| s.staged.get(&node) == Some(copy))
        }
        Command::Unstaged { sector } => state.sectors.get(sector).is_none_or(|s| !s.staged.contains_key(&node)),
        Command::RecoverQuorum { generation, .. } => state.zone.as_ref().is_some_and(|z| z.generation == *generation),
        Command::PutSchedule { name, schedule } => {
            let asked = |s: &Schedule| Schedule { since_ms: 0, begun_ms: 0, ..s.clone() };
            state.policy.schedules.get(name).is_some_and(|s| asked(s) == asked(schedule))
        }
        Command::RemoveSchedule { name } => !state.policy.schedules.contains_key(name),
        // An earlier pause looks the same, and a repetition does no harm.
        Command::Pause { .. } => false,
        Command::SetConditions { conditions } => state.policy.conditions == *conditions,
        Command::SetLimits { limits } => state.policy.limits == *limits,
        Command::RunSchedule { name, due_ms, checkpoint, .. } => {
            checkpoint.is_none_or(|id| state.checkpoints.contains_key(&id))
                && state.policy.schedules.get(name).is_some_and(|s| s.begun_ms >= *due_ms)
        }
        Command::SetMaintenance { reason } => state.policy.maintenance.get(&node).map(|m| &m.reason) == reason.as_ref(),
        Command::PutToken { token, hash, .. } => state.tokens.get(token).is_some_and(|t| t.hash == *hash),
        Command::RemoveToken { token } => !state.tokens.contains_key(token),
        Command::PutUser { user } => {
            let set = |u: &User| User { added_ms: 0, key: None, ..u.clone() };
            state.users.get(&user.id).is_some_and(|u| set(u) == set(user))
        }
        Command::SetUserKey { user, key } => state.users.get(user).is_some_and(|u| u.key.as_ref() == Some(key)),
        Command::RemoveUser { user } => !state.users.contains_key(user),
        Command::IfSeen { command, .. } => took_effect(state, node, command),
        Command::RefuseTask { checkpoint, refused } => {
            state.checkpoints.get(checkpoint).is_some_and(|c| c.refused.contains(refused))
        }
        Command::PassTask { checkpoint, refused } => state
            .checkpoints
            .get(checkpoint)
            .is_some_and(|c| c.tasks.iter().any(|t| t.source == refused.source && t.passed.contains_key(&node))),
    }
}

fn store_has(state: &State, store: &BucketStore, node: NodeId, change: &bucket_store::Change) -> bool {
    use bucket_store::Change as C;
    let own = store.engines.get(&node);
    match change {
        C::Init { copies } | C::Anew { copies } => store.copies == *copies && store.engines.is_empty(),
        C::PutDisk { disk, .. } => own.is_some_and(|engine| engine.disks.contains(disk)),
        C::RemoveDisk { exit } => {
            own.and_then(|engine| engine.disk(&exit.path)).is_none_or(|disk| disk.is_leaving && !exit.is_lost)
        }
        C::Drain { node } => store.engines.get(node).is_none_or(|engine| !engine.stays()),
        C::Release { .. } => !store.has_leaving_disks(),
        C::Contact { contact } => own.is_some_and(|engine| engine.contact.as_ref() == Some(contact)),
        // A second one does no harm.
        C::Check { .. } => false,
        C::Read { .. } => own.is_none_or(|engine| !engine.must_read),
        C::PutBucket { name, credentials } => {
            state.policy.names.get(name).and_then(|m| m.bucket.as_ref()).is_some_and(|b| b.credentials == *credentials)
        }
        C::Made { name, id, .. } => store.buckets.get(name) == Some(&Some(*id)),
        C::RemoveBucket { name } => !store.buckets.contains_key(name),
    }
}

/// True if a task is finished. A task of a synthetic checkpoint then counts as carried over.
fn is_over(c: &Checkpoint, t: &Task) -> bool {
    t.state == TaskState::Done || (c.rewrite.is_some() && t.state == TaskState::Carried)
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
}
