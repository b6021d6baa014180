//! Runs a stored server as a test instance in its own folder. It listens on one socket there, and never runs as root.

use std::fs::{self, File, Permissions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::process::{getegid, geteuid};
use zoneward_base::message::Text;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::load::{LoadErrors, into_server};
use super::log_archive::ADMIN;
use super::log_archive::replay::{Replay, ReplayReport};
use super::server::DatabaseServer;
use super::site::{SystemAccount, TETHER, TestInstanceDir, ToolSite};
use super::stored::StoredDump;
use super::{Result, back_off, some};
use crate::kinds::docker::client;
use crate::kinds::shared::sandbox::unused_id;
use crate::kinds::shared::scratch::{Scratch, in_new_folder};
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::{Tool, WaitLimits, cause};

/// The server's log in the instance's folder. It also distinguishes a test instance from a server that needs a backup.
pub(crate) const LOG: &str = "zoneward-copy.log";
/// The user name of a temporary instance.
const ACCOUNT: &str = "zoneward-copy";
/// Runs the server in the folder `$0`, with its output in the log.
const LOGGED: &str = r#"cd "$0" && exec "$@" >>zoneward-copy.log 2>&1"#;
/// Seconds that a server may take to start, and to stop.
const START_S: u64 = 3600;
const STOP_S: u64 = 600;
const NOT_OWN: &str =
    "this node does not back up that server, so the test instance and its folder belong to the user nobody";
const LOOK: Duration = Duration::from_millis(100);

/// A running test instance. Dropping it stops the server cleanly.
pub struct TestInstance {
    pub(super) server: DatabaseServer,
    pub warnings: Vec<Text>,
    pub(super) replayed: ReplayReport,
    folder: TestInstanceDir,
    process: Option<Tool>,
    container: Option<Tool>,
}

impl TestInstance {
    /// Starts an instance that the user keeps, in a new or empty folder. After a failure the folder is as it was. A
    /// backup can hold programs, so only one that `is_own` runs under the account of this node's live servers.
    pub fn start(stored: &StoredDump, dir: &Path, is_own: bool, stop: &Arc<AtomicBool>) -> Result<Self> {
        let is_root = geteuid().is_root();
        let of_server = stored.engine.defaults().accounts.iter().find_map(|name| SystemAccount::called(name));
        let account = match of_server {
            _ if !is_root => None,
            Some(account) if is_own => Some(account),
            _ => Some(SystemAccount::NOBODY),
        };
        let mut copy = in_new_folder(dir, |top| Self::start_in(stored, top, account, None, LoadErrors::Skip, stop))?;
        if is_root && of_server.is_some() && !is_own {
            copy.warnings.push(NOT_OWN.into());
        }
        Ok(copy)
    }

    /// Starts an instance for a drill or a load. A backup can hold programs, so root runs it as a user that no service
    /// uses.
    pub fn temporary(
        stored: &StoredDump,
        scratch: &Scratch,
        errors: LoadErrors,
        stop: &Arc<AtomicBool>,
    ) -> Result<Self> {
        let (account, passwd) = match unused_id() {
            Some(id) => user_for(stored, scratch, id, stop).map(|(account, passwd)| (Some(account), passwd))?,
            None => (None, None),
        };
        in_new_folder(&scratch.folder(), |top| Self::start_in(stored, top, account, passwd, errors, stop))
    }

    fn start_in(
        stored: &StoredDump,
        top: &str,
        account: Option<SystemAccount>,
        passwd: Option<PathBuf>,
        errors: LoadErrors,
        stop: &Arc<AtomicBool>,
    ) -> Result<Self> {
        let engine = stored.engine;
        let defaults = engine.defaults();
        fs::set_permissions(top, Permissions::from_mode(0o700))
            .and_then(|()| std::os::unix::fs::lchown(top, account.map(|a| a.uid), account.map(|a| a.gid)))
            .map_err(WorkloadError::at(top.as_ref()))?;
        let folder = TestInstanceDir {
            top: top.into(),
            data: format!("{top}/data"),
            socket: format!("{top}/{}", defaults.socket_name),
        };
        let timeouts = WaitLimits { silence: Duration::from_secs(START_S), stop: stop.clone() };
        let site = ToolSite { container: None, account, passwd, timeouts: timeouts.clone() };
        let address = ServerAddress::Socket(folder.socket.clone());
        let replay = Replay::of(stored)?;
        let admin = stored.about.facts.get(ADMIN).filter(|name| Some(&***name) != defaults.user);
        let warnings = Vec::from_iter(admin.map(|name| t!("the superuser of this test instance is {name}")));
        let server = DatabaseServer {
            site,
            address,
            user: admin.cloned().or(defaults.user.map(str::to_owned)),
            password: None,
            image: Vec::new(),
            is_private: true,
        };
        let mut copy =
            Self { server, warnings, replayed: ReplayReport::default(), folder, process: None, container: None };
        if !stored.about.image.is_empty() {
            copy.open_container(&stored.about.image)?;
        }
        let site = &copy.server.site;
        site.call("mkdir").args(["-m", "700", &copy.folder.data]).text().map_err(|e| match e {
            WorkloadError::Failed(why) => WorkloadError::Unfit(t!(
                "the server's user cannot write to the folder, so choose one that all users can access, or set \
                 TMPDIR to one: {why}"
            )),
            e => e,
        })?;
        let call = match &replay {
            Some(replay) => replay.log.set_up(site, &copy.folder, replay),
            None => engine.set_up(site, &copy.folder, stored),
        };
        // An instance that may skip errors should load all that it can.
        let is_like_source = replay.is_none() && errors == LoadErrors::Fail;
        let settings = if is_like_source { engine.load_settings(stored)? } else { Vec::new() };
        let call = call?.args(settings).through(LOGGED, top).through(TETHER, defaults.stop_signal);
        copy.process = Some(call.start(&WaitLimits::unstoppable(STOP_S))?);
        let since = Instant::now();
        loop {
            match Path::new(&copy.folder.socket).exists().then(|| engine.databases(&copy.server)) {
                Some(Ok(_)) => break,
                None | Some(Err(WorkloadError::Failed(_))) => copy.check_running()?,
                Some(Err(e)) => return Err(e),
            }
            timeouts.check(&copy.folder.socket, since)?;
            back_off(since);
        }
        let lacking = engine.equip(&copy.server, stored)?;
        copy.warnings.extend(lacking);
        if let Some(replay) = &replay {
            copy.replayed = replay.log.replay_into(&copy.server, &copy.folder, replay)?;
            let ReplayReport { flaws, doubts } = &copy.replayed;
            if errors == LoadErrors::Fail
                && let Some(flaw) = flaws.first()
            {
                return Err(WorkloadError::Failed(flaw.why.clone()));
            }
            copy.warnings.extend(flaws.iter().map(|flaw| &flaw.why).chain(doubts).cloned());
        } else if !engine.starts_loaded() {
            let first = if errors == LoadErrors::Skip { LoadErrors::Adapt } else { errors };
            let warnings = match into_server(stored, None, &copy.server, first, None) {
                // A tool that skips errors may not report them, so it runs second.
                Err(WorkloadError::Failed(why)) if errors == LoadErrors::Skip => {
                    let warning =
                        t!("the test instance is incomplete, because some data failed to load. First error: {why}");
                    let loaded = into_server(stored, None, &copy.server, errors, None)
                        .map_err(|_| WorkloadError::Failed(why))?;
                    [loaded.warnings, vec![warning]].concat()
                }
                loaded => loaded?.warnings,
            };
            copy.warnings.extend(warnings);
        }
        Ok(copy)
    }

    /// Starts an idle container for the server and its tools, so that versions and extensions fit. It ends with its
    /// input.
    fn open_container(&mut self, images: &[String]) -> Result<()> {
        let site = &mut self.server.site;
        let top = &self.folder.top;
        let mut docker = client::command()?;
        let image = images.iter().find(|image| client::run(["image", "inspect", "--", image], &site.timeouts).is_ok());
        let wanted = zoneward_zone::util::paths::typed(images.last().map_or("", String::as_str));
        let image = image.ok_or_else(|| {
            WorkloadError::Missing(t!("this node does not have the server's image: docker pull {wanted}"))
        })?;
        let SystemAccount { uid, gid } =
            site.account.unwrap_or(SystemAccount { uid: geteuid().as_raw(), gid: getegid().as_raw() });
        let name = format!("zoneward-copy-{:.12}", SourceId::random().to_string());
        docker.args([
            "run",
            "--rm",
            "-i",
            "--network=none",
            "--no-healthcheck",
            "--shm-size=1g",
            "--entrypoint=/bin/sh",
        ]);
        docker.args(["--name", &name, &format!("--user={uid}:{gid}"), &format!("--volume={top}:{top}:z")]);
        // Servers ask for the name of their user.
        docker.arg(match &site.passwd {
            Some(own) => format!("--volume={}:/etc/passwd:ro,z", own.display()),
            None => "--volume=/etc/passwd:/etc/passwd:ro".into(),
        });
        docker.args(["--", image, "-c", r"echo; read _; exit 0"]);
        self.container
            .insert(Tool::start("docker", &mut docker, &WaitLimits::unstoppable(STOP_S))?)
            .read_exact(&mut [0])?;
        site.container = Some(name);
        Ok(())
    }

    pub fn socket(&self) -> &str {
        &self.folder.socket
    }

    pub fn data_folder(&self) -> &str {
        &self.folder.data
    }

    fn check_running(&mut self) -> Result<()> {
        if self.process.as_mut().is_some_and(|process| !process.has_ended()) {
            return Ok(());
        }
        // The server could put a link there.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let opened = rustix::fs::open(Path::new(&self.folder.top).join(LOG), flags, Mode::empty());
        let mut log = File::from(opened.map_err(std::io::Error::from)?);
        let mut tail = Vec::new();
        log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(4096)))?;
        log.take(4096).read_to_end(&mut tail)?;
        Err(WorkloadError::Failed(t!(
            "the server of the test instance has exited: {}",
            cause(&String::from_utf8_lossy(&tail))
        )))
    }

    /// Waits for the stop flag. Fails if the server ends before.
    pub fn serve(mut self, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            self.check_running()?;
            std::thread::sleep(LOOK);
        }
        Ok(())
    }

    /// Fails unless the instance has all tables that the live server had. Returns their number.
    pub fn check_tables(&self, stored: &StoredDump) -> Result<usize> {
        let wanted = stored.tables()?;
        let found = stored.engine.tables(&self.server, &wanted.keys().cloned().collect())?;
        let all = || wanted.iter().flat_map(|(database, names)| names.iter().map(move |name| (database, name)));
        let lacking = all().filter(|(database, name)| !found.get(*database).is_some_and(|names| names.contains(*name)));
        match &*some(lacking.map(|(database, name)| format!("{database}/{name}"))) {
            "" => Ok(all().count()),
            names => Err(WorkloadError::Failed(t!("these tables are missing from the test instance: {names}"))),
        }
    }
}

/// Writes a list of accounts that has the user `id`. PostgreSQL does not start without a name.
fn write_passwd(scratch: &Scratch, id: u32) -> Result<PathBuf> {
    let path = std::path::absolute(scratch.folder().with_file_name("passwd"))?;
    let accounts = [("root", 0), (ACCOUNT, id)].map(|(name, id)| format!("{name}:x:{id}:{id}::/:/bin/false\n"));
    let written =
        fs::write(&path, accounts.concat()).and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)));
    written.map_err(WorkloadError::at(&path))?;
    Ok(path)
}

/// The user `id` with its list of accounts. Where root gets no namespaces for that, the system's [`ACCOUNT`].
fn user_for(
    stored: &StoredDump,
    scratch: &Scratch,
    id: u32,
    stop: &Arc<AtomicBool>,
) -> Result<(SystemAccount, Option<PathBuf>)> {
    let account = SystemAccount { uid: id, gid: id };
    let timeouts = WaitLimits { silence: Duration::from_secs(START_S), stop: stop.clone() };
    let site = ToolSite { container: None, account: Some(account), passwd: Some(write_passwd(scratch, id)?), timeouts };
    // A container has its own namespaces.
    match stored.about.image.is_empty().then(|| site.call("id").arg("-un").text()).transpose() {
        Err(WorkloadError::Failed(why) | WorkloadError::Missing(why)) => match SystemAccount::called(ACCOUNT) {
            Some(known) => Ok((known, None)),
            None => Err(WorkloadError::Missing(t!(
                "this system cannot provide a dedicated user for the test instance ({why}). Create one: useradd \
                 --system --user-group {ACCOUNT}"
            ))),
        },
        tried => tried.map(|_| (account, site.passwd)),
    }
}

impl Drop for TestInstance {
    fn drop(&mut self) {
        for tool in [self.process.take(), self.container.take()].into_iter().flatten() {
            dropped("stop a test instance", tool.close_input().text());
        }
    }
}
