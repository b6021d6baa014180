//! The REST API of a node, under `/api/v1`: HTTP/1.1 on the loopback interface, and over TLS if that is asked for.
//! The same servers carry the console's pages.
//!
//! A request passes [`crate::api::protocol::middleware`] (host, headers, token, limits, and every failure as a
//! problem), then [`protocol::envelope`], then its handler. [`protocol::openapi`] is the one list of handlers:
//! what is not in it is not served, and what is served is described. Rules and examples: `docs/dev/api.md`.

pub mod actions;
pub mod changes;
mod difference;
pub mod download;
mod events;
pub mod file_jobs;
mod metrics;
mod pictures;
pub mod protocol;
pub mod queries;
mod registry;
pub mod routes;
pub mod share;
pub mod steps;
pub mod views;
pub mod waits;
mod watch;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_actors::node::RunningNode;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_ops::NodeReports;
use zoneward_sectors::ids::SourceId;

pub use crate::api::protocol::middleware::{ForPage, names_no_host, problem_of};
pub use crate::api::protocol::openapi::document;
pub use crate::api::protocol::problem::{PROBLEM, Problem, ProblemBody};
pub use crate::api::protocol::serve::{ApiServer, Listener, Listeners, bind, bind_tls, start_small};
pub use crate::api::protocol::tls::OverTls;
use crate::console_auth::ConsoleAuth;

/// Bytes of a body.
pub const BODY_LEN_MAX: usize = 1 << 20;
/// Bytes of all headers of a request; the server below reads at most 128 KiB.
pub const HEADERS_LEN_MAX: usize = 16 << 10;
/// Most items on one page.
pub const PAGE_MAX: usize = 1000;
/// Items on a page if the request gives no limit.
pub const PAGE: usize = 100;
/// How long a read waits for `min_revision`.
const BEHIND_WAIT: Duration = Duration::from_secs(5);
/// How long the nodes' reports are cached.
const REPORTS_AGE: Duration = Duration::from_secs(1);
/// The same while the [`watch`] asks for them by itself.
const WATCHED_AGE: Duration = Duration::from_millis(2500);

/// The context of every handler: the node, and the API's own counters and caches.
pub struct Api {
    pub node: Arc<RunningNode>,
    pub console_auth: Arc<ConsoleAuth>,
    /// The path of the state directory. No response shows it.
    home: PathBuf,
    reports: Mutex<Option<(Instant, NodeReports)>>,
    /// Held while the nodes are asked for their reports.
    asking: Mutex<()>,
    past: zoneward_ops::health::activity_log::ActivityLog,
    pub marks: watch::WatchTimes,
    rates: crate::api::protocol::rate_limit::Rates,
    failures: crate::api::protocol::rate_limit::Failures,
    times: crate::api::protocol::request_times::RequestTimes,
    tally: metrics::tally::Tally,
    events: Arc<events::Events>,
    levels: crate::api::routes::safety_rating::Kept,
    file_jobs: file_jobs::FileJobs,
    downloads: download::Downloads,
    pictures: pictures::Pictures,
    jobs: registry::JobRegistry,
    noticed: SourceWarnings,
    drafts: actions::drafts::Drafts,
}

/// A handler's response, or the reason why the request was not served.
type HttpResult = Result<actix_web::HttpResponse, Problem>;

impl Api {
    fn new(node: Arc<RunningNode>, console_auth: Arc<ConsoleAuth>, home: PathBuf) -> Self {
        Self {
            node,
            console_auth,
            past: zoneward_ops::health::activity_log::ActivityLog::new(&home),
            home,
            asking: Mutex::default(),
            marks: watch::WatchTimes::default(),
            reports: Mutex::default(),
            rates: crate::api::protocol::rate_limit::Rates::default(),
            failures: crate::api::protocol::rate_limit::Failures::default(),
            times: crate::api::protocol::request_times::RequestTimes::default(),
            tally: metrics::tally::Tally::default(),
            events: Arc::default(),
            levels: crate::api::routes::safety_rating::Kept::default(),
            file_jobs: file_jobs::FileJobs::default(),
            downloads: download::Downloads::default(),
            noticed: SourceWarnings::default(),
            pictures: Default::default(),
            jobs: Default::default(),
            drafts: Default::default(),
        }
    }

    /// Whether the servers stop, and streams are to end.
    pub fn is_stopping(&self) -> bool {
        self.events.stopped()
    }

    /// The state for a response. An event ends at its revision, so a listener receives each change to what it has read.
    fn now(&self) -> Arc<State> {
        self.events.advance(&self.node)
    }

    /// The state, as new as was asked for.
    async fn view(&self, min_revision: Option<u64>) -> Result<Arc<State>, Problem> {
        let cluster = &self.node.cluster;
        let Some(min) = min_revision.filter(|min| cluster.view().revision < *min) else { return Ok(self.now()) };
        let wait = async {
            let mut at = None;
            while cluster.view().revision < min {
                at = Some(cluster.applied_beyond(at).await?);
            }
            Some(self.now())
        };
        tokio::time::timeout(BEHIND_WAIT, wait).await.ok().flatten().ok_or_else(|| Problem::behind(min))
    }

    /// The status of all nodes: fetched at most once a second, for all callers.
    async fn reports(self: &Arc<Self>) -> Result<NodeReports, Problem> {
        // An offline node takes a second to time out, and no page should wait for that.
        let age = if self.marks.is_visited() { WATCHED_AGE } else { REPORTS_AGE };
        if let Some(reports) = self.kept_reports(age) {
            return Ok(reports);
        }
        let api = self.clone();
        actix_web::web::block(move || api.reports_within(age))
            .await
            .map_err(|_| Problem::internal("the daemon is shutting down"))
    }

    fn kept_reports(&self, age: Duration) -> Option<NodeReports> {
        let kept = self.reports.lock();
        kept.as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, reports)| reports.clone())
    }

    /// Reports that are younger than `age`. It may wait for other nodes.
    fn reports_within(&self, age: Duration) -> NodeReports {
        let _alone = self.asking.lock();
        self.kept_reports(age).unwrap_or_else(|| {
            let reports = Arc::new(self.node.reports());
            *self.reports.lock() = Some((Instant::now(), reports.clone()));
            reports
        })
    }

    /// A message without the path of the state directory.
    fn outside(&self, text: &Text) -> Text {
        text.map_plain(&|plain| self.without_state_dir(plain))
    }

    fn without_state_dir(&self, plain: &str) -> String {
        match self.home.to_str() {
            Some(home) if home.len() > 1 => plain.replace(home, "(home)"),
            _ => plain.to_owned(),
        }
    }
}

// Warnings from when a source was set on this node. They are sent with the source until its patterns change, so a
// repeated request gets the same answer.

/// Warnings, and the patterns that they are about.
struct Note {
    excludes: Vec<String>,
    warnings: Vec<Text>,
}

#[derive(Default)]
pub struct SourceWarnings(Mutex<BTreeMap<SourceId, Note>>);

impl SourceWarnings {
    /// Replaces the warnings of a source. They hold for its current patterns.
    pub fn put(&self, state: &State, id: SourceId, warnings: Vec<Text>) {
        let mut all = self.0.lock();
        all.retain(|known, _| *known != id && state.sources.contains_key(known));
        if !warnings.is_empty()
            && let Some(s) = state.sources.get(&id)
        {
            all.insert(id, Note { excludes: s.excludes.clone(), warnings });
        }
    }

    pub fn of(&self, source: &Source) -> Vec<Text> {
        let all = self.0.lock();
        let said = all.get(&source.id).filter(|note| note.excludes == source.excludes);
        said.map(|note| note.warnings.clone()).unwrap_or_default()
    }
}
