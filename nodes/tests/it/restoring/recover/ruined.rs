//! No way back gives corrupted files in silence.

use std::fs;

use serde_json::json;

use super::Owner;
use crate::support::{Terminal, daemon, letters, until};

/// Backup 2 has good letters. In backup 3, some are corrupted, beside good work.
fn after_corruption() -> Owner {
    let o = Owner::new();
    letters::write(&o.b.path("src"));
    o.b.expect(0, &["backup"]);
    letters::ruin(&o.b.path("src"), 0..30);
    o.b.write("src/later", "good work");
    o.b.expect(0, &["backup"]);
    o
}

fn wipe(o: &Owner) {
    o.lose();
    fs::remove_dir_all(o.b.path("src")).unwrap();
}

fn undo(o: &Owner) -> String {
    format!("zoneward undo {}", o.b.arg("src"))
}

#[ignore = "slow"]
#[test]
fn each_way_back_names_the_undo_and_the_row_ends_with_it() {
    let o = after_corruption();
    o.b.says(0, &["rollback", "3"], &undo(&o));
    assert!(!o.b.expect(0, &["rollback", "2"]).contains("look encrypted"));
    o.b.expect(0, &["user", "add", "ann", "--source", "src"]);
    o.b.expect(0, &["user", "key", "ann", "--kit", "ann.html"]);
    o.b.says(0, &["user", "export", "ann", "--to", "export"], &undo(&o));
    wipe(&o);
    let listed = o.recover(0, &["--target", "one", "--list"]);
    assert!(listed.contains(&undo(&o)) && listed.contains("--checkpoint 2"), "{listed}");
    assert!(!o.recover(0, &["--target", "one", "--checkpoint", "2", "--to", "good"]).contains("look encrypted"));
    assert!(!o.recover(0, &["--only", "photos", "--to", "part"]).contains("look encrypted"));
    assert!(o.recover(0, &["--to", "out"]).contains(&undo(&o)));
    o.b.expect(0, &["undo", "src", "--to", "mended"]);
    assert_eq!(letters::readable(&o.b.path("mended")), 30);

    for way in [&["--in-place", "--yes"][..], &["--rest"]] {
        let said = o.recover(0, way);
        assert!(
            said.contains("was restored with files")
                && said.contains(&undo(&o))
                && !said.contains("working normally again"),
            "{said}"
        );
        assert_eq!(letters::readable(&o.b.path("src")), 70);
    }
    let status = o.b.expect(0, &["status", "--all"]);
    assert_eq!(status.matches("look encrypted or damaged").count(), 1, "{status}");
    o.b.expect(0, &["undo", "src", "--apply"]);
    o.b.says(0, &["recover", "--rest"], "nothing is left");

    o.b.expect(0, &["backup"]);
    letters::ruin(&o.b.path("src"), 50..80);
    o.b.expect(0, &["backup"]);
    o.b.says_all(0, &["recover", "--rest"], &["nothing is left", &undo(&o)]);
}

#[ignore = "slow"]
#[test]
fn a_person_is_asked_also_after_an_unsigned_answer() {
    let o = after_corruption();
    let tagged = o.b.command(&["tag", "3", "--add", "that-was-me"]).env_remove("ZONEWARD_PASSPHRASE").output();
    assert!(tagged.unwrap().status.success());
    o.b.expect(0, &["backup"]);
    for (answer, readable) in [("n", 70), ("y", 100)] {
        wipe(&o);
        let mut recover = o.b.command(&["recover", "--target", "one", "--in-place", "--api", "off"]);
        recover.env_remove("ZONEWARD_PASSPHRASE");
        let mut person = Terminal::start(recover);
        person.type_secret("24 words", &o.words);
        person.between("Restore the good versions", "[y/N]");
        person.type_line(answer);
        person.between(if answer == "y" { "working normally again" } else { "was restored with files" }, "\r");
        assert_eq!(person.exit_code(), Some(0));
        assert_eq!(letters::readable(&o.b.path("src")), readable);
        assert!(o.b.path("src/later").exists());
    }
}

#[ignore = "slow"]
#[test]
fn corruption_that_only_moments_hold_gets_a_row() {
    let o = Owner::new();
    let src = o.b.path("src");
    letters::write(&src);
    let gate = format!("test ! -e {}", o.b.arg("closed"));
    o.b.expect(0, &["source", "set", "src", "--continuous", "--before", &gate]);
    let running = daemon(&o.b);
    o.b.expect(0, &["backup"]);
    // No backup can judge the moments from now on.
    o.b.write("closed", "");
    letters::ruin(&src, 0..30);
    until("a target has the moments", || {
        let _ = fs::remove_dir_all(o.b.path("probe"));
        o.run_with(&o.words, &["--home", "probe/home", "recover", "--target", "one", "--to", "probe/out"]);
        (letters::readable(&o.below("probe/out", "src")) == 70).then_some(())
    });
    o.b.says(0, &["versions", "src/1.txt"], &undo(&o));
    drop(running);
    wipe(&o);
    assert!(o.recover(0, &["--target", "one", "--list"]).contains(&undo(&o)));
    fs::remove_file(o.b.path("closed")).unwrap();
    let said = o.recover(0, &["--target", "one", "--in-place", "--yes"]);
    assert!(
        said.contains("this recovery point of") && said.contains(&undo(&o)) && !said.contains("working normally again"),
        "{said}"
    );
    assert!(o.b.status()["not_back"].to_string().contains("#ruined"));
    o.b.expect(0, &["undo", "src", "--apply"]);
    assert_eq!(letters::readable(&src), 100);
    o.b.expect(0, &["backup"]);
    assert_eq!(o.b.status()["not_back"], json!([]));
}
