//! The size of a folder before it becomes a source. A thread counts it with the scan of a backup, while somebody asks.

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use actix_web::web::Data;
use parking_lot::Mutex;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::ids::SourceId;
use zoneward_sources::kinds::folder::exclude_rules::FolderRules;
use zoneward_sources::kinds::folder::scan::scan;
use zoneward_sources::survey::CompareMode;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::mounts::probe::refuse_silent;
use zoneward_zone::util::log::chain;

use crate::api::actions::sources::targets_in;
use crate::api::changes::aside;
use crate::api::registry::{Job, JobKind};
use crate::api::{Api, Problem};

/// The longest count.
const TIME_MAX: Duration = Duration::from_secs(300);
/// A count that nobody polls for this long ends, and is forgotten. A page without script polls every 30 s.
const UNASKED_MAX: Duration = Duration::from_secs(60);

/// A folder as a first backup without patterns would find it.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct Estimate {
    pub state: Counting,
    pub files: u64,
    pub bytes: u64,
    /// Paths that cannot be read.
    pub unread: u64,
    /// Why it `failed`.
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
    /// The names of the targets whose files it holds. Each backup would store the earlier ones again.
    pub targets: Vec<String>,
}

/// How far a count is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Counting {
    #[default]
    Running,
    Done,
    /// It ended after five minutes: there is more.
    Cut,
    Failed,
}

struct Count {
    path: PathBuf,
    so_far: Mutex<Estimate>,
    stop: AtomicBool,
}

impl JobKind for Count {
    type Output = Estimate;
    /// This includes stopped counts that are still blocked on a disk.
    const RUNNING_MAX: usize = 8;
    const BUSY: &str = "other folders are still being scanned";
    const KEPT_MAX: usize = 3;
    const KEPT: Duration = UNASKED_MAX;

    fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The count of a folder so far. The first request begins it.
pub async fn estimate(api: &Data<Api>, at: &str) -> Result<Estimate, Problem> {
    let own = api.clone();
    let at = at.to_owned();
    let path = aside(move || super::folders::place(&own, &at)).await??;
    let targets = targets_in(api, path.clone()).await?;
    let mut jobs = api.jobs.lock();
    if let Some(job) = jobs.find::<Count>(|job| job.kind.path == path) {
        let found = match job.result() {
            None => job.kind.so_far.lock().clone(),
            Some(result) => result?,
        };
        return Ok(Estimate { targets, ..found });
    }
    let own = api.clone();
    jobs.start(Count { path, so_far: Mutex::default(), stop: false.into() }, move |job| {
        let failed =
            |e| Estimate { state: Counting::Failed, why: Some(own.outside(&chain(&e))), ..Estimate::default() };
        Ok(count(&own, job).unwrap_or_else(failed))
    })?;
    for oldest in jobs.all::<Count>().skip(Count::KEPT_MAX) {
        oldest.forget();
    }
    Ok(Estimate { targets, ..Estimate::default() })
}

fn count(api: &Api, job: &Job<Count>) -> Result<Estimate, ZoneError> {
    let begun = Instant::now();
    let path = &job.kind.path;
    let source = Source::new(SourceId::default(), path.as_os_str().as_bytes().to_vec(), Vec::new());
    let live = real(path);
    refuse_silent(&live, &|_| false, false, &api.node.stop)?;
    let rules = FolderRules::new(&source, &api.home, &live)?;
    let mut scan = scan(&rules, &live, &live, std::iter::empty(), &Arc::default(), CompareMode::Changes, 1)?;
    loop {
        let is_over = scan.next().transpose().map_err(|e| ZoneError::Catalogs(e.into()))?.is_none();
        let files = scan.counts.files;
        let bytes = scan.counts.bytes;
        let unread = scan.counts.unread;
        let so_far = Estimate { files, bytes, unread, ..Estimate::default() };
        job.kind.so_far.lock().clone_from(&so_far);
        let is_wanted = !job.kind.stop.load(Ordering::Relaxed) && job.asked.lock().elapsed() <= UNASKED_MAX;
        if is_over || begun.elapsed() > TIME_MAX || !is_wanted {
            return Ok(Estimate { state: if is_over { Counting::Done } else { Counting::Cut }, ..so_far });
        }
    }
}
