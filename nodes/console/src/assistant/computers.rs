//! A further computer: the invitation on one that belongs to the zone, and joining on the new one.

use maud::{Markup, html};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;

use super::{Computer, FormRetry, Page, Visit, button, failure, live, page, secret, start, warnings};
use crate::widgets::form::Field;
use crate::widgets::parts::{self, Icon, StatusColor, command, heading, hero, name, named};

#[derive(Clone, Default)]
pub struct ComputerInvitation {
    /// Empty until the owner's keys are open.
    pub code: String,
    /// The computer that has come: its id, and the words that it shows.
    pub visitor: Option<(String, String)>,
    /// With the new computer's name.
    pub end: Option<Result<String, Failure>>,
}

#[derive(Clone, Default)]
pub struct JoinProgress {
    pub words: Option<String>,
    /// `true`: it has taken a lost computer's place.
    pub end: Option<Result<bool, Failure>>,
}

/// `replaces` is the lost computer that is chosen at first.
pub fn invite(v: &Visit, c: &Computer, replaces: &str, retry: &FormRetry) -> Page {
    let title = say!(v, "Add a computer");
    let mut whom = vec![(String::new(), say!(v, "None: it is a further one"))];
    whom.extend(c.lost.iter().map(|lost| (lost.clone(), lost.clone())));
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Install Zoneward on it first. Both computers must be on, and in the same network.")))
        (retry.notice(v, &["secret"]))
        form.card method="post" action=(v.to("invite")) autocomplete="off" {
            (Field::new("name", say!(v, "A name for it")).hint(html! { (say!(v, "For example ")) (name("laptop")) }).input("text", &retry.value("name", "")))
            @if !c.lost.is_empty() { (Field::new("replaces", say!(v, "The lost computer whose place it takes")).select(&whom, &retry.value("replaces", replaces))) }
            (secret(v, c, retry))
            div { button { (say!(v, "Show the invitation")) } }
        }
    };
    retry.finish(page(title, body))
}

fn words(words: &str) -> Markup {
    html! { p.words { (name(words)) } }
}

pub fn invitation(v: &Visit, i: &ComputerInvitation, warned: &[Text]) -> Page {
    let answer = |label: String, quiet, visitor| parts::post(v, "invitation", label, quiet, &[("visitor", visitor)]);
    let waiting = |first: String, second: String| hero(StatusColor::Plain, Icon::Device, first, second, html! {});
    let (top, rest) = match (&i.end, &i.visitor) {
        (Some(Ok(device)), _) => {
            let second = say!(v, "Go on there: it shows the next step.");
            let first = named(say!(v, "@ has joined"), &[device]);
            (hero(StatusColor::Good, Icon::Tick, first, second, button(v, "", say!(v, "Done"))), warnings(v, warned))
        }
        (Some(Err(why)), _) => {
            let first = say!(v, "No computer has joined");
            let second = say!(v, "The invitation no longer works.");
            (
                hero(StatusColor::Warn, Icon::Triangle, first, second, button(v, "invite", say!(v, "Try again"))),
                failure(v, why),
            )
        }
        (None, Some((id, shown))) => (
            waiting(
                say!(v, "Does the new computer show these words?"),
                say!(v, "If it shows others or none, a stranger is trying to get in."),
            ),
            html! { div.card { (words(shown)) div.row { (answer(say!(v, "Yes, let it in"), false, id)) (answer(say!(v, "No"), true, "")) } } },
        ),
        (None, None) => (
            waiting(
                say!(v, "Bring this invitation to the new computer"),
                say!(v, "It lasts an hour. Leave this page open."),
            ),
            html! {
                div.card { ol.steps {
                    li {
                        p { (say!(v, "Send it to yourself by mail or chat, or carry it on a stick. It lets nobody in until you agree here.")) }
                        (command(v, Text::plain(&i.code)))
                    }
                    li { (say!(v, "Open Zoneward there, choose “Another one has Zoneward already”, and paste it.")) }
                } }
                (answer(say!(v, "Cancel"), true, ""))
            },
        ),
    };
    live(say!(v, "Add a computer"), html! { (top) div #rest .stack data-live { (rest) } })
}

pub fn join(v: &Visit, retry: &FormRetry) -> Page {
    let title = say!(v, "Add this computer");
    let second = say!(
        v,
        "On the other computer, open “Zoneward Assistant” from the menu of programs, and choose “Add a computer”."
    );
    let body = html! {
        (start(v))
        (heading(&title, second))
        (retry.notice(v, &["code"]))
        form.card method="post" action=(v.to("join")) autocomplete="off" {
            (Field::new("code", say!(v, "The invitation that it shows")).fault(retry.fault(v, "code", say!(v, "Paste the whole invitation."))).lines(""))
            div { button { (say!(v, "Go on")) } }
        }
    };
    retry.finish(page(title, body))
}

pub fn joining(v: &Visit, j: &JoinProgress, warned: &[Text]) -> Page {
    let (top, rest) = match (&j.end, &j.words) {
        (Some(Ok(is_heir)), _) => {
            let second = say!(v, "Its backups go to the same place as those of the others.");
            let on = if *is_heir { super::missing(v).2 } else { button(v, "folders", say!(v, "Choose folders")) };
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
            let second = say!(v, "It asks whether this one shows these words.");
            (
                hero(StatusColor::Plain, Icon::Device, say!(v, "Now go to the other computer"), second, html! {}),
                html! { div.card { (words(shown)) } },
            )
        }
        (None, None) => {
            let second = say!(v, "It must be on, and in the same network.");
            (hero(StatusColor::Plain, Icon::Clock, say!(v, "Calling the other computer"), second, html! {}), html! {})
        }
    };
    live(say!(v, "Add this computer"), html! { (top) div #rest .stack data-live { (rest) } })
}
