//! Adding a computer: the invitation on one that belongs to the zone, and joining on the new one.

use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;

use super::{Computer, FormRetry, Page, PageRequest, button, failure, live, page, secret, start, warnings};
use crate::widgets::form::Field;
use crate::widgets::parts::{self, Icon, StatusColor, command, heading, hero, name, named};

#[derive(Clone, Default)]
pub struct ComputerInvitation {
    /// Empty until the owner's keys are unlocked.
    pub code: String,
    /// The joining computer: its id, and the words that it shows.
    pub visitor: Option<(String, String)>,
    /// With the new computer's name.
    pub end: Option<Result<String, Failure>>,
}

#[derive(Clone, Default)]
pub struct JoinProgress {
    pub words: Option<String>,
    /// `true`: it has replaced a lost computer.
    pub end: Option<Result<bool, Failure>>,
}

/// `replaces` is the preselected lost computer.
pub fn invite(v: &PageRequest, c: &Computer, replaces: &str, retry: &FormRetry) -> Page {
    let title = say!(v, "Add a computer");
    let mut whom = vec![(String::new(), say!(v, "None: this is an additional computer"))];
    whom.extend(c.lost.iter().map(|lost| (lost.clone(), lost.clone())));
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Install Zoneward on the new computer first. Both computers must be on and connected to the same network.")))
        (retry.notice(v, &["secret"]))
        form.card method="post" action=(v.to("invite")) autocomplete="off" {
            (Field::new("name", say!(v, "Name of the new computer")).hint(html! { (say!(v, "For example ")) (name("laptop")) }).input("text", &retry.value("name", "")))
            @if !c.lost.is_empty() { (Field::new("replaces", say!(v, "Lost computer that it replaces")).select(&whom, &retry.value("replaces", replaces))) }
            (secret(v, c, retry))
            div { button { (say!(v, "Show the invitation")) } }
        }
    };
    retry.finish(page(title, body))
}

fn words(words: &str) -> Html {
    html! { p.words { (name(words)) } }
}

pub fn invitation(v: &PageRequest, i: &ComputerInvitation, warned: &[Text]) -> Page {
    let answer = |label: String, quiet, visitor| parts::post(v, "invitation", label, quiet, &[("visitor", visitor)]);
    let waiting = |first: String, second: String| hero(StatusColor::Plain, Icon::Device, first, second, html! {});
    let (top, rest) = match (&i.end, &i.visitor) {
        (Some(Ok(device)), _) => {
            let second = say!(v, "Continue on that computer. It shows the next step.");
            let first = named(say!(v, "@ has joined"), &[device]);
            (hero(StatusColor::Good, Icon::Tick, first, second, button(v, "", say!(v, "Done"))), warnings(v, warned))
        }
        (Some(Err(why)), _) => {
            let first = say!(v, "No computer has joined");
            let second = say!(v, "The invitation is no longer valid.");
            (
                hero(StatusColor::Warn, Icon::Triangle, first, second, button(v, "invite", say!(v, "Try again"))),
                failure(v, why),
            )
        }
        (None, Some((id, shown))) => (
            waiting(
                say!(v, "Does the new computer show these words?"),
                say!(v, "If it shows different words or none, someone else is trying to join."),
            ),
            html! { div.card { (words(shown)) div.row { (answer(say!(v, "Yes, let it join"), false, id)) (answer(say!(v, "No"), true, "")) } } },
        ),
        (None, None) => (
            waiting(
                say!(v, "Copy this invitation to the new computer"),
                say!(v, "It is valid for one hour. Keep this page open."),
            ),
            html! {
                div.card { ol.steps {
                    li {
                        p { (say!(v, "Send it to yourself by email or chat, or copy it to a USB drive. No computer \
                             can join until you approve it here.")) }
                        (command(v, Text::plain(&i.code)))
                    }
                    li { (say!(v, "On the new computer, open Zoneward, choose “Another computer already has \
                         Zoneward”, and paste the invitation.")) }
                } }
                (answer(say!(v, "Cancel"), true, ""))
            },
        ),
    };
    live(say!(v, "Add a computer"), html! { (top) div #rest .stack data-live { (rest) } })
}

pub fn join(v: &PageRequest, retry: &FormRetry) -> Page {
    let title = say!(v, "Add this computer");
    let second = say!(
        v,
        "On the other computer, open “Zoneward Assistant” from the applications menu and choose “Add a computer”."
    );
    let body = html! {
        (start(v))
        (heading(&title, second))
        (retry.notice(v, &["code"]))
        form.card method="post" action=(v.to("join")) autocomplete="off" {
            (Field::new("code", say!(v, "Invitation from the other computer")).fault(retry.fault(v, "code", say!(v, "Paste the complete invitation."))).lines(""))
            div { button { (say!(v, "Continue")) } }
        }
    };
    retry.finish(page(title, body))
}

pub fn joining(v: &PageRequest, j: &JoinProgress, warned: &[Text]) -> Page {
    let (top, rest) = match (&j.end, &j.words) {
        (Some(Ok(is_successor)), _) => {
            let second = say!(v, "It stores its backups in the same place as your other computers.");
            let on = if *is_successor { super::missing(v).2 } else { button(v, "folders", say!(v, "Choose folders")) };
            (hero(StatusColor::Good, Icon::Tick, say!(v, "This computer has joined"), second, on), warnings(v, warned))
        }
        (Some(Err(why)), _) => {
            let second = say!(v, "Get a new invitation on the other computer.");
            let again = button(v, "join", say!(v, "Try again"));
            (
                hero(StatusColor::Bad, Icon::Octagon, say!(v, "This computer could not join"), second, again),
                failure(v, why),
            )
        }
        (None, Some(shown)) => {
            let second = say!(v, "Confirm there that this computer shows the same words.");
            (
                hero(StatusColor::Plain, Icon::Device, say!(v, "Now go to the other computer"), second, html! {}),
                html! { div.card { (words(shown)) } },
            )
        }
        (None, None) => {
            let second = say!(v, "It must be on and connected to the same network.");
            (
                hero(StatusColor::Plain, Icon::Clock, say!(v, "Connecting to the other computer"), second, html! {}),
                html! {},
            )
        }
    };
    live(say!(v, "Add this computer"), html! { (top) div #rest .stack data-live { (rest) } })
}
