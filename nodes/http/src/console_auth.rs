//! Authentication for the console: a browser that reaches its port must prove who it is before it sees any backup.
//!
//! A browser signs in with a one-use code of `zoneward ui` or with a password, and gets a cookie. [`ConsoleAuth`] holds
//! the codes, the sign-ins, the people and the limits on guessing. Sign-ins and people are saved in a file of the state
//! directory.
//!
//! Nothing here is part of the zone's state, which any node can change. Of each code, cookie and password only a hash
//! is kept. The caller passes the time of each request, so the rules can be tested without a clock.

pub mod audit_log;
pub mod browsers;
pub mod certificate;
pub mod codes;
mod login_throttle;
pub mod password;
pub mod people;
pub mod watchers;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::warn;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_transport::Interfaces;
use zoneward_zone::home::{HomeFile, files};

use self::audit_log::AuditLog;
use self::browsers::Browsers;
use self::codes::SignInCodes;
use self::login_throttle::LoginAttempts;
use self::watchers::BrowserStreams;

/// An idle browser is locked after this part of a day: 15 minutes.
const LOCKS_A_DAY: u64 = 96;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConsoleAddresses {
    pub local: Option<SocketAddr>,
    pub tls: Option<SocketAddr>,
    /// The names of `--host`, in lower case.
    pub hosts: Vec<String>,
    /// Of the node's own certificate. `None` if one was given, or without TLS.
    pub fingerprint: Option<Digest>,
}

impl ConsoleAddresses {
    pub fn local_url(&self) -> Option<String> {
        self.local.map(|address| format!("http://{address}/"))
    }

    /// Its address as other devices reach it.
    pub fn tls_url(&self) -> Option<String> {
        let listens = self.tls?;
        if let Some(host) = self.hosts.first() {
            return Some(format!("https://{host}:{}/", listens.port()));
        }
        // Without a network, only this device can be meant.
        let outside = Interfaces::now().ok().and_then(|all| all.to_report(listens.ip()).first().copied());
        let ip = outside.unwrap_or(if listens.ip().is_unspecified() { [127, 0, 0, 1].into() } else { listens.ip() });
        Some(format!("https://{}/", SocketAddr::new(ip, listens.port())))
    }
}

/// The link that signs in to the console at `url`.
pub fn link(url: &str, code: &str) -> String {
    format!("{url}login?code={code}")
}

/// The answer to `zoneward ui`.
#[derive(Serialize, Deserialize)]
pub struct Invitation {
    pub code: String,
    pub expires_ms: u64,
    pub places: ConsoleAddresses,
}

/// Whose password is tried.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginAccount {
    Device,
    Person(String),
    /// All names that nobody has.
    Unknown,
}

pub struct ConsoleAuth {
    /// The cookie's name. Browsers do not keep ports apart, so each node has its own.
    pub cookie: String,
    pub watchers: BrowserStreams,
    pub audit_log: AuditLog,
    /// `None` until the servers have started.
    pub places: watch::Sender<Option<ConsoleAddresses>>,
    file: HomeFile<Browsers>,
    browsers: Mutex<Browsers>,
    /// Held while the file is written, so that the newest content is written last.
    writing: Mutex<()>,
    codes: Mutex<SignInCodes>,
    /// Counted for each account. Otherwise a member's right password would end the wait for guessing another's.
    guesses: Mutex<BTreeMap<LoginAccount, LoginAttempts>>,
}

/// Makes a code in a state directory that has no daemon yet. The next one to start accepts it.
pub fn leave_code(home: &Path, now_ms: u64) -> io::Result<String> {
    let mut codes = SignInCodes::default();
    let code = codes.make(now_ms);
    HomeFile::of(&files::CONSOLE_CODE, home).store(&codes)?;
    Ok(code)
}

/// The people and sign-ins as they were last saved.
pub fn stored(home: &Path) -> io::Result<Browsers> {
    Ok(HomeFile::<Browsers>::of(&files::CONSOLE, home).load()?.unwrap_or_default())
}

/// Saves them in a state directory that has no daemon.
pub fn store(home: &Path, browsers: &Browsers) -> io::Result<()> {
    Ok(HomeFile::of(&files::CONSOLE, home).store(browsers)?)
}

/// [`ConsoleAuth::inherit`] in a state directory that has no daemon.
pub fn inherit(home: &Path, lost: serde_json::Value) -> io::Result<Vec<String>> {
    let mut browsers = stored(home)?;
    let names = browsers.inherit(serde_json::from_value(lost)?)?;
    store(home, &browsers)?;
    Ok(names)
}

/// The code counts only once its file is gone. Otherwise it would work again after a restart.
fn take_left_code(home: &Path) -> io::Result<SignInCodes> {
    let file = HomeFile::of(&files::CONSOLE_CODE, home);
    let Some(codes) = file.load().transpose() else { return Ok(SignInCodes::default()) };
    file.remove()?;
    Ok(codes?)
}

impl ConsoleAuth {
    /// Only the daemon that holds the state directory opens it. A damaged file must not stop the backups: it lets
    /// nobody in.
    pub fn open(home: &Path, node: NodeId, day_ms: u64) -> Self {
        let file = HomeFile::of(&files::CONSOLE, home);
        let mut browsers: Browsers = match file.load().map_err(io::Error::from) {
            Ok(stored) => stored.unwrap_or_default(),
            Err(e) => {
                warn!(error = %e.kind(), "the console's sign-ins and password cannot be read: zoneward ui signs in anew");
                Browsers::default()
            }
        };
        let codes = take_left_code(home).unwrap_or_else(|e| {
            warn!(error = %e.kind(), "the link that init printed cannot be used: zoneward ui makes another");
            SignInCodes::default()
        });
        browsers.lock_ms = day_ms / LOCKS_A_DAY;
        Self {
            cookie: format!("zoneward-{:.8}", node.to_string()),
            watchers: BrowserStreams::default(),
            audit_log: AuditLog::of(home),
            places: watch::Sender::default(),
            file,
            browsers: Mutex::new(browsers),
            writing: Mutex::default(),
            codes: Mutex::new(codes),
            guesses: Mutex::default(),
        }
    }

    /// A change takes effect at once, and survives a restart only after [`Self::save`].
    pub fn browsers(&self) -> MutexGuard<'_, Browsers> {
        self.browsers.lock()
    }

    pub fn codes(&self) -> MutexGuard<'_, SignInCodes> {
        self.codes.lock()
    }

    /// Counts a try of the password before it is checked. The error is the wait until the next one, in ms.
    pub fn guess(&self, account: &LoginAccount, from: Option<IpAddr>, now_ms: u64) -> Result<(), u64> {
        let browsers = self.browsers();
        let mut all = self.guesses.lock();
        all.retain(|known, _| match known {
            LoginAccount::Person(id) => browsers.person(id).is_some(),
            LoginAccount::Device | LoginAccount::Unknown => true,
        });
        all.entry(account.clone()).or_default().take(from, now_ms)
    }

    pub fn guessed_right(&self, account: &LoginAccount, from: Option<IpAddr>) {
        if let Some(guesses) = self.guesses.lock().get_mut(account) {
            guesses.forget(from);
        }
    }

    /// Writes the sign-ins and the password, if they changed. It waits for the disk.
    pub fn save(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let Some(browsers) = self.browsers().take_unsaved() else { return Ok(()) };
        if let Err(e) = self.file.store(&browsers) {
            self.browsers().mark_unsaved();
            return Err(e.into());
        }
        Ok(())
    }

    /// Permanently imports the people of a lost node. Returns the names of those who are new.
    pub fn inherit(&self, lost: serde_json::Value) -> io::Result<Vec<String>> {
        let names = self.browsers().inherit(serde_json::from_value(lost)?)?;
        self.save()?;
        Ok(names)
    }

    /// For changes whose loss costs only a new sign-in.
    pub fn save_or_warn(&self) {
        if let Err(e) = self.save() {
            warn!(error = %e, "the console's sign-ins cannot be written: they may end with this run");
        }
    }

    /// Makes a code, and says where it can be used.
    pub fn invite(&self, now_ms: u64) -> Invitation {
        let places = self.places.borrow().clone().unwrap_or_default();
        Invitation { code: self.codes().make(now_ms), expires_ms: now_ms + codes::VALID_MS, places }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::browsers::{BrowserLabel, SignInStatus};
    use super::*;

    fn home() -> tempfile::TempDir {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("secrets")).unwrap();
        home
    }

    fn open(home: &Path) -> ConsoleAuth {
        ConsoleAuth::open(home, NodeId::default(), 86_400_000)
    }

    fn is_in(console_auth: &ConsoleAuth, secret: &str) -> bool {
        matches!(console_auth.browsers().admit([secret], 1, false), SignInStatus::In(_))
    }

    #[test]
    fn browsers_that_sign_in_at_once_are_all_kept_and_the_file_has_no_cookie() {
        let home = home();
        let console_auth = open(home.path());
        let sign_in = || {
            let secret = console_auth.browsers().add(BrowserLabel::default(), [], 1);
            console_auth.save().unwrap();
            secret
        };
        let secrets = std::thread::scope(|s| [(); 8].map(|()| s.spawn(sign_in)).map(|t| t.join().unwrap()));
        let (file, again) = (files::CONSOLE.path(home.path()), open(home.path()));
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(secrets.iter().all(|secret| is_in(&again, secret) && !text.contains(secret)));
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_code_that_was_left_counts_for_one_daemon_and_from_when_it_was_made() {
        let home = home();
        let code = leave_code(home.path(), 1).unwrap();
        assert!(!std::fs::read_to_string(files::CONSOLE_CODE.path(home.path())).unwrap().contains(&code));
        let console_auth = open(home.path());
        assert_eq!(console_auth.codes().spent(&code, 1 + codes::VALID_MS), Some(codes::SpentCode::Expired));
        assert_eq!(console_auth.codes().take(&code, 2), Some(Ok(())));
        assert_eq!(open(home.path()).codes().take(&code, 2), None);
    }

    #[test]
    fn a_failed_write_is_made_up_for_and_a_damaged_file_lets_nobody_in() {
        let home = tempfile::tempdir().unwrap();
        let console_auth = open(home.path());
        let secret = console_auth.browsers().add(BrowserLabel::default(), [], 1);
        assert!(console_auth.save().is_err() && is_in(&console_auth, &secret));
        std::fs::create_dir(home.path().join("secrets")).unwrap();
        console_auth.save().unwrap();
        assert!(is_in(&open(home.path()), &secret));
        std::fs::write(files::CONSOLE.path(home.path()), "{\"all\": [").unwrap();
        assert!(!is_in(&open(home.path()), &secret));
    }
}
