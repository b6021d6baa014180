//! One value has many spellings, such as `7d` and `1w`, so the file's text is never compared with the zone. Both sides
//! of a comparison are records: what the zone has now, and what it has after a dry run. An export prints the same
//! records.

use serde_json::Value;
use zoneward_ops::text::units::span;
use zoneward_sectors::crypto::sha256;

use super::tables::ConfigTable;

/// Stands for a secret wherever one would be shown.
const HIDDEN: &str = "\"…\"";

/// The settings of one target, source or the like.
#[derive(Clone)]
pub struct ConfigRecord {
    /// Stays the same while its settings change.
    pub id: String,
    /// For messages.
    pub name: String,
    pub settings: Vec<Setting>,
    pub if_unnamed: IfUnnamed,
}

/// The treatment of a record that no table of the file names. A missing key is treated alike. If it meant the default, a
/// short file would end `write-only`; if it were ignored, the difference would hide changes made in the console.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfUnnamed {
    /// It is shown, and `--remove` removes it.
    Remove,
    Show,
    /// It follows from another table, or only another node can change it.
    Ignore,
}

#[derive(Clone)]
pub struct Setting {
    pub key: &'static str,
    /// `Null` if it is not set.
    pub value: Value,
    pub kind: Kind,
}

#[derive(Clone)]
pub enum Kind {
    /// It is always exported, and never reset.
    Plain,
    /// It is exported unless it has this initial value.
    Optional(Value),
    /// It has this initial value, and is exported all the same.
    Exported(Value),
    /// The value is a hash. An export has only the key, in a comment.
    Secret,
    /// It is no key, and shows only in a difference.
    Implied,
}

pub struct KeyDifference {
    pub key: &'static str,
    pub from: Option<String>,
    pub to: Option<String>,
}

impl Setting {
    fn is_set(&self) -> bool {
        !self.value.is_null() && !matches!(&self.kind, Kind::Optional(initial) if *initial == self.value)
    }

    /// Its initial value, if it has one and differs from it.
    pub fn reset(&self) -> Option<&Value> {
        match &self.kind {
            Kind::Optional(initial) | Kind::Exported(initial) if *initial != self.value => Some(initial),
            _ => None,
        }
    }

    pub fn shown(&self) -> Option<String> {
        match (&self.value, &self.kind) {
            (Value::Null, _) => None,
            (_, Kind::Secret) => Some(HIDDEN.to_owned()),
            (value, _) => Some(value.to_string()),
        }
    }
}

impl ConfigRecord {
    pub fn new(id: impl ToString, name: impl Into<String>) -> Self {
        Self { id: id.to_string(), name: name.into(), settings: Vec::new(), if_unnamed: IfUnnamed::Remove }
    }

    fn with(mut self, key: &'static str, value: Value, kind: Kind) -> Self {
        self.settings.push(Setting { key, value, kind });
        self
    }

    pub fn plain(self, key: &'static str, value: impl Into<Value>) -> Self {
        self.with(key, value.into(), Kind::Plain)
    }

    pub fn optional<T: Into<Value>>(self, key: &'static str, value: T, initial: T) -> Self {
        self.with(key, value.into(), Kind::Optional(initial.into()))
    }

    pub fn exported<T: Into<Value>>(self, key: &'static str, value: T, initial: T) -> Self {
        self.with(key, value.into(), Kind::Exported(initial.into()))
    }

    /// A setting that an empty text removes.
    pub fn text(self, key: &'static str, value: Option<impl AsRef<str>>) -> Self {
        self.optional(key, value.as_ref().map_or("", |text| text.as_ref()), "")
    }

    pub fn secret(self, key: &'static str, secret: Option<&[u8]>) -> Self {
        self.with(key, secret.map(|bytes| sha256(&[bytes]).to_string()).into(), Kind::Secret)
    }

    pub fn implied(self, key: &'static str, value: impl Into<Value>) -> Self {
        self.with(key, value.into(), Kind::Implied)
    }

    pub fn if_unnamed(self, if_unnamed: IfUnnamed) -> Self {
        Self { if_unnamed, ..self }
    }

    pub fn get(&self, key: &str) -> Option<&Setting> {
        self.settings.iter().find(|setting| setting.key == key)
    }

    /// Sets a value that a dry run cannot store.
    pub fn predict(&mut self, key: &str, value: impl Into<Value>) {
        if let Some(setting) = self.settings.iter_mut().find(|setting| setting.key == key) {
            setting.value = value.into();
        }
    }

    /// The settings that differ from those before. For a new record, those that an export would have.
    pub fn differences(&self, before: Option<&Self>) -> Vec<KeyDifference> {
        let mut all = Vec::new();
        for new in &self.settings {
            let old = before.and_then(|before| before.get(new.key));
            let differs = match before {
                Some(_) => *old.map_or(&Value::Null, |old| &old.value) != new.value,
                None => new.is_set() && !matches!(new.kind, Kind::Implied),
            };
            if differs {
                all.push(KeyDifference { key: new.key, from: old.and_then(Setting::shown), to: new.shown() });
            }
        }
        for old in before.iter().flat_map(|before| &before.settings) {
            if old.is_set() && self.get(old.key).is_none() {
                all.push(KeyDifference { key: old.key, from: old.shown(), to: None });
            }
        }
        all
    }

    /// `None` if it has nothing to export.
    pub fn to_toml(&self, table: &ConfigTable) -> Option<String> {
        let mut lines = String::new();
        for Setting { key, value, kind } in self.settings.iter().filter(|setting| setting.is_set()) {
            match kind {
                Kind::Plain | Kind::Optional(_) | Kind::Exported(_) => {
                    lines += &format!("{key} = {}\n", toml_value(value))
                }
                Kind::Secret => lines += &format!("# {key} = {HIDDEN}\n"),
                Kind::Implied => {}
            }
        }
        (!lines.is_empty()).then(|| format!("{}\n{lines}", table.header()))
    }
}

fn toml_value(value: &Value) -> toml::Value {
    match value {
        Value::String(text) => toml::Value::String(text.clone()),
        Value::Bool(is_on) => toml::Value::Boolean(*is_on),
        Value::Array(items) => toml::Value::Array(items.iter().map(toml_value).collect()),
        other => other.as_i64().map_or_else(|| toml::Value::String(other.to_string()), toml::Value::Integer),
    }
}

/// A value as the texts of an entry.
pub fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        other => vec![other.to_string()],
    }
}

/// A size in its largest whole unit, so that it is read back exactly.
pub fn size(bytes: u64) -> String {
    for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
        if bytes > 0 && bytes.is_multiple_of(1 << shift) {
            return format!("{}{unit}", bytes >> shift);
        }
    }
    format!("{bytes}B")
}

/// A time in its largest whole unit. 0 is `never`.
pub fn time(seconds: impl Into<u64>) -> String {
    match seconds.into() {
        0 => "never".to_owned(),
        seconds => span(seconds).english().replace(' ', ""),
    }
}
