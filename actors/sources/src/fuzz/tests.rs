//! The fuzz targets on their seeds and on mutants of those, each time the same. And inputs that are made to be costly.

use std::path::Path;

use zoneward_support::{bounded, mutants};

macro_rules! targets {
    ($($name:ident $mutants:literal,)*) => {$(
        #[test]
        fn $name() {
            let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(stringify!($name));
            bounded::bounded(concat!("fuzz::tests::", stringify!($name)), || mutants::run(&seeds, super::$name, $mutants));
        }
    )*};
}

targets! {
    nbd 3000,
    partition_table 3000,
    fat 300,
    wal 2000,
    binlog 2000,
    mongo_archive 5000,
    mariadb_sql 300,
    postgres_sql 1000,
}

/// A splitter that looks for the end of each of these anew would need hours.
#[test]
fn texts_that_never_close_are_split_in_one_pass() {
    bounded::bounded("fuzz::tests::texts_that_never_close_are_split_in_one_pass", || {
        for piece in ["/* ", r"\'", r#"\""#, " "] {
            let line = piece.repeat((60 << 10) / piece.len()) + "\n";
            super::mariadb_sql(format!("CREATE TABLE t (\n{}", line.repeat(4)).as_bytes());
        }
    });
}
