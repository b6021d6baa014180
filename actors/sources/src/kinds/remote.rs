//! The files of another computer or of a cloud drive as a source.
//!
//! A walk lists the folders, the comparison of local folders finds the changes, and a fetcher reads those ahead of the
//! packer. The computer may fall asleep at any time, so files come in an order, and an interrupted backup leaves its
//! work to the next.

pub mod access_test;
mod connections;
mod containers;
mod download;
mod fetch;
mod files;
mod first_login;
mod hidden;
mod ledger;
mod listing;
mod order;
mod patterns;
mod spool;
mod walk;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_model::sources::workloads::{Protocol, Workload};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::scan::walk::ExcludeFilter;
use zoneward_targets::remote::{AddressError, ENCRYPTION, ENCRYPTION_REQUIRED, RemoteAddress, RemoteFault};
use zoneward_targets::{Credentials, Url};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::files::ENCRYPTING_SERVERS;
use zoneward_zone::home::{StateDirError, io_at};
use zoneward_zone::util::paths::absolute;
use zoneward_zone::{Zone, open_credentials, seal_credentials};

use self::connections::RemoteConnections;
use self::files::RemoteFiles;
pub use self::hidden::HIDES;
pub use self::ledger::{Unfinished, stuck_files};
pub use self::patterns::{WINDOWS_CACHES, too_wide_excludes, usual_excludes};
use crate::consent::admission::AdmissionChecks;
use crate::excludes::own::stores;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, CleaningDepth, LeavingSources, SourceKind};
use crate::kinds::bucket::{excludes, seal_id};
use crate::kinds::shared::tool::WaitLimits;
use crate::preparation::begin_workload;
use crate::ready::ReadySource;
use crate::survey::Survey;
use crate::{Pass, PassPurpose, ReadingDevice, files_of};

/// The note of a backup whose computer fell asleep.
pub const CUT: &str = "it stopped responding. The data received so far is stored, and the next backup fetches the rest";

pub fn parse(protocol: Protocol, from: &str) -> Result<RemoteAddress, AddressError> {
    match protocol {
        Protocol::Smb => RemoteAddress::smb(from),
        Protocol::Sftp => RemoteAddress::sftp(from),
        Protocol::Rclone => RemoteAddress::rclone(from),
    }
}

/// `None` for a source of another kind, or with a wrong address.
pub fn address_of(source: &Source) -> Option<RemoteAddress> {
    let Workload::Remote(protocol) = source.workload()? else { return None };
    parse(protocol, source.reading.from.as_deref()?).ok()
}

/// Credentials are bound to their address, so that nobody can have them sent elsewhere.
fn seal_text(source: &Source) -> String {
    format!("{}://{}", source.kind_name(), source.reading.from.as_deref().unwrap_or_default())
}

pub fn seal(zone: &Zone, source: &Source, credentials: &Credentials) -> String {
    seal_credentials(zone.keys(), seal_id(&seal_text(source)), credentials)
}

/// The credentials of a source. `None` if it has none for its address.
pub fn login(zone: &Zone, source: &Source) -> Option<Credentials> {
    open_credentials(zone.keys(), seal_id(&seal_text(source)), source.reading.credentials.as_ref()?).ok()
}

fn unfit(source: &Source, why: impl Into<Text>) -> ZoneError {
    WorkloadError::Unfit(why.into()).of(&source.path)
}

/// Logs in, and lists the top folder. Gives the warnings about that server, and remembers whether it encrypts.
pub fn try_source(
    home: &Path,
    source: &Source,
    credentials: Credentials,
    stop: &Arc<AtomicBool>,
) -> Result<Vec<Text>, ZoneError> {
    let Some(address) = address_of(source) else { return Ok(Vec::new()) };
    let credentials = requiring_encryption(home, &address, credentials)?;
    let line = RemoteConnections::new(address.clone(), credentials, stop).map_err(|e| e.of(&source.path))?;
    let warnings = try_line(&line, first_login::protocol_of(&address)).map_err(|e| e.of(&source.path))?;
    remember_encryption(home, &address, &line)?;
    Ok(warnings)
}

fn try_line(line: &RemoteConnections, protocol: Protocol) -> Result<Vec<Text>, WorkloadError> {
    let warnings = first_login::log_in(line, protocol)?;
    line.wait(&line.list(Vec::new())).map_err(|fault| refusal(line, fault))?;
    Ok(warnings)
}

/// Why nothing of a source can be read.
fn refusal(line: &RemoteConnections, fault: RemoteFault) -> WorkloadError {
    match fault {
        _ if line.is_stopped() => WorkloadError::Stopped,
        RemoteFault::Silent(_) => WorkloadError::Asleep(fault.to_string()),
        RemoteFault::Refused(why) => WorkloadError::Failed(why),
        fault => WorkloadError::Failed(t!("cannot list its folder: {fault}")),
    }
}

/// Whether a source would store a target's files, or is among them.
pub fn overlaps(source: &Source, target: &Url) -> bool {
    let Some(RemoteAddress::Rclone(own)) = address_of(source) else { return false };
    let Url::Rclone(target) = target else { return false };
    let holds = |path: &str| path.is_empty() || !is_excluded(source, path.as_bytes(), true);
    target.path_to(&own).is_some() || own.path_to(target).is_some_and(|path| holds(&path))
}

/// Whether the source's patterns exclude a path, or a folder above it.
pub fn is_excluded(source: &Source, path: &[u8], is_dir: bool) -> bool {
    let Ok(fits) = filter(source) else { return false };
    fits(path, is_dir) || (0..path.len()).any(|end| path[end] == b'/' && fits(&path[..end], true))
}

fn filter(source: &Source) -> Result<ExcludeFilter, WorkloadError> {
    let patterns = excludes(source)?;
    let top = source.path.clone();
    Ok(Arc::new(move |path, is_dir| !patterns.is_empty() && patterns.matches(path, &absolute(&top, path), is_dir)))
}

/// Also excludes the zone's own backups, by whatever path the source leads to a target.
fn without_backups(zone: &Zone, excludes: ExcludeFilter) -> ExcludeFilter {
    let stores = stores(zone);
    Arc::new(move |path, is_dir| {
        (is_dir && path.rsplit(|byte| *byte == b'/').next().is_some_and(|name| stores.contains(name)))
            || excludes(path, is_dir)
    })
}

fn remove_unused(here: ReadingDevice<'_>) -> Vec<ZoneError> {
    Vec::from_iter(ledger::remove_unused(here).err().map(ZoneError::from))
}

pub(crate) struct RemoteKind;

impl AdmissionChecks for RemoteKind {
    fn check(&self, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
        let met = here.state.targets.values().find(|t| t.url.parse().is_ok_and(|url| overlaps(source, &url)));
        met.map_or(Ok(()), |target| {
            Err(unfit(source, t!("it overlaps the target {}. Exclude that folder, or choose another one", target.name)))
        })
    }
}

impl SourceKind for RemoteKind {
    /// A computer may sleep, and a login can lock an account. So only a drive is tried.
    fn probe(&self, _: &Path, source: &Source, timeouts: &WaitLimits) -> Result<Vec<Text>, WorkloadError> {
        if let Some(drive @ RemoteAddress::Rclone(_)) = address_of(source) {
            try_line(&RemoteConnections::new(drive, Credentials::default(), &timeouts.stop)?, Protocol::Rclone)?;
        }
        Ok(Vec::new())
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let address = address_of(source).ok_or_else(|| unfit(source, "its address cannot be used"))?;
        let open = |sealed: &String| open_credentials(pass.zone.keys(), seal_id(&seal_text(source)), sealed);
        let credentials = source.reading.credentials.as_ref().map(open).transpose();
        let credentials =
            credentials.map_err(|_| unfit(source, "its credentials were provided for a different address"))?;
        let home = pass.zone.home.dir();
        let credentials = requiring_encryption(home, &address, credentials.unwrap_or_default())?;
        let prepared = begin_workload(pass, source)?;
        let line = RemoteConnections::new(address.clone(), credentials, pass.stop).map_err(|e| e.of(&source.path))?;
        if pass.purpose == PassPurpose::Backup {
            remember_encryption(home, &address, &line)?;
        }
        let excludes = without_backups(pass.zone, filter(source).map_err(|e| e.of(&source.path))?);
        Ok(Box::new(RemoteFiles::new(pass, source, prepared, line, excludes)))
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Files
    }

    fn stored_facts(&self, zone: &Zone, _: &Checkpoint, source: &Source) -> Result<Option<SourceFacts>, ZoneError> {
        let mut facts = SourceFacts::default();
        facts.add("", "", Some(files_of(zone.state(), source.id)), None);
        Ok(Some(facts))
    }

    fn check_place(&self, zone: &Zone, source: &Source, scan: &Survey) -> Result<(), ZoneError> {
        let counts = &scan.scanned.counts;
        // A full backup has no base, and finds nothing gone.
        let had_files = counts.gone > 0 || (counts.unread == 0 && files_of(zone.state(), source.id) > 0);
        match counts.files == 0 && had_files {
            true => Err(WorkloadError::Empty("it previously had files to back up, but now has none").of(&source.path)),
            false => Ok(()),
        }
    }

    fn clean_up(&self, cleaning: Cleaning<'_>) -> Vec<ZoneError> {
        match cleaning.here {
            Some(here) if cleaning.depth >= CleaningDepth::Servers => remove_unused(here),
            _ => Vec::new(),
        }
    }

    fn release(&self, leaving: LeavingSources<'_>) -> Vec<ZoneError> {
        match leaving {
            LeavingSources::Source(here, _) => remove_unused(here),
            LeavingSources::Device(..) => Vec::new(),
        }
    }
}

// An SMB server chooses at each login whether to encrypt, and somebody on the network can make it seem that it cannot.
// So this node remembers each server that has encrypted, and requires that of it from then on.

/// The file whose existence says that a server has encrypted. `None` for protocols that have no such choice.
fn encryption_marker(home: &Path, address: &RemoteAddress) -> Option<PathBuf> {
    if !matches!(address, RemoteAddress::Smb(_)) {
        return None;
    }
    let (host, port) = address.computer()?;
    let name = sha256(&[format!("{}:{port}", host.to_lowercase()).as_bytes()]);
    Some(ENCRYPTING_SERVERS.path(home).join(name.to_string()))
}

/// The credentials for a login. They require encryption of a server that has encrypted, unless they say otherwise.
fn requiring_encryption(
    home: &Path,
    address: &RemoteAddress,
    given: Credentials,
) -> Result<Credentials, StateDirError> {
    match encryption_marker(home, address) {
        Some(path) if path.try_exists().map_err(io_at("look for", &path))? => {
            Ok(given.or(&Credentials::of([(ENCRYPTION, ENCRYPTION_REQUIRED)])))
        }
        _ => Ok(given),
    }
}

/// Remembers a server if it encrypts. A login that fails is for the caller's next request to report.
fn remember_encryption(home: &Path, address: &RemoteAddress, line: &RemoteConnections) -> Result<(), StateDirError> {
    let Some(path) = encryption_marker(home, address) else { return Ok(()) };
    if path.exists() {
        return Ok(());
    }
    let caveats = line.wait(&line.begin(0, |remote, _| remote.caveats()));
    if caveats.is_ok_and(|caveats| !caveats.is_unencrypted) {
        let folder = ENCRYPTING_SERVERS.path(home);
        fsx::create_dir_all(&folder, 0o700).map_err(io_at("create", &folder))?;
        fsx::write_durably(&path, &[], 0o600).map_err(io_at("write", &path))?;
    }
    Ok(())
}
