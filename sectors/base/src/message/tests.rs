use std::io;
use std::path::PathBuf;

use serde_json::json;

use super::*;
use crate::t;

fn stored(text: &Text) -> serde_json::Value {
    in_full(|| json!(text))
}

#[test]
fn the_english_is_that_of_format() {
    let name = "a {0} b";
    let text = t!("{{{name}}} {} {:>4} {size:.1} {name}", 1, "x", size = 2.55_f32);
    assert_eq!(text.english(), format!("{{{name}}} {} {:>4} {size:.1} {name}", 1, "x", size = 2.55_f32));
    assert_eq!(format!("{:>6}|", t!("a {}", 1)), "   a 1|");
}

#[test]
fn only_marked_strings_are_messages() {
    let what = "the priority";
    assert_eq!(
        stored(&t!("{what:t} of {}", "the priority")),
        json!({"text": "{what} of {0}", "with": {"what": {"text": "the priority"}, "0": "the priority"}})
    );
}

#[test]
fn an_error_keeps_its_template_inside_other_errors() {
    #[messages]
    #[derive(Debug, thiserror::Error)]
    #[error("cannot {verb} {path}")]
    struct Failed {
        verb: &'static str,
        path: PathBuf,
    }
    let wrapped: Box<dyn std::error::Error> = io::Error::other(Failed { verb: "read", path: "/a".into() }).into();
    assert_eq!(wrapped.to_string(), "cannot read /a");
    assert_eq!(
        stored(&Text::of(wrapped)),
        json!({"text": "cannot {verb} {path}", "with": {"verb": {"text": "read"}, "path": "/a"}})
    );
}

#[test]
fn a_string_made_while_a_text_is_recorded_gets_the_english() {
    struct Upper(Text);
    impl Display for Upper {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(&self.0.to_string().to_uppercase())
        }
    }
    assert_eq!(stored(&Text::of(Upper(t!("a {}", "b")))), "A B");
}

#[test]
fn json_has_the_english_unless_a_caller_asks_for_more() {
    #[derive(serde::Serialize)]
    struct Record(#[serde(serialize_with = "serialize_in_full")] Text);
    let text = t!("{}: {}", Text::count(1200, "file", "files"), Text::join(["a", "b"], ", ").elsewhere());
    assert_eq!(json!(text), "1,200 files: a, b");
    assert_eq!(json!(Record(text.clone())), stored(&text));
    assert_eq!(in_english(|| json!(Record(text.clone()))), "1,200 files: a, b");
    let read: Text = serde_json::from_value(stored(&text)).unwrap();
    assert_eq!(stored(&read), stored(&text));
    assert_eq!(serde_json::from_value::<Text>(json!("of 0.5.0")).unwrap(), "of 0.5.0");
}

#[test]
fn a_stored_text_that_doubles_at_each_level_is_refused() {
    let bomb = (0..40).fold(json!("x"), |inner, _| json!({"text": "{a}{a}", "with": {"a": inner}}));
    assert!(serde_json::from_value::<Text>(bomb).is_err());
}

#[test]
fn a_change_of_the_plain_parts_leaves_the_template() {
    let text = t!("/home is in {}: {}", "/home/a", Text::words("the peer has /home"));
    assert_eq!(text.map_plain(&|plain| plain.replace("/home", "~")), "/home is in ~/a: the peer has ~");
}
