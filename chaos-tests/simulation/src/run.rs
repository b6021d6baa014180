//! Runs one history in this process, and judges it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::draw::Feature;
use crate::history::{Action, Edit, FIRST_NODE, History, IMAGE, NodeEvent, ROTATING, TargetEvent};
use crate::known;
use crate::oracle::{Change, Failure, Oracle, Symptom, Unfinished, live_tree};
use crate::world::{Outcome, Terminal, World};

/// The days before each backup of the ending, after which all work must be done. The long waits end grace periods and
/// recovery points, and the short ones let both rotating disks come by.
const ENDING_WAITS: [u64; 8] = [15, 1, 15, 1, 1, 15, 1, 1];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Each with the number of drawn steps before it. That is `None` in the ending.
    pub failures: Vec<(Failure, Option<usize>)>,
    /// The steps that applied, with those of the ending.
    pub steps: usize,
    pub script: Vec<String>,
    /// What each command has printed, by its line in the script.
    pub outputs: BTreeMap<usize, String>,
    /// The features that took effect.
    pub features: BTreeSet<Feature>,
    /// The kinds of log commands, and the options of `source set`, that took effect.
    pub drawn: BTreeSet<String>,
}

struct Run {
    world: World,
    oracle: Oracle,
    report: Report,
    /// The number of drawn steps that are done. `None` in the ending.
    done: Option<usize>,
    /// What the last prune has printed. It often says what it is waiting for.
    prune_output: String,
}

pub fn run(history: &History, root: &Path, terminal: Terminal) -> Result<Report> {
    let world = World::new(root, terminal, &history.init)?;
    let mut run =
        Run { world, oracle: Oracle::default(), report: Report::default(), done: Some(0), prune_output: String::new() };
    if let Err(e) = run.all(history) {
        let detail = run.world.shown(&format!("{e:#}"));
        let failure = Failure {
            symptom: Symptom::Crash,
            circumstances: BTreeSet::new(),
            detail,
            script: run.world.script.clone(),
        };
        run.oracle.failures.push(failure);
        run.must_stop();
    }
    let Run { world, mut report, .. } = run;
    report.drawn.extend(world.command_kinds().into_iter().map(str::to_owned));
    report.script = world.script;
    report.outputs = world.outputs;
    Ok(report)
}

impl Run {
    /// Takes the oracle's new failures. A run goes on after those that are expected.
    fn must_stop(&mut self) -> bool {
        let new = self.oracle.failures.iter().skip(self.report.failures.len());
        self.report.failures.extend(new.map(|failure| (failure.clone(), self.done)));
        self.report.failures.iter().any(|(failure, _)| known::of(failure).is_none())
    }

    fn all(&mut self, history: &History) -> Result<()> {
        for (done, step) in history.steps.iter().enumerate() {
            self.done = Some(done + 1);
            let before = self.world.state();
            let outcome = self.step(&step.action)?;
            let has_effect = match &outcome {
                Outcome::Skipped => false,
                Outcome::Typed(typed) => matches!(typed.code, 0 | 3),
                Outcome::Recorded(points) => !points.is_empty(),
                Outcome::Done => {
                    !matches!(step.action, Action::Edit(Edit::Write { .. }) | Action::Wait { .. })
                        || step.feature == Some(Feature::Images)
                }
            };
            self.report
                .features
                .extend(step.feature.filter(|feature| has_effect && *feature != Feature::Interruptions));
            if matches!(&outcome, Outcome::Typed(typed) if typed.was_cut) {
                self.report.features.insert(Feature::Interruptions);
            }
            if history.has_samples
                && self.world.state().revision != before.revision
                && !matches!(step.action, Action::Wait { .. })
            {
                // One checkpoint after each step, and each in its turn.
                self.oracle.restore_checkpoints(&mut self.world, |all| {
                    *all = Vec::from_iter(done.checked_rem(all.len()).map(|at| all[at]));
                })?;
            }
            if self.must_stop() {
                return Ok(());
            }
        }
        self.restore_all()?;
        if self.must_stop() || !history.has_ending {
            return Ok(());
        }
        self.done = None;
        self.end_faults()?;
        self.finish_work()?;
        if !self.must_stop() {
            self.oracle.check_write_only(&mut self.world)?;
            self.restore_all()?;
            for target in self.world.living_targets() {
                self.oracle.rehearse(&mut self.world, &target)?;
            }
        }
        self.must_stop();
        Ok(())
    }

    fn restore_all(&mut self) -> Result<()> {
        self.oracle.restore_checkpoints(&mut self.world, |_| {})?;
        self.oracle.restore_points(&mut self.world)
    }

    fn step(&mut self, action: &Action) -> Result<Outcome> {
        self.world.tick()?;
        let state_before = self.world.state();
        let is_edit = matches!(action, Action::Edit(_));
        let live_before = if is_edit { Default::default() } else { live_tree(&self.world)? };
        let outcome = self.world.perform(action)?;
        if matches!(outcome, Outcome::Skipped) {
            return Ok(outcome);
        }
        self.report.steps += 1;
        if is_edit {
            return Ok(outcome);
        }
        if let Outcome::Typed(typed) = &outcome
            && typed.is("source set")
            && typed.code == 0
        {
            let options = typed.args.iter().filter(|arg| arg.starts_with("--"));
            self.report.drawn.extend(options.filter_map(|option| option.split('=').next()).map(str::to_owned));
        }
        if let Outcome::Typed(typed) = &outcome
            && typed.is("prune")
        {
            self.prune_output.clone_from(&typed.output);
        }
        self.world.lead()?;
        let change = Change { action, outcome: &outcome, state_before, state: self.world.state(), live_before };
        self.oracle.after(&mut self.world, &change)?;
        if let Action::Target(target, TargetEvent::Rehearse) = action {
            self.oracle.rehearse(&mut self.world, target)?;
        }
        Ok(outcome)
    }

    /// Runs a command that must not fail. Returns the complaint if it does.
    fn command(&mut self, node: &str, line: &str) -> Result<Option<Unfinished>> {
        let Outcome::Typed(typed) = self.step(&Action::command(node, line))? else { return Ok(None) };
        if matches!(typed.code, 0 | 3) {
            return Ok(None);
        }
        // A readable source that was moved into a write-only one is refused until its owner decides.
        if let Some((_, advice)) = typed.output.split_once("to keep other nodes from reading it: zoneward ") {
            self.step(&Action::command(node, advice.lines().next().unwrap_or_default()))?;
        }
        Ok(Some(Unfinished::work(format!("`zoneward {line}` on {node} exits with {}:\n{}", typed.code, typed.output))))
    }

    fn has_source(&self, node: &str) -> bool {
        self.world.node_id(node).is_some_and(|id| self.world.state().sources.values().any(|source| source.is_on(id)))
    }

    /// Does what the owner would do to end all faults. The rotating disks go on rotating.
    fn end_faults(&mut self) -> Result<()> {
        let state = self.world.state();
        for target in state.targets.values().filter(|target| !ROTATING.contains(&&*target.name)) {
            let name = &target.name;
            self.step(&Action::Target(name.clone(), TargetEvent::Repair))?;
            if self.world.destroyed_targets.contains(name) {
                self.command(FIRST_NODE, &format!("target remove {name} --lose-copies"))?;
                continue;
            }
            if target.paused {
                self.command(FIRST_NODE, &format!("target resume {name}"))?;
            }
            if target.leaving {
                self.command(FIRST_NODE, &format!("target evacuate {name} --undo"))?;
            }
        }
        for node in self.world.node_names() {
            self.step(&Action::Node(node.clone(), NodeEvent::Return))?;
            if self.world.node_id(&node).is_some_and(|id| state.policy.maintenance.contains_key(&id)) {
                self.command(&node, "rollback --apply")?;
            }
        }
        for source in self.world.state().sources.values() {
            let path = String::from_utf8_lossy(&source.path);
            if !Path::new(&*path).exists() {
                self.command(FIRST_NODE, &format!("source remove {}", source.id))?;
            }
        }
        // Without a source, no further backup comes that would resume an interrupted one.
        let has_source = self.world.node_names().iter().any(|node| self.has_source(node));
        if !has_source && !self.world.state().running_all().is_empty() {
            self.command(FIRST_NODE, "backup --stop")?;
        }
        Ok(())
    }

    /// Backs up and prunes again and again, until no work is left.
    fn finish_work(&mut self) -> Result<()> {
        let mut unfinished = Vec::new();
        for (block, days) in (0..).zip(ENDING_WAITS) {
            self.step(&Action::Wait { hours: days * 24 })?;
            self.step(&Action::Swap)?;
            let image = live_tree(&self.world)?.into_keys().find(|path| path.ends_with(IMAGE));
            if let Some(path) = image {
                let path = path.strip_prefix(&self.world.root)?.display().to_string();
                self.step(&Action::Edit(Edit::Patch { path, block }))?;
            }
            unfinished.clear();
            for node in self.world.node_names() {
                if self.has_source(&node) {
                    unfinished.extend(self.command(&node, "backup @@ --allow-empty")?);
                }
                self.step(&Action::Node(node, NodeEvent::Record))?;
            }
            let state = self.world.state();
            let key = if state.sectors.values().any(|sector| sector.write_only) { "--with-owner-key" } else { "" };
            if state.newest().is_some() {
                unfinished.extend(self.command(FIRST_NODE, &format!("prune --apply --owner --max-waste 0 {key}"))?);
            }
            if self.oracle.has_lost_data() {
                // A prune refuses to go on until the owner has deleted the checkpoints that a destroyed target took along.
                return Ok(());
            }
            if self.oracle.has_open_erasure() {
                unfinished.extend(self.command(FIRST_NODE, "erase --status")?);
            }
            unfinished.extend(self.oracle.unfinished(&mut self.world)?);
            if unfinished.is_empty() || self.must_stop() {
                return Ok(());
            }
        }
        self.oracle.give_up_on(&self.world, unfinished, &self.prune_output);
        Ok(())
    }
}
