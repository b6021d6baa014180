//! Sentences that the example pages must say, or must not.

use zoneward_ops::health::issues::fixtures::kinds;
use zoneward_ops::health::issues::{HealthIssue, Subject, sentences};
use zoneward_ops::i18n::{self, Lang};

use super::visit;
use crate::{examples, plain_language, to_do};

fn without_tags(html: &str) -> String {
    html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect()
}

fn text(name: &str, lang: Lang) -> String {
    let example = examples().into_iter().find(|example| example.name == name).unwrap();
    without_tags(&(example.draw)(&visit(lang)).body.into_string())
}

#[track_caller]
fn says(name: &str, all: &[&str], none: &[&str]) {
    let text = text(name, Lang::En);
    all.iter().for_each(|words| assert!(text.contains(words), "{name} lacks {words:?}: {text}"));
    none.iter().for_each(|words| assert!(!text.contains(words), "{name} has {words:?}: {text}"));
}

#[test]
fn several_commands_are_either_a_choice_or_numbered_steps() {
    for kind in kinds() {
        let trouble = HealthIssue::new(kind.clone(), Subject::Zone);
        let ways = kind.choice();
        let html = to_do::commands(&visit(Lang::En), &trouble).unwrap_or_default().into_string();
        let shown = (html.contains(">Either ") && html.contains(">Or "), html.contains("<ol"));
        assert_eq!(shown, (ways.is_some(), ways.is_none() && trouble.commands().len() > 1), "{kind:?}");
        for last_resort in ["recover-quorum", "mark-faulty", "recover --finish"] {
            assert!(ways.is_some() || !without_tags(&html).contains(last_resort), "{kind:?}");
        }
    }
    says("recovery-busy", &["Either keep the rollback", "Or undo it", "Or from usb"], &["--release --apply"]);
}

#[test]
fn no_sentence_ends_with_the_command_that_stands_below_it_or_has_two_verbs_in_a_row() {
    for trouble in kinds().into_iter().map(|kind| HealthIssue::new(kind, Subject::Target("usb".into()))) {
        let (what, advice) = plain_language::said(&trouble);
        let what = what.english();
        assert!(!trouble.commands().iter().any(|command| what.ends_with(command.english())), "{what}");
        assert!(
            !what.contains("is the kept") && !advice.is_some_and(|a| a.english().starts_with("nothing;")),
            "{what}"
        );
    }
}

#[test]
fn the_first_page_has_no_term_of_the_inner_workings_and_no_command() {
    let english = "vote voter voting head sector leader majority quorum witness daemon prune systemd udp";
    let chinese = "投票 扇区 过半 见证 守护进程 领导";
    for lang in [Lang::En, Lang::Zh] {
        let of_kind = |kind| {
            let (what, advice) = plain_language::trouble(&HealthIssue::new(kind, Subject::Target("usb".into())));
            [what, advice.unwrap_or_default()].map(|text| i18n::shown(lang, text)).join(" ")
        };
        let pages = examples().into_iter().filter(|example| example.name.starts_with("home-"));
        for text in kinds().into_iter().map(of_kind).chain(pages.map(|example| text(example.name, lang))) {
            let lower = text.to_lowercase();
            let is_term = |word: &str| {
                english.split(' ').any(|term| word.strip_suffix('s').unwrap_or(word) == term || word == term)
            };
            assert!(!lower.split(|c: char| !c.is_ascii_alphabetic()).any(is_term), "{text}");
            assert!(!chinese.split(' ').chain(["zoneward ", " --", "sudo "]).any(|term| text.contains(term)), "{text}");
        }
    }
}

#[test]
fn each_row_names_its_computer() {
    says("home-busy", &["documents on laptop", "photos on nas", "Backing up music, photos on nas"], &[]);
    says("activity-good", &["Backup of photos, music on nas"], &[]);
    says("search-good", &["Documents on laptop"], &[]);
}

#[test]
fn no_backup_is_offered_while_none_can_be_made() {
    says("safety-bad", &["problem that blocks backups", "View the target"], &["Back up now", "zoneward backup"]);
    says("home-bad", &["View the target"], &["Back up now"]);
}

#[test]
fn home_tells_the_cause_then_its_effect_then_advice_and_each_once() {
    let text = text("home-nas-bad", Lang::En);
    let told = ["Some backups cannot be restored now", "nas is off", "while target usb is unreachable", "another disk"];
    assert!(told.iter().all(|words| text.matches(words).count() == 1), "{text}");
    assert!(told.is_sorted_by_key(|words| text.find(words)), "{text}");
}

#[test]
fn nothing_is_called_set_up_while_nobody_is_warned() {
    says("setup-untold", &["No one is notified"], &["Everything is set up"]);
    // The button, and the entry that the page always has.
    assert_eq!(text("setup-untold", Lang::En).matches("Set up alerts").count(), 2);
    says("assistant-untold", &["No one is notified"], &[]);
}

#[test]
fn a_failed_command_is_not_called_an_unreadable_source() {
    says(
        "home-command-bad",
        &["command before /srv/photos failed", "View the source"],
        &["be read", "cannot read", "Restore files"],
    );
    says("source-command-bad", &["A backup command for photos failed"], &["be read"]);
}

#[test]
fn a_waiting_backup_says_for_how_long_and_when_the_next_try_is() {
    let line = "bucket has not responded for 4 minutes; retrying in 30 seconds.";
    says("activity-bad", &["A backup is waiting", line], &[]);
    assert!(text("activity-bad", Lang::Zh).contains("bucket 已有 4 分钟没有响应，30 秒后重试。"));
}

#[test]
fn home_without_a_source_or_a_target_says_so_once() {
    says("home-no-sources", &["Nothing is being backed up any more", "Choose a folder"], &["safe", "None overdue"]);
    assert_eq!(text("home-no-target", Lang::En).matches("Add a target").count(), 1);
    says("home-no-target", &["Remind me in 7 days"], &["Back up now"]);
}

#[test]
fn a_place_on_trust_is_named_at_any_level() {
    for name in ["home-busy", "home-command-bad"] {
        says(name, &["Marked as off-site by you (not verified): usb."], &[]);
    }
    says("home-good", &[], &["Marked as off-site"]);
}

#[test]
fn a_target_that_failed_its_test_is_not_called_healthy() {
    says("target-test-bad", &["usb failed its last test", "Could not write to the target"], &["ready for backups"]);
    says("target-good", &["cloud is ready for backups"], &["failed"]);
}

#[test]
fn a_store_that_lacks_a_disk_is_not_called_set_up() {
    says("setup-store-bad", &["store needs attention"], &["Everything is set up"]);
}

#[test]
fn a_recovery_of_chosen_files_does_not_say_that_all_are_back() {
    let all = ["Only the selected files were restored", "Partly restored"];
    says("recovering-part", &all, &["Your files were restored", "Ready to use"]);
}

#[test]
fn chinese_addresses_its_reader_in_one_way() {
    let pages = examples().into_iter().map(|example| (example.draw)(&visit(Lang::Zh)).body.into_string());
    let troubles = kinds().into_iter().map(|kind| sentences::text(&HealthIssue::new(kind, Subject::Zone)));
    let troubles = troubles.map(|text| i18n::shown(Lang::Zh, text));
    // Any line of the catalog may reach a page as the reason for a failure.
    let catalog = include_str!("../../../ops/po/zh.po").lines().map(str::to_owned);
    for text in pages.chain(troubles).chain(catalog) {
        assert!(!text.contains('你'), "write 您: {text}");
    }
}
