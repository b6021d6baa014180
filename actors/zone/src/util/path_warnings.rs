//! Warnings about single paths. The state limits their length, and a long path must not push the reason out.

use zoneward_base::message::Text;
use zoneward_model::limits;
use zoneward_sectors::path_display::show_path;

/// A warning about a path. A long path loses its middle, so that the reason fits.
pub fn told(path: &[u8], why: impl Into<Text>) -> Text {
    let why = why.into();
    let path = show_path(path);
    let space = limits::WARNING_LEN_MAX.saturating_sub(why.english().len() + 8);
    if path.len() <= space {
        return t!("{path}: {why}");
    }
    let from = (path.len() - space / 2..path.len()).find(|i| path.is_char_boundary(*i)).unwrap_or(path.len());
    let end = path.get(from..).unwrap_or_default().to_owned();
    t!("{}{end}: {why}", Text::plain(path).shortened(space / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_path_loses_its_middle_and_never_the_reason() {
        assert_eq!(told(b"/a/b", "is gone"), "/a/b: is gone");
        let path = t!("/begin/{}/end", "\u{e4}b".repeat(5000));
        let text = told(path.english().as_bytes(), "cannot open it: permission denied");
        assert!(
            text.english().len() <= limits::WARNING_LEN_MAX && text.english().len() > limits::WARNING_LEN_MAX - 40,
            "{}",
            text.english().len()
        );
        assert!(text.english().starts_with("/begin/") && text.english().contains('…'), "{text}");
        assert!(text.english().ends_with("/end: cannot open it: permission denied"), "{text}");
        // A reason that leaves no space is itself cut.
        assert!(told(path.english().as_bytes(), Text::plain("x".repeat(3000))).english().ends_with('x'));
    }
}
