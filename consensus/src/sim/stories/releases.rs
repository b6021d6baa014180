//! Mixed releases: two nodes run the previous release until they are updated. `levels.rs` has the invariant.
//!
//! Such a node runs this release's raft and `apply`. It reports the previous level, and proposes nothing of a higher
//! one.

use std::collections::BTreeSet;

use zoneward_model::commands::LEVEL;

use crate::sim::clocks::HEALED;
use crate::sim::eyes;
use crate::sim::net::n;
use crate::sim::world::World;

impl World {
    pub fn old_nodes(&self) -> BTreeSet<u64> {
        eyes::with(|e| e.levels.old.clone()).unwrap_or_default()
    }

    /// Updates one node, if any runs the previous release.
    pub async fn update_a_node(&mut self) {
        let Some(id) = eyes::with(|e| e.levels.old.pop_first()).flatten() else { return };
        if self.net().get(n(id)).is_some() {
            self.crash(id).await;
            self.start(id).await;
        }
        self.count("node updated");
    }

    /// The zone wants to rise. It has to wait for the last update, also of a device that is off.
    pub async fn release_round(&mut self) {
        self.update_a_node().await;
        self.backs_up("C8").await;
        if self.net().roll(2) == 0 {
            // After this no node remembers the release of the one that stays off.
            self.crash_all().await;
            for id in &self.nodes - &self.old_nodes() {
                self.start(id).await;
            }
        }
        self.watch(HEALED, |_| false).await;
        self.ask_for_upgrade();
        self.start_all().await;
        self.backs_up("C8").await;
        self.ask_for_upgrade();
        self.update_a_node().await;
        self.watch(HEALED, |_| false).await;
        self.ask_for_upgrade();
        if !self.watch(HEALED, |world| world.newest().feature_level() == LEVEL).await {
            eyes::broke("C8", "the zone does not rise, although all nodes are updated".to_owned());
        }
    }

    /// Raises the zone, on any node that has heard that all others speak it.
    fn ask_for_upgrade(&self) {
        let command = self.newest().upgrade(LEVEL);
        let mut voices = self.split().0.into_iter().filter_map(|id| self.voice(id));
        if let Some(voice) = voices.find(|voice| voice.may_propose(&command)) {
            tokio::spawn(async move { drop(voice.insist(&command).await) });
        }
    }
}
