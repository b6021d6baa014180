//! Zones, devices and programs that tests start, and how they wait for them.
//!
//! All tests run side by side in one process. So each has its own folder and gets its ports from the system. None
//! changes the environment, the working directory or the signals of this process.
//!
//! A child of any test holds all open files of this process until it executes its program. Closing a file therefore
//! does not free its lock or port at once, and a program that this process wrote may still be busy.

mod bench;
mod disk;
mod files;
mod fleet;
mod garage;
mod json;
mod lan;
pub mod letters;
pub mod markers;
mod process;
mod program;
mod rest;
mod stored;
mod temporary_daemon;
mod terminal;
mod user;
mod wait;

pub use bench::{Bench, daemon, target_server};
pub use disk::Disk;
pub use files::{
    Seen, Tree, all_below, assert_same, copy_all, files_below, fill, fill_round, furnish, furnished, install,
    kept_folders, names, replace_by_link, set_mode, tree, write_file, xattrs,
};
pub use fleet::Zone;
pub use garage::{Garage, S3, free_address, has_garage};
pub use json::{is_progress, lasting, parsed};
pub use lan::Lan;
pub use process::{Running, first_line, freeze, start, stop_when, take_all_seats, take_seat, thaw};
pub use program::{
    PASSPHRASE, copy_env, ended_with, ends, exits, json_lines, last_json, program, rescue_script, text, words_in,
    write_credentials, zoneward, zoneward_at,
};
pub use rest::{http, rest};
pub use stored::{
    drop_parity, file_of_copy, flip, flip_at, largest_sector, parity_of, pointer, rot_at, sector_files, zone_of,
};
pub use terminal::Terminal;
pub use user::{ANN, admit_ann, as_ann, give};
pub use wait::{LIMIT, settled, until, until_or_tell};
pub use zoneward_support::noise;
