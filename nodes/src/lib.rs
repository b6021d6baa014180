//! The `zoneward` program: the command line and the daemon. This crate puts the other crates together,
//! reads the options, sets up the log, and turns results into text, JSON and exit codes.
//!
//! **It never edits the zone's state itself, and never packs or copies a sector itself.** It calls the operations of
//! `zoneward_ops`, which also has the errors, texts, problems and notices, hands work to `zoneward_actors`, and
//! serves `zoneward_http` and `zoneward_console`.
//!
//! Start at [`run`]. A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | holds |
//! | --- | --- |
//! | `version`, `arenas`, `no_core` | the program's version; limits on the allocator's arenas and on core dumps |
//! | `columns`, `output`, `summary`, `log` | printing: tables, answers and failures, a backup's summary, the log |
//! | `passphrase`, `disk_full` | asking for secrets; waiting for space when the state directory's disk is full |
//! | `daemon` | a running node, and its socket for the command line |
//! | `cli` | commands, options and help texts |
//! | `progress` | the progress line |
//! | `commands` | the code of each command |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

mod arenas;
pub mod cli;
mod columns;
mod commands;
pub mod daemon;
mod disk_full;
mod log;
mod no_core;
mod output;
mod passphrase;
mod progress;
mod summary;
pub mod version;

use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::CommandFactory;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::i18n::{self, Lang};
use zoneward_ops::text::advice;

pub fn run(args: impl IntoIterator<Item = std::ffi::OsString>) -> i32 {
    let args: Vec<_> = args.into_iter().collect();
    no_core::forbid();
    if let Some(code) = zoneward_zone::mounts::probe::as_child(&args).or_else(|| zoneward_pictures::as_child(&args)) {
        return code;
    }
    if !commands::trial::end_with_trial() {
        return zoneward_ops::errors::exit::INTERRUPTED;
    }
    let parsed = cli::Cli::read(&args);
    i18n::speak(Lang::chosen(parsed.as_ref().map_or_else(|_| Lang::among(&args), |cli| cli.global.lang)));
    if args.len() <= 1 {
        return crate::commands::help::usage::first_steps();
    }
    let cli = match parsed {
        Ok(cli) => cli,
        Err(e) => return crate::commands::help::usage::not_run(&e, &args),
    };
    let json = cli.global.json;
    let commands = || command_tree().get_subcommands().map(|c| c.get_name().to_owned()).collect();
    advice::set_reader(cli.global.home.as_deref(), commands);
    if let Some(level) = cli.log_level() {
        log::start(level, cli.global.log_format);
    }
    if matches!(cli.command, cli::CliCommand::Up(_)) {
        zoneward_zone::util::log::dropped("limit the daemon's memory", arenas::limit());
    }
    let done = reporting_damage(|| commands::run(cli));
    log::finish();
    let code = match done {
        Ok(code) => code,
        Err(failure) => {
            output::show_failure(&failure, json);
            crate::commands::help::explain::point_to(&failure);
            failure.exit
        }
    };
    zoneward_sectors::fsx::report();
    if output::is_lost() && code == 0 {
        let failure = Failure::new(table::STDOUT_UNWRITABLE, "cannot write the output")
            .help("is the disk full? The command itself took effect: see zoneward status --all");
        output::show_failure(&failure, false);
        return failure.exit;
    }
    code
}

/// Runs a command. The state's database asserts on some damaged pages: that is damage, and is reported as such.
fn reporting_damage(command: impl FnOnce() -> Result<i32, Failure>) -> Result<i32, Failure> {
    static DAMAGED: AtomicBool = AtomicBool::new(false);
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let main = std::thread::current().name() == Some("main");
            let damaged = main && info.location().is_some_and(|l| l.file().contains("/redb-"));
            if main {
                DAMAGED.store(damaged, Ordering::Relaxed);
            }
            if !damaged {
                usual(info);
            }
        }));
    });
    match std::panic::catch_unwind(std::panic::AssertUnwindSafe(command)) {
        Ok(done) => done,
        Err(_) if DAMAGED.load(Ordering::Relaxed) => {
            Err(Failure::new(table::STATE_DAMAGED, "the database in this state directory is damaged")
                .why("the pages of zone.redb are inconsistent")
                .help("the zone can be rebuilt from a target and the recovery kit: docs/recovery/disaster.md"))
        }
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// The command tree, for completions, manual pages and tests.
pub fn command_tree() -> clap::Command {
    cli::Cli::command()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
