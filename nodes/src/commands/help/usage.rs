//! The program's answers about itself: the first screen, `help`, and mistakes in a command line.

use std::ffi::OsString;
use std::io::{stderr, stdout};

use clap::Parser;
use clap::error::{ContextKind, ErrorKind};
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::i18n::{Lang, spoken, translated};

use crate::cli::{Cli, GlobalArgs, help};
use crate::output::{put, put_failure, report_unchanged, tell};

/// Commands of other backup tools, each with a hint.
const HINTS: [(&str, &str); 6] = [
    ("list", "zoneward checkpoints"),
    ("repo-list", "zoneward checkpoints"),
    ("create", "zoneward backup"),
    ("extract", "zoneward restore"),
    ("verify", "zoneward check"),
    ("unlock", "there are no locks to remove: if another command blocks yours, the error message names it"),
];

/// Prints the commands that a household needs, for `zoneward` without arguments.
pub fn first_steps() -> i32 {
    tell(
        "Zoneward: encrypted backups of your own computers, on storage you need not trust\n\nFirst steps\n  zoneward \
         try --zone                        try it out in a separate folder\n  zoneward init --target \
         /mnt/backup         create a zone and its first target\n  zoneward backup ~/Documents                add \
         this folder as a source and back it up\n  zoneward status                            see how safe your \
         files are\n  zoneward ui                                open the console in a browser\nProtect more\n  \
         zoneward target add URL                    keep a copy on another disk or in a cloud\n  zoneward node \
         invite                       add another computer to the zone\n  zoneward join                              \
         on that computer: join the zone\n  zoneward notify add mail --help            set up alerts by \
         email\nRestore files\n  zoneward find '*thesis*'                   find a file in the backups\n  zoneward \
         restore latest --to ~/restored    restore the files\n  zoneward recover --target URL              recover \
         the zone after losing all nodes\n\nzoneward help lists all commands, and zoneward help COMMAND describes \
         one.\nzoneward explain ZW-1403 explains an error.",
    );
    exit::USAGE
}

/// `help WORDS` answers as `WORDS --help` does.
pub fn help(g: &GlobalArgs, words: &[String]) -> i32 {
    let lang = g.lang.map(|lang| format!("--lang={}", lang.tag()));
    let names = words.iter().map(String::as_str).filter(|word| !word.starts_with('-'));
    let options = ["--help"].into_iter().chain(lang.as_deref()).chain(g.json.then_some("--json"));
    let args: Vec<OsString> = ["zoneward"].into_iter().chain(names).chain(options).map(Into::into).collect();
    match Cli::try_parse_from(&args) {
        Err(e) if g.json && e.kind() == ErrorKind::DisplayHelp => {
            let text = help::text(&args, Lang::En, usize::MAX).unwrap_or_else(|| e.render().to_string());
            g.out().json(&serde_json::json!({"schema": "zoneward.help/1", "text": text}));
            exit::OK
        }
        parsed => parsed.err().map_or(exit::USAGE, |e| not_run(&e, &args)),
    }
}

/// Whether the line has only options, such as `zoneward --lang zh-CN`.
fn lacks_any_command(e: &clap::Error) -> bool {
    let parent = e.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    e.kind() == ErrorKind::MissingSubcommand && parent.is_some_and(|words| !words.contains(' '))
}

/// Handles a command line that runs no command: it asks for the help or the version, or it has a mistake.
pub fn not_run(e: &clap::Error, args: &[OsString]) -> i32 {
    if e.exit_code() == exit::OK {
        let own_help = if e.kind() == ErrorKind::DisplayHelp { help::for_reader(args, stdout()) } else { None };
        match own_help {
            Some(text) => put(&text),
            // A reader that went away needs no help.
            None => drop(e.print()),
        }
        return exit::OK;
    }
    let wants_json = args.iter().any(|a| a == "--json");
    if lacks_any_command(e) && !wants_json {
        return first_steps();
    }
    let text = e.render().to_string();
    if wants_json {
        // A program that reads JSON gets the first paragraph in it; the rest is for people.
        let what = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
        let what = what.split_whitespace().collect::<Vec<_>>().join(" ");
        let help = "zoneward COMMAND --help lists the commands and options";
        put_failure(&Failure::new(table::BAD_COMMAND_LINE, Text::plain(what)).help(help));
    }
    match text.strip_prefix("error: ") {
        Some(english) => {
            let ours = if spoken() == Lang::En { None } else { help::mistakes::describe(e) };
            let what = ours.unwrap_or_else(|| Text::plain(english.trim_end()));
            report_unchanged(&translated(spoken(), t!("error[ZW-{}] {}", table::BAD_COMMAND_LINE.number, what)));
        }
        // A command that lacks its arguments shows its help, which gets no number.
        None => report_unchanged(help::for_reader(args, stderr()).unwrap_or(text).trim_end()),
    }
    if let Some((_, hint)) = args.get(1).and_then(|w| HINTS.iter().find(|(k, _)| w == k)) {
        tell(t!("hint: {:t}", *hint));
    }
    e.exit_code()
}
