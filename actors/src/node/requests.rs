//! Changes that a user or a program waits for. The node's own work waits for a quorum without a limit, but a user needs
//! an answer, and a command that has failed must not take effect hours later.
//!
//! So no change begins unless a majority of the voters answers a roll call. One that has begun outlasts an election, a
//! slow disk and the restart of a voter. If the wait ends after that, the error says that the outcome is unknown, or
//! that the command was sent.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use tracing::Span;
use zoneward_base::message::Text;
use zoneward_consensus::store::StoreError;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::errors::{CommandError, ZoneError};

use crate::node::RunningNode;

/// The pause between two roll calls while a change is under way.
const LOOK: Duration = Duration::from_millis(500);
/// The longest wait for a quorum that responds but commits nothing. The command line waits as long.
const WAIT: Duration = Duration::from_secs(60);
/// How long a voter may be missing before that no longer counts as a restart.
pub const RESTART: Duration = Duration::from_secs(30);
/// The wait for a refusal of this node's key. The roll call before it has dialed already.
const REFUSAL: Duration = Duration::from_millis(200);
/// The time that voters get to replace a leader that was rolled back to an earlier state.
const OUTVOTED: Duration = Duration::from_secs(8);
/// How long a confirmed state waits for a leader.
const ELECTION_WAIT: Duration = Duration::from_secs(30);

impl RunningNode {
    /// Fails unless a majority of the voters answers.
    pub fn need_majority(&self) -> Result<(), ZoneError> {
        self.call_voters(false)
    }

    /// Waits until this node has applied all that is committed. After a restart, that may need an election.
    pub fn catch_up(&self) -> Result<(), ZoneError> {
        let begun = Instant::now();
        loop {
            match self.cluster.linearizable() {
                Err(_) if !self.stopping() && begun.elapsed() < ELECTION_WAIT => {
                    std::thread::sleep(Duration::from_millis(50))
                }
                done => return Ok(done.map(drop)?),
            }
        }
    }

    /// Proposes a command for somebody who waits. Retries end when this call returns.
    pub fn request(self: &Arc<Self>, command: Command) -> Result<Arc<State>, ZoneError> {
        self.ask_for_work_of(&command);
        let waiting = Arc::new(());
        let waits = Arc::downgrade(&waiting);
        self.with_majority(move |node| node.propose_while(command, &|| waits.strong_count() > 0))
    }

    /// Begins a change only if there is a quorum, and waits for it until the quorum has been lost for [`RESTART`].
    pub fn with_majority<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl FnOnce(&Arc<Self>) -> Result<T, ZoneError> + Send + 'static,
    ) -> Result<T, ZoneError> {
        // A leader without a majority would log the command, and it would take effect long after its error.
        self.need_majority()?;
        let node = self.clone();
        let span = Span::current();
        let (tell, reported) = sync_channel(1);
        // The send fails only if nobody waits any more.
        let work = move || drop(tell.send(span.in_scope(|| change(&node))));
        let thread = std::thread::Builder::new().name("request".into()).spawn(work);
        thread.map_err(|e| CommandError::Stopped(t!("cannot start a thread for the command: {e}")))?;
        outcome(&reported, RESTART, || self.call_voters(true))
    }

    fn call_voters(&self, sent: bool) -> Result<(), ZoneError> {
        if self.cluster.view().awaits_upgrade() {
            let text = Text::of(StoreError::AwaitsUpgrade);
            return Err(CommandError::Refused { code: RefusalCode::Upgrade, text }.into());
        }
        if fork_lasts(self.cluster.electorate().0.len(), OUTVOTED, || self.cluster.is_forked()) {
            return Err(ZoneError::Forked);
        }
        let Err(silent) = self.cluster.roll_call() else { return Ok(()) };
        let refusers = if sent { Vec::new() } else { self.refusers(REFUSAL) };
        if !refusers.is_empty() {
            return Err(super::removal::refusal(&refusers).into());
        }
        let state = self.cluster.view();
        let name_of = |id: &NodeId| match state.nodes.get(id) {
            Some(node) => node.name.clone(),
            None => id.to_string(),
        };
        let mut names: Vec<String> = silent.iter().map(name_of).collect();
        names.sort();
        let text = t!("the zone has no quorum (majority): no response from {}", Text::join(names.iter(), ", "));
        Err(CommandError::NoMajority { text, sent }.into())
    }
}

/// True if a fork is still there after a wait. A leader on an old copy of its disk finds another history on all its
/// followers. Two further voters end that by an election, and then nobody has to reunite the zone.
fn fork_lasts(voters: usize, timeout: Duration, mut is_forked: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while is_forked() {
        if voters < 3 || begun.elapsed() >= timeout {
            return true;
        }
        std::thread::sleep(LOOK);
    }
    false
}

/// Waits for a change in flight. It stays with its one proposer, which knows whether to resend it.
fn outcome<T>(
    reported: &Receiver<Result<T, ZoneError>>,
    restart: Duration,
    mut call_voters: impl FnMut() -> Result<(), ZoneError>,
) -> Result<T, ZoneError> {
    let begun = Instant::now();
    let mut missed = None;
    loop {
        match reported.recv_timeout(LOOK) {
            Ok(done) => return done,
            Err(RecvTimeoutError::Timeout) if begun.elapsed() < WAIT => {}
            Err(_) => return Err(CommandError::Unknown.into()),
        }
        match call_voters() {
            Ok(()) => missed = None,
            Err(_) if missed.get_or_insert_with(Instant::now).elapsed() < restart => {}
            Err(lost) => {
                // The change may have succeeded during the roll call.
                return match reported.try_recv() {
                    Ok(Ok(done)) => Ok(done),
                    _ => Err(lost),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost() -> Result<(), ZoneError> {
        Err(CommandError::NoMajority { text: Text::default(), sent: true }.into())
    }

    #[test]
    fn a_fork_that_an_election_ends_is_not_reported() {
        let once = || {
            let mut is_forked = true;
            move || std::mem::take(&mut is_forked)
        };
        assert!(!fork_lasts(3, Duration::MAX, once()));
        assert!(fork_lasts(1, Duration::MAX, once()));
        assert!(fork_lasts(3, Duration::ZERO, || true));
    }

    #[test]
    fn a_change_on_its_way_outlasts_a_restart_of_the_voter_but_not_its_loss() {
        let ((tell, reported), mut calls) = (sync_channel(1), 0);
        let back_at_the_second_call = || {
            calls += 1;
            if calls == 1 { lost() } else { tell.send(Ok(7)).map_err(|_| ZoneError::Interrupted) }
        };
        assert_eq!(outcome(&reported, RESTART, back_at_the_second_call).unwrap(), 7);
        let ended = outcome(&reported, Duration::ZERO, lost);
        assert!(matches!(ended, Err(ZoneError::Command(CommandError::NoMajority { sent: true, .. }))));
    }
}
