//! The commands that levels and troubles advise are commands that the program takes.

use clap::{CommandFactory, Parser};
use zoneward_consensus::levels::{LevelCause, NextStep};
use zoneward_ops::troubles::fixtures::{causes, kinds};
use zoneward_ops::troubles::{Subject, Trouble, TroubleKind, sentences};
use zoneward_ops::words::{Lang, next};

use super::Cli;

/// A number for each kind of cause: a new kind does not compile until it has one, and fails until it is in the list.
fn number(c: &LevelCause) -> usize {
    match c {
        LevelCause::AllSurvives => 0,
        LevelCause::NoSources => 1,
        LevelCause::NoTargets => 2,
        LevelCause::NeverStored { .. } => 3,
        LevelCause::StoredInPart { .. } => 4,
        LevelCause::Stale { .. } => 5,
        LevelCause::OneDisk { .. } => 6,
        LevelCause::OneDevice { .. } => 7,
        LevelCause::OneSite { .. } => 8,
        LevelCause::Unread { .. } => 9,
        LevelCause::Lost { .. } => 10,
        LevelCause::AllLost => 11,
        LevelCause::CopiesMissing { .. } => 12,
        LevelCause::CopiesDamaged { .. } => 13,
        LevelCause::OlderDamaged { .. } => 14,
        LevelCause::OriginalGone { .. } => 15,
        LevelCause::Refused { .. } => 16,
        LevelCause::WrongTarget { .. } => 17,
        LevelCause::AllWorks => 18,
        LevelCause::OneNode => 19,
        LevelCause::FewNodes { .. } => 20,
        LevelCause::NodeDown { .. } => 21,
        LevelCause::SourceWaits { .. } => 22,
        LevelCause::Electing => 23,
        LevelCause::NoDaemon => 24,
        LevelCause::NobodyWorks { .. } => 25,
        LevelCause::NoMajority { .. } => 26,
        LevelCause::AllPaused { .. } => 27,
        LevelCause::TargetAway { .. } => 28,
        LevelCause::Unreadable { .. } => 29,
        LevelCause::NothingWorks { .. } => 30,
        LevelCause::Unaudited { .. } => 31,
        LevelCause::SameDisk { .. } => 32,
        LevelCause::DiskUnknown { .. } => 33,
        LevelCause::PlaceUnknown { .. } => 34,
        LevelCause::OneWay { .. } => 35,
        LevelCause::LoginUnprinted { .. } => 36,
        LevelCause::TargetMissing { .. } => 37,
        LevelCause::OnlyPart { .. } => 38,
        LevelCause::UpgradeNeeded { .. } => 39,
        LevelCause::KitUnconfirmed { .. } => 40,
    }
}

/// The words of a command line; quotes and backslashes as a shell reads them.
fn words(line: &str) -> Vec<String> {
    let (mut all, mut word, mut quoted) = (Vec::new(), String::new(), false);
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\'' => quoted = !quoted,
            '\\' if !quoted => word.extend(chars.next()),
            ' ' if !quoted => all.push(std::mem::take(&mut word)),
            c => word.push(c),
        }
    }
    assert!(!quoted, "{line}");
    all.push(word);
    all
}

#[test]
fn every_advice_is_a_command_that_the_program_takes() {
    let known: std::collections::BTreeSet<usize> = causes().iter().map(number).collect();
    assert_eq!(known, (0..41).collect());
    for c in causes() {
        let commands = next::commands(&c.next());
        assert!(!commands.is_empty(), "{c:?}");
        for line in commands {
            let words = words(&line);
            let mut at = Cli::command();
            for w in words.iter().skip(1) {
                if at.get_subcommands().next().is_none() {
                    break;
                }
                let found = at.find_subcommand(w).cloned();
                at = found.unwrap_or_else(|| panic!("{line}: there is no {w} (for {c:?})"));
            }
            assert!(!at.is_hide_set(), "{line}");
            let parsed = Cli::try_parse_from(&words);
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }
}

#[test]
fn names_of_sources_and_targets_stay_one_word() {
    assert_eq!(words("zoneward backup '/a b'"), ["zoneward", "backup", "/a b"]);
    let fix = |path: &[u8]| next::commands(&NextStep::FixPaths { path: path.to_vec() }).remove(0);
    assert_eq!(words(&fix(b"/it's")), ["zoneward", "backup", "/it's"].map(str::to_owned));
    assert_eq!(fix("/照片/夏".as_bytes()), "zoneward backup /照片/夏");
    assert!(!fix(b"/a\x1b[2Jb\n").contains(['\x1b', '\n']));
}

#[test]
fn every_kind_has_both_languages_commands_that_parse_and_a_row_with_its_facts() {
    let is_chinese = |t: String| t.chars().any(|c| ('\u{4e00}'..='\u{9fff}').contains(&c));
    let page = include_str!("../../../docs/dev/troubles.md");
    for kind in
        kinds().into_iter().filter(|k| !matches!(k, TroubleKind::Level(LevelCause::AllSurvives | LevelCause::AllWorks)))
    {
        let (name, t) = (kind.name(), Trouble::new(kind, Subject::Target("usb disk".into())));
        assert_eq!([Lang::En, Lang::Zh].map(|lang| is_chinese(sentences::text(lang, &t))), [false, true], "{name}");
        for line in t.commands().iter().flat_map(|c| c.split(" && ")).filter(|c| c.starts_with("zoneward ")) {
            let parsed = Cli::try_parse_from(words(&line.replace("DATE", "2030-01-01").replace("SIZE", "2TiB")));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
        let start = format!("| `{name}` | {}", t.severity.name());
        let row = page.lines().find(|l| l.starts_with(&start)).unwrap_or_else(|| panic!("no row {start}"));
        for fact in t.kind.facts().as_object().unwrap().keys() {
            assert!(row.contains(&format!("`{fact}`")), "{name}: {fact}");
        }
    }
}
