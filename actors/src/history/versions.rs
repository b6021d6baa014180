//! The versions of one path over all checkpoints.

use zoneward_consensus::model::Checkpoint;
use zoneward_sectors::ids::CheckpointId;

use super::{History, Item};
use crate::zone::errors::ZoneError;

/// A checkpoint, as a list of versions names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    pub checkpoint: CheckpointId,
    pub seq: u64,
    pub time_ms: u64,
}

/// Checkpoints in a row that hold the same content at a path, or that all lack it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The entry in the last of them. `None`: the path was gone.
    pub item: Option<Item>,
    pub first: Moment,
    pub last: Moment,
    /// If all of them are forgotten: the earliest time at which the last one may be deleted.
    pub kept_until_ms: Option<u64>,
}

/// The history of a path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// Oldest first, from the first checkpoint that holds the path.
    pub all: Vec<Version>,
    /// The checkpoints in which only the owner's key could tell.
    pub closed: Vec<Moment>,
}

impl History {
    /// The versions of the entry of this name. A change of owner, mode or time alone makes no new one.
    pub fn versions(&self, name: &[u8]) -> Result<Versions, ZoneError> {
        let mut out = Versions::default();
        for c in self.state().complete() {
            let now = Moment { checkpoint: c.id, seq: c.seq, time_ms: c.started_ms };
            let item = match self.item(c.id, name) {
                Err(ZoneError::OwnerOnly(_)) => {
                    out.closed.push(now);
                    continue;
                }
                item => item?,
            };
            let kept_until_ms = self.kept_until_ms(c);
            let is_unbroken = |v: &Version| out.closed.last().is_none_or(|closed| closed.seq < v.last.seq);
            match out.all.last_mut() {
                None if item.is_none() => {}
                Some(v) if is_same(v.item.as_ref(), item.as_ref()) && is_unbroken(v) => {
                    let kept_until_ms = v.kept_until_ms.zip(kept_until_ms).map(|(a, b)| a.max(b));
                    *v = Version { item, first: v.first, last: now, kept_until_ms };
                }
                _ => out.all.push(Version { item, first: now, last: now, kept_until_ms }),
            }
        }
        Ok(out)
    }

    fn kept_until_ms(&self, c: &Checkpoint) -> Option<u64> {
        let grace_ms = u64::from(self.state().policy.grace_s) * 1000;
        c.forgotten.map(|f| f.at_ms.saturating_add(if f.now { 0 } else { grace_ms }))
    }
}

fn is_same(a: Option<&Item>, b: Option<&Item>) -> bool {
    a.zip(b).map_or(a.is_none() && b.is_none(), |(a, b)| a.has_content_of(b))
}
