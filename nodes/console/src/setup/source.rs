//! One source: its status, settings and removal.

use actix_web::web::{Data, Path};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::sources::SourcePatch;
use zoneward_http::api::actions::{self, ChangeBasis};
use zoneward_http::api::queries::setup::{Allowed, Setup};
use zoneward_http::api::views::SourceView;
use zoneward_http::api::{Api, queries};
use zoneward_model::records::RefusedSource;
use zoneward_model::sources::workloads::{Protocol, Workload};
use zoneward_ops::Caller;
use zoneward_ops::errors::typed;
use zoneward_ops::text::units::bytes;
use zoneward_zone::errors::ZoneError;

use super::source_settings::SourceSettingsForm;
use super::{mirrors, states, up};
use crate::visit::encoded;
use crate::widgets::addresses;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{self, StatusColor, callout, command, english, figure, name, named};
use crate::widgets::retry::{self, FormRetry};
use crate::{MenuEntry, Page, PageRequest, PageResult, alarm, jobs};

#[get("/sources/{id}")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let setup = queries::setup::setup(&api).await?;
    let allowed = queries::setup::allowed(&api, &id).await?;
    let mut source = setup.source(&id)?.clone();
    // The page of a large folder proposes its pattern. Only saving the form changes the source.
    if let Some(pattern) = exact(&fields, "exclude")
        && !source.excludes.contains(&pattern)
    {
        source.warnings.push(t!("{pattern} was added to the list of excludes above. Save to apply it."));
        source.excludes.push(pattern);
    }
    v.show(&api, page(&v, &setup, &source, allowed, &FormRetry::default())).await
}

async fn draw(api: &Data<Api>, v: &PageRequest, id: &str, retry: FormRetry) -> PageResult {
    let setup = queries::setup::setup(api).await?;
    let allowed = queries::setup::allowed(api, id).await?;
    v.show(api, page(v, &setup, setup.source(id)?, allowed, &retry)).await
}

#[post("/sources/{id}")]
pub async fn save(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let saved = async {
        let new = SourceSettingsForm::typed(&fields)?;
        let old = queries::setup::sources(&api, &api.node.cluster.view()).into_iter().find(|s| s.id == *id);
        let auto_drill = new.auto_drill.filter(|on| old.as_ref().is_some_and(|old| old.auto_drill != *on));
        // A pattern with a line break would not survive the field.
        let same = old.is_some_and(|old| old.excludes.join("\n") == new.excludes.join("\n"));
        let patch = SourcePatch {
            priority: Some(new.priority),
            copies: Some(new.copies),
            excludes: (!same).then_some(new.excludes),
            exclude_caches: Some(new.exclude_caches),
            exclude_larger_than: None,
            exclude_if_present: None,
            ignore_file_name: None,
            one_file_system: Some(new.one_file_system),
            continuous: Some(new.continuous),
            auto_drill,
            nodes: None,
            targets: None,
        };
        actions::sources::change(&api, Caller::Browser, &id, ChangeBasis::Form(&fields.text("seen")), patch).await
    };
    match saved.await {
        Ok(_) => Ok(v.redirect(format!("sources/{id}?saved#settings"))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

#[post("/sources/{id}/allow")]
pub async fn allow(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    match actions::sources::allow(&api, Caller::Browser, &id, ChangeBasis::Form(&fields.text("seen"))).await {
        Ok(()) => Ok(v.redirect(format!("sources/{id}"))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

#[post("/sources/{id}/remove")]
pub async fn remove(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    match actions::sources::remove(&api, Caller::Browser, &id, ChangeBasis::Form(&fields.text("seen"))).await {
        Ok(_) => Ok(v.redirect("setup")),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

pub fn page(v: &PageRequest, setup: &Setup, s: &SourceView, allowed: Allowed, retry: &FormRetry) -> Page {
    let here = format!("sources/{}", s.id);
    let now = parts::post(v, "backups", say!(v, "Back up now"), false, &[("source", &s.id)]);
    let title = s.path.rsplit('/').find(|part| !part.is_empty()).unwrap_or(&s.path);
    let title = if s.kind == "folder" { title } else { &s.path };
    let body = html! {
        (up(v))
        (states::source(v, setup, s).hero(title, now))
        (retry.notice(v, &["excludes"]))
        div #asks .stack data-live { (consent(v, s, allowed)) (refusal(v, s)) (states::troubles(v, setup, &s.id)) }
        section #facts data-live { (figures(v, setup, s)) (facts(v, setup, s)) }
        section #back data-live { (restore_section(v, s)) (jobs::list(v, &setup.jobs, Some(&s.id))) }
        section #mirrors data-live { (mirrors::summary(v, setup, s)) }
        section #settings {
            h2 { (say!(v, "Settings")) }
            form.card method="post" action=(v.to(&here)) {
                (retry.seen(&s.seen))
                (SourceSettingsForm::of(s).fields(v, retry))
                @for warning in &s.warnings { (callout(StatusColor::Warn, html! { p { (english(v, warning)) } })) }
                (retry::save(v))
            }
        }
        section #removal data-live {
            h2 { (say!(v, "Stop backing up this source")) }
            form.card.last method="post" action=(v.to(format!("{here}/remove"))) {
                input type="hidden" name="seen" value=(s.seen);
                p { (say!(v, "Its data is not changed, and its existing checkpoints are kept. You can add it again later.")) }
                button.quiet.danger { (say!(v, "Remove this source")) }
            }
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, title, body))
}

/// The nodes that read a source.
pub fn devices(v: &PageRequest, s: &SourceView) -> Html {
    html! { @if s.devices.is_empty() { (say!(v, "Any node")) } @else { (name(s.devices.join(", "))) } }
}

/// Asks for the consent of the node that is to read the source.
fn consent(v: &PageRequest, s: &SourceView, Allowed { allowed }: Allowed) -> Html {
    let refused = s.refused.as_ref().is_some_and(|r| r.result_code == ZoneError::PATH_NOT_ALLOWED);
    let content = match allowed {
        Some(false) | None if s.kind != "folder" && (allowed.is_some() || refused || s.last_success.is_none()) => {
            html! {
                p { (named(say!(v, "This source is not backed up until someone runs this command on @:"), &[s.devices.join(", ").as_str()])) }
                (command(v, t!("zoneward source allow {}", typed(&s.path))))
            }
        }
        Some(false) => html! {
            p { (say!(v, "This node does not read the folder until you allow it.")) }
            (parts::post(v, &format!("sources/{}/allow", s.id), say!(v, "Allow on this node"), false, &[("seen", &s.seen)]))
        },
        None if refused || s.last_success.is_none() => html! {
            p { (named(say!(v, "@ does not read the folder until someone allows it there. If that has not been done \
                 yet, run this on @:"), &[s.devices.join(", ").as_str(); 2])) }
            (command(v, t!("zoneward source allow {}", typed(&s.path))))
        },
        _ => return html! {},
    };
    callout(StatusColor::Warn, content)
}

fn refusal(v: &PageRequest, s: &SourceView) -> Html {
    let Some(r) = s.refused.as_ref().filter(|r| r.result_code != ZoneError::PATH_NOT_ALLOWED) else { return html! {} };
    callout(
        StatusColor::Bad,
        html! {
            p { (parts::english_sentence(v, &r.why)) }
            @if [RefusedSource::EMPTY, RefusedSource::MOVED].contains(&r.result_code) {
                @if s.kind == "folder" {
                    p { (say!(v, "Check that its disk is plugged in. If the folder's current state is intended, run this once:")) }
                } @else { p { (say!(v, "If this is intended, run this once:")) } }
                (command(v, t!("zoneward backup --allow-empty {}", typed(&s.name))))
                p { a href=(v.to(format!("files?at={}", encoded(&s.name)))) { (say!(v, "If its files are lost, restore them")) } }
            }
        },
    )
}

fn figures(v: &PageRequest, setup: &Setup, s: &SourceView) -> Html {
    let Some(at) = &s.last_success else { return html! {} };
    let Some(size) = s.bytes else { return html! {} };
    let present = s.copies_present.unwrap_or(0);
    let wanted = u64::from(s.copies_wanted);
    let copies = match present {
        _ if present >= wanted => say!(v, "Each on a different target"),
        _ if present < setup.targets.len() as u64 => say!(v, "The other copies are pending"),
        _ => say!(v, "Add another target to get one more copy"),
    };
    let has_files = matches!(s.workload(), None | Some(Workload::Docker | Workload::Remote(_)));
    let files = if has_files { s.files.map(|n| v.many(n, "file", "files")) } else { None };
    html! {
        dl.figures {
            (figure(say!(v, "Last backup"), v.moment(at), v.ago(at)))
            (figure(say!(v, "Size"), bytes(size), files.unwrap_or_default()))
            (figure(say!(v, "Copies"), say!(v, "{present} of {wanted}"), copies))
        }
    }
}

fn kind(v: &PageRequest, s: &SourceView) -> String {
    match s.workload() {
        None if s.kind == "bucket" => say!(v, "Bucket"),
        None => say!(v, "Folder"),
        Some(Workload::Stream) => say!(v, "Stream"),
        Some(Workload::Docker) => say!(v, "Project or volume"),
        Some(Workload::Database(_)) => say!(v, "Database server"),
        Some(Workload::Disk) => say!(v, "Disk"),
        Some(Workload::Vm) => say!(v, "Virtual machine"),
        Some(Workload::Remote(Protocol::Rclone)) => say!(v, "Cloud drive"),
        Some(Workload::Remote(_)) => say!(v, "Another computer"),
    }
}

fn facts(v: &PageRequest, setup: &Setup, s: &SourceView) -> Html {
    html! {
        div.card { dl.facts {
            dt { (kind(v, s)) }
            dd { @if s.last_success.is_some() { a href=(v.to(format!("files?at={}", encoded(&s.name)))) { (name(&s.path)) } } @else { (name(&s.path)) } }
            dt { (say!(v, "Node")) } dd { (devices(v, s)) }
            @if let Some(from) = &s.from { dt { (say!(v, "Address")) } dd { (name(from)) } }
            @if matches!(s.workload(), Some(Workload::Database(_) | Workload::Vm)) {
                dt { (say!(v, "Verified by a drill")) }
                dd { @match s.drill.as_ref().and_then(|last| last.proven.as_ref()) {
                    Some(at) => (v.moment(at)),
                    None if s.last_success.is_none() => (say!(v, "Not yet")),
                    None => {
                        (say!(v, "Stored, not yet verified"))
                        @if s.write_only { (command(v, t!("zoneward check --drill {} --with-owner-key", typed(&s.path)))) }
                    }
                } }
            }
            @if let Some(coverage) = &s.coverage {
                dt { (say!(v, "Restorable up to")) }
                dd {
                    @match &coverage.covered_until { Some(at) => (v.moment(at)), None => (say!(v, "Not known yet")) }
                    (say!(v, ". ")) a.nowrap href=(v.to(addresses::moments(&s.id))) { (say!(v, "Restore to a point in time")) }
                }
            }
            dt { (say!(v, "Next backup")) }
            dd {
                @match &s.next_run { Some(at) => (v.moment(at)), None => (say!(v, "Manual only")) }
                (say!(v, ". ")) a.nowrap href=(v.to("setup#schedules")) { (say!(v, "Set a schedule")) }
            }
            dt { (say!(v, "Older backups")) }
            dd {
                a href=(v.to(addresses::history(&s.id))) { (say!(v, "Version history")) } " · "
                a href=(v.to(addresses::source_rules(&s.id))) { (say!(v, "Retention policy")) }
            }
            @if !s.targets.is_empty() {
                dt { (say!(v, "Stored only on")) }
                dd { (name(setup.targets.iter().filter(|t| s.targets.contains(&t.id)).map(|t| &*t.name).collect::<Vec<_>>().join(", "))) }
            }
            @if s.write_only { dt { (say!(v, "Write-only")) } dd { (say!(v, "The owner's key is required to open its checkpoints.")) } }
            @if !s.commands.is_empty() {
                dt { (say!(v, "Commands")) }
                dd { (say!(v, "Commands run with each backup. They can be configured only on the command line.")) }
            }
        } }
    }
}

pub fn restore_section(v: &PageRequest, s: &SourceView) -> Html {
    let link = |to: String, label: String| html! { a.button.quiet href=(v.to(to)) { (label) } };
    let files = |label: String| link(format!("files?at={}", encoded(&s.name)), label);
    let drill = parts::post(v, &addresses::new_job(&s.id), say!(v, "Run a drill now"), true, &[("action", "drill")]);
    let path = typed(&s.path);
    let restore = |text: String, into: &str| html! { p.hush { (text) } (command(v, t!("zoneward restore latest:{path} --into {into}"))) };
    let in_image = say!(v, "Find a file on its disk");
    html! { @if s.last_success.is_some() && !s.write_only {
        h2 { (say!(v, "Restore options")) }
        @match s.workload() {
            Some(Workload::Database(_)) => div.row {
                (link(format!("sources/{}/load", s.id), say!(v, "Restore a table or database")))
                (parts::post(v, &addresses::new_job(&s.id), say!(v, "Start a test instance"), true, &[("action", "start")]))
                (drill)
            },
            Some(Workload::Vm) => {
                div.row { (files(in_image)) (drill) }
                (restore(say!(v, "This command restores it as a new virtual machine and starts it immediately:"), &format!("{path}2")))
            },
            Some(Workload::Disk) => {
                p { (files(in_image)) }
                (restore(say!(v, "This command restores all of it to an empty disk:"), "DEVICE"))
            },
            Some(Workload::Docker) => {
                p { (files(say!(v, "Find a file in its volumes"))) }
                (restore(say!(v, "This command restores all its volumes under a new name:"), &format!("{path}2")))
            },
            Some(Workload::Stream) => (command(v, t!("zoneward cat latest {path}"))),
            Some(Workload::Remote(_)) | None => div.row {
                (files(say!(v, "Browse its files")))
                (alarm::search_button(v, &s.id))
            },
        }
        @if let Some(Workload::Database(_) | Workload::Vm) = s.workload() {
            p.hush { (say!(v, "A drill starts a separate test instance from the newest checkpoint, to verify that it works.")) }
        }
    } }
}
