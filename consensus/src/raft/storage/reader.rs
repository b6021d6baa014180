//! Reads the log for one other node, while this one leads.

use std::fmt::Debug;
use std::ops::RangeBounds;

use openraft::{OptionalSend, RaftLogReader};

use super::{Failed, Storage};
use crate::raft_types::{LogEntry, Types};

/// openraft asks for the same entries twice a second while a node is off. This reader repeats its last answer then.
/// That answer stays right, because a leader only appends, and gets new readers in each term.
pub struct Reader {
    storage: Storage,
    last: Vec<LogEntry>,
}

impl Reader {
    pub(super) fn new(storage: Storage) -> Self {
        Self { storage, last: Vec::new() }
    }
}

impl RaftLogReader<Types> for Reader {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<LogEntry>, Failed> {
        self.storage.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, Failed> {
        let ends = self.last.first().zip(self.last.last());
        if !ends.is_some_and(|(first, last)| first.log_id.index == start && last.log_id.index < end) {
            self.last = self.storage.limited_get_log_entries(start, end).await?;
        }
        Ok(self.last.clone())
    }
}
