//! A seeded simulation of the real engine: backups, prunes, erasures, retention, restores, rollbacks and recoveries, on
//! several nodes and targets, over simulated days. `docs/dev/simulation.md` describes its use.
//!
//! `draw` makes a `history` from a seed. `run` performs it in a `world`, and asks the `oracle` after each step.
//! `search` does that for many seeds, and has failures shrunk.
#![cfg(feature = "faults")]

mod coverage;
mod draw;
mod history;
mod known;
mod oracle;
mod run;
mod search;
mod shrink;
mod worker;
mod world;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use clap::Parser;

use self::draw::Feature;
use self::search::{Case, Search};

/// The seeds that CI always runs.
const FIXED_SEEDS: std::ops::RangeInclusive<u64> = 1..=30;
/// Histories that have failed, or that draw something rare. A change of the generator does not change these.
const FOUND: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/found");

/// Searches for faults in seeded histories of a zone. Exits with 1 if it finds one that is not known.
#[derive(Parser)]
pub struct Options {
    /// Run these seeds, or files of histories [default: fresh seeds]
    seeds: Vec<String>,
    /// Run the fixed seeds and the histories in found/, and check that they draw each log command and each setting of a source
    #[arg(long, conflicts_with_all = ["seeds", "from", "seconds", "with"])]
    fixed: bool,
    /// First of the fresh seeds [default: from the clock]
    #[arg(long, value_name = "SEED", conflicts_with = "seeds")]
    from: Option<u64>,
    /// How long to search
    #[arg(long, default_value_t = 60, conflicts_with = "seeds")]
    seconds: u64,
    /// Switch this feature on in each seed (repeatable). A seed then needs the same option to repeat
    #[arg(long, value_name = "FEATURE")]
    with: Vec<Feature>,
    /// Also shrink and print this known fault (repeatable), or all
    #[arg(long, value_name = "NAME", value_parser = clap::builder::PossibleValuesParser::new(known::ALL.iter().map(|known| known.name).chain(["all"])))]
    show: Vec<String>,
    /// Print failures without shrinking them
    #[arg(long)]
    no_shrink: bool,
    /// Save each failing history that is printed in this folder
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print the steps of each seed
    #[arg(long)]
    print: bool,
    /// Also print the output of each command
    #[arg(long, requires = "print")]
    verbose: bool,
    /// Histories to run at once [default: one for each core]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    #[arg(long, hide = true)]
    worker: Option<PathBuf>,
}

/// Returns whether all has passed.
pub fn main(options: Options) -> Result<bool> {
    if let Some(root) = &options.worker {
        return worker::work(root).map(|()| true);
    }
    let is_fresh = options.seeds.is_empty() && !options.fixed;
    let search = Search {
        required: options.with,
        jobs: options.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get(),
        duration: if is_fresh { Duration::from_secs(options.seconds) } else { Duration::MAX },
        shown: options.show,
        shrinks: !options.no_shrink,
        prints_scripts: options.print,
        prints_outputs: options.verbose,
        out: options.out,
    };
    if is_fresh {
        let from = options.from.unwrap_or(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() * 1000);
        println!("fresh seeds from {from}");
        return Ok(search.run((from..=u64::MAX).map(Case::Seed))?.has_passed());
    }
    if !options.fixed {
        return Ok(search.run(options.seeds.iter().map(|text| Case::from(&**text)))?.has_passed());
    }
    let mut cases = Vec::from_iter(FIXED_SEEDS.map(Case::Seed));
    for file in std::fs::read_dir(FOUND)? {
        cases.push(Case::File(file?.path()));
    }
    let summary = search.run(cases.into_iter())?;
    let mut gaps = coverage::gaps(&summary.drawn.keys().cloned().collect())?;
    let gone = known::ALL.iter().filter(|known| !summary.known.contains_key(known.name));
    gaps.extend(gone.map(|known| format!("no history has the fault {}: remove it from known.rs", known.name)));
    for gap in &gaps {
        println!("FAILED: {gap}");
    }
    Ok(summary.has_passed() && gaps.is_empty())
}
