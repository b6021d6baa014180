//! Searches the stored names, as `find` does. The hits are bounded, and come in the same view as a folder.

use std::collections::BTreeMap;

use actix_web::web::Data;
use zoneward_base::message::Text;
use zoneward_ops::text::units::show_path;
use zoneward_restore::history::{CheckpointRef, History, LastSighting, SearchTerms};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::sources_of;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::tree::entry::{EntryKind, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use super::{BrowseOptions, FileView, FilesView, OwnerOnlySources, devices, fill, frame, stored_name, taken};
use crate::api::file_jobs::{FileJobLane, run_job, run_job_at};
use crate::api::queries::alarms;
use crate::api::{Api, Problem};

/// Hits of one search.
const HITS_MAX: usize = 200;
/// Bytes of a search's text.
const QUERY_LEN_MAX: usize = 255;

/// The first [`HITS_MAX`] names that contain each word of a text. A text with `*` or `/` is a pattern. Case
/// and accents do not matter.
pub async fn search(api: &Data<Api>, text: &str, manner: &BrowseOptions) -> Result<FilesView, Problem> {
    let sought = match text.trim() {
        text if text.is_empty() || text.len() > QUERY_LEN_MAX || text.contains('\0') => {
            return Err(Problem::value("q", t!("expected 1 to {QUERY_LEN_MAX} bytes, without a zero byte")));
        }
        text if text.contains(['*', '/']) => {
            SearchTerms::any_case(text).map_err(|e| Problem::value("q", Text::of(&e)))?
        }
        text => SearchTerms::words(text),
    };
    let (view, on) = frame(&api.now(), manner)?;
    let Some((on, when)) = on else { return Ok(view) };
    let followed: Vec<SourceId> = manner.followed(api, b"/").into_iter().map(|(id, _)| id).collect();
    let deleted_versions = manner.share.deleted_versions(&api.now(), api.node.id(), (on.checkpoint, when), &[]);
    let view = FilesView { moments: !followed.is_empty(), deleted_versions, ..view };
    let question = Query { on, sought, deleted: manner.deleted, threads: api.node.threads };
    let reader = (api, &manner.share);
    let lane = (FileJobLane::Search, manner.timeouts.0);
    let found = match view.moments {
        true => run_job(reader, lane, followed, question, find).await?,
        false => run_job_at(reader, lane, (on.checkpoint, when, Vec::new()), question, find_in_view).await?,
    };
    let view = fill(api, view, found, manner).await?;
    let hits = view.items.iter().map(|hit| stored_name("path", &hit.path)).collect::<Result<Vec<_>, _>>()?;
    Ok(if hits.is_empty() { view } else { view.with_alarms(api, &manner.share, (on, when), &hits) })
}

#[derive(Debug)]
struct Query {
    on: CheckpointRef,
    sought: SearchTerms,
    deleted: bool,
    threads: usize,
}

fn find_in_view(view: &ZoneAtTime, history: &History, q: Query) -> Result<FilesView, ZoneError> {
    let on = CheckpointRef { checkpoint: view.checkpoint, ..q.on };
    Ok(FilesView { taken: taken(view), ..find(&view.zone, history, Query { on, ..q })? })
}

fn find(zone: &Zone, history: &History, q: Query) -> Result<FilesView, ZoneError> {
    let newest = history.newest()?;
    let (history, on) = newest.as_ref().map_or((history, q.on), |(history, on)| (history, *on));
    let search = history.search(q.sought, q.threads);
    let mut hits: Vec<LastSighting> = match q.deleted {
        true => search.first_ever(on.checkpoint, HITS_MAX + 1)?,
        false => search.first(&[on], HITS_MAX + 1)?.into_iter().map(|(at, item)| LastSighting::of(at, item)).collect(),
    };
    let more = hits.len() > HITS_MAX;
    hits.truncate(HITS_MAX);
    hits.sort_by(|a, b| b.last.seq.cmp(&a.last.seq).then_with(|| path_cmp(&a.name, &b.name)));
    let mut items = Vec::new();
    let mut shut = OwnerOnlySources::of(zone);
    let mut held = BTreeMap::new();
    for mut hit in hits {
        // A further name of a file is stored without its size.
        if hit.moment_ms.is_none() && hit.item.as_ref().is_some_and(|item| item.meta.kind == EntryKind::HardLink) {
            hit.item = history.item(hit.last.checkpoint, &hit.name)?.or(hit.item.take());
        }
        let is_there = hit.last.checkpoint == on.checkpoint;
        let view = match is_there {
            true => FileView::of(&hit.name, hit.item.as_ref()),
            false => FileView::gone(history, on.checkpoint, &hit),
        };
        // Only the history knows the checkpoint of the newest recovery point.
        let stored = if is_there { q.on.checkpoint } else { hit.last.checkpoint };
        let held = held.entry(stored).or_insert_with(|| sources_of(zone, stored));
        let devices = devices(zone, held, |source| is_within(&hit.name, source));
        items.push(FileView { owner_only: shut.holds(stored, &hit.name), devices, ..view });
    }
    let owner_only = history.closed(on.checkpoint).iter().map(|held| show_path(&held.name)).collect();
    let mut alarms = alarms::of_moments(zone, &history.corrupted_moments(zone)?);
    alarms.retain(|alarm| items.iter().any(|hit| is_within(hit.path.as_bytes(), alarm.name.as_bytes())));
    Ok(FilesView { items, more, owner_only, alarms, doubts: history.doubts(), ..FilesView::default() })
}
