//! A [`Text`] in JSON. By default it is its English, as programs and older releases expect. Where Zoneward reads it
//! again to show it, it is written *in full*: with its template and arguments. Both forms are read everywhere.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Form, Text, Words};

/// The most bytes that a text may grow to. A template that repeats its arguments doubles them at each level.
const LEN_MAX: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Plain(String),
    Template {
        text: Words,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        with: BTreeMap<Words, Text>,
    },
    Count {
        n: u64,
        one: Words,
        many: Words,
    },
    List {
        join: Words,
        items: Vec<Text>,
    },
    Elsewhere {
        elsewhere: Text,
    },
}

// serde passes no options down to a field. `None` until a caller chooses.
thread_local!(static IS_IN_FULL: Cell<Option<bool>> = const { Cell::new(None) });

/// Texts that `write` serializes are written in full, unless an outer call has chosen English.
pub fn in_full<T>(write: impl FnOnce() -> T) -> T {
    with_choice(true, write)
}

/// Texts that `write` serializes are written in English, also those with [`serialize_in_full`], unless an outer call
/// has chosen otherwise.
pub fn in_english<T>(write: impl FnOnce() -> T) -> T {
    with_choice(false, write)
}

fn with_choice<T>(is_in_full: bool, write: impl FnOnce() -> T) -> T {
    struct Reset(Option<bool>);
    impl Drop for Reset {
        fn drop(&mut self) {
            IS_IN_FULL.set(self.0);
        }
    }
    let _reset = Reset(IS_IN_FULL.replace(IS_IN_FULL.get().or(Some(is_in_full))));
    write()
}

/// For `#[serde(serialize_with)]` on a stored field that has texts.
pub fn serialize_in_full<S: Serializer>(field: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    in_full(|| field.serialize(serializer))
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if IS_IN_FULL.get() != Some(true) {
            return serializer.serialize_str(self.english());
        }
        let stored = match self.form() {
            Form::Plain(text) => return serializer.serialize_str(text),
            Form::Template { template, arguments } => {
                Stored::Template { text: template.clone(), with: arguments.iter().cloned().collect() }
            }
            Form::Count { n, one, many } => Stored::Count { n: *n, one: one.clone(), many: many.clone() },
            Form::List { separator, items } => Stored::List { join: separator.clone(), items: items.clone() },
            Form::Elsewhere(text) => Stored::Elsewhere { elsewhere: text.clone() },
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Self::from(match Stored::deserialize(deserializer)? {
            Stored::Plain(text) => Form::Plain(text),
            Stored::Template { text, with } => Form::Template { template: text, arguments: with.into_iter().collect() },
            Stored::Count { n, one, many } => Form::Count { n, one, many },
            Stored::List { join, items } => Form::List { separator: join, items },
            Stored::Elsewhere { elsewhere } => Form::Elsewhere(elsewhere),
        });
        if len_bound(&text) > LEN_MAX {
            return Err(serde::de::Error::custom("a message is too long"));
        }
        Ok(text)
    }
}

/// At least the length of the English, and the number of steps to make it.
fn len_bound(text: &Text) -> usize {
    let sum = |start: usize, more: &mut dyn Iterator<Item = usize>| more.fold(start + 1, usize::saturating_add);
    match text.form() {
        Form::Plain(text) => text.len() + 1,
        Form::Template { template, arguments } => {
            let uses = |name: &str| template.matches(&["{", name, "}"].concat()).count().max(1);
            sum(template.len(), &mut arguments.iter().map(|(name, text)| uses(name).saturating_mul(len_bound(text))))
        }
        Form::Count { one, many, .. } => one.len() + many.len() + 32,
        Form::List { separator, items } => sum(0, &mut items.iter().map(|item| separator.len() + len_bound(item))),
        Form::Elsewhere(text) => len_bound(text) + 1,
    }
}
