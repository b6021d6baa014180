//! The judgement of a run's folder, and its figures.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::Result;

use crate::history::{self, History, Op, Outcome, What};
use crate::invariants::{self, Violation};
use crate::run::Job;

pub struct Verdict {
    pub broken: Vec<(&'static str, Violation)>,
    /// Why the harness could not finish.
    pub error: Option<String>,
    pub tally: Tally,
    /// Each measured figure as a line of text.
    pub figures: Vec<String>,
    pub misses_goal: bool,
    /// The table of a house's years.
    pub years: Vec<Vec<String>>,
}

/// The counts of runs, by name.
#[derive(Default)]
pub struct Tally(pub BTreeMap<&'static str, u64>);

const COUNTS: [&str; 13] = [
    "seconds",
    "faults",
    "power cuts",
    "upgrades",
    "steps not run",
    "changes",
    "nights",
    "backups",
    "recoveries",
    "backups probed",
    "objects",
    "claims counted",
    "bytes verified",
];

impl Tally {
    pub fn add(&mut self, name: &'static str, count: u64) {
        *self.0.entry(name).or_default() += count;
    }

    fn of(history: &History) -> Self {
        let mut tally = Self::default();
        tally.add("seconds", history.ms(usize::MAX) / 1000);
        for event in history.events {
            tally.add("objects", matches!(event.what, What::Stored { .. }).into());
            tally.add("claims counted", matches!(event.what, What::Claimed { .. }).into());
        }
        for o in &history.operations {
            match (o.op, o.answer.outcome) {
                (Op::Step { kind, victims, .. }, Outcome::Ok) => {
                    tally.add("faults", crate::steps::kind(kind).is_ok_and(|k| k.is_fault).into());
                    tally.add("power cuts", kind.ends_with("-cut").into());
                    tally.add("upgrades", if kind.starts_with("upgrade") { victims.len() as u64 } else { 0 });
                }
                (Op::Step { .. }, Outcome::Refused) => tally.add("steps not run", 1),
                (Op::Change { .. }, Outcome::Ok) => tally.add("changes", 1),
                (Op::Backup { .. }, Outcome::Ok) => tally.add("backups", 1),
                _ => tally.add("bytes verified", o.answer.bytes),
            }
            tally.add("backups probed", (matches!(o.op, Op::Probe { .. }) && o.answer.is_ok()).into());
            tally.add("recoveries", (matches!(o.op, Op::Alone { .. }) && o.answer.is_ok()).into());
        }
        for event in history.events {
            if let What::Night(night) = &event.what {
                tally.add("nights", 1);
                // Most backups of a house are not typed.
                tally.0.insert("backups", night.backups);
            }
        }
        tally
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let counts =
            COUNTS.iter().filter_map(|name| Some(format!("{name}: {}", self.0.get(name).filter(|n| **n > 0)?)));
        f.write_str(&counts.collect::<Vec<_>>().join(", "))
    }
}

impl Verdict {
    /// Judges a run, and writes its report.
    pub fn of(dir: &Path) -> Result<Self> {
        let (job, events) = (Job::load(dir)?, history::load(dir)?);
        let history = History::new(&events);
        let error = match events.last().map(|event| &event.what) {
            Some(What::Finished { error }) => error.clone(),
            _ => Some("the run was cut short".into()),
        };
        let mut measured: BTreeMap<&String, Vec<f64>> = BTreeMap::new();
        for event in &events {
            if let What::Measured { figure, value } = &event.what {
                measured.entry(figure).or_default().push(*value);
            }
        }
        let (broken, tally) = (invariants::check(&history), Tally::of(&history));
        let years = crate::years::table(&history);
        let mut verdict = Self { broken, error, tally, figures: Vec::new(), misses_goal: false, years };
        for (figure, mut values) in measured {
            values.sort_by(f64::total_cmp);
            let [p50, p99, max] = [50, 99, 100].map(|percent| values[(values.len() * percent).div_ceil(100) - 1]);
            let mut line = match values.len() {
                1 => format!("{figure}: {max:.2}"),
                n => format!("{figure}: p50 {p50:.3}, p99 {p99:.3}, max {max:.3} of {n}"),
            };
            for (which, value) in [("median ", p50), ("", p99)] {
                let Some(goal) = job.schedule.goals.get(&format!("{which}{figure}")) else { continue };
                verdict.misses_goal |= value > *goal;
                line += &format!("; {which}goal {goal}: {}", if value > *goal { "MISSED" } else { "met" });
            }
            verdict.figures.push(line);
        }
        crate::report::write(dir, &job, &history, &verdict)?;
        Ok(verdict)
    }

    pub fn exit_code(&self) -> u8 {
        if self.broken.is_empty() { 2 * u8::from(self.error.is_some()) } else { 1 }
    }

    pub fn breaks(&self, invariant: &str) -> bool {
        self.broken.iter().any(|(name, _)| *name == invariant)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match (self.broken.first(), &self.error) {
            (Some((name, violation)), _) => write!(f, "BROKEN {name}: {}", violation.what),
            (None, Some(error)) => write!(f, "COULD NOT RUN: {error}"),
            (None, None) => write!(f, "all held ({})", self.tally),
        }
    }
}
