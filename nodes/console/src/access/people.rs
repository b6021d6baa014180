//! `people`: who has their own sign-in on this node, and what each may see.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Path, ReqData, ServiceConfig};
use actix_web::{get, post};
use maud::{Html, html};
use zeroize::Zeroizing;
use zoneward_http::api::actions::people::{self as actions, PersonFault, no_person};
use zoneward_http::api::queries::people::{FolderView, PeopleView, PersonView, people};
use zoneward_http::api::{Api, Problem};
use zoneward_http::console_auth::people::{DAYS, NAME_LEN_MAX, PEOPLE_MAX, PersonRole, Profile};

use crate::access::account::new_password_fields;
use crate::access::signed_in::SignedIn;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{StatusColor, back, heading, name, on_devices, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

const ROLES: [(PersonRole, &str); 3] =
    [(PersonRole::Member, "member"), (PersonRole::Viewer, "viewer"), (PersonRole::Owner, "owner")];

pub fn configure(config: &mut ServiceConfig) {
    // `new` comes before the ids, which would match it too.
    config.service((list, new, add, show, change, remove));
}

#[get("/people")]
async fn list(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>) -> PageResult {
    v.show(&api, list_page(&v, &people(&api, v.now_ms), own.person.is_some())).await
}

#[get("/people/new")]
async fn new(api: Data<Api>, v: PageRequest) -> PageResult {
    let profile = Profile { role: PersonRole::Member, ..Profile::default() };
    v.show(&api, page(&v, &people(&api, v.now_ms).folders, &PersonView { profile, ..PersonView::default() }, None))
        .await
}

#[get("/people/{id}")]
async fn show(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let all = people(&api, v.now_ms);
    let person = all.people.iter().find(|person| person.id == *id).ok_or_else(no_person)?;
    v.show(&api, page(&v, &all.folders, person, fields.has("saved").then_some(Ok(())))).await
}

#[post("/people/new")]
async fn add(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    save(&api, &v, None, &own, &fields).await
}

#[post("/people/{id}")]
async fn change(
    api: Data<Api>,
    v: PageRequest,
    id: Path<String>,
    own: ReqData<SignedIn>,
    fields: Fields,
) -> PageResult {
    save(&api, &v, Some(&id), &own, &fields).await
}

#[post("/people/{id}/remove")]
async fn remove(api: Data<Api>, v: PageRequest, id: Path<String>, own: ReqData<SignedIn>) -> PageResult {
    actions::remove(&api, &id, &own.id).await?;
    Ok(v.redirect("people"))
}

fn profile(fields: &Fields) -> Result<Profile, Problem> {
    let unknown = |field| Problem::value(field, "choose one of the options on the page");
    let role = ROLES.into_iter().find(|(_, word)| *word == fields.text("role")).ok_or_else(|| unknown("role"))?.0;
    let days = match fields.text("days").as_str() {
        "" => None,
        days => Some(days.parse().ok().filter(|days| DAYS.contains(days)).ok_or_else(|| unknown("days"))?),
    };
    let sources = fields.all("source").map(|id| String::from_utf8_lossy(id).parse().map_err(|_| unknown("source")));
    Ok(Profile { name: fields.text("name"), role, sources: sources.collect::<Result<_, _>>()?, days })
}

async fn save(api: &Data<Api>, v: &PageRequest, id: Option<&str>, own: &SignedIn, fields: &Fields) -> PageResult {
    let [password, again] = ["password", "again"].map(|field| Zeroizing::new(fields.text(field)));
    let profile = profile(fields)?;
    let done = if password == again {
        actions::put(api, id, (profile.clone(), password), &own.id).await?
    } else {
        Err(PersonFault::Differs)
    };
    match done {
        Ok(id) => Ok(v.redirect(format!("people/{id}?saved"))),
        Err(fault) => {
            let typed = PersonView { id: id.unwrap_or_default().to_owned(), profile, ..PersonView::default() };
            let page = page(v, &people(api, v.now_ms).folders, &typed, Some(Err(&fault)));
            v.show(api, page.status(StatusCode::UNPROCESSABLE_ENTITY)).await
        }
    }
}

/// A role's name, and what it may do.
fn role(v: &PageRequest, role: PersonRole) -> (String, String) {
    match role {
        PersonRole::Member => (say!(v, "Member"), say!(v, "Can find and restore only their own files")),
        PersonRole::Viewer => (say!(v, "Viewer"), say!(v, "Can only see whether the backups are healthy")),
        PersonRole::Owner => (say!(v, "Owner"), say!(v, "Can read all files and change all settings")),
    }
}

fn row(v: &PageRequest, folders: &[FolderView], person: &PersonView) -> Html {
    let theirs = folders.iter().filter(|folder| person.profile.sources.contains(&folder.id));
    html! {
        tr {
            th scope="row" {
                a href=(v.to(format!("people/{}", person.id))) { (name(&person.profile.name)) }
                @for folder in theirs.take(3) { span.hush { (name(&folder.path)) (on_devices(v, &folder.devices)) } }
                @if person.profile.sources.len() > 3 { span.hush { (say!(v, "and {n} more", n = person.profile.sources.len() - 3)) } }
                @if person.is_expired { span.hush { (say!(v, "The password has expired")) } }
            }
            td { (role(v, person.profile.role).0) }
        }
    }
}

/// `is_person`: the visitor has a sign-in of their own.
fn list_page(v: &PageRequest, all: &PeopleView, is_person: bool) -> Page {
    let first = match all.people.len() {
        0 => say!(v, "Nobody has their own account yet"),
        1 => say!(v, "One person has their own account"),
        n => say!(v, "{n} people have their own account"),
    };
    let second = say!(
        v,
        "Accounts apply only to this console. They do not restrict anyone who is root on one of your computers."
    );
    let body = html! {
        (back(v, "setup", say!(v, "Setup")))
        (heading(first, second))
        section #people data-live { @if !all.people.is_empty() { table { tbody { @for person in &all.people { (row(v, &all.folders, person)) } } } } }
        div.row {
            a.button href=(v.to("people/new")) { (say!(v, "Add a person")) }
            a.button.quiet href=(v.to("deeds")) { (say!(v, "Audit log")) }
            @if is_person { a.button.quiet href=(v.to("account")) { (say!(v, "My account")) } }
        }
    };
    Page::new(MenuEntry::Setup, say!(v, "People"), body)
}

fn folders(v: &PageRequest, all: &[FolderView], profile: &Profile, fault: Option<&PersonFault>) -> Html {
    html! {
        fieldset.stack {
            legend { (say!(v, "A member's folders")) }
            @if let Some(PersonFault::Inside { folder, inner, outer }) = fault {
                p.fault role="alert" {
                    (name(outer)) (say!(v, " would also see ")) (name(folder)) (say!(v, " owned by ")) (name(inner))
                    (say!(v, ". If you intend that, first select it for ")) (name(outer)) (say!(v, "."))
                }
            }
            @for folder in all {
                label.tick {
                    input type="checkbox" name="source" value=(folder.id) checked[profile.sources.contains(&folder.id)];
                    span { (name(&folder.path)) (on_devices(v, &folder.devices)) @if folder.is_former { (say!(v, ", no longer backed up")) } }
                }
            }
            p.hush { (say!(v, "Members see everything in these folders. Add each person's folder as a separate source.")) }
        }
    }
}

/// The form of one person. A new one has no id.
fn page(v: &PageRequest, all: &[FolderView], person: &PersonView, outcome: Option<Result<(), &PersonFault>>) -> Page {
    let profile = &person.profile;
    let fault = outcome.and_then(Result::err);
    let is_new = person.id.is_empty();
    let of_name = match fault {
        Some(PersonFault::Name) => Some(say!(v, "The name must have 1 to {NAME_LEN_MAX} characters.")),
        Some(PersonFault::NameTaken) => Some(say!(v, "Another person already has this name.")),
        Some(PersonFault::TooMany) => Some(say!(v, "A node can have at most {PEOPLE_MAX} accounts.")),
        _ => None,
    };
    let after = DAYS.map(|days| (days.to_string(), say!(v, "After {days} days")));
    let expiry = [&[(String::new(), say!(v, "Never"))][..], &after[..]].concat();
    let title = if is_new { say!(v, "Add a person") } else { profile.name.clone() };
    let second = match is_new {
        true => say!(v, "They sign in at this address, with their name and password."),
        false => {
            say!(v, "Changes take effect immediately. Leave the password empty to keep it.")
        }
    };
    let here = format!("people/{}", if is_new { "new" } else { &person.id });
    let body = html! {
        (back(v, "people", say!(v, "People")))
        (heading(if is_new { html! { (title) } } else { name(&title) }, second))
        @if outcome == Some(Ok(())) { p role="status" { (state(StatusColor::Good, say!(v, "Saved."))) } }
        form.card method="post" action=(v.to(&here)) {
            (Field::new("name", say!(v, "Name")).fault(of_name.map(|text| html! { (text) })).input("text", &profile.name))
            fieldset.stack {
                legend { (say!(v, "Role")) }
                @for (one, word) in ROLES {
                    @let (label, may) = role(v, one);
                    label.tick { input type="radio" name="role" value=(word) checked[one == profile.role]; span { (label) br; span.hush { (may) } } }
                }
            }
            (folders(v, all, profile, fault))
            (new_password_fields(v, fault))
            (Field::new("days", say!(v, "The password expires")).select(&expiry, &profile.days.map(|days| days.to_string()).unwrap_or_default()))
            div { button { @if is_new { (say!(v, "Add the person")) } @else { (say!(v, "Save")) } } }
        }
        @if !is_new {
            details {
                summary { (say!(v, "Remove this person")) }
                p.hush { (say!(v, "Their browsers will be signed out. Their backups are kept.")) }
                form method="post" action=(v.to(format!("{here}/remove"))) { button.quiet.danger { (say!(v, "Remove permanently")) } }
            }
        }
    };
    Page::new(MenuEntry::Setup, title, body)
}

#[cfg(test)]
pub fn ann() -> PersonView {
    let sources = [zoneward_sectors::ids::SourceId([0; 16])].into();
    let profile = Profile { name: "Ann".into(), role: PersonRole::Member, sources, days: Some(90) };
    PersonView { id: "1".into(), profile, expires: Some(crate::tests::hours_ago(-900.0)), is_expired: false }
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use crate::Example;
    fn some() -> PeopleView {
        let folder = |(n, path, device): (u8, &str, &str)| FolderView {
            id: zoneward_sectors::ids::SourceId([n; 16]),
            path: path.into(),
            devices: vec![device.into()],
            is_former: n == 2,
        };
        let viewer =
            PersonView { profile: Profile { name: "外婆".into(), ..Profile::default() }, is_expired: true, ..ann() };
        let folders =
            [(0, "/home/ann", "laptop"), (1, "/srv/photos", "nas"), (2, "/home/bo", "desk")].map(folder).into();
        PeopleView { people: vec![ann(), viewer], folders }
    }
    vec![
        Example { name: "people-empty", draw: |v| list_page(v, &PeopleView::default(), false) },
        Example { name: "people-good", draw: |v| list_page(v, &some(), true) },
        Example { name: "person-good", draw: |v| page(v, &some().folders, &ann(), Some(Ok(()))) },
        Example {
            name: "person-fault",
            draw: |v| {
                let fault =
                    PersonFault::Inside { folder: "/home/ann/bo".into(), inner: "Bo".into(), outer: "Ann".into() };
                page(v, &some().folders, &PersonView { id: String::new(), ..ann() }, Some(Err(&fault)))
            },
        },
    ]
}
