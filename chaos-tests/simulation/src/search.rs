//! Runs many seeds, shrinks the first failure of each kind, and sums up.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use parking_lot::Mutex;

use crate::draw::{self, Feature};
use crate::known;
use crate::oracle::Failure;
use crate::run::Report;
use crate::shrink::{Shrunk, shrink};
use crate::worker::judge;

/// So many pairs of features that never met are named.
const PAIRS_SHOWN: usize = 6;
/// What fewer than one in so many seeds draw is named.
const RARE: usize = 100;

/// A seed, or the file of a history.
#[derive(Clone, PartialEq, Eq)]
pub enum Case {
    Seed(u64),
    File(PathBuf),
}

impl From<&str> for Case {
    fn from(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::File(text.into()), Self::Seed)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seed(seed) => seed.fmt(f),
            Self::File(path) => path.file_name().unwrap_or_default().display().fmt(f),
        }
    }
}

pub struct Search {
    pub required: Vec<Feature>,
    pub jobs: usize,
    /// No seed begins after this time.
    pub duration: Duration,
    /// The known faults that are shrunk and shown like new ones.
    pub shown: Vec<String>,
    pub shrinks: bool,
    pub prints_scripts: bool,
    pub prints_outputs: bool,
    /// The folder for the shrunk histories.
    pub out: Option<PathBuf>,
}

#[derive(Default)]
pub struct Summary {
    seeds: usize,
    steps: usize,
    pairs: BTreeMap<(Feature, Feature), usize>,
    /// The seeds that have drawn each log command and each setting of a source.
    pub drawn: BTreeMap<String, Vec<Case>>,
    /// The seeds of each known fault, and of each kind of new failure.
    pub known: BTreeMap<&'static str, Vec<Case>>,
    new: BTreeMap<String, Vec<Case>>,
}

impl Summary {
    pub fn has_passed(&self) -> bool {
        self.new.is_empty()
    }

    fn add(&mut self, seed: &Case, report: &Report) {
        self.seeds += 1;
        self.steps += report.steps;
        for name in &report.drawn {
            self.drawn.entry(name.clone()).or_default().push(seed.clone());
        }
        for a in &report.features {
            for b in report.features.iter().filter(|b| *b > a) {
                *self.pairs.entry((*a, *b)).or_default() += 1;
            }
        }
    }

    /// Returns whether it is the first failure of its kind.
    fn add_failure(&mut self, seed: &Case, failure: &Failure) -> bool {
        let seeds = match known::of(failure) {
            Some(name) => self.known.entry(name).or_default(),
            None => self.new.entry(format!("{:?} {:?}", failure.symptom, failure.circumstances)).or_default(),
        };
        let is_first = seeds.is_empty();
        if !seeds.contains(seed) {
            seeds.push(seed.clone());
        }
        is_first
    }

    fn print(&self, took: Duration) {
        let rate = self.steps as f64 / took.as_secs_f64() * 60.0;
        println!("{} seeds, {} steps in {took:.0?}: {rate:.0} steps a minute", self.seeds, self.steps);
        let features = Feature::value_variants();
        let pairs = Vec::from_iter(
            features.iter().flat_map(|a| features.iter().filter(move |b| *b > a).map(move |b| (*a, *b))),
        );
        let never = Vec::from_iter(
            pairs.iter().filter(|pair| !self.pairs.contains_key(pair)).map(|(a, b)| format!("{a:?} and {b:?}")),
        );
        println!("{} of {} pairs of features have met", pairs.len() - never.len(), pairs.len());
        if never.is_empty() {
            println!("the rarest pair has met in {} seeds", self.pairs.values().min().unwrap_or(&0));
        } else {
            let more = if never.len() > PAIRS_SHOWN { ", ..." } else { "" };
            println!("never met: {}{more}", never[..never.len().min(PAIRS_SHOWN)].join(", "));
        }
        let first = |seeds: &[Case]| {
            format!(
                "{} of them, first {}",
                seeds.len(),
                Vec::from_iter(seeds.iter().take(5).map(Case::to_string)).join(" ")
            )
        };
        for (name, seeds) in self.drawn.iter().filter(|(_, seeds)| seeds.len() * RARE < self.seeds) {
            println!("rarely drawn, {name}: {}", first(seeds));
        }
        for (name, seeds) in &self.known {
            println!("known fault {name}: {}", first(seeds));
        }
        for (kind, seeds) in &self.new {
            println!("FAILED: {kind}: {}", first(seeds));
        }
    }
}

impl Search {
    pub fn run(&self, seeds: impl Iterator<Item = Case> + Send) -> Result<Summary> {
        let begun = Instant::now();
        let seeds = Mutex::new(seeds);
        let summary = Mutex::new(Summary::default());
        let work = || -> Result<()> {
            loop {
                let next = seeds.lock().next();
                match next {
                    Some(seed) if begun.elapsed() < self.duration => self.try_seed(&seed, &summary, begun)?,
                    _ => return Ok(()),
                }
            }
        };
        std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..self.jobs).map(|_| scope.spawn(work)));
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        let summary = summary.into_inner();
        summary.print(begun.elapsed());
        Ok(summary)
    }

    fn try_seed(&self, seed: &Case, summary: &Mutex<Summary>, begun: Instant) -> Result<()> {
        let history = match seed {
            Case::Seed(seed) => draw::history(*seed, &self.required),
            Case::File(path) => {
                serde_json::from_slice(&fs::read(path).with_context(|| format!("reading {}", path.display()))?)?
            }
        };
        let report = judge(&history)?;
        let found_after = begun.elapsed();
        summary.lock().add(seed, &report);
        if self.prints_scripts {
            let mut text = format!("# Seed {seed}\n");
            for (at, line) in report.script.iter().enumerate() {
                text += &format!("{line}\n");
                if self.prints_outputs
                    && let Some(output) = report.outputs.get(&at)
                {
                    text.extend(output.lines().map(|line| format!("#   {line}\n")));
                }
            }
            print!("{text}");
        }
        // Further failures of a step are mostly effects of its first.
        let first_new = report.failures.iter().position(|(failure, _)| known::of(failure).is_none());
        for (failure, steps) in report.failures.iter().take(first_new.map_or(usize::MAX, |at| at + 1)) {
            let name = known::of(failure);
            let is_first = summary.lock().add_failure(seed, failure);
            if !is_first || name.is_some_and(|name| !self.shown.iter().any(|shown| shown == name || shown == "all")) {
                continue;
            }
            let Shrunk { history, failure } = match self.shrinks && matches!(seed, Case::Seed(_)) {
                true => shrink(&history, failure, *steps)?,
                false => Shrunk::unshrunk(&history, failure, *steps),
            };
            let len = history.steps.len();
            if let Some(folder) = &self.out {
                fs::create_dir_all(folder)?;
                let file = name.map_or_else(|| format!("{seed}.json"), |name| format!("{name}.json"));
                fs::write(folder.join(file), history.to_json()?)?;
            }
            let known = name.map(|name| format!(", the known fault {name}")).unwrap_or_default();
            println!(
                "\n# Seed {seed} fails after {found_after:.0?}{known}. It needs {len} of its steps.\n# Invariant {}.\n{}\n# {:?}: {}\n",
                failure.symptom.invariant(),
                failure.script.join("\n"),
                failure.symptom,
                failure.detail.trim_end().replace('\n', "\n# "),
            );
        }
        Ok(())
    }
}
