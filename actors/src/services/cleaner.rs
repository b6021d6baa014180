//! A backup that is killed can leave a container stopped or a snapshot mounted. The cleaner has each kind of source
//! undo such leftovers, and release what removed sources no longer need.
//!
//! It checks for stopped services at each tick, and asks servers once a minute. Its first round also cleans up the
//! rest, unless an offline backup is running.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_sources::{Cleaning, CleaningDepth, ReadingDevice, clean_up};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use super::{Service, StopSignal, TICK};
use crate::node::RunningNode;

/// The retry interval for an unreachable server.
const SERVERS_EVERY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Cleaner {
    /// When the servers were last asked. It outlasts a restart, which each stopped service causes.
    asked: Mutex<Option<Instant>>,
}

impl Service for Cleaner {
    fn name(&self) -> &'static str {
        "cleaner"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let clean = |depth| {
            let Some(parts) = &node.parts else { return Vec::new() };
            clean_up(Cleaning::of(
                ReadingDevice { home: parts.home.dir(), state: &node.cluster.view(), node: node.id() },
                depth,
            ))
        };
        // The next backup reports a snapshot that stays, and the server of a removed source may be gone for good.
        let try_to_clean = |depth| {
            for e in clean(depth) {
                dropped::<(), _>("clean up", Err(e));
            }
        };
        loop {
            let asked = *self.asked.lock();
            if asked.is_none_or(|asked| asked.elapsed() >= SERVERS_EVERY) {
                *self.asked.lock() = Some(Instant::now());
                try_to_clean(if asked.is_some() || node.makes_offline_backup() {
                    CleaningDepth::Servers
                } else {
                    CleaningDepth::Whole
                });
            }
            // A service that stays stopped is a problem.
            if let Some(e) = clean(CleaningDepth::Stopped).into_iter().next() {
                return Err(e);
            }
            if !stop.nap(node, TICK) {
                return Ok(());
            }
        }
    }
}
