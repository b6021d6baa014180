//! The simulation's program.

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    match zoneward_simulation::main(zoneward_simulation::Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("error: {e:#}");
            ExitCode::from(2)
        }
    }
}
