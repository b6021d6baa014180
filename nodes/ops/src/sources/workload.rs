//! A *workload* is a source that is not a folder, such as a database, a disk or a machine. Its settings name a server,
//! a password file or a command, so they decide what this node connects to and runs.
//!
//! [`check`] refuses settings that do not apply to the source's kind. [`admit`] records this node's consent and tries
//! the connection, but only for settings that were given on this node: otherwise a token could have any file sent to
//! its own server.

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::{DatabaseFamily, Workload};
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::allowed;
use zoneward_sources::kinds::shared::server_address::ServerLogin;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::state::dry_run::DryRunDepth;

use super::remote;
use super::settings::ReadChange;
use crate::errors::{Failure, table};
use crate::text::units::show_path;
use crate::{Caller, OpContext};

pub(super) fn unfit(field: &str, what: impl Into<Text>) -> Failure {
    let what = what.into();
    Failure::new(table::WORKLOAD_UNFIT, &what).at(field, what)
}

/// The stored form of a name. The error does not repeat it: people type URLs with passwords here.
pub(super) fn path(name: SourceName<'_>) -> Result<Vec<u8>, Failure> {
    let path = name.normalised();
    if SourceName::parse(&path).is_valid() {
        return Ok(path);
    }
    let (rule, example) = match name.workload() {
        Some(Workload::Disk | Workload::Vm) => (
            "the name after :// may contain only letters, digits and -_.",
            "for example: zoneward source add disk://system --from DEVICE. Specify a libvirt virtual machine by its \
             name or UUID",
        ),
        Some(Workload::Remote(_)) => (
            "the name after :// is only a label of letters, digits and -_. Specify the address with --from",
            "for example: zoneward source add smb://ann --from ann-laptop.local/Users/Ann --credentials-file FILE",
        ),
        _ => (
            "the name after :// is a label of letters, digits and -_. for a whole server, project or stream",
            "for example: zoneward source add postgres://main --from USER@HOST:PORT --password-file FILE",
        ),
    };
    Err(unfit("/path", rule).help(example))
}

/// Makes a typed path of a disk or a QMP socket absolute.
pub(super) fn complete_path(cx: &OpContext, source: &mut Source) {
    let is_here = matches!(cx.caller, Caller::Typed) && source.has_images() && source.is_on(cx.me());
    if is_here
        && let Some(from) = &mut source.reading.from
        && !from.contains("://")
        && let Ok(path) = std::path::absolute(&from)
    {
        *from = path.display().to_string();
    }
}

/// Whether a source has files, databases, volumes or disks that a pattern can exclude.
pub fn has_parts(source: &Source) -> bool {
    matches!(
        source.workload(),
        None | Some(
            Workload::Docker | Workload::Vm | Workload::Database(DatabaseFamily::Postgres | DatabaseFamily::Mariadb)
        )
    ) || source.is_remote()
}

/// Refuses the settings that a source of any kind would ignore.
pub(super) fn check(state: &State, source: &Source) -> Result<(), Failure> {
    let kind = source.workload();
    let reading = &source.reading;
    let is_salvaged =
        kind == Some(Workload::Disk) && source.excludes == [zoneward_sources::kinds::disk::salvage::PATTERN];
    let takes_snapshot = match reading.snapshot {
        SnapshotKind::Auto => true,
        _ if state.bucket_of(&source.path).is_some() || source.is_remote() => false,
        SnapshotKind::Reflink | SnapshotKind::Command => kind.is_none(),
        SnapshotKind::Off if kind == Some(Workload::Vm) => true,
        _ => !source.is_dumped() && !source.has_images(),
    };
    let is_folder = kind.is_none() && state.bucket_of(&source.path).is_none();
    let filters = &source.filters;
    let misfits = [
        ("--command", "/path", reading.command.is_some() && kind != Some(Workload::Stream)),
        (
            "--from",
            "/from",
            reading.from.is_some() && !source.is_database() && !source.has_images() && !source.is_remote(),
        ),
        ("--password-file", "/password_file", reading.password_file.is_some() && !source.is_database()),
        ("--drill", "/path", reading.drill.is_some() && !source.takes_drills()),
        ("--exclude", "/excludes", !source.excludes.is_empty() && !has_parts(source) && !is_salvaged),
        ("--snapshot", "/path", !takes_snapshot),
        ("--exclude-caches", "/exclude_caches", source.exclude_caches && source.is_remote()),
        ("--exclude-larger-than", "/exclude_larger_than", filters.larger_than.is_some() && !is_folder),
        ("--exclude-if-present", "/exclude_if_present", !filters.if_present.is_empty() && !is_folder),
        ("--ignore-file-name", "/ignore_file_name", filters.ignore_file_name.is_some() && !is_folder),
        ("--one-file-system", "/one_file_system", source.one_file_system && source.is_remote()),
        ("--expect-every", "/path", source.expect_every_s.is_some() && (source.is_dumped() || source.has_images())),
    ];
    if let Some((option, field, _)) = misfits.into_iter().find(|(.., is_misfit)| *is_misfit) {
        return Err(unfit(field, t!("this {option} does not apply to {}", show_path(&source.path))));
    }
    if kind.is_some() && source.nodes.len() != 1 {
        return Err(unfit("/nodes", "a source of this type must belong to exactly one node"));
    }
    if reading.password_file.as_ref().is_some_and(|path| !path.starts_with('/')) {
        return Err(unfit("/password_file", "the password file needs an absolute path"));
    }
    match (kind, reading.from.as_deref()) {
        (Some(Workload::Disk | Workload::Vm), Some(path)) if path.starts_with('/') => Ok(()),
        (Some(Workload::Remote(_)), _) => Ok(()),
        (Some(Workload::Disk), _) => {
            Err(unfit("/from", "a disk needs --from with the path of a block device or an image file"))
        }
        (Some(Workload::Vm), uri) if uri.is_none_or(|uri| zoneward_sources::kinds::vm::URIS.contains(&uri)) => Ok(()),
        (Some(Workload::Vm), _) => Err(unfit(
            "/from",
            "for a virtual machine, --from is qemu:///system, qemu:///session or the path of a QMP socket. Zoneward \
             must run on the machine's host",
        )),
        (_, from) => from.map(ServerLogin::parse).transpose().map(drop).map_err(|why| unfit("/from", why)),
    }
}

/// Probes and allows a workload before the zone learns of it, and returns warnings.
///
/// That is done only for settings that were typed, found or allowed on this node. Otherwise a token or another node
/// could have the first line of any file sent to its own server.
pub(super) fn admit(
    cx: &OpContext,
    before: Option<&Source>,
    source: &Source,
    typed: &ReadChange,
) -> Result<Vec<Text>, Failure> {
    let is_password_file_typed = typed.password_file.is_some() || source.reading.password_file.is_none();
    let is_all_typed = typed.from.is_some() && is_password_file_typed;
    // Unchanged settings may have come from another node.
    let is_known_here = match before {
        Some(old) if !is_all_typed => allowed::has_workload(cx.home(), old, allowed::WorkloadUse::Read)?,
        _ => true,
    };
    let is_trusted = matches!(cx.caller, Caller::Typed)
        || typed.is_found
        || remote::is_given_in_console(cx, typed.credentials.as_ref());
    if !is_trusted || !is_known_here || cx.rehearsal() == Some(DryRunDepth::Offline) {
        return Ok(Vec::new());
    }
    let is_new = before.is_none()
        || typed.from.is_some()
        || typed.password_file.is_some()
        || typed.command.is_some()
        || typed.credentials.is_some();
    // The command before a backup may be what starts the server.
    let can_try = is_new && source.is_on(cx.me()) && source.reading.before.is_none();
    let was_allowed = allowed::has_workload(cx.home(), source, allowed::WorkloadUse::Read)?;
    allowed::allow_typed_workload(cx.home(), cx.me(), source)?;
    let probe = || -> Result<Vec<Text>, ZoneError> {
        let mut warnings = remote::try_login(cx, source, typed.credentials.as_ref())?;
        let state = cx.state();
        let here = ReadingDevice { home: cx.home(), state: &state, node: cx.me() };
        warnings.extend(zoneward_sources::probe(here, source, &cx.stop())?);
        Ok(warnings)
    };
    let tried = if can_try { probe() } else { Ok(Vec::new()) };
    // The probe needs the consent. A failure or a dry run must not leave a new one behind.
    if (tried.is_err() || cx.is_rehearsal()) && !was_allowed {
        allowed::disallow_workload(cx.home(), source)?;
    }
    let warnings = tried.map_err(unusable)?;
    Ok(warnings.iter().map(|warning| t!("{}: {warning}", show_path(&source.path))).collect())
}

pub(super) fn unusable(e: ZoneError) -> Failure {
    let help = match e {
        ZoneError::Workload { source: WorkloadError::Unreached(..), .. } => return Failure::from(e),
        ZoneError::Workload { source: WorkloadError::Asleep(_), .. } => {
            "nothing was changed. Wake that computer, and try again"
        }
        _ => "nothing was changed; zoneward explain ZW-1430 lists the requirements for each source type",
    };
    Failure::from(e).help(help)
}
