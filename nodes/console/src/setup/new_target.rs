//! A new target in three steps: its address, code or picture; its fingerprint, name and credentials; its test.

use actix_web::web::{Data, Payload};
use actix_web::{get, post};
use maud::{Html, html};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_http::api::actions::drafts::{self, DraftAnswers, DraftView, PICTURE_SIDE};
use zoneward_http::api::actions::target_checks::{TargetCheck, TargetCheckOutcome};
use zoneward_http::api::queries::setup::disks;
use zoneward_http::api::{Api, Problem};
use zoneward_ops::targets::disks::AttachedDisk;
use zoneward_ops::targets::probe::ProbeStep;
use zoneward_targets::Url;

use super::target_form::{self, KEPT_AWAY, domain, name_field, place_field, secret_fields};
use super::target_test::{failed, lines};
use super::{providers, up};
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{Icon, StatusColor, back, callout, english_sentence, heading, hero, name, named};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/targets/new")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let id = fields.text("draft");
    let is_form = |draft: DraftView| draft.check.is_none() || fields.has("edit");
    if !v.is_automatic && drafts::draft(&api, &id).is_ok_and(is_form) {
        drafts::look(&api, &id).await?;
    }
    let page = match fields.has("draft").then(|| drafts::draft(&api, &id)) {
        None => address_page(&v, &disks().await?, &FormRetry::default(), None),
        Some(Err(_)) => address_page(&v, &disks().await?, &FormRetry::default(), Some(expired(&v))),
        Some(Ok(draft)) => match &draft.check {
            Some(check) if check.state != TargetCheckOutcome::Failed || !fields.has("edit") => {
                test_page(&v, &draft, check)
            }
            _ => form_page(&v, &draft, &FormRetry::default()),
        },
    };
    v.show(&api, page).await
}

fn expired(v: &PageRequest) -> String {
    say!(v, "The form has expired. Enter the address again.")
}

#[post("/targets/new")]
pub async fn begin(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let address = fields.text("address");
    match drafts::begin(&api, address.clone(), Some(fields.text("name")).filter(|name| !name.is_empty())).await {
        Ok(draft) => Ok(v.redirect(format!("targets/new?draft={draft}"))),
        Err(problem) => {
            // A code may hold secrets, and so may a URL with a user or a query.
            let is_open = address.starts_with('/') || (address.contains("://") && !address.contains(['@', '?', '#']));
            let retry = FormRetry::of(if is_open { fields } else { Fields::default() }, problem);
            v.show(&api, address_page(&v, &disks().await?, &retry, None)).await
        }
    }
}

/// Takes the grey pixels of `picture.js`. The script follows the redirect, or shows the error message.
#[post("/targets/picture")]
pub async fn picture(api: Data<Api>, v: PageRequest, body: Payload) -> PageResult {
    let len = PICTURE_SIDE * PICTURE_SIDE;
    let grey = body.to_bytes_limited(len).await.map_err(|_| Problem::too_large(len))?.map_err(|e| Problem::of(&e))?;
    let problem = match drafts::begin_with_picture(&api, Zeroizing::new(grey.into())).await {
        Ok(draft) => return Ok(v.redirect(format!("targets/new?draft={draft}"))),
        Err(problem) => problem,
    };
    let words = match problem.errors.first().filter(|e| e.pointer == "/address") {
        Some(e) => say!(v, "The code in this picture cannot be used: {why}", why = e.detail),
        None => say!(v, "No QR code was found in this picture. Move closer, and keep the entire code in the frame."),
    };
    Ok(actix_web::HttpResponse::UnprocessableEntity().content_type("text/plain; charset=utf-8").body(words))
}

#[post("/targets/add")]
pub async fn add(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let id = fields.text("draft");
    let Ok(draft) = drafts::draft(&api, &id) else { return Ok(v.redirect("targets/new?draft=")) };
    let name = fields.text("name");
    let credentials = target_form::typed_secrets(&fields, &draft.url);
    let domain = domain(&fields.text("place"), &name);
    let consent = fields.text("consent");
    let is_kept_away = fields.has(KEPT_AWAY);
    match drafts::add(&api, &id, DraftAnswers { credentials, name, domain, consent, is_kept_away }).await {
        Ok(()) => Ok(v.redirect(format!("targets/new?draft={id}"))),
        Err(problem) => {
            let draft = DraftView { check: None, ..drafts::draft(&api, &id)? };
            v.show(&api, form_page(&v, &draft, &FormRetry::of(fields, problem))).await
        }
    }
}

pub fn address_page(
    v: &PageRequest,
    disks: &Result<Vec<AttachedDisk>, Text>,
    retry: &FormRetry,
    note: Option<String>,
) -> Page {
    let kinds = [
        (say!(v, "A disk on this node"), "/media/usb/backup"),
        (say!(v, "A NAS, over SSH"), "sftp://nas/~/backup"),
        (say!(v, "A WebDAV folder"), "webdav://cloud.example.org/backup"),
        (say!(v, "An S3 bucket"), "s3://s3.example.org/bucket"),
        (say!(v, "A code from a friend's server"), "zwt1-…"),
    ];
    let pick = |disk: &AttachedDisk| {
        let folder = disk.folder().unwrap_or_default();
        let name = disk.target_name();
        let fields = [("address", &*folder.to_string_lossy()), ("name", &name)];
        crate::widgets::parts::post(v, "targets/new", named(say!(v, "Use @"), &[&disk.name]), false, &fields)
    };
    let body = html! {
        (up(v))
        (heading(say!(v, "Where do you want to store backups?"), say!(v, "On a USB disk, a NAS, or online storage. A target receives only encrypted data, so it cannot read your \
             files.")))
        (retry.notice(v, &["address"]))
        @if let Some(note) = note { (callout(StatusColor::Warn, html! { p { (note) } })) }
        (crate::widgets::disks::list(v, disks, pick))
        (providers::list(v))
        form.card method="post" action=(v.to("targets/new")) autocomplete="off" {
            h2 { (say!(v, "Other location")) }
            (Field::new("address", say!(v, "Address or code"))
                .fault(retry.fault(v, "address", say!(v, "This address cannot be used.")))
                .input("text", &retry.value("address", "")))
            details {
                summary { (say!(v, "Example addresses")) }
                dl.facts.examples { @for (kind, address) in kinds { dt { (kind) } dd { code translate="no" { (address) } } } }
            }
            div { button { (say!(v, "Continue")) } }
        }
        div.card.picture {
            div.field {
                label for="picture" { (say!(v, "Or a photo of its QR code")) }
                input #picture type="file" accept="image/*" aria-describedby="picture-state" data-picture=(v.to("targets/picture"))
                    data-reading=(say!(v, "Reading the picture…"))
                    data-failed=(say!(v, "The picture could not be read or sent. Try another, or paste the code."));
                p #picture-state .fault role="status" {}
                p.hush { (say!(v, "To show the code on a node that already has the target, run ")) code translate="no" { "zoneward target qr NAME" } }
            }
        }
    };
    // Nothing in the zone changes when a disk is plugged in.
    retry.finish(Page::new(MenuEntry::Setup, say!(v, "Add a target"), body).busy(true))
}

/// The address without the fingerprint, which is shown apart.
fn address(url: &Url) -> String {
    match url {
        Url::File(folder) => zoneward_ops::text::units::shown(folder),
        url => url.to_string().split('#').next().unwrap_or_default().to_owned(),
    }
}

pub fn form_page(v: &PageRequest, draft: &DraftView, retry: &FormRetry) -> Page {
    let title = say!(v, "Add a target");
    let last = draft.check.as_ref().and_then(|check| check.lines.last()).map(|line| line.step);
    let fault = last
        .filter(|step| matches!(step, ProbeStep::Login | ProbeStep::Fingerprint))
        .map(|step| (step, html! { (failed(v, step)) }));
    let place = target_form::place_of(draft.domain.as_deref());
    let body = html! {
        (back(v, "targets/new", say!(v, "Use another address")))
        (heading(say!(v, "Store backups here?"), name(address(&draft.url))))
        (retry.notice(v, &["name", "consent", "place"]))
        (fingerprint(v, draft))
        form.card method="post" action=(v.to("targets/add")) autocomplete="off" {
            input type="hidden" name="draft" value=(draft.id);
            (doubts(v, draft, retry))
            (secret_fields(v, &draft.url, &draft.has, fault))
            (name_field(v, retry, &draft.name))
            (place_field(v, retry, place))
            div { button { (say!(v, "Test and add")) } }
        }
        @if let Some(check) = &draft.check { section { h2 { (say!(v, "Last test")) } (lines(v, check)) } }
    };
    retry.finish(Page::new(MenuEntry::Setup, title, body))
}

/// The findings about a folder, and the box that confirms them.
fn doubts(v: &PageRequest, draft: &DraftView, retry: &FormRetry) -> Html {
    let found = html! { @for doubt in &draft.doubts { p { (english_sentence(v, doubt.text())) } } };
    let Some(consent) = draft.consent() else {
        return html! { @if !draft.doubts.is_empty() { div #doubts { (callout(StatusColor::Plain, found)) } } };
    };
    let fault =
        retry.plain_fault("consent", say!(v, "Nothing was created. Select this checkbox, or choose another folder."));
    let content = html! {
        p { strong { (say!(v, "Is this the right disk?")) } }
        (found)
        p {
            (say!(v, "If its disk is not mounted yet, mount it and "))
            a href=(v.to(format!("targets/new?draft={}&edit", draft.id))) { (say!(v, "check again")) }
            (say!(v, "."))
        }
        label.tick {
            input type="checkbox" name="consent" value=(consent) checked[retry.value("consent", "") == consent];
            (say!(v, "Use this folder anyway"))
        }
        @if let Some(fault) = fault { p.fault role="alert" { (fault) } }
    };
    html! { div #doubts { (callout(StatusColor::Warn, content)) } }
}

fn fingerprint(v: &PageRequest, draft: &DraftView) -> Html {
    let groups = |print: &str| match print.contains(':') {
        true => print.to_owned(),
        false => print.as_bytes().chunks(8).map(String::from_utf8_lossy).collect::<Vec<_>>().join(" "),
    };
    html! {
        @if !draft.fingerprints.is_empty() { section #fingerprint {
            h2 { (say!(v, "Server fingerprint")) }
            div.card {
                @for print in &draft.fingerprints { p { code.print translate="no" { (groups(print)) } } }
                p.hush { (say!(v, "Compare it with the fingerprint that the server's administrator sees. Only a \
                     server with this key receives your credentials and backups.")) }
            }
        } }
    }
}

pub fn test_page(v: &PageRequest, draft: &DraftView, check: &TargetCheck) -> Page {
    let link = |page: String, label: String| html! { a.button href=(v.to(page)) { (label) } };
    let first = |text| named(text, &[&draft.name]);
    let top = match (check.state, &check.target, check.lines.last().map(|line| line.step)) {
        (TargetCheckOutcome::Passed, Some(id), _) => hero(
            StatusColor::Good,
            Icon::Tick,
            first(say!(v, "@ was added")),
            say!(
                v,
                "Backups are copied to it automatically. Go to Recovery and print the recovery kit again, so that it \
                 lists this target."
            ),
            link(format!("targets/{id}"), say!(v, "View the target")),
        ),
        (TargetCheckOutcome::Failed, _, step) => {
            let again = format!("targets/new?draft={}&edit", draft.id);
            let action = match step {
                Some(ProbeStep::Content) => link("targets/new".into(), say!(v, "Choose a different location")),
                Some(ProbeStep::Login | ProbeStep::Fingerprint) => link(again, say!(v, "Change the credentials")),
                _ => link(again, say!(v, "Try again")),
            };
            hero(
                StatusColor::Bad,
                Icon::Octagon,
                first(say!(v, "@ failed the test")),
                name(address(&draft.url)),
                action,
            )
        }
        _ => hero(StatusColor::Plain, Icon::Disk, first(say!(v, "Testing @")), name(address(&draft.url)), html! {}),
    };
    let body = html! {
        (up(v))
        (top)
        div #test data-live { (lines(v, check)) }
    };
    Page::new(MenuEntry::Setup, say!(v, "Add a target"), body).busy(check.state == TargetCheckOutcome::Running)
}
