//! Setup: the lists of sources, targets and nodes, and when backups run. Each entry has its page below `setup/`.

mod applications;
mod device;
mod erasures;
#[cfg(test)]
mod examples;
pub mod load;
pub mod mirrors;
mod new_computer;
mod new_source;
mod new_target;
mod notifications;
mod providers;
mod retention;
mod schedule;
mod source;
mod source_settings;
mod speed;
mod states;
mod store;
mod target;
mod target_form;
mod target_test;

use actix_web::get;
use actix_web::web::{Data, ServiceConfig};
use maud::{Html, html};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::{Api, queries};
use zoneward_ops::bucket_store::{DiskView, StoreDiskState, StoreView};
use zoneward_ops::text::units::bytes;

use self::states::SetupStatus;
use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::widgets::parts::{StatusColor, back, choice, heading, name, named, state};

#[cfg(test)]
pub use self::examples::examples;

pub fn configure(config: &mut ServiceConfig) {
    config.service(show).service((schedule::show, schedule::save, schedule::remove, speed::show, speed::save));
    config.service((retention::show, retention::save, providers::show, providers::begin));
    config.service((
        notifications::show,
        notifications::ask,
        notifications::add,
        notifications::test,
        notifications::set_report,
        notifications::remove,
    ));
    // `new` and `picture` come before the ids, which would match them too.
    config.service((new_computer::show, new_computer::add, applications::show, applications::add));
    config.service((load::show, mirrors::show));
    config.service((new_source::show, new_source::add, source::show, source::save, source::allow, source::remove));
    config.service((new_target::show, new_target::begin, new_target::picture, new_target::add));
    config.service((target::show, target::test, target::switch, target::ask_remove, target::remove));
    config.service((target_form::save, target_form::credentials));
    config.service((device::new, device::show, device::save, device::put_back));
}

#[get("/setup")]
async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, page(&v, &queries::setup::setup(&api).await?)).await
}

/// The link from a page of one entry to the lists.
fn up(v: &PageRequest) -> Html {
    back(v, "setup", say!(v, "Setup"))
}

struct Row {
    page: String,
    name: String,
    note: Html,
    standing: SetupStatus,
}

fn page(v: &PageRequest, setup: &Setup) -> Page {
    let sources = sources(v, setup);
    let targets = targets(v, setup);
    let devices = devices(v, setup);
    let all = sources.iter().chain(&targets).chain(&devices);
    let troubled: Vec<_> = all.filter(|row| row.standing.rank() < 2).collect();
    let is_away = |disk: &DiskView| matches!(disk.state, StoreDiskState::Missing | StoreDiskState::Off);
    let is_troubled =
        |s: &StoreView| s.reliability.number > 3 || s.availability.number > 3 || s.disks.iter().any(is_away);
    let lacks_only_notices =
        setup.has_no_recipient && troubled.is_empty() && !sources.is_empty() && !targets.is_empty();
    let first = match (troubled.as_slice(), sources.is_empty(), targets.is_empty()) {
        (_, true, _) => html! { (say!(v, "Choose what to back up")) },
        (_, _, true) => html! { (say!(v, "Add a target to store your backups")) },
        ([], ..) if setup.store.as_ref().is_some_and(is_troubled) => {
            html! { (say!(v, "The zone's own store needs attention")) }
        }
        ([], ..) if setup.has_no_recipient => {
            html! { (say!(v, "No one is notified if backups fail")) }
        }
        ([], ..) => html! { (say!(v, "Everything is set up")) },
        ([one], ..) => named(say!(v, "@ needs attention"), &[&one.name]),
        (all, ..) => html! { (say!(v, "{n} items need attention", n = all.len())) },
    };
    let second = say!(v, "Nodes (your computers) read the sources and store encrypted copies on the targets.");
    let no_source = say!(
        v,
        "A source is a folder that you back up, such as your documents, your photos, or a whole home directory."
    );
    let no_target = say!(v, "A target stores your backups: a USB disk, a NAS, or online storage.");
    let one_device =
        say!(v, "This is the only node. With three nodes, backups continue while any one of them is off or broken.");
    let body = html! {
        (heading(first, second))
        div #untold data-live {
            @if lacks_only_notices {
                a.button href=(v.to("notices")) { (say!(v, "Set up alerts")) }
            }
        }
        (erasures::section(v, &setup.erasures))
        (list(v, "sources", [say!(v, "Sources"), say!(v, "Add a source")], sources.is_empty().then_some(no_source), sources))
        (list(v, "targets", [say!(v, "Targets"), say!(v, "Add a target")], targets.is_empty().then_some(no_target), targets))
        (list(v, "devices", [say!(v, "Nodes"), say!(v, "Add a node")], (devices.len() < 2).then_some(one_device), devices))
        (store::section(v, setup))
        (store::friends(v, setup))
        (schedule::list(v, setup))
        section #care data-live {
            h2 { (say!(v, "Backup maintenance")) }
            ul.choices {
                (choice(&v.to("rules"), say!(v, "Retention policy"), retention::summary(v, setup.rules.as_ref())))
                (choice(&v.to("stats"), say!(v, "Storage use"), say!(v, "See which sources and folders take the space")))
                (choice(&v.to("notices"), say!(v, "Alerts"), say!(v, "Set up alerts by email or push notification")))
                (choice(&v.to("checks"), say!(v, "Checks"), say!(v, "Verify that your backups can be read")))
                (choice(&v.to("speed"), say!(v, "Speed limit"), speed::summary(v, &setup.limits)))
            }
        }
        section #browsers data-live {
            h2 { (say!(v, "Signing in")) }
            @if !setup.browsers.is_empty() { p { (say!(v, "Signed in: ")) (name(setup.browsers.join(" · "))) } }
            p { a href=(v.to("browsers")) { (say!(v, "Signed-in browsers and password")) } }
            p { a href=(v.to("phones")) { (say!(v, "Connect a phone")) } }
            p { a href=(v.to("people")) { (say!(v, "User accounts and their activity")) } }
        }
    };
    Page::new(MenuEntry::Setup, say!(v, "Setup"), body)
}

/// `id` is also the folder of the entries' pages.
fn list(v: &PageRequest, id: &str, [title, add]: [String; 2], advice: Option<String>, mut rows: Vec<Row>) -> Html {
    rows.sort_by_key(|row| row.standing.rank());
    let new = v.to(format!("{id}/new"));
    html! {
        section id=(id) data-live {
            h2 { (title) @if !rows.is_empty() { a href=(new) { (add) } } }
            @if rows.is_empty() {
                div.card { p { (advice.unwrap_or_default()) } p { a.button href=(new) { (add) } } }
            } @else {
                (table(v, &rows))
                @if let Some(advice) = advice { p.hush { (advice) } }
            }
        }
    }
}

fn table(v: &PageRequest, rows: &[Row]) -> Html {
    html! {
        table.entries { tbody { @for row in rows { tr {
            th scope="row" { a href=(v.to(&row.page)) { (name(&row.name)) } span.hush { (row.note) } }
            td { (state(row.standing.tone, &row.standing.short)) }
        } } } }
    }
}

fn sources(v: &PageRequest, setup: &Setup) -> Vec<Row> {
    setup.sources.iter().map(|s| source_row(v, setup, s)).collect()
}

fn source_row(v: &PageRequest, setup: &Setup, s: &zoneward_http::api::views::SourceView) -> Row {
    let note = html! { (source::devices(v, s)) @if let Some(n) = s.bytes { " · " (bytes(n)) } };
    Row { page: format!("sources/{}", s.id), name: s.path.clone(), note, standing: states::source(v, setup, s) }
}

fn targets(v: &PageRequest, setup: &Setup) -> Vec<Row> {
    let row = |t: &zoneward_http::api::views::TargetView| Row {
        page: format!("targets/{}", t.id),
        name: t.name.clone(),
        note: html! { (target::place(v, t)) " · " (say!(v, "stores {n}", n = bytes(t.used_bytes))) },
        standing: states::target(v, setup, t),
    };
    setup.targets.iter().map(row).collect()
}

fn devices(v: &PageRequest, setup: &Setup) -> Vec<Row> {
    let row = |n: &zoneward_http::api::views::NodeView| {
        let sources = v.many(device::sources(setup, n).count() as u64, "source", "sources");
        let note = html! { @if n.this { (say!(v, "This node")) " · " } (sources) };
        Row { page: format!("devices/{}", n.id), name: n.name.clone(), note, standing: states::device(v, setup, n) }
    };
    setup.nodes.iter().map(row).collect()
}

impl SetupStatus {
    /// Its sort order: the worst first.
    fn rank(&self) -> u8 {
        match self.tone {
            StatusColor::Bad => 0,
            StatusColor::Warn => 1,
            StatusColor::Plain | StatusColor::Good => 2,
        }
    }
}
