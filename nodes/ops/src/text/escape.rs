//! Escapes terminal control characters.

use std::borrow::Cow;

use zoneward_base::message::Text;
use zoneward_sectors::path_display::steers;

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
