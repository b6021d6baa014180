//! The pages of `zoneward assistant`, for the tasks that need the owner's passphrase or the 24 words (decision 0193).
//!
//! They are no part of the console. The command has their handlers, and serves them from its own process.

pub mod computers;
#[cfg(test)]
mod examples;
pub mod first;
mod gate;
pub mod kit;
pub mod loss;
pub mod pending;
pub mod server;

use maud::{Markup, Render, html};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;

#[cfg(test)]
pub(super) use self::examples::all as examples;
pub use super::visit::{Visit, encoded, own_page};
use crate::widgets::form::Field;
pub use crate::widgets::form::Fields;
pub use crate::widgets::frame::Page;
use crate::widgets::parts::{
    self, Icon, StatusColor, callout, choice, command, english_sentence, heading, hero, name, named,
};
pub use crate::widgets::retry::{FormRetry, untrimmed};

/// This computer, once it belongs to a zone.
#[derive(Clone, Debug, Default)]
pub struct Computer {
    pub name: String,
    /// The zone's other computers.
    pub others: Vec<String>,
    /// Computers that were lost, and whose folders wait for a new one.
    pub lost: Vec<String>,
    pub folders: Vec<String>,
    /// The list of what is not back yet has rows.
    pub misses: bool,
    /// Users' folders that have no backup.
    pub suggestions: Vec<String>,
    pub has_target: bool,
    /// A kit is in its state directory.
    pub has_kit: bool,
    /// The paper lists other targets than the zone has.
    pub is_kit_outdated: bool,
    /// Without one, only the 24 words open the owner's keys.
    pub has_passphrase: bool,
    /// Its daemon runs.
    pub runs: bool,
    /// No channel of notifications can be used.
    pub is_nobody_told: bool,
}

pub fn respond(v: &Visit, page: Page) -> actix_web::HttpResponse {
    crate::widgets::frame::respond(v, None, page)
}

fn page(title: impl Into<String>, body: Markup) -> Page {
    Page::new(None, title, body)
}

/// A page that follows work under way, or disks that come and go.
fn live(title: impl Into<String>, body: Markup) -> Page {
    Page { alone: true, ..page(title, body).busy(true) }
}

fn start(v: &Visit) -> Markup {
    parts::back(v, "", say!(v, "Start"))
}

fn button(v: &Visit, page: &str, label: impl Render) -> Markup {
    html! { a.button href=(v.to(page)) { (label) } }
}

fn failure(v: &Visit, failure: &Failure) -> Markup {
    crate::widgets::failures::notice(
        v,
        &zoneward_http::api::Problem::new(actix_web::http::StatusCode::CONFLICT, failure.clone()),
    )
}

/// Shows the warnings of the commands, which have no terminal here.
fn warnings(v: &Visit, all: &[Text]) -> Markup {
    html! { @if !all.is_empty() { (callout(StatusColor::Warn, html! { @for line in all { p { (english_sentence(v, line)) } } })) } }
}

fn missing(v: &Visit) -> (String, String, Markup) {
    (
        say!(v, "Not everything is back yet on @"),
        say!(v, "A computer was lost. A list shows what is still missing."),
        button(v, "rest", say!(v, "See what is missing")),
    )
}

/// The field that opens the owner's keys.
fn secret(v: &Visit, c: &Computer, retry: &FormRetry) -> Markup {
    let fault = retry.fault(v, "secret", say!(v, "This does not open the backups."));
    if !c.has_passphrase {
        return Field::new("secret", say!(v, "The 24 words")).fault(fault).lines("");
    }
    let hint = say!(v, "The 24 words of the recovery kit work too.");
    Field::new("secret", say!(v, "Passphrase")).hint(hint).fault(fault).input("password", "")
}

/// The first page of a computer that has no zone.
pub fn welcome(v: &Visit) -> Page {
    let title = say!(v, "Welcome to Zoneward");
    let body = html! {
        (heading(&title, say!(v, "It backs up the computers of your household, and only you can read the backups.")))
        ul.choices {
            (choice(&v.to("disk"), say!(v, "This is my first computer"), say!(v, "Begin on the one that is on most, and has the backup disk")))
            (choice(&v.to("join"), say!(v, "Another one has Zoneward already"), say!(v, "Add this computer to it")))
            (choice(&v.to("loss"), say!(v, "I have lost all my computers"), say!(v, "Get the files back with the printed recovery kit")))
        }
    };
    page(title, body)
}

/// The first page of a computer that has a zone.
pub fn tasks(v: &Visit, c: &Computer, warned: &[Text]) -> Page {
    let console = |page: &str| format!("console?next={page}");
    let (tone, first, second, action) = match c {
        Computer { runs: false, .. } => (
            StatusColor::Bad,
            say!(v, "Zoneward is not running on @"),
            say!(v, "No backup starts by itself. This command says why:"),
            html! {},
        ),
        Computer { misses: true, .. } => {
            let (first, second, action) = missing(v);
            (StatusColor::Warn, first, second, action)
        }
        Computer { has_kit: true, .. } => (
            StatusColor::Warn,
            say!(v, "The recovery kit is still on @"),
            say!(v, "If all computers are lost, only the printed kit opens the backups."),
            button(v, "kit", say!(v, "Print it")),
        ),
        Computer { folders, .. } if folders.is_empty() => (
            StatusColor::Warn,
            say!(v, "Nothing on @ is backed up yet"),
            say!(v, "Choose the folders that you would miss."),
            button(v, "folders", say!(v, "Choose folders")),
        ),
        Computer { has_target: false, .. } => (
            StatusColor::Warn,
            say!(v, "The backups of @ need a place"),
            say!(v, "A USB disk, a NAS, or online storage."),
            button(v, &console("targets/new"), say!(v, "Choose a place")),
        ),
        Computer { is_kit_outdated: true, .. } => (
            StatusColor::Warn,
            say!(v, "The printed kit does not say where the backups of @ are"),
            say!(v, "After a fire you need each place and its login. Print the kit again."),
            button(v, "kit", say!(v, "Print it")),
        ),
        Computer { is_nobody_told: true, .. } => (
            StatusColor::Warn,
            say!(v, "@ is set up, except for warnings"),
            say!(v, "Nobody is warned if its backups fail."),
            button(v, &console("notices"), say!(v, "Set up warnings")),
        ),
        _ => (
            StatusColor::Good,
            say!(v, "@ is set up"),
            say!(v, "Zoneward shows how the backups are doing, and gets files back."),
            button(v, &console(""), say!(v, "Open Zoneward")),
        ),
    };
    let others = html! { @if c.others.is_empty() { (say!(v, "It uses the same backup disk")) } @else { (say!(v, "Already here: ")) (name(c.others.join(", "))) } };
    let body = html! {
        (hero(tone, if tone == StatusColor::Good { Icon::Tick } else { tone.icon() }, named(first, &[&c.name]), second, action))
        @if !c.runs { (command(v, "zoneward doctor")) }
        (warnings(v, warned))
        ul.choices {
            @if c.misses && !c.runs { @let (first, ..) = missing(v); (choice(&v.to("rest"), say!(v, "See what is missing"), named(first, &[&c.name]))) }
            @if c.runs {
                @if tone != StatusColor::Good { (choice(&v.to(console("")), say!(v, "Open Zoneward"), say!(v, "See how the backups are doing"))) }
                (choice(&v.to("invite"), say!(v, "Add a computer"), others))
                (choice(&v.to(console("people/new")), say!(v, "Add a person"), say!(v, "They see only their own files")))
                (choice(&v.to(console("phones")), say!(v, "Let a phone in"), say!(v, "With a QR code")))
                (choice(&v.to(console("notices")), say!(v, "Be warned of trouble"), say!(v, "By mail or on your phone")))
            }
            (choice(&v.to("folders"), say!(v, "Folders"), say!(v, "What this computer backs up")))
            (choice(&v.to("kit"), say!(v, "The recovery kit"), say!(v, "Test the paper, or print it again")))
            (choice(&v.to("passphrase"), say!(v, "The passphrase"), say!(v, "Choose a new one, also if you forgot it")))
        }
        div.row {
            (parts::post(v, "close", say!(v, "Close the assistant"), true, &[]))
            span.hush { (say!(v, "It also closes after 30 minutes without use.")) }
        }
    };
    page(say!(v, "Assistant"), body)
}

pub fn closed(v: &Visit) -> Page {
    let title = say!(v, "The assistant is closed");
    page(&title, heading(&title, say!(v, "Backups go on without it. You may close this page.")))
}

fn stranger(v: &Visit) -> Page {
    let title = say!(v, "This page is not yours");
    let second = say!(
        v,
        "Only the person who started the assistant can use it. Open “Zoneward Assistant” from the menu of programs."
    );
    page(&title, heading(&title, second)).status(actix_web::http::StatusCode::FORBIDDEN)
}
