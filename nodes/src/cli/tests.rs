//! The help, as people and programs read it, and the meaning of global options.

use std::collections::BTreeSet;

use clap::{CommandFactory, Parser};
use unicode_width::UnicodeWidthStr;
use zoneward_ops::i18n::Lang;

use super::help::groups::{GROUPS, Group};
use super::{Cli, CliCommand, LogLevel, SourceCommand};

/// A command with the words that call it, as `source set`.
type Named = (Vec<String>, clap::Command);

/// Every command, with the global options too.
fn commands() -> Vec<Named> {
    fn walk(c: &clap::Command, words: &[String], all: &mut Vec<Named>) {
        all.push((words.to_vec(), c.clone()));
        for s in c.get_subcommands() {
            walk(s, &[words, &[s.get_name().to_owned()]].concat(), all);
        }
    }
    let (mut tree, mut all) = (Cli::command(), Vec::new());
    tree.build();
    walk(&tree, &[], &mut all);
    assert!(all.len() > 20);
    all
}

/// The help on a terminal of 80 columns, unless it is clap's.
fn shown(words: &[String], flag: &str, lang: Lang) -> Option<String> {
    let line = ["zoneward"].into_iter().chain(words.iter().map(String::as_str)).chain([flag]);
    super::help::text(&line.map(Into::into).collect::<Vec<_>>(), lang, 80)
}

/// It leaves a line for the prompt.
#[track_caller]
fn assert_fits(text: &str, screens: usize) {
    assert!(text.lines().count() < 24 * screens && text.lines().all(|line| line.width() <= 80), "{text}");
}

/// The text that clap has for `--help`.
fn help(words: &[String]) -> String {
    let line = ["zoneward"].into_iter().chain(words.iter().map(String::as_str)).chain(["--help"]);
    Cli::try_parse_from(line).unwrap_err().to_string()
}

/// Long options that a text names.
fn options(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.filter(|w| w.starts_with("--") && w.len() > 2).map(str::to_owned).collect()
}

#[test]
fn every_command_option_and_argument_has_a_help_text() {
    for (words, c) in commands() {
        assert!(c.get_about().is_some_and(|t| !t.to_string().is_empty()), "{words:?}");
        for a in c.get_arguments() {
            assert!(a.get_help().is_some_and(|t| !t.to_string().is_empty()), "{words:?}: {}", a.get_id());
        }
    }
}

/// A difference means that clap has changed the facts of an error, or only its wording.
#[test]
fn a_mistake_that_is_described_for_translation_says_what_clap_says() {
    for line in [
        "statos",
        "re",
        "status --jsno",
        "status --json=x",
        "backup -x",
        "restore",
        "restore latest --to",
        "restore latest --to x --overwrite alway",
        "restore latest --to x --to y",
        "recover --to x --in-place",
        "recover --finish --to x --only y",
        "node --quiet",
        "--apply forget",
        "backup --copies x",
        "backup --copies=",
        "backup --copies 9",
        "backup --copies 99999999999999999999999",
        "init --sector-min 3MiB",
    ] {
        let error = Cli::try_parse_from(["zoneward"].into_iter().chain(line.split(' '))).unwrap_err();
        let ours = super::help::mistakes::describe(&error).unwrap().to_string();
        assert_eq!(format!("error: {ours}\n"), error.render().to_string());
    }
}

#[ignore = "slow"]
#[test]
fn the_chinese_help_keeps_every_option_fits_the_terminal_and_has_no_english_left() {
    const ENGLISH: &str =
        "Usage: Commands: Arguments: Options: options: values: [default: [env: [alias: [aliases: the of";
    for (words, _) in commands() {
        let long = shown(&words, "--help", Lang::Zh).unwrap();
        for chinese in [&long, &shown(&words, "-h", Lang::Zh).unwrap()] {
            assert!(!chinese.split_whitespace().any(|word| ENGLISH.split(' ').any(|e| e == word)), "{chinese}");
            assert!(chinese.lines().all(|line| line.width() <= 80), "{chinese}");
        }
        assert!(words.is_empty() || options(&long) == options(&help(&words)), "{long}");
    }
}

#[test]
fn every_command_has_one_group() {
    let mut grouped: Vec<_> = GROUPS.iter().flat_map(Group::commands).collect();
    let mut all: Vec<_> = Cli::command().get_subcommands().map(|c| c.get_name().to_owned()).collect();
    grouped.sort();
    all.sort();
    assert_eq!(grouped, all, "cli/help/groups.rs must name each command once");
}

#[test]
fn the_main_help_begins_with_the_first_steps_names_every_command_and_fits_two_screens() {
    for (lang, first) in [(Lang::En, "First steps:"), (Lang::Zh, "入门：")] {
        for (flag, screens) in [("--help", 2), ("-h", 1)] {
            let text = shown(&[], flag, lang).unwrap();
            assert_fits(&text, screens);
            assert_eq!(text.lines().nth(4), Some(first), "{text}");
            let words: BTreeSet<_> = text.split(|c: char| !c.is_ascii_lowercase()).collect();
            assert!(Cli::command().get_subcommands().all(|c| words.contains(c.get_name())), "{text}");
        }
    }
}

#[ignore = "slow"]
#[test]
fn the_short_help_of_each_command_fits_one_screen_and_names_all_that_it_takes() {
    for (words, c) in commands().into_iter().skip(1) {
        for lang in [Lang::En, Lang::Zh] {
            let text = shown(&words, "-h", lang).unwrap();
            assert_fits(&text, 1);
            let own = c.get_arguments().filter(|a| !a.is_global_set()).filter_map(clap::Arg::get_long);
            assert!(own.map(|long| format!("--{long}")).all(|long| options(&text).contains(&long)), "{text}");
            assert!(c.get_subcommands().all(|inner| text.contains(inner.get_name())), "{text}");
            assert!(text.contains(&format!("zoneward {}", words.join(" "))), "{text}");
        }
    }
}

#[test]
fn every_listed_value_is_taken_in_any_letter_case() {
    let mut tried = 0;
    for (words, c) in commands() {
        for a in c.get_arguments().filter(|a| a.get_action().takes_values()) {
            for value in a.get_possible_values() {
                let mut alone = clap::Arg::new("it").ignore_case(a.is_ignore_case_set());
                alone = alone.value_parser(a.get_value_parser().clone());
                let line = ["zoneward".to_owned(), value.get_name().to_uppercase()];
                assert!(clap::Command::new("zoneward").arg(alone).try_get_matches_from(line).is_ok(), "{words:?} {a}");
                tried += 1;
            }
        }
    }
    assert!(tried > 50);
}

#[test]
fn words_of_the_program_are_taken_in_any_letter_case_and_names_stay_as_typed() {
    let read =
        |line: &str| format!("{:?}", Cli::try_parse_from(["zoneward"].into_iter().chain(line.split(' '))).unwrap());
    for line in [
        "source add POSTGRES://main --snapshot BTRFS --expect-every NEVER --continuous=YES --lang ZH",
        "source add laptop:SMB://ann --from SMB://ann/files",
        "source add VM://web --from QEMU:///SESSION",
        "restore 1:DOCKER://app --into VM://new --overwrite IF-NEWER",
        "recover --checkpoint LATEST --zone AB12",
        "recover --rest MYSQL://main",
        "forget 7..LATEST AB12",
        "schedule limit --clear --log WARN",
        "target test usb --size 5MIB/S",
        "token create --label x --scope STATUS:READ",
        "user add ann --quota ANY",
        "target token add --data d --account ann --role WRITER",
        "dfs unmap DFS://photos",
    ] {
        assert_eq!(read(line), read(&line.to_lowercase()));
    }
    let typed = Cli::try_parse_from(["zoneward", "source", "add", "SMB://Ann", "--exclude", "*.JPG"]).unwrap();
    let CliCommand::Source(SourceCommand::Add { path, settings, .. }) = typed.command else {
        panic!("another command")
    };
    assert_eq!((path, settings.rules.exclude), (Some("smb://Ann".into()), vec!["*.JPG".to_owned()]));
}

#[test]
fn global_options_stand_under_their_own_heading_after_the_others() {
    for (words, c) in commands().into_iter().skip(1) {
        let text = help(&words);
        let (own, global) = text.split_once("\nGlobal options:\n").unwrap();
        assert!(own.contains("\nOptions:\n"), "{text}");
        for a in c.get_arguments() {
            let Some(long) = a.get_long() else { continue };
            let place = if a.is_global_set() { global } else { own };
            assert!(options(place).contains(&format!("--{long}")), "{words:?}: --{long}");
            let heading = a.get_help_heading().filter(|heading| *heading != super::EXPERTS);
            assert_eq!(heading, a.is_global_set().then_some("Global options"), "{words:?}: --{long}");
        }
    }
}

/// Scripts read commands between "Commands:" and "Options:", and options after "Options:". An option of another command
/// that is named there would count as one of this command.
#[test]
fn scripts_find_every_command_and_option_in_the_help() {
    for (words, c) in commands().into_iter().skip(1) {
        let text = help(&words);
        let (before, after) = text.split_once("Options:").unwrap();
        let listed = before.split_once("Commands:").map_or("", |(_, list)| list);
        let names = listed.lines().filter_map(|l| l.strip_prefix("  ")?.split_once("  ")).map(|(name, _)| name);
        let names: Vec<&str> = names.filter(|n| n.starts_with(|c: char| c.is_ascii_lowercase())).collect();
        assert_eq!(names, c.get_subcommands().map(clap::Command::get_name).collect::<Vec<_>>(), "{text}");
        let longs = c.get_arguments().filter_map(clap::Arg::get_long).map(|l| format!("--{l}"));
        assert_eq!(options(after), longs.collect(), "{text}");
    }
}

#[test]
fn daemons_log_by_themselves_and_other_commands_when_asked() {
    let of = |line: &str| Cli::try_parse_from(line.split(' ')).unwrap().log_level();
    assert_eq!(of("zoneward up"), Some(LogLevel::Info));
    assert_eq!(of("zoneward --quiet up"), Some(LogLevel::Warn));
    assert_eq!(of("zoneward --log off up"), None);
    assert_eq!(of("zoneward target serve --data served"), Some(LogLevel::Info));
    assert_eq!((of("zoneward status"), of("zoneward status --log debug")), (None, Some(LogLevel::Debug)));
}
