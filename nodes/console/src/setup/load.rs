//! `sources/ID/load`: restores a table or a database in two steps. Choose the time, then the data and its new name.

use actix_web::get;
use actix_web::web::{Data, Path};
use maud::{Html, html};
use zoneward_http::api::queries::databases::{DatabasesView, backups, databases};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::SourceView;
use zoneward_http::api::{Api, queries};
use zoneward_model::sources::workloads::{DatabaseFamily, Workload};

use crate::visit::{TIMEOUT, encoded};
use crate::widgets::addresses;
use crate::widgets::form::{Field, Fields, exact};
use crate::widgets::parts::{self, back, choice, heading, name};
use crate::widgets::retry::FormRetry;
use crate::widgets::time::PointInTime;
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// Backups, databases and tables that a page offers. Others are typed.
const BACKUPS_MAX: usize = 12;
const DATABASES_MAX: usize = 60;
const TABLES_MAX: usize = 300;

#[get("/sources/{id}/load")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let setup = queries::setup::setup(&api).await?;
    let source = setup.source(&id)?;
    let on = fields.text("on");
    // A time such as “2h ago” must mean the same on the next page.
    let exact_time = zoneward_ops::text::time_input::parse(&on).ok().map(zoneward_ops::text::units::utc_time);
    if let Some(time) = exact_time.filter(|time| *time != on) {
        return Ok(v.redirect(addresses::load(&id, &time)));
    }
    let found = if on.is_empty() { None } else { Some(databases(&api, &id, Some(&on), TIMEOUT).await) };
    let page = match found.transpose() {
        Ok(Some(view)) => data_page(&v, &setup, source, (&on, exact(&fields, "database")), &view),
        Ok(None) => time_page(&v, source, &backups(&api, &id)?, &FormRetry::default()),
        Err(problem) => time_page(&v, source, &backups(&api, &id)?, &FormRetry::of(fields, problem)),
    };
    v.show(&api, page).await
}

pub fn time_page(v: &PageRequest, s: &SourceView, backups: &[(u64, u64)], retry: &FormRetry) -> Page {
    let first = say!(v, "Choose a time to restore from");
    let second = say!(v, "Choose a checkpoint from before the mistake. The next page shows its databases.");
    let hint = match s.continuous {
        true => {
            html! { a href=(v.to(addresses::moments(&s.id))) { (say!(v, "You can restore to any second. View the change history")) } }
        }
        false => {
            html! { (say!(v, "For example, “last friday”. The last checkpoint before that time is used.")) }
        }
    };
    let body = html! {
        (back(v, &format!("sources/{}", s.id), name(&s.path)))
        (heading(&first, second))
        (retry.notice(v, &[]))
        ul.choices { @for (seq, at_ms) in backups.iter().take(BACKUPS_MAX) {
            (choice(&v.to(addresses::load(&s.id, &seq.to_string())), v.moment(at_ms), v.ago(at_ms)))
        } }
        form.card action=(v.to(format!("sources/{}/load", s.id))) {
            (Field::new("on", say!(v, "Or enter a time")).hint(hint).input("text", &retry.value("on", "")))
            div { button.quiet { (say!(v, "Continue")) } }
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, first, body))
}

/// `database` is the one that the visitor has chosen.
pub fn data_page(
    v: &PageRequest,
    setup: &Setup,
    s: &SourceView,
    (on, database): (&str, Option<String>),
    view: &DatabasesView,
) -> Page {
    let first = say!(v, "What do you want to restore?");
    let second = match &view.as_of {
        Some(at) => {
            say!(v, "The data from {at} is restored to a new database. Existing data is not changed.", at = v.when(at))
        }
        None => say!(v, "Reading the checkpoint. This page updates automatically."),
    };
    let is_here = |other: &&SourceView| setup.nodes.iter().any(|node| node.this && other.nodes.contains(&node.id));
    let servers = setup.sources.iter().filter(is_here).filter(|other| other.workload() == s.workload());
    let servers = Vec::from_iter(servers.map(|server| (server.id.clone(), server.path.clone())));
    let fullest = || view.databases.iter().rev().max_by_key(|(name, tables)| (tables.len(), *name != "postgres"));
    let database = database.or_else(|| Some(fullest()?.0.clone())).unwrap_or_default();
    let waits = view.reading.is_some();
    let body = html! {
        (back(v, &format!("sources/{}/load", s.id), say!(v, "Choose another time")))
        div #heading .heading data-live[waits] { h1 { (first) } p { (second) } }
        section #load data-live[waits] { @if !waits {
            (crate::alarm::notices(v, &view.alarms))
            @if servers.is_empty() {
                p.card { (say!(v, "This node has no server of that type to restore into. Use the console of a node that has one.")) }
            } @else {
                @if (2..=DATABASES_MAX).contains(&view.databases.len()) {
                    nav.row.times aria-label=(say!(v, "Databases")) { @for other in view.databases.keys() {
                        a.button.quiet.small href={ (v.to(addresses::load(&s.id, on))) "&database=" (encoded(other)) } aria-current=[(*other == database).then_some("true")] { (name(other)) }
                    } }
                }
                (form(v, s, (on, &database), &servers, view))
            }
            div.card.last {
                p { (say!(v, "To only look at the data, start a test instance. It runs the whole server as it was \
                     then, separately from the live server.")) }
                (parts::post(v, &addresses::new_job(&s.id), say!(v, "Start a test instance"), true, &[("action", "start"), ("on", on)]))
            }
        } }
    };
    Page { still: !waits, busy: waits, ..Page::new(MenuEntry::Setup, first, body) }
}

fn form(
    v: &PageRequest,
    s: &SourceView,
    (on, database): (&str, &str),
    servers: &[(String, String)],
    view: &DatabasesView,
) -> Html {
    let is_redis = s.workload() == Some(Workload::Database(DatabaseFamily::Redis));
    let is_listed = (1..=DATABASES_MAX).contains(&view.databases.len()) && !s.continuous;
    let tables = view.databases.get(database).filter(|tables| is_listed && tables.len() <= TABLES_MAX);
    let table = Field::new("table", say!(v, "Table"));
    let whole = (String::new(), say!(v, "The whole database"));
    let new_name = match is_redis {
        true => (0..16).rev().map(|n| n.to_string()).find(|n| !view.databases.contains_key(n)).unwrap_or_default(),
        false => {
            // The time of the click makes a second load's name differ. A server takes 63 bytes.
            let stem = &database[..database.floor_char_boundary(40)];
            let day = v.zoned(view.as_of.as_ref().map_or(v.now_ms, PointInTime::ms));
            format!("{stem}_{}_{:03x}", day.strftime("%Y%m%d"), v.now_ms / 1000 % 4096)
        }
    };
    html! {
        form.card method="post" action=(v.to(addresses::new_job(&s.id))) {
            input type="hidden" name="action" value="load";
            input type="hidden" name="on" value=(on);
            @if is_listed {
                h2 { span { (parts::named(say!(v, "From the database @"), &[database])) } }
                input type="hidden" name="database" value=(database);
            } @else { (Field::new("database", say!(v, "Database")).input("text", database)) }
            @match tables {
                _ if is_redis => {},
                Some(all) => div translate="no" { (table.select(&Vec::from_iter([whole].into_iter().chain(all.iter().map(|one| (one.clone(), one.clone())))), "")) },
                None => (table.hint(say!(v, "Leave this empty to restore the whole database.")).input("text", "")),
            }
            @if servers.iter().any(|(id, _)| *id != s.id) { div translate="no" { (Field::new("server", say!(v, "Destination server")).select(servers, &s.id)) } }
            (Field::new("new_name", if is_redis { say!(v, "Number of an empty database") } else { say!(v, "Name of the new database") }).input("text", &new_name))
            p.hush { (say!(v, "A checkpoint can contain code, which then runs in the live server. Restore only \
                 checkpoints that you trust.")) }
            div { button { (say!(v, "Restore the data")) } }
        }
    }
}
