//! The zone's own store, and what friends store for each other. Commands change both.

use maud::{Html, html};
use zoneward_backup::health::proof::ProofVerdict;
use zoneward_http::api::queries::setup::Setup;
use zoneward_ops::bucket_store::{StoreDiskState, StoreLevel, StoreView};
use zoneward_ops::i18n::{self, RatingKind};
use zoneward_ops::targets::balance::Balance;
use zoneward_ops::text::units::bytes;

use super::states::explained;
use crate::PageRequest;
use crate::widgets::parts::{StatusColor, name, state};

pub(super) fn section(v: &PageRequest, setup: &Setup) -> Html {
    html! {
        @if let Some(store) = &setup.store {
            section #store data-live {
                h2 { (say!(v, "The zone's own store")) }
                div.stack {
                    div.card { dl.facts { (facts(v, store)) } }
                    @for level in [&store.reliability, &store.availability].into_iter().filter(|level| level.number > 2) {
                        (explained(v, &level.trouble))
                    }
                    @if !store.disks.is_empty() { (disks(v, store)) }
                    @if !store.buckets.is_empty() { (buckets(v, store)) }
                }
            }
        }
    }
}

fn facts(v: &PageRequest, store: &StoreView) -> Html {
    let rung = |ladder, level: &StoreLevel| v.shown(i18n::rung(ladder, level.number).name);
    html! {
        dt { (say!(v, "Verified copies")) }
        dd {
            (say!(v, "{n} of {all}", n = store.copies_checked, all = store.copies_wanted))
            @if let Some(at) = &store.checked { " · " (v.moment(at)) }
        }
        dt { (say!(v, "Safety rating")) } dd { (rung(RatingKind::Reliability, &store.reliability)) }
        dt { (say!(v, "Availability rating")) } dd { (rung(RatingKind::Availability, &store.availability)) }
        dt { (say!(v, "Space")) }
        dd { (say!(v, "{n} of {all} used", n = bytes(store.used_bytes), all = bytes(store.usable_bytes))) }
    }
}

fn disks(v: &PageRequest, store: &StoreView) -> Html {
    let standing = |disk: StoreDiskState| match disk {
        StoreDiskState::Checked => state(StatusColor::Good, say!(v, "Verified")),
        StoreDiskState::Unchecked => state(StatusColor::Plain, say!(v, "Verifying")),
        StoreDiskState::Leaving => state(StatusColor::Plain, say!(v, "Being emptied")),
        StoreDiskState::Missing => state(StatusColor::Bad, say!(v, "Missing")),
        StoreDiskState::Off => state(StatusColor::Warn, say!(v, "Not running")),
    };
    html! {
        table.entries aria-label=(say!(v, "Disks")) { tbody { @for disk in &store.disks { tr {
            th scope="row" { (name(&disk.path)) span.hush { (name(&disk.device)) " · " (bytes(disk.size_bytes)) } }
            td { (standing(disk.state)) }
        } } } }
    }
}

fn buckets(v: &PageRequest, store: &StoreView) -> Html {
    html! {
        table.entries aria-label=(say!(v, "Buckets")) { tbody { @for bucket in &store.buckets { tr {
            th scope="row" {
                (name(&bucket.name))
                @if let Some((objects, len)) = bucket.objects.zip(bucket.bytes) {
                    span.hush { (v.many(objects, "object", "objects")) " · " (bytes(len)) }
                }
            }
            td { @match &bucket.backed_up {
                Some(at) => (state(StatusColor::Good, html! { (say!(v, "Backed up: ")) (v.moment(at)) })),
                None => (state(StatusColor::Warn, say!(v, "No backup yet"))),
            } }
        } } } }
    }
}

pub(super) fn friends(v: &PageRequest, setup: &Setup) -> Html {
    html! {
        @if !setup.balances.is_empty() {
            section #friends data-live {
                h2 { (say!(v, "Storage shared with friends")) }
                div.stack { @for balance in &setup.balances { div.card { dl.facts { (friend(v, balance)) } } } }
            }
        }
    }
}

fn friend(v: &PageRequest, balance: &Balance) -> Html {
    let share = |used: u64, quota: Option<u64>| match quota {
        Some(quota) => say!(v, "{used} of {quota}", used = bytes(used), quota = bytes(quota)),
        None => bytes(used),
    };
    html! {
        dt { (say!(v, "Target")) } dd { (name(&balance.name)) }
        dt { (say!(v, "Your usage on their server")) } dd { (share(balance.taken_bytes, balance.taken_quota)) }
        dt { (say!(v, "Their usage on your server")) }
        dd { @match balance.given_bytes {
            Some(given) => (share(given, balance.given_quota)),
            None => (say!(v, "Known only to the node that runs your server")),
        } }
        dt { (say!(v, "Space to offer in a year")) } dd { (bytes(balance.give_bytes)) }
        dt { (say!(v, "Last storage verification")) }
        dd { @match balance.proof {
            ProofVerdict::Right => (state(StatusColor::Good, say!(v, "Passed"))),
            ProofVerdict::Wrong => (state(StatusColor::Bad, say!(v, "Failed"))),
            ProofVerdict::Silent => (state(StatusColor::Warn, say!(v, "No response"))),
            _ => (state(StatusColor::Plain, say!(v, "Not verified yet"))),
        } }
    }
}
