//! `recovery`: the repairs under way, the steps after a loss, and going back to a moment. It never has the kit's words.

#[cfg(test)]
mod examples;
pub mod running;
pub mod server;
pub mod sheet;

use actix_web::get;
use actix_web::web::Data;
use maud::{Markup, html};
use zoneward_http::api::Api;
use zoneward_http::api::queries::recovery::{self as queries, RecoveryView};
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_ops::health::issues::HealthIssueKind;

#[cfg(test)]
pub use self::examples::examples;
use super::{MenuEntry, Page, PageResult, Visit, to_do};
use crate::widgets::parts::{Icon, StatusColor, by_assistant, callout, command, hero, name, state};
use crate::widgets::work;

const PRINT_AGAIN: &str = "zoneward key show-recovery --same-words";

#[get("/recovery")]
pub async fn show(api: Data<Api>, v: Visit) -> PageResult {
    v.show(&api, page(&v, &queries::recovery(&api).await?)).await
}

fn page(v: &Visit, r: &RecoveryView) -> Page {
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
fn summary(v: &Visit, r: &RecoveryView) -> (StatusColor, String, String) {
    let is_lost =
        causes(r).any(|cause| !matches!(cause, RatingCause::CopiesDamaged { .. } | RatingCause::CopiesMissing { .. }));
    let (tone, first) = match (is_damaged(r), r.kit) {
        _ if is_lost => (StatusColor::Bad, say!(v, "Some stored data has no whole copy left")),
        (true, _) if r.repairs.is_empty() => (StatusColor::Warn, say!(v, "Some copies are damaged")),
        (true, _) => (StatusColor::Warn, say!(v, "Damaged copies are being replaced")),
        _ if r.targets.is_empty() => (StatusColor::Plain, say!(v, "There is nothing to recover yet")),
        (_, Some("on_device")) => (StatusColor::Warn, say!(v, "The recovery kit is still on this device")),
        (_, Some(_)) => (StatusColor::Warn, say!(v, "Check your recovery kit")),
        (_, None) => (StatusColor::Good, say!(v, "Nothing needs repair")),
    };
    let second = match is_damaged(r) {
        true => say!(v, "Zoneward repairs what it can by itself."),
        false => say!(v, "If all devices are lost, you need the printed recovery kit and a target that is left."),
    };
    (tone, first, second)
}

fn repairs(v: &Visit, r: &RecoveryView) -> Markup {
    html! {
        h2 { (say!(v, "Repairs")) }
        @for trouble in &r.damage { @match &trouble.trouble.kind {
            HealthIssueKind::Level(RatingCause::CopiesDamaged { copies, targets }) => (callout(StatusColor::Warn, html! {
                p { (say!(v, "Damaged or gone: {n} on ", n = v.many(*copies, "copy", "copies"))) strong { (name(targets.join(", "))) } }
                p.hush { (say!(v, "They are rebuilt from a good copy as soon as a target is available.")) }
            })),
            _ => (to_do::full(v, trouble)),
        } }
        @for step in &r.repairs { (work::step(v, step)) }
        @if !is_damaged(r) { div.card {
            p { (state(StatusColor::Good, say!(v, "No copy is known to be damaged."))) }
            @match &r.all_read {
                Some(at) => p { (state(StatusColor::Good, say!(v, "Every stored byte has been read back and found whole since {day}.", day = v.day(at)))) },
                None if r.targets.is_empty() => {},
                None => {
                    p { (state(StatusColor::Plain, say!(v, "Not every stored byte has been read back yet."))) }
                },
            }
            @if !r.targets.is_empty() { p { a href=(v.to("checks")) { (say!(v, "Check the backups")) } } }
        } }
    }
}

fn kit(v: &Visit, r: &RecoveryView) -> Markup {
    let on_device = html! { (say!(v, "On ")) (name(&r.device)) };
    let what = say!(
        v,
        "Its 24 words open your backups when all devices are gone. Nobody can replace them. This page never shows them."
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
                        p { (on_device) (say!(v, ", this command names the kit’s file:")) }
                        (command(v, "zoneward status"))
                    }
                    li { (say!(v, "Open the file in a browser, and print all its sheets.")) }
                    li { (say!(v, "Delete the file. This page notices that by itself.")) }
                }
            })),
            Some(flaw) => (callout(StatusColor::Warn, html! {
                p { strong { @if flaw == "outdated" {
                    (say!(v, "Your targets have changed since it was printed"))
                } @else {
                    (say!(v, "Make sure that your printed kit works"))
                } } }
                p { (what) }
                (assistant)
                p { (say!(v, "Or type this there. Both ask for the words, and write the kit again with today’s targets:")) }
                (command(v, PRINT_AGAIN))
            })),
            None => div.card {
                p { (what) }
                p.hush { (say!(v, "To test the paper, or to print it again:")) }
                (assistant)
                (command(v, PRINT_AGAIN))
            },
        }
    }
}

fn loss(v: &Visit, r: &RecoveryView) -> Markup {
    html! {
        h2 { (say!(v, "After a loss")) }
        div.card { dl.facts {
            dt { (say!(v, "A file is gone")) }
            dd { a href=(v.to("files")) { (say!(v, "Find it under Files")) } }
            dt { (say!(v, "Ransomware has encrypted files")) }
            dd {
                p { (say!(v, "Undo it: each encrypted file gets its newest good version, and later work stays. This lists the files, and changes nothing:")) }
                (command(v, "zoneward undo"))
            }
            dt { (say!(v, "A table or a database is damaged")) }
            dd { a href=(v.to("files")) { (say!(v, "Open its server under Files")) } }
            dt { (say!(v, "A disk with your files is gone")) }
            dd { a href=(v.to("files")) { (say!(v, "Restore its folders to another disk")) } }
            dt { (say!(v, "A device is gone")) }
            dd { a href=(v.to("devices/new")) { (say!(v, "Add a new one to replace it")) } }
            dt { (say!(v, "A backup disk is gone")) }
            dd { a href=(v.to("targets/new")) { (say!(v, "Add a new target")) } }
        } }
        @if !r.targets.is_empty() {
            div.card {
                h3 { (say!(v, "All devices are gone")) }
                p { (say!(v, "Install Zoneward on any Linux computer, and begin with a target that is left. You are asked for the 24 words.")) }
                (sheet::starts(v, r))
                p { a href=(v.to("recovery/sheet")) { (say!(v, "Print the steps")) } }
            }
        }
    }
}

fn rollback(v: &Visit, r: &RecoveryView) -> Markup {
    html! {
        @if let Some(seq) = r.last_checkpoint {
            h2 { (say!(v, "Going back to a moment")) }
            @for trouble in &r.rollbacks { (to_do::full(v, trouble)) }
            @if r.rollbacks.is_empty() {
                div.card {
                    p { (say!(v, "After a bad mistake, a device can put all its files back as they were at an earlier backup. The present files are kept, so it can be undone.")) }
                    ol.steps {
                        li { p { (say!(v, "Find the number of the last good backup.")) } (command(v, "zoneward checkpoints")) }
                        li {
                            p { (say!(v, "Put that number in place of {seq} to see what would go back. This changes nothing, and names the next command.")) }
                            (command(v, t!("zoneward rollback {seq}")))
                        }
                    }
                }
            }
        }
    }
}
