//! Shows a [`Text`] in the language of its reader. JSON, the REST API and logs stay English: programs rely on them.
//!
//! To add a language, translate `nodes/ops/po/zh.po` into a file beside it, and add a line to `languages!` below.

pub mod alternatives;
pub mod next_commands;
mod ratings;
mod render;
pub mod retention_holds;
pub mod rollback;

use std::sync::OnceLock;

use zoneward_base::message::Text;

pub use self::ratings::next;

/// Each English template with its translations, sorted. `build.rs` makes it from a `.po` file.
type Catalog = &'static [(&'static str, &'static [&'static str])];

macro_rules! languages {
    ($($lang:ident: $tag:literal, $name:literal, $file:literal, $plural_form:expr;)*) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum Lang {
            #[default]
            En,
            $($lang,)*
        }

        impl Lang {
            pub const ALL: &[Self] = &[Self::En, $(Self::$lang,)*];

            /// Its tag for browsers: `zh-CN`.
            pub fn tag(self) -> &'static str {
                match self { Self::En => "en", $(Self::$lang => $tag,)* }
            }

            /// What its speakers call it.
            pub fn name(self) -> &'static str {
                match self { Self::En => "English", $(Self::$lang => $name,)* }
            }

            fn catalog(self) -> Catalog {
                match self { Self::En => &[], $(Self::$lang => include!(concat!(env!("OUT_DIR"), "/", $file, ".rs")),)* }
            }

            /// Which translation of a count is used for `n`.
            fn plural_form(self, n: u64) -> usize {
                match self { Self::En => usize::from(n != 1), $(Self::$lang => ($plural_form)(n),)* }
            }
        }
    };
}

languages! {
    // The tag, the name, the catalog, and the formula of its `Plural-Forms`.
    Zh: "zh-CN", "中文", "zh.po", |_| 0;
}

impl Lang {
    /// Its tag without a country: `zh`.
    pub fn code(self) -> &'static str {
        self.tag().split('-').next().unwrap_or_default()
    }

    /// Reads `en`, `zh`, `zh-CN`, `zh_CN.UTF-8`.
    pub fn parse(text: &str) -> Result<Self, Text> {
        let code = text.split(['-', '_', '.', '@']).next().unwrap_or_default();
        Self::ALL.iter().copied().find(|lang| lang.code().eq_ignore_ascii_case(code)).ok_or_else(|| {
            let tags = Text::join(Self::ALL.iter().map(|lang| lang.tag()), ", ");
            t!("this release does not support the language {text:?}. Available: {tags}")
        })
    }

    /// The one that `--lang` names in a command line that cannot be parsed.
    pub fn among(args: &[std::ffi::OsString]) -> Option<Self> {
        let words = args.iter().filter_map(|arg| arg.to_str()).take_while(|arg| *arg != "--");
        let named = words.flat_map(|arg| arg.splitn(2, '=')).skip_while(|word| *word != "--lang").nth(1);
        Self::parse(named?).ok()
    }

    /// The requested language, or that of the environment: the first of `LC_ALL`, `LC_MESSAGES`, `LANG` that is set.
    pub fn chosen(asked: Option<Self>) -> Self {
        let set = |name| std::env::var(name).ok().filter(|v| !v.is_empty());
        asked.unwrap_or_else(|| {
            let named = ["LC_ALL", "LC_MESSAGES", "LANG"].into_iter().find_map(set);
            named.and_then(|v| Self::parse(&v).ok()).unwrap_or_default()
        })
    }
}

/// The language of this process.
static SPOKEN: OnceLock<Lang> = OnceLock::new();

/// Sets the language of this process, once.
pub fn speak(lang: Lang) {
    SPOKEN.get_or_init(|| lang);
}

pub fn spoken() -> Lang {
    SPOKEN.get().copied().unwrap_or_default()
}

/// A text in the language of this process, with commands as its reader types them.
pub fn local(text: impl Into<Text>) -> String {
    shown(spoken(), text)
}

/// A text in this language, with commands as the reader of this process types them.
pub fn shown(lang: Lang, text: impl Into<Text>) -> String {
    render::render(lang, crate::text::advice::reader(), &text.into())
}

/// A text in this language, with its commands unchanged.
pub fn translated(lang: Lang, text: impl Into<Text>) -> String {
    render::render(lang, None, &text.into())
}

/// A text with a capital first letter, to stand by itself.
pub fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// Which of the two ratings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RatingKind {
    Reliability,
    Availability,
}

/// A rating's name and what it means for the data, by number: always shown together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RatingText {
    pub name: Text,
    pub consequence: Text,
}

/// The rating with this number, 1 to 7.
pub fn rung(ladder: RatingKind, number: u8) -> RatingText {
    let all = match ladder {
        RatingKind::Reliability => &ratings::RELIABILITY,
        RatingKind::Availability => &ratings::AVAILABILITY,
    };
    let [.., last] = all;
    let &(name, consequence) = all.get(usize::from(number).saturating_sub(1)).unwrap_or(last);
    RatingText { name: name.into(), consequence: consequence.into() }
}

/// A rough length of time: `6 min`, `3 hours`, `12 days`.
pub fn age(ms: u64) -> Text {
    match ms / 3_600_000 {
        0..=1 => crate::text::units::duration(ms as f64 / 1000.0),
        hours @ 2..=47 => Text::count(hours, "hour", "hours"),
        hours => t!("{} days", hours / 24),
    }
}

#[cfg(test)]
mod tests;
