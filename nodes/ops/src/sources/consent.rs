//! Any node can add a source for another one, so a stolen node could have it read any file, or run any command.
//!
//! Each node therefore keeps its own list of allowed paths, commands and workloads, outside the zone's state. These two
//! operations, `source allow` and its reverse, edit that list. Commands are allowed only exactly as they are now, and
//! only for a caller that has shown them.

use std::path::{Path, PathBuf};

use zoneward_sectors::ids::SourceId;
use zoneward_sources::consent::allowed;
use zoneward_sources::kinds::folder::permitted::is_permitted;

use super::known;
use crate::errors::{Failure, table};
use crate::text::units::shown;
use crate::{OpContext, OpOutcome};

#[derive(Debug)]
pub struct AllowRequest {
    pub source: Option<SourceId>,
    /// The folder that is allowed if there is no source, or if this node does not read it.
    pub folder: Option<PathBuf>,
    /// Allows the source's commands too, as they are now. Only the command line does, which shows them.
    pub with_commands: bool,
}

#[derive(Debug)]
pub struct Allowed {
    pub path: Option<PathBuf>,
    /// Whether the source's commands were allowed.
    pub commands: bool,
}

/// Lets the zone read a source or a folder on this node. The front end checks that the caller may decide that.
pub fn allow(cx: &OpContext, request: AllowRequest) -> Result<OpOutcome<Allowed>, Failure> {
    let state = cx.state();
    let source = match request.source {
        Some(id) => Some(known(&state, id)?),
        None => None,
    };
    let path = source.and_then(|source| state.folder_read_by(cx.me(), source)).or(request.folder);
    let mut commands = None;
    if request.with_commands
        && let Some(source) = source
    {
        // A source without a folder here, such as a database, has only its settings to allow.
        let has_commands = source.reading.commands().next().is_some();
        if has_commands || path.is_none() {
            commands = Some(source);
        }
    }
    let Some(consent) = cx.consent(&state) else { return Err(not_a_reader()) };
    if path.is_none() && commands.is_none() {
        return Err(not_a_reader());
    }
    if let Some(path) = &path {
        consent.allow(path)?;
    }
    if let Some(source) = commands {
        allowed::allow(cx.home(), source.id, &source.reading)?;
        if source.workload().is_some() {
            allowed::allow_workload(cx.home(), cx.me(), source)?;
        }
    }
    Ok(OpOutcome::new(Allowed { path, commands: commands.is_some() }))
}

fn not_a_reader() -> Failure {
    let why = "this node does not read the source";
    Failure::new(table::CONFLICT, why).conflict(why)
}

/// Removes a typed path, or that of the source which it means, from this node's allowlist. Returns the listed path.
pub fn disallow(cx: &OpContext, typed: &Path, source: Option<SourceId>) -> Result<OpOutcome<PathBuf>, Failure> {
    let state = cx.state();
    let consent = cx.consent(&state).ok_or_else(not_a_reader)?;
    let source = source.and_then(|id| state.sources.get(&id));
    if let Some(workload) = source
        && workload.workload().is_some()
    {
        allowed::disallow_workload(cx.home(), workload)?;
        return Ok(OpOutcome::new(zoneward_sources::source_path(workload)));
    }
    let of_source = source.and_then(|s| state.folder_read_by(cx.me(), s));
    let meant = [of_source, std::path::absolute(typed).ok(), Some(zoneward_zone::home::real(typed))];
    let listed = consent.paths()?;
    let Some(path) = meant.into_iter().flatten().find(|path| listed.contains(path)) else {
        return Err(Failure::new(
            table::NO_SUCH_SOURCE,
            t!("{} is not on this node's list of allowed paths", shown(typed)),
        )
        .help("zoneward source ls shows the allowed paths"));
    };
    consent.disallow(&path)?;
    let is_still_permitted = match source {
        Some(source) => is_permitted(consent, source, &Default::default())? == Some(true),
        None => false,
    };
    let mut warnings = Vec::new();
    if is_still_permitted || consent.paths()?.iter().any(|above| path.starts_with(above)) {
        warnings.push(t!(
            "it can still be read: it is inside another allowed path, or on a share that another node also uses"
        ));
    }
    Ok(OpOutcome::with_warnings(path, warnings))
}
