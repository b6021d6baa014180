//! Writers and readers under a [`Flow`].
//!
//! A download is limited by asking for short ranges. Reading a long response slowly would not do: the kernel, `ssh` and
//! QUIC each buffer MiB before anybody reads them.

use std::ops::Range;

use super::{Flow, FlowStopped, TransferDirection};
use crate::errors::{Op, TargetError};
use crate::target::{IncomingSector, RangeStream, ReadAccess, TargetReader};

const SUBJECT: &str = "stored data";

/// Fills `buf` with one `read`, or with many under a download limit.
pub(crate) fn read_paced(
    flow: &Flow,
    mut buf: &mut [u8],
    mut offset: u64,
    read: impl Fn(&mut [u8], u64) -> Result<(), TargetError>,
) -> Result<(), TargetError> {
    if flow.gives_way() || buf.is_empty() {
        return read(buf, offset);
    }
    if flow.rate(TransferDirection::Down).is_none() {
        match yielding(flow).enter(|| read(buf, offset)) {
            Err(TargetError::Unreachable { .. }) if flow.rate(TransferDirection::Down).is_some() => {}
            done => return done,
        }
    }
    while !buf.is_empty() {
        let len = flow.next_piece(TransferDirection::Down, buf.len()).map_err(|e| e.named(Op::Read, SUBJECT))?;
        let (piece, rest) = buf.split_at_mut(len);
        flow.enter(|| read(piece, offset))?;
        offset += len as u64;
        buf = rest;
    }
    Ok(())
}

fn yielding(flow: &Flow) -> Flow {
    Flow { yields_to_limit: true, ..flow.clone() }
}

pub(crate) struct GovernedReader {
    pub flow: Flow,
    pub inner: Box<dyn TargetReader>,
}

impl TargetReader for GovernedReader {
    fn len(&self) -> u64 {
        self.inner.len()
    }

    fn access(&self) -> ReadAccess {
        self.inner.access()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        read_paced(&self.flow, buf, offset, |piece, at| self.inner.read_at(piece, at))
    }

    fn stream(&self, range: Range<u64>) -> Result<Option<RangeStream>, TargetError> {
        if self.flow.rate(TransferDirection::Down).is_some() {
            return Ok(None);
        }
        let flow = yielding(&self.flow);
        let Some(mut next) = flow.enter(|| self.inner.stream(range))? else { return Ok(None) };
        Ok(Some(Box::new(move |len| flow.enter(|| next(len)))))
    }
}

pub(crate) struct GovernedIncoming {
    flow: Flow,
    /// `None` once it was handed to its last call.
    inner: Option<Box<dyn IncomingSector>>,
}

impl GovernedIncoming {
    pub fn new(flow: Flow, inner: Box<dyn IncomingSector>) -> Self {
        Self { flow, inner: Some(inner) }
    }
}

impl IncomingSector for GovernedIncoming {
    fn offset(&self) -> u64 {
        self.inner.as_ref().map_or(0, |inner| inner.offset())
    }

    fn never_resumed(&self) {
        if let Some(inner) = &self.inner {
            inner.never_resumed();
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let inner = self.inner.as_ref().ok_or_else(|| FlowStopped.named(Op::Write, SUBJECT))?;
        self.flow.enter(|| inner.write_at(offset, bytes))
    }

    fn seal(mut self: Box<Self>, len: u64) -> Result<(), TargetError> {
        let inner = self.inner.take().ok_or_else(|| FlowStopped.named(Op::Seal, SUBJECT))?;
        self.flow.enter(|| inner.seal(len))
    }

    fn abandon(mut self: Box<Self>) -> Result<(), TargetError> {
        self.inner.take().map_or(Ok(()), IncomingSector::abandon)
    }
}

impl Drop for GovernedIncoming {
    /// A dropped writer sends what it has buffered.
    fn drop(&mut self) {
        self.flow.enter(|| self.inner = None);
    }
}

/// A sector in a folder, written in the pieces that the upload limit allows.
pub(crate) struct PacedFile(pub Box<dyn IncomingSector>);

impl IncomingSector for PacedFile {
    fn offset(&self) -> u64 {
        self.0.offset()
    }

    fn never_resumed(&self) {
        self.0.never_resumed();
    }

    fn write_at(&self, mut offset: u64, mut bytes: &[u8]) -> Result<(), TargetError> {
        let flow = Flow::current();
        loop {
            let len = flow.next_piece(TransferDirection::Up, bytes.len()).map_err(|e| e.named(Op::Write, SUBJECT))?;
            let (piece, rest) = bytes.split_at(len);
            self.0.write_at(offset, piece)?;
            if rest.is_empty() {
                return Ok(());
            }
            offset += len as u64;
            bytes = rest;
        }
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        self.0.seal(len)
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        self.0.abandon()
    }
}
