//! `recovery`: running repairs, the steps after a loss, and going back to a point in time. It never has the kit's
//! words.

#[cfg(test)]
mod examples;
pub mod running;
pub mod server;
pub mod sheet;

use actix_web::get;
use actix_web::web::Data;
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::queries::recovery::{self as queries, RecoveryView};
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_ops::health::issues::HealthIssueKind;

#[cfg(test)]
pub use self::examples::examples;
use super::{MenuEntry, Page, PageRequest, PageResult, to_do};
use crate::widgets::parts::{Icon, StatusColor, by_assistant, callout, command, hero, name, state};
use crate::widgets::work;

const PRINT_AGAIN: &str = "zoneward key show-recovery --same-words";

#[get("/recovery")]
pub async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, page(&v, &queries::recovery(&api).await?)).await
}

fn page(v: &PageRequest, r: &RecoveryView) -> Page {
    let (tone, first, second) = summary(v, r);
    // The button fits the first line.
    let action = html! {
        @if !r.targets.is_empty() && !is_damaged(r) {
            @if r.kit.is_some() { a.button.quiet href="#kit" { (say!(v, "Show me how")) } }
            @else { a.button.quiet href=(v.to("recovery/sheet")) { (say!(v, "Print the steps")) } }
        }
    };
    let body = html! {
        (hero(tone, if tone == StatusColor::Good { Icon::ShieldTick } else { tone.icon() }, first, second, action))
        section #repairs data-live { @if !r.targets.is_empty() || is_damaged(r) { (repairs(v, r)) } }
        section #kit data-live { (kit(v, r)) }
        section #loss data-live { (loss(v, r)) }
        section #rollback data-live { (rollback(v, r)) }
    };
    Page::new(MenuEntry::Recovery, say!(v, "Recovery"), body).busy(!r.repairs.is_empty() || !r.rollbacks.is_empty())
}

fn causes(r: &RecoveryView) -> impl Iterator<Item = &RatingCause> {
    r.damage.iter().filter_map(|t| if let HealthIssueKind::Level(cause) = &t.trouble.kind { Some(cause) } else { None })
}

/// A copy that is still to be made is no damage.
fn is_damaged(r: &RecoveryView) -> bool {
    causes(r).any(|cause| !matches!(cause, RatingCause::CopiesMissing { .. }))
}

/// The worst thing first.
fn summary(v: &PageRequest, r: &RecoveryView) -> (StatusColor, String, String) {
    let is_lost =
        causes(r).any(|cause| !matches!(cause, RatingCause::CopiesDamaged { .. } | RatingCause::CopiesMissing { .. }));
    let (tone, first) = match (is_damaged(r), r.kit) {
        _ if is_lost => (StatusColor::Bad, say!(v, "Some stored data has no intact copy left")),
        (true, _) if r.repairs.is_empty() => (StatusColor::Warn, say!(v, "Some copies are damaged")),
        (true, _) => (StatusColor::Warn, say!(v, "Damaged copies are being replaced")),
        _ if r.targets.is_empty() => (StatusColor::Plain, say!(v, "There is nothing to recover yet")),
        (_, Some("on_device")) => (StatusColor::Warn, say!(v, "The recovery kit is still on this node")),
        (_, Some(_)) => (StatusColor::Warn, say!(v, "Check your recovery kit")),
        (_, None) => (StatusColor::Good, say!(v, "Nothing needs repair")),
    };
    let second = match is_damaged(r) {
        true => say!(v, "Zoneward automatically repairs what it can."),
        false => say!(v, "If all nodes are lost, you need the printed recovery kit and one surviving target."),
    };
    (tone, first, second)
}

fn repairs(v: &PageRequest, r: &RecoveryView) -> Html {
    html! {
        h2 { (say!(v, "Repairs")) }
        @for trouble in &r.damage { @match &trouble.trouble.kind {
            HealthIssueKind::Level(RatingCause::CopiesDamaged { copies, targets }) => (callout(StatusColor::Warn, html! {
                p { (say!(v, "Damaged or missing: {n} on ", n = v.many(*copies, "copy", "copies"))) strong { (name(targets.join(", "))) } }
                p.hush { (say!(v, "They are rebuilt from a good copy as soon as a target is available.")) }
            })),
            _ => (to_do::full(v, trouble)),
        } }
        @for step in &r.repairs { (work::step(v, step)) }
        @if !is_damaged(r) { div.card {
            p { (state(StatusColor::Good, say!(v, "No damaged copies have been found."))) }
            @match &r.all_read {
                Some(at) => p { (state(StatusColor::Good, say!(v, "All stored data has been verified as intact since {day}.", day = v.day(at)))) },
                None if r.targets.is_empty() => {},
                None => {
                    p { (state(StatusColor::Plain, say!(v, "Some stored data has not been verified yet."))) }
                },
            }
            @if !r.targets.is_empty() { p { a href=(v.to("checks")) { (say!(v, "Check the backups")) } } }
        } }
    }
}

fn kit(v: &PageRequest, r: &RecoveryView) -> Html {
    let on_device = html! { (say!(v, "On ")) (name(&r.device)) };
    let what = say!(
        v,
        "Its 24 recovery words unlock your backups if all nodes are lost. No one can recover lost words for you. \
         This page never shows them."
    );
    let assistant = by_assistant(v, &r.device, &say!(v, "The recovery kit"));
    html! {
        h2 { (say!(v, "The recovery kit")) }
        @match r.kit {
            Some("on_device") => (callout(StatusColor::Warn, html! {
                p { strong { (say!(v, "Print it, and keep it away from your computers")) } }
                p { (what) }
                (assistant)
                p { (say!(v, "Or in a terminal:")) }
                ol.steps {
                    li {
                        p { (on_device) (say!(v, ", this command shows the path of the kit file:")) }
                        (command(v, "zoneward status"))
                    }
                    li { (say!(v, "Open the file in a browser and print all its pages.")) }
                    li { (say!(v, "Delete the file. This page then updates automatically.")) }
                }
            })),
            Some(flaw) => (callout(StatusColor::Warn, html! {
                p { strong { @if flaw == "outdated" {
                    (say!(v, "Your targets have changed since the kit was printed"))
                } @else {
                    (say!(v, "Make sure that your printed kit works"))
                } } }
                p { (what) }
                (assistant)
                p { (say!(v, "Or run this command there. Both ways ask for the recovery words and create an updated \
                     kit with your current targets:")) }
                (command(v, PRINT_AGAIN))
            })),
            None => div.card {
                p { (what) }
                p.hush { (say!(v, "To verify your printed kit, or to print it again:")) }
                (assistant)
                (command(v, PRINT_AGAIN))
            },
        }
    }
}

fn loss(v: &PageRequest, r: &RecoveryView) -> Html {
    html! {
        h2 { (say!(v, "What to do after data loss")) }
        div.card { dl.facts {
            dt { (say!(v, "A file is missing")) }
            dd { a href=(v.to("files")) { (say!(v, "Find it under Files")) } }
            dt { (say!(v, "Ransomware has encrypted files")) }
            dd {
                p { (say!(v, "Undo the damage: each encrypted file is restored to its newest good version, and later \
                     work is kept. This command only lists the files and changes nothing:")) }
                (command(v, "zoneward undo"))
            }
            dt { (say!(v, "A table or a database is damaged")) }
            dd { a href=(v.to("files")) { (say!(v, "Open its server under Files")) } }
            dt { (say!(v, "A disk with your files failed or was lost")) }
            dd { a href=(v.to("files")) { (say!(v, "Restore its folders to another disk")) } }
            dt { (say!(v, "A node failed or was lost")) }
            dd { a href=(v.to("devices/new")) { (say!(v, "Add a new node to replace it")) } }
            dt { (say!(v, "A backup disk failed or was lost")) }
            dd { a href=(v.to("targets/new")) { (say!(v, "Add a new target")) } }
        } }
        @if !r.targets.is_empty() {
            div.card {
                h3 { (say!(v, "All nodes are lost")) }
                p { (say!(v, "Install Zoneward on any Linux computer and recover from a surviving target. You will \
                     be asked for the 24 recovery words.")) }
                (sheet::starts(v, r))
                p { a href=(v.to("recovery/sheet")) { (say!(v, "Print the steps")) } }
            }
        }
    }
}

fn rollback(v: &PageRequest, r: &RecoveryView) -> Html {
    html! {
        @if let Some(seq) = r.last_checkpoint {
            h2 { (say!(v, "Roll back to an earlier checkpoint")) }
            @for trouble in &r.rollbacks { (to_do::full(v, trouble)) }
            @if r.rollbacks.is_empty() {
                div.card {
                    p { (say!(v, "After a serious mistake, you can roll back all of a node's files to an earlier \
                         checkpoint. The current files are kept, so you can undo the rollback.")) }
                    ol.steps {
                        li { p { (say!(v, "Find the number of the last good checkpoint.")) } (command(v, "zoneward checkpoints")) }
                        li {
                            p { (say!(v, "Replace {seq} with that number to preview the rollback. This changes \
                                 nothing, and prints the command to run next.")) }
                            (command(v, t!("zoneward rollback {seq}")))
                        }
                    }
                }
            }
        }
    }
}
