//! An S3 bucket as a source. Objects become files, and their headers extended attributes.

mod compare;
mod fetch;
pub mod listing;
pub mod members;
pub mod restore;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_model::sources::names::{NamedBucket, SourceName};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{LayerId, TargetId};
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::DiffCounts;
use zoneward_sectors::scan::glob::Excludes;
use zoneward_targets::objects::Objects;
use zoneward_targets::{Credentials, S3Url, TargetError, Url};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::log::chain;
use zoneward_zone::{Zone, open_credentials, seal_credentials};

use self::compare::BucketComparison;
use self::fetch::ObjectFetcher;
use self::listing::BucketListing;
use crate::consent::admission::AdmissionChecks;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, LeavingSources, SourceKind};
use crate::kinds::shared::workload;
use crate::preparation::{PreparedFolder, begin_workload, end_workload};
use crate::ready::{ReadySource, SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{ScanFindings, Survey, SurveyBase};
use crate::{Pass, ReadingDevice, files_of, source_path};

/// Credentials are sealed for an id. This one binds them to their URL, so that nobody can have them sent elsewhere.
pub fn seal_id(url: &str) -> TargetId {
    TargetId(sha256(&[b"bucket\0", url.as_bytes()]).0.first_chunk().copied().unwrap_or_default())
}

/// The record of a bucket, if these credentials can list it.
pub fn record(
    zone: &Zone,
    url: &S3Url,
    credentials: &Credentials,
    stop: Arc<AtomicBool>,
) -> Result<NamedBucket, TargetError> {
    Objects::new(url, credentials, stop)?.list(None).wait()?;
    Ok(untried_record(zone, url, credentials))
}

pub fn untried_record(zone: &Zone, url: &S3Url, credentials: &Credentials) -> NamedBucket {
    let url = url.to_string();
    NamedBucket { credentials: seal_credentials(zone.keys(), seal_id(&url), credentials), url }
}

/// The record of a source's bucket, and the URL of its folder there. `store` is an address of the zone's own store.
fn locate<'a>(state: &'a State, name: &[u8], store: Option<&str>) -> Result<(&'a NamedBucket, S3Url), ZoneError> {
    let found = || {
        let bucket = state.bucket_of(name)?;
        let SourceName::Dfs(rest) = SourceName::parse(name) else { return None };
        let own = bucket.in_store().zip(store).map(|(name, host)| format!("s3+http://{host}/{name}"));
        let Url::S3(mut url) = own.as_ref().unwrap_or(&bucket.url).parse().ok()? else { return None };
        let below = str::from_utf8(rest).ok()?.split_once('/').map_or("", |(_, below)| below);
        url.folder = format!("{}/{below}", url.folder).trim_matches('/').to_owned();
        Some((bucket, url))
    };
    found().ok_or_else(|| ZoneError::Unmapped { path: String::from_utf8_lossy(name).into_owned().into() })
}

/// Whether a source is a bucket that is in or around a target's location.
pub fn overlaps(state: &State, name: &[u8], target: &Url) -> bool {
    let Url::S3(other) = target else { return false };
    // The store answers at every address of its nodes, so only the port identifies it.
    let engines = state.bucket_store().into_iter().flat_map(|store| store.engines.values());
    let mut ports = engines.filter_map(|engine| engine.contact.as_ref()).map(|contact| contact.api.port());
    let store = ports.any(|port| other.server.host.ends_with(&format!(":{port}"))).then_some(&*other.server.host);
    let Ok((_, own)) = locate(state, name, store) else { return false };
    let holds = |a: &S3Url, b: &S3Url| a.folder.is_empty() || Path::new(&b.folder).starts_with(&a.folder);
    (&other.server.host, &other.bucket) == (&own.server.host, &own.bucket) && (holds(&own, other) || holds(other, &own))
}

fn overlap(target: &str) -> WorkloadError {
    WorkloadError::Unfit(t!("it overlaps the target {target}. Use another folder in the bucket"))
}

/// A backup would store the last one again, and a restore could delete it.
fn refuse_targets(state: &State, name: &[u8]) -> Result<(), ZoneError> {
    let met = state.targets.values().find(|t| t.url.parse().is_ok_and(|url| overlaps(state, name, &url)));
    met.map_or(Ok(()), |target| Err(overlap(&target.name).of(name)))
}

/// This node's address of the zone's store. It is read from the state directory, so that no leader can have objects
/// sent elsewhere.
fn bucket_store(zone: &Zone) -> Result<String, WorkloadError> {
    let noted = HomeFile::<SocketAddr>::of(&files::STORE_API, zone.home.dir()).load_if_readable();
    let runs_store = zone.state().engine_on(zone.node()).is_some();
    let mut address = match noted {
        Some(address) if runs_store => address,
        _ => {
            return Err(WorkloadError::Missing(t!(
                "the store's buckets are accessible only from a node that runs the store: zoneward store ls"
            )));
        }
    };
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    Ok(address.to_string())
}

/// The objects of the source with this name.
pub fn open(zone: &Zone, name: &[u8], stop: Arc<AtomicBool>) -> Result<Objects, ZoneError> {
    refuse_targets(zone.state(), name)?;
    let is_own = zone.state().bucket_of(name).is_some_and(|bucket| bucket.in_store().is_some());
    let store = is_own.then(|| bucket_store(zone).map_err(|e| e.of(name))).transpose()?;
    let (bucket, url) = locate(zone.state(), name, store.as_deref())?;
    let credentials = open_credentials(zone.keys(), seal_id(&bucket.url), &bucket.credentials)?;
    Objects::new(&url, &credentials, stop).map_err(|e| WorkloadError::Failed(chain(&e)).of(name))
}

pub fn failed(objects: &Objects, e: &TargetError) -> WorkloadError {
    if objects.is_stopped() { WorkloadError::Stopped } else { WorkloadError::Failed(chain(e)) }
}

/// Whether the bucket has failed, and not only one of its objects. It is probed, because one error is inconclusive.
pub(crate) fn is_down(objects: &Objects) -> bool {
    objects.lists("").is_err()
}

pub(crate) struct BucketKind;

const UNFILLED: &str = "the store has recreated the bucket, and its objects have not been restored yet";

fn awaits_its_objects(zone: &Zone, source: &Source) -> bool {
    source.name().dfs_name().and_then(|name| zone.state().objects_to_restore(name)).is_some()
}

impl AdmissionChecks for BucketKind {
    /// It reads nothing of this node, and only with credentials that were given for this URL.
    fn check_allowed(&self, _: ReadingDevice<'_>, _: &Source) -> Result<(), ZoneError> {
        Ok(())
    }

    fn check(&self, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
        refuse_targets(here.state, &source.path)
    }
}

impl SourceKind for BucketKind {
    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        // Such a store does not run, and would be waited for.
        if awaits_its_objects(pass.zone, source) && pass.zone.state().bucket_store().is_some_and(|it| it.lacks() > 0) {
            return Err(WorkloadError::Empty(UNFILLED).of(&source.path));
        }
        let prepared = begin_workload(pass, source)?;
        let objects = open(pass.zone, &source.path, pass.stop.clone())?;
        let listing = BucketListing::of(&objects, source, pass.zone).map_err(|e| e.of(&source.path))?;
        let url = pass.zone.state().bucket_of(&source.path).map_or("", |bucket| bucket.url.as_str());
        let facts = SourceFacts::of_identity(url);
        Ok(Box::new(Listed { source: source.clone(), prepared, objects, listing, facts, failure: Arc::default() }))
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
        let state = zone.state();
        let counts = &scan.scanned.counts;
        let why = if counts.gone > 0 && awaits_its_objects(zone, source) {
            UNFILLED
        } else if counts.files == 0 && files_of(state, source.id) > 0 {
            "the bucket previously had objects to back up, but now has none"
        } else {
            return Ok(());
        };
        Err(WorkloadError::Empty(why).of(&source.path))
    }

    fn clean_up(&self, _: Cleaning<'_>) -> Vec<ZoneError> {
        Vec::new()
    }

    fn release(&self, _: LeavingSources<'_>) -> Vec<ZoneError> {
        Vec::new()
    }
}

pub(crate) fn excludes(source: &Source) -> Result<Excludes, WorkloadError> {
    Excludes::with_negation(&source.excludes).map_err(|e| WorkloadError::Unfit(Text::of(&e)))
}

/// A bucket whose listing is complete.
struct Listed {
    source: Source,
    prepared: PreparedFolder,
    objects: Objects,
    listing: BucketListing,
    facts: SourceFacts,
    /// Why the fetching ended early.
    failure: Arc<Mutex<Option<WorkloadError>>>,
}

impl SourceShape for Listed {
    fn note(&mut self, note: &Text) {
        self.prepared.notes.push(note.to_owned());
    }

    fn survey(&mut self, base: SurveyBase, _: usize, _: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        let mut comparison = BucketComparison::new(&self.listing, base);
        let steps = comparison.by_ref().try_fold(0u64, |steps, step| step.map(|_| steps + 1))?;
        let counts = DiffCounts { excluded: self.listing.excluded, ..comparison.counts };
        self.facts.add("", "", Some(counts.files), None);
        let scanned = ScanFindings { counts, ..ScanFindings::default() };
        let relies_on = comparison.relies_on;
        Ok(Survey { scanned, relies_on, any_change: steps > 0, live: source_path(&self.source), ..Survey::default() })
    }

    fn facts(&self) -> Option<SourceFacts> {
        Some(self.facts.clone())
    }

    fn scan_again(
        &mut self,
        base: SurveyBase,
        _: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        let fetcher =
            ObjectFetcher::new(BucketComparison::new(&self.listing, base), self.objects.clone(), self.failure.clone());
        Ok((Box::new(fetcher), Arc::default()))
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        workload::task(source, layer, estimate)
    }

    fn finish(&mut self, has_failed: bool, _: &mut DiffCounts) -> SourceVerdict {
        let failure = self.failure.lock().take().or(self.objects.is_stopped().then_some(WorkloadError::Stopped));
        end_workload(&mut self.prepared, has_failed, failure.map(|e| e.of(&self.source.path)))
    }
}
