//! A Windows PC or a Mac as a new source. It needs no agent: this node fetches its files.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::{Api, actions};
use zoneward_sectors::ids::SourceId;
use zoneward_targets::Credentials;

use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{back, choice, command, heading};
use crate::widgets::retry::{FormRetry, untrimmed};
use crate::{MenuEntry, Page, PageRequest, PageResult};

pub fn choices(v: &PageRequest) -> Html {
    html! { ul.choices {
        (choice(&v.to("sources/computer?kind=smb"), say!(v, "Windows PC"), say!(v, "Through a shared folder")))
        (choice(&v.to("sources/computer?kind=sftp"), say!(v, "Mac"), say!(v, "Through Remote Login")))
    } }
}

#[get("/sources/computer")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    v.show(&api, page(&v, fields.text("kind") == "sftp", &FormRetry::default())).await
}

#[post("/sources/computer")]
pub async fn add(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let id = SourceId::random();
    let is_mac = fields.text("kind") == "sftp";
    let (scheme, names) =
        if is_mac { ("sftp", &["user", "host_key", "private_key"][..]) } else { ("smb", &["user", "password"][..]) };
    let value = |name: &&str| {
        // A browser ends the lines of a key with a carriage return.
        zeroize::Zeroizing::new(if *name == "password" {
            untrimmed(&fields, name)
        } else {
            fields.text(name).replace('\r', "")
        })
    };
    let values = Vec::from_iter(names.iter().map(value));
    let credentials = Credentials::of(names.iter().copied().zip(values.iter().map(|value| value.as_str())));
    let name = format!("{scheme}://{}", fields.text("path"));
    match actions::sources::add_remote(&api, id, name, fields.text("from"), credentials).await {
        Ok(_) => Ok(v.redirect(format!("sources/{id}"))),
        Err(problem) => v.show(&api, page(&v, is_mac, &FormRetry::of(fields, problem))).await,
    }
}

fn steps(v: &PageRequest, is_mac: bool) -> Html {
    html! { div.card { ol.steps {
        @if is_mac {
            li { (say!(v, "On the Mac, open System Settings > General > Sharing. Turn on Remote Login, and allow \
                 full disk access for remote users.")) }
            li {
                p { (say!(v, "Run this in Terminal on the Mac. It creates a key that can only read files, and prints \
                     the two keys to enter on this page.")) }
                (command(v, MAKE_KEY))
            }
        } @else {
            li { (say!(v, "On the PC, create a local account with a long password, and use it only for backups.")) }
            li { (say!(v, "Right-click the folder and choose Properties > Sharing > Share. Give that account read access.")) }
            li { (say!(v, "In Windows Settings, under Network & internet, set your home network to private. Windows \
                 does not respond on a public network.")) }
        }
        li { (say!(v, "Keep the computer on while you add it here.")) }
    } } }
}

const MAKE_KEY: &str = r#"mkdir -p ~/.ssh; cd ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f zoneward; echo "restrict,command=\"internal-sftp -R\" $(cat zoneward.pub)" >>authorized_keys; cat /etc/ssh/ssh_host_ed25519_key.pub zoneward; rm zoneward"#;

/// Secrets are never shown again.
pub fn page(v: &PageRequest, is_mac: bool, retry: &FormRetry) -> Page {
    let title = if is_mac { say!(v, "Add a Mac") } else { say!(v, "Add a Windows PC") };
    let example = if is_mac { "bo-mac.local/Users/bo" } else { r"\\ann-laptop.local\Users\Ann" };
    let hint = |example| html! { (say!(v, "For example ")) (crate::widgets::parts::name(example)) };
    let body = html! {
        (back(v, "sources/new", say!(v, "Another folder")))
        (heading(&title, say!(v, "This node fetches the computer's files whenever it is awake. Nothing is installed \
             on that computer, and it gets no key to the backups.")))
        (retry.notice(v, &["path", "from"]))
        (steps(v, is_mac))
        form.card method="post" action=(v.to("sources/computer")) autocomplete="off" {
            input type="hidden" name="kind" value=(if is_mac { "sftp" } else { "smb" });
            (Field::new("path", say!(v, "Name of the new computer")).hint(hint(if is_mac { "bo-mac" } else { "ann-laptop" }))
                .fault(retry.plain_fault("path", say!(v, "Use only letters, digits and dashes."))).input("text", &retry.value("path", "")))
            (Field::new("from", say!(v, "Computer and folder")).hint(hint(example))
                .fault(retry.plain_fault("from", say!(v, "Use the format shown in the example."))).input("text", &retry.value("from", "")))
            (Field::new("user", say!(v, "User name")).input("text", &retry.value("user", "")))
            @if is_mac {
                (Field::new("host_key", say!(v, "The line that begins with ssh-ed25519")).lines(&retry.value("host_key", "")))
                (Field::new("private_key", say!(v, "The lines from BEGIN to END")).lines(""))
            } @else {
                (Field::new("password", say!(v, "Password")).input("password", ""))
            }
            div { button { (say!(v, "Add this computer")) } }
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, title, body))
}
