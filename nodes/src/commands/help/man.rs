//! `man`: manual pages.

use std::path::{Path, PathBuf};

use clap::CommandFactory;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units;

use crate::cli::Cli;
use crate::output::Out;

/// Writes manual pages, from the same tree as the help.
pub fn man(out: Out, dir: Option<&Path>) -> Result<i32, Failure> {
    let place = dir.map_or_else(|| t!("standard output"), |dir| Text::plain(units::shown(dir)));
    let what = t!("the manual cannot be written to {place}");
    let fail = |e: std::io::Error| Failure::new(table::MANUAL_UNWRITABLE, what.clone()).why(Text::of(&e));
    let page = |c: clap::Command| {
        let mut text = Vec::new();
        clap_mangen::Man::new(c).render(&mut text).map(|()| text)
    };
    let tree = Cli::command();
    match dir {
        None => {
            let text = page(tree).map_err(fail)?;
            let text = String::from_utf8_lossy(&text);
            out.json(&serde_json::json!({"schema": "zoneward.man/1", "page": text}));
            out.answer(text.trim_end());
        }
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(fail)?;
            let mut written = Vec::new();
            for (name, command) in pages(tree, &["zoneward"]) {
                let path: PathBuf = dir.join(format!("{name}.1"));
                std::fs::write(&path, page(command).map_err(fail)?).map_err(fail)?;
                written.push(units::shown(&path));
            }
            out.say(t!("{} written to {place}", units::plural(written.len() as u64, "page", "pages")));
            out.json(&serde_json::json!({"schema": "zoneward.man/1", "pages": written}));
        }
    }
    Ok(0)
}

/// Every command with the name of its page.
fn pages(command: clap::Command, words: &[&str]) -> Vec<(String, clap::Command)> {
    let mut all = vec![];
    for sub in command.get_subcommands() {
        all.extend(pages(sub.clone(), &[words, &[sub.get_name()]].concat()));
    }
    // The page has its file's name, with hyphens. The command itself has spaces.
    let name = words.join("-");
    all.insert(0, (name.clone(), command.display_name(name).bin_name(words.join(" "))));
    all
}
