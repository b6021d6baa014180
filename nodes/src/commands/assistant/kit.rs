//! Shows the kit that is in the state directory, and deletes it once some of its words were typed from the paper.

use actix_web::web::{Data, ServiceConfig};
use actix_web::{get, post};
use zeroize::Zeroizing;
use zoneward_console::assistant::{Fields, FormRetry, Page, PageRequest, kit, respond, server, untrimmed};
use zoneward_http::api::Problem;
use zoneward_ops::access::kit::{confirmation, word_in};
use zoneward_ops::errors::Failure;
use zoneward_sectors::keys::keyfile::WORD_COUNT;
use zoneward_zone::home::StateDir;

use super::{AssistantDesk, AssistantResponse, MemorySecretFile, ask, task};
use crate::commands::{ZoneUse, open_for};
use crate::output::warnings;

pub fn pages(config: &mut ServiceConfig) {
    config.service((show, sheets, prove, renew));
}

fn read(desk: &AssistantDesk) -> Result<Zeroizing<String>, Failure> {
    confirmation::read(&StateDir::guest(&desk.home).recovery_kit())
}

fn next(has_folders: bool) -> &'static str {
    if has_folders { "" } else { "folders" }
}

async fn page(desk: &Data<AssistantDesk>, v: &PageRequest, retry: &FormRetry) -> Result<Page, Problem> {
    let computer = ask(desk, AssistantDesk::computer).await?;
    Ok(match computer.has_kit {
        true => kit::print(v, &desk.kit_words, next(!computer.folders.is_empty()), &warnings(), retry),
        false => kit::renew(v, retry),
    })
}

#[get("/kit")]
async fn show(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    Ok(respond(&v, page(&desk, &v, &FormRetry::default()).await?))
}

#[get("/sheets")]
async fn sheets(desk: Data<AssistantDesk>) -> AssistantResponse {
    Ok(server::sheets(ask(&desk, read).await?.to_string()))
}

#[post("/kit")]
async fn prove(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let computer = ask(&desk, AssistantDesk::computer).await?;
    // Without a kit, this is a second click.
    if computer.has_kit {
        let html = ask(&desk, read).await?;
        let is_wrong = |n: &&usize| !confirmation::is_word(&html, **n, &fields.text(&format!("word-{n}")));
        if let Some(n) = desk.kit_words.iter().find(is_wrong) {
            let retry = FormRetry::of(Fields::default(), Problem::value(&format!("/word-{n}"), ""));
            return Ok(respond(&v, page(&desk, &v, &retry).await?));
        }
        task(&desk, move |desk| take_away(desk, &html)).await?;
    }
    Ok(v.redirect(next(!computer.folders.is_empty())))
}

fn take_away(desk: &AssistantDesk, html: &str) -> Result<(), Failure> {
    let zone = open_for(&desk.g, ZoneUse::Read)?;
    // The file may be older than the zone's keys, and then proves nothing.
    let words: Zeroizing<String> = Vec::from_iter((1..=WORD_COUNT).filter_map(|n| word_in(html, n))).join(" ").into();
    desk.unlock(&zone, &words)?;
    confirmation::confirm(&zone, html)
}

#[post("/words")]
async fn renew(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let typed = Zeroizing::new(untrimmed(&fields, "secret"));
    let is_anew = fields.has("anew");
    let written = task(&desk, move |desk| {
        let secret = MemorySecretFile::of(&typed)?;
        match is_anew {
            true => desk.run(&[&"key", &"show-recovery"], Some(&secret)),
            false => desk.run(&[&"key", &"show-recovery", &"--same-words"], Some(&secret)),
        }
    });
    match written.await {
        Ok(()) => Ok(v.redirect("kit")),
        Err(problem) => Ok(respond(&v, kit::renew(&v, &FormRetry::of(Fields::default(), problem)))),
    }
}
