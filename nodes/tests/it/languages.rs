//! People get Chinese in a Chinese locale, and programs get the same JSON in every locale.

mod catalog;
mod on_a_terminal;
mod sources;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use sources::is_han;

use crate::support::{Bench, Running, Zone, daemon, fill, json_lines, lasting, text};

fn in_chinese(mut command: Command) -> Command {
    command.env("LC_ALL", "zh_CN.UTF-8");
    command
}

/// Fails on a word that only an English sentence has.
#[track_caller]
fn assert_chinese(said: &str) {
    const ENGLISH: &str = "the a an is are was were be been has have no not cannot of with without and or it its this that in \
                           on to for from at by if ago left error warning because next file files entry entries sources done";
    // The three words that two devices compare are drawn from an English list.
    let sentences: Vec<_> = said.lines().filter_map(|line| line.split("显示：").next()).collect();
    let words = sentences
        .iter()
        .flat_map(|line| line.split(|c: char| !c.is_ascii_graphic()))
        .map(|word| word.trim_matches([':', ';', ',', '(', ')']));
    let english: Vec<_> = words.filter(|word| ENGLISH.split(' ').any(|e| e == *word)).collect();
    assert!(english.is_empty() && said.contains(is_han), "{english:?} in:\n{said}");
}

/// Runs a command line in a Chinese locale, and answers what it said.
#[track_caller]
fn chinese(b: &Bench, code: i32, line: &str) -> String {
    let args: Vec<_> = line.split_whitespace().collect();
    let done = in_chinese(b.command(&args)).output().unwrap();
    let said = text(&done);
    assert_eq!(done.status.code(), Some(code), "{line}: {said}");
    assert_chinese(&said);
    said
}

#[test]
fn the_first_screen_is_short_and_in_the_language_of_the_locale() {
    let b = Bench::new();
    let (english, chinese) = (b.expect(2, &[]), chinese(&b, 2, ""));
    assert!(english.lines().count() <= 25, "{english}");
    assert_eq!(english.lines().filter(|line| line.starts_with("  zoneward ")).count(), 12);
    assert_eq!(chinese.lines().count(), english.lines().count());
    assert!(chinese.lines().all(|line| line.is_empty() || line.contains(is_han)), "{chinese}");
}

#[test]
#[ignore = "slow"]
fn a_zone_is_made_backed_up_restored_and_recovered_in_chinese() {
    let b = Bench::new();
    let name = "照片: the disk is not there";
    fs::write(b.path("src").join(name), "x").unwrap();
    chinese(&b, 0, "init --target target --name home");
    chinese(&b, 0, "status");
    chinese(&b, 0, "backup src --dry-run --exclude *.tmp");
    assert!(chinese(&b, 0, "backup src").contains("检查点 1"));
    chinese(&b, 0, "backup --synthetic");
    chinese(&b, 0, "backup --stop");
    chinese(&b, 0, "status");
    let predicted = text(&in_chinese(b.command(&["restore", "latest", "--to", "out", "-n"])).output().unwrap());
    assert!(predicted.contains(&format!("/src/{name}：将新建")), "{predicted}");
    assert_chinese(&predicted.replace(name, ""));
    chinese(&b, 0, "restore latest --to out");
    fs::write(b.path("src/later"), "in no backup").unwrap();
    chinese(&b, 0, "restore latest --in-place --delete");

    fs::write(b.path("words"), b.words()).unwrap();
    chinese(&b, 0, "--home new --passphrase-file words recover --target target --list");
    chinese(&b, 0, "--home new --passphrase-file words recover --target target --state-only");
    chinese(&b, 0, "--home new status");
    chinese(&b, 4, "--home new backup");
    chinese(&b, 0, "--home new recover --to recovered");
    chinese(&b, 0, "--home new recover --finish");

    let _up = daemon(&b);
    chinese(&b, 0, "status");
}

#[test]
fn a_node_is_invited_and_joins_in_chinese() {
    let mut z = Zone::new();
    let mut invite = in_chinese(z.command(0, &["node", "invite", "--name", "nas"]));
    let mut invite = Running(invite.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(invite.stdout.take().unwrap()).lines().map(Result::unwrap);
    let code = lines.next().unwrap();
    let said = |z: &Zone, i, args: &[&str]| text(&in_chinese(z.command(i, args)).output().unwrap());
    assert_chinese(&said(&z, 1, &["join", &code]));
    assert_chinese(&lines.collect::<Vec<_>>().join("\n"));
    assert!(invite.wait().unwrap().success());
    assert_chinese(&said(&z, 2, &["join", &code]));
    z.start(1);
    fs::create_dir(z.path("letters")).unwrap();
    fs::write(z.path("letters/one"), "dear").unwrap();
    assert_chinese(&said(&z, 0, &["backup", z.path("letters").to_str().unwrap()]));
    assert_chinese(&said(&z, 0, &["status"]));
}

/// Command lines that fail in a zone with one checkpoint.
const MISTAKES: &[&str] = &[
    "--home nowhere status",
    "init --target elsewhere",
    "--home other init --target target",
    "--home other init --target ftp://host/x",
    "--home other init --target s3://host",
    "--home other init --target s3://host/bucket",
    "--home other init --target other/inside",
    "--home other init --target t2 --kit t2/kit.html",
    "--home other --passphrase-file missing init --target t3",
    "--home other --passphrase-file empty init --target t3",
    "--home other recover",
    "--home other recover --finish",
    "--home other recover --target src --state-only",
    "--home other recover --target target --state-only",
    "--home other recover --target target --state-only --head 1-x",
    "--home other recover --target target --state-only --key empty",
    "--home other join zwi1-abc",
    "--home other join nonsense",
    "backup missing",
    "backup zone",
    "backup --exclude x",
    "backup src --exclude !",
    "backup src --exclude a[",
    "backup src --exclude-from missing",
    "backup --tag x,y",
    "restore 99 --to out",
    "restore latest /no/such --to out",
    "restore latest --to target/out",
    "restore latest --to empty",
    "restore latest --to out --include nothing",
    "cat latest /no/such",
    "rollback --undo",
    "mount missing",
    "forget",
    "forget latest --apply",
    "undelete 1",
    "retention set --grace 1h",
    "source remove /no/such",
    "source forget-keys src",
    "source set src --node nobody",
    "target add target",
    "target add target/inside",
    "target remove nothing",
    "target add zwt1-abc",
    "dfs map x! /x",
    "schedule remove nothing",
    "schedule set night --cron 1",
    "sector cat nothing",
    "node invite",
    "node rename nobody x",
    "zone recover-quorum",
    "user lock nobody",
    "user add x!",
    "token revoke nothing",
    "notify remove nothing",
    "notify test",
    "notify add mail nobody --server 127.0.0.1",
    "notify add ping nowhere",
    "notify add command nothing",
    "up --listen nowhere",
    "--passphrase-file wrong key rotate",
];

#[ignore = "slow"]
#[test]
fn errors_are_chinese_for_people_and_the_same_in_json() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init();
    b.expect(0, &["backup", "src"]);
    fs::write(b.path("empty"), "").unwrap();
    fs::write(b.path("wrong"), "another one").unwrap();
    let compare = |line: &str| {
        let args: Vec<_> = ["--json"].into_iter().chain(line.split(' ')).collect();
        let (english, chinese) = (b.run(&args), in_chinese(b.command(&args)).output().unwrap());
        assert!(!english.status.success() && english.status == chinese.status, "{line}: {}", text(&english));
        assert_eq!(lasting(&english.stdout), lasting(&chinese.stdout), "{line}");
        assert_chinese(&String::from_utf8_lossy(&chinese.stderr));
        let error = json_lines(&english).pop().unwrap();
        assert!(text(&chinese).contains(&format!("错误 [{}]", error["code"].as_str().unwrap())), "{line}");
    };
    MISTAKES.iter().for_each(|line| compare(line));
    let missing = in_chinese(b.command(&["backup", "src", "--exclude-from", "missing"])).output().unwrap();
    assert!(text(&missing).contains("没有这个文件或目录（系统错误 2）"), "{}", text(&missing));

    fs::rename(b.path("target"), b.path("unplugged")).unwrap();
    compare("backup");
    fs::rename(b.path("unplugged"), b.path("target")).unwrap();
    b.damage_largest_sector();
    chinese(&b, 5, "restore latest --to damaged");
    fs::remove_dir_all(b.path("src")).unwrap();
    fs::create_dir(b.path("src")).unwrap();
    compare("backup");
}

#[test]
fn mistakes_in_the_command_line_are_told_in_chinese() {
    let b = Bench::new();
    let lines = [
        "statos",
        "re",
        "unlock",
        "status --jsno",
        "status --json=x",
        "backup -x",
        "restore",
        "restore latest --to",
        "restore latest --to x --overwrite sometimes",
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
    ];
    let said = lines.map(|line| chinese(&b, 2, line)).concat();
    for part in
        ["有一个相似的命令：'undo'", "有一些相似的命令", "[可用的值：", "用法：zoneward ", "9 不在范围 1..=3 之内"]
    {
        assert!(said.contains(part), "no line brings up {part}:\n{said}");
    }
    for asked in [&["--lang", "zh", "statos"][..], &["statos", "--lang=zh-CN"]] {
        assert_chinese(&b.expect(2, asked));
    }
    let english = in_chinese(b.command(&["--lang", "en", "statos"])).output().unwrap();
    assert!(!text(&english).contains(is_han));
}
