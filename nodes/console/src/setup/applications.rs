//! `sources/applications`: the databases, Compose projects and machines of this node, each added with a tick.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::{Api, Problem, actions, queries};
use zoneward_ops::Caller;
use zoneward_ops::errors::typed;
use zoneward_ops::sources::applications::{Application, ApplicationKind};

use crate::widgets::failures;
use crate::widgets::form::Fields;
use crate::widgets::parts::{StatusColor, back, choice, command, heading, name, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// Ticks of one form. Each is tried before the page answers.
const TICKS_MAX: usize = 64;

pub fn choices(v: &PageRequest) -> Html {
    let label = say!(v, "Find applications");
    let note = say!(v, "Databases, Docker Compose, virtual machines");
    html! { ul.choices { (choice(&v.to("sources/applications"), label, note)) } }
}

#[get("/sources/applications")]
pub async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, page(&v, &queries::setup::applications(&api, Caller::Browser).await?, 0, &[])).await
}

#[post("/sources/applications")]
pub async fn add(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    if fields.all("id").count() > TICKS_MAX {
        return Err(Problem::value("/id", t!("1 … {TICKS_MAX}")));
    }
    let mut added = Vec::new();
    let mut refused = Vec::new();
    for id in fields.all("id").map(|id| String::from_utf8_lossy(id).into_owned()) {
        match actions::sources::add_application(&api, Caller::Browser, id.clone()).await {
            Ok(source) => added.push(source),
            Err(problem) => refused.push((id, Problem { errors: Vec::new(), ..problem })),
        }
    }
    match (&added[..], &refused[..]) {
        ([one], []) => Ok(v.redirect(format!("sources/{one}"))),
        // Both pages name the next backup, and have the button for one now.
        ([_, ..], []) => Ok(v.redirect("activity")),
        _ => {
            let page = page(&v, &queries::setup::applications(&api, Caller::Browser).await?, added.len(), &refused);
            // The audit log gets a line only after a success.
            v.show(
                &api,
                if added.is_empty() { page.status(actix_web::http::StatusCode::UNPROCESSABLE_ENTITY) } else { page },
            )
            .await
        }
    }
}

fn effect(v: &PageRequest, found: &Application) -> String {
    match found.kind {
        ApplicationKind::Database if found.in_other_source => {
            say!(
                v,
                "This database's files are already in a source. Select it as well to run drills and restore \
                 individual tables."
            )
        }
        ApplicationKind::Database => {
            say!(
                v,
                "A database server. It is backed up while it runs, and you can restore individual databases or tables."
            )
        }
        ApplicationKind::Project => say!(
            v,
            "A Compose application, with its volumes and settings. Its containers stop briefly for each backup. \
             Select its database as well to restore individual tables."
        ),
        ApplicationKind::Machine => say!(v, "A virtual machine, with all its disks. It is backed up while it runs."),
    }
}

/// `added` and `refused` are the result of the last form.
pub fn page(v: &PageRequest, all: &[Application], added: usize, refused: &[(String, Problem)]) -> Page {
    let first = match all {
        [] => say!(v, "No other applications were found"),
        _ => say!(v, "Which applications do you want to protect?"),
    };
    let second = say!(
        v,
        "This page lists applications that run on this node and are not backed up yet. For another node, open that \
         node's console."
    );
    let body = html! {
        (back(v, "sources/new", say!(v, "Add a source")))
        (heading(first, second))
        @if added > 0 { p role="status" { (state(StatusColor::Good, say!(v, "Added: {added}. The following could not be added:"))) } }
        @if v.posted && refused.is_empty() { p.fault role="alert" { (say!(v, "Select at least one.")) } }
        @for (id, problem) in refused { section {
            (failures::notice(v, problem))
            @if let Some(Application { path, from: Some(from), .. }) = all.iter().find(|found| found.id == *id) {
                p { (say!(v, "If the server requires a password, save it in a file and run:")) }
                (command(v, t!("zoneward source add {} --from USER@{} --password-file FILE", typed(path), typed(from))))
            }
        } }
        @if all.is_empty() {
            p.card { (say!(v, "Only running applications are detected. Containers, virtual machines and other users' \
                 servers are detected only if Zoneward runs as a system service.")) }
        } @else {
            form.card method="post" action=(v.to("sources/applications")) {
                @for found in all { label.tick {
                    input type="checkbox" name="id" value=(found.id);
                    span {
                        strong { (name(&found.path)) } @if let Some(from) = &found.from { " " span.hush { (name(from)) } }
                        br; span.hush { (effect(v, found)) }
                    }
                } }
                div { button { (say!(v, "Protect selected")) } }
            }
        }
    };
    Page { still: true, ..Page::new(MenuEntry::Setup, say!(v, "Applications"), body) }
}
