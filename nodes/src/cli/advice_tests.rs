//! The commands that levels and problems advise are commands that the program takes.

use clap::{CommandFactory, Parser};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{NextStep, RatingCause};
use zoneward_ops::health::issues::fixtures::{causes, kinds};
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Subject, sentences};
use zoneward_ops::i18n::{Lang, next_commands, translated};

use super::Cli;

/// A number for each kind of cause: a new kind does not compile until it has one, and fails until it is in the list.
fn number(c: &RatingCause) -> usize {
    match c {
        RatingCause::AllSurvives => 0,
        RatingCause::NoSources => 1,
        RatingCause::NoTargets => 2,
        RatingCause::NeverStored { .. } => 3,
        RatingCause::StoredInPart { .. } => 4,
        RatingCause::Stale { .. } => 5,
        RatingCause::OneDisk { .. } => 6,
        RatingCause::OneDevice { .. } => 7,
        RatingCause::OneSite { .. } => 8,
        RatingCause::Unread { .. } => 9,
        RatingCause::Lost { .. } => 10,
        RatingCause::AllLost => 11,
        RatingCause::CopiesMissing { .. } => 12,
        RatingCause::CopiesDamaged { .. } => 13,
        RatingCause::OlderDamaged { .. } => 14,
        RatingCause::OriginalGone { .. } => 15,
        RatingCause::Refused { .. } => 16,
        RatingCause::WrongTarget { .. } => 17,
        RatingCause::AllWorks => 18,
        RatingCause::OneNode => 19,
        RatingCause::FewNodes { .. } => 20,
        RatingCause::NodeDown { .. } => 21,
        RatingCause::SourceWaits { .. } => 22,
        RatingCause::Electing => 23,
        RatingCause::NoDaemon => 24,
        RatingCause::NobodyWorks { .. } => 25,
        RatingCause::NoMajority { .. } => 26,
        RatingCause::AllPaused { .. } => 27,
        RatingCause::TargetAway { .. } => 28,
        RatingCause::Unreadable { .. } => 29,
        RatingCause::NothingWorks { .. } => 30,
        RatingCause::Unaudited { .. } => 31,
        RatingCause::SameDisk { .. } => 32,
        RatingCause::DiskUnknown { .. } => 33,
        RatingCause::PlaceUnknown { .. } => 34,
        RatingCause::OneWay { .. } => 35,
        RatingCause::LoginUnprinted { .. } => 36,
        RatingCause::TargetMissing { .. } => 37,
        RatingCause::OnlyPart { .. } => 38,
        RatingCause::UpgradeNeeded { .. } => 39,
        RatingCause::KitUnconfirmed { .. } => 40,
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
        let commands = next_commands::commands(&c.next());
        assert!(!commands.is_empty(), "{c:?}");
        for line in commands.iter().map(Text::english) {
            let words = words(line);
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
    let fix = |path: &[u8]| next_commands::commands(&NextStep::FixPaths { path: path.to_vec() }).remove(0).to_string();
    assert_eq!(words(&fix(b"/it's")), ["zoneward", "backup", "/it's"].map(str::to_owned));
    assert_eq!(fix("/照片/夏".as_bytes()), "zoneward backup /照片/夏");
    assert!(!fix(b"/a\x1b[2Jb\n").contains(['\x1b', '\n']));
}

#[test]
fn every_kind_has_both_languages_commands_that_parse_and_a_row_with_its_facts() {
    let is_chinese = |t: String| t.chars().any(|c| ('\u{4e00}'..='\u{9fff}').contains(&c));
    let page = include_str!("../../../docs/dev/troubles.md");
    for kind in kinds()
        .into_iter()
        .filter(|k| !matches!(k, HealthIssueKind::Level(RatingCause::AllSurvives | RatingCause::AllWorks)))
    {
        let (name, t) = (kind.name(), HealthIssue::new(kind, Subject::Target("usb disk".into())));
        let shown = [Lang::En, Lang::Zh].map(|lang| translated(lang, sentences::text(&t)));
        assert_eq!(shown.map(is_chinese), [false, true], "{name}");
        let commands: Vec<_> = t.commands().iter().map(Text::to_string).collect();
        for line in commands.iter().flat_map(|c| c.split(" && ")).filter(|c| c.starts_with("zoneward ")) {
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
