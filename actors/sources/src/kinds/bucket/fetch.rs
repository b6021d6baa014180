//! Fetches the changed objects ahead of the packer, and hands them over in order.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::limits::SMALL_FILE_MAX;
use zoneward_sectors::ransomware::content_profile::HEAD_LEN;
use zoneward_sectors::scan::diff::{EntryChange, FetchedBody, FetchedEntry};
use zoneward_sectors::scan::walk::FallbackEntry;
use zoneward_sectors::tree::entry::Entry;
use zoneward_targets::objects::{Object, ObjectDownload, Objects, PIECE_LEN, PendingRequest};
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::chain;

use super::compare::{BucketComparison, BucketStep};
use super::listing::ListingRow;
use super::members::entry_of;
use super::{failed, is_down};

/// The bytes that are fetched ahead. A request weighs at least a 32nd of them, and any other step a 1024th.
const AHEAD_LEN: u64 = 16 << 20;

pub(super) struct ObjectFetcher {
    steps: BucketComparison,
    objects: Objects,
    ahead: VecDeque<(BucketStep, Option<Request>)>,
    weight: u64,
    failure: Arc<Mutex<Option<WorkloadError>>>,
}

enum Request {
    Content(PendingRequest<ObjectDownload>),
    Head(PendingRequest<(Object, Vec<u8>)>),
}

impl BucketStep {
    fn object(&self) -> Option<&Object> {
        if let Self::Fetch(row, _) | Self::FetchHead(row, _) = self { row.object.as_ref() } else { None }
    }

    fn weight(&self) -> u64 {
        match (self, self.object()) {
            (_, None) => AHEAD_LEN / 1024,
            (Self::FetchHead(..), Some(_)) => AHEAD_LEN / 32,
            (_, Some(object)) => object.size.clamp(AHEAD_LEN / 32, PIECE_LEN),
        }
    }
}

impl ObjectFetcher {
    pub fn new(steps: BucketComparison, objects: Objects, failure: Arc<Mutex<Option<WorkloadError>>>) -> Self {
        Self { steps, objects, ahead: VecDeque::new(), weight: 0, failure }
    }

    fn is_deleted(&self, object: Option<&Object>) -> bool {
        object.is_some_and(|object| matches!(self.objects.lists(&object.key), Ok(false)))
    }

    fn ask(&self, step: &BucketStep) -> Option<Request> {
        let object = step.object()?;
        match step {
            BucketStep::FetchHead(..) => Some(Request::Head(self.objects.get_head(&object.key, HEAD_LEN as u64))),
            _ => Some(Request::Content(self.objects.get(&object.key, object.size))),
        }
    }

    fn change(&mut self) -> Result<Option<EntryChange>, CatalogError> {
        loop {
            while self.weight < AHEAD_LEN
                && let Some(step) = self.steps.next().transpose()?
            {
                let request = self.ask(&step);
                self.weight += step.weight();
                self.ahead.push_back((step, request));
            }
            let Some((step, request)) = self.ahead.pop_front() else { return Ok(None) };
            self.weight -= step.weight();
            match (step, request) {
                (BucketStep::Known(change), _) => return Ok(Some(*change)),
                (BucketStep::Fetch(row, fallback), Some(Request::Content(asked))) => {
                    return Ok(self.fetched(row, fallback, Some(asked)));
                }
                (BucketStep::Fetch(row, fallback), _) => return Ok(self.fetched(row, fallback, None)),
                (BucketStep::FetchHead(row, stored), request) => {
                    let mut entry = None;
                    if let Some(Request::Head(asked)) = request {
                        match asked.wait() {
                            Ok((got, head)) => entry = with_form(&row, &stored, &got, &head),
                            Err(e) if is_down(&self.objects) => {
                                *self.failure.lock() = Some(failed(&self.objects, &e));
                                return Ok(None);
                            }
                            // The backup has the object's content, and the next one tries again.
                            Err(_) => {}
                        }
                    }
                    if entry.is_some() || self.steps.is_whole() {
                        return Ok(Some(EntryChange::Keep(entry.unwrap_or(*stored))));
                    }
                }
            }
        }
    }

    /// `None` if the server is down, which ends the backup.
    fn fetched(
        &self,
        ListingRow { path, is_folder, object: listed }: ListingRow,
        fallback: FallbackEntry,
        asked: Option<PendingRequest<ObjectDownload>>,
    ) -> Option<EntryChange> {
        let (object, body) = match asked.map(PendingRequest::wait) {
            // A proxy that rewrites keys returns 404 for objects that exist. No backup would ever have them, or report
            // that.
            Some(Err(e)) if e.is_not_found() && !is_folder && self.is_deleted(listed.as_ref()) => {
                (listed, FetchedBody::Failed(io::ErrorKind::NotFound.into()))
            }
            Some(Err(e)) if is_down(&self.objects) => {
                *self.failure.lock() = Some(failed(&self.objects, &e));
                return None;
            }
            // The objects below a folder need it, even if its marker cannot be read.
            Some(Err(_)) if is_folder => (listed, FetchedBody::Short(Vec::new())),
            None => (None, FetchedBody::Short(Vec::new())),
            Some(Err(e)) => (listed, FetchedBody::Failed(io::Error::other(chain(&e)))),
            Some(Ok(download)) if listed.as_ref().is_some_and(|listed| is_recoded(listed, &download.object)) => (
                listed,
                FetchedBody::Failed(io::Error::other(t!(
                    "the server compresses or decompresses it in transit, so its original bytes cannot be fetched"
                ))),
            ),
            // It keeps the time of the listing, which is exact. If it was replaced since, the next backup fetches it
            // again.
            Some(Ok(download)) => {
                let object = listed.map(|listed| Object { modified_ms: listed.modified_ms, ..download.object.clone() });
                (object, if is_folder { FetchedBody::Short(Vec::new()) } else { body_of(download) })
            }
        };
        Some(EntryChange::Fetched(
            FetchedEntry { entry: entry_of(path, object.as_ref(), is_folder), body, fallback }.into(),
        ))
    }
}

/// The stored entry with the form of these first bytes. `None` if they are not those of the listed object.
fn with_form(row: &ListingRow, stored: &Entry, got: &Object, head: &[u8]) -> Option<Entry> {
    let listed = row.object.as_ref()?;
    if got.size == listed.size && got.etag == listed.etag { stored.with_form(&row.path, head) } else { None }
}

/// Whether an object came with other bytes than it has. Such an answer has a weak ETag, or the same with another
/// length.
fn is_recoded(listed: &Object, got: &Object) -> bool {
    got.size != listed.size && (got.etag.is_empty() || got.etag.starts_with("W/") || got.etag == listed.etag)
}

fn body_of(mut download: ObjectDownload) -> FetchedBody {
    if download.object.size >= SMALL_FILE_MAX {
        return FetchedBody::Long(Box::new(download));
    }
    let mut content = vec![0; download.object.size as usize];
    download.read_exact(&mut content).map_or_else(FetchedBody::Failed, |()| FetchedBody::Short(content))
}

impl Iterator for ObjectFetcher {
    type Item = Result<EntryChange, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.change().transpose()
    }
}
