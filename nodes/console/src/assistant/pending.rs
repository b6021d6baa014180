//! The list of what is not yet restored, with a button for each row.

use maud::{Html, html};
use zoneward_base::message::Text;
pub use zoneward_http::api::actions::jobs::UndoneView;
use zoneward_http::api::queries::alarms::AlarmView;
use zoneward_ops::errors::Failure;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind};
use zoneward_ops::zone::recover::pending::{ConsentRequest, PendingItemKind};

use super::{Computer, FormRetry, Page, PageRequest, button, encoded, failure, live, page, secret, start, warnings};
use crate::widgets::parts::{self, Icon, StatusColor, english_sentence, heading, hero, name, named, sentence};
use crate::{alarm, plain_language, to_do};

#[derive(Clone, Default)]
pub struct PendingItems {
    /// All that this computer restores automatically. `None` until the owner's keys are unlocked.
    pub wishes: Option<Vec<ConsentRequest>>,
    /// The rows that need a choice, or another computer.
    pub others: Vec<HealthIssue>,
    pub ruined: Vec<CorruptedFolder>,
    /// Of the last try.
    pub failures: Vec<Failure>,
    pub undone: Option<UndoneView>,
}

/// A folder that was restored to this computer with corrupted files.
#[derive(Clone)]
pub struct CorruptedFolder {
    pub source: String,
    pub name: String,
    /// `None` if only its last recovery points were corrupted.
    pub alarm: Option<AlarmView>,
}

fn ruined(v: &PageRequest, c: &Computer, folder: &CorruptedFolder) -> Html {
    let source = [("source", folder.source.as_str())];
    html! {
        section.card.stack {
            h2 { span { (named(say!(v, "Undo the damage in @?"), &[&folder.name])) } }
            @if let Some(found) = &folder.alarm { (alarm::sentences(v, found)) }
            p { (say!(v, "The encrypted or damaged files were restored as they were backed up. Undo replaces each \
                 with its newest good version. Other files are not changed.")) }
            div.row {
                (parts::post(v, "rest/undo", say!(v, "Undo the damage"), false, &source))
                @if c.runs { a.button.quiet href=(v.to(format!("console?next={}", alarm::address(&folder.source)))) { (alarm::label(v, true)) } }
                (parts::post(v, "rest/that-was-me", say!(v, "That was me"), true, &source))
            }
        }
    }
}

fn undone(v: &PageRequest, list: &PendingItems) -> Html {
    html! { @if let Some(undone) = &list.undone { div.card {
        p { strong { (say!(v, "{files} restored.", files = v.many(undone.restored, "good file was", "good files were"))) } }
        (alarm::undone::notes(v, undone))
    } } }
}

/// A step that cannot be undone shows its cost before its button.
fn last_word(offer: String, cost: String, action: Html) -> Html {
    html! { details { summary { (offer) } p { (cost) } (action) } }
}

fn give_up(v: &PageRequest, row: &str) -> Html {
    last_word(
        say!(v, "Do not restore"),
        say!(v, "It will no longer appear in this list. Its checkpoints are kept."),
        parts::post(v, "rest/give-up", say!(v, "Remove from the list"), true, &[("name", row)]),
    )
}

fn wishes(v: &PageRequest, all: &[ConsentRequest]) -> Html {
    html! {
        section.card.stack {
            h2 { (say!(v, "If you agree, this computer will")) }
            ul.stack { @for wish in all { li {
                div.row { span { (english_sentence(v, &wish.text)) } (give_up(v, &wish.name)) }
                @for (option, text) in &wish.details { p { code { (name(format!("{option} {text}"))) } } }
            } } }
            @if all.iter().flat_map(|wish| &wish.details).any(|(option, _)| option.starts_with("--")) {
                p.hush { (say!(v, "These commands and addresses were configured on the lost computer. Agree only if \
                     you recognize them.")) }
            }
            (parts::post(v, "rest/agree", say!(v, "Restore all of this"), false, &[]))
        }
    }
}

fn row(v: &PageRequest, me: &str, t: &HealthIssue) -> Html {
    let HealthIssueKind::NotBack { part, name } = &t.kind else { return html! {} };
    let way = match (part, t.device.as_deref().filter(|device| *device != me)) {
        (_, Some(device)) => parts::by_assistant(v, device, &say!(v, "See what is missing")),
        (PendingItemKind::Device, _) => {
            button(v, &format!("invite?replaces={}", encoded(name)), say!(v, "Replace it with a new computer"))
        }
        (PendingItemKind::Target, _) => last_word(
            say!(v, "It was destroyed"),
            say!(v, "Backups that were stored only on this target will be permanently lost."),
            parts::post(v, "rest/remove", say!(v, "Remove this target"), true, &[("name", name)]),
        ),
        _ => to_do::commands(v, t).unwrap_or_default(),
    };
    html! {
        section.card.stack {
            p { strong { (sentence(v, plain_language::said(t).0, name)) } }
            div.row { (way) @if *part != PendingItemKind::Target { (give_up(v, name)) } }
        }
    }
}

pub fn list(v: &PageRequest, c: &Computer, list: &PendingItems, warned: &[Text], retry: &FormRetry) -> Page {
    if list.wishes.as_ref().is_some_and(Vec::is_empty) && list.others.is_empty() && list.ruined.is_empty() {
        let title = say!(v, "Everything is restored");
        let second = say!(v, "Backups continue as before.");
        let done = button(v, "", say!(v, "Done"));
        return page(
            &title,
            html! { (hero(StatusColor::Good, Icon::Tick, &title, second, done)) (undone(v, list)) (warnings(v, warned)) },
        );
    }
    let title = say!(v, "Items not yet restored");
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Each item stays in this list until you restore it or choose not to. Its checkpoints are kept either way.")))
        (retry.notice(v, &["secret"]))
        @for why in &list.failures { (failure(v, why)) }
        (warnings(v, warned))
        (undone(v, list))
        @for folder in &list.ruined { (ruined(v, c, folder)) }
        @match &list.wishes {
            None => form.card method="post" action=(v.to("rest")) autocomplete="off" {
                p { (say!(v, "Only the owner can unlock some of the lost computer's settings.")) }
                (secret(v, c, retry))
                div { button { (say!(v, "Show these settings")) } }
            },
            Some(all) if all.is_empty() => {},
            Some(all) => (wishes(v, all)),
        }
        @for t in &list.others { (row(v, &c.name, t)) }
    };
    retry.finish(page(title, body))
}

/// `now` names the thing that is being loaded. `None`: the work has ended.
pub fn working(v: &PageRequest, now: Option<&str>) -> Page {
    let title = say!(v, "Restoring the remaining items");
    let top = match now {
        Some(now) => {
            let second = html! {
                @if !now.is_empty() { (named(say!(v, "In progress: @. "), &[now])) }
                (say!(v, "Leave the computer on and stay signed in."))
            };
            hero(StatusColor::Plain, Icon::Clock, &title, second, html! {})
        }
        None => {
            let first = say!(v, "This step is finished");
            let second = say!(v, "Check the list for any remaining items.");
            hero(StatusColor::Plain, Icon::Tick, first, second, button(v, "rest", say!(v, "Continue")))
        }
    };
    live(title, top)
}

#[cfg(test)]
pub fn example_rows() -> Vec<HealthIssue> {
    use zoneward_ops::health::issues::Subject;
    let row = |part, name: &str, subject: fn(String) -> Subject| {
        HealthIssue::new(HealthIssueKind::NotBack { part, name: name.into() }, subject(name.into())).on(None)
    };
    vec![
        row(PendingItemKind::Disk, "disk://windows", Subject::Source),
        row(PendingItemKind::Device, "laptop", Subject::Device),
        row(PendingItemKind::Target, "usb", Subject::Target),
    ]
}
