//! Runs rclone as a server on a socket that only this user can open.
//!
//! As a target it serves WebDAV, and [`crate::WebDavTarget`] does the rest. As a source it serves [`files`].

mod cat;
pub(crate) mod files;
mod log;
mod throttle;
mod unlisted;

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_base::child::start_script;
use zoneward_base::ids::CopyId;
use zoneward_base::message::Text;

use self::log::RcloneLog;
use self::throttle::Throttle;
use self::unlisted::UnlistedFiles;
use crate::limits::OPEN_TIME;
use crate::transfer::rate_limit::{Flow, TransferRates};
use crate::url::RcloneUrl;

pub const NOT_INSTALLED: &str = "rclone is not installed on this node: get it from rclone.org/install";
/// Runs rclone until it ends or our end of the input closes, and then removes the socket's folder. So no rclone
/// outlives a killed Zoneward. The common watchdog would leave that folder behind.
const WATCHDOG: &str = r#"folder=$1; shift; exec 3<&0
rclone "$@" </dev/null & server=$!
(read -r _ <&3; kill -KILL $server) 2>/dev/null &
wait $server 2>/dev/null; code=$?; kill $! 2>/dev/null; rm -r "$folder"; exit $code"#;
const LOOK: Duration = Duration::from_millis(10);
/// The socket of a WebDAV server's remote control, beside its own.
const CONTROL: &str = "control";

pub(crate) const TRASH: &str = "a cloud drive may keep deleted files in its trash, where they still use space: empty the trash after zoneward \
     prune";
/// rclone's settings that delete for good, so that a prune frees space. OneDrive's fails with personal accounts.
const NO_TRASH: [(&str, &str); 8] = [
    ("RCLONE_DRIME_HARD_DELETE", "true"),
    ("RCLONE_DRIVE_USE_TRASH", "false"),
    ("RCLONE_JOTTACLOUD_HARD_DELETE", "true"),
    ("RCLONE_MEGA_HARD_DELETE", "true"),
    ("RCLONE_PIKPAK_USE_TRASH", "false"),
    ("RCLONE_QUATRIX_HARD_DELETE", "true"),
    ("RCLONE_SUGARSYNC_HARD_DELETE", "true"),
    ("RCLONE_YANDEX_HARD_DELETE", "true"),
];

/// A server that is started when it is needed, and again after it has died.
pub(crate) struct Rclone {
    /// The last one is the option that takes the socket.
    arguments: Vec<String>,
    is_target: bool,
    running: Mutex<Option<Running>>,
    log: Arc<Mutex<RcloneLog>>,
    pub unlisted: UnlistedFiles,
    throttle: Mutex<Throttle>,
    /// The next request ends the server, and starts another.
    must_restart: AtomicBool,
}

/// A long request that rclone passes on at its own pace.
pub(crate) struct Upload {
    server: Arc<Rclone>,
    flow: Flow,
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.server.throttle.lock().end_upload(Instant::now());
        if self.flow.was_cut()
            && let Ok(runtime) = crate::transfer::runtime::runtime()
        {
            // It would go on to send what it has gathered.
            let server = self.server.clone();
            runtime.spawn_blocking(move || server.end());
        }
    }
}

#[derive(Clone)]
pub(crate) struct RcloneSockets {
    pub files: reqwest::Client,
    /// Its remote control.
    pub control: reqwest::Client,
}

struct Running {
    watchdog: Child,
    sockets: RcloneSockets,
}

impl Drop for Running {
    fn drop(&mut self) {
        // This closes its input first. Nothing is left to do about a failure.
        let _ = self.watchdog.wait();
    }
}

fn client_of(socket: &Path) -> reqwest::Result<reqwest::Client> {
    crate::http_client::socket_client(socket.to_owned()).http1_only().build()
}

fn unstarted(e: &dyn std::fmt::Display) -> Text {
    t!("rclone cannot be started: {e}")
}

impl Rclone {
    fn new(arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        Self {
            arguments,
            is_target: false,
            running: Mutex::default(),
            log: Arc::default(),
            unlisted: UnlistedFiles::default(),
            throttle: Mutex::default(),
            must_restart: AtomicBool::new(false),
        }
    }

    /// The WebDAV server of a remote. All handles of this process share it.
    pub fn webdav(url: &RcloneUrl) -> Arc<Self> {
        static ALL: Mutex<BTreeMap<String, Weak<Rclone>>> = Mutex::new(BTreeMap::new());
        let mut all = ALL.lock();
        let top = url.top();
        all.retain(|_, server| server.strong_count() > 0);
        all.get(&top).and_then(Weak::upgrade).unwrap_or_else(|| {
            // A cache would confirm what is not uploaded, and an audit must ask the drive.
            let uncached = ["--vfs-cache-mode=off", "--dir-cache-time=5s", "--poll-interval=0", "--etag-hash="];
            let server = Self::new(&[&["serve", "webdav", &top], &uncached[..], &["--addr"]].concat());
            let server = Arc::new(Self { is_target: true, ..server });
            all.insert(top, Arc::downgrade(&server));
            server
        })
    }

    /// rclone's message for its last failure.
    pub fn last_error(&self) -> String {
        self.log.lock().last_error.clone()
    }

    /// The drive's message, if it had no space for this file or folder. Returned once.
    pub fn take_no_space(&self, path: &Path) -> Option<String> {
        self.log.lock().take_no_space(path)
    }

    /// Sets the limits for the next request, and all after it.
    pub fn limit(&self, rates: TransferRates) {
        self.must_restart.fetch_or(self.throttle.lock().set(rates), Ordering::SeqCst);
    }

    pub fn begin_upload(self: &Arc<Self>) -> Upload {
        self.must_restart.fetch_or(self.throttle.lock().begin_upload(Instant::now()), Ordering::SeqCst);
        Upload { server: self.clone(), flow: Flow::current() }
    }

    /// The sockets of a server that runs. It may wait for the start.
    pub fn sockets(&self) -> Result<RcloneSockets, Text> {
        let mut running = self.running.lock();
        let must_restart = self.must_restart.swap(false, Ordering::SeqCst);
        running.take_if(|it| must_restart || !matches!(it.watchdog.try_wait(), Ok(None)));
        let it = running.take().map_or_else(|| self.start(), Ok)?;
        Ok(running.insert(it).sockets.clone())
    }

    /// Ends the server, which may hang. The next request starts another.
    pub fn end(&self) {
        self.running.lock().take();
    }

    fn start(&self) -> Result<Running, Text> {
        // A socket's path has at most 107 bytes.
        let above =
            Some(std::env::temp_dir()).filter(|dir| dir.as_os_str().len() < 60).unwrap_or_else(|| "/tmp".into());
        let folder = above.join(format!("zoneward-rclone-{:.16}", CopyId::random().to_string()));
        let socket = folder.join("socket");
        let files = client_of(&socket).map_err(|e| unstarted(&e))?;
        let control = if self.is_target { client_of(&folder.join(CONTROL)) } else { Ok(files.clone()) };
        let sockets = RcloneSockets { files, control: control.map_err(|e| unstarted(&e))? };
        std::fs::DirBuilder::new().mode(0o700).create(&folder).map_err(|e| unstarted(&e))?;
        let started = start_script("rclone", &mut self.command(&folder, &socket));
        let started = started.inspect_err(|_| drop(std::fs::remove_dir(&folder)));
        let mut running = Running { watchdog: started.map_err(|e| unstarted(&e))?, sockets };
        self.log.lock().last_error.clear();
        let listener = log::listen(&mut running.watchdog, self.log.clone()).map_err(|e| unstarted(&e))?;
        let begun = Instant::now();
        while std::os::unix::net::UnixStream::connect(&socket).is_err() {
            match running.watchdog.try_wait().map_err(|e| unstarted(&e))? {
                Some(status) if status.code() == Some(127) => return Err(NOT_INSTALLED.into()),
                Some(_) if listener.is_finished() => return Err(self.start_failure()),
                _ if begun.elapsed() > OPEN_TIME => return Err(unstarted(&"it did not become ready")),
                _ => std::thread::sleep(LOOK),
            }
        }
        Ok(running)
    }

    fn start_failure(&self) -> Text {
        match self.last_error() {
            said if said.contains("didn't find section") => UNKNOWN_REMOTE.into(),
            said if said.contains("listen tcp") => {
                t!("this rclone is too old: get a newer one from rclone.org/install")
            }
            said => t!("rclone cannot be started: {said}"),
        }
    }

    fn command(&self, folder: &Path, socket: &Path) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", WATCHDOG, "zoneward-guard"]).arg(folder).args(&self.arguments);
        command.arg(format!("unix://{}", socket.display()));
        command.args(self.throttle.lock().arguments());
        if self.is_target {
            command.args(["--rc", "--rc-no-auth", "--rc-addr"]);
            command.arg(format!("unix://{}", folder.join(CONTROL).display()));
            command.envs(NO_TRASH.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));
        }
        make_child(&mut command).stdout(Stdio::null());
        command
    }
}

/// Adds what each rclone that we start needs, whatever the environment says.
fn make_child(command: &mut Command) -> &mut Command {
    command.args(["--ask-password=false", "--log-file=", "--use-json-log=false", "--dry-run=false"]);
    for (name, _) in std::env::vars_os() {
        if opens_port(&name.to_string_lossy()) {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::piped()).stderr(Stdio::piped())
}

/// Whether a variable would add a listener to our socket, or change that one. Options of addresses add to their
/// variables.
fn opens_port(variable: &str) -> bool {
    const OF_SERVERS: [&str; 3] = ["RC", "ADDR", "METRICS"];
    let first_word = variable.strip_prefix("RCLONE_").and_then(|option| option.split('_').next());
    first_word.is_some_and(|word| OF_SERVERS.contains(&word))
}

pub(crate) const UNKNOWN_REMOTE: &str =
    "rclone has no remote with this name for this user on this node: create one with rclone config";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_listeners_are_told_from_those_of_remotes() {
        assert!(["RCLONE_RC", "RCLONE_RC_ADDR", "RCLONE_ADDR", "RCLONE_METRICS_ADDR"].into_iter().all(opens_port));
        assert!(!["RCLONE_CONFIG", "RCLONE_CONFIG_RC_TYPE", "RCLONE_WEBDAV_URL", "RC"].into_iter().any(opens_port));
    }
}
