//! C6: after a power cut, a node's disk still has everything that the node promised before: its vote and its whole log.

use crate::raft::{LogEntry, Vote};
use crate::sim::eyes;
use crate::store::Store;
use crate::store::ledger::StoreLedger;

pub struct Promised {
    vote: Option<Vote>,
    log: Vec<LogEntry>,
    /// True if a call was under way and failed. The newest vote or entries may then be there or not.
    pub stopped: bool,
}

impl Promised {
    pub fn of(ledger: &StoreLedger) -> Self {
        // A failed disk may not be readable. Then only the vote is known.
        let log = ledger.entries(.., usize::MAX).unwrap_or_default();
        Self { vote: ledger.head.vote, log, stopped: ledger.poisoned }
    }

    pub fn check(&self, store: &Store) {
        let head = &store.ledger.head;
        let broke = |what: String| eyes::broke("C6", what);
        if head.vote < self.vote {
            broke(format!("{:?}: the vote {:?} is lost, its disk has {:?}", head.node, self.vote, head.vote));
        }
        if !self.stopped && head.vote > self.vote {
            broke(format!("{:?}: a vote from nowhere: {:?}", head.node, head.vote));
        }
        let found = store.ledger.entries(.., usize::MAX).unwrap();
        let purged = head.purged.map_or(0, |id| id.index + 1);
        // If a truncation was under way, the end of the log may be missing. Raft had given it up.
        let kept = |e: &&LogEntry| e.log_id.index >= purged && (!self.stopped || Some(e.log_id) <= head.last);
        for entry in self.log.iter().filter(kept) {
            if !found.iter().any(|f| f.log_id == entry.log_id) {
                broke(format!("{:?}: the entry {} is lost", head.node, entry.log_id));
            }
        }
    }
}
