//! One rate limiter for all connections of a process.
//!
//! A piece reserves the next free time slot, and passes when that begins. So the connections take turns, and none is
//! idle for so long that its server hangs up.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Unused time that may be made up for: a thread wakes late, or a request waits for its answer.
const CATCH_UP: Duration = Duration::from_millis(250);
const UPLOAD_PIECES_PER_S: u64 = 20;
/// Each piece of a download is a request, which takes a round trip and may have a price.
const DOWNLOAD_PIECES_PER_S: u64 = 2;
const DOWNLOAD_PIECE_LEN_MIN: u64 = 32 << 10;

/// Bytes a second; `None`: no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferRates {
    pub upload: Option<u64>,
    pub download: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferDirection {
    Up,
    Down,
}

impl TransferDirection {
    pub fn piece_len(self, rate: u64) -> u64 {
        match self {
            Self::Up => rate.div_ceil(UPLOAD_PIECES_PER_S),
            Self::Down => (rate / DOWNLOAD_PIECES_PER_S).max(DOWNLOAD_PIECE_LEN_MIN),
        }
    }
}

pub struct Bandwidth {
    pub(super) rates: Box<dyn Fn() -> TransferRates + Send + Sync>,
    /// The latest slot in each direction.
    latest: Mutex<[Option<Slot>; 2]>,
}

/// The time that one piece has reserved.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub len: usize,
    direction: TransferDirection,
    rate: u64,
    start: Instant,
}

impl Slot {
    fn end(&self) -> Instant {
        self.start + Duration::from_secs_f64(self.len as f64 / self.rate as f64)
    }
}

impl Bandwidth {
    /// `rates` is asked for each piece, and must not block.
    pub fn new(rates: impl Fn() -> TransferRates + Send + Sync + 'static) -> Self {
        Self { rates: Box::new(rates), latest: Mutex::default() }
    }

    pub(super) fn rate(&self, direction: TransferDirection) -> Option<u64> {
        let rates = (self.rates)();
        let rate = match direction {
            TransferDirection::Up => rates.upload?,
            TransferDirection::Down => rates.download?,
        };
        Some(rate.max(1))
    }

    /// Reserves time for the first piece of `wanted` bytes. `None`: there is no limit.
    pub(super) fn reserve(&self, direction: TransferDirection, wanted: usize, now: Instant) -> Option<Slot> {
        let rate = self.rate(direction)?;
        let piece_len = direction.piece_len(rate);
        let mut both = self.latest.lock();
        let latest = &mut both[direction as usize];
        let start = match *latest {
            Some(before) if before.rate == rate => before.end().max(now.checked_sub(CATCH_UP).unwrap_or(now)),
            _ => now,
        };
        *latest = Some(Slot { len: piece_len.min(wanted as u64) as usize, direction, rate, start });
        *latest
    }

    /// `None`: the piece may pass. A changed limit ends the wait.
    pub(super) fn time_until(&self, slot: &Slot, now: Instant) -> Option<Duration> {
        if slot.start <= now || self.rate(slot.direction) != Some(slot.rate) {
            return None;
        }
        Some(slot.start - now)
    }
}
