//! The promises that every kind of source keeps. Each is written once, in `table/rows.rs`. Each kind is a column, with
//! a real server and a script in `table/`.
//!
//! `ZONEWARD_TEST_ROWS=2,3` picks rows.

mod fixture;
mod rows;

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};

use zoneward_model::records::Source;
use zoneward_model::sources::workloads::{DatabaseFamily, Protocol, SCHEMES, Workload};
use zoneward_sectors::ids::SourceId;

use self::fixture::Fixture;
use self::rows::{ROWS, Row};
use crate::servers::{self, MARIADB, MONGODB, POSTGRES, REDIS};
use crate::support::rescue_script;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Folder,
    Bucket,
    Workload(Workload),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Column {
    kind: Kind,
    is_continuous: bool,
}

/// Why a cell is not tried, or only in part.
enum Limit {
    Whole(&'static str),
    Part(&'static str),
}

impl Column {
    /// The name of its script, and the programs of its server. A new kind needs an arm here.
    fn script(self) -> (&'static str, Option<servers::Kind>) {
        match self.kind {
            Kind::Folder => ("folder", None),
            Kind::Bucket => ("bucket", None),
            Kind::Workload(Workload::Stream) => ("stream", None),
            Kind::Workload(Workload::Docker) => ("docker", None),
            Kind::Workload(Workload::Disk) => ("disk", None),
            Kind::Workload(Workload::Vm) => ("vm", None),
            Kind::Workload(Workload::Remote(Protocol::Smb)) => ("smb", None),
            Kind::Workload(Workload::Remote(Protocol::Sftp)) => ("sftp", None),
            Kind::Workload(Workload::Remote(Protocol::Rclone)) => ("rclone", None),
            Kind::Workload(Workload::Database(DatabaseFamily::Postgres)) => ("postgres", Some(POSTGRES)),
            Kind::Workload(Workload::Database(DatabaseFamily::Mariadb)) => ("mariadb", Some(MARIADB)),
            Kind::Workload(Workload::Database(DatabaseFamily::Mongodb)) => ("mongodb", Some(MONGODB)),
            Kind::Workload(Workload::Database(DatabaseFamily::Redis)) => ("redis", Some(REDIS)),
        }
    }

    fn limit(self, row: usize) -> Option<Limit> {
        Some(match (row, self.script().0) {
            (2, "stream") => Limit::Part("a stream has no identity, so none is exchanged"),
            (3, "bucket") => Limit::Part("all devices share a bucket, so none is replaced"),
            (4, "postgres" | "mariadb") if self.is_continuous => {
                Limit::Part("a log shows lost rows, but not rewritten ones")
            }
            (4, "redis") => Limit::Part("each restart shuffles its dump, which shows only lost keys"),
            (6, "folder" | "stream" | "docker" | "disk" | "bucket" | "smb" | "sftp" | "rclone") => {
                Limit::Part("it has no drill")
            }
            (7, "bucket") => Limit::Whole("it reads nothing of a device"),
            (7, "stream" | "smb" | "sftp" | "rclone") => Limit::Part("it has no path here that a link could redirect"),
            (7, "postgres" | "mariadb" | "mongodb" | "redis" | "vm") => {
                Limit::Part("a link in the place of its socket is not tried")
            }
            (9, "stream") => Limit::Whole("it is one file, which is stored whole or not at all"),
            (9, "mongodb") => Limit::Whole("its archive has all databases, and it takes no patterns"),
            (9, "disk") => Limit::Whole("all used blocks are stored; images.sh has a disk with unreadable ones"),
            (10 | 11, script) if script != "folder" && !self.is_continuous => {
                Limit::Whole("the same code keeps its sectors and those of a folder")
            }
            (13, "stream") => Limit::Whole("it has no names inside"),
            (13, "vm") => Limit::Whole("a machine whose disks have no plain names is refused"),
            (14, _) if rescue_script().is_none() => Limit::Whole("there is no Python for the rescue script"),
            (15, script) if !["folder", "disk", "vm"].contains(&script) => Limit::Part("its mirror is refused"),
            (1 | 5 | 12..=14, _) if self.is_continuous => Limit::Part("with backups only, and no later moments"),
            _ => return None,
        })
    }

    /// Tries every cell, prints the column, and fails if a cell has.
    fn run(self, title: &str) {
        let Some(shell) = Fixture::shell(self) else { return };
        let Some(fixture) = Fixture::new(&shell, self) else { return };
        let mut printed = format!("\n{title}\n");
        let mut failed = Vec::new();
        for number in picked_rows() {
            let (promise, row) = ROWS[number - 1];
            let cell = match try_cell(&fixture, row, self.limit(number)) {
                Ok(cell) => cell,
                Err(cell) => {
                    failed.push(number);
                    cell
                }
            };
            printed += &format!("{number:>4}  {promise:<46}{cell}\n");
        }
        // `print!` would be shown only after a failure.
        std::io::stderr().write_all(printed.as_bytes()).unwrap();
        assert!(failed.is_empty(), "{title} fails in the rows {failed:?}");
    }
}

fn picked_rows() -> Vec<usize> {
    let all = 1..=ROWS.len();
    let Ok(list) = std::env::var("ZONEWARD_TEST_ROWS") else { return all.collect() };
    let number = |word: &str| match word.parse() {
        Ok(number) if all.contains(&number) => number,
        _ => panic!("ZONEWARD_TEST_ROWS: there is no row {word:?}"),
    };
    list.split(',').map(number).collect()
}

/// The text of a cell, as an error if it fails.
fn try_cell(fixture: &Fixture<'_>, row: Row, limit: Option<Limit>) -> Result<String, String> {
    if let Some(Limit::Whole(why)) = limit {
        return Ok(format!("not tried: {why}"));
    }
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        fixture.reset();
        row(fixture);
    }));
    let missed = fixture.missed.take();
    match limit {
        _ if outcome.is_err() => Err("FAILS".into()),
        Some(Limit::Part(why)) => Ok(format!("passes; {why}")),
        _ if missed.is_empty() => Ok("passes".into()),
        _ => Err(format!("FAILS: its script lacks {missed:?}, and `limit` gives no reason")),
    }
}

macro_rules! columns {
    ($($name:ident: $kind:expr, $is_continuous:literal;)*) => {
        const COLUMNS: &[Column] = &[$(Column { kind: $kind, is_continuous: $is_continuous }),*];
        $(
            #[test]
            fn $name() {
                Column { kind: $kind, is_continuous: $is_continuous }.run(stringify!($name));
            }
        )*
    };
}

const fn database(family: DatabaseFamily) -> Kind {
    Kind::Workload(Workload::Database(family))
}

columns! {
    folder: Kind::Folder, false;
    continuous_folder: Kind::Folder, true;
    stream: Kind::Workload(Workload::Stream), false;
    postgres: database(DatabaseFamily::Postgres), false;
    postgres_log: database(DatabaseFamily::Postgres), true;
    mariadb: database(DatabaseFamily::Mariadb), false;
    mariadb_log: database(DatabaseFamily::Mariadb), true;
    mongodb: database(DatabaseFamily::Mongodb), false;
    redis: database(DatabaseFamily::Redis), false;
    compose_project: Kind::Workload(Workload::Docker), false;
    disk: Kind::Workload(Workload::Disk), false;
    machine: Kind::Workload(Workload::Vm), false;
    bucket: Kind::Bucket, false;
    smb: Kind::Workload(Workload::Remote(Protocol::Smb)), false;
    sftp: Kind::Workload(Workload::Remote(Protocol::Sftp)), false;
    rclone: Kind::Workload(Workload::Remote(Protocol::Rclone)), false;
}

#[test]
fn every_kind_has_its_columns() {
    for (scheme, workload) in SCHEMES {
        let source = Source::new(SourceId([1; 16]), format!("{scheme}://main").into_bytes(), Vec::new());
        for is_continuous in [false, source.can_be_continuous()] {
            assert!(COLUMNS.contains(&Column { kind: Kind::Workload(workload), is_continuous }), "{scheme}");
        }
    }
}

#[test]
fn no_script_has_an_empty_function() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/workloads/table");
    let mut functions = 0;
    for path in crate::support::files_below(&folder) {
        let mut script = std::fs::read_to_string(&path).unwrap();
        script.retain(|c| !c.is_whitespace() && c != ';');
        functions += script.matches("(){").count();
        for empty in ["(){:}", "(){true}", "(){return}", "(){return0}"] {
            assert!(!script.contains(empty), "{} has a function {empty}", path.display());
        }
    }
    assert!(functions > 100, "the scripts have moved");
}
