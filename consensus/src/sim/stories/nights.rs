//! L3: one or two devices stay on, and all others are off each night. From the second night on, the zone decides at
//! night, and its votes stay where they are.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use zoneward_base::ids::NodeId;
use zoneward_model::membership::uptime::UptimeWeek;
use zoneward_model::planning::leader::UptimeClasses;

use crate::sim::net::n;
use crate::sim::world::World;
use crate::sim::{eyes, operator};

const DAY_MS: u64 = 144_000;
const HOUR: Duration = Duration::from_millis(DAY_MS / 24);

/// The past of a zone's devices.
#[derive(Default)]
pub struct Nights {
    steady: BTreeSet<u64>,
    weeks: BTreeMap<u64, (UptimeWeek, Instant)>,
    /// The voters of the second night.
    voters: Option<BTreeSet<NodeId>>,
}

impl World {
    /// Lives through a night and the day after it.
    pub async fn night_and_day(&mut self, past: &mut Nights) {
        let (net, size) = (self.net(), self.nodes.len() as u64);
        let first = past.steady.is_empty();
        if first {
            past.steady = (0..=net.roll(3) / 2).map(|_| 1 + net.roll(size)).collect();
        }
        self.live(past, HOUR).await;
        for id in &self.nodes - &past.steady {
            self.crash(id).await;
            self.count("device off for a night");
        }
        self.live(past, HOUR * 2).await;
        self.checkpoint();
        self.live(past, HOUR * 6).await;
        if !first {
            let voters = operator::leader(&net, self.nodes.iter().copied()).map(|l| l.metrics().voters);
            if !self.goes_on().await {
                eyes::broke("L3", format!("the zone decides nothing at night: {}", self.why()));
            } else if past.voters.is_some() && past.voters != voters {
                eyes::broke("L3", format!("the votes moved again, from {:?} to {voters:?}", past.voters));
            }
            past.voters = voters;
        }
        self.start_all().await;
        // Slow disks make a move last long enough for a crash to hit it. It begins when a device is half a day old.
        self.set_disks(|| net.roll(300));
        self.live(past, HOUR * 3 + Duration::from_millis(net.roll(4_000))).await;
        if let Some(id) = self.leader(&self.split().0) {
            self.crash(id).await;
            self.live(past, Duration::from_millis(net.roll(3_000))).await;
            self.start(id).await;
        }
        self.live(past, HOUR * 11).await;
    }

    /// Lets time pass. Running nodes keep their records and report their habits.
    async fn live(&mut self, past: &mut Nights, time: Duration) {
        let keep_records = |world: &World| {
            for id in world.split().0 {
                let (week, last) = past.weeks.entry(id).or_insert_with(|| (UptimeWeek::default(), Instant::now()));
                week.pass(std::mem::replace(last, Instant::now()).elapsed().as_millis() as u64, DAY_MS);
            }
            let said = past.weeks.iter().map(|(id, (week, _))| (n(*id), Some(week.habit(DAY_MS, false)))).collect();
            world.net().report(UptimeClasses { said, day: HOUR * 24 });
            false
        };
        self.watch(time, keep_records).await;
    }
}
