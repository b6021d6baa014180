//! A browser must be able to add a database, a Compose project or a machine, but must not choose the address that this
//! node connects to. So this node discovers its running applications, and the caller only picks one of them by its id.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::discovery;

use super::{AddSource, ChangedSource, IfKnown, ReadChange, SharedPath, SourceReaders, SourceSettings};
use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

/// A database server, a Compose project or a machine.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Application {
    /// Its `from`, or else its `path`.
    pub id: String,
    pub kind: ApplicationKind,
    /// The name that its source would get.
    pub path: String,
    /// How to reach a database server.
    pub from: Option<String>,
    /// A folder or a project that is a source has this server's files.
    pub in_other_source: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApplicationKind {
    Database,
    Project,
    Machine,
}

pub fn find(state: &State, me: NodeId) -> Vec<Application> {
    let all = discovery::servers_now();
    let servers = all.iter().filter(|s| !s.is_source(state, me)).map(|s| Application {
        id: s.from(),
        kind: ApplicationKind::Database,
        path: s.free_name(state, me, &all),
        from: Some(s.from()),
        in_other_source: s.is_covered(state, me) || state.sources.values().any(|source| s.is_under(state, me, source)),
    });
    let named =
        |kind| move |path: String| Application { id: path.clone(), kind, path, from: None, in_other_source: false };
    let projects = discovery::uncovered_projects(state, me).into_iter().map(named(ApplicationKind::Project));
    let machines = discovery::uncovered_machines(state, me).into_iter().map(named(ApplicationKind::Machine));
    servers.chain(projects).chain(machines).collect()
}

/// Probes, allows and adds an application. The caller only picks it: this node supplies its name and its address.
pub fn add(cx: &OpContext, application: &str, id: SourceId) -> Result<OpOutcome<ChangedSource>, Failure> {
    cx.require_setup()?;
    let gone = "no such application is running on this node, or it is already a source";
    let found = find(&cx.state(), cx.me()).into_iter().find(|found| found.id == application);
    let found = found.ok_or_else(|| Failure::new(table::NO_SUCH_SOURCE, gone).missing(gone))?;
    let reading = ReadChange { from: found.from, is_found: true, ..ReadChange::default() };
    let request = AddSource {
        id,
        path: found.path.into(),
        readers: SourceReaders::Default,
        settings: SourceSettings { reading, ..SourceSettings::default() },
        if_known: IfKnown::ChangeOwn,
        shared_path: SharedPath::Literal,
        dry_run: false,
    };
    super::add(cx, request).map_err(|e| e.in_field("/id"))
}
