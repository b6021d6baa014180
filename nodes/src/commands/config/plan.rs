//! A file with a mistake must change nothing, but only the operations know all the rules, and a later table may depend
//! on an earlier one. So the same code runs three times:
//!
//! 1. An offline rehearsal applies every table to a copy of the state. The records that differ afterwards are the plan.
//! 2. An online rehearsal takes only those steps, and also tries their servers.
//! 3. The steps are taken in the real zone.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use clap::FromArgMatches;
use zoneward_base::message::Text;
use zoneward_http::console_auth::browsers::Browsers;
use zoneward_model::records::State;
use zoneward_ops::OpOutcome;
use zoneward_ops::errors::Failure;
use zoneward_ops::notifications::channels::delivery_state::DeliveryState;
use zoneward_ops::retention::OwnerKeyPrompt;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sources::link::FollowedPaths;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::state::dry_run::DryRunDepth;

use super::file::{ConfigEntry, SettingsFile, mistake};
use super::previous::PreviousVersion;
use super::record::{ConfigRecord, IfUnnamed, KeyDifference, texts};
use super::reset;
use super::tables::{self, ConfigTable};
use crate::cli::GlobalArgs;
use crate::commands::operate;

/// At this many hashes, the record of applied tables is reset.
const NOTED_MAX: usize = 10_000;

#[derive(Default)]
pub struct ConfigPlan {
    pub steps: Vec<ConfigStep>,
    pub only_in_zone: Vec<UnlistedSetting>,
    pub waiting: Vec<DeferredTable>,
    /// A message for each setting that is gone from the file, and stays because a reset could cost backups.
    pub not_reset: Vec<Text>,
    /// The hashes of the tables that were left out, because they have not changed.
    pub unchanged: BTreeSet<Digest>,
    /// Whether all that is gone from the file was considered for a reset.
    pub has_resets: bool,
}

/// The settings that a plan may change.
#[derive(Clone, Copy)]
pub enum PlanScope<'a> {
    /// Those that the file names.
    Named,
    /// Also those that it does not name: they are removed or reset.
    All,
    /// Those of the tables whose hashes are not among the `applied` ones, and those that only the `previous` version of
    /// the file had.
    Edits { applied: &'a BTreeSet<Digest>, previous: Option<&'a PreviousVersion> },
}

pub struct ConfigStep {
    pub table: &'static ConfigTable,
    pub name: String,
    pub action: ConfigAction,
    pub differences: Vec<KeyDifference>,
}

pub enum ConfigAction {
    Add(ConfigEntry),
    Change(ConfigEntry),
    Remove(ConfigRecord),
}

/// A record that the file does not name, or one setting of a record that it names.
pub struct UnlistedSetting {
    pub table: &'static ConfigTable,
    pub name: String,
    /// The key and its value.
    pub setting: Option<(&'static str, String)>,
}

/// A table that this node cannot apply now.
pub struct DeferredTable {
    pub entry: ConfigEntry,
    pub why: Text,
}

/// A file, and who applies it.
#[derive(Clone, Copy)]
pub struct Applier<'a> {
    pub g: &'a GlobalArgs,
    pub file: &'a SettingsFile,
    /// Set if the owner confirms the changes.
    pub owner: Option<OwnerKeyPrompt<'a>>,
}

/// The hashes of the tables that were applied in this state directory.
pub fn applied_tables(home: &std::path::Path) -> HomeFile<BTreeSet<Digest>> {
    HomeFile::of(&files::APPLIED_TABLES, home)
}

impl Applier<'_> {
    /// Finds the changes, and changes nothing.
    pub fn plan(self, zone: &mut Zone, scope: PlanScope<'_>) -> Result<ConfigPlan, Failure> {
        zone.confirm()?;
        zone.rehearse(DryRunDepth::Offline, |zone| {
            let mut session = ConfigSession::new(self, zone)?;
            if let PlanScope::Edits { applied, previous } = scope {
                return reset::plan_edits(&mut session, applied, previous);
            }
            let remove = matches!(scope, PlanScope::All);
            let mut plan = ConfigPlan::default();
            for entry in &self.file.entries {
                session.plan_entry(
                    entry,
                    &mut plan,
                    |record| if remove { keys_not_in(entry, record) } else { Vec::new() },
                )?;
            }
            session.plan_unnamed(remove, &mut plan)?;
            Ok(plan)
        })
    }

    /// Fails if a step needs a server, a disk or credentials that do not work.
    pub fn try_out(self, zone: &mut Zone, plan: &ConfigPlan) -> Result<(), Failure> {
        zone.rehearse(DryRunDepth::Online, |zone| {
            let mut session = ConfigSession::new(self, zone)?;
            for step in &plan.steps {
                session.take(step)?;
            }
            Ok(())
        })
    }

    /// Takes the steps. `show` gets each one that is done.
    pub fn carry_out(self, zone: &mut Zone, plan: &ConfigPlan, show: &dyn Fn(&ConfigStep)) -> Result<(), Failure> {
        let mut session = ConfigSession::new(self, zone)?;
        for (done, step) in plan.steps.iter().enumerate() {
            if let Err(failure) = session.take(step) {
                let all = plan.steps.len();
                self.g.out().warn(t!("only {done} of {all} changes were made. Apply the file again to make the rest"));
                return Err(failure);
            }
            show(step);
        }
        PreviousVersion::store(&session, plan)?;
        if !plan.steps.is_empty() {
            // A source may have become write-only.
            zoneward_zone::cache::sweep_indexes(&zone.home, zone.state(), zone.node());
        }
        let mut applied = BTreeSet::from_iter(self.file.entries.iter().map(ConfigEntry::digest));
        for waiting in &plan.waiting {
            applied.remove(&waiting.entry.digest());
        }
        let note = applied_tables(zone.home.dir());
        let noted = note.load().ok().flatten();
        // A typed file need not be the one that `up --config` follows, whose tables must stay noted.
        if let Some(noted) = &noted
            && noted.len() < NOTED_MAX
        {
            applied.extend(noted.iter().copied());
        }
        if noted.as_ref() != Some(&applied) {
            note.store(&applied)?;
        }
        Ok(())
    }
}

/// One pass over the file. The tables' functions work with it.
pub struct ConfigSession<'a> {
    pub g: &'a GlobalArgs,
    pub file: &'a SettingsFile,
    pub owner: Option<OwnerKeyPrompt<'a>>,
    pub zone: &'a mut Zone,
    /// These two are outside the state. A dry run changes only the copies here.
    pub channels: DeliveryState,
    pub people: Browsers,
    /// The tables of all sources share these two, so that the disk is not searched again for each.
    pub followed: FollowedPaths,
    pub missing_folders: OnceCell<Vec<Vec<u8>>>,
    /// The table and id of each record that an entry has named so far.
    named: BTreeSet<(&'static str, String)>,
}

impl<'a> ConfigSession<'a> {
    pub fn new(Applier { g, file, owner }: Applier<'a>, zone: &'a mut Zone) -> Result<Self, Failure> {
        let channels = tables::channels::newest(g, zone)?;
        let people = tables::people::stored(zone)?;
        Ok(Self {
            g,
            file,
            owner,
            zone,
            channels,
            people,
            followed: FollowedPaths::default(),
            missing_folders: OnceCell::new(),
            named: BTreeSet::new(),
        })
    }

    pub fn state(&self) -> &State {
        self.zone.state()
    }

    pub fn me(&self) -> NodeId {
        self.zone.node()
    }

    pub fn is_real(&self) -> bool {
        self.zone.rehearsal().is_none()
    }

    pub fn is_offline(&self) -> bool {
        self.zone.rehearsal() == Some(DryRunDepth::Offline)
    }

    pub fn parse<T: FromArgMatches>(&self, entry: &ConfigEntry) -> Result<T, Failure> {
        super::keys::parse(self.file, entry)
    }

    pub fn operate<T>(
        &mut self,
        operation: impl FnOnce(&zoneward_ops::OpContext) -> Result<OpOutcome<T>, Failure>,
    ) -> Result<T, Failure> {
        operate(self.g, self.zone, operation)
    }

    /// Whether an earlier entry has named this record.
    pub fn is_named(&self, table: &ConfigTable, id: &str) -> bool {
        self.named.contains(&(table.name, id.to_owned()))
    }

    /// Counts a record as named, although its table is not applied.
    pub fn mark_named(&mut self, table: &ConfigTable, id: &str) {
        self.named.insert((table.name, id.to_owned()));
    }

    /// Plans one table. `resets` picks the keys of its present record that go back to their initial values.
    pub fn plan_entry(
        &mut self,
        entry: &ConfigEntry,
        plan: &mut ConfigPlan,
        resets: impl FnOnce(&ConfigRecord) -> Vec<&'static str>,
    ) -> Result<(), Failure> {
        let planned = self.plan_table(entry, plan, resets).map_err(|failure| self.file.locate(entry, failure));
        self.file.drop_secrets();
        planned
    }

    fn plan_table(
        &mut self,
        entry: &ConfigEntry,
        plan: &mut ConfigPlan,
        resets: impl FnOnce(&ConfigRecord) -> Vec<&'static str>,
    ) -> Result<(), Failure> {
        let table = entry.table;
        let before = (table.find)(self, entry)?;
        if entry.own_line().is_none() && before.is_none() && !table.is_list {
            return Ok(());
        }
        if let Some(why) = (table.waits)(self, entry)? {
            self.named.extend(before.map(|record| (table.name, record.id)));
            plan.waiting.push(DeferredTable { entry: entry.clone(), why });
            return Ok(());
        }
        if before.as_ref().is_some_and(|record| self.is_named(table, &record.id)) {
            return Err(twice());
        }
        let entry = match &before {
            Some(before) => with_resets(entry, before, &resets(before)),
            None => entry.clone(),
        };
        let after = (table.put)(self, &entry)?;
        self.named.insert((table.name, after.id.clone()));
        for setting in after.settings.iter().filter(|setting| !entry.has(setting.key) && setting.reset().is_some()) {
            let setting = Some((setting.key, setting.shown().unwrap_or_default()));
            plan.only_in_zone.push(UnlistedSetting { table, name: after.name.clone(), setting });
        }
        let differences = after.differences(before.as_ref());
        if before.is_none() {
            plan.steps.push(ConfigStep { table, name: after.name, action: ConfigAction::Add(entry), differences });
        } else if !differences.is_empty() {
            plan.steps.push(ConfigStep { table, name: after.name, action: ConfigAction::Change(entry), differences });
        }
        Ok(())
    }

    /// A record may go only after those that refer to it, so the tables come in reverse.
    fn plan_unnamed(&mut self, remove: bool, plan: &mut ConfigPlan) -> Result<(), Failure> {
        for table in tables::ALL.into_iter().rev() {
            // That node may be misspelt or renamed, and its table may then mean any of these records.
            let may_remove = remove && !tables::names_absent_device(self, table);
            for record in (table.all)(self)? {
                if record.if_unnamed == IfUnnamed::Ignore || self.is_named(table, &record.id) {
                    continue;
                }
                if may_remove && record.if_unnamed == IfUnnamed::Remove && table.remove.is_some() {
                    self.plan_removal(table, record, plan)?;
                } else {
                    plan.only_in_zone.push(UnlistedSetting { table, name: record.name, setting: None });
                }
            }
        }
        if remove {
            self.check_references()?;
        }
        Ok(())
    }

    pub fn plan_removal(
        &mut self,
        table: &'static ConfigTable,
        record: ConfigRecord,
        plan: &mut ConfigPlan,
    ) -> Result<(), Failure> {
        let name = record.name.clone();
        let step = ConfigStep { table, name, action: ConfigAction::Remove(record), differences: Vec::new() };
        self.take(&step)?;
        plan.steps.push(step);
        Ok(())
    }

    /// Fails for an entry that refers to a source which is gone now.
    pub fn check_references(&self) -> Result<(), Failure> {
        for entry in &self.file.entries {
            (entry.table.waits)(self, entry).map_err(|failure| self.file.locate(entry, failure))?;
        }
        Ok(())
    }

    fn take(&mut self, step: &ConfigStep) -> Result<(), Failure> {
        if zoneward_ops::process::interrupt::is_set() {
            return Err(ZoneError::Interrupted.into());
        }
        let taken = match &step.action {
            ConfigAction::Add(entry) | ConfigAction::Change(entry) => {
                (step.table.put)(self, entry).map(drop).map_err(|failure| self.file.locate(entry, failure))
            }
            ConfigAction::Remove(record) => step.table.remove.map_or(Ok(()), |remove| remove(self, record)),
        };
        self.file.drop_secrets();
        taken
    }
}

pub fn twice() -> Failure {
    mistake("an earlier table describes the same thing")
}

/// The keys of a record that an entry leaves out.
pub fn keys_not_in(entry: &ConfigEntry, record: &ConfigRecord) -> Vec<&'static str> {
    record.settings.iter().map(|setting| setting.key).filter(|key| !entry.has(key)).collect()
}

/// The entry, with the initial value of each of these settings.
fn with_resets(entry: &ConfigEntry, record: &ConfigRecord, keys: &[&str]) -> ConfigEntry {
    let mut whole = entry.clone();
    for setting in record.settings.iter().filter(|setting| keys.contains(&setting.key)) {
        match setting.reset() {
            Some(initial) if initial.is_null() => whole.resets.push(setting.key),
            Some(initial) => whole.set(setting.key, texts(initial)),
            None => {}
        }
    }
    whole
}
