//! Changes that a person or a program waits for. They outlast an election and a slow disk, but end as soon as the zone
//! has no majority. The node's own work waits for the majority instead.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use tracing::Span;
use zoneward_consensus::RefusalCode;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;

use crate::node::Node;
use crate::zone::errors::{CommandError, ZoneError};

/// The pause between two roll calls while a change is under way.
const LOOK: Duration = Duration::from_millis(500);
/// The longest wait for a majority that answers and decides nothing. The command line waits as long.
const WAIT: Duration = Duration::from_secs(60);
/// The wait for a refusal of this node's key. The roll call before it has dialed already.
const REFUSAL: Duration = Duration::from_millis(200);

impl Node {
    /// Fails unless a majority of the voters answers.
    pub fn need_majority(&self) -> Result<(), ZoneError> {
        self.call_voters(false)
    }

    /// Brings a command through for somebody who waits.
    pub fn request(self: &Arc<Self>, command: Command) -> Result<Arc<State>, ZoneError> {
        let waiting = Arc::new(());
        let waits = Arc::downgrade(&waiting);
        self.with_majority(move |node| node.propose_while(command, &|| waits.strong_count() > 0))
    }

    /// Begins a change only if there is a majority, and waits for it only while there is one.
    pub fn with_majority<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl FnOnce(&Arc<Self>) -> Result<T, ZoneError> + Send + 'static,
    ) -> Result<T, ZoneError> {
        // A leader without a majority would log the command, and it would take effect long after its error.
        self.need_majority()?;
        let (node, span, begun) = (self.clone(), Span::current(), Instant::now());
        let (tell, told) = sync_channel(1);
        // The send fails only if nobody waits any more.
        let work = move || drop(tell.send(span.in_scope(|| change(&node))));
        let thread = std::thread::Builder::new().name("request".into()).spawn(work);
        thread.map_err(|e| CommandError::Stopped(format!("no thread can be started for the command: {e}")))?;
        loop {
            match told.recv_timeout(LOOK) {
                Ok(done) => return done,
                Err(RecvTimeoutError::Timeout) if begun.elapsed() < WAIT => {}
                Err(_) => return Err(CommandError::Unknown.into()),
            }
            if let Err(lost) = self.call_voters(true) {
                return told.try_recv().ok().and_then(Result::ok).ok_or(lost);
            }
        }
    }

    fn call_voters(&self, sent: bool) -> Result<(), ZoneError> {
        let Err(silent) = self.cluster.roll_call() else { return Ok(()) };
        let refusers = if sent { Vec::new() } else { self.refusers(REFUSAL) };
        if !refusers.is_empty() {
            let text = format!("this device was removed: its key is not accepted by {}", refusers.join(", "));
            return Err(CommandError::Refused { code: RefusalCode::Member, text }.into());
        }
        let state = self.cluster.view();
        let mut names: Vec<String> =
            silent.iter().map(|id| state.nodes.get(id).map_or_else(|| id.to_string(), |n| n.name.clone())).collect();
        names.sort();
        let text = format!("the zone has no majority of its votes: no answer from {}", names.join(", "));
        Err(CommandError::NoMajority { text, sent }.into())
    }
}
