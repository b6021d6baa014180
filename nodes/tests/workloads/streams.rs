//! Streams from commands and from standard input.

use std::fs;
use std::io::Write;

use crate::shell::{Shell, descendants, parent};
use crate::support::{daemon, text, until};

/// A zone whose stream runs the file `make`, and has a backup of the file `good`.
fn with_stream() -> Shell {
    let sh = Shell::new(None);
    sh.types(
        r#"head -c 3M /dev/urandom >good; head -c 9M /dev/urandom >next; echo 'cat good' >make
        zoneward source add stream://dump --command "cd $PWD; sh make | cat; true"; zoneward backup"#,
    );
    sh
}

#[track_caller]
fn has(sh: &Shell, stream: &str, file: &str) {
    sh.types(&format!("zoneward cat latest stream://{stream} | cmp - {file}"));
}

#[test]
fn the_page_works_and_the_rescue_script_reads_its_streams() {
    let sh = Shell::new(None);
    assert!(sh.follows("sources/streams.md", &[]).ends_with("hosts"));
    sh.says(0, &["restore", "latest", "--in-place"], "these are not folders");
    sh.says(2, &["restore", "latest:stream://etc", "--in-place"], "these are not folders");
    sh.types("zoneward restore latest --to out; tar -tf out/stream:/etc");
    sh.types("zoneward restore latest:stream://etc --to one --verify; cmp one/etc out/stream:/etc");
    if sh.rescue("target", "rescued") {
        sh.types("diff -r out rescued");
    }
}

#[test]
fn a_command_that_fails_makes_no_backup_and_stops_no_other_source() {
    let sh = with_stream();
    sh.types("zoneward source add src");
    for with_daemon in [false, true] {
        let _daemon = with_daemon.then(|| daemon(&sh));
        for (code, make) in [
            (8, "kill -9 $$"),
            (8, "head -c 5M next; kill -9 $$"),
            (8, "cat next; kill -9 $$"),
            (8, "cat next; exit 1"),
            (4, "true"),
        ] {
            fs::write(sh.path("make"), make).unwrap();
            fs::write(sh.path("src/file"), make).unwrap();
            sh.says(code, &["backup"], "stream://dump");
            has(&sh, "dump", "good");
            sh.types("zoneward cat latest src/file | cmp - make");
            assert!(sh.trouble("source-refused").is_some());
        }
    }
    sh.types("echo 'cat next' >make; zoneward backup; zoneward prune --apply --owner; zoneward check --read-data");
    has(&sh, "dump", "next");
}

#[test]
fn a_killed_backup_ends_its_command_and_the_next_one_begins_again() {
    let sh = with_stream();
    for len in ["0", "2M", "9M"] {
        sh.types(&format!("rm -f there; echo 'head -c {len} next; touch there; sleep 600' >make"));
        let backup = sh.begin(&["backup"]);
        until("the moment", || sh.path("there").exists().then_some(()));
        let started = descendants(backup.id());
        drop(backup);
        until("the command's end", || started.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
        has(&sh, "dump", "good");
    }
    sh.types("echo 'cat next' >make; zoneward backup; zoneward check --read-data");
    has(&sh, "dump", "next");
}

#[test]
fn standard_input_counts_only_if_it_was_read_to_its_end() {
    let sh = with_stream();
    for with_daemon in [false, true] {
        let _daemon = with_daemon.then(|| daemon(&sh));
        let is_idle = || (!with_daemon || sh.status()["running"].is_null()).then_some(());
        until("an idle zone", is_idle);
        sh.types("zoneward backup stream://piped --stdin <good; zoneward backup");
        let mut cut = sh.begin(&["backup", "stream://piped", "--stdin"]);
        cut.stdin.as_mut().unwrap().write_all(&fs::read(sh.path("next")).unwrap()).unwrap();
        let second = sh.script("zoneward backup stream://piped --stdin <next").output().unwrap();
        assert!(!second.status.success(), "{}", text(&second));
        cut.kill().unwrap();
        until("its end", || parent(cut.id()).is_none().then_some(()));
        drop(cut);
        until("an idle zone", is_idle);
        has(&sh, "piped", "good");
    }
}

#[test]
fn a_stream_that_shifts_stores_little_also_after_a_prune_and_without_an_index() {
    let sh = with_stream();
    sh.types("seq 1000000 >good; zoneward backup");
    for (n, between) in
        ["", "rm zone/index/*", "zoneward forget 1 2 3 --now --apply; zoneward prune --apply --owner --max-waste 0"]
            .iter()
            .enumerate()
    {
        sh.types(&format!("{between}\nsed -i '{n}1111~200000d' good"));
        let new = sh.json(&["backup"])["sources"][0]["new_bytes"].as_u64().unwrap();
        assert!((1..1 << 20).contains(&new), "{new} after {between:?}");
        has(&sh, "dump", "good");
    }
}

#[test]
fn settings_that_do_not_fit_are_refused_and_no_password_is_repeated() {
    let sh = Shell::new(None);
    for line in [
        "source add postgres://ann:hunter2@db/shop --from SOCKET",
        "source add postgres://main --from ann:hunter2@SOCKET",
        "source add postgres://main --from SOCKET --command true",
        "source add redis://main --from SOCKET --exclude 1",
        "source add stream://a --shared",
        "source add stream://a --drill true",
        "source add docker://--all",
        "source add src --from SOCKET",
        "backup src --stdin",
        "check --drill",
    ] {
        // If a rule fails, no server of this machine may be called.
        let line = line.replace("SOCKET", &sh.arg("none"));
        let said = sh.expect(2, &Vec::from_iter(line.split(' ')));
        assert!(said.contains("ZW-1432") && !said.contains("hunter2"), "{line}: {said}");
    }
    for words in [["check", "--drill"], ["source", "set"], ["source", "remove"]] {
        let said = sh.expect(1, &[words[0], words[1], "postgres://ann:hunter2@db/shop"]);
        assert!(said.contains("is not a source") && !said.contains("hunter2"), "{words:?}: {said}");
    }
    sh.says(8, &["source", "add", "stream://a", "--command", "cat |"], "syntax error");
    sh.expect(8, &["source", "add", "postgres://main", "--from", &sh.arg("none")]);
    assert_eq!(sh.status()["sources"], 0);
}
