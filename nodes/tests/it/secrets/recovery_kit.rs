//! Nobody depends on a recovery kit that they never printed, and no backup holds a copy of one.

use std::fs;

use crate::support::{Bench, PASSPHRASE, Terminal, ended_with, target_server, words_in};

/// `init` at a terminal, up to its first question about the kit.
fn init_at_terminal(b: &Bench, more: &[&str]) -> Terminal {
    let mut init =
        b.command(&[&["init", "--target", "target", "--sector-min", "1MiB", "--retention", "none"], more].concat());
    init.env_remove("ZONEWARD_PASSPHRASE");
    let mut terminal = Terminal::start(init);
    for prompt in ["passphrase for", "enter it once more"] {
        terminal.type_secret(prompt, PASSPHRASE);
    }
    terminal
}

fn asked_number(terminal: &mut Terminal) -> usize {
    terminal.between("Word ", " of the recovery kit").parse().unwrap()
}

/// Adds a target in another building, so that only the kit can keep the rating from being the best.
fn back_up_elsewhere(b: &Bench) -> impl Sized + use<> {
    b.write("src/letter", "dear");
    let (server, url, _) = target_server(b);
    b.expect(0, &["target", "add", &url, "--credentials-file", "credentials", "--domain", "bob"]);
    b.expect(0, &["target", "set", "first", "--domain", "office"]);
    b.expect(0, &["backup", "src"]);
    server
}

fn blames_the_kit(b: &Bench) -> bool {
    let rating = b.status()["reliability"].take();
    let blames = rating["reason"].as_str().unwrap().contains("the recovery kit may exist only on");
    assert!(if blames { rating["number"] == 3 } else { rating["number"].as_u64() < Some(3) }, "{rating}");
    blames
}

#[test]
fn init_asks_for_three_words_and_then_deletes_the_file() {
    for (more, kit, stays) in
        [(&[][..], "zone/recovery-kit.html", false), (&["--kit", "paper.html"], "paper.html", true)]
    {
        let b = Bench::new();
        let mut terminal = init_at_terminal(&b, more);
        let first = asked_number(&mut terminal);
        let words = words_in(&b.path(kit));
        let words = Vec::from_iter(words.split(' '));
        terminal.type_line("xyzzy");
        terminal.between("That is not word", "again");
        for turn in 0..3 {
            let number = asked_number(&mut terminal);
            assert_eq!(number == first, turn == 0);
            assert!(b.path(kit).exists());
            terminal.type_line(&format!(" {} ", words[number - 1].to_uppercase()));
        }
        assert_eq!(terminal.exit_code(), Some(0));
        assert_eq!(b.path(kit).exists(), stays);
        assert!(!b.status()["troubles"].to_string().contains("kit-"));
        let _server = back_up_elsewhere(&b);
        assert!(!blames_the_kit(&b));
    }
}

#[test]
fn the_passphrase_opens_the_targets_only_after_an_explicit_yes() {
    for (answer, opens) in [("", false), ("y", true)] {
        let b = Bench::new();
        let mut terminal = init_at_terminal(&b, &[]);
        asked_number(&mut terminal);
        terminal.type_line("");
        terminal.between("Allow the passphrase to unlock", "[y/N]");
        terminal.type_line(answer);
        assert_eq!(terminal.exit_code(), Some(0));
        let _server = back_up_elsewhere(&b);
        assert_eq!(blames_the_kit(&b), !opens);

        fs::remove_dir_all(b.path("zone")).unwrap();
        let recovered = b.run(&["recover", "--target", "target", "--state-only"]);
        assert_eq!(recovered.status.success(), opens, "{}", crate::support::text(&recovered));
    }
}

#[test]
fn the_rating_waits_until_the_kit_is_confirmed_or_has_left_the_device() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB", "--kit", "stick.html"]);
    let _server = back_up_elsewhere(&b);
    assert!(blames_the_kit(&b));
    fs::remove_file(b.path("stick.html")).unwrap();
    assert!(!blames_the_kit(&b));

    for _ in 0..2 {
        b.expect(0, &["key", "show-recovery"]);
        assert!(blames_the_kit(&b), "new words need a new confirmation");
        let mut confirm = b.command(&["key", "show-recovery", "--same-words"]);
        ended_with(0, &confirm.env("ZONEWARD_PASSPHRASE", b.words()).output().unwrap());
        assert!(!blames_the_kit(&b));
    }
}

#[test]
fn no_copy_of_a_kit_is_backed_up_under_any_name() {
    let b = Bench::with_zone();
    let other = Bench::new();
    other.expect(0, &["--lang", "zh", "init"]);
    let kit = fs::read_to_string(b.path("zone/recovery-kit.html")).unwrap();
    b.write("src/recovery-kit.html", &kit);
    b.write("src/deep/holiday.jpg", &kit);
    b.write("src/Zoneward recovery kit · home.htm", ["\u{feff}", kit.trim_end()].concat().replace('\n', "\r\n"));
    fs::copy(other.path("zone/recovery-kit.html"), b.path("src/of-another-zone")).unwrap();
    // These have a kit's name and length, and hold other data too.
    b.write("src/toolkit.html", kit.replace("Zoneward recovery kit", "Zoneward tutorial kit"));
    b.write("src/kit.mbox", format!("From {}", &kit[..kit.len() - 5]));

    b.says(0, &["backup", "src"], "left out as Zoneward's own: 4");
    let stored = b.expect(0, &["ls", "latest"]);
    assert!(stored.contains("toolkit.html") && stored.contains("kit.mbox"), "{stored}");
    assert!(["recovery", "holiday", "of-another"].iter().all(|name| !stored.contains(name)), "{stored}");
    b.says(4, &["backup", "src/deep/holiday.jpg"], "it is a recovery kit");

    b.expect(0, &["restore", "latest", "--in-place", "--delete"]);
    assert!(b.path("src/deep/holiday.jpg").exists());
}
