//! Files with passphrases, words and patterns, as editors and people save them.

use std::fs;

use crate::support::{Bench, set_mode, text};

/// One text in UTF-8, as Notepad and PowerShell save it, and with no end to its last line.
fn as_saved(text: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    vec![text.into(), windows.into_bytes(), utf16]
}

fn with_file(b: &Bench, bytes: &[u8], line: &[&str]) -> (Option<i32>, String) {
    b.write("secret", bytes);
    set_mode(b.path("secret"), 0o600);
    let done = b.run(&[&["--passphrase-file", "secret"], line].concat());
    (done.status.code(), text(&done))
}

#[ignore = "slow"]
#[test]
fn a_passphrase_and_the_words_open_the_zone_however_they_were_saved() {
    let b = Bench::new();
    let init = ["init", "--target", "target", "--passphrase-on-targets"];
    assert_eq!(with_file(&b, "\u{feff}cafe\u{301} au lait 42\r\n".as_bytes(), &init).0, Some(0));
    b.expect(0, &["backup", "src"]);
    let words: Vec<String> = b.words().split(' ').map(str::to_owned).collect();
    let rows = words.chunks(6).map(|row| row.join("、")).collect::<Vec<_>>().join("\n");
    let list = (1..).zip(&words).map(|(n, word)| format!("{n}. {word}")).collect::<Vec<_>>().join("\n");
    let recover = ["--home", "new", "recover", "--target", "target", "--list"];
    for saved in ["caf\u{e9} au lait 42", &rows, &list].into_iter().flat_map(as_saved) {
        for line in [&recover[..], &["--with-owner-key", "checkpoints"]] {
            let (code, said) = with_file(&b, &saved, line);
            assert_eq!(code, Some(0), "{saved:?}: {said}");
        }
    }
    let eighteen = rows.rsplit_once('\n').unwrap().0.as_bytes();
    for (saved, cause) in [(eighteen, "24 recovery words, but got 18"), (b"caf\xe9 au lait 42", "line 1 is not UTF-8")]
    {
        let (code, said) = with_file(&b, saved, &recover);
        assert!(code != Some(0) && said.contains(cause), "{said}");
    }
}

#[test]
fn what_nobody_sees_in_a_new_passphrase_is_named() {
    for (saved, code, cause) in [
        (&b"green meadow 42 \n"[..], 0, "ends with whitespace"),
        ("green\u{a0}meadow 42".as_bytes(), 0, "invisible"),
        (b"g\0r\0e\0e\0n\0", 1, "UTF-16"),
        ("\u{feff}\r\n".as_bytes(), 2, "empty"),
    ] {
        let ended = with_file(&Bench::new(), saved, &["init"]);
        assert!(ended.0 == Some(code) && ended.1.contains(cause), "{ended:?}");
    }
}

#[test]
fn a_file_of_patterns_leaves_out_the_same_however_it_was_saved() {
    let b = Bench::with_zone();
    for name in ["kept", "a.tmp", "Caf\u{e9}", "Cafe\u{301}"] {
        fs::write(b.path("src").join(name), name).unwrap();
    }
    for saved in as_saved("*.tmp\n# from the Mac\nCaf\u{e9}").into_iter().chain([b"*.tmp\rCaf*\r".to_vec()]) {
        b.write("patterns", &saved);
        b.expect(0, &["backup", "src", "--exclude-from", "patterns"]);
        let listed = b.expect(0, &["ls", "latest", &b.arg("src")]);
        assert!(listed.contains("kept") && !listed.contains("Caf") && !listed.contains("a.tmp"), "{saved:?}: {listed}");
    }
    b.write("patterns", b"*.tmp\nCaf\xe9");
    assert!(text(&b.run(&["backup", "src", "--exclude-from", "patterns"])).contains("line 2 is not UTF-8"));
}
