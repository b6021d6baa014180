//! The fuzz targets of the binary log, and of all that splits MariaDB's SQL.
#![allow(clippy::unwrap_used)]

use std::io::Read;

use super::log::{find, is_unsteady, start_of};
use super::rename::{Rename, tokens, unquoted};
use super::{DumpFilter, failures, quoted, users};
use crate::fuzz::file_of;
use crate::kinds::database::log_archive::mark::FileName;

/// A file of the log. An event that is found is in it, and is found again from its own position.
pub fn binlog(data: &[u8]) {
    let len = data.len() as u64;
    let (_file, path) = file_of(data, len);
    let Ok(Some(found)) = find(&path, &FileName::new("log.000001").unwrap().at(0), len, is_unsteady) else { return };
    assert!(found.offset < len);
    assert_eq!(find(&path, &found, len, is_unsteady).unwrap(), Some(found));
}

fn all(mut from: impl Read) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).ok().map(|_| bytes)
}

/// A dump, the text of a log, a client's errors, the script of the users, and a name. No splitter loses a byte, and no
/// name becomes a statement.
pub fn mariadb_sql(data: &[u8]) {
    assert_eq!(tokens(data).concat(), data);
    assert!(all(DumpFilter::new(data, ["", ""])).unwrap().len() <= data.len());
    assert!(all(failures::leaving_databases(data)).unwrap().len() >= data.len());
    let known = ["shop".to_owned(), "blog".to_owned()];
    let rename = Rename { old: "shop", new: "copy", tables: ["orders".into()].into(), with_views: true };
    all(rename.apply(data, &known.each_ref()));
    let _ = failures::flaws(data, data, &known.into());
    let _ = start_of(data);

    let text = String::from_utf8_lossy(data);
    let lines = Vec::from_iter(users::lines(&text)).join("\n");
    assert!(matches!(text.strip_prefix(&lines), Some("" | "\n")));
    let name = quoted(&text, "`");
    assert_eq!(users::lines(&format!("GRANT SELECT ON {name}.* TO {name}@`%`;\n")).count(), 1);
    assert_eq!(Vec::from_iter(tokens(name.as_bytes()).into_iter().map(unquoted)), [text]);
}
