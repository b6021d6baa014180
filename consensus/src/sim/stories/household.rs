//! L5: each device has its own source at the same path, and one falls asleep in the middle of its backup. The others
//! back up and publish meanwhile. When it wakes up, it finishes the same checkpoint.

use std::time::Duration;

use zoneward_model::records::{CheckpointKind, State};

use crate::sim::world::World;
use crate::sim::{backups, eyes, zone};

/// The time in which a device that is awake must get on with its backup.
const MOVES: Duration = Duration::from_secs(60);
/// Seconds of sleep after the others' backups. A silent device keeps its lease for 300. Short runs cut the sleep.
const SLEEPS: [u64; 8] = [0, 0, 30, 30, 330, 330, 330, 7_200];

impl World {
    pub async fn household_round(&mut self) {
        let (net, sleeper) = (self.net(), self.any_node());
        let source = zone::own_source(sleeper);
        let Some(voice) = self.voice(sleeper) else { return };
        let both = vec![source, zone::own_source(sleeper % self.nodes.len() as u64 + 1)];
        tokio::spawn(backups::ask(voice, both, CheckpointKind::Incremental));
        let half_done = |state: &State| {
            let id = state.reading(source)?.id;
            state.sectors.values().any(|s| s.checkpoint == id && s.is_sealed()).then_some(id)
        };
        self.watch(MOVES, |world| half_done(&world.newest()).is_some()).await;
        let Some(checkpoint) = half_done(&self.newest()) else {
            return eyes::broke("L5", format!("the backup of node {sleeper} does not begin: {}", self.why()));
        };
        self.crash(sleeper).await;
        self.count("device asleep in its backup");
        for _ in 0..2 {
            let up = self.split().0;
            let id = up[net.roll(up.len() as u64) as usize];
            self.backs_up_on(id, zone::own_source(id), "L5").await;
        }
        // Forgetting and pruning must leave the open checkpoint whole.
        self.tidy();
        let longest = if self.plan.minutes < 10 { self.plan.minutes * 60 } else { u64::MAX };
        self.watch(Duration::from_secs(SLEEPS[net.roll(8) as usize].min(longest)), |_| false).await;
        self.start(sleeper).await;
        let made = |world: &Self| world.newest().checkpoints.get(&checkpoint).is_some_and(|c| c.is_complete());
        if !self.watch(MOVES, made).await {
            eyes::broke("L5", format!("node {sleeper} does not finish its checkpoint: {}", self.why()));
        }
        self.watch(MOVES / 2, |_| false).await;
    }
}
