//! Messages for people. A [`Text`] is an English template with its arguments, and stays a value until it is shown. Only
//! then is it translated, and only then do its commands get `sudo`. Names and paths are arguments, so they are never
//! taken for words of ours.
//!
//! | to make a text of | write |
//! | --- | --- |
//! | a template with arguments | `t!("target {name} cannot be used: {}", error)`, as for `format!` |
//! | a string literal or constant | `"the target is full".into()`. In a template: `{what:t}` |
//! | an error | [`Text::of`]. Its type has `#[messages]` above `#[derive(thiserror::Error)]` |
//! | a name, or another program's words | [`Text::plain`] |
//!
//! A `String` does not convert by itself: a message that went through one can no longer be translated.

mod stored;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt::{self, Display, Write};
use std::hash::{Hash, Hasher};
use std::ops::{Add, AddAssign};
use std::sync::{Arc, OnceLock};

pub use zoneward_macros::messages;
#[doc(hidden)]
pub use zoneward_macros::template;

pub use self::stored::{in_english, in_full, serialize_in_full};

/// Makes a [`Text`](crate::message::Text) of the arguments of `format!`. The format `{name:t}` marks a string literal
/// that is a message itself.
#[macro_export]
macro_rules! t {
    ($($arguments:tt)+) => { $crate::message::template!($crate::message, $($arguments)+) };
}

/// A message. `Display`, comparisons and serde use its English.
#[derive(Clone)]
pub struct Text(Arc<Inner>);

struct Inner {
    form: Form,
    english: OnceLock<String>,
}

/// An English message, used as the key of its translation.
pub type Words = Cow<'static, str>;

#[derive(Debug)]
pub enum Form {
    /// Shown as it is in every language.
    Plain(String),
    /// `{name}` stands for the argument of that name.
    Template {
        template: Words,
        arguments: Vec<(Words, Text)>,
    },
    /// A number of things, such as `2 files`.
    Count {
        n: u64,
        one: Words,
        many: Words,
    },
    List {
        separator: Words,
        items: Vec<Text>,
    },
    /// Its commands are typed on another node, which has a state directory of its own.
    Elsewhere(Text),
}

pub enum Piece<'a> {
    Words(&'a str),
    Argument(&'a Text),
}

/// Splits a template, or its translation, at the placeholders. Other braces are ordinary characters.
pub fn pieces<'a>(template: &'a str, arguments: &'a [(Words, Text)]) -> Vec<Piece<'a>> {
    let mut all = Vec::new();
    let mut done = 0;
    for (at, _) in template.match_indices('{') {
        let Some((name, _)) = template[at + 1..].split_once('}') else { break };
        if at >= done
            && let Some((_, argument)) = arguments.iter().find(|(known, _)| known == name)
        {
            all.extend([Piece::Words(&template[done..at]), Piece::Argument(argument)]);
            done = at + name.len() + 2;
        }
    }
    all.push(Piece::Words(&template[done..]));
    all
}

impl Text {
    #[doc(hidden)]
    pub fn new(template: &'static str, arguments: &[(&'static str, &dyn Display)]) -> Self {
        if let ("{0}", [(_, only)]) = (template, arguments) {
            return Self::of(only);
        }
        let arguments = arguments.iter().map(|(name, value)| ((*name).into(), Self::of(value))).collect();
        Form::Template { template: template.into(), arguments }.into()
    }

    #[doc(hidden)]
    pub fn literal(words: &&'static str) -> Self {
        Self::from(*words)
    }

    /// A text that is never translated.
    pub fn plain(text: impl Into<String>) -> Self {
        Form::Plain(text.into()).into()
    }

    /// Words of ours that arrive as a string. They are translated if the catalog has exactly these.
    pub fn words(english: impl Into<String>) -> Self {
        Form::Template { template: english.into().into(), arguments: Vec::new() }.into()
    }

    /// What a value displays. The texts that it writes stay values, and all else is plain.
    pub fn of(value: impl Display) -> Self {
        let mut recorder = Recorder::default();
        // Like `ToString`, this relies on `Display` to fail only if the writer does.
        let _ = write!(recorder, "{value}");
        recorder.finish()
    }

    /// `1 file`, `2 files`.
    pub fn count(n: u64, one: &'static str, many: &'static str) -> Self {
        Form::Count { n, one: one.into(), many: many.into() }.into()
    }

    /// The items with a separator between them, which is translated.
    pub fn join(items: impl IntoIterator<Item = impl Display>, separator: &'static str) -> Self {
        Form::List { separator: separator.into(), items: items.into_iter().map(Self::of).collect() }.into()
    }

    /// Marks the commands in this text as typed on another node.
    pub fn elsewhere(self) -> Self {
        Form::Elsewhere(self).into()
    }

    pub fn form(&self) -> &Form {
        &self.0.form
    }

    /// The argument of this name, if the text is a template.
    pub fn argument(&self, name: &str) -> Option<&Self> {
        let Form::Template { arguments, .. } = self.form() else { return None };
        arguments.iter().find(|(known, _)| known == name).map(|(_, text)| text)
    }

    /// The finished English, for programs and logs.
    pub fn english(&self) -> &str {
        if let Form::Plain(text) = self.form() {
            return text;
        }
        self.0.english.get_or_init(|| {
            let mut english = String::new();
            self.push_english(&mut english);
            english
        })
    }

    fn push_english(&self, english: &mut String) {
        match self.form() {
            Form::Plain(text) => english.push_str(text),
            Form::Template { template, arguments } => {
                for piece in pieces(template, arguments) {
                    match piece {
                        Piece::Words(words) => english.push_str(words),
                        Piece::Argument(text) => text.push_english(english),
                    }
                }
            }
            Form::Count { n, one, many } => {
                english.extend([grouped(*n).as_str(), " ", if *n == 1 { one } else { many }])
            }
            Form::List { separator, items } => {
                for (index, item) in items.iter().enumerate() {
                    english.push_str(if index == 0 { "" } else { separator });
                    item.push_english(english);
                }
            }
            Form::Elsewhere(text) => text.push_english(english),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.english().is_empty()
    }

    /// Changes all that came as a string, such as paths, and no template.
    pub fn map_plain(&self, change: &dyn Fn(&str) -> String) -> Self {
        match self.form() {
            Form::Plain(text) => Self::plain(change(text)),
            Form::Template { template: Cow::Owned(words), arguments } if arguments.is_empty() => {
                Self::words(change(words))
            }
            Form::Template { template, arguments } => {
                let arguments = arguments.iter().map(|(name, text)| (name.clone(), text.map_plain(change))).collect();
                Form::Template { template: template.clone(), arguments }.into()
            }
            Form::Count { .. } => self.clone(),
            Form::List { separator, items } => {
                let items = items.iter().map(|item| item.map_plain(change)).collect();
                Form::List { separator: separator.clone(), items }.into()
            }
            Form::Elsewhere(text) => text.map_plain(change).elsewhere(),
        }
    }

    /// A text whose English is longer than `max` bytes becomes the beginning of that English, and `…`.
    pub fn shortened(self, max: usize) -> Self {
        let english = self.english();
        if english.len() <= max {
            self
        } else {
            Self::plain([&english[..english.floor_char_boundary(max)], "…"].concat())
        }
    }
}

/// A number in groups of three digits: `58,123`.
pub fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::new();
    for (i, c) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(c);
    }
    out
}

// `Display` is the only way in which an error passes on its message, also from inside a `Box` or an `io::Error`. So a
// text that is displayed first offers itself here, and writes nothing. A `Recorder` takes the offer. Any other writer
// leaves it, and gets the English.
thread_local!(static OFFERED: Cell<Option<Text>> = const { Cell::new(None) });

impl Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.width().is_none() && f.precision().is_none() {
            OFFERED.set(Some(self.clone()));
            let written = f.write_str("");
            if OFFERED.take().is_none() {
                return written;
            }
        }
        f.pad(self.english())
    }
}

#[derive(Default)]
struct Recorder {
    items: Vec<Text>,
    plain: String,
}

impl Recorder {
    fn end_plain(&mut self) {
        if !self.plain.is_empty() {
            self.items.push(Text::plain(std::mem::take(&mut self.plain)));
        }
    }

    fn finish(mut self) -> Text {
        if self.items.is_empty() {
            return Text::plain(self.plain);
        }
        self.end_plain();
        if self.items.len() == 1 {
            self.items.remove(0)
        } else {
            Form::List { separator: "".into(), items: self.items }.into()
        }
    }
}

impl Write for Recorder {
    fn write_str(&mut self, plain: &str) -> fmt::Result {
        if let Some(text) = OFFERED.take() {
            self.end_plain();
            self.items.push(text);
        }
        self.plain.write_str(plain)
    }
}

impl From<Form> for Text {
    fn from(form: Form) -> Self {
        Self(Arc::new(Inner { form, english: OnceLock::new() }))
    }
}

impl From<&'static str> for Text {
    fn from(words: &'static str) -> Self {
        Self::new(words, &[])
    }
}

impl From<&Self> for Text {
    fn from(text: &Self) -> Self {
        text.clone()
    }
}

impl Default for Text {
    fn default() -> Self {
        Self::plain("")
    }
}

impl<T: Into<Self>> Add<T> for Text {
    type Output = Self;

    fn add(mut self, more: T) -> Self {
        self += more;
        self
    }
}

impl<T: Into<Self>> AddAssign<T> for Text {
    fn add_assign(&mut self, more: T) {
        let mut items = match self.form() {
            Form::List { separator, items } if separator.is_empty() => items.clone(),
            _ => vec![self.clone()],
        };
        items.push(more.into());
        *self = Form::List { separator: "".into(), items }.into();
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.english(), f)
    }
}

impl std::error::Error for Text {}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.english() == other.english()
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, english: &&str) -> bool {
        self.english() == *english
    }
}

impl Eq for Text {}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        self.english().cmp(other.english())
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.english().hash(state);
    }
}
