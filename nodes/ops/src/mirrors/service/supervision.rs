//! The thread that starts a source's program while its folder is live, and stops it as soon as a mirror might take
//! over.
//!
//! A stop never asks the zone, so it works without a quorum. A start does: it begins a new turn, which invalidates any
//! move that was decided earlier. A start is abandoned when the lease expires.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::info;
use zoneward_backup::heads::freshness::demand_newest;
use zoneward_model::records::Source;
use zoneward_sources::kinds::folder::require_present;
use zoneward_sources::standby;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::home::mirrors::{MirrorLock, MirrorSettings, ProgramState};
use zoneward_zone::util::clock::steady_ms;

use super::{FolderKeeper, MirrorBackoff, TICK};
use crate::OpContext;
use crate::errors::Failure;
use crate::mirrors::program::running;
use crate::mirrors::setup::votes;
use crate::mirrors::{images, in_brief, known, refused, require_folder};

/// Whether the state directory's record leaves it possible that the program runs. `None`: no command has run yet.
fn may_be_running(program: Option<&ProgramState>) -> bool {
    matches!(program, Some(ProgramState::Unsure | ProgramState::Running { .. }))
}

impl FolderKeeper {
    /// The state directory's record of the program. If that cannot be read, the program may be running.
    fn recorded_program(&self) -> Option<ProgramState> {
        self.records.program().unwrap_or(Some(ProgramState::Unsure))
    }

    /// Whether the program may run now: the folder is live, and with `--auto` the lease is valid. `known` gets the
    /// settings that this is judged by.
    fn may_run(&self, known: &mut MirrorSettings) -> bool {
        let now_ms = steady_ms();
        // A disk that fails must not keep the program from being stopped.
        if let Ok(settings) = self.records.settings() {
            *known = settings;
        }
        if known.auto_s.is_none() {
            self.permit.lock().grant(now_ms);
        }
        let is_live = match self.node.cluster.view().sources.get(&self.id) {
            Some(source) => source.is_live_on(self.me()),
            // No mirror can take over a source that was removed.
            None => true,
        };
        if !is_live {
            return false;
        }
        match known.auto_s {
            Some(auto_s) => self.permit.lock().lasts(auto_s, steady_ms()),
            None => true,
        }
    }

    /// Starts the program when the folder is live, and stops it when it may no longer be.
    pub(super) fn keep_program(&self) {
        let mut settings = MirrorSettings::default();
        let mut stops = MirrorBackoff::new();
        let mut starts = MirrorBackoff::new();
        // This state directory may have missed a takeover that left it a quorum of its own.
        let mut is_in_doubt = self.node.cluster.view().sources.get(&self.id).is_some_and(|s| s.is_live_on(self.me()));
        let mut fences = MirrorBackoff::new();
        // Set once a machine that has moved is powered off. True if its definition is removed too.
        let mut fenced: Option<bool> = None;
        let runs = running();
        self.each_tick(|_, source| {
            let may_run = self.may_run(&mut settings);
            let program = self.recorded_program();
            if !may_run && may_be_running(program.as_ref()) {
                stops.run(self, "stop a program", || self.stop(&settings));
            } else if !source.is_live_on(self.me()) {
                starts = MirrorBackoff::new();
                is_in_doubt = false;
                *self.untold.lock() = None;
            } else if program.as_ref() != Some(&runs) {
                starts.run(self, "start a program", || self.start(&mut settings, &mut is_in_doubt));
            } else if !source.mirrors.is_started {
                self.untold.lock().get_or_insert(None);
            }
            let may_retire = standby::has_started(source);
            if !self.has_lost(source) {
                fenced = None;
            } else if fenced.is_none_or(|is_retired| may_retire && !is_retired) {
                fences.run(self, "remove a machine that has moved", || {
                    if self.fence(source)? {
                        fenced = Some(may_retire);
                    }
                    Ok(())
                });
            }
        });
        // Without the daemon, nothing would stop the program before a mirror takes over.
        let is_followed = self.node.cluster.view().sources.get(&self.id).is_some_and(|s| s.mirrors.folders.len() > 1);
        let must_stop = !self.may_run(&mut settings) || (is_followed && settings.auto_s.is_some());
        if must_stop && may_be_running(self.recorded_program().as_ref()) {
            MirrorBackoff::new().run(self, "stop a program", || self.stop(&settings));
        }
        if let Some(source) = self.node.cluster.view().sources.get(&self.id).filter(|source| self.has_lost(source)) {
            MirrorBackoff::new().run(self, "remove a machine that has moved", || self.fence(source).map(drop));
        }
    }

    /// Whether a machine has moved from this node to another.
    fn has_lost(&self, source: &Source) -> bool {
        let me = self.me();
        let has_left = match source.mirrors.folders.get(&me) {
            Some(folder) => folder.is_apart,
            None => source.mirrors.moves.iter().any(|moved| moved.from == me),
        };
        standby::is_machine(source) && has_left && !source.is_live_on(me)
    }

    /// Powers off a machine that has moved. Its definition stays until the new node has started it. `false` while a
    /// command holds the lock of the program.
    fn fence(&self, source: &Source) -> Result<bool, Failure> {
        let lock = self.records.try_lock(MirrorLock::Program);
        if matches!(lock, Ok(None)) {
            return Ok(false);
        }
        if standby::has_started(source) {
            standby::retire(&self.home, source)?;
        } else {
            standby::fence(&self.home, source)?;
        }
        Ok(true)
    }

    fn stop(&self, settings: &MirrorSettings) -> Result<(), Failure> {
        // A command that holds the lock stops the program itself, or is done in a moment.
        let lock = self.records.try_lock(MirrorLock::Program);
        if matches!(lock, Ok(None)) {
            return Ok(());
        }
        self.commands(settings).stop()?;
        info!(source = %self.id, "program stopped");
        Ok(())
    }

    fn start(&self, settings: &mut MirrorSettings, is_in_doubt: &mut bool) -> Result<(), Failure> {
        let Some(_lock) = self.records.try_lock(MirrorLock::Program)? else { return Ok(()) };
        let cx = self.context();
        let program = self.records.program()?;
        *settings = self.records.settings()?;
        if program == Some(running()) {
            return Ok(());
        }
        // Waiting for the zone may outlast the lease. If the program cannot be stopped, it is started anyway.
        if settings.auto_s.is_some() && program == Some(ProgramState::Unsure) {
            MirrorBackoff::new().run(self, "stop a program", || self.commands(settings).stop());
        }
        if !self.hold(&cx)? {
            return Ok(());
        }
        let started = match self.prepare(&cx, settings, program.is_none(), is_in_doubt) {
            Ok(()) => self.run_start(settings),
            Err(failure) => Err(failure),
        };
        *self.untold.lock() = Some(started.as_ref().err().map(in_brief));
        started?;
        info!(source = %self.id, "program started");
        Ok(())
    }

    /// Fails unless this state directory is up to date and the folder has its files. Then the folder stops being a
    /// mirror, and a machine of libvirt starts. `is_first`: the source has just got its first mirror.
    fn prepare(
        &self,
        cx: &OpContext,
        settings: &MirrorSettings,
        is_first: bool,
        is_in_doubt: &mut bool,
    ) -> Result<(), Failure> {
        let state = cx.newest_state();
        let source = known(&state, self.id)?;
        if *is_in_doubt {
            cx.with_zone(demand_newest)?;
            if source.has_images() && !is_first {
                self.require_mirrors(cx, source)?;
            }
            *is_in_doubt = false;
        }
        let lock = || self.watch().lock_trees(&self.home, self.id);
        if !source.has_images() {
            // Many programs would create a missing folder, and start with no data.
            let folder = self.folder();
            require_folder(&folder)?;
            cx.read_zone(|zone| Ok(require_present(zone, source, &folder)?))?;
            return Ok(lock()?.go_live()?);
        }
        let mut trees = lock()?;
        let folder = self.folder();
        let has_moved_here = source.mirrors.moves.last().is_some_and(|last| last.to == self.me());
        match trees.standby_folder() {
            Some(own) if has_moved_here && own == folder => {
                trees.require_present()?;
                standby::activate(images::here(cx, &state), source, &folder, settings.as_stored)?;
                trees.go_live()?;
            }
            // Another node has removed this mirror, and the source has come here by hand since.
            Some(_) => trees.forget()?,
            None => {}
        }
        // A new mirror is no reason to start a machine that its owner has left off.
        if !is_first {
            standby::start(images::here(cx, &state), source)?;
        }
        Ok(())
    }

    /// Fails if this is the only voting node, and a mirror's node is silent. That node may have continued the zone alone
    /// and taken over, and need not share a target with this one.
    fn require_mirrors(&self, cx: &OpContext, source: &Source) -> Result<(), Failure> {
        let mut others = source.mirrors.folders.keys().filter(|node| source.mirror_on(**node).is_some());
        if votes(cx)? == 1
            && let Some(silent) = others.find(|node| !self.node.answers(&[**node]))
        {
            return Err(refused(t!(
                "it was not started, because {} does not respond and may have taken over. If it has not, start it manually",
                cx.state().label(*silent)
            )));
        }
        Ok(())
    }

    /// Runs `--start`, and aborts it when the program may no longer run.
    fn run_start(&self, settings: &mut MirrorSettings) -> Result<(), Failure> {
        let own = settings.clone();
        let give_up = AtomicBool::new(false);
        if !self.may_run(settings) {
            return Err(ZoneError::from(CommandError::NoLeader).into());
        }
        std::thread::scope(|scope| {
            let start = scope.spawn(|| self.commands(&own).start(&give_up));
            while !start.is_finished() {
                if self.progress.stop.load(Ordering::Relaxed) || !self.may_run(settings) {
                    give_up.store(true, Ordering::SeqCst);
                }
                std::thread::sleep(TICK / 10);
            }
            start.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
