//! A line that is deleted from the file leaves no trace there. So this node records which tables and keys each settings
//! file had when it was last applied, and [`super::reset`] compares the file with that.
//!
//! Only hashes of values are recorded. They show whether somebody has changed a setting in another way since.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_ops::errors::Failure;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::Digest;
use zoneward_zone::home::{HomeFile, files};

use super::file::{ConfigEntry, SettingsFile};
use super::plan::{ConfigPlan, ConfigSession};
use super::record::{ConfigRecord, Setting};
use super::tables::{self, ConfigTable};

/// A tool may apply its file under a new temporary name each time.
const FILES_MAX: usize = 16;

/// A settings file as it was last applied.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct PreviousVersion {
    /// See [`SettingsFile::identity`].
    file: String,
    tables: Vec<AppliedTable>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AppliedTable {
    kind: String,
    /// See [`ConfigRecord::id`].
    pub id: String,
    /// The hash of the table's text. `None` while deleted keys wait for the next start.
    text: Option<Digest>,
    /// For each key that can be reset, the hash of the value that the file gave it.
    values: BTreeMap<String, Digest>,
}

fn hash_of(setting: &Setting) -> Digest {
    sha256(&[setting.value.to_string().as_bytes()])
}

impl AppliedTable {
    /// Whether a setting has a value that the file gave it, and that is not its initial one.
    pub fn made(&self, setting: &Setting) -> bool {
        setting.reset().is_some() && self.values.get(setting.key) == Some(&hash_of(setting))
    }

    /// `earlier` is the same record in the previous version. Its keys stay recorded until they are reset.
    fn new(entry: &ConfigEntry, record: &ConfigRecord, earlier: Option<&Self>, has_resets: bool) -> Self {
        let mut values = BTreeMap::new();
        let mut text = Some(entry.digest());
        for setting in record.settings.iter().filter(|setting| setting.reset().is_some()) {
            if !entry.has(setting.key) {
                if !earlier.is_some_and(|earlier| earlier.made(setting)) {
                    continue;
                }
                if !has_resets {
                    text = None;
                }
            }
            values.insert(setting.key.to_owned(), hash_of(setting));
        }
        Self { kind: entry.table.name.to_owned(), id: record.id.clone(), text, values }
    }
}

fn home_file(home: &Path) -> HomeFile<Vec<PreviousVersion>> {
    HomeFile::of(&files::APPLIED_SETTINGS, home)
}

impl PreviousVersion {
    /// `None` if the file was not applied here, or its record is damaged. Nothing is reset then.
    pub fn load(home: &Path, file: &SettingsFile) -> Option<Self> {
        let identity = file.identity();
        home_file(home).load_if_readable()?.into_iter().find(|version| version.file == identity)
    }

    /// Whether each recorded table is in the file unchanged.
    pub fn is_same_as(&self, file: &SettingsFile) -> bool {
        let texts = Vec::from_iter(file.entries.iter().map(|entry| Some(entry.digest())));
        let is_recorded = |entry: &ConfigEntry| entry.own_line().is_none() || self.unchanged(entry).is_some();
        self.tables.iter().all(|table| texts.contains(&table.text)) && file.entries.iter().all(is_recorded)
    }

    /// The recorded table with the same text as this entry.
    pub fn unchanged(&self, entry: &ConfigEntry) -> Option<&AppliedTable> {
        let text = Some(entry.digest());
        self.tables.iter().find(|table| table.text == text)
    }

    /// The recorded table that named this record.
    pub fn table_of(&self, kind: &ConfigTable, id: &str) -> Option<&AppliedTable> {
        self.tables.iter().find(|table| table.kind == kind.name && table.id == id)
    }

    /// Records the session's file, whose plan has been carried out.
    pub fn store(session: &ConfigSession, plan: &ConfigPlan) -> Result<(), Failure> {
        let home = home_file(session.zone.home.dir());
        let stored = home.load_if_readable().unwrap_or_default();
        let mut all = stored.clone();
        let mut new = Self { file: session.file.identity(), tables: Vec::new() };
        let old =
            all.iter().position(|version| version.file == new.file).map_or_else(|| new.clone(), |at| all.remove(at));
        for entry in &session.file.entries {
            if plan.waiting.iter().any(|waiting| waiting.entry.line == entry.line) {
                continue;
            }
            if plan.unchanged.contains(&entry.digest())
                && let Some(table) = old.unchanged(entry)
            {
                new.tables.push(table.clone());
            // A table that was left out may name something that a person has removed since.
            } else if let Ok(Some(record)) = (entry.table.find)(session, entry) {
                let earlier = old.table_of(entry.table, &record.id);
                new.tables.push(AppliedTable::new(entry, &record, earlier, plan.has_resets));
            }
        }
        // A table that is gone from the file, or waits, stays recorded for as long as the zone has its record.
        for kind in tables::ALL {
            for record in (kind.all)(session)? {
                if new.table_of(kind, &record.id).is_none()
                    && let Some(table) = old.table_of(kind, &record.id)
                {
                    new.tables.push(table.clone());
                }
            }
        }
        all.insert(0, new);
        all.truncate(FILES_MAX);
        if all != stored {
            home.store(&all)?;
        }
        Ok(())
    }
}
