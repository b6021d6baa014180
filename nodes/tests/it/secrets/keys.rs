//! Passphrases, the 24 words and recovery kits: how they are asked for, changed and kept safe.

use std::fs;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::process::Stdio;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

use crate::support::{Bench, PASSPHRASE, exits, fill, set_mode, text, tree};

#[test]
fn keys_are_kept_away_from_targets() {
    let b = Bench::new();
    let home = b.path("zone");
    b.says(4, &["init", "--target", home.parent().unwrap().to_str().unwrap()], "ZW-1007");
    b.says(4, &["init", "--target", "target", "--kit", "target/kit.html"], "ZW-1112");
    assert!(!home.exists() && !b.path("target").exists(), "a refused init left something");
    b.init();
    let kit = b.path("target/kit.html");
    let all = b.expect(4, &["key", "show-recovery", "--kit", kit.to_str().unwrap()]);
    assert!(all.contains("ZW-1112") && !kit.exists(), "{all}");
    b.says(4, &["target", "add", home.to_str().unwrap()], "ZW-1007");
}

#[test]
fn a_check_looks_at_the_owners_files_at_home() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["check"]);
    let kit = b.path("zone/recovery-kit.html");
    set_mode(&kit, 0o644);
    b.says(5, &["check"], "chmod 600");
    fs::remove_file(&kit).unwrap();
    b.expect(0, &["check"]);
    fs::remove_file(b.path("zone/owner-key.json")).unwrap();
    b.says(5, &["check"], "owner-key.json");
}

/// Types at a question on a terminal; answers the exit code and what the terminal showed.
fn typed(b: &Bench, args: &[&str], keys: &[u8]) -> (Option<i32>, String) {
    typed_in_turn(b, args, &[("", keys)])
}

/// The same at several questions: each is answered once the terminal has shown a text.
fn typed_in_turn(b: &Bench, args: &[&str], answers: &[(&str, &[u8])]) -> (Option<i32>, String) {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap();
    let open = || fs::File::options().read(true).write(true).open(name.to_str().unwrap()).unwrap();
    let side = open();
    let mut child = b.command(args);
    child.env_remove("ZONEWARD_PASSPHRASE").stdin(open()).stdout(Stdio::null()).stderr(open());
    let mut child = child.spawn().unwrap();
    let mut terminal = fs::File::from(terminal);
    // Once it asks it has made the terminal silent, or is about to: keys that come before count for nothing.
    let (mut shown, mut buf) = (Vec::new(), [0u8; 1024]);
    let silent = || !tcgetattr(side.as_fd()).unwrap().local_modes.contains(LocalModes::ECHO);
    for (text, keys) in answers {
        while !String::from_utf8_lossy(&shown).contains(text) {
            let n = terminal.read(&mut buf).unwrap();
            shown.extend_from_slice(&buf[..n]);
        }
        while !silent() {
            assert!(child.try_wait().unwrap().is_none(), "it ended without a question");
            std::thread::yield_now();
        }
        terminal.write_all(keys).unwrap();
    }
    let code = child.wait().unwrap().code();
    assert!(!silent(), "the terminal no longer shows what is typed");
    while !shown.ends_with(b"\n") || shown.is_empty() {
        let n = terminal.read(&mut buf).unwrap();
        shown.extend_from_slice(&buf[..n]);
    }
    (code, String::from_utf8_lossy(&shown).into_owned())
}

#[test]
fn a_question_leaves_the_terminal_as_it_was() {
    let b = Bench::with_zone();
    let kit = b.path("kit.html");
    let args = ["key", "show-recovery", "--kit", kit.to_str().unwrap()];
    let (code, shown) = typed(&b, &args, b"half a secr\x03");
    assert_eq!(code, Some(130), "{shown}");
    assert!(!shown.contains("secr") && !kit.exists());
    let (code, shown) = typed(&b, &args, format!("wrong\x15{PASSPHRASE}\r").as_bytes());
    assert_eq!(code, Some(0), "{shown}");
    assert!(!shown.contains(PASSPHRASE) && kit.exists());
}

#[test]
fn a_slip_in_the_24_words_is_named_and_they_are_asked_for_again() {
    let b = Bench::with_zone();
    let words = b.words();
    let slip = format!("{} xyzzy\r", words.rsplit_once(' ').unwrap().0);
    let right = format!("{words}\r");
    let answers = [("", slip.as_bytes()), ("again", right.as_bytes())];
    let (code, shown) = typed_in_turn(&b, &["key", "show-recovery", "--same-words"], &answers);
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.contains("word 24 is not") && !shown.contains("xyzzy"), "{shown}");

    // Only the wrong words are typed again, each after its question.
    let all: Vec<_> = words.split(' ').collect();
    let numbered = |(i, word): (usize, &&str)| format!("{}. {word}{}", i + 1, if i == 2 || i == 9 { "q" } else { "" });
    let slips = format!("{}\r", all.iter().enumerate().map(numbered).collect::<Vec<_>>().join(" "));
    let [third, tenth] = [2, 9].map(|i| format!("{}\r", all[i]));
    let answers = [("", slips.as_bytes()), ("word 3 is not", third.as_bytes()), ("word 10 is not", tenth.as_bytes())];
    let (code, shown) = typed_in_turn(&b, &["key", "show-recovery", "--same-words"], &answers);
    assert_eq!(code, Some(0), "{shown}");
}

#[test]
fn a_kit_may_have_a_bare_name_and_a_passphrase_may_come_through_a_pipe() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB", "--kit", "kit.html"]);
    assert!(b.path("kit.html").exists());
    let mut c = b.command(&["--passphrase-file", "/dev/stdin", "key", "show-recovery", "--kit", "kit2.html"]);
    let mut child = c.env_remove("ZONEWARD_PASSPHRASE").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(format!("{PASSPHRASE}\n").as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
    assert!(b.path("kit2.html").exists());
}

#[test]
fn a_kit_is_written_over_nothing_but_a_kit_of_its_zone() {
    let b = Bench::new();
    let thesis = b.path("thesis.txt");
    fs::write(&thesis, "my thesis").unwrap();
    let over = thesis.to_str().unwrap();
    b.says(4, &["init", "--target", "target", "--kit", over], "ZW-1113");
    b.init();
    std::os::unix::fs::symlink(&thesis, b.path("link")).unwrap();
    for (path, command) in [(over, "show-recovery"), ("link", "show-recovery"), ("/dev/full", "rotate")] {
        b.says(4, &["key", command, "--kit", path], "ZW-1113");
    }
    assert_eq!(fs::read_to_string(&thesis).unwrap(), "my thesis");
    assert!(fs::symlink_metadata(b.path("link")).unwrap().is_symlink());
    b.expect(0, &["key", "show-recovery", "--kit", "kit.html"]);
    b.expect(0, &["key", "show-recovery", "--kit", "kit.html"]);
    assert!(!b.path("kit.html.new").exists() && !b.path("kit.html.old").exists());
}

#[ignore = "slow"]
#[test]
fn the_24_words_set_a_new_passphrase() {
    let b = Bench::with_zone();
    let words = b.words();
    let with_words = |args: &[&str]| {
        let mut c = b.command(args);
        c.env("ZONEWARD_PASSPHRASE", &words)
            .env("ZONEWARD_NEW_PASSPHRASE", "another one")
            .output()
            .unwrap()
            .status
            .code()
    };
    assert_eq!(with_words(&["key", "passphrase"]), Some(0));
    b.expect(12, &["key", "show-recovery"]);
    b.write("new", "another one\n");
    b.expect(0, &["--passphrase-file", "new", "key", "show-recovery"]);
    assert_ne!(PASSPHRASE, "another one");
}

#[test]
#[ignore = "slow"]
fn the_24_words_make_new_keys_with_a_new_passphrase_or_with_none() {
    let b = Bench::with_zone();
    let with_words = |args: &[&str]| exits(0, b.command(args).env("ZONEWARD_PASSPHRASE", b.words()));
    assert!(with_words(&["key", "show-recovery"]).contains("zoneward key passphrase sets a passphrase"));
    b.says(1, &["node", "confirm"], "enter the 24 recovery words");
    b.write("new", PASSPHRASE);
    assert!(!with_words(&["key", "rotate", "--new-passphrase-file", "new"]).contains("unlocked only with the 24"));
    b.expect(0, &["node", "confirm"]);
}

#[test]
fn new_words_need_a_passphrase_where_it_opens_the_targets() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB", "--passphrase-on-targets"]);
    let words = b.words();
    for command in ["show-recovery", "rotate"] {
        let o = b.command(&["key", command]).env("ZONEWARD_PASSPHRASE", &words).output().unwrap();
        assert!(o.status.code() == Some(2) && text(&o).contains("ZONEWARD_NEW_PASSPHRASE"), "{}", text(&o));
    }
    assert_eq!(b.words(), words);
}

#[ignore = "slow"]
#[test]
fn the_passphrase_changes_and_keys_rotate_without_touching_sectors() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init_and_back_up();
    let sectors = tree(&b.path("target")).into_iter().filter(|e| e.0.to_string_lossy().ends_with(".zws")).count();
    exits(0, b.command(&["key", "passphrase"]).env("ZONEWARD_NEW_PASSPHRASE", "another one"));
    b.expect(12, &["key", "rotate"]);
    exits(0, b.command(&["key", "rotate"]).env("ZONEWARD_PASSPHRASE", "another one"));
    assert_eq!(
        tree(&b.path("target")).into_iter().filter(|e| e.0.to_string_lossy().ends_with(".zws")).count(),
        sectors
    );
    b.write("src/new", b"under the new key");
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["restore", "1", "--to", "old"]);
    b.expect(0, &["restore", "latest", "--to", "new"]);
    assert_eq!(tree(&b.restored("new")), tree(&b.path("src")));
}
