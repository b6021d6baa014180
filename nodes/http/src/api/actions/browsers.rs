//! Signing in to the console and out of it, the lock and the password. The logic is in `console_auth`; this adds the
//! clock, the disk and the audit log.
//!
//! Hashing a password is slow and takes 64 MiB, so it runs off the server's threads, one at a time, and with no lock on
//! the sign-ins. A guess is counted before it is hashed. Response times must not reveal whether a name exists.

use std::net::IpAddr;

use actix_web::web::{self, Data};
use tokio::sync::Mutex;
use tracing::{info, warn};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::activity_log::ActivityEvent;
use zoneward_zone::util::clock::now_ms;

use crate::api::{Api, Problem};
use crate::console_auth::LoginAccount;
use crate::console_auth::audit_log::{AuditEntry, ConsoleAct};
use crate::console_auth::browsers::{BrowserLabel, SignInStatus};
use crate::console_auth::codes::SpentCode;
use crate::console_auth::password::{self, Password, WeakPassword};
use crate::console_auth::people::Person;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignInRefusal {
    Spent(SpentCode),
    /// Neither a code of this node nor its password.
    Wrong,
    /// Too many wrong passwords came from this address. A code is still accepted.
    Wait {
        seconds: u64,
    },
}

/// Signs a browser in, replacing its `old` cookies: with a code, a person's password, or without a name with the node's
/// password. Returns its new cookie.
pub async fn sign_in(
    api: &Data<Api>,
    (name, typed): (&str, Zeroizing<String>),
    visitor: BrowserLabel,
    old: &[String],
) -> Result<Result<String, SignInRefusal>, Problem> {
    let (code, invited) = {
        let mut codes = api.console_auth.codes();
        (codes.take(&typed, now_ms()), codes.person_of(&typed))
    };
    let is_meant = |p: &&Person| if code.is_some() { invited.as_ref() == Some(&p.id) } else { p.is_called(name) };
    let person = api.console_auth.browsers().people().iter().find(is_meant).cloned();
    let account = match &person {
        Some(person) => LoginAccount::Person(person.id.clone()),
        None if name.is_empty() => LoginAccount::Device,
        None => LoginAccount::Unknown,
    };
    let proof = match code {
        // Its person was removed meanwhile.
        Some(_) if invited.is_some() && person.is_none() => Err(SignInRefusal::Spent(SpentCode::Expired)),
        Some(code) => code.map_err(SignInRefusal::Spent),
        None => try_password(api, &account, typed, visitor.address).await?,
    };
    let (id, name) = person.map(|person| (person.id, person.profile.name)).unzip();
    let cookie = match proof {
        Ok(()) => Ok(api.console_auth.browsers().add_as(id, visitor.clone(), old.iter().map(String::as_str), now_ms())),
        Err(refusal) => Err(refusal),
    };
    let is_wrong_password_of_person = name.is_some() && proof == Err(SignInRefusal::Wrong);
    if cookie.is_ok() || is_wrong_password_of_person {
        note(
            api,
            AuditEntry {
                at_ms: now_ms(),
                person: name,
                act: ConsoleAct::SignIn,
                object: visitor.label(),
                refused: cookie.is_err(),
            },
        )
        .await;
    }
    if cookie.is_ok() {
        let by = if code.is_some() { "code" } else { "password" };
        info!(
            browser = visitor.name,
            address = visitor.address.map(tracing::field::display),
            by,
            "a browser signed in"
        );
        let api = api.clone();
        let noted = web::block(move || keep(&api, ActivityEvent::SignIn { browser: visitor.label() }));
        noted.await.map_err(|_| Problem::internal("the daemon is shutting down"))?;
    }
    Ok(cookie)
}

/// Adds a line to the audit log. A full disk must not keep anybody from their files, so a failure is only logged.
pub async fn note(api: &Api, entry: AuditEntry) {
    let console_auth = api.console_auth.clone();
    if let Ok(Err(e)) = web::block(move || console_auth.audit_log.note(entry)).await {
        warn!(error = %e.kind(), "the console's list of who did what cannot be written");
    }
}

pub(super) async fn try_password(
    api: &Api,
    account: &LoginAccount,
    typed: Zeroizing<String>,
    from: Option<IpAddr>,
) -> Result<Result<(), SignInRefusal>, Problem> {
    let kept = || match account {
        LoginAccount::Device => api.console_auth.browsers().password().cloned(),
        LoginAccount::Person(id) => api.console_auth.browsers().person(id).map(|person| person.password.clone()),
        LoginAccount::Unknown => None,
    };
    let password = kept();
    // Without a password only a code can be meant, and nobody guesses 60 bits.
    if password.is_none() && *account == LoginAccount::Device {
        return Ok(Err(SignInRefusal::Wrong));
    }
    if let Err(ms) = api.console_auth.guess(account, from, now_ms()) {
        return Ok(Err(SignInRefusal::Wait { seconds: ms.div_ceil(1000) }));
    }
    let checked = password.clone();
    let check = move || match checked {
        Some(password) => password.is(&typed),
        // An unknown name takes as long as a wrong password.
        None => Password::new(&typed).map(|_| false),
    };
    // It may have been changed while it was checked.
    if hashing(check).await? && kept() == password {
        api.console_auth.guessed_right(account, from);
        return Ok(Ok(()));
    }
    info!(address = from.map(tracing::field::display), "a browser gave a wrong password");
    Ok(Err(SignInRefusal::Wrong))
}

/// Hashes a new password, unless it is weak. `name` is that of its person.
pub(super) async fn new_password(
    api: &Api,
    text: Zeroizing<String>,
    name: &str,
) -> Result<Result<Password, WeakPassword>, Problem> {
    let zone = api.node.cluster.view().zone.as_ref().map(|zone| zone.name.clone()).unwrap_or_default();
    match password::check(&text, &[name, &zone]) {
        Ok(()) => hashing(move || Password::new(&text)).await.map(Ok),
        Err(weak) => Ok(Err(weak)),
    }
}

/// Runs Argon2 away from the server's threads, one at a time: each run takes 64 MiB.
async fn hashing<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, argon2::Error> + Send + 'static,
) -> Result<T, Problem> {
    static TURN: Mutex<()> = Mutex::const_new(());
    let turn = TURN.lock().await;
    // The permit moves with the work, which outlasts a request whose client has left.
    let done = web::block(move || (work(), drop(turn)).0)
        .await
        .map_err(|_| Problem::internal("the daemon is shutting down"))?;
    done.map_err(|e| Problem::internal(t!("cannot hash the password: {e}")))
}

/// The status of a request's cookies. `is_use`: a person asks, not an automatic refresh.
pub fn admit(api: &Data<Api>, cookies: &[String], is_use: bool) -> SignInStatus {
    let now = now_ms();
    let standing = api.console_auth.browsers().admit(cookies.iter().map(String::as_str), now, is_use);
    if let SignInStatus::Locked(Some(visitor)) = &standing {
        locked(api, visitor);
    }
    if api.console_auth.browsers().is_due(now) {
        let console_auth = api.console_auth.clone();
        actix_web::rt::task::spawn_blocking(move || console_auth.save_or_warn());
    }
    standing
}

fn locked(api: &Data<Api>, visitor: &BrowserLabel) {
    info!(browser = visitor.name, "a browser was locked");
    let api = api.clone();
    let event = ActivityEvent::Lock { browser: visitor.label() };
    actix_web::rt::task::spawn_blocking(move || keep(&api, event));
}

/// Records an event in the history, and the sign-ins as they are after it. It waits for the disk.
fn keep(api: &Api, event: ActivityEvent) {
    api.console_auth.save_or_warn();
    api.past.note(event);
    api.console_auth.watchers.changed();
}

/// Locks a browser now. Without a password nothing happens.
pub async fn lock(api: &Data<Api>, id: &str) -> Result<(), Problem> {
    let visitor = api.console_auth.browsers().lock(id);
    if let Some(visitor) = &visitor {
        locked(api, visitor);
    }
    save(api).await
}

pub async fn sign_out(api: &Api, id: &str) -> Result<(), Problem> {
    let found = api.console_auth.browsers().remove(id);
    // Also if it is gone: the write of an earlier try may have failed.
    save(api).await?;
    if !found {
        return Err(Problem::not_found(&t!("no such browser is signed in")));
    }
    Ok(())
}

/// Sets the node's password, or removes it. `by` is the browser that stays signed in.
pub async fn set_password(
    api: &Api,
    text: Option<Zeroizing<String>>,
    by: &str,
) -> Result<Result<(), WeakPassword>, Problem> {
    let password = match text {
        Some(text) => match new_password(api, text, "").await? {
            Ok(password) => Some(password),
            Err(weak) => return Ok(Err(weak)),
        },
        None => None,
    };
    info!(set = password.is_some(), "the console's password was changed");
    api.console_auth.browsers().set_password(password, by);
    save(api).await.map(Ok)
}

pub(super) async fn save(api: &Api) -> Result<(), Problem> {
    let console_auth = api.console_auth.clone();
    let saved =
        web::block(move || console_auth.save()).await.map_err(|_| Problem::internal("the daemon is shutting down"))?;
    saved.map_err(|e| {
        let failure = Failure::new(table::SIGN_INS_UNWRITABLE, "the change lasts only until the daemon stops")
            .why(api.outside(&Text::of(&e)))
            .help("the disk with the state directory may be full. Free some space, then try again");
        Problem::from(failure)
    })
}
