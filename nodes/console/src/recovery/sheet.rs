//! `recovery/sheet`: the steps after the loss of all nodes, to be printed. It has addresses and no secret.

use actix_web::get;
use actix_web::web::Data;
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::queries::recovery::{self as queries, RecoveryView};

use crate::widgets::parts::{back, command, heading, name};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/recovery/sheet")]
pub async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, page(&v, &queries::recovery(&api).await?)).await
}

/// The first command of a recovery, for each target.
pub fn starts(v: &PageRequest, r: &RecoveryView) -> Html {
    html! {
        @for (n, target) in r.targets.iter().enumerate() {
            div.start {
                p {
                    @let from = if n > 0 { say!(v, "Or from @") } else { say!(v, "From @") };
                    @for (i, words) in from.split('@').enumerate() {
                        @if i > 0 { strong { (name(&target.name)) } }
                        (words)
                    }
                    @if target.needs_credentials { span.hush { " · " (name("FILE")) (say!(v, " is the file with its credentials")) } }
                    @if !target.newest { span.hush { (say!(v, " · does not have the newest checkpoint")) } }
                }
                (command(v, &target.command))
            }
        }
        @if r.targets.is_empty() { p { strong { (say!(v, "No target has a checkpoint yet.")) } } }
    }
}

pub fn page(v: &PageRequest, r: &RecoveryView) -> Page {
    let title = say!(v, "If all nodes are lost");
    let about = html! {
        (say!(v, "For the zone ")) strong { (name(&r.zone)) }
        (say!(v, ", as of {day}. This page contains no secrets. Keep it with the recovery kit.",
            day = zoneward_ops::text::units::local_time(v.now_ms).split(' ').next().unwrap_or_default()))
        span.unprinted { (say!(v, " Print it from your browser’s menu.")) }
    };
    let body = html! {
        (back(v, "recovery", say!(v, "Recovery")))
        (heading(&title, about))
        div.card { ol.steps {
            li { p { (say!(v, "Install Zoneward on a Linux computer. Do not create a new zone there. If you \
                 installed the package, start each command with ")) (name("sudo")) (say!(v, ".")) } }
            li {
                p { (say!(v, "Run one of these commands for a surviving target. A disk may have a different path on \
                     the new computer. You will be asked for the kit’s 24 recovery words.")) }
                (starts(v, r))
                @if let Some(code) = &r.head_code {
                    p.hush { (say!(v, "To reject any state older than this page, add ")) code translate="no" { span.nowrap { "--head" } " " (code) } }
                }
            }
            li { p { (say!(v, "Check that the newest checkpoint is the one that you expect.")) } (command(v, "zoneward checkpoints")) }
            li {
                p { (say!(v, "Restore the files. The most important ones are restored first. If the command is \
                     interrupted, run it again.")) }
                (command(v, "zoneward recover --in-place"))
            }
            li { p { (say!(v, "Resume backups. If you find one of the old nodes later, do not start Zoneward on it.")) } (command(v, "zoneward backup")) }
        } }
    };
    Page::new(MenuEntry::Recovery, title, body)
}
