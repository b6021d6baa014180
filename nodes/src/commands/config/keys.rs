//! A setting must mean the same in the file as on the command line. So the keys of a table are the options of a
//! command, and clap parses their values. The JSON Schema describes the same options.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Command, FromArgMatches};
use serde_json::{Map, Value, json};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;

use super::file::{ConfigEntry, SettingsFile, at_key, lacks, mistake};
use super::tables::{self, ConfigTable};
use crate::cli::help::mistakes;

/// The key that chooses among the subcommands of a table.
pub const KIND: &str = "kind";

/// The options of a table, each with a long name and without a variable. Those that are no keys are hidden.
pub fn command(table: &ConfigTable) -> Command {
    let command = (table.options)(Command::new(table.name));
    let command = command.no_binary_name(true).disable_help_flag(true).disable_help_subcommand(true);
    let mut command = as_keys(command, table.left_out);
    command.build();
    command
}

fn as_keys(command: Command, left_out: &[&str]) -> Command {
    let as_key = |mut arg: Arg| {
        if arg.is_positional() {
            let id = arg.get_id().clone();
            arg = arg.long(id).last(false);
        }
        if left_out.contains(&key_of(&arg)) {
            arg = if arg.is_required_set() { arg.required(false).default_value("") } else { arg }.hide(true);
        }
        let takes_values = arg.get_action().takes_values();
        arg.env(None::<&'static str>).ignore_case(takes_values)
    };
    command.mut_args(as_key).mut_subcommands(|kind| as_keys(kind, left_out))
}

pub fn key_of(arg: &Arg) -> &str {
    arg.get_long().unwrap_or_default()
}

pub fn keys(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set())
}

fn takes<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

/// The command line that an entry stands for. Without `file`, paths and secrets stay as they are written.
fn words(command: &Command, entry: &ConfigEntry, file: Option<&SettingsFile>) -> Result<Vec<OsString>, Failure> {
    let mut words = Vec::new();
    let mut chosen = command;
    if command.has_subcommands() {
        let kind = entry.required(KIND)?.to_lowercase();
        chosen = command.find_subcommand(&kind).ok_or_else(|| {
            let known = Vec::from_iter(command.get_subcommands().map(Command::get_name)).join(", ");
            at_key(KIND, mistake(t!("unknown kind {kind:?}")).help(t!("valid kinds are {known}")))
        })?;
        words.push(kind.into());
    }
    for (key, given) in &entry.values {
        if key == KIND && command.has_subcommands() {
            continue;
        }
        let Some(arg) = keys(chosen).find(|arg| key_of(arg) == key) else {
            let known = Vec::from_iter(keys(chosen).map(key_of)).join(", ");
            let failure = mistake(t!("unknown key {key:?} in this table")).help(t!("valid keys are {known}"));
            return Err(at_key(key, failure));
        };
        if given.is_list && !is_list(arg) {
            return Err(at_key(key, mistake(t!("{key} takes a single value, not a list"))));
        }
        for text in &given.texts {
            words.extend(word(arg, text, file).map_err(|failure| at_key(key, failure))?);
        }
    }
    Ok(words)
}

fn switch(text: &str) -> Option<bool> {
    BoolishValueParser::new().parse_ref(&Command::new(""), None, OsStr::new(text)).ok()
}

/// Whether an entry turns this switch on.
pub fn is_on(entry: &ConfigEntry, key: &str) -> bool {
    entry.text(key).and_then(switch) == Some(true)
}

/// `None` for a switch that is off.
fn word(arg: &Arg, text: &str, file: Option<&SettingsFile>) -> Result<Option<OsString>, Failure> {
    let key = key_of(arg);
    let mut word = OsString::from(format!("--{key}"));
    if !arg.get_action().takes_values() {
        return Ok(switch(text).ok_or_else(|| mistake(t!("{key} takes true or false")))?.then_some(word));
    }
    word.push("=");
    match file {
        Some(file) if !text.is_empty() && key.ends_with("-file") => word.push(file.secret_file(text)?),
        Some(file) if !text.is_empty() && takes::<PathBuf>(arg) => word.push(file.path(text)),
        _ => word.push(text),
    }
    Ok(Some(word))
}

fn refused(e: &clap::Error) -> Failure {
    let option = e.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let is_of_key = |c: &char| c.is_ascii_alphanumeric() || *c == '-';
    let key = String::from_iter(option.trim_start_matches('-').chars().take_while(is_of_key));
    if e.kind() == ErrorKind::MissingRequiredArgument {
        return lacks(&key);
    }
    let failure = mistake(mistakes::what(e).unwrap_or_else(|| Text::of(e.kind())));
    at_key(&key, mistakes::choices(e).into_iter().fold(failure, Failure::why))
}

/// Checks the keys and values of an entry, and reads no secret. A missing key may be a secret that the zone has.
pub fn check(file: &SettingsFile, entry: &ConfigEntry) -> Result<(), Failure> {
    let command = command(entry.table);
    let words = words(&command, entry, None)?;
    check_paths(file, &command, entry)?;
    match command.try_get_matches_from(words) {
        Err(e) if e.kind() != ErrorKind::MissingRequiredArgument => Err(refused(&e)),
        _ => Ok(()),
    }
}

fn check_paths(file: &SettingsFile, command: &Command, entry: &ConfigEntry) -> Result<(), Failure> {
    let kind = entry.text(KIND).and_then(|kind| command.find_subcommand(kind.to_lowercase()));
    for arg in keys(kind.unwrap_or(command)) {
        let key = key_of(arg);
        let names_new_place = matches!(
            (entry.table.name, key),
            ("target", "url") | ("zone", "kit") | ("mirror", "to") | ("store-disk", "path")
        );
        let is_path = takes::<PathBuf>(arg) || key.ends_with("-file");
        for text in entry.texts(key) {
            // A folder of another node may have any name, and cannot be looked up here.
            if names_new_place || (is_path && !text.starts_with('/')) {
                file.check_path(text).map_err(|failure| at_key(key, failure))?;
            }
        }
    }
    Ok(())
}

/// `T` is the type whose options the entry's table has.
pub fn parse<T: FromArgMatches>(file: &SettingsFile, entry: &ConfigEntry) -> Result<T, Failure> {
    let command = command(entry.table);
    let words = words(&command, entry, Some(file))?;
    let matches = command.try_get_matches_from(words).map_err(|e| refused(&e))?;
    T::from_arg_matches(&matches).map_err(|e| refused(&e))
}

pub fn schema() -> Value {
    let mut properties = Map::new();
    for table in tables::ALL {
        let command = command(table);
        let mut schema = table_schema(&command, None);
        if command.has_subcommands() {
            let kinds = command.get_subcommands().map(|kind| table_schema(kind, Some(kind.get_name())));
            schema = json!({"oneOf": Vec::from_iter(kinds)});
        }
        if table.is_list {
            schema = json!({"type": "array", "items": schema});
        }
        properties.insert(table.name.to_owned(), schema);
    }
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#", "title": "The settings of a Zoneward zone",
        "type": "object", "additionalProperties": false, "properties": properties,
    })
}

fn table_schema(command: &Command, kind: Option<&str>) -> Value {
    let mut properties = Map::from_iter(keys(command).map(|arg| (key_of(arg).to_owned(), key_schema(arg))));
    let mut required = Vec::from_iter(keys(command).filter(|arg| arg.is_required_set()).map(key_of));
    if let Some(kind) = kind {
        properties.insert(KIND.to_owned(), json!({"const": kind}));
        required.push(KIND);
    }
    json!({"type": "object", "additionalProperties": false, "properties": properties, "required": required})
}

fn key_schema(arg: &Arg) -> Value {
    let choices = Vec::from_iter(arg.get_possible_values().iter().map(|value| value.get_name().to_owned()));
    let mut schema = if takes::<bool>(arg) {
        json!({"type": "boolean"})
    } else if !choices.is_empty() {
        json!({"enum": choices})
    } else if takes::<u8>(arg) || takes::<u16>(arg) || takes::<u32>(arg) || takes::<i32>(arg) || takes::<u64>(arg) {
        // Sizes, times and percentages have a unit.
        json!({"type": ["integer", "string"]})
    } else {
        json!({"type": "string"})
    };
    if is_list(arg) {
        schema = json!({"anyOf": [schema, {"type": "array", "items": schema}]});
    }
    schema["description"] = arg.get_help().map(ToString::to_string).unwrap_or_default().into();
    schema
}
