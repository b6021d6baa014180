//! Escapes terminal control characters.

use std::borrow::Cow;

use zoneward_base::message::Text;
use zoneward_sectors::path_display::steers;
use zoneward_zone::util::paths::typed;

use super::units::show_path;

/// Text without control characters or anything that looks like another line: names in it are untrusted.
pub fn one_line(text: &str) -> String {
    escaped(text, steers).into_owned()
}

/// The same for the names in a message.
pub fn on_one_line(text: &Text) -> Text {
    text.map_plain(&one_line)
}

/// Lines for a user: they may have line ends and tabs, but no other control characters.
pub fn harmless(text: &str) -> Cow<'_, str> {
    escaped(text, |c| steers(c) && c != '\n' && c != '\t')
}

fn escaped(text: &str, is_bad: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_bad) {
        return text.into();
    }
    text.chars().map(|c| if is_bad(c) { c.escape_default().to_string() } else { c.to_string() }).collect()
}

/// A path as it is typed into a shell.
pub fn typed_path(bytes: &[u8]) -> String {
    let text = path_text(bytes);
    if text.as_bytes() == bytes {
        return typed(&text);
    }
    // A shell turns these escapes back into the bytes.
    let escaped = |b: &u8| match b {
        b' '..=b'~' if !b"'\\".contains(b) => char::from(*b).to_string(),
        _ => format!("\\{b:03o}"),
    };
    format!("$'{}'", bytes.iter().map(escaped).collect::<String>())
}

/// A path for a command, before it is quoted.
pub fn path_text(bytes: &[u8]) -> String {
    // Control characters cannot be typed and must not reach the terminal; all else is as it is.
    match std::str::from_utf8(bytes) {
        Ok(t) if show_path(bytes).replace("\\\\", "\\") == t => t.to_owned(),
        _ => show_path(bytes),
    }
}
