//! Measures how long a zone commits nothing, by proposing small commands through all of its nodes.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use zoneward::daemon::client::Client;
use zoneward_consensus::command::Command;

use crate::failover::fleet::propose;
use crate::household::{Computer, PATIENCE};

/// The pause between two commands through one node. A measured time is too long by at most this much.
const PAUSE: Duration = Duration::from_millis(100);

/// Its threads end when it is dropped.
pub struct Pulse {
    first: Instant,
    commits: Receiver<Instant>,
}

impl Pulse {
    /// Returns after the first commit.
    pub fn start(all: &[Computer]) -> Result<Self> {
        let (tell, commits) = channel();
        for computer in all {
            let (client, tell) = (computer.client()?, tell.clone());
            std::thread::spawn(move || beat(&client, &tell));
        }
        Ok(Self { first: next(&commits)?, commits })
    }

    /// The longest time between two commits, up to the first one from now on.
    pub fn end(self) -> Result<Duration> {
        let (now, mut last, mut longest) = (Instant::now(), self.first, Duration::ZERO);
        while last < now {
            let at = next(&self.commits)?;
            longest = longest.max(at.saturating_duration_since(last));
            last = last.max(at);
        }
        Ok(longest)
    }
}

fn next(commits: &Receiver<Instant>) -> Result<Instant> {
    commits.recv_timeout(PATIENCE).context("the zone commits nothing")
}

fn beat(client: &Client, tell: &Sender<Instant>) {
    let command = Command::SetZone { name: Some("home".into()), sector_min_log2: None, zstd_level: None };
    // A node that is away refuses. The next commit through it finds out that nobody listens any more.
    while propose(client, &command).is_err() || tell.send(Instant::now()).is_ok() {
        std::thread::sleep(PAUSE);
    }
}
