//! Help and tables speak Chinese to a person at a terminal, and English to a script.

use std::fs;

use unicode_width::UnicodeWidthStr;

use super::sources::is_han;
use super::{assert_chinese, in_chinese};
use crate::support::{Bench, Terminal, text};

/// The screen after a command line in a Chinese locale.
#[track_caller]
fn shown(b: &Bench, code: i32, line: &str) -> String {
    let (ended, screen) = Terminal::run(in_chinese(b.command(&line.split(' ').collect::<Vec<_>>())));
    assert_eq!(ended, Some(code), "{line}: {screen}");
    screen
}

/// The output of a command line in a Chinese locale, through a pipe.
fn piped(b: &Bench, line: &str) -> String {
    text(&in_chinese(b.command(&line.split(' ').collect::<Vec<_>>())).output().unwrap())
}

#[test]
fn help_is_chinese_on_a_terminal_or_when_asked_for() {
    let b = Bench::new();
    for (code, line) in [(0, "--help"), (0, "restore -h"), (0, "help notify add mail"), (0, "target --help")] {
        let screen = shown(&b, code, line);
        // `error` is a value of --log.
        assert_chinese(&screen.replace("error、", ""));
        assert!(screen.contains("用法：zoneward ") && screen.contains("选项："), "{screen}");
        assert_eq!(piped(&b, line), b.expect(code, &line.split(' ').collect::<Vec<_>>()));
    }
    assert_chinese(&b.expect(0, &["restore", "--help", "--lang", "zh-CN"]).replace("error、", ""));
    // With a state directory in the environment, a lone command counts as a mistake instead of a wish for help.
    let mut lone = in_chinese(b.command(&["target"]));
    lone.env_remove("ZONEWARD_HOME");
    let (ended, screen) = Terminal::run(lone);
    assert!(ended == Some(2) && screen.contains("\n全局选项：\n"), "{screen}");
    assert!(b.expect(2, &["--lang", "zh-CN"]).contains("zoneward try --zone"));
    assert!(!shown(&b, 0, "--lang en restore --help").contains(is_han));
}

#[ignore = "slow"]
#[test]
fn tables_are_chinese_on_a_terminal_only() {
    let b = Bench::new();
    fs::write(b.path("src/照片"), "1").unwrap();
    b.init();
    b.expect(0, &["backup", "src", "--exclude", "*.tmp", "--exclude-caches"]);
    fs::write(b.path("src/照片"), "22").unwrap();
    for line in [
        "backup",
        "backup --synthetic",
        "schedule set night --window 00:00-06:00 --idle-wait 5",
        "schedule limit --window 08:00-18:00 --upload 5MiB --cpu 50",
        "target add second --name 云端",
        "target set 云端 --quota 1GiB --price 5EUR/TiB/month --paid-until 2099-01-01",
        "user add ann --source src --quota 1GiB",
        "retention set --keep-last 5 --keep-daily 7",
        "token create --label script",
        "notify add command /bin/true",
    ] {
        b.expect(0, &line.split(' ').collect::<Vec<_>>());
    }
    let has_chinese = |text: &str| text.replace("照片", "").replace("云端", "").contains(is_han);
    let lists =
        ["source", "target", "node", "schedule", "sector", "user", "token", "notify"].map(|c| format!("{c} ls"));
    let others =
        ["checkpoints", "versions src/照片", "diff 1 2", "retention show", "rollback", "target test 云端 --size 1MiB"];
    for line in lists.iter().map(String::as_str).chain(others) {
        let screen = shown(&b, 0, &format!("--quiet {line}"));
        assert!(has_chinese(&screen), "{line}: {screen}");
        assert_chinese(&screen);
        let for_script = piped(&b, &format!("--quiet --lang zh {line}"));
        assert!(!has_chinese(&for_script), "{line}: {for_script}");
    }
    assert!(shown(&b, 0, "retention show").contains("最近 5 个、每日 7 个"));
    assert!(piped(&b, "versions src").starts_with("checkpoints   changed "));

    let versions = shown(&b, 0, "versions src/照片");
    let end = |row: usize, cell: &str| versions.lines().nth(row).unwrap().split_inclusive(cell).next().unwrap().width();
    assert_eq!(end(0, "大小"), end(1, "1 B"), "{versions}");
    assert!(versions.contains("只要仍是最新版本就会保留"), "{versions}");
}
