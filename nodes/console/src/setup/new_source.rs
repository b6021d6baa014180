//! A new source in two steps: choose the folder, then see its size and choose its settings.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions;
use zoneward_http::api::actions::sources::NewSource;
use zoneward_http::api::queries::estimate::{Counting, Estimate};
use zoneward_http::api::queries::folders::{Folders, Usual};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::NodeView;
use zoneward_http::api::{Api, Problem, queries};
use zoneward_ops::Caller;
use zoneward_ops::text::units::bytes;
use zoneward_sectors::ids::SourceId;

use super::source_settings::SourceSettingsForm;
use super::up;
use crate::visit::encoded;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{StatusColor, back, callout, english, heading, name, named};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/sources/new")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    draw(&api, &v, fields, None).await
}

#[post("/sources/new")]
pub async fn add(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let id = SourceId::random();
    let added = async {
        let SourceSettingsForm { priority, copies, excludes, exclude_caches, one_file_system, continuous, .. } =
            SourceSettingsForm::typed(&fields)?;
        let path = path(&fields);
        let nodes = Some(vec![fields.text("device")]);
        let new = NewSource {
            from: None,
            password_file: None,
            auto_drill: None,
            targets: None,
            path,
            priority,
            copies,
            excludes,
            exclude_caches,
            exclude_larger_than: None,
            exclude_if_present: Vec::new(),
            ignore_file_name: None,
            one_file_system,
            continuous,
            nodes,
        };
        actions::sources::add(&api, Caller::Browser, id, new).await
    };
    match added.await {
        Ok(_) => Ok(v.redirect(format!("sources/{id}"))),
        Err(problem) => draw(&api, &v, fields, Some(problem)).await,
    }
}

/// The name of a folder may end with a space.
fn path(fields: &Fields) -> String {
    crate::widgets::retry::untrimmed(fields, "path").trim_start().to_owned()
}

async fn draw(api: &Data<Api>, v: &PageRequest, fields: Fields, problem: Option<Problem>) -> PageResult {
    let setup = queries::setup::setup(api).await?;
    let path = path(&fields);
    let retry = |problem: Option<Problem>| problem.map(|p| FormRetry::of(fields.clone(), p)).unwrap_or_default();
    if !fields.has("path") {
        let listed = match crate::widgets::retry::untrimmed(&fields, "at").as_str() {
            "" => None,
            at => Some(queries::folders::folders(api, at).await),
        };
        let (folders, problem) = match listed {
            Some(Ok(folders)) => (folders, None),
            other => (queries::folders::folders(api, "/").await?, other.and_then(Result::err)),
        };
        return v.show(api, choose(v, &setup, &folders, &retry(problem))).await;
    }
    let is_meant = |n: &&NodeView| if fields.has("device") { n.id == fields.text("device") } else { n.this };
    let device = setup.nodes.iter().find(is_meant).ok_or_else(|| Problem::not_found(&t!("no node has this id")))?;
    let estimate = match device.this {
        true => queries::estimate::estimate(api, &path).await.map(Some),
        false if path.starts_with('/') => Ok(None),
        false => Err(Problem::value("at", "an absolute path without .. is expected")),
    };
    let page = match estimate {
        Ok(estimate) => confirm(v, &path, device, estimate.as_ref(), &retry(problem)),
        Err(problem) => choose(v, &setup, &queries::folders::folders(api, "/").await?, &retry(Some(problem))),
    };
    v.show(api, page).await
}

fn link(v: &PageRequest, field: &str, path: &str) -> String {
    v.to(format!("sources/new?{field}={}", encoded(path)))
}

pub fn choose(v: &PageRequest, setup: &Setup, folders: &Folders, retry: &FormRetry) -> Page {
    let title = say!(v, "Add a source");
    let members = setup.nodes.iter().filter(|n| n.standing != "witness");
    let devices: Vec<_> = members.map(|n| (n.id.clone(), n.name.clone())).collect();
    let me = setup.nodes.iter().find(|n| n.this);
    let on = named(say!(v, "Folders on @"), &[me.map_or("", |n| &n.name)]);
    let fault = retry.fault(v, "at", say!(v, "This folder cannot be opened."));
    let typed_first = fault.is_some();
    let typed = html! {
        form.card method="get" action=(v.to("sources/new")) {
            (Field::new("path", say!(v, "Folder path"))
                .fault(fault)
                .input("text", &retry.value("path", retry.value("at", ""))))
            @if devices.len() > 1 {
                div translate="no" { (Field::new("device", say!(v, "On node")).select(&devices, &retry.value("device", me.map_or("", |n| &n.id)))) }
            }
            div { button.quiet { (say!(v, "Continue")) } }
        }
    };
    let body = html! {
        (up(v))
        (heading(say!(v, "What do you want to back up?"), say!(v, "A folder includes all its subfolders. The next page shows its size and lets you exclude files.")))
        (retry.notice(v, &["at"]))
        @if typed_first { (typed) }
        (suggestions(v, folders))
        section { h2 { (say!(v, "Applications")) } (super::applications::choices(v)) }
        section #folders { h2 { span { (on) } } (browser(v, folders)) }
        @if !typed_first { section { h2 { (say!(v, "Or enter a path")) } (typed) } }
        section {
            h2 { (say!(v, "Or add a Windows PC or Mac")) }
            (super::new_computer::choices(v))
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, title, body))
}

fn suggestions(v: &PageRequest, folders: &Folders) -> Html {
    let label = |kind| match kind {
        Usual::Home => say!(v, "Home directory"),
        Usual::Documents => say!(v, "Documents"),
        Usual::Pictures => say!(v, "Photos"),
        Usual::Settings => say!(v, "System settings"),
    };
    html! {
        @if !folders.suggestions.is_empty() { section {
            h2 { (say!(v, "Suggestions")) }
            ul.choices { @for s in &folders.suggestions {
                (crate::widgets::parts::choice(&link(v, "path", &s.path), label(s.kind), name(&s.path)))
            } }
        } }
    }
}

fn browser(v: &PageRequest, f: &Folders) -> Html {
    let inner = |child: &str| format!("{}#folders", link(v, "at", &format!("{}/{child}", f.at.trim_end_matches('/'))));
    html! {
        div.card {
            div.chooser {
                strong { (name(&f.at)) }
                a.button href=(link(v, "path", &f.at)) { (say!(v, "Choose this folder")) }
            }
            @if let Some(parent) = &f.parent {
                p { a href={ (link(v, "at", parent)) "#folders" } { (named(say!(v, "Up to @"), &[parent])) } }
            }
            @if f.names.is_empty() { p.hush { (say!(v, "This folder has no subfolders.")) } }
            @else { ul.folders translate="no" { @for child in &f.names { li { a href=(inner(child)) { (child) } } } } }
            @if f.more { p.hush { (say!(v, "Not all folders are shown. If yours is missing, enter its path.")) } }
        }
    }
}

/// `estimate` is `None` for a folder of another node.
pub fn confirm(v: &PageRequest, path: &str, device: &NodeView, estimate: Option<&Estimate>, retry: &FormRetry) -> Page {
    let size = match estimate {
        Some(e) => html! { (size(v, e)) },
        None => named(
            say!(v, "Its size will be known after the first backup. The next page shows a command to run on @."),
            &[&device.name],
        ),
    };
    let body = html! {
        (back(v, "sources/new", say!(v, "Another folder")))
        (heading(named(say!(v, "Back up @?"), &[path]), size))
        (retry.notice(v, &["excludes"]))
        div #estimate .stack data-live { @if let Some(e) = estimate { (doubts(v, e)) } }
        form.card method="post" action=(v.to("sources/new")) {
            input type="hidden" name="path" value=(path);
            input type="hidden" name="device" value=(device.id);
            (SourceSettingsForm::default().fields(v, retry))
            div { button { (say!(v, "Add this source")) } }
        }
    };
    let page = Page::new(MenuEntry::Setup, say!(v, "Add a source"), body);
    retry.finish(page.busy(estimate.is_some_and(|e| e.state == Counting::Running)))
}

fn size(v: &PageRequest, e: &Estimate) -> String {
    let files = v.many(e.files, "file", "files");
    let size = bytes(e.bytes);
    match e.state {
        Counting::Running => say!(v, "Counting: {files}, {size} so far. You do not need to wait."),
        Counting::Done => say!(v, "It contains {files}, {size}, before exclusions."),
        Counting::Cut => say!(v, "It contains more than {files} and {size}."),
        Counting::Failed => say!(v, "Its size could not be calculated."),
    }
}

fn doubts(v: &PageRequest, e: &Estimate) -> Html {
    let paths = v.many(e.unread, "path", "paths");
    let again = say!(
        v,
        "This folder contains files of the target @, which are excluded from the backup. If this disk fails, you \
         lose both your files and the backups on it."
    );
    html! {
        @if !e.targets.is_empty() { (callout(StatusColor::Warn, html! { p { (named(again, &[&e.targets.join(", ")])) } })) }
        @if let Some(why) = &e.why { (callout(StatusColor::Bad, html! { p { (english(v, why)) } })) }
        @else if e.unread > 0 {
            (callout(StatusColor::Warn, html! { p { (say!(v, "Zoneward does not have permission to read {paths} in this folder. Backups skip and report anything \
                 that they cannot read.")) } }))
        }
    }
}
