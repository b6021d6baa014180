//! A new zone has the newest feature level. An older zone reaches level 5 or 6 only by `zone upgrade`.

use zoneward_consensus::command::LEVEL;

use crate::retention::{level, mend, trouble};
use crate::support::{Bench, noise};

fn at_level(level: u32) -> Bench {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--feature-level", &level.to_string()]);
    b
}

#[test]
fn a_new_zone_has_the_newest_level() {
    let b = Bench::with_zone();
    assert_eq!(level(&b), LEVEL);
    assert_eq!(trouble(&b, "upgrade-ready"), None);
}

#[test]
fn init_takes_each_known_level_and_no_other() {
    for wanted in 1..=LEVEL {
        assert_eq!(level(&at_level(wanted)), wanted);
    }
    let b = Bench::new();
    for unknown in [0, LEVEL + 1] {
        b.says(2, &["init", "--feature-level", &unknown.to_string()], "--feature-level");
        assert!(!b.path("zone").exists());
    }
}

#[test]
fn a_feature_raises_an_older_zone_only_to_its_own_level() {
    let b = at_level(1);
    b.write("src/film", noise(1, 17 << 20));
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["retention", "set", "--keep-last", "2", "--prune", "off"]);
    assert_eq!(level(&b), 1);
    b.expect(0, &["retention", "set", "--prune", "auto"]);
    assert_eq!(level(&b), 3);
    b.expect(0, &["source", "set", "src", "--expect-every", "2d"]);
    assert_eq!(level(&b), 4);
}

#[test]
fn status_advises_the_upgrade_and_the_advice_works() {
    let b = at_level(4);
    b.write("src/letter", "dear");
    b.expect(0, &["backup", "src"]);
    assert!(!b.status()["concerns"].to_string().contains("upgrade"), "scripts take a concern for bad news");
    mend(&b, "upgrade-ready");
    assert_eq!(level(&b), LEVEL);
    b.restores("out", &[]);
}

#[test]
fn the_rise_to_level_5_asks_once_for_a_new_rescue_script() {
    let b = at_level(4);
    b.says(0, &["zone", "upgrade"], "replace your copies of rescue.py");
    assert!(!b.expect(0, &["zone", "upgrade"]).contains("rescue.py"));
}

#[test]
fn the_rise_to_level_6_needs_no_new_rescue_script() {
    let b = at_level(5);
    assert!(!b.expect(0, &["zone", "upgrade"]).contains("rescue.py"));
    assert_eq!(level(&b), 6);
}

#[test]
fn the_standard_rules_keep_the_level_that_init_was_given() {
    let b = Bench::new();
    b.says(0, &["init", "--feature-level", "2", "--retention", "standard"], "does not prune by itself");
    assert_eq!(level(&b), 2);
    b.says(0, &["retention", "show"], "7 daily");
}

#[test]
fn the_advice_of_init_keeps_the_level_that_it_was_given() {
    let b = Bench::new();
    let said = b.expect(0, &["init", "--feature-level", "2"]);
    let advice = said.lines().find_map(|line| line.split_once("To keep fewer: zoneward ")).unwrap().1;
    b.expect(0, &Vec::from_iter(advice.split(' ')));
    assert_eq!(level(&b), 2);
}

#[test]
fn the_rise_reaches_the_target_without_a_backup() {
    let b = at_level(4);
    b.write("src/letter", "dear");
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["zone", "upgrade"]);
    b.write("words", b.words());
    std::fs::remove_dir_all(b.path("zone")).unwrap();
    b.expect(0, &["--passphrase-file", "words", "recover", "--target", "target", "--to", "out"]);
    assert_eq!(level(&b), LEVEL);
}

#[test]
fn a_continuous_source_raises_an_older_zone_to_level_4_and_no_further() {
    let b = at_level(3);
    b.write("src/letter", "dear");
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    assert_eq!(level(&b), 4);
}
