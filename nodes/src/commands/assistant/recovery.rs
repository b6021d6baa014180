//! A recovery in place, after a preview of what it would restore.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix_web::web::{Data, ServiceConfig};
use actix_web::{get, post};
use parking_lot::Mutex;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_console::assistant::loss::{FoundZone, ReturnProgress};
use zoneward_console::assistant::{Fields, FormRetry, PageRequest, loss as pages, respond};
use zoneward_http::api::Problem;
use zoneward_http::api::queries::alarms::AlarmView;
use zoneward_http::api::queries::setup::disks;
use zoneward_ops::Reporter;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::moments::RestoreTime;
use zoneward_ops::restore::CheckedRestore;
use zoneward_ops::targets::TargetAddress;
use zoneward_ops::text::units::show_path;
use zoneward_ops::workloads::WorkloadProgress;
use zoneward_ops::zone::recover::find_zone::ChosenZone;
use zoneward_ops::zone::recover::notes::{note, offline_note};
use zoneward_ops::zone::recover::pending::{ConsentRequest, ReplacementUi};
use zoneward_ops::zone::recover::progress::RecoveryProgress;
use zoneward_ops::zone::recover::{self, FileRecovery, RecoverRequest, RecoveryUi, ZoneSearch};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::recover::{SearchNote, pending};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::RestoreReport;
use zoneward_targets::code::TargetCode;
use zoneward_zone::Zone;
use zoneward_zone::init::TargetAccess;

use super::{AssistantDesk, AssistantResponse, ask, begin, problem, task};
use crate::commands::daemon;
use crate::commands::reading::recover::page;
use crate::commands::reading::recover::pending::take_people;
use crate::commands::reading::restore;
use crate::commands::reading::stored_names::report_taken;
use crate::commands::{ZoneUse, open_for};
use crate::output::warnings;

/// All that opens the backups.
struct RecoveryAccess {
    place: TargetAccess,
    words: Zeroizing<String>,
}

/// The user in the browser. Without a `way`, they resume an interrupted recovery.
pub(super) struct BrowserRecovery<'a> {
    desk: &'a AssistantDesk,
    way: Option<&'a RecoveryAccess>,
}

impl<'a> BrowserRecovery<'a> {
    pub fn at(desk: &'a AssistantDesk) -> Self {
        Self { desk, way: None }
    }

    fn way(&self) -> Result<&RecoveryAccess, Failure> {
        self.way.ok_or_else(|| Failure::new(table::PASSPHRASE_NEEDED, "the 24 recovery words are required"))
    }
}

impl Reporter for BrowserRecovery<'_> {
    fn say(&self, _: &Text) {}

    fn warn(&self, line: &Text) {
        self.desk.g.out().warn(line);
    }
}

impl ReplacementUi for BrowserRecovery<'_> {
    fn open(&self) -> Result<Zone, Failure> {
        crate::commands::open(&self.desk.g)
    }

    fn owner_keys(&self, zone: &Zone) -> Result<OwnerKeys, Failure> {
        self.desk.unlock(zone, &self.way()?.words)
    }

    /// The page of the list asks.
    fn agrees_to(&self, _: &[ConsentRequest]) -> bool {
        false
    }

    fn restore(&self, zone: &Zone, plan: &CheckedRestore) -> Result<RestoreReport, Failure> {
        self.desk
            .rest
            .works_on(&plan.with_request(|request| request.within.first().map(|it| show_path(it)).unwrap_or_default()));
        restore::run_and_report(&self.desk.g, zone, plan)
    }

    fn watch(&self, name: &str, work: &mut dyn FnMut(&WorkloadProgress)) {
        self.desk.rest.works_on(name);
        work(&WorkloadProgress::new(zoneward_ops::process::interrupt::stop()));
    }

    fn take_people(&self, console: &serde_json::Value) -> Result<Vec<String>, Failure> {
        take_people(&self.desk.g, console)
    }

    fn daemon(&self) -> Option<NodeStatus> {
        daemon::status_if_answered(&self.desk.g)
    }

    fn report_failure(&self, failure: &Failure) {
        self.desk.rest.failed(failure.clone());
    }
}

impl RecoveryUi for BrowserRecovery<'_> {
    fn place(&self) -> Result<TargetAccess, Failure> {
        Ok(self.way()?.place.clone())
    }

    fn unlock(&self, _: bool, open: &dyn Fn(&str) -> Result<ChosenZone, Failure>) -> Result<ChosenZone, Failure> {
        open(&self.way()?.words)
    }

    fn report_state(&self, found: &zoneward_restore::recover::FoundState, _: &Digest) {
        // The pages name the targets that are offline.
        let notes = found.notes.iter().filter(|it| !matches!(it, SearchNote::Away { .. })).map(note);
        for line in notes.chain(found.offline_backups.iter().map(offline_note)) {
            self.warn(&line);
        }
    }

    fn report_recovery_point(&self, zone: &Zone, view: &ZoneAtTime) {
        report_taken(self.desk.g.out(), zone, view, RestoreTime::Newest);
    }

    fn restore_files(
        &self,
        zone: &Zone,
        plan: &CheckedRestore,
        course: RecoveryProgress,
    ) -> Result<RestoreReport, Failure> {
        let course = self.desk.loss.course.lock().insert(course.into()).clone();
        page::run(&self.desk.g, Some("off"), zone, plan, course)
    }

    fn has_service(&self) -> bool {
        crate::commands::cluster::service::is_set_up(&self.desk.home)
    }

    fn begin(&self, code: i32) -> Result<i32, Failure> {
        crate::commands::begin(&self.desk.g, self.desk.g.out(), code)
    }

    fn wants_old_places(&self) -> bool {
        true
    }
}

#[derive(Default)]
pub struct Board {
    way: Mutex<Option<Arc<RecoveryAccess>>>,
    course: Mutex<Option<Arc<RecoveryProgress>>>,
    end: Mutex<Option<Result<bool, Failure>>>,
    has_corruption: AtomicBool,
}

pub fn pages(config: &mut ServiceConfig) {
    config.service((pick, ask_words, look, bring_back, follow));
}

#[get("/loss")]
async fn pick(v: PageRequest) -> AssistantResponse {
    Ok(respond(&v, pages::place(&v, &disks().await?)))
}

#[get("/open")]
async fn ask_words(v: PageRequest, fields: Fields) -> AssistantResponse {
    Ok(respond(&v, pages::open(&v, &fields.text("place"), &FormRetry::default())))
}

fn open(desk: &AssistantDesk, way: RecoveryAccess) -> Result<FoundZone, Failure> {
    let seen = recover::look(&desk.home, &ZoneSearch::default(), false, &BrowserRecovery { desk, way: Some(&way) })?;
    let found = seen.found;
    let fingerprint = zoneward_ops::access::kit::grouped(&seen.chosen.keys.public().fingerprint());
    let state = found.state;
    let away = state.targets.values().filter(|t| !found.available.contains(&t.id)).map(|t| t.name.clone()).collect();
    *desk.loss.way.lock() = Some(way.into());
    let folders = |id| state.sources.values().filter(|s| s.is_on(id)).map(|s| show_path(&s.path)).collect();
    let mut computers: Vec<_> = state.devices().into_iter().map(|id| (state.label(id), folders(id))).collect();
    computers.sort();
    let newest = state.complete().pop();
    let mut alarms = Vec::new();
    for alarm in newest.map(|newest| state.alarms_in(newest)).unwrap_or_default() {
        if let Some(source) = state.source_ever(alarm.source) {
            // This computer is not a node of the zone yet.
            alarms.push(AlarmView::of(&state, NodeId::default(), source, &alarm));
        }
    }
    Ok(FoundZone { newest_ms: newest.map(|c| c.started_ms), fingerprint, computers, away, alarms })
}

#[post("/open")]
async fn look(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let [place, words] = ["place", "secret"].map(|field| Zeroizing::new(fields.text(field)));
    let has_slip =
        words.split_whitespace().count() > 12 && zoneward_sectors::keys::keyfile::Words::parse(&words).is_err();
    let found = async {
        let place = if place.starts_with('/') || place.starts_with("rclone:") {
            TargetAddress::parse(&place).map_err(problem)?.access
        } else {
            let code = TargetCode::parse(&place).map_err(|e| Problem::value("/place", Text::of(&e)))?;
            TargetAccess { url: code.url, credentials: Some(code.credentials) }
        };
        task(&desk, move |desk| open(desk, RecoveryAccess { place, words })).await
    };
    Ok(match found.await {
        Ok(found) => respond(&v, pages::found(&v, &found, &warnings())),
        // The credentials code is filled in again, because it is too long to type twice. So are words with a typo, to be
        // corrected.
        Err(problem) => {
            let typed = if has_slip { fields } else { Fields::default() };
            respond(&v, pages::open(&v, &place, &FormRetry::of(typed, problem)))
        }
    })
}

/// `false`: not all files were restored.
fn bring(person: &BrowserRecovery<'_>, replaces: Option<&str>) -> Result<bool, Failure> {
    let desk = person.desk;
    if desk.has_zone() && pending(&desk.home)?.is_none() {
        return Ok(true);
    }
    let request =
        RecoverRequest { search: person.way.map(|_| ZoneSearch::default()), replaces, node_name: None, in_place: true };
    let all = FileRecovery { checkpoint: "latest", only: &[], to: None, options: Default::default() };
    let recovered = recover::state(&desk.home, &request, person)?;
    desk.rest.keep_keys(recovered.owner.clone());
    recover::files(recovered, &all, person)?;
    let has_corruption = !super::ransomware::folders(&open_for(&desk.g, ZoneUse::Read)?).is_empty();
    desk.loss.has_corruption.store(has_corruption, Ordering::SeqCst);
    Ok(pending(&desk.home)?.is_none())
}

#[post("/return")]
async fn bring_back(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let board = &desk.loss;
    let replaces = Some(fields.text("replaces")).filter(|name| !name.is_empty());
    let way = board.way.lock().clone();
    // A zone that is here already goes on as the computer that it began as.
    if replaces.is_none() && !desk.has_zone() {
        return Ok(v.redirect("loss"));
    }
    let prepare = || {
        *board.course.lock() = None;
        *board.end.lock() = None;
    };
    begin(&desk, prepare, move |desk| {
        let end = bring(&BrowserRecovery { desk, way: way.as_deref() }, replaces.as_deref());
        if matches!(end, Ok(true)) {
            *desk.loss.way.lock() = None;
        }
        *desk.loss.end.lock() = Some(end);
    })?;
    Ok(v.redirect("return"))
}

#[get("/return")]
async fn follow(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    let is_busy = desk.is_busy();
    // The progress stays locked while its result is read.
    let (files, end) = {
        let course = desk.loss.course.lock();
        let files = course.as_ref().map(|course| course.now());
        let end = desk.loss.end.lock().clone();
        (files, end)
    };
    let has_corruption = desk.loss.has_corruption.load(Ordering::SeqCst);
    let now = (is_busy || end.is_some()).then_some(ReturnProgress { files, end, has_corruption });
    if now.is_none() && !ask(&desk, |desk| Ok(pending(&desk.home)?.is_some())).await? {
        return Ok(v.redirect(""));
    }
    Ok(respond(&v, pages::returning(&v, now.as_ref(), &warnings())))
}
