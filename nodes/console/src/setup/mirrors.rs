//! `sources/ID/mirrors`: the mirrors of a source, and the moves that this device can make.

use actix_web::get;
use actix_web::web::{Data, Path};
use maud::{Markup, html};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::SourceView;
use zoneward_http::api::{Api, queries};
use zoneward_ops::mirrors::{FolderState, MirrorView, MoveView};

use crate::widgets::addresses;
use crate::widgets::form::Field;
use crate::widgets::parts::{back, english, heading, name, named};
use crate::{MenuEntry, Page, PageResult, Visit};

#[get("/sources/{id}/mirrors")]
pub async fn show(api: Data<Api>, v: Visit, id: Path<String>) -> PageResult {
    let setup = queries::setup::setup(&api).await?;
    v.show(&api, page(&v, &setup, setup.source(&id)?)).await
}

fn state(v: &Visit, folder: &MirrorView) -> String {
    match folder.state {
        FolderState::Filling => say!(v, "Being filled"),
        FolderState::Current => say!(v, "Up to date"),
        FolderState::Updating => say!(v, "Being updated"),
        FolderState::Behind => say!(v, "Behind"),
        FolderState::Live => say!(v, "Live"),
        FolderState::Apart => say!(v, "Apart since a takeover"),
    }
}

fn how(v: &Visit, moved: &MoveView) -> String {
    match moved.how.as_str() {
        "switch" => say!(v, "Switch"),
        "check" => say!(v, "Switch after failed checks"),
        "auto" => say!(v, "Takeover by itself"),
        _ => say!(v, "Takeover"),
    }
}

fn folders(v: &Visit, s: &SourceView) -> Markup {
    html! {
        @if !s.mirrors.is_empty() {
            div.card { dl.facts {
                @for folder in &s.mirrors {
                    dt { (name(&folder.device)) }
                    dd {
                        (state(v, folder)) " · " (name(&folder.path))
                        @if folder.state != FolderState::Live { @if let Some(at) = &folder.as_of { " · " (v.moment(at)) } }
                        @if let Some(why) = &folder.why { br; (english(v, why)) }
                        @for path in &folder.put_aside { br; (named(say!(v, "Put aside: @"), &[path])) }
                    }
                }
                @for moved in &s.moves {
                    dt { (v.moment(&moved.at)) }
                    dd { (how(v, moved)) " · " (name(&moved.from)) " → " (name(&moved.to)) }
                }
            } }
        }
    }
}

fn can_have_one(s: &SourceView) -> bool {
    s.path.starts_with('/') && s.nodes.len() == 1 && !s.write_only
}

fn folder_on<'a>(s: &'a SourceView, device: &str) -> Option<&'a MirrorView> {
    s.mirrors.iter().find(|folder| folder.device == device)
}

fn follows(folder: &&MirrorView) -> bool {
    !matches!(folder.state, FolderState::Live | FolderState::Apart)
}

/// The mirrors on the page of their source.
pub(super) fn summary(v: &Visit, setup: &Setup, s: &SourceView) -> Markup {
    let to = v.to(addresses::mirrors(&s.id));
    html! {
        @if !s.mirrors.is_empty() {
            h2 { (say!(v, "Mirrors")) a href=(to) { (say!(v, "Switch, take over or add")) } }
            (folders(v, s))
        } @else if can_have_one(s) && setup.nodes.len() > 1 {
            p { a href=(to) { (say!(v, "Keep a mirror of it on a second device")) } }
        }
    }
}

pub fn page(v: &Visit, setup: &Setup, s: &SourceView) -> Page {
    let me = setup.nodes.iter().find(|node| node.this);
    let own = me.and_then(|me| folder_on(s, &me.name));
    let is_live = me.is_some_and(|me| s.nodes.contains(&me.id));
    let live = s.devices.join(", ");
    let first = match can_have_one(s) {
        true => named(say!(v, "@ is live on @"), &[&s.path, &live]),
        false => named(say!(v, "@ cannot have a mirror"), &[&s.path]),
    };
    let second =
        say!(v, "A mirror is a folder on another device that follows each backup, and can take the source's place.");
    let form = |action: &str, content: Markup| {
        html! {
            form.card method="post" action=(v.to(addresses::new_job(&s.id))) { input type="hidden" name="action" value=(action); (content) }
        }
    };
    let body = html! {
        (back(v, &format!("sources/{}", s.id), name(&s.path)))
        (heading(first, second))
        section #folders data-live { (folders(v, s)) }
        section { @match own {
            _ if !can_have_one(s) => {},
            _ if is_live => {
                @for MirrorView { device, .. } in s.mirrors.iter().filter(follows) { (form("switch", html! {
                    input type="hidden" name="to" value=(device);
                    p { (named(say!(v, "A switch brings the last changes to @, and makes that folder live. Close whatever writes here first, unless a command is set to stop it."), &[device])) }
                    (companions(v, setup, s, device))
                    div { button { (named(say!(v, "Switch to @"), &[device])) } }
                })) }
                p.hush { (say!(v, "To add a mirror or to take over, open this page in the console of that other device.")) }
            },
            None => (form("add_mirror", html! {
                (Field::new("to", say!(v, "A new or empty folder on this device"))
                    .hint(say!(v, "Its files are not encrypted.")).input("text", &s.path))
                div { button { (say!(v, "Add this mirror")) } }
            })),
            Some(own) => {
                @if follows(&own) { (form("takeover", html! {
                    p { (named(say!(v, "Is @ dead? Then this device can take over. If it still works, switch in its console: that loses nothing."), &[&live])) }
                    (companions(v, setup, s, &own.device))
                    div { button { (say!(v, "Prepare the takeover")) } }
                })) } @else { (form("rejoin", html! {
                    p { (named(say!(v, "@ has taken over. The folder on this device is not backed up, and may hold work that the live one lacks."), &[&live])) }
                    div { button { (say!(v, "Compare the two")) } }
                })) }
                details { summary { (say!(v, "End this mirror")) } (form("remove_mirror", html! {
                    p { (say!(v, "Its files stay, but follow no more. Its commands are forgotten.")) }
                    div { button.quiet.danger { (say!(v, "End it now")) } }
                })) }
            },
        } }
    };
    Page::new(MenuEntry::Setup, say!(v, "Mirrors"), body)
}

/// The other sources that could make the same move. The folders of one program must move together.
fn companions(v: &Visit, setup: &Setup, s: &SourceView, to: &str) -> Markup {
    let can_move = |other: &&SourceView| {
        other.id != s.id && other.nodes == s.nodes && folder_on(other, to).filter(follows).is_some()
    };
    html! { @for other in setup.sources.iter().filter(can_move) {
        label.tick { input type="checkbox" name="with" value=(other.id); span { (named(say!(v, "Move @ in the same step"), &[&other.path])) } }
    } }
}
