//! Printing the recovery kit, and verifying that the paper can be read.

use maud::html;
use zoneward_base::message::Text;

use super::{FormRetry, Page, PageRequest, page, start, warnings};
use crate::widgets::form::Field;
use crate::widgets::parts::heading;

fn what(v: &PageRequest) -> String {
    say!(
        v,
        "If you lose all your computers, only the kit's 24 recovery words can unlock the backups. No one can \
         recover lost words for you."
    )
}

/// `asked` has the numbers of the words that prove it. `next` is the page afterwards.
pub fn print(v: &PageRequest, asked: &[usize], next: &str, warned: &[Text], retry: &FormRetry) -> Page {
    let title = say!(v, "Print the recovery kit");
    let names: Vec<_> = asked.iter().map(|n| format!("word-{n}")).collect();
    let body = html! {
        (heading(&title, what(v)))
        (warnings(v, warned))
        (retry.notice(v, &Vec::from_iter(names.iter().map(String::as_str))))
        div.card { ol.steps {
            li {
                p { (say!(v, "Open the kit and print all its pages with Ctrl+P. If you have no printer, write down \
                     the 24 recovery words.")) }
                p { a.button.quiet href=(v.to("sheets")) target="_blank" { (say!(v, "Open the kit")) } }
            }
            li { form.stack method="post" action=(v.to("kit")) autocomplete="off" {
                p { (say!(v, "Close the kit and enter these words from your paper copy. The kit is then deleted from \
                     this computer.")) }
                div.fields { @for (n, field) in asked.iter().zip(&names) {
                    (Field::new(field, say!(v, "Word {n}")).fault(retry.plain_fault(field, say!(v, "This word does not match the kit."))).input("text", ""))
                } }
                div { button { (say!(v, "I have a paper copy")) } }
            } }
            li { (say!(v, "Keep the paper copy in another building, where no one else can read it.")) }
        } }
        p { a href=(v.to(next)) { (say!(v, "Remind me later")) } }
    };
    retry.finish(page(title, body))
}

pub fn renew(v: &PageRequest, retry: &FormRetry) -> Page {
    let title = say!(v, "Test the recovery kit");
    let body = html! {
        (start(v))
        (heading(&title, what(v)))
        (retry.notice(v, &["secret"]))
        form.card method="post" action=(v.to("words")) autocomplete="off" {
            (Field::new("secret", say!(v, "The 24 recovery words"))
                .hint(say!(v, "If the words are correct, you get an updated kit that lists your current targets. If \
                     you lost the paper copy, enter your passphrase instead and select the checkbox."))
                .fault(retry.fault(v, "secret", say!(v, "This does not unlock the backups."))).lines(""))
            label.tick {
                input type="checkbox" name="anew";
                (say!(v, "Create new recovery words. The old words stop working, except on targets that keep earlier \
                     versions: change the credentials of those targets too."))
            }
            div { button { (say!(v, "Continue")) } }
        }
    };
    retry.finish(page(title, body))
}
