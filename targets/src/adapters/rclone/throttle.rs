//! The limits of a running rclone.
//!
//! For most drives rclone buffers a whole part before it sends it, and it reads far beyond a range. So only its own
//! options can limit the bandwidth. They hold until it exits, so a changed limit needs a restart.

use std::time::{Duration, Instant};

use crate::transfer::rate_limit::{TransferDirection, TransferRates};

/// Bytes that the limiter of rclone saves up while it is idle, and then sends at once. It starts with none.
const SAVED_LEN_MAX: u64 = 4 << 20;
/// An upload may begin with the saved bytes of so long.
const BURST: Duration = Duration::from_secs(3);
/// rclone fetches a range in chunks that double, and the file's first chunk besides. Three chunks are seven first ones.
const CHUNKS_IN_PIECE: u64 = 7;

#[derive(Default)]
pub(super) struct Throttle {
    rates: TransferRates,
    uploads: usize,
    last_upload: Option<Instant>,
}

impl Throttle {
    pub fn arguments(&self) -> Vec<String> {
        let mut all = Vec::new();
        if let Some(rate) = self.rates.upload {
            all.push(format!("--bwlimit={rate}B:off"));
        }
        if let Some(rate) = self.rates.download {
            let chunk_len = TransferDirection::Down.piece_len(rate).div_ceil(CHUNKS_IN_PIECE);
            all.extend(["--buffer-size=0".to_owned(), format!("--vfs-read-chunk-size={chunk_len}B")]);
        }
        all
    }

    /// Returns whether rclone must restart.
    pub fn set(&mut self, rates: TransferRates) -> bool {
        std::mem::replace(&mut self.rates, rates) != rates
    }

    /// Returns whether rclone must restart, because it has saved up too much.
    pub fn begin_upload(&mut self, now: Instant) -> bool {
        let was_idle = self.uploads == 0 && self.last_upload.is_none_or(|ended| now > ended + BURST);
        self.uploads += 1;
        was_idle && self.rates.upload.is_some_and(|rate| rate < SAVED_LEN_MAX / BURST.as_secs())
    }

    pub fn end_upload(&mut self, now: Instant) {
        self.uploads -= 1;
        self.last_upload = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rclone_restarts_for_a_new_limit_and_for_a_limited_upload_after_a_pause() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        assert!(
            !throttle.set(TransferRates::default()) && !throttle.begin_upload(now) && throttle.arguments().is_empty()
        );
        assert!(throttle.set(TransferRates { upload: Some(1000), download: None }));
        assert_eq!(throttle.arguments(), ["--bwlimit=1000B:off"]);
        for (pause, restarts) in [(BURST, false), (2 * BURST, true)] {
            throttle.end_upload(now);
            assert_eq!(throttle.begin_upload(now + pause), restarts);
        }
        assert!(!throttle.begin_upload(now + 9 * BURST), "another upload runs");
    }
}
