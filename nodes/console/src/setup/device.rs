//! One node, and how to add one. The console cannot invite, replace or remove: that takes the owner.

use actix_web::web::{Data, Path};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::nodes::{Drain, NodePatch};
use zoneward_http::api::actions::{self, ChangeBasis};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::{NodeView, SourceView};
use zoneward_http::api::{Api, queries};
use zoneward_ops::Caller;
use zoneward_ops::errors::typed;
use zoneward_ops::text::units::bytes;

use super::states;
use super::{source_row, table, up};
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, Icon, StatusColor, callout, command, hero, name, named};
use crate::widgets::retry::{self, FormRetry};
use crate::widgets::time::PointInTime;
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// A node that joined within this time is the one that the visitor is adding.
const NEW_MS: u64 = 15 * 60_000;

#[get("/devices/new")]
pub async fn new(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, new_page(&v, &queries::setup::setup(&api).await?)).await
}

#[get("/devices/{id}")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    draw(&api, &v, &id, FormRetry::default()).await
}

async fn draw(api: &Data<Api>, v: &PageRequest, id: &str, retry: FormRetry) -> PageResult {
    let setup = queries::setup::setup(api).await?;
    v.show(api, page(v, &setup, setup.node(id)?, &retry)).await
}

#[post("/devices/{id}")]
pub async fn save(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let standing = match fields.text("standing").as_str() {
        "member" => Some(Drain::Member),
        "draining" => Some(Drain::Draining),
        "standby" => Some(Drain::Standby),
        _ => None,
    };
    let patch = NodePatch { name: fields.has("name").then(|| fields.text("name")), standing, domain: None };
    match actions::nodes::change(&api, Caller::Browser, &id, ChangeBasis::Form(&fields.text("seen")), patch).await {
        Ok(_) => Ok(v.redirect(format!("devices/{id}{}", if standing.is_none() { "?saved#settings" } else { "" }))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

#[post("/devices/here/put-back")]
pub async fn put_back(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    actions::restores::let_others_put_back(&api, fields.text("others") == "yes").await?;
    Ok(v.redirect(format!("devices/{}#put-back", api.node.id())))
}

fn others_put_back(v: &PageRequest, may: bool) -> Html {
    let label = if may { say!(v, "Stop allowing") } else { say!(v, "Allow") };
    html! {
        h2 { (say!(v, "In-place restores from other nodes")) }
        div.card {
            p { strong { @if may { (say!(v, "The consoles of other nodes can restore files in place on this node.")) }
                @else { (say!(v, "Only this node's console can restore files in place here.")) } } }
            p.hush { (say!(v, "While this is allowed, someone who steals another node of the zone could change files \
                 in the folders that this node backs up, and use that to run programs here.")) }
            (parts::post(v, "devices/here/put-back", label, true, &[("others", if may { "no" } else { "yes" })]))
        }
    }
}

/// The sources that a node reads.
pub fn sources<'a>(setup: &'a Setup, n: &'a NodeView) -> impl Iterator<Item = &'a SourceView> {
    setup.sources.iter().filter(|s| n.standing != "witness" && (s.nodes.is_empty() || s.nodes.contains(&n.id)))
}

pub fn new_page(v: &PageRequest, setup: &Setup) -> Page {
    let title = say!(v, "Add a node");
    let me = setup.nodes.iter().find(|n| n.this);
    let is_new =
        |n: &&NodeView| me.is_some_and(|me| n.joined.ms() > me.joined.ms()) && v.now_ms < n.joined.ms() + NEW_MS;
    let newest = setup.nodes.iter().filter(is_new).max_by_key(|n| n.joined.ms());
    let first = match newest {
        Some(n) => {
            let (tone, second) = match n.up {
                true => (StatusColor::Good, say!(v, "The node is online. Next, choose what it backs up.")),
                false => (
                    StatusColor::Plain,
                    say!(v, "Zoneward is not running on it yet. Start it with the last step below."),
                ),
            };
            let open = html! { a.button href=(v.to(format!("devices/{}", n.id))) { (say!(v, "View the node")) } };
            hero(tone, tone.icon(), named(say!(v, "@ has joined"), &[&n.name]), second, open)
        }
        None => {
            let second = say!(
                v,
                "With three nodes, backups continue while any one of them is off. The new node appears here \
                     automatically."
            );
            hero(StatusColor::Plain, Icon::Device, &title, second, html! {})
        }
    };
    let steps = html! {
        div.card { (parts::by_assistant(v, me.map_or("", |n| &n.name), &say!(v, "Add a computer"))) }
        h2 { (say!(v, "Or in a terminal")) }
        div.card { ol.steps {
            li {
                p { (named(say!(v, "Run this on @. It asks for the owner's passphrase, prints a code, and waits."), &[me.map_or("", |n| &n.name)])) }
                (command(v, "zoneward node invite"))
            }
            li {
                p { (say!(v, "Install Zoneward on the new computer and run this there with that code. Both computers \
                     then show three words. Confirm only if they match.")) }
                (command(v, "zoneward join CODE"))
            }
            li {
                p { (say!(v, "Start Zoneward on the new node, if it is not already running.")) }
                (command(v, "zoneward up"))
            }
        } }
    };
    let body = html! {
        (up(v))
        (first)
        div #steps .stack data-live {
            @if newest.is_some_and(|n| n.up) {
                details { summary { (say!(v, "Add another node")) } (steps) }
            } @else {
                (steps)
            }
        }
    };
    // Nothing in the zone's records changes when a node is first reached.
    Page::new(MenuEntry::Setup, title, body).busy(true)
}

pub fn page(v: &PageRequest, setup: &Setup, n: &NodeView, retry: &FormRetry) -> Page {
    let here = format!("devices/{}", n.id);
    let rows: Vec<_> = sources(setup, n).map(|s| source_row(v, setup, s)).collect();
    let body = html! {
        (up(v))
        (states::device(v, setup, n).hero(&n.name, html! {}))
        (retry.notice(v, &[]))
        div #asks .stack data-live { @if !n.up { (risks(v, setup, n)) } (states::troubles(v, setup, &n.id)) }
        div #facts .card data-live { (facts(v, n)) }
        @if n.standing != "witness" {
            section #sources data-live {
                h2 { (say!(v, "Sources on this node")) a href=(v.to("sources/new")) { (say!(v, "Add a source")) } }
                @if rows.is_empty() { p.card { (say!(v, "This node has no sources yet.")) } } @else { (table(v, &rows)) }
            }
            section #rest data-live { h2 { (say!(v, "Drain or standby")) } (rest(v, &here, n)) }
            @if n.this && setup.nodes.len() > 1 { section #put-back data-live { (others_put_back(v, setup.others_put_back)) } }
        }
        section #settings {
            h2 { (say!(v, "Settings")) }
            form.card method="post" action=(v.to(&here)) {
                (retry.seen(&n.seen))
                (Field::new("name", say!(v, "Name")).input("text", &retry.value("name", &n.name)))
                (retry::save(v))
            }
        }
        section #leaving data-live { h2 { (say!(v, "Replace or remove")) } (leaving(v, setup, n)) }
    };
    retry.finish(Page::new(MenuEntry::Setup, &n.name, body))
}

/// The effects of a node being offline.
fn risks(v: &PageRequest, setup: &Setup, n: &NodeView) -> Html {
    let is_reachable = |id: &String| setup.nodes.iter().any(|other| other.id == *id && other.up);
    let waiting: Vec<_> =
        sources(setup, n).filter(|s| !s.nodes.is_empty() && !s.nodes.iter().any(is_reachable)).collect();
    let behind: Vec<_> = setup.targets.iter().filter(|t| !t.up && t.reached_by.contains(&n.id)).collect();
    let voters = || setup.nodes.iter().filter(|other| other.voter);
    let no_majority = n.voter && voters().filter(|other| other.up).count() * 2 <= voters().count();
    if waiting.is_empty() && behind.is_empty() && !no_majority {
        return callout(
            StatusColor::Plain,
            html! { p { (say!(v, "Backups do not depend on this node and continue as usual.")) } },
        );
    }
    callout(
        if no_majority { StatusColor::Bad } else { StatusColor::Warn },
        html! {
            p { strong { (say!(v, "While this node is offline")) } }
            @if no_majority { p { (say!(v, "Too few voting nodes are online for a quorum, so backups cannot start and settings cannot be changed.")) } }
            @for s in waiting {
                p { (named(match &s.last_success {
                    Some(at) => say!(v, "Changes in @ since {at} are not backed up.", at = v.when(at)),
                    None => say!(v, "@ has never been backed up."),
                }, &[&s.path])) }
            }
            @for t in behind { p { (named(say!(v, "The target @ cannot be used."), &[&t.name])) } }
        },
    )
}

fn facts(v: &PageRequest, n: &NodeView) -> Html {
    html! {
        dl.facts {
            dt { (say!(v, "Free space")) }
            dd { @match n.free_bytes { Some(free) => (bytes(free)), None => (say!(v, "Unknown")) } }
            @if n.up { @if let Some(battery) = n.on_battery {
                dt { (say!(v, "Power")) }
                dd { @if battery { (say!(v, "On battery")) } @else { (say!(v, "Plugged in")) } }
            } }
            @if let Some(house) = &n.domain { dt { (say!(v, "Location")) } dd { (name(house)) } }
            @if let Some(address) = &n.address { dt { (say!(v, "Address")) } dd { (name(address)) } }
            @if !n.version.is_empty() { dt { (say!(v, "Release")) } dd { (name(&n.version)) @if let Some(commit) = &n.commit { " (" (name(commit)) ")" } } }
            dt { (say!(v, "Joined")) } dd { (v.moment(&n.joined)) }
        }
    }
}

fn rest(v: &PageRequest, here: &str, n: &NodeView) -> Html {
    let set =
        |standing: &str, label: String| parts::post(v, here, label, true, &[("seen", &n.seen), ("standing", standing)]);
    html! {
        div.card.last {
            @if n.standing == "member" {
                p { (say!(v, "A draining node accepts no new jobs, so its own folders are not backed up. Standby has \
                     the same effect, and is meant for a node that has been replaced.")) }
                div.row { (set("draining", say!(v, "Drain the node"))) (set("standby", say!(v, "Put on standby"))) }
            } @else {
                p { (say!(v, "This node is not accepting new jobs.")) }
                (set("member", say!(v, "Reactivate the node")))
            }
        }
    }
}

fn leaving(v: &PageRequest, setup: &Setup, n: &NodeView) -> Html {
    let own = typed(&n.name);
    html! {
        div.card {
            p {
                a href=(v.to("devices/new")) { (say!(v, "Add the new node")) }
                (named(say!(v, ", then let it take over this node's sources. Replace @ with the new node's name:"), &["NEW"]))
            }
            (command(v, t!("zoneward node replace {own} NEW")))
            @if setup.nodes.len() > 1 {
                p { (say!(v, "Or remove this node from the zone. Its checkpoints are kept:")) }
                (command(v, t!("zoneward node remove {own}")))
            }
        }
    }
}
