//! Signing in to the console and out of it, the lock and the password.

use actix_web::http::StatusCode;
use actix_web::web::{self, Data};
use tokio::sync::Mutex;
use tracing::info;
use zeroize::Zeroizing;
use zoneward_actors::clock::now_ms;
use zoneward_ops::activity_log::Event;
use zoneward_ops::errors::{Failure, table};

use crate::api::{Api, Problem};
use crate::console_auth::browsers::{Standing, Visitor};
use crate::console_auth::codes::Spent;
use crate::console_auth::password::{LENGTH, Password};

/// Why a browser was not signed in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Spent(Spent),
    /// Neither a code of this device nor its password.
    Wrong,
    /// Too many wrong passwords came from this address. A code is still taken.
    Wait {
        seconds: u64,
    },
}

/// Signs a browser in with a code or the password, in the place of its `old` cookies. Returns its new cookie.
pub async fn sign_in(
    api: &Data<Api>,
    typed: Zeroizing<String>,
    visitor: Visitor,
    old: &[String],
) -> Result<Result<String, Refusal>, Problem> {
    let code = api.console_auth.codes().take(&typed, now_ms());
    let proof = match code {
        Some(code) => code.map_err(Refusal::Spent),
        None => try_password(api, typed, &visitor).await?,
    };
    if let Err(refusal) = proof {
        return Ok(Err(refusal));
    }
    let cookie = api.console_auth.browsers().add(visitor.clone(), old.iter().map(String::as_str), now_ms());
    let by = if code.is_some() { "code" } else { "password" };
    info!(browser = visitor.name, address = visitor.address.map(tracing::field::display), by, "a browser signed in");
    let api = api.clone();
    let noted = web::block(move || keep(&api, Event::SignIn { browser: visitor.label() }));
    noted.await.map_err(|_| Problem::internal("the daemon stops"))?;
    Ok(Ok(cookie))
}

async fn try_password(api: &Api, typed: Zeroizing<String>, by: &Visitor) -> Result<Result<(), Refusal>, Problem> {
    // Without a password only a code can be meant, and nobody guesses 60 bits.
    let Some(password) = api.console_auth.browsers().password().cloned() else { return Ok(Err(Refusal::Wrong)) };
    if let Err(ms) = api.console_auth.guess(by.address, now_ms()) {
        return Ok(Err(Refusal::Wait { seconds: ms.div_ceil(1000) }));
    }
    let checked = password.clone();
    // It may have been changed while it was checked.
    if hashing(move || checked.is(&typed)).await? && api.console_auth.browsers().password() == Some(&password) {
        api.console_auth.guessed_right(by.address);
        return Ok(Ok(()));
    }
    info!(address = by.address.map(tracing::field::display), "a browser gave a wrong password");
    Ok(Err(Refusal::Wrong))
}

/// Runs Argon2 away from the server's threads, one at a time: each run takes 64 MiB.
async fn hashing<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, argon2::Error> + Send + 'static,
) -> Result<T, Problem> {
    static TURN: Mutex<()> = Mutex::const_new(());
    let turn = TURN.lock().await;
    // The turn goes with the work, which outlasts a request whose client has left.
    let done = web::block(move || (work(), drop(turn)).0).await.map_err(|_| Problem::internal("the daemon stops"))?;
    done.map_err(|e| Problem::internal(format!("the password cannot be hashed: {e}")))
}

/// How a request's cookies stand. `is_use`: a person asks, and not a page by itself.
pub fn admit(api: &Data<Api>, cookies: &[String], is_use: bool) -> Standing {
    let now = now_ms();
    let standing = api.console_auth.browsers().admit(cookies.iter().map(String::as_str), now, is_use);
    if let Standing::Locked(Some(visitor)) = &standing {
        locked(api, visitor);
    }
    if api.console_auth.browsers().is_due(now) {
        let console_auth = api.console_auth.clone();
        actix_web::rt::task::spawn_blocking(move || console_auth.save_or_warn());
    }
    standing
}

fn locked(api: &Data<Api>, visitor: &Visitor) {
    info!(browser = visitor.name, "a browser was locked");
    let (api, event) = (api.clone(), Event::Lock { browser: visitor.label() });
    actix_web::rt::task::spawn_blocking(move || keep(&api, event));
}

/// Writes an event into the past, and the sign-ins as they are after it. It waits for the disk.
fn keep(api: &Api, event: Event) {
    api.console_auth.save_or_warn();
    api.past.note(event);
    api.console_auth.watchers.changed();
}

/// Locks a browser now. Without a password nothing happens.
pub async fn lock(api: &Data<Api>, id: &str) -> Result<(), Problem> {
    let visitor = api.console_auth.browsers().lock(id);
    visitor.iter().for_each(|visitor| locked(api, visitor));
    save(api).await
}

pub async fn sign_out(api: &Api, id: &str) -> Result<(), Problem> {
    let found = api.console_auth.browsers().remove(id);
    // Also if it is gone: the write of an earlier try may have failed.
    save(api).await?;
    found.then_some(()).ok_or_else(|| Problem::not_found("no such browser is signed in"))
}

/// Sets the password, or removes it. `by` is the browser that stays signed in.
pub async fn set_password(api: &Api, text: Option<Zeroizing<String>>, by: &str) -> Result<(), Problem> {
    let password = match text {
        Some(text) if !LENGTH.contains(&text.chars().count()) => {
            return Err(Problem::value("/password", format!("{} to {} characters", LENGTH.start(), LENGTH.end())));
        }
        Some(text) => Some(hashing(move || Password::new(&text)).await?),
        None => None,
    };
    info!(set = password.is_some(), "the console's password was changed");
    api.console_auth.browsers().set_password(password, by);
    save(api).await
}

async fn save(api: &Api) -> Result<(), Problem> {
    let console_auth = api.console_auth.clone();
    let saved = web::block(move || console_auth.save()).await.map_err(|_| Problem::internal("the daemon stops"))?;
    saved.map_err(|e| {
        let failure = Failure::new(table::SIGN_INS_UNWRITABLE, "the change holds only until the daemon stops")
            .why(api.outside(&e.to_string()))
            .help("is the home's disk full? Make room, then do it again");
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, failure)
    })
}
