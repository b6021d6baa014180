//! `sources/ID/mirrors`: the mirrors of a source, and the moves that this node can make.

use actix_web::get;
use actix_web::web::{Data, Path};
use maud::{Html, html};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::SourceView;
use zoneward_http::api::{Api, queries};
use zoneward_ops::mirrors::{FolderState, MirrorView, MoveView};

use crate::widgets::addresses;
use crate::widgets::form::Field;
use crate::widgets::parts::{back, english, heading, name, named};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/sources/{id}/mirrors")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    let setup = queries::setup::setup(&api).await?;
    v.show(&api, page(&v, &setup, setup.source(&id)?)).await
}

fn state(v: &PageRequest, folder: &MirrorView) -> String {
    match folder.state {
        FolderState::Filling => say!(v, "Initial sync"),
        FolderState::Current => say!(v, "Up to date"),
        FolderState::Updating => say!(v, "Updating"),
        FolderState::Behind => say!(v, "Out of date"),
        FolderState::Live => say!(v, "Live"),
        FolderState::Apart => say!(v, "Detached since a takeover"),
    }
}

fn how(v: &PageRequest, moved: &MoveView) -> String {
    match moved.how.as_str() {
        "switch" => say!(v, "Switch"),
        "check" => say!(v, "Switch after failed checks"),
        "auto" => say!(v, "Automatic takeover"),
        _ => say!(v, "Takeover"),
    }
}

fn folders(v: &PageRequest, s: &SourceView) -> Html {
    html! {
        @if !s.mirrors.is_empty() {
            div.card { dl.facts {
                @for folder in &s.mirrors {
                    dt { (name(&folder.device)) }
                    dd {
                        (state(v, folder)) " · " (name(&folder.path))
                        @if folder.state != FolderState::Live { @if let Some(at) = &folder.as_of { " · " (v.moment(at)) } }
                        @if let Some(why) = &folder.why { br; (english(v, why)) }
                        @if let Some(why) = &folder.obstacle { br; (say!(v, "The virtual machine could not start here:")) " " (english(v, why)) }
                        @if let Some(why) = &folder.owner_warning { br; (english(v, why)) }
                        @if let Some(at) = &folder.verified { br; (say!(v, "Last verified:")) " " (v.moment(at)) }
                        @for path in &folder.put_aside { br; (named(say!(v, "Moved aside: @"), &[path])) }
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

fn has_images(s: &SourceView) -> bool {
    s.path.starts_with("vm://") || s.path.starts_with("disk://")
}

fn can_have_one(s: &SourceView) -> bool {
    (s.path.starts_with('/') || has_images(s)) && s.nodes.len() == 1 && !s.write_only
}

fn folder_on<'a>(s: &'a SourceView, device: &str) -> Option<&'a MirrorView> {
    s.mirrors.iter().find(|folder| folder.device == device)
}

fn follows(folder: &&MirrorView) -> bool {
    !matches!(folder.state, FolderState::Live | FolderState::Apart)
}

/// The mirrors on the page of their source.
pub(super) fn summary(v: &PageRequest, setup: &Setup, s: &SourceView) -> Html {
    let to = v.to(addresses::mirrors(&s.id));
    html! {
        @if !s.mirrors.is_empty() {
            h2 { (say!(v, "Mirrors")) a href=(to) { (say!(v, "Switch, take over or add")) } }
            (folders(v, s))
        } @else if can_have_one(s) && setup.nodes.len() > 1 {
            p { a href=(to) { (say!(v, "Keep a mirror on a second node")) } }
        }
    }
}

pub fn page(v: &PageRequest, setup: &Setup, s: &SourceView) -> Page {
    let me = setup.nodes.iter().find(|node| node.this);
    let own = me.and_then(|me| folder_on(s, &me.name));
    let is_live = me.is_some_and(|me| s.nodes.contains(&me.id));
    let live = s.devices.join(", ");
    let first = match can_have_one(s) {
        true => named(say!(v, "@ is live on @"), &[&s.path, &live]),
        false => named(say!(v, "@ cannot have a mirror"), &[&s.path]),
    };
    let second = say!(
        v,
        "A mirror is a folder on another node that is updated after each backup, and can take over from the \
             source."
    );
    let form = |action: &str, content: Html| {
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
                    p { (named(say!(v, "A planned switch copies the latest changes to @ and makes the folder there \
                         live. First close any programs that write here, unless a command is configured to stop them."), &[device])) }
                    (companions(v, setup, s, device))
                    div { button { (named(say!(v, "Switch to @"), &[device])) } }
                })) }
                p.hush { (say!(v, "To add a mirror or take over, open this page in the other node's console.")) }
            },
            None => (form("add_mirror", html! {
                (Field::new("to", say!(v, "A new or empty folder on this node"))
                    .hint(say!(v, "Its files are not encrypted.")).input("text", if has_images(s) { "" } else { &s.path }))
                div { button { (say!(v, "Add this mirror")) } }
            })),
            Some(own) => {
                @if follows(&own) { (form("takeover", html! {
                    p { (named(say!(v, "If @ has failed, this node can take over (failover). If it still works, do a \
                         planned switch in its console instead, which loses no data."), &[&live])) }
                    (companions(v, setup, s, &own.device))
                    div { button { (say!(v, "Prepare the takeover")) } }
                })) } @else { (form("rejoin", html! {
                    p { (named(say!(v, "@ has taken over. The folder on this node is not backed up, and may contain \
                         changes that are missing from the live folder."), &[&live])) }
                    @if has_images(s) {
                        (Field::new("to", say!(v, "A new or empty folder on this node"))
                            .hint(say!(v, "The original disks are never overwritten. Leave this empty if the disks are \
                                 already in the folder of a mirror.")).input("text", ""))
                    }
                    div { button { (say!(v, "Compare the folders")) } }
                })) }
                details { summary { (say!(v, "Remove this mirror")) } (form("remove_mirror", html! {
                    p { (say!(v, "Its files are kept, but are no longer updated. The commands configured for it are removed.")) }
                    div { button.quiet.danger { (say!(v, "Remove now")) } }
                })) }
            },
        } }
    };
    Page::new(MenuEntry::Setup, say!(v, "Mirrors"), body)
}

/// The other sources that could make the same move. The folders of one program must move together.
fn companions(v: &PageRequest, setup: &Setup, s: &SourceView, to: &str) -> Html {
    let can_move = |other: &&SourceView| {
        other.id != s.id && other.nodes == s.nodes && folder_on(other, to).filter(follows).is_some()
    };
    html! { @for other in setup.sources.iter().filter(can_move) {
        label.tick { input type="checkbox" name="with" value=(other.id); span { (named(say!(v, "Move @ at the same time"), &[&other.path])) } }
    } }
}
