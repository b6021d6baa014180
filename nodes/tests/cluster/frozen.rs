//! State directories that each release has left, stopped or killed, must open with nothing lost. `frozen/make.sh` makes
//! the archives in `sectors/tests/golden/frozen`, and `frozen/check.sh` has the steps.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::support::{Bench, exits, names, program, take_seat};

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sectors/tests/golden/frozen");
const CHECK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/frozen/check.sh");
/// The retention policy that was set just before the kill, as the state's JSON has it.
const LAST_SETTING: &[u8] = b"\"last\":7654";

fn archive(release: &str, name: &str) -> PathBuf {
    Path::new(ARCHIVES).join(release).join(format!("{name}.tar.xz"))
}

fn check(release: &str, name: &str, state: &str, modes: &[&str]) {
    let probe = "[ $(id -u) = 0 ] || user=-r; unshare $user --mount --net --uts --pid --fork --mount-proc ip link";
    if !Command::new("sh").args(["-c", probe]).output().unwrap().status.success() {
        return zoneward_support::skip("this user or machine cannot make namespaces");
    }
    take_seat();
    for mode in modes {
        let mut script = Command::new("bash");
        script.arg(CHECK).arg(program()).args([state, mode]).stdin(File::open(archive(release, name)).unwrap());
        exits(0, &mut script);
    }
}

macro_rules! releases {
    ($($module:ident in $folder:literal,)*) => {
        const RELEASES: &[&str] = &[$($folder),*];
        $(mod $module {
            #[test]
            fn one_node_stopped() {
                super::check($folder, "one-node", "stopped", &["commands", "daemons", "recover"]);
            }

            #[test]
            fn one_node_killed() {
                super::check($folder, "one-node", "killed", &["commands", "daemons", "recover"]);
            }

            #[test]
            fn three_nodes_stopped() {
                super::check($folder, "three-nodes", "stopped", &["daemons", "recover"]);
            }

            #[test]
            fn three_nodes_killed() {
                super::check($folder, "three-nodes", "killed", &["daemons", "recover"]);
            }
        })*
    };
}

releases! {
    v0_1_0_level_1 in "0.1.0-5366b94",
    v0_1_0_level_2 in "0.1.0-2b6f0d4",
    v0_3_0 in "0.3.0",
    v0_4_0 in "0.4.0",
    v0_5_0 in "0.5.0",
    v0_6_0 in "0.6.0",
}

#[test]
fn every_archive_is_checked() {
    let mut listed = RELEASES.to_vec();
    listed.sort_unstable();
    assert_eq!(names(Path::new(ARCHIVES)), listed);
}

/// Whether a row of a table has the setting.
fn has_setting<K: redb::Key + 'static>(db: &Database, table: TableDefinition<'_, K, &[u8]>) -> bool {
    let table = db.begin_read().unwrap().open_table(table).unwrap();
    let mut rows = table.iter().unwrap();
    rows.any(|row| row.unwrap().1.value().windows(LAST_SETTING.len()).any(|part| part == LAST_SETTING))
}

/// Otherwise the other tests would pass with a program that ignores the log.
#[test]
fn each_killed_node_has_the_last_setting_only_in_its_log() {
    for release in RELEASES {
        for name in ["one-node", "three-nodes"] {
            let b = Bench::new();
            let store = "killed/home1/zone.redb";
            exits(0, Command::new("tar").arg("-xf").arg(archive(release, name)).arg(store).current_dir(b.path("")));
            let db = Database::open(b.path(store)).unwrap();
            assert!(has_setting(&db, TableDefinition::<u64, _>::new("log")), "{release}, {name}: not in the log");
            assert!(!has_setting(&db, TableDefinition::<&str, _>::new("rows")), "{release}, {name}: applied");
        }
    }
}
