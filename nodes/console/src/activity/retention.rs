//! Pins, labels or deletes one backup.

use actix_web::post;
use actix_web::web::{Data, Path};
use maud::{Html, ToHtml, html};
use zoneward_http::api::actions::retention::{KeepingChange, decide};
use zoneward_http::api::queries::activity::KeepingView;
use zoneward_http::api::{Api, Problem};
use zoneward_ops::errors::table;

use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, StatusColor, name, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[post("/activity/{id}")]
pub async fn change(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let planned_action = match fields.text("do").as_str() {
        "pin" => KeepingChange::Pin,
        "unpin" => KeepingChange::Unpin,
        "tag" => KeepingChange::Tag(fields.text("label")),
        "untag" => KeepingChange::Untag(crate::widgets::retry::untrimmed(&fields, "label")),
        "forget" => KeepingChange::Forget,
        "undelete" => KeepingChange::Undelete,
        _ => return Err(Problem::value("/do", "choose one of the options on the page")),
    };
    let to = format!("activity/{id}#keeping");
    match decide(&api, &id, planned_action).await {
        Err(problem) if problem.failure.is(table::BAD_TAG) => {
            v.show(&api, bad_label(&v, &to).status(problem.status)).await
        }
        done => done.map(|()| v.redirect(to)),
    }
}

fn bad_label(v: &PageRequest, backup: &str) -> Page {
    let title = say!(v, "This label is not valid");
    let rule = say!(v, "Enter a few words without commas.");
    let body = html! { (parts::back(v, backup, say!(v, "The checkpoint"))) (parts::heading(&title, rule)) };
    Page::new(MenuEntry::Activity, title, body)
}

pub fn section(v: &PageRequest, id: &str, k: &KeepingView) -> Html {
    let page = format!("activity/{id}");
    let grace = v.span(k.grace_s.into());
    let button =
        |what, label: &dyn ToHtml, tag| parts::post(v, &page, label.to_html(), true, &[("do", what), ("label", tag)]);
    html! {
        section #keeping {
            h2 { (say!(v, "Keep or delete this checkpoint")) }
            div #planned_action .card.last data-live {
                @if k.is_forgotten {
                    p { (state(StatusColor::Warn, say!(v, "It will be removed permanently {grace} after it was deleted."))) }
                    (button("undelete", &say!(v, "Undelete"), ""))
                } @else if k.is_pinned {
                    p { (state(StatusColor::Good, say!(v, "It is kept regardless of the retention policy."))) }
                    (button("unpin", &say!(v, "Use the retention policy"), ""))
                } @else {
                    p { (say!(v, "The retention policy decides how long it is kept.")) }
                    div.row {
                        (button("pin", &say!(v, "Keep it forever"), ""))
                        @if !k.is_newest { (button("forget", &say!(v, "Delete it"), "")) }
                    }
                }
            }
            div #losses .stack data-live { @if !k.is_newest && !k.loses.is_empty() {
                p { (say!(v, "Deleting this checkpoint deletes a version of these sources:")) }
                (crate::history::losses(v, &k.loses))
            } }
            div.card {
                div #labels .stack data-live { @for tag in &k.tags { div.row {
                    strong { (name(tag)) }
                    (button("untag", &html! { (say!(v, "Remove")) span.unseen { " " (name(tag)) } }, tag))
                } } }
                form.stack method="post" action=(v.to(&page)) {
                    input type="hidden" name="do" value="tag";
                    (Field::new("label", say!(v, "New label")).hint(say!(v, "A few words without a comma, such as “before the move”.")).input("text", ""))
                    div { button.quiet { (say!(v, "Add the label")) } }
                }
            }
        }
    }
}
