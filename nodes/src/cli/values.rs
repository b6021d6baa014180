//! People write `INFO`, `Latest` and `SMB://` as other programs taught them. So a value that is a word of the program
//! is taken in any letter case. Names, paths, patterns and tags are the person's own, and stay as they are typed.
//!
//! The rules are applied to the whole tree of commands, so a new option needs no attribute.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, PathBufValueParser, TypedValueParser};
use clap::{Arg, ArgMatches, Command};
use zoneward_base::message::Text;
use zoneward_ops::paths::stored_names::lower_scheme;
use zoneward_targets::input_file::{PipeId, pipe_of};

pub(super) fn command_in_any_case(command: Command) -> Command {
    command.mut_args(arg_in_any_case).mut_subcommands(command_in_any_case)
}

pub(super) fn arg_in_any_case(arg: Arg) -> Arg {
    if !arg.get_action().takes_values() {
        return arg;
    }
    let lowered = |name: OsString| OsString::from_vec(lower_scheme(name.as_bytes()));
    let parsed = arg.get_value_parser().type_id();
    if parsed == TypeId::of::<PathBuf>() {
        arg.value_parser(PathBufValueParser::new().map(move |path| PathBuf::from(lowered(path.into_os_string()))))
    } else if parsed == TypeId::of::<OsString>() {
        arg.value_parser(OsStringValueParser::new().map(lowered))
    } else {
        arg.ignore_case(true)
    }
}

/// Reads a value that holds no name: `latest`, an id, or a code.
pub(super) fn lower(text: &str) -> Result<String, Infallible> {
    Ok(text.to_ascii_lowercase())
}

/// Reads the name or the address of a source, where that is a text.
pub(super) fn source(text: &str) -> Result<String, Infallible> {
    if let Some(uri) = zoneward_sources::kinds::vm::URIS.iter().find(|uri| uri.eq_ignore_ascii_case(text)) {
        return Ok((*uri).to_owned());
    }
    Ok(String::from_utf8_lossy(&lower_scheme(text.as_bytes())).into_owned())
}

pub(super) fn zone_alias(text: &str) -> Result<zoneward_sectors::ids::ZoneAlias, Text> {
    text.to_ascii_lowercase().parse().map_err(|e: zoneward_sectors::ids::IdError| Text::of(&e))
}

/// Refuses two arguments that name one pipe. Both would get all of it, so a login could become the passphrase.
pub(super) fn check_pipes(command: &Command, matches: &ArgMatches) -> Result<(), Text> {
    // The innermost command has the global options too.
    if let Some((name, inner)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        return check_pipes(command, inner);
    }
    let mut readers = BTreeMap::new();
    for arg in command.get_arguments() {
        for value in matches.try_get_raw(arg.get_id().as_str()).ok().flatten().into_iter().flatten() {
            if let Some(pipe) = pipe_read_by(arg, Path::new(value))
                && let Some(other) = readers.insert(pipe, arg)
                && other.get_id() != arg.get_id()
            {
                return Err(t!("{other} and {arg} refer to the same pipe: use a separate pipe for each"));
            }
        }
    }
    Ok(())
}

fn pipe_read_by(arg: &Arg, value: &Path) -> Option<PipeId> {
    let stdin = Path::new("-");
    match arg.get_id().as_str() {
        "stdin" if value == Path::new("true") => pipe_of(stdin),
        "url" | "target" if value == stdin => pipe_of(stdin),
        _ if arg.get_value_names().is_some_and(|names| names.iter().any(|name| name.as_str() == "FILE")) => {
            pipe_of(value)
        }
        _ => None,
    }
}
