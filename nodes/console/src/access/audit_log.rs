//! `audit_log`: who did what in this node's console.

use actix_web::get;
use actix_web::web::Data;
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::queries::people::{ENTRIES, audit_log, name_of};
use zoneward_http::console_auth::audit_log::{AuditEntry, ConsoleAct};
use zoneward_ops::text::units::utc_time;

use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{StatusColor, back, heading, name, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/deeds")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let skip = fields.text("skip").parse().unwrap_or(0);
    v.show(&api, page(&v, &audit_log(&api, skip).await?, skip)).await
}

/// The files or the entry that an address of the console is about.
pub fn object(api: &Api, address: &str) -> Option<String> {
    let (path, query) = address.split_once('?').unwrap_or((address, ""));
    let query = Fields::parse(query.as_bytes());
    let mut parts = path.split(['/', '#']);
    let prefix = exact(&query, "in").unwrap_or_default();
    let paths: Vec<_> = query.all("path").map(|path| format!("{prefix}{}", String::from_utf8_lossy(path))).collect();
    match parts.next()? {
        // All thumbnails of a folder share one line.
        "files" if path == "files/thumbnail" => {
            exact(&query, "of").map(|file| crate::files::parted(&file).0.to_owned())
        }
        "files" => exact(&query, "of"),
        "restores" => Some(paths.join(", ")),
        "jobs" => Some(zoneward_http::api::actions::jobs::job(api, parts.next()?).ok()?.name),
        kind => name_of(api, kind, parts.next()?),
    }
}

/// The path of a page, with the name of its entry instead of the id.
pub fn page_name(api: &Api, path: &str) -> String {
    let Some((kind, rest)) = path.split_once('/') else { return path.to_owned() };
    let id = rest.split('/').next().unwrap_or_default();
    match name_of(api, kind, id) {
        Some(name) => format!("{kind}: {name}"),
        None if id.bytes().all(|byte| byte.is_ascii_hexdigit()) => kind.to_owned(),
        None => path.to_owned(),
    }
}

fn act(v: &PageRequest, act: ConsoleAct) -> String {
    match act {
        ConsoleAct::SignIn => say!(v, "Sign-in"),
        ConsoleAct::SignOut => say!(v, "Sign-out"),
        ConsoleAct::Open => say!(v, "Opening a page"),
        ConsoleAct::Download => say!(v, "Download"),
        ConsoleAct::Preview => say!(v, "Preview"),
        ConsoleAct::Restore => say!(v, "Restore"),
        ConsoleAct::PutBack => say!(v, "Restoring to the original location"),
        ConsoleAct::StopRestore => say!(v, "Stopping a restore"),
        ConsoleAct::BackUp => say!(v, "Starting a backup"),
        ConsoleAct::StopBackup => say!(v, "Stopping a backup"),
        ConsoleAct::PutOff => say!(v, "Postponing a reminder"),
        ConsoleAct::AddSource => say!(v, "Adding a source"),
        ConsoleAct::ChangeSource => say!(v, "Changing a source"),
        ConsoleAct::RemoveSource => say!(v, "Removing a source"),
        ConsoleAct::AddTarget => say!(v, "Adding a target"),
        ConsoleAct::TestTarget => say!(v, "Testing a target"),
        ConsoleAct::ChangeTarget => say!(v, "Changing a target"),
        ConsoleAct::RemoveTarget => say!(v, "Removing a target"),
        ConsoleAct::ChangeDevice => say!(v, "Changing a node"),
        ConsoleAct::ChangeSchedule => say!(v, "Changing the backup schedule"),
        ConsoleAct::AddPerson => say!(v, "Adding a person"),
        ConsoleAct::ChangePerson => say!(v, "Changing a person"),
        ConsoleAct::RemovePerson => say!(v, "Removing a person"),
        ConsoleAct::ChangePassword => say!(v, "Changing a password"),
        ConsoleAct::ChangeRules => say!(v, "Changing the retention policy"),
        ConsoleAct::ChangeBackup => say!(v, "Keeping, labelling or deleting a checkpoint"),
        ConsoleAct::ChangeNotices => say!(v, "Changing notifications"),
        ConsoleAct::TestNotices => say!(v, "Sending a test notification"),
        ConsoleAct::Check => say!(v, "Starting or stopping a check"),
        ConsoleAct::ChangeChecks => say!(v, "Changing how often backups are checked"),
        ConsoleAct::BeginJob => {
            say!(v, "Undoing damage, running a drill, starting or loading a database, or changing a mirror")
        }
        ConsoleAct::ThatWasMe => say!(v, "Answering an alarm with “That was me”"),
        ConsoleAct::Pause => say!(v, "Pausing all transfers"),
        ConsoleAct::Resume => say!(v, "Resuming transfers"),
        ConsoleAct::StopJob => say!(v, "Stopping a job on a source"),
        ConsoleAct::LetPhoneIn => say!(v, "Allowing a phone to sign in"),
        ConsoleAct::ShutPhonesOut => say!(v, "Turning off network access to the console"),
    }
}

fn row(v: &PageRequest, entry: &AuditEntry) -> Html {
    html! {
        tr {
            th scope="row" {
                strong { @match &entry.person { Some(person) => (name(person)), None => (say!(v, "Unnamed owner")) } }
                (say!(v, ": ")) (act(v, entry.act))
                @if !entry.object.is_empty() { span.hush { (name(&entry.object)) } }
                @if entry.refused { div { (state(StatusColor::Warn, say!(v, "Refused"))) } }
            }
            td { (v.moment(&utc_time(entry.at_ms))) }
        }
    }
}

fn page(v: &PageRequest, all: &[AuditEntry], skip: usize) -> Page {
    let title = say!(v, "Audit log");
    let second = say!(
        v,
        "Sign-ins, changes and file access in this node's console. Commands and token requests are not listed."
    );
    let body = html! {
        (back(v, "people", say!(v, "People")))
        (heading(&title, second))
        @if all.is_empty() { p.card { (say!(v, "There are no entries.")) } }
        @else { table { tbody { @for entry in all.iter().take(ENTRIES) { (row(v, entry)) } } } }
        @if all.len() > ENTRIES { p { a href=(v.to(format!("deeds?skip={}", skip + ENTRIES))) { (say!(v, "Older")) } } }
    };
    Page { still: true, ..Page::new(MenuEntry::Setup, title, body) }
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    fn some() -> Vec<AuditEntry> {
        let entry = |(minutes, person, act, object): (u64, Option<&str>, ConsoleAct, &str)| AuditEntry {
            at_ms: crate::tests::NOW_MS - minutes * 60_000,
            person: person.map(str::to_owned),
            act,
            object: object.into(),
            refused: act == ConsoleAct::Open,
        };
        let all = [
            (1, Some("Ann"), ConsoleAct::PutBack, "laptop:/home/ann/Photos/2026/lake.jpg"),
            (3, Some("Ann"), ConsoleAct::Open, "setup"),
            (4, Some("Ann"), ConsoleAct::SignIn, "Safari, iPhone"),
            (2000, None, ConsoleAct::AddPerson, "Ann"),
        ];
        all.map(entry).into()
    }
    vec![crate::Example { name: "deeds-good", draw: |v| page(v, &some(), 0) }]
}
