//! The pages of `zoneward assistant`, for the tasks that need the owner's passphrase or the 24 words.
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

use maud::{Html, ToHtml, html};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;

#[cfg(test)]
pub(super) use self::examples::all as examples;
pub use super::visit::{PageRequest, encoded, own_page};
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
    /// Some items are not yet restored.
    pub misses: bool,
    /// Users' folders that have no backup.
    pub suggestions: Vec<String>,
    pub has_target: bool,
    /// A kit is in its state directory.
    pub has_kit: bool,
    /// The printed kit lists other targets than the zone has.
    pub is_kit_outdated: bool,
    /// Without one, only the 24 words open the owner's keys.
    pub has_passphrase: bool,
    /// Its daemon runs.
    pub runs: bool,
    /// No notification channel can be used.
    pub has_no_recipient: bool,
}

pub fn respond(v: &PageRequest, page: Page) -> actix_web::HttpResponse {
    crate::widgets::frame::respond(v, None, page)
}

fn page(title: impl Into<String>, body: Html) -> Page {
    Page::new(None, title, body)
}

/// A page that follows work under way, or disks that come and go.
fn live(title: impl Into<String>, body: Html) -> Page {
    Page { alone: true, ..page(title, body).busy(true) }
}

fn start(v: &PageRequest) -> Html {
    parts::back(v, "", say!(v, "Start"))
}

fn button(v: &PageRequest, page: &str, label: impl ToHtml) -> Html {
    html! { a.button href=(v.to(page)) { (label) } }
}

fn failure(v: &PageRequest, failure: &Failure) -> Html {
    crate::widgets::failures::notice(
        v,
        &zoneward_http::api::Problem::new(actix_web::http::StatusCode::CONFLICT, failure.clone()),
    )
}

/// Shows the warnings of the commands, which have no terminal here.
fn warnings(v: &PageRequest, all: &[Text]) -> Html {
    html! { @if !all.is_empty() { (callout(StatusColor::Warn, html! { @for line in all { p { (english_sentence(v, line)) } } })) } }
}

fn missing(v: &PageRequest) -> (String, String, Html) {
    (
        say!(v, "Some items are not yet restored on @"),
        say!(v, "A computer was lost. Review the list of what is still missing."),
        button(v, "rest", say!(v, "See what is missing")),
    )
}

/// The field that unlocks the owner's keys.
fn secret(v: &PageRequest, c: &Computer, retry: &FormRetry) -> Html {
    let fault = retry.fault(v, "secret", say!(v, "This does not unlock the backups."));
    if !c.has_passphrase {
        return Field::new("secret", say!(v, "The 24 recovery words")).fault(fault).lines("");
    }
    let hint = say!(v, "You can also enter the 24 recovery words from the recovery kit.");
    Field::new("secret", say!(v, "Passphrase")).hint(hint).fault(fault).input("password", "")
}

/// The first page of a computer that has no zone.
pub fn welcome(v: &PageRequest) -> Page {
    let title = say!(v, "Welcome to Zoneward");
    let body = html! {
        (heading(&title, say!(v, "Zoneward backs up the computers in your household. Only you can read the backups.")))
        ul.choices {
            (choice(&v.to("disk"), say!(v, "This is my first computer"), say!(v, "Start with the computer that is on most often and has the backup disk")))
            (choice(&v.to("join"), say!(v, "Another computer already has Zoneward"), say!(v, "Add this computer to your existing backups")))
            (choice(&v.to("loss"), say!(v, "I have lost all my computers"), say!(v, "Recover your files with the printed recovery kit")))
        }
    };
    page(title, body)
}

/// The first page of a computer that has a zone.
pub fn tasks(v: &PageRequest, c: &Computer, warned: &[Text]) -> Page {
    let console = |page: &str| format!("console?next={page}");
    let (tone, first, second, action) = match c {
        Computer { runs: false, .. } => (
            StatusColor::Bad,
            say!(v, "Zoneward is not running on @"),
            say!(v, "Automatic backups are not running. Run this command to see why:"),
            html! {},
        ),
        Computer { misses: true, .. } => {
            let (first, second, action) = missing(v);
            (StatusColor::Warn, first, second, action)
        }
        Computer { has_kit: true, .. } => (
            StatusColor::Warn,
            say!(v, "The recovery kit is still on @"),
            say!(v, "If you lose all your computers, only the printed kit can unlock the backups."),
            button(v, "kit", say!(v, "Print the kit")),
        ),
        Computer { folders, .. } if folders.is_empty() => (
            StatusColor::Warn,
            say!(v, "Nothing on @ is backed up yet"),
            say!(v, "Choose the folders that you want to back up."),
            button(v, "folders", say!(v, "Choose folders")),
        ),
        Computer { has_target: false, .. } => (
            StatusColor::Warn,
            say!(v, "@ has no backup target yet"),
            say!(v, "Store backups on a USB disk, a NAS, or online storage."),
            button(v, &console("targets/new"), say!(v, "Choose a target")),
        ),
        Computer { is_kit_outdated: true, .. } => (
            StatusColor::Warn,
            say!(v, "The printed kit does not list the current backup targets of @"),
            say!(v, "For disaster recovery you need the address and credentials of each target. Print the kit again."),
            button(v, "kit", say!(v, "Print the kit")),
        ),
        Computer { has_no_recipient: true, .. } => (
            StatusColor::Warn,
            say!(v, "@ is set up, except for alerts"),
            say!(v, "No one is notified if its backups fail."),
            button(v, &console("notices"), say!(v, "Set up alerts")),
        ),
        _ => (
            StatusColor::Good,
            say!(v, "@ is set up"),
            say!(v, "Open Zoneward to check the backup status and restore files."),
            button(v, &console(""), say!(v, "Open Zoneward")),
        ),
    };
    let others = html! { @if c.others.is_empty() { (say!(v, "It uses the same backup disk")) } @else { (say!(v, "Already added: ")) (name(c.others.join(", "))) } };
    let body = html! {
        (hero(tone, if tone == StatusColor::Good { Icon::Tick } else { tone.icon() }, named(first, &[&c.name]), second, action))
        @if !c.runs { (command(v, "zoneward doctor")) }
        (warnings(v, warned))
        ul.choices {
            @if c.misses && !c.runs { @let (first, ..) = missing(v); (choice(&v.to("rest"), say!(v, "See what is missing"), named(first, &[&c.name]))) }
            @if c.runs {
                @if tone != StatusColor::Good { (choice(&v.to(console("")), say!(v, "Open Zoneward"), say!(v, "View the backup status"))) }
                (choice(&v.to("invite"), say!(v, "Add a computer"), others))
                (choice(&v.to(console("people/new")), say!(v, "Add a person"), say!(v, "They see only their own files")))
                (choice(&v.to(console("phones")), say!(v, "Connect a phone"), say!(v, "Sign in with a QR code")))
                (choice(&v.to(console("notices")), say!(v, "Get alerts about problems"), say!(v, "By email or push notification")))
            }
            (choice(&v.to("folders"), say!(v, "Folders"), say!(v, "What this computer backs up")))
            (choice(&v.to("kit"), say!(v, "The recovery kit"), say!(v, "Verify your printed kit, or print it again")))
            (choice(&v.to("passphrase"), say!(v, "The passphrase"), say!(v, "Change it, even if you forgot the old one")))
        }
        div.row {
            (parts::post(v, "close", say!(v, "Close the assistant"), true, &[]))
            span.hush { (say!(v, "It also closes after 30 minutes of inactivity.")) }
        }
    };
    page(say!(v, "Assistant"), body)
}

pub fn closed(v: &PageRequest) -> Page {
    let title = say!(v, "The assistant is closed");
    page(&title, heading(&title, say!(v, "Backups continue in the background. You can close this page.")))
}

fn stranger(v: &PageRequest) -> Page {
    let title = say!(v, "You do not have access to this page");
    let second = say!(
        v,
        "Only the person who started the assistant can use it. Open “Zoneward Assistant” from the applications menu."
    );
    page(&title, heading(&title, second)).status(actix_web::http::StatusCode::FORBIDDEN)
}
