//! A new zone has the newest feature level, and one of an earlier release rises to it.

use zoneward_model::commands::LEVEL;

use crate::storage::retention::level;
use crate::support::Bench;

#[test]
fn a_new_zone_has_the_newest_level() {
    assert_eq!(level(&Bench::with_zone()), LEVEL);
}

#[test]
fn the_rise_reaches_the_target_without_a_backup() {
    for old in ["5", "6"] {
        let mut b = Bench::at_level(old);
        b.expect(0, &["init", "--target", "target"]);
        b.write("src/letter", "dear");
        b.expect(0, &["backup", "src"]);
        assert_eq!(level(&b).to_string(), old);
        b.switch = None;
        b.expect(0, &["zone", "upgrade"]);
        b.write("words", b.words());
        std::fs::remove_dir_all(b.path("zone")).unwrap();
        b.expect(0, &["--passphrase-file", "words", "recover", "--target", "target", "--to", "out"]);
        assert_eq!(level(&b), LEVEL);
    }
}
