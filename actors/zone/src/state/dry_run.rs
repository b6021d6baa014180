//! Dry runs of several changes that belong together.
//!
//! Such changes must not fail halfway, and each may depend on the ones before it. So the same operations first run on a
//! throwaway copy of the state, which takes commands by the zone's own rules. Only the state is copied: an operation
//! that also writes a file or calls a server must ask [`Zone::rehearsal`] first.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{CommandOutcome, apply};
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;

use crate::errors::{CommandError, ZoneError};
pub use crate::state::authority::DryRunDepth;
use crate::util::clock::now_ms;
use crate::{Authority, Zone};

struct CopiedState {
    kind: DryRunDepth,
    node: NodeId,
    state: Mutex<Arc<State>>,
    real: Arc<dyn Authority>,
}

impl Authority for CopiedState {
    fn view(&self) -> Arc<State> {
        self.state.lock().clone()
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        let mut state = self.state.lock();
        let index = state.revision + 1;
        match apply(Arc::make_mut(&mut state), index, now_ms(), self.node, &command).0 {
            CommandOutcome::Done => Ok(state.clone()),
            CommandOutcome::Refused(why) => {
                Err(CommandError::Refused { code: why.code(), text: Text::of(&why) }.into())
            }
        }
    }

    fn members(&self) -> Result<Option<BTreeMap<NodeId, bool>>, ZoneError> {
        self.real.members()
    }

    fn rehearsal(&self) -> Option<DryRunDepth> {
        Some(self.kind)
    }
}

impl Zone {
    /// Runs work on a copy of the state, which is dropped afterwards.
    pub fn rehearse<T>(&mut self, kind: DryRunDepth, work: impl FnOnce(&mut Self) -> T) -> T {
        let real = self.authority.clone();
        let state = self.state.clone();
        let targets = self.targets.clone();
        let copy = CopiedState { kind, node: self.node(), state: Mutex::new(state.clone()), real: real.clone() };
        self.authority = Arc::new(copy);
        let done = work(self);
        self.authority = real;
        self.state = state;
        self.targets = targets;
        done
    }
}
