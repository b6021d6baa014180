//! The first computer: its disk, the passphrase, and the folders.

use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::console_auth::password::LENGTH;
use zoneward_ops::targets::disks::AttachedDisk;
use zoneward_ops::text::units::shown;

use super::{Computer, FormRetry, Page, PageRequest, button, encoded, live, missing, page, secret, start, warnings};
use crate::widgets::disks;
use crate::widgets::form::Field;
use crate::widgets::parts::{Icon, StatusColor, back, callout, heading, hero, name, named, state};

pub fn disk(v: &PageRequest, all: &Result<Vec<AttachedDisk>, Text>) -> Page {
    let title = say!(v, "Choose a disk for your backups");
    let pick = |disk: &AttachedDisk| {
        let point = disk.point().map(|point| encoded(point.as_os_str().as_encoded_bytes())).unwrap_or_default();
        button(v, &format!("new?disk={point}"), named(say!(v, "Use @"), &[&disk.name]))
    };
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Backups are stored in their own folder. Existing files on the disk are not changed.")))
        (disks::list(v, all, pick))
        p { a href=(v.to("new")) { (say!(v, "I will choose a NAS or online storage later")) } }
    };
    live(title, body)
}

fn new_passphrase(v: &PageRequest, label: String, retry: &FormRetry) -> Html {
    let least = LENGTH.start();
    let weak = say!(v, "This passphrase is too short or too easy to guess.");
    html! {
        (Field::new("passphrase", label)
            .hint(say!(v, "Use at least {least} characters. Five random words are a good choice."))
            .fault(retry.plain_fault("passphrase", weak)).new_password())
        (Field::new("again", say!(v, "Enter it again")).fault(retry.plain_fault("again", say!(v, "The passphrases do not match."))).new_password())
    }
}

pub fn passphrase(v: &PageRequest, disk: Option<&AttachedDisk>, retry: &FormRetry) -> Page {
    let title = say!(v, "Choose a passphrase");
    let second = say!(v, "You need it to add a computer. Backups run without it.");
    let body = html! {
        (back(v, "disk", say!(v, "Choose another disk")))
        (heading(&title, second))
        (retry.notice(v, &["passphrase", "again"]))
        form.card method="post" action=(v.to("new")) {
            @if let Some((disk, point)) = disk.and_then(|disk| Some((disk, disk.point()?))) {
                input type="hidden" name="disk" value=(point.to_string_lossy());
                p { (named(say!(v, "Backups will be stored on @."), &[&disk.name])) " " span.hush { (name(shown(point))) } }
            }
            (new_passphrase(v, say!(v, "Passphrase"), retry))
            label.tick {
                input type="checkbox" name="thin" checked[retry.is_ticked("thin", "again", true)];
                (say!(v, "Save space: of older backups, keep one a day for a week, one a week for five weeks, and \
                     one a month for a year."))
            }
            div { button { (say!(v, "Continue")) } }
        }
    };
    retry.finish(page(title, body))
}

pub fn change(v: &PageRequest, c: &Computer, retry: &FormRetry) -> Page {
    let title = say!(v, "Choose a new passphrase");
    let body = html! {
        (start(v))
        (heading(&title, say!(v, "Your backups and the 24 recovery words do not change.")))
        (retry.notice(v, &["secret", "passphrase", "again"]))
        form.card method="post" action=(v.to("passphrase")) autocomplete="off" {
            (secret(v, c, retry))
            (new_passphrase(v, say!(v, "New passphrase"), retry))
            div { button { (say!(v, "Continue")) } }
        }
    };
    retry.finish(page(title, body))
}

pub fn changed(v: &PageRequest, warned: &[Text]) -> Page {
    let title = say!(v, "Your passphrase was changed");
    let second = say!(v, "You need it to add a computer.");
    let top = hero(StatusColor::Good, Icon::Tick, &title, second, button(v, "", say!(v, "Done")));
    page(title, html! { (top) (warnings(v, warned)) })
}

pub fn folders(v: &PageRequest, c: &Computer, warned: &[Text], retry: &FormRetry) -> Page {
    let title = say!(v, "What should be backed up?");
    let second = say!(v, "The first backup starts immediately. After that, one runs every night.");
    let body = html! {
        (start(v))
        (heading(&title, second))
        (warnings(v, warned))
        @if c.misses {
            @let (first, second, action) = missing(v);
            (callout(StatusColor::Warn, html! { p { strong { (named(first, &[&c.name])) } } p { (second) } div { (action) } }))
        }
        (retry.notice(v, &["other"]))
        form.card method="post" action=(v.to("folders")) {
            @for folder in &c.folders { p { (state(StatusColor::Plain, named(say!(v, "@ is already selected"), &[folder]))) } }
            @for folder in &c.suggestions { label.tick {
                input type="checkbox" name="folder" value=(folder) checked[retry.has_value("folder", folder, "other", c.folders.is_empty())];
                span { (named(say!(v, "All files of @"), &[folder.rsplit('/').next().unwrap_or_default()])) " " span.hush { (name(folder)) } }
            } }
            (Field::new("other", say!(v, "Another folder"))
                .hint(html! { (say!(v, "For example ")) (name("/srv/photos")) })
                .fault(retry.plain_fault("other", say!(v, "Select a folder, or enter the path of an existing folder, starting with /.")))
                .input("text", &retry.value("other", "")))
            div { button { (say!(v, "Start the backup")) } }
        }
    };
    retry.finish(page(title, body))
}
