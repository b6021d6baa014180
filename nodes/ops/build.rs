//! Makes the constants of `errors::table` from its rows, and the catalogs of `i18n` from the `.po` files. A malformed
//! or repeated row or entry fails the build.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};

const TABLE: &str = "src/errors/table.txt";
const CATALOGS: &str = "po";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={CATALOGS}");
    println!("cargo::rerun-if-changed={TABLE}");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    for entry in std::fs::read_dir(CATALOGS)? {
        let entry = entry?;
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == "po") {
            let code = catalog(&path).map_err(|e| format!("{}: {e}", path.display()))?;
            std::fs::write(out.join(entry.file_name()).with_extension("po.rs"), code)?;
        }
    }
    Ok(std::fs::write(out.join("errors.rs"), error_table()?)?)
}

/// An expression of the type `i18n::Catalog`.
fn catalog(path: &Path) -> Result<String, Box<dyn Error>> {
    let text = std::fs::read_to_string(path)?;
    // polib skips lines that it does not understand, and lets an entry replace an earlier one.
    if let Some(at) = text.lines().position(|line| !is_po_line(line)) {
        return Err(format!("line {} is malformed", at + 1).into());
    }
    let parsed = polib::po_file::parse_from_reader(text.as_bytes())?;
    let messages = Vec::from_iter(parsed.messages().filter(|message| !message.msgid().is_empty()));
    // The header has a `msgid` too.
    if text.lines().filter(|line| line.starts_with("msgid ")).count() != messages.len() + 1 {
        return Err("an entry is repeated, or an empty line between two entries is missing".into());
    }
    let mut entries = BTreeMap::new();
    for message in messages.into_iter().filter(|message| message.is_translated() && !message.is_fuzzy()) {
        let english = message.msgid_plural().unwrap_or(message.msgid());
        let forms = match message.msgstr_plural() {
            Ok(forms) => forms.iter().map(String::as_str).collect(),
            Err(_) => Vec::from_iter(message.msgstr().ok()),
        };
        // As in gettext's own compiled catalogs.
        let english =
            message.msgctxt().map_or_else(|| english.to_owned(), |context| format!("{context}\u{4}{english}"));
        if entries.insert(english.clone(), forms).is_some() {
            return Err(format!("{english:?} has two entries").into());
        }
    }
    let rows = String::from_iter(entries.iter().map(|(english, forms)| format!("({english:?}, &{forms:?}),\n")));
    Ok(format!("&[\n{rows}]\n"))
}

/// Whether a line is empty, a comment, or one quoted string with or without a keyword.
fn is_po_line(line: &str) -> bool {
    let keyword = line.split('"').next().unwrap_or_default();
    let is_known = ["", "msgctxt ", "msgid ", "msgid_plural ", "msgstr "].contains(&keyword)
        || (0..10).any(|form| keyword == format!("msgstr[{form}] "));
    let unescaped = line[keyword.len()..].replace(r"\\", "").replace(r#"\""#, "");
    let is_string = unescaped.ends_with('"') && unescaped.matches('"').count() == 2;
    line.is_empty() || line.starts_with('#') || is_known && is_string
}

fn error_table() -> Result<String, Box<dyn Error>> {
    let text = std::fs::read_to_string(TABLE)?;
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut subject = "";
    let mut numbers = BTreeSet::new();
    let mut constants = String::new();
    let mut rows = String::new();
    while let Some(line) = lines.next() {
        let malformed = || format!("{TABLE}: the row `{line}` is malformed, incomplete or repeated");
        if let Some(name) = line.strip_prefix("== ") {
            subject = name;
            continue;
        }
        let cell = |key: &str| line.split(" | ").find_map(|cell| cell.strip_prefix(key));
        let (number, name) = cell("ZW-").and_then(|cell| cell.split_once(' ')).ok_or_else(malformed)?;
        if !numbers.insert(number) {
            return Err(malformed().into());
        }
        let exits = cell("exit ").ok_or_else(malformed)?.replace(' ', ", exit::");
        constants += &format!("pub const {name}: FailureKind = FailureKind::new({number}, &[exit::{exits}]);\n");
        if let Some(stored) = cell("stored ") {
            constants += &format!("const _: () = assert!({stored} == {number});\n");
        }
        let status = cell("http ").map(str::parse::<u16>).transpose()?;
        let explanation = explanation(subject, lines.next()).ok_or_else(malformed)?;
        rows += &format!("ErrorRow {{ kind: {name}, http_status: {status:?}, explanation: {explanation} }},\n");
    }
    Ok(format!("{constants}/// Every row, by subject.\npub static ALL: &[ErrorRow] = &[\n{rows}];\n"))
}

fn explanation(subject: &str, line: Option<&str>) -> Option<String> {
    // Without this, the first line of the next row could pass for a missing explanation.
    let line = line.filter(|line| !line.starts_with("ZW-"))?;
    let [meaning, cause, action] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
        return None;
    };
    if [subject, meaning, action].contains(&"") {
        return None;
    }
    let cause = if cause.is_empty() { None } else { Some(cause) };
    Some(format!("Explanation {{ subject: {subject:?}, meaning: {meaning:?}, cause: {cause:?}, action: {action:?} }}"))
}
