//! `assistant`: the commands that need the owner, with a browser instead of the terminal.
//!
//! Each task runs its operation or its command in this process. So the daemon never gets the passphrase or the 24
//! words.

mod computers;
mod first;
mod kit;
mod pending;
mod ransomware;
mod recovery;

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use actix_web::web::{self, Data, ServiceConfig};
use actix_web::{HttpResponse, get, post};
use clap::Parser;
use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_console::assistant as pages;
use zoneward_console::assistant::server::AssistantServer;
use zoneward_console::assistant::{Computer, Fields, PageRequest, encoded, own_page, respond};
use zoneward_http::api::queries::folders::user_homes;
use zoneward_http::api::{self, Problem};
use zoneward_http::console_auth::link;
use zoneward_model::records::MemberState;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::process::state_dirs::holds_zone;
use zoneward_ops::text::units::{show_path, shown};
use zoneward_ops::zone::recover::find_zone::may_take_passphrase;
use zoneward_restore::recover::pending;
use zoneward_restore::recover::pending_items::lost_devices;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::home::kit_proof::KitProof;

use super::{ZoneUse, home, open_for};
use crate::cli::{Cli, GlobalArgs};
use crate::commands::cluster::ui;
use crate::commands::daemon::serving;
use crate::output::{self, Out};

const UNUSED_MAX: Duration = Duration::from_secs(30 * 60);
const LOOK: Duration = Duration::from_millis(200);

type AssistantResponse = Result<HttpResponse, Problem>;

struct AssistantDesk {
    /// The options of its commands.
    g: GlobalArgs,
    home: PathBuf,
    /// Held by a task that ends before its page is answered.
    turn: Mutex<()>,
    /// The task that outlasts its request.
    job: Mutex<Option<JoinHandle<()>>>,
    is_closed: AtomicBool,
    kit_words: [usize; 3],
    computers: computers::Board,
    loss: recovery::Board,
    rest: pending::Board,
}

/// A secret in the form in which commands take it: a file that only its owner reads. This one is in memory alone.
struct MemorySecretFile(File);

impl MemorySecretFile {
    fn of(text: &str) -> Result<Self, Failure> {
        let made = || -> std::io::Result<File> {
            let mut file = File::from(rustix::fs::memfd_create("secret", rustix::fs::MemfdFlags::CLOEXEC)?);
            file.set_permissions(PermissionsExt::from_mode(0o600))?;
            file.write_all(text.as_bytes()).map(|()| file)
        };
        made()
            .map(Self)
            .map_err(|e| Failure::new(table::PASSPHRASE_UNUSABLE, "the passphrase cannot be read").why(Text::of(&e)))
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

impl AssistantDesk {
    /// A command line, with the `secret` as its passphrase.
    fn parse(&self, words: &[&dyn AsRef<OsStr>], secret: Option<&MemorySecretFile>) -> Result<Cli, Failure> {
        let line = std::iter::once(OsStr::new("zoneward")).chain(words.iter().map(|word| word.as_ref()));
        let cli = Cli::try_parse_from(line).map_err(|e| Failure::new(table::BAD_COMMAND_LINE, Text::of(e.kind())))?;
        Ok(Cli { global: GlobalArgs { passphrase_file: secret.map(MemorySecretFile::path), ..self.g.clone() }, ..cli })
    }

    fn run(&self, words: &[&dyn AsRef<OsStr>], secret: Option<&MemorySecretFile>) -> Result<(), Failure> {
        super::run(self.parse(words, secret)?).map(drop)
    }

    /// Opens the owner's keys with a passphrase or the 24 words.
    fn unlock(&self, zone: &Zone, secret: &str) -> Result<OwnerKeys, Failure> {
        let secret = MemorySecretFile::of(secret)?;
        Ok(crate::commands::access::keys::unlock(
            &GlobalArgs { passphrase_file: Some(secret.path()), ..self.g.clone() },
            zone,
        )?
        .keys)
    }

    fn has_zone(&self) -> bool {
        holds_zone(&self.home) != Some(false)
    }

    fn is_busy(&self) -> bool {
        self.job.lock().as_ref().is_some_and(|job| !job.is_finished())
    }

    fn computer(&self) -> Result<Computer, Failure> {
        let zone = open_for(&self.g, ZoneUse::Read)?;
        let state = zone.state();
        let me = zone.node();
        let own: Vec<_> = state.sources.values().filter_map(|s| state.folder_read_by(me, s)).collect();
        let homes =
            user_homes(&self.home).into_iter().filter(|home| !own.iter().any(|source| home.starts_with(source)));
        let faulty = state.nodes.values().filter(|n| n.standing == MemberState::Faulty).map(|n| n.name.clone());
        Ok(Computer {
            name: state.label(me),
            others: state.nodes.keys().filter(|id| **id != me).map(|id| state.label(*id)).collect(),
            lost: lost_devices(state, &DeviceRecords::read(&self.home)).into_values().chain(faulty).collect(),
            folders: state.sources.values().filter(|s| s.is_on(me)).map(|s| show_path(&s.path)).collect(),
            misses: !zoneward_ops::health::issues::not_back_rows(&zone).is_empty(),
            suggestions: homes.map(|home| shown(&home)).collect(),
            has_target: !state.targets.is_empty(),
            has_kit: zone.home.recovery_kit().exists(),
            is_kit_outdated: KitProof::read(zone.home.dir())
                .is_some_and(|proof| proof.targets != KitProof::of(state).targets),
            has_passphrase: std::fs::read(zone.home.owner_key()).is_ok_and(|bytes| may_take_passphrase(&bytes)),
            runs: serving(&self.g).is_some(),
            has_no_recipient: zoneward_ops::health::issues::nobody_told(zone.home.dir(), state).is_some(),
        })
    }
}

/// A failure for a form. One of the passphrase or the words belongs to the field `secret`.
fn problem(failure: Failure) -> Problem {
    let needs_words = failure.is(table::KEY_FILE_UNUSABLE)
        && failure.help.as_ref().map(Text::english) == Some(zoneward_ops::access::keys::ONLY_WORDS);
    match needs_words || [table::WRONG_PASSPHRASE, table::PASSPHRASE_EMPTY].into_iter().any(|kind| failure.is(kind)) {
        true => Problem::value("/secret", failure.why.unwrap_or(failure.what)),
        false => Problem::new(StatusCode::CONFLICT, failure),
    }
}

/// Runs a call that may wait for a disk or the daemon, away from the server's thread.
async fn ask<T: Send + 'static>(
    desk: &Data<AssistantDesk>,
    call: impl FnOnce(&AssistantDesk) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Problem> {
    let desk = desk.clone();
    web::block(move || call(&desk)).await.map_err(|e| Problem::internal(Text::of(&e)))?.map_err(problem)
}

/// Like [`ask`], for a change. Its warnings replace the earlier ones.
async fn task<T: Send + 'static>(
    desk: &Data<AssistantDesk>,
    call: impl FnOnce(&AssistantDesk) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Problem> {
    ask(desk, |desk| {
        let _turn = desk.turn.lock();
        output::keep_warnings();
        call(desk)
    })
    .await
}

/// Begins a long task, unless one runs. `prepare` is called only if it begins.
fn begin(
    desk: &Data<AssistantDesk>,
    prepare: impl FnOnce(),
    work: impl FnOnce(&AssistantDesk) + Send + 'static,
) -> Result<(), Problem> {
    let mut job = desk.job.lock();
    let desk = desk.clone();
    if job.as_ref().is_none_or(JoinHandle::is_finished) {
        prepare();
        output::keep_warnings();
        let thread = std::thread::Builder::new().name("task".into()).stack_size(8 << 20).spawn(move || work(&desk));
        *job = Some(thread.map_err(|e| Problem::internal(Text::of(&e)))?);
    }
    Ok(())
}

#[get("/")]
async fn start(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    if desk.is_busy() {
        return Ok(v.redirect(desk.computers.page().or(desk.rest.page()).unwrap_or("return")));
    }
    if !desk.has_zone() {
        return Ok(respond(&v, pages::welcome(&v)));
    }
    if ask(&desk, |desk| Ok(pending(&desk.home)?.is_some())).await? {
        return Ok(v.redirect("return"));
    }
    Ok(respond(&v, pages::tasks(&v, &ask(&desk, AssistantDesk::computer).await?, &output::warnings())))
}

/// Redirects to the console, with a sign-in code. A form could not: it may lead only to its own server.
#[get("/console")]
async fn console(desk: Data<AssistantDesk>, fields: Fields) -> AssistantResponse {
    let to = ask(&desk, |desk| {
        let invitation = ui::invitation(&desk.g)?;
        Ok(link(&invitation.places.local_url().ok_or_else(|| ui::not_served(false))?, &invitation.code))
    });
    let to = format!("{}&next={}", to.await?, encoded(own_page(&fields.text("next"))));
    Ok(HttpResponse::SeeOther().insert_header((LOCATION, to)).finish())
}

#[post("/close")]
async fn close(desk: Data<AssistantDesk>, v: PageRequest) -> HttpResponse {
    desk.is_closed.store(true, Ordering::SeqCst);
    respond(&v, pages::closed(&v))
}

pub fn assistant(g: &GlobalArgs, out: Out, listen: &str) -> Result<i32, Failure> {
    let failed = |why: Text| Failure::new(table::API_NOT_STARTED, "the assistant cannot be started").why(why);
    let (listener, missed) = api::bind(Some(listen))?;
    let listener = listener.ok_or_else(|| failed(missed.map_or_else(|| Text::plain(listen), |missed| missed.why)))?;
    let dir = home(g)?;
    let desk = Data::new(AssistantDesk {
        g: GlobalArgs {
            home: Some(dir.clone()),
            quiet: true,
            json: false,
            no_progress: true,
            with_owner_key: false,
            ..g.clone()
        },
        home: dir,
        turn: Mutex::default(),
        job: Mutex::default(),
        is_closed: false.into(),
        kit_words: zoneward_ops::access::kit::confirmation::random_word_numbers(),
        computers: Default::default(),
        loss: Default::default(),
        rest: Default::default(),
    });
    let shared = desk.clone();
    let stop = zoneward_ops::process::interrupt::stop();
    let pages = move |config: &mut ServiceConfig| {
        config.app_data(shared.clone()).service((start, console, close));
        config
            .configure(first::pages)
            .configure(kit::pages)
            .configure(computers::pages)
            .configure(recovery::pages)
            .configure(pending::pages);
    };
    let server = AssistantServer::start(listener, pages).map_err(|e| failed(Text::of(&e)))?;
    out.json(&serde_json::json!({"schema": "zoneward.assistant/1", "link": server.link}));
    out.say(
        "Open this link in a browser on this computer. It works only for you, and expires on Ctrl-C or after 30 \
         minutes of inactivity:",
    );
    out.answer(&server.link);
    let is_needed = || desk.is_busy() || !(desk.is_closed.load(Ordering::SeqCst) || server.unused() > UNUSED_MAX);
    while !stop.load(Ordering::Relaxed) && is_needed() {
        std::thread::sleep(LOOK);
    }
    drop(server);
    // They have seen the signal too, and end where nothing is lost.
    let _turn = desk.turn.lock();
    let job = desk.job.lock().take();
    if let Some(job) = job {
        zoneward_http::server::join(job);
    }
    Ok(0)
}
