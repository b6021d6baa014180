//! Loads a stored server, database or table into a running server: a live one, or a test instance.
//!
//! A load creates new databases, or fills an empty built-in one. If a name is taken, it fails before it changes
//! anything. After a failure, the databases and users that it has created are removed again. A load into a live server
//! is recorded in [`unfinished`] first, so that a half-loaded database does not pass for a complete one after a kill.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::server::DatabaseServer;
use super::site::ToolCall;
use super::stored::StoredDump;
use super::unfinished::{self, BegunLoad};
use super::{Result, Tables, some};
use crate::Admitted;
use crate::kinds::shared::tool::WaitLimits;
use crate::restore_request::DroppableDatabases;

#[derive(Clone, Copy, Debug)]
pub struct DatabasePart<'a> {
    pub database: &'a str,
    pub new_name: &'a str,
    pub table: Option<&'a str>,
}

#[derive(Debug, Default)]
pub struct LoadReport {
    /// The new databases or volumes.
    pub made: Vec<String>,
    /// The users that the server lacked.
    pub users: Vec<String>,
    pub warnings: Vec<Text>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadErrors {
    Fail,
    /// The load fails, unless the engine knows a substitute for the missing thing. A warning names that.
    Adapt,
    Skip,
}

/// A load under way. The engine lists each database in `done` as soon as it has made it.
pub(super) struct DatabaseLoad<'a> {
    pub stored: &'a StoredDump,
    pub server: &'a DatabaseServer,
    /// The new name of each stored database that is loaded.
    pub names: BTreeMap<&'a str, &'a str>,
    pub is_whole: bool,
    /// The only table that is wanted, by its name in the list of tables.
    pub table: Option<String>,
    pub errors: LoadErrors,
    pub done: LoadReport,
}

impl DatabaseLoad<'_> {
    pub fn feed(&self, tool: ToolCall, dump: impl std::io::Read + Send) -> Result<()> {
        match tool.feed(dump) {
            Err(WorkloadError::Failed(_)) if self.errors == LoadErrors::Skip => Ok(()),
            done => done.map(drop),
        }
    }

    /// Whether a user is loaded too. One database must not restore a removed user who had no part in it.
    pub fn needs_user(&self, user: &str) -> bool {
        self.is_whole || self.names.keys().any(|name| self.stored.about.databases[*name].users.contains(user))
    }
}

#[derive(Clone, Copy)]
pub struct LiveServer<'a> {
    pub home: &'a Path,
    pub source: &'a Admitted,
    /// The backup is one of this very source.
    pub is_own: bool,
    pub room: DroppableDatabases,
}

/// Loads one part, or else everything. `live` is `None` for a test instance.
pub(super) fn into_server(
    stored: &StoredDump,
    part: Option<DatabasePart<'_>>,
    server: &DatabaseServer,
    errors: LoadErrors,
    live: Option<LiveServer<'_>>,
) -> Result<LoadReport> {
    let engine = stored.engine;
    let tables = stored.tables()?;
    let is_whole = part.is_none();
    let mut names = new_names(stored, part)?;
    let table = match part {
        Some(DatabasePart { database, table: Some(typed), .. }) => Some(table_meant(typed, tables.get(database))?),
        _ => None,
    };
    let mut existing = engine.databases(server)?;
    // Every server has the built-in database. It is loaded if it is empty there, or else skipped if the stored one is.
    if is_whole
        && let Some(built_in) = engine.built_in()
        && existing.contains(built_in)
    {
        if server.is_private || engine.tables(server, &[built_in.to_owned()].into())?.values().all(BTreeSet::is_empty) {
            existing.remove(built_in);
        } else if !has_tables(&tables, built_in) {
            names.remove(built_in);
        }
    }
    if let Some(taken) = names.values().find(|name| existing.contains(**name)) {
        return Err(WorkloadError::Exists((*taken).into()));
    }
    let server = &server.with_timeouts(WaitLimits::long(&server.site.timeouts.stop));
    let mut begun = None;
    let mut is_second_try = false;
    if let Some(live) = live {
        is_second_try = unfinished::keep_only(live.home, live.source.id, &existing);
        begun = Some(BegunLoad::new(live.home, &record_of(live, &names, engine.built_in(), &tables))?);
    }
    let mut load = DatabaseLoad { stored, server, names, is_whole, table, errors, done: LoadReport::default() };
    if let Err(e) = engine.load(&mut load) {
        let left = undo(&load);
        if !left.is_empty() {
            // The record stays, so that backups know of these databases.
            return Err(WorkloadError::Failed(t!(
                "{e}; these databases are only partly loaded, so drop them: {}",
                some(left.into_iter())
            )));
        }
        if let Some(begun) = begun {
            begun.end();
        }
        return Err(e);
    }
    if let Some(begun) = begun {
        begun.end();
    }
    if is_second_try {
        load.done
            .warnings
            .push(t!("an earlier load was interrupted. Users that it created may lack their privileges: check them"));
    }
    Ok(load.done)
}

fn new_names<'a>(stored: &'a StoredDump, part: Option<DatabasePart<'a>>) -> Result<BTreeMap<&'a str, &'a str>> {
    let all = &stored.about.databases;
    let Some(DatabasePart { database, new_name, .. }) = part else {
        return Ok(all.keys().map(|name| (name.as_str(), name.as_str())).collect());
    };
    if !all.contains_key(database) {
        return Err(WorkloadError::Unfit(t!("the checkpoint has no database {database}, only: {}", some(all.keys()))));
    }
    Ok(BTreeMap::from([(database, new_name)]))
}

pub(super) fn has_tables(tables: &Tables, database: &str) -> bool {
    tables.get(database).is_some_and(|names| !names.is_empty())
}

/// The record that stays if this load is interrupted. `tables` are the stored ones.
fn record_of(
    live: LiveServer<'_>,
    names: &BTreeMap<&str, &str>,
    built_in: Option<&str>,
    tables: &Tables,
) -> unfinished::Record {
    let mut databases = BTreeSet::new();
    for (&old, &new) in names {
        // Nobody can drop the built-in database, and an empty one lacks nothing.
        let is_empty_built_in = built_in == Some(old) && !has_tables(tables, old);
        if !is_empty_built_in {
            databases.insert(new.to_owned());
        }
    }
    let keeps_names = names.iter().all(|(old, new)| old == new);
    unfinished::Record { server: live.source.id, databases, is_in_place: live.is_own && keeps_names }
}

/// Removes the databases and users that a failed load has made. Returns the databases that could not be removed.
fn undo(load: &DatabaseLoad<'_>) -> Vec<String> {
    let engine = load.stored.engine;
    let server = load.server.to_clean_up();
    let mut left = Vec::new();
    for name in &load.done.made {
        if engine.remove(&server, name).is_err() {
            left.push(name.clone());
        }
    }
    if !load.done.users.is_empty() {
        zoneward_zone::util::log::dropped(
            "remove the users created by a failed load",
            engine.remove_users(&server, &load.done.users),
        );
    }
    left
}

/// Finds a table by its name, or by the part of that after its schema.
fn table_meant(typed: &str, all: Option<&BTreeSet<String>>) -> Result<String> {
    let all = || all.into_iter().flatten();
    if let Some(name) = all().find(|name| *name == typed) {
        return Ok(name.clone());
    }
    let short: Vec<&String> =
        all().filter(|name| name.split_once('.').is_some_and(|(_, rest)| rest == typed)).collect();
    match short.len() {
        1 => Ok(short[0].clone()),
        0 => Err(WorkloadError::Unfit(t!("the checkpoint has no table {typed}, only: {}", some(all())))),
        _ => Err(WorkloadError::Unfit(t!("specify one of these tables: {}", some(short.into_iter())))),
    }
}

pub(super) fn bad_name(name: &str) -> WorkloadError {
    WorkloadError::Unfit(t!("{name:?} is not a valid name for this type of database"))
}
