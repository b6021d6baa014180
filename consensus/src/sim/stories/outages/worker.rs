//! Does what the product's plan names, on the simulated targets. It decides nothing itself.

use zoneward_base::crypto::sha256;
use zoneward_base::ids::{CheckpointId, CopyId, SectorId, TargetId, ZoneAlias};
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::{TargetCapacities, Work, newest_system, plan_for};
use zoneward_model::records::CopyState;
use zoneward_model::records::system_data::SystemForm;
use zoneward_model::retention::deletion::DeletionRule;
use zoneward_model::retention::redundancy::{is_awaited, waits_in_vain};

use super::{Condition, Failure, Outcome, Zone};
use crate::sim::steps::{open_sector, seal_sector};

/// Long enough for a few missing sectors to count as a backlog.
pub(super) const STORED_LEN: u64 = 100 << 10;

impl Zone {
    /// Takes one step of planned work. Returns false if none can be done now.
    pub(super) fn work_once(&mut self) -> Result<bool, Failure> {
        if self.state.rewriting().is_some_and(|rewrite| waits_in_vain(&self.state, rewrite, self.state.last_time_ms)) {
            return self.abandon_rewrite().map(|()| true);
        }
        let mut has_planned = false;
        loop {
            let Some(work) = self.queue.pop_front() else {
                if has_planned {
                    return Ok(false);
                }
                self.plan();
                has_planned = true;
                continue;
            };
            if self.try_work(work)? {
                self.steps += 1;
                if self.has_daemon {
                    // Its other actors have chosen their work already.
                    self.queue.truncate(self.dice.roll(3) as usize);
                }
                return Ok(true);
            }
        }
    }

    fn abandon_rewrite(&mut self) -> Outcome {
        let Some(checkpoint) = self.state.rewriting().map(|rewrite| rewrite.id) else { return Ok(()) };
        self.note(format!("{checkpoint} is abandoned, because a target does not take its sectors"));
        self.count_work("rewrites abandoned for a target");
        self.must(Command::AbandonCheckpoint { checkpoint })
    }

    fn capacities(&self) -> TargetCapacities {
        let mut takes = TargetCapacities::default();
        for target in &self.refusing {
            takes.at_most(*target, 0);
        }
        if !self.has_daemon {
            takes.absent = Some(self.absent());
            for target in self.conditions.keys().filter(|target| self.answers(**target)) {
                takes.free.insert(*target, if self.is_full(*target) { 0 } else { 1 << 40 });
            }
        }
        takes
    }

    fn plan(&mut self) {
        let mut view = self.state.clone();
        if !self.has_daemon {
            // A command plans as if the targets that it cannot open were paused.
            for target in view.targets.values_mut() {
                target.paused |= !self.answers(target.id);
            }
            view.copies.retain(|_, copy| copy.state != CopyState::Open || self.answers(copy.target));
        }
        let mut planned = plan_for(&view, &self.capacities());
        if self.has_daemon {
            planned.sort_by_cached_key(|_| self.dice.roll(1 << 20));
        }
        self.queue = planned.into();
    }

    /// Returns true if the work made progress.
    fn try_work(&mut self, work: Work) -> Result<bool, Failure> {
        if work.target().is_some_and(|target| !self.answers(target)) {
            return Ok(false);
        }
        let claimed = match work {
            Work::StoreCheckpoint { checkpoint } => return Ok(self.lead(work, Command::StoreCheckpoint { checkpoint })),
            Work::FinishCheckpoint { checkpoint } => {
                return Ok(self.lead(work, Command::FinishCheckpoint { checkpoint }));
            }
            Work::ResumeCheckpoint { .. } | Work::Stage { .. } | Work::Audit { .. } => return Ok(false),
            Work::Pack { checkpoint, source } => self.packed_together(checkpoint, source),
            _ => vec![work],
        };
        if !self.ask(Command::Claim { incarnation: 0, work: claimed.clone() }) {
            return Ok(false);
        }
        let epoch = self.state.revision;
        self.lease = Some(epoch);
        let done = match work {
            Work::Pack { checkpoint, .. } => self.pack(checkpoint, &claimed),
            Work::Copy { sector, target } => self.copy(sector, target),
            Work::WriteSystem { checkpoint } => self.write_system(checkpoint),
            Work::Publish { target } => self.publish(target),
            Work::RemoveCopy { target, copy } => self.remove(target, copy),
            _ => Ok(false),
        };
        self.lease = None;
        // Cancelling a checkpoint ends the lease too.
        self.ask(Command::EndLease { epoch });
        done
    }

    /// Does work of the leader, which needs no lease.
    fn lead(&mut self, work: Work, command: Command) -> bool {
        let rewrite = self.state.rewriting().filter(|it| it.rewrite.as_ref().is_some_and(|it| !it.chains.is_empty()));
        let rewrite = rewrite.map(|it| it.id);
        let is_done = self.ask(command);
        if is_done && let Work::StoreCheckpoint { checkpoint } = work {
            if rewrite == Some(checkpoint) {
                self.count_work("rewrites stored");
            }
            self.note(format!("{checkpoint} is stored as checkpoint {}", self.state.seq_or_zero(checkpoint)));
        }
        is_done
    }

    pub(super) fn content_files(&self, target: TargetId) -> usize {
        self.oracle.files(target).filter(|(_, sector)| !self.oracle.is_system(*sector)).count()
    }

    pub(super) fn is_full(&self, target: TargetId) -> bool {
        matches!(self.conditions[&target], Condition::Full(space) if self.content_files(target) >= space)
    }

    /// True if a target that answers has an intact copy that the zone counts on. Reading reveals the lost ones.
    pub(super) fn read(&mut self, sector: SectorId) -> bool {
        let available = self.state.copies.of(sector).filter(|copy| copy.is_stored() && self.answers(copy.target));
        for (target, copy) in Vec::from_iter(available.map(|copy| (copy.target, copy.id))) {
            if self.oracle.has_file(target, copy) {
                return true;
            }
            self.ask(Command::MarkCopy { copy, state: CopyState::Lost });
        }
        false
    }

    pub(super) fn open_copy(&mut self, sector: SectorId, target: TargetId) -> Result<CopyId, Failure> {
        let copy = CopyId(self.fresh_id());
        self.must(Command::OpenCopy {
            copy,
            sector,
            target,
            alias: ZoneAlias(target.0),
            header: "aGVhZGVy".into(),
            header_hash: sha256(&[&copy.0]),
            sealed_dek: "ZGVr".into(),
            relayed: None,
        })?;
        Ok(copy)
    }

    /// An upload may be interrupted, and goes on when it is planned again.
    fn copy(&mut self, sector: SectorId, target: TargetId) -> Result<bool, Failure> {
        let revision = self.state.revision;
        if !self.read(sector) {
            return Ok(self.state.revision != revision);
        }
        let is_content = !self.state.sectors[&sector].system;
        if is_content && self.is_full(target) {
            if is_awaited(&self.state, sector, target) {
                return self.abandon_rewrite().map(|()| true);
            }
            return Ok(self.refusing.insert(target));
        }
        let begun = self.state.copies.of(sector).find(|copy| copy.target == target && copy.state == CopyState::Open);
        let copy = match begun.map(|copy| copy.id) {
            Some(copy) => copy,
            None => self.open_copy(sector, target)?,
        };
        if is_content && self.conditions[&target] == Condition::Slow && !self.one_in(8) {
            return Ok(false);
        }
        if !self.one_in(8) {
            self.oracle.store_file(target, copy, sector);
            self.must(Command::StoreCopy { copy, stored_len: STORED_LEN, stored_id: None })?;
            self.note(format!("sector {sector} is copied to {target} as {copy}"));
        }
        Ok(true)
    }

    /// The target for a first copy: mostly the nearest one, which is a disk.
    pub(super) fn first_target(&self, is_eligible: impl Fn(TargetId) -> bool) -> Option<TargetId> {
        let usable = self.state.targets.values().filter(|it| !it.paused && self.answers(it.id) && is_eligible(it.id));
        let mut all: Vec<_> = usable.map(|target| (target.leaving, !target.is_disk(), target.id)).collect();
        all.sort();
        let chosen = if self.one_in(8) { self.pick(&all) } else { all.first().copied() };
        chosen.map(|(.., id)| id)
    }

    fn write_system(&mut self, checkpoint: CheckpointId) -> Result<bool, Failure> {
        let Some(target) = self.first_target(|id| !self.state.targets[&id].leaving) else { return Ok(false) };
        let sector = SectorId(self.fresh_id());
        let mut open = open_sector(sector, checkpoint, true, self.state.targets.len() as u8, 50);
        let mut base = None;
        if let Command::OpenSector { form, .. } = &mut open {
            base = self.state.possible_difference(target, |id| self.answers(id)).map(|next| next.base.id);
            *form = Some(match base {
                Some(base) => SystemForm::Difference { base },
                None => SystemForm::Whole { revision: self.state.revision },
            });
        }
        self.oracle.write_system(sector, base, &self.state);
        self.must(open)?;
        let copy = self.open_copy(sector, target)?;
        self.oracle.store_file(target, copy, sector);
        self.must(seal_sector(sector, sha256(&[&sector.0]), copy, STORED_LEN, Vec::new(), Default::default()))?;
        self.note(format!("system sector {sector} of {checkpoint} is written to {target}, with the base {base:?}"));
        Ok(true)
    }

    fn publish(&mut self, target: TargetId) -> Result<bool, Failure> {
        let Some(system) = newest_system(&self.state).cloned() else { return Ok(false) };
        if !self.state.has_system(target, system.id) {
            return Ok(false);
        }
        if self.state.head.as_ref().is_none_or(|head| head.sector != system.id) {
            let n = self.state.head.as_ref().map_or(0, |head| head.n) + 1;
            let payload_hash = sha256(&[&n.to_be_bytes()]);
            let checkpoint = system.checkpoint;
            self.must(Command::PublishHead { n, payload: "{}".into(), payload_hash, sector: system.id, checkpoint })?;
        }
        let Some(head) = self.state.head.clone() else { return Ok(false) };
        let shown = self.state.shown_with(&head, target, &self.capacities());
        self.note(format!("head {} of system sector {} is written to {target}", head.n, head.sector));
        self.oracle.write_head(target, head.n, head.sector).map_err(|loss| ("D7", loss))?;
        self.must(Command::PublishedPointer { target, n: head.n, hash: head.payload_hash, shown })?;
        Ok(true)
    }

    fn remove(&mut self, target: TargetId, copy: CopyId) -> Result<bool, Failure> {
        if !DeletionRule::new(&self.state).may_delete(&self.state.copies[&copy]) {
            return Ok(false);
        }
        self.note(format!("sector {} is deleted from {target}", self.state.copies[&copy].sector));
        self.oracle.delete_file(target, copy).map_err(|loss| ("D7", loss))?;
        self.refusing.remove(&target);
        self.must(Command::AbandonCopy { copy })?;
        Ok(true)
    }
}
