//! A person who gets an error needs its line. So the file is read into tables whose values remember theirs.
//!
//! Values stay text, as on a command line: each is parsed by its option's own parser, in [`super::keys`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{MemfdFlags, memfd_create};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, RequestFault, table};
use zoneward_ops::paths::stored_names::lower_scheme;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::text;
use zoneward_targets::{Url, input_file};

use super::tables::{self, ConfigTable};

/// A thousand sources with long lists of patterns take less.
const FILE_LEN_MAX: u64 = 1 << 20;
/// The line of a table that the file lacks.
const NO_LINE: usize = 0;

pub fn mistake(what: impl Into<Text>) -> Failure {
    Failure::new(table::BAD_SETTINGS_FILE, what)
}

/// Points a failure to the line of this key.
pub fn at_key(key: &str, failure: Failure) -> Failure {
    failure.in_field(format!("/{key}"))
}

/// The value of a key.
#[derive(Clone)]
pub struct SettingValue {
    pub line: usize,
    pub texts: Vec<String>,
    pub is_list: bool,
}

/// One table of the file.
#[derive(Clone)]
pub struct ConfigEntry {
    pub table: &'static ConfigTable,
    pub line: usize,
    pub values: BTreeMap<String, SettingValue>,
    /// Keys that go back to an initial value for which the command has no spelling.
    pub resets: Vec<&'static str>,
}

impl ConfigEntry {
    /// A table that the file lacks.
    pub fn absent(table: &'static ConfigTable) -> Self {
        Self { table, line: NO_LINE, values: BTreeMap::new(), resets: Vec::new() }
    }

    pub fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    pub fn texts(&self, key: &str) -> &[String] {
        self.values.get(key).map(|given| given.texts.as_slice()).unwrap_or_default()
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        self.texts(key).first().map(String::as_str)
    }

    pub fn required(&self, key: &str) -> Result<&str, Failure> {
        self.text(key).ok_or_else(|| lacks(key))
    }

    /// Refuses an empty list where the zone would take it for "all".
    pub fn refuse_empty(&self, key: &str) -> Result<(), Failure> {
        if self.has(key) && self.texts(key).is_empty() {
            return Err(at_key(key, mistake(t!("the list of {key} is empty"))));
        }
        Ok(())
    }

    pub fn set(&mut self, key: &str, texts: Vec<String>) {
        self.values.insert(key.to_owned(), SettingValue { line: self.line, texts, is_list: false });
    }

    pub fn remove(&mut self, key: &str) {
        self.values.remove(key);
    }

    /// `None` for a table that the file lacks.
    pub fn own_line(&self) -> Option<usize> {
        (self.line != NO_LINE).then_some(self.line)
    }

    /// Changes with any value, and not with the layout.
    pub fn digest(&self) -> Digest {
        let values = Vec::from_iter(self.values.iter().map(|(key, given)| (key, &given.texts)));
        sha256(&[serde_json::json!([self.table.name, values]).to_string().as_bytes()])
    }

    /// The line of the key that a failure is about, or else of the table.
    fn line_of(&self, failure: &Failure) -> usize {
        let field = match failure.fault.as_deref() {
            Some(RequestFault::Value(field) | RequestFault::Conflict { field: Some(field), .. }) => field.name.as_str(),
            Some(RequestFault::Field(name)) => name.as_str(),
            _ => "",
        };
        let field = field.trim_start_matches('/').split('/').next().unwrap_or_default().replace('_', "-");
        let key = match field.as_str() {
            "address" => "url",
            "credentials" => "credentials-file",
            "excludes" | "nodes" | "sources" | "targets" => field.trim_end_matches('s'),
            other => other.trim_end_matches("-seconds"),
        };
        let words = Vec::from_iter(failure.what.english().split(' '));
        let by_option = self.values.iter().find(|(key, _)| words.contains(&format!("--{key}").as_str()));
        let is_quoted = |given: &&SettingValue| {
            given.texts.iter().any(|text| failure.what.english().contains(&format!("{text:?}")))
        };
        let given = by_option.map(|(_, given)| given).or(self.values.get(key));
        given.or_else(|| self.values.values().find(is_quoted)).map_or(self.line, |given| given.line)
    }
}

pub fn lacks(key: &str) -> Failure {
    mistake(t!("this table needs the key {key}"))
}

#[derive(Default)]
pub struct SettingsFile {
    name: String,
    /// Relative paths count from here.
    folder: PathBuf,
    /// In the order in which they are applied.
    pub entries: Vec<ConfigEntry>,
    /// The files in memory that stand for variables.
    secrets: RefCell<Vec<File>>,
}

/// The rest of a text that begins with this word, in any letter case.
fn after<'t>(prefix: &str, text: &'t str) -> Option<&'t str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// `SMB://ann` is `smb://ann`.
pub fn lower_kind(text: &str) -> String {
    String::from_utf8_lossy(&lower_scheme(text.as_bytes())).into_owned()
}

/// The name in `env:NAME`.
pub fn variable_in(text: &str) -> Option<&str> {
    after("env:", text)
}

fn variable(name: &str) -> Result<Zeroizing<Vec<u8>>, Failure> {
    match std::env::var_os(name) {
        Some(value) if !value.is_empty() => Ok(Zeroizing::new(value.into_vec())),
        _ => Err(mistake(t!("the variable {name} is not set, or empty"))),
    }
}

impl SettingsFile {
    /// Reads a file, or the variable of `env:NAME`.
    pub fn read(place: &Path) -> Result<Self, Failure> {
        let name = place.display().to_string();
        let unusable = |why: Text| mistake(t!("the settings file {name} cannot be used")).why(why);
        let path = std::path::absolute(place).map_err(|e| unusable(Text::of(&e)))?;
        let bytes = match variable_in(&name) {
            Some(name) => variable(name)?,
            None => input_file::read(place, FILE_LEN_MAX).map_err(|e| unusable(Text::of(&e)))?,
        };
        let text = text::decode(&bytes).map_err(|e| unusable(Text::of(e)))?;
        let folder = path.parent().unwrap_or(&path).to_owned();
        let file = Self::parse(name.clone(), folder, &text)?;
        if file.entries.iter().all(|entry| entry.own_line().is_none()) {
            return Err(unusable(t!("it contains no tables"))
                .help("zoneward config export prints a file that you can start from"));
        }
        Ok(file)
    }

    pub fn parse(name: String, folder: PathBuf, text: &str) -> Result<Self, Failure> {
        let mut file = Self { name, folder, ..Self::default() };
        let lines = Lines(text.match_indices('\n').map(|(at, _)| at).collect());
        let root = DeTable::parse(text).map_err(|e| {
            // The parser's own excerpt of the line is omitted: it may contain a secret.
            let line = lines.at(e.span().unwrap_or_default().start);
            file.at_line(line, mistake("this is not valid TOML").why(Text::plain(e.message())))
        })?;
        let root = root.get_ref();
        for name in root.keys() {
            if tables::ALL.iter().all(|table| *name.get_ref() != table.name) {
                let known = tables::ALL.map(|table| table.name).join(", ");
                let failure = mistake(t!("unknown table {:?}", name.get_ref()));
                return Err(file.at_line(lines.of(name), failure.help(t!("valid tables are {known}"))));
            }
        }
        for table in tables::ALL {
            let entries = match root.get(table.name) {
                Some(value) => file.entries_in(table, value, &lines)?,
                None if table.is_list => Vec::new(),
                None => vec![ConfigEntry::absent(table)],
            };
            file.entries.extend(entries);
        }
        for entry in &file.entries {
            super::keys::check(&file, entry).map_err(|failure| file.locate(entry, failure))?;
        }
        Ok(file)
    }

    fn entries_in(
        &self,
        table: &'static ConfigTable,
        value: &Spanned<DeValue<'_>>,
        lines: &Lines,
    ) -> Result<Vec<ConfigEntry>, Failure> {
        let header = table.header();
        let misshapen = |line| self.at_line(line, mistake(t!("write this table as {header}")));
        let items = match value.get_ref() {
            DeValue::Array(items) if table.is_list => &items[..],
            DeValue::Table(_) if !table.is_list => std::slice::from_ref(value),
            _ => return Err(misshapen(lines.of(value))),
        };
        let mut entries = Vec::new();
        for item in items {
            let keys = item.get_ref().as_table().ok_or_else(|| misshapen(lines.of(item)))?;
            let mut values = BTreeMap::new();
            for (key, value) in keys {
                let line = lines.of(key);
                let key = key.get_ref().to_string();
                let texts = match value.get_ref() {
                    DeValue::Array(items) => items.iter().map(|item| text_of(item.get_ref())).collect(),
                    single => text_of(single).map(|text| vec![text]),
                };
                let Some(texts) = texts else {
                    return Err(self.at_line(line, mistake(t!("{key} cannot be a table or a nested list"))));
                };
                values.insert(key, SettingValue { line, texts, is_list: value.get_ref().is_array() });
            }
            entries.push(ConfigEntry { table, line: lines.of(item), values, resets: Vec::new() });
        }
        Ok(entries)
    }

    /// The entries of one kind of table.
    pub fn of(&self, table: &'static ConfigTable) -> impl Iterator<Item = &ConfigEntry> {
        self.entries.iter().filter(move |entry| entry.table.name == table.name)
    }

    fn at_line(&self, line: usize, failure: Failure) -> Failure {
        Failure { what: t!("{}, line {line}: {}", self.name, failure.what), ..failure }
    }

    /// Adds the file's name and the line to a failure of this entry.
    pub fn locate(&self, entry: &ConfigEntry, failure: Failure) -> Failure {
        match entry.line_of(&failure) {
            NO_LINE => failure,
            line => self.at_line(line, failure),
        }
    }

    /// The absolute path of the file, or `env:NAME`. It is the same for each version of the file.
    pub fn identity(&self) -> String {
        match (variable_in(&self.name), Path::new(&self.name).file_name()) {
            (None, Some(name)) => self.folder.join(name).display().to_string(),
            _ => self.name.clone(),
        }
    }

    /// Refuses a path that only a shell or Windows would understand. It would become a folder beside the file.
    pub fn check_path(&self, text: &str) -> Result<(), Failure> {
        if Url::has_scheme(text) {
            return Ok(());
        }
        Url::check_path(text, &self.folder).map_err(|e| mistake("this path cannot be used").why(Text::of(&e)))
    }

    /// A path of the file, made absolute. A URL or `KIND://NAME` stays as it is.
    pub fn path(&self, text: &str) -> PathBuf {
        if text.contains("://") { lower_kind(text).into() } else { self.folder.join(text) }
    }

    /// The file for the value of a key that ends in `-file`: a path, `env:VARIABLE`, or `credential:NAME` of systemd.
    pub fn secret_file(&self, text: &str) -> Result<PathBuf, Failure> {
        if let Some(name) = variable_in(text) {
            return self.in_memory(&variable(name)?);
        }
        // The error of a missing file would repeat it.
        if text.contains("://") {
            let help = "write the URL into a file, or name a variable that holds it: env:NAME";
            return Err(mistake("this key takes a file name, not a URL").help(help));
        }
        let Some(name) = after("credential:", text) else { return Ok(self.folder.join(text)) };
        match std::env::var_os("CREDENTIALS_DIRECTORY") {
            Some(folder) if !folder.is_empty() => Ok(Path::new(&folder).join(name)),
            _ => Err(mistake("systemd passed no credentials to this command")
                .help(t!("add this to its unit: LoadCredential={name}:FILE"))),
        }
    }

    /// Gives a secret a path without writing it to a disk, so that it has the same readers as a file.
    pub fn in_memory(&self, secret: &[u8]) -> Result<PathBuf, Failure> {
        let make = || -> std::io::Result<File> {
            let mut file = File::from(memfd_create("secret", MemfdFlags::CLOEXEC)?);
            file.set_permissions(Permissions::from_mode(0o600))?;
            file.write_all(secret).map(|()| file)
        };
        let file = make().map_err(|e| mistake("a secret cannot be held in memory").why(Text::of(&e)))?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        self.secrets.borrow_mut().push(file);
        Ok(path.into())
    }

    /// Closes the files of [`Self::in_memory`].
    pub fn drop_secrets(&self) {
        self.secrets.borrow_mut().clear();
    }
}

/// `None` for a table or a list.
fn text_of(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(is_on) => Some(is_on.to_string()),
        DeValue::Datetime(time) => Some(time.to_string()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// The offsets of a text's line ends.
struct Lines(Vec<usize>);

impl Lines {
    fn at(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }

    fn of<T>(&self, part: &Spanned<T>) -> usize {
        self.at(part.span().start)
    }
}
