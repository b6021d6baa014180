//! The steps that put data on targets and keep it there. A daemon's actors and the command line run the same steps.
//!
//! This crate never decides what the zone should hold (`consensus` does), and knows no formats (`sectors`). Every effect
//! stands between two commands, so the next run continues a run that was cut.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `copies` | making copies of sectors |
//! | `heads` | system data and heads |
//! | `journal` | the journals of continuous sources: writing, sending and reading them |
//! | `ruin` | finds the files that ransomware has ruined, and their good versions |
//! | `packing`, `retention`, `repack` | packing sources; forgetting checkpoints; freeing their room |
//! | `follow` | turns the changes of continuous sources into moments |
//! | `health` | audits, drills and `check` |
//! | `work` | the one executor of planned work |
//!
//! Start at [`work`] and [`work::checkpoint::backup`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod copies;
pub mod follow;
pub mod heads;
pub mod health;
pub mod journal;
pub mod packing;
pub mod repack;
pub mod retention;
pub mod ruin;
pub mod work;

#[cfg(test)]
mod tests {
    use std::path::Path;

    /// The sources of a module, without files of tests.
    fn sources(path: &Path) -> String {
        let mut text = std::fs::read_to_string(path.with_extension("rs")).unwrap();
        let files = std::fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap().path());
        for file in files.filter(|f| f.extension().is_some_and(|e| e == "rs") && !f.ends_with("tests.rs")) {
            text += &sources(&file.with_extension(""));
        }
        text
    }

    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        let lines = || include_str!("lib.rs").lines();
        let cells = lines().filter_map(|line| line.strip_prefix("//! | ")?.split('|').next());
        let order: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        for module in lines().filter_map(|l| l.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';')) {
            let at = order.iter().position(|m| *m == module).unwrap_or_else(|| panic!("{module} is not in the table"));
            let text = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module));
            for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
                let later = order[at + 1..].iter().find(|later| line.contains(&format!("crate::{later}")));
                assert_eq!(later, None, "{module}: {line}");
            }
        }
    }
}
