//! Interrupts the transfers of a handle, also those in flight.
//!
//! To the step that made it, an interrupted transfer looks like a target that does not answer. So from then on the step
//! may clean up, but must not record a verdict on a target or a copy.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_model::commands::Command;
use zoneward_targets::Flow;

use super::Zone;
use crate::errors::ZoneError;

/// Runs `work` with `flag` as the flow's stop signal, and then puts the earlier signal back.
fn run_interruptibly<T>(
    flow: &Flow,
    flag: Arc<AtomicBool>,
    work: impl FnOnce() -> Result<T, ZoneError>,
) -> Result<T, ZoneError> {
    let outer = flow.stop_on(flag);
    let done = work();
    let was_cut = flow.was_cut();
    flow.stop_on(outer);
    if was_cut { Err(ZoneError::Interrupted) } else { done }
}

impl Zone {
    /// Interrupts this handle's transfers a second after the flag is set, also those in flight.
    pub fn stop_transfers_on(&self, flag: Arc<AtomicBool>) {
        self.flow.stop_on(flag);
    }

    /// Runs a step whose transfers this flag stops. If one was stopped, the step counts as interrupted.
    pub fn stoppable<T>(
        &mut self,
        flag: Arc<AtomicBool>,
        step: impl FnOnce(&mut Self) -> Result<T, ZoneError>,
    ) -> Result<T, ZoneError> {
        run_interruptibly(&self.flow.clone(), flag, || step(self))
    }

    /// Like [`Self::stoppable`], for work that only reads the zone.
    pub fn stoppable_read<T>(
        &self,
        flag: &Arc<AtomicBool>,
        read: impl FnOnce() -> Result<T, ZoneError>,
    ) -> Result<T, ZoneError> {
        run_interruptibly(&self.flow, flag.clone(), read)
    }

    /// After an interrupted transfer, refuses every command that does more than clean up.
    pub(crate) fn refuse_after_cut(&self, command: &Command) -> Result<(), ZoneError> {
        let only_cleans_up = matches!(
            command,
            Command::AbandonCopy { .. }
                | Command::AbandonSector { .. }
                | Command::CountAudits { .. }
                | Command::EndLease { .. }
        );
        if self.flow.was_cut() && !only_cleans_up { Err(ZoneError::Interrupted) } else { Ok(()) }
    }
}
