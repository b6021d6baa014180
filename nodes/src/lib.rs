//! The `zoneward` program: the command line, the daemon and the REST API. This crate puts the other crates together,
//! reads the options, sets up the log, and turns results into text, JSON and exit codes.
//!
//! **It never edits the zone's state itself, and never packs or copies a sector itself.** It proposes commands to
//! `zoneward_consensus` and hands work to `zoneward_actors`.
//!
//! Start at [`run`]. A folder uses only those below it in this table:
//!
//! | folder | holds |
//! | --- | --- |
//! | `commands` | the code of each command |
//! | [`cli`] | commands, options and help texts |
//! | `web` | the pages of the console |
//! | [`api`] | the REST API, and the questions and changes that it shares with the console |
//! | `notices` | when people are told of troubles, and by which device |
//! | `troubles` | the list of what is wrong. `words` has its sentences |
//! | [`daemon`] | a running node, and its socket for the command line |
//! | [`console_auth`] | who may use the console: codes, sign-ins, password, certificate |
//! | [`channels`] | mail, ntfy and the other ways of notices, and the record of what they were told |
//! | `errors::convert` | a number and advice for each error of the other crates |
//! | [`kit`] | the recovery kit |
//! | [`words`] | texts in English and Chinese |
//! | `advice` | printed commands, completed for their reader |
//! | `targets` | names, addresses and tests of targets |
//! | `sources` | paths and patterns as a person gives them |
//! | [`errors`] | [`Failure`], and the table of error numbers |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod activity_log;
mod advice;
pub mod api;
pub mod channels;
pub mod cli;
mod commands;
pub mod console_auth;
pub mod daemon;
mod disk_full;
pub mod errors;
mod homes;
mod interrupt;
mod keeping;
pub mod kit;
mod log;
mod machine;
mod no_core;
mod notices;
mod observations;
mod output;
mod passphrase;
mod progress;
mod qr;
mod shutdown;
mod sources;
mod summary;
mod targets;
mod terms;
mod troubles;
pub mod units;
pub mod version;
mod web;
mod window;
pub mod words;

use std::sync::atomic::{AtomicBool, Ordering};

use clap::{CommandFactory, Parser};

use crate::errors::{Failure, table};
use crate::words::Lang;

/// Runs a command line and returns the exit code.
pub fn run(args: impl IntoIterator<Item = std::ffi::OsString>) -> i32 {
    let args: Vec<_> = args.into_iter().collect();
    no_core::forbid();
    if let Some(code) = zoneward_actors::mounts::probe::as_child(&args) {
        return code;
    }
    let parsed = cli::Cli::try_parse_from(&args);
    words::speak(Lang::chosen(parsed.as_ref().map_or_else(|_| Lang::among(&args), |cli| cli.global.lang)));
    if args.len() <= 1 {
        return commands::first_steps();
    }
    let cli = match parsed {
        Ok(cli) => cli,
        Err(e) => return commands::usage_error(&e, &args),
    };
    let json = cli.global.json;
    advice::set_reader(cli.global.home.as_deref());
    if let Some(level) = cli.log_level() {
        log::start(level, cli.global.log_format);
    }
    let done = guarded(|| commands::run(cli));
    log::finish();
    let code = match done {
        Ok(code) => code,
        Err(failure) => {
            failure.show(json);
            failure.exit
        }
    };
    zoneward_sectors::fsx::report();
    if output::is_lost() && code == 0 {
        let failure = Failure::new(table::STDOUT_UNWRITABLE, "the answer cannot be written")
            .help("is the disk full? The command itself took effect: see zoneward status");
        failure.show(false);
        return failure.exit;
    }
    code
}

/// Runs a command. The state's database asserts on some damaged pages: that is damage, and is reported as such.
fn guarded(command: impl FnOnce() -> Result<i32, Failure>) -> Result<i32, Failure> {
    static DAMAGED: AtomicBool = AtomicBool::new(false);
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
    match std::panic::catch_unwind(std::panic::AssertUnwindSafe(command)) {
        Ok(done) => done,
        Err(_) if DAMAGED.load(Ordering::Relaxed) => {
            Err(Failure::new(table::STATE_DAMAGED, "the state in this home is damaged")
                .why("the pages of zone.redb contradict each other")
                .help("the zone can be rebuilt from a target and the recovery kit: docs/rescue/README.md"))
        }
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// The command tree, for completions, manual pages and tests.
pub fn command_tree() -> clap::Command {
    cli::Cli::command()
}
