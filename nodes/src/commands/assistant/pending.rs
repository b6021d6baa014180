//! The list of what is not yet restored.

use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use actix_web::{get, post};
use parking_lot::Mutex;
use zeroize::Zeroizing;
use zoneward_console::assistant::pending::{PendingItems, UndoneView};
use zoneward_console::assistant::{Fields, FormRetry, PageRequest, pending as pages, respond, untrimmed};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::issues::{self, of_row};
use zoneward_ops::zone::recover::pending::{self, PendingRestorePlan};
use zoneward_sectors::keys::owner::OwnerKeys;

use super::recovery::BrowserRecovery;
use super::{AssistantDesk, AssistantResponse, ask, begin, first, ransomware, task};
use crate::commands::reading::recover::pending::run;
use crate::commands::{ZoneUse, open, open_for};
use crate::output::warnings;

#[derive(Default)]
pub struct Board {
    /// They are dropped when no row of this computer is left.
    keys: Mutex<Option<Arc<OwnerKeys>>>,
    /// The person agrees to what they have seen, whatever the state says by then.
    shown: Mutex<Option<PendingRestorePlan>>,
    /// The item that is being restored.
    now: Mutex<Option<String>>,
    failures: Mutex<Vec<Failure>>,
    undone: Mutex<Option<UndoneView>>,
}

impl Board {
    /// The page of the task that is under way.
    pub fn page(&self) -> Option<&'static str> {
        self.now.lock().is_some().then_some("rest/work")
    }

    pub fn keep_keys(&self, keys: Option<Arc<OwnerKeys>>) {
        *self.keys.lock() = keys;
    }

    pub fn works_on(&self, name: &str) {
        *self.now.lock() = Some(name.into());
    }

    pub fn show_undone(&self, undone: UndoneView) {
        *self.undone.lock() = Some(undone);
    }

    pub fn failed(&self, failure: Failure) {
        self.failures.lock().push(failure);
    }
}

pub fn pages(config: &mut ServiceConfig) {
    config.service((show, unlock, agree, follow, give_up, remove, undo, that_was_me));
}

fn list(desk: &AssistantDesk) -> Result<PendingItems, Failure> {
    let mut zone = open_for(&desk.g, ZoneUse::Read)?;
    let board = &desk.rest;
    let locked = || Failure::new(table::PASSPHRASE_NEEDED, "the 24 recovery words are required");
    let own = match PendingRestorePlan::of(&mut zone, &[], |_| board.keys.lock().clone().ok_or_else(locked)) {
        Err(failure) if failure.is(table::PASSPHRASE_NEEDED) => None,
        own => Some(own?),
    };
    if own.as_ref().is_some_and(PendingRestorePlan::is_empty) {
        *board.keys.lock() = None;
    }
    let mut rows = issues::not_back_rows(&zone);
    rows.retain(|row| ransomware::folder_of(&zone, row).is_none());
    let others = rows.iter().filter(|row| !pending::is_for(&zone, row)).map(|row| of_row(zone.state(), row)).collect();
    let wishes = own.as_ref().map(|own| own.wishes.clone());
    *board.shown.lock() = own;
    Ok(PendingItems {
        wishes,
        others,
        ruined: ransomware::folders(&zone),
        failures: board.failures.lock().clone(),
        undone: board.undone.lock().clone(),
    })
}

async fn page(desk: &Data<AssistantDesk>, v: &PageRequest, retry: &FormRetry) -> AssistantResponse {
    let (computer, list) = ask(desk, |desk| Ok((desk.computer()?, list(desk)?))).await?;
    Ok(respond(v, pages::list(v, &computer, &list, &warnings(), retry)))
}

#[get("/rest")]
async fn show(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    if desk.is_busy() && desk.rest.page().is_some() {
        return Ok(v.redirect("rest/work"));
    }
    page(&desk, &v, &FormRetry::default()).await
}

/// Makes one change, and shows the list again.
async fn change(
    desk: Data<AssistantDesk>,
    v: PageRequest,
    call: impl FnOnce(&AssistantDesk) -> Result<(), Failure> + Send + 'static,
) -> AssistantResponse {
    desk.rest.failures.lock().clear();
    match task(&desk, call).await {
        Ok(()) => Ok(v.redirect("rest")),
        Err(problem) => page(&desk, &v, &FormRetry::of(Fields::default(), problem)).await,
    }
}

#[post("/rest")]
async fn unlock(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let secret = Zeroizing::new(untrimmed(&fields, "secret"));
    change(desk, v, move |desk| {
        let keys = desk.unlock(&open_for(&desk.g, ZoneUse::Read)?, &secret)?;
        desk.rest.keep_keys(Some(keys.into()));
        Ok(())
    })
    .await
}

#[post("/rest/give-up")]
async fn give_up(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let name = untrimmed(&fields, "name");
    change(desk, v, move |desk| pending::give_up(&open(&desk.g)?, &[name]).map(drop)).await
}

#[post("/rest/remove")]
async fn remove(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let name = untrimmed(&fields, "name");
    change(desk, v, move |desk| desk.run(&[&"target", &"remove", &"--lose-copies", &"--", &name], None)).await
}

fn bring_back(desk: &AssistantDesk, rest: &PendingRestorePlan) -> Result<(), Failure> {
    run(&desk.g, &mut open(&desk.g)?, rest, &BrowserRecovery::at(desk))?;
    first::back_up(desk)
}

#[post("/rest/agree")]
async fn agree(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    // Without it, this is a second click.
    let Some(shown) = desk.rest.shown.lock().take() else { return Ok(v.redirect("rest")) };
    work(&desk, &v, move |desk| bring_back(desk, &shown))
}

#[post("/rest/undo")]
async fn undo(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    work(&desk, &v, move |desk| ransomware::undo(desk, &fields.text("source")))
}

#[post("/rest/that-was-me")]
async fn that_was_me(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    change(desk, v, move |desk| ransomware::that_was_me(desk, &fields.text("source"))).await
}

/// Begins a long step, and leads to its progress.
fn work(
    desk: &Data<AssistantDesk>,
    v: &PageRequest,
    call: impl FnOnce(&AssistantDesk) -> Result<(), Failure> + Send + 'static,
) -> AssistantResponse {
    let prepare = || {
        desk.rest.failures.lock().clear();
        desk.rest.works_on("");
    };
    begin(desk, prepare, move |desk| {
        call(desk).unwrap_or_else(|failure| desk.rest.failed(failure));
        *desk.rest.now.lock() = None;
    })?;
    Ok(v.redirect("rest/work"))
}

#[get("/rest/work")]
async fn follow(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    let last = desk.rest.now.lock().clone();
    let now = if desk.is_busy() { last } else { None };
    Ok(respond(&v, pages::working(&v, now.as_deref())))
}
