//! Calls and answers as bytes: one line of JSON, then the stored bytes that go with it.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, ZoneAlias};
use zoneward_base::message::Text;

use crate::errors::TargetError;
use crate::protocol::Challenge;
use crate::target::ObjectName;

/// A request to a lender. Most are methods of [`crate::Target`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LenderRequest {
    /// Begins a sector. The caller chooses the number of the writer.
    Open {
        writer: u64,
        copy: CopyId,
        epoch: Option<u64>,
        urgent: bool,
    },
    /// Batch `n` of a writer: offset and length of each piece of the bytes. The last one seals at a length.
    Write {
        writer: u64,
        n: u64,
        pieces: Vec<(u64, usize)>,
        seal: Option<u64>,
    },
    Close {
        writer: u64,
        abandon: bool,
    },
    Discard {
        copy: CopyId,
    },
    ListIncoming,
    Len {
        copy: CopyId,
    },
    Reader {
        copy: CopyId,
    },
    Read {
        copy: CopyId,
        offset: u64,
        len: usize,
    },
    List {
        after: Option<CopyId>,
    },
    ListZones,
    Remove {
        copy: CopyId,
    },
    PutObject {
        name: ObjectName,
    },
    GetObject {
        name: ObjectName,
        limit: u64,
    },
    AppendJournal {
        id: CopyId,
        offset: u64,
    },
    ListJournals,
    ReadJournal {
        id: CopyId,
        offset: u64,
        len: usize,
    },
    RemoveJournal {
        id: CopyId,
    },
    Reserve,
    /// Since release 0.4.
    Mended {
        sweep: bool,
    },
    Protection,
    Guard {
        living: BTreeSet<CopyId>,
        purge: bool,
    },
    Prove {
        copy: CopyId,
        challenge: Challenge,
    },
}

pub struct LenderCall<'a> {
    /// Zeros if the call is about the whole target.
    pub alias: ZoneAlias,
    pub ask: LenderRequest,
    pub bytes: &'a [u8],
}

impl<'a> LenderCall<'a> {
    pub fn parse(call: &'a [u8]) -> Result<Self, LenderError> {
        let ((alias, ask), bytes) = split(call)?;
        Ok(Self { alias, ask, bytes })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        join(&(self.alias, &self.ask), self.bytes)
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LenderError {
    Target(TargetError),
    /// Timed out. The lender may still be working.
    Late,
    /// The call did not get to the target, or its answer did not come back.
    Lost(Text),
}

impl From<TargetError> for LenderError {
    fn from(e: TargetError) -> Self {
        Self::Target(e)
    }
}

impl LenderError {
    /// The response that reports this failure.
    pub fn to_answer(&self) -> Vec<u8> {
        join(&Err::<(), _>(self), &[])
    }

    /// A copy of this failure. OS errors cannot be cloned.
    pub(super) fn again(&self) -> Self {
        read_answer::<()>(self.to_answer()).err().unwrap_or_else(unreadable)
    }
}

pub(super) fn unreadable() -> LenderError {
    LenderError::Lost(t!("the two nodes are incompatible: run the same release on both"))
}

fn join(head: &impl Serialize, bytes: &[u8]) -> Vec<u8> {
    // These types always have a JSON form. The reader would refuse an empty line.
    [&serde_json::to_vec(head).unwrap_or_default()[..], b"\n", bytes].concat()
}

fn split<T: DeserializeOwned>(frame: &[u8]) -> Result<(T, &[u8]), LenderError> {
    let mut parts = frame.splitn(2, |b| *b == b'\n');
    let head = parts.next().and_then(|line| serde_json::from_slice(line).ok());
    head.zip(parts.next()).ok_or_else(unreadable)
}

pub(super) fn answer(value: impl Serialize, bytes: &[u8]) -> Vec<u8> {
    join(&Ok::<_, ()>(value), bytes)
}

pub(super) fn read_answer<T: DeserializeOwned>(answer: Vec<u8>) -> Result<(T, Bytes), LenderError> {
    let (head, bytes) = split::<Result<T, LenderError>>(&answer)?;
    let start = answer.len() - bytes.len();
    Ok((head?, Bytes::from(answer).slice(start..)))
}
