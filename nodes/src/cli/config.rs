//! `config`: the zone's settings as one file.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print the zone's settings as TOML, without secrets. With the owner's key, the settings of other nodes are
    /// included
    Export,
    /// Show what applying a file would change. Exits with status 14 if there are differences. Changes nothing
    Diff(ConfigArgs),
    /// Apply the settings in a file to the zone, and allow its paths and commands on this node
    Apply {
        #[command(flatten)]
        args: ConfigArgs,
        /// Create the zone first if the state directory has none
        #[arg(long)]
        init: bool,
        /// Confirm as the owner (asks for the passphrase). Required to shorten the grace period. A shorter retention
        /// policy then takes effect immediately
        #[arg(long)]
        owner: bool,
    },
    /// Print the JSON Schema of the file, for editors
    Schema,
}

#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// Settings file, or env:VARIABLE with its contents (docs/reference/config.md)
    pub file: PathBuf,
    /// Also remove what the file does not list, and reset the settings that it omits. Checkpoints are kept
    #[arg(long)]
    pub remove: bool,
}
