//! Printing the recovery kit, and proving that the paper can be read.

use maud::html;
use zoneward_base::message::Text;

use super::{FormRetry, Page, Visit, page, start, warnings};
use crate::widgets::form::Field;
use crate::widgets::parts::heading;

fn what(v: &Visit) -> String {
    say!(v, "If all computers are lost, only its 24 words open the backups. Nobody can replace them.")
}

/// `asked` has the numbers of the words that prove it. `next` is the page afterwards.
pub fn print(v: &Visit, asked: &[usize], next: &str, warned: &[Text], retry: &FormRetry) -> Page {
    let title = say!(v, "Print the recovery kit");
    let names: Vec<_> = asked.iter().map(|n| format!("word-{n}")).collect();
    let body = html! {
        (heading(&title, what(v)))
        (warnings(v, warned))
        (retry.notice(v, &Vec::from_iter(names.iter().map(String::as_str))))
        div.card { ol.steps {
            li {
                p { (say!(v, "Open the kit, and print all its sheets with Ctrl+P. Without a printer, copy the 24 words by hand.")) }
                p { a.button.quiet href=(v.to("sheets")) target="_blank" { (say!(v, "Open the kit")) } }
            }
            li { form.stack method="post" action=(v.to("kit")) autocomplete="off" {
                p { (say!(v, "Close it, and type these words from the paper. The kit is then deleted from this computer.")) }
                div.fields { @for (n, field) in asked.iter().zip(&names) {
                    (Field::new(field, say!(v, "Word {n}")).fault(retry.plain_fault(field, say!(v, "The kit has another word."))).input("text", ""))
                } }
                div { button { (say!(v, "I have it on paper")) } }
            } }
            li { (say!(v, "Keep the paper in another building, where nobody else reads it.")) }
        } }
        p { a href=(v.to(next)) { (say!(v, "Remind me later")) } }
    };
    retry.finish(page(title, body))
}

pub fn renew(v: &Visit, retry: &FormRetry) -> Page {
    let title = say!(v, "Test the recovery kit");
    let body = html! {
        (start(v))
        (heading(&title, what(v)))
        (retry.notice(v, &["secret"]))
        form.card method="post" action=(v.to("words")) autocomplete="off" {
            (Field::new("secret", say!(v, "The 24 words"))
                .hint(say!(v, "If they are right, you get the kit again, with today's places of the backups. If the paper is lost, give your passphrase and tick the box."))
                .fault(retry.fault(v, "secret", say!(v, "This does not open the backups."))).lines(""))
            label.tick {
                input type="checkbox" name="anew";
                (say!(v, "Make new words. The old ones stop working, but not on a target that keeps earlier versions: change the login there too."))
            }
            div { button { (say!(v, "Go on")) } }
        }
    };
    retry.finish(page(title, body))
}
