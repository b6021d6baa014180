//! A zone of three nodes that an older program made is upgraded node by node. Then one node goes back, and comes again.
//!
//! Each upgrade hits a node in the middle of a backup, while all nodes restore. So does one `kill -9` in each phase. A
//! schedule runs each minute, and one upgrade waits for it. Each phase ends with a backup and a restore on every node.
//! No checkpoint may fail, no restore may differ, and all nodes must have the same state.
//!
//! Beside an old node, a backup of all devices takes them in turn. Without one it raises the feature level, and the old
//! program refuses the zone from then on.

mod files;
mod pulse;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use zoneward_consensus::model::{CheckpointState, State};
use zoneward_consensus::turns::OFF_MS;

use crate::failover::source::Dice;
use crate::household::{Computer, Program, Typed, apart, until};
use files::{Stored, source};
use pulse::Pulse;

/// The longest time without a commit that an upgrade or a kill should cause.
const GOAL: Duration = Duration::from_secs(2);
/// Bytes that a node may upload each second, while a backup is to be hit.
const UPLOAD: usize = 1 << 20;
/// New bytes for a backup that is to be hit, and for others.
const MUCH: usize = 2 * UPLOAD;
const LITTLE: usize = 50_000;

#[derive(Clone, Copy, Debug)]
pub struct Plan<'a> {
    pub old: &'a Path,
    pub seed: u64,
    /// Fail if a goal is missed that depends on the machine's load.
    pub strict: bool,
}

/// Who begins the backup that is hit.
#[derive(Clone, Copy, PartialEq)]
enum Begun {
    Typed,
    Scheduled,
}

struct Zone {
    all: Vec<Computer>,
    old: Program,
    dice: Dice,
    stored: Stored,
    /// The longest time without a commit, and the longest time for which a node was away.
    gap: Duration,
    away: Duration,
    hits: usize,
    /// Restores that were running when their own daemon stopped.
    restores_hit: usize,
}

pub fn run(plan: Plan) -> Result<bool> {
    apart(|| {
        let (old, new) = (Program::copy(plan.old, "old")?, Program::this()?);
        let mut zone = Zone::set_up(&old, plan.seed)?;
        let mut order = [0, 1, 2];
        order.rotate_left(zone.pick(3));
        order.swap(1, 1 + zone.pick(2));
        let back = zone.pick(3);
        println!("seed {}\n{:<62} without a commit", plan.seed, "");
        zone.schedule("--resume")?;
        zone.phase("three old nodes")?;
        // Only the release of level 2 has this command.
        let old_level = if zone.all[0].run(&["doctor", "--help"]).is_ok() { 2 } else { 1 };
        zone.upgrade(order[0], &new, Begun::Typed)?;
        zone.phase("one new node")?;
        zone.upgrade(order[1], &new, Begun::Scheduled)?;
        zone.phase("two new nodes")?;
        // Among new nodes the schedule would raise the feature level, and none could go back.
        zone.schedule("--pause")?;
        zone.upgrade(order[2], &new, Begun::Typed)?;
        zone.phase("three new nodes")?;
        zone.upgrade(back, &old, Begun::Typed)?;
        zone.back_up_all((back + 1) % 3, old_level)?;
        zone.schedule("--resume")?;
        zone.phase("one old node again")?;
        zone.upgrade(back, &new, Begun::Typed)?;
        zone.schedule("--pause")?;
        zone.back_up_all(back, 2)?;
        zone.schedule("--resume")?;
        zone.phase("feature level 2")?;
        zone.all[0].run(&["check", "--read-data"])?;
        if old_level < 2 {
            zone.refuses_old(back, &new)?;
        }
        zone.judge(plan.strict)
    })
}

impl Zone {
    fn set_up(old: &Program, seed: u64) -> Result<Self> {
        let mut all: Vec<Computer> = Vec::new();
        let mut dice = Dice::new(seed);
        for (host, name) in (1..).zip(["nas", "desktop", "laptop"]) {
            let mut computer = Computer::new(name, host, old)?;
            computer.plug_disk()?;
            match all.first() {
                Some(nas) => computer.join(nas)?,
                None => computer.found()?,
            }
            files::fill(&computer, &mut dice)?;
            all.push(computer);
        }
        all.iter().try_for_each(|c| c.wait_for_zone(3))?;
        all.iter().try_for_each(|c| c.run(&["backup", &source(c)]))?;
        all[0].run(&["schedule", "limit", "--window", "00:00-24:00", "--upload", &UPLOAD.to_string()])?;
        all[0].run(&["schedule", "set", "--cron", "* * * * *", "--idle-wait", "0", "--pause"])?;
        let (stored, gap, away, hits, restores_hit) = Default::default();
        let mut zone = Self { all, old: old.clone(), dice, stored, gap, away, hits, restores_hit };
        zone.settle()?;
        Ok(zone)
    }

    fn pick(&mut self, of: u64) -> usize {
        self.dice.below(of) as usize
    }

    fn schedule(&mut self, switch: &str) -> Result<()> {
        self.all[0].run(&["schedule", "set", switch])?;
        self.settle().map(drop)
    }

    /// Kills the leader or any node. Then each node backs up, and restores the files of all.
    fn phase(&mut self, name: &str) -> Result<()> {
        let victim = if self.pick(2) == 0 { self.leader()? } else { self.pick(3) };
        let same = self.all[victim].program.clone();
        self.hit(victim, Signal::KILL, &same, Begun::Typed).with_context(|| format!("{name}, with a kill"))?;
        for computer in &self.all {
            let written = files::add(computer, &mut self.dice, LITTLE)?;
            self.type_backup(computer, written)?.end()?;
            files::wait_until_stored(computer, written)?;
        }
        self.settle()?;
        let restores = self.all.iter().map(|c| self.stored.restore(c)).collect::<Result<Vec<_>>>()?;
        self.all.iter().zip(restores).try_for_each(|(c, restore)| self.stored.compare(c, restore))?;
        println!("{name}: all files came back on all nodes, and all have the same state");
        Ok(())
    }

    fn upgrade(&mut self, node: usize, to: &Program, begun: Begun) -> Result<()> {
        // A package replaces the program first, so its commands meet the other program's daemon.
        let computer = &mut self.all[node];
        let (name, before) = (computer.name, std::mem::replace(&mut computer.program, to.clone()));
        if *to != self.old {
            computer.run(&["up", "--check"])?;
        }
        for command in [&["status"][..], &["node", "ls"], &["backup", &source(computer)]] {
            computer.run(command)?;
        }
        computer.program = before;
        self.settle()?;
        self.hit(node, Signal::TERM, to, begun).with_context(|| format!("changing the program of {name}"))
    }

    /// Stops a node at a seeded moment of its backup, while all nodes restore, and starts it with a program.
    fn hit(&mut self, node: usize, signal: Signal, program: &Program, begun: Begun) -> Result<()> {
        let was_old = self.all[node].program == self.old;
        let written = files::add(&self.all[node], &mut self.dice, MUCH)?;
        let victim = &self.all[node];
        let backup = (begun == Begun::Typed).then(|| self.type_backup(victim, written)).transpose()?;
        until(&format!("{} backs up", victim.name), || files::is_reached(victim, written))?;
        std::thread::sleep(Duration::from_millis(self.dice.below(600)));
        let pulse = Pulse::start(&self.all)?;
        let mut restores = self.all.iter().map(|c| self.stored.restore(c)).collect::<Result<Vec<_>>>()?;
        until(&format!("{} restores", victim.name), || files::has_begun(victim) || !restores[node].runs())?;
        let (led, in_backup) = (self.leader()? == node, files::is_packed(&victim.state()?, victim, written));
        self.hits += usize::from(in_backup);
        self.restores_hit += usize::from(restores[node].runs());

        let stopped = Instant::now();
        self.all[node].stop(signal)?;
        if signal == Signal::KILL {
            // A leader that is back at once just goes on. After a crash, the others must get along without it.
            self.leader()?;
        }
        let victim = &mut self.all[node];
        victim.program = program.clone();
        victim.boot()?;
        self.all.iter().try_for_each(|c| c.wait_for_zone(3))?;
        self.away = self.away.max(stopped.elapsed());

        let victim = &self.all[node];
        // The first release's `backup` fails when its daemon stops. Its checkpoint must be completed all the same.
        backup.map(|typed| typed.end()).transpose().or_else(|e| if was_old { Ok(None) } else { Err(e) })?;
        files::wait_until_stored(victim, written)?;
        let gap = pulse.end()?;
        self.gap = self.gap.max(gap);
        self.all.iter().zip(restores).try_for_each(|(c, restore)| self.stored.compare(c, restore))?;
        let what = format!(
            "{}{} {} {} a {} backup",
            victim.name,
            if led { ", which leads," } else { "" },
            match signal == Signal::KILL {
                true => "is killed",
                false if was_old => "is upgraded",
                false => "goes back",
            },
            if in_backup { "in" } else { "after" },
            if begun == Begun::Typed { "typed" } else { "scheduled" },
        );
        println!("  {what:<60} {:>13} ms", gap.as_millis());
        self.settle().map(drop)
    }

    /// Types `backup` for a computer's files, and returns once a backup is at them.
    fn type_backup(&self, computer: &Computer, written: u64) -> Result<Typed> {
        // The first release's `backup` makes none of its own while one of the schedule's runs.
        let tries = if computer.program == self.old { 10 } else { 1 };
        let mut ended = Ok(());
        for _ in 0..tries {
            let mut typed = computer.begin(&["backup", &source(computer)])?;
            until(&format!("{} backs up", computer.name), || !typed.runs() || files::is_reached(computer, written))?;
            if files::is_reached(computer, written) {
                return Ok(typed);
            }
            ended = typed.end();
        }
        ended?;
        bail!("`backup` on {} ended with 0, and did not read its files", computer.name)
    }

    /// Backs up all devices with one command. The zone must have this feature level afterwards.
    fn back_up_all(&mut self, on: usize, level: u32) -> Result<()> {
        self.all.iter().try_for_each(|c| files::add(c, &mut self.dice, LITTLE).map(drop))?;
        self.all[on].run(&["backup"])?;
        let found = self.settle()?.feature_level();
        ensure!(found == level, "after a backup of all devices the feature level is {found}, not {level}");
        Ok(())
    }

    /// The old program asks for a newer one, and the node goes on when it has it.
    fn refuses_old(&mut self, node: usize, new: &Program) -> Result<()> {
        let computer = &mut self.all[node];
        computer.stop(Signal::TERM)?;
        computer.program = self.old.clone();
        for command in ["checkpoints", "up"] {
            let refusal = computer.run(&[command]).err().map(|e| e.to_string());
            ensure!(refusal.as_ref().is_some_and(|said| said.contains("newer")), "the old program said {refusal:?}");
        }
        computer.program = new.clone();
        computer.boot()?;
        computer.wait_for_zone(3)?;
        println!("the old program asks for a newer one, and the node goes on with that");
        Ok(())
    }

    fn leader(&self) -> Result<usize> {
        let leads =
            |c: &Computer| c.client().ok().and_then(|c| c.status().ok()).is_some_and(|s| s.leader == Some(s.node));
        let mut found = None;
        until("a node leads", || {
            found = self.all.iter().position(leads);
            found.is_some()
        })?;
        found.context("no node leads")
    }

    /// Waits until no backup runs and all nodes have applied the same entries. Their states must be equal.
    fn settle(&mut self) -> Result<State> {
        let mut states = Vec::new();
        until("the zone comes to rest", || {
            states = self.all.iter().filter_map(|c| c.state().ok()).collect();
            let rests = |s: &State| s.revision == states[0].revision && s.running().is_none() && s.leases.is_empty();
            states.len() == self.all.len() && states.iter().all(rests)
        })?;
        self.all.iter_mut().try_for_each(Computer::check)?;
        for (computer, state) in self.all.iter().zip(&states) {
            ensure!(*state == states[0], "{} has another state than nas:\n{state:?}\n{:?}", computer.name, states[0]);
        }
        let state = states.swap_remove(0);
        self.stored = Stored::of(&state, &self.all)?;
        Ok(state)
    }

    fn judge(&mut self, strict: bool) -> Result<bool> {
        let state = self.settle()?;
        for c in state.checkpoints.values() {
            ensure!(c.refused.iter().all(|r| r.was_away()), "checkpoint {} refused {:?}", c.seq, c.refused);
            ensure!(c.tasks.iter().all(|t| t.stats.unread == 0), "checkpoint {} left files out", c.seq);
        }
        ensure!(self.hits > 0 && self.restores_hit > 0, "no node was stopped in a backup, or none in a restore");
        let given_up = state.checkpoints.values().filter(|c| c.state == CheckpointState::Abandoned).count();
        println!(
            "{} stops in a backup, {} in a restore; a node was away for at most {} ms",
            self.hits,
            self.restores_hit,
            self.away.as_millis()
        );
        println!("{} checkpoints complete, {given_up} given up, 0 differences", state.complete().len());
        let met = self.gap <= GOAL;
        let verdict = if met { "met" } else { "MISSED" };
        println!("at most {} ms without a commit; goal {} ms: {verdict}", self.gap.as_millis(), GOAL.as_millis());
        // The zone rightly gives a backup up and begins it again if load keeps its device away for long.
        let excused = !strict && self.away > Duration::from_millis(OFF_MS / 2);
        Ok((given_up == 0 || excused) && (met || !strict))
    }
}
