//! Finds the kind of a source, and hands the first steps of a backup to that kind. Only this module lists all kinds.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::Workload;
use zoneward_zone::errors::ZoneError;

use crate::consent::admission::{self, AdmissionChecks, Admitted};
use crate::kind::SourceKind;
use crate::kinds::shared::tool::WaitLimits;
use crate::kinds::{bucket, database, disk, docker, folder, import, remote, stream, vm};
use crate::ready::ReadySource;
use crate::{Pass, ReadingDevice};

/// Stopped containers are started first: a command after a source, or a database, may need them.
pub(crate) const KINDS: [&dyn SourceKind; 9] = [
    &docker::Docker,
    &folder::Folder,
    &vm::Vm,
    &disk::Disk,
    &database::DatabaseKind,
    &stream::Stream,
    &bucket::BucketKind,
    &remote::RemoteKind,
    &import::Import,
];

/// Like [`kind_of`], also for the kinds that a name does not reveal.
pub(crate) fn kind_in(state: &State, source: &Source) -> &'static dyn SourceKind {
    if source.taken_ms.is_some() {
        &import::Import
    } else if state.bucket_of(&source.path).is_some() {
        &bucket::BucketKind
    } else {
        kind_of(&source.path)
    }
}

fn kind_of(name: &[u8]) -> &'static dyn SourceKind {
    match SourceName::parse(name).workload() {
        None => &folder::Folder,
        Some(Workload::Stream) => &stream::Stream,
        Some(Workload::Docker) => &docker::Docker,
        Some(Workload::Database(_)) => &database::DatabaseKind,
        Some(Workload::Disk) => &disk::Disk,
        Some(Workload::Vm) => &vm::Vm,
        Some(Workload::Remote(_)) => &remote::RemoteKind,
    }
}

/// Tries the programs and the server that a workload needs, and returns warnings. The zone need not have the source
/// yet.
pub fn probe(here: ReadingDevice<'_>, source: &Source, stop: &Arc<AtomicBool>) -> Result<Vec<Text>, ZoneError> {
    let source = &admit_to_probe(here, source)?;
    kind_of(&source.path).probe(here.home, source, &WaitLimits::of(source, stop)).map_err(|e| e.of(&source.path))
}

/// Fails if this node cannot read a source, or must never store it. The source need not be added or allowed yet.
pub fn check(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    AdmissionChecks::check(kind_in(here.state, source), here, source)
}

/// Like [`check`], for a source that is about to be read: it must be this node's, and allowed here.
pub fn admit(here: ReadingDevice<'_>, source: &Source) -> Result<Admitted, ZoneError> {
    admission::admit_as(kind_in(here.state, source), here, source)
}

/// Like [`admit`], for work that stores nothing, such as trying a source's settings.
pub(crate) fn admit_to_probe(here: ReadingDevice<'_>, source: &Source) -> Result<Admitted, ZoneError> {
    admission::admit_to_probe_as(kind_in(here.state, source), here, source)
}

pub fn prepare(pass: Pass<'_>, source: &Admitted) -> Result<ReadySource, ZoneError> {
    kind_in(pass.zone.state(), source).prepare(pass, source)
}
