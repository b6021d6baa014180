//! A target as clients see it: without its credentials.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::NodeReport;
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::health::quotas::{Price, outlook};
use zoneward_model::health::safety_rating::{KnownLocation, TargetAnswer};
use zoneward_model::records::{State, TargetRecord};
use zoneward_ops::health::issues::device_name;
use zoneward_ops::health::quotas;
pub use zoneward_ops::health::quotas::MoneyView;
use zoneward_ops::targets::restorable::RestorableView;
use zoneward_ops::text::units::utc_time;

use super::{is_up, word};
use crate::api::{Api, NodeReports};

/// A Backup Target.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Target)]
pub struct TargetView {
    pub id: String,
    pub name: String,
    /// Without name and password, if it has any.
    pub url: String,
    /// Failure domain: copies of one sector never share one.
    pub domain: Option<String>,
    /// It gets nothing new.
    pub paused: bool,
    /// It is to hold nothing any more: copies are made on others.
    pub evacuating: bool,
    #[schema(format = DateTime)]
    pub added: String,
    /// Number of the head that it shows.
    pub head: Option<u64>,
    /// Stored copies, and their bytes.
    pub copies: u64,
    pub used_bytes: u64,
    /// Its quota, as set by a person, else by its operator.
    pub quota_bytes: Option<u64>,
    /// Bytes that can still be written, within that quota; `null` if not reported.
    pub free_bytes: Option<u64>,
    /// By how much it grew a day, over the last 30 days; `null` while it is too early to say.
    pub growth_bytes_per_day: Option<u64>,
    /// Whole days until it is full at this rate; `null` if it does not grow, or that is not known.
    pub full_in_days: Option<u64>,
    /// As set by a person, else by its operator.
    pub price: Option<PriceView>,
    /// The cost of a month with its present content.
    pub cost_per_month: Option<MoneyView>,
    /// Until when it is paid for.
    #[schema(format = DateTime)]
    pub paid_until: Option<String>,
    /// `person`: somebody set it; `target`: the access token expires then.
    pub paid_until_from: Option<String>,
    /// Whole days until then; below zero once it is over.
    pub renew_in_days: Option<i64>,
    /// Nodes that can use it now.
    pub reached_by: Vec<String>,
    /// An online node can use it.
    pub up: bool,
    /// While it is not up: why each online node cannot use it.
    pub away: Vec<AwayView>,
    /// Where it counts as being: `device`, `site`, `unknown` or `elsewhere`.
    pub place: String,
    /// Where the nodes found it, whatever its `domain` says.
    pub found_place: String,
    /// When a copy there was last verified, in part or in full.
    #[schema(format = DateTime)]
    pub last_audit: Option<String>,
    pub audits: TargetAuditsView,
    /// While it is evacuated: sectors that still lack their copies elsewhere.
    pub left_to_copy: Option<u64>,
    /// For a disk that is rotated with others: the time between two swaps.
    pub swap_every_seconds: Option<u32>,
    /// The disk is swapped out as planned.
    pub swapped_out: bool,
    /// Without any other target, it restores each source as of this time or later, except for the lacking ones.
    #[schema(format = DateTime)]
    pub whole_as_of: Option<String>,
    /// The sources of which it has no complete backup.
    pub lacks_sources: Vec<String>,
    /// For each source, the backup that a recovery from this target alone gives.
    pub restores: Vec<RestorableView>,
    /// The version of its settings, for a form. REST has it in the ETag.
    #[serde(skip)]
    pub seen: String,
}

/// How often a target is really audited, and what that may download.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = TargetAudits)]
pub struct TargetAuditsView {
    /// For any 31 days; `null` for an on-site target.
    pub budget_bytes: Option<u64>,
    /// A person has set the budget.
    pub budget_is_set: bool,
    /// A period that a person has set wins over the default budget.
    pub budget_is_overruled: bool,
    /// Read by audits in the last 31 days; `null` without a budget.
    pub month_bytes: Option<u64>,
    pub sample_every_seconds: u64,
    /// `null` if full readings are switched off.
    pub read_every_seconds: Option<u64>,
    /// Every copy was written or read in full at this time or later.
    #[schema(format = DateTime)]
    pub oldest_read: Option<String>,
}

impl TargetAuditsView {
    fn of(state: &State, t: &TargetRecord, now_ms: u64) -> Self {
        let pace = zoneward_model::health::audits::pace(state, t, now_ms);
        Self {
            budget_bytes: pace.budget_bytes,
            budget_is_set: t.terms.audit_bytes.is_some(),
            budget_is_overruled: pace.is_overruled,
            month_bytes: pace.spent_bytes,
            sample_every_seconds: pace.sample_every_ms / 1000,
            read_every_seconds: pace.read_every_ms.map(|ms| ms / 1000),
            oldest_read: pace.oldest_read_ms.map(utc_time),
        }
    }
}

/// Why a node cannot use a target.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Away)]
pub struct AwayView {
    /// The node's name.
    pub device: String,
    #[schema(value_type = String)]
    pub why: Text,
}

/// A price.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Price)]
pub struct PriceView {
    /// A decimal number as text: nothing of it is lost.
    pub amount: String,
    /// ISO 4217.
    pub currency: String,
    /// `month`, or `TiB/month` for what is there.
    pub per: String,
}

impl TargetView {
    /// Whether it was found on a node, or at the same site.
    pub fn is_found_near(&self) -> bool {
        matches!(self.found_place.as_str(), "device" | "site")
    }

    pub fn of(api: &Api, state: &State, t: &TargetRecord, reports: &NodeReports) -> Self {
        let now = zoneward_zone::util::clock::now_ms();
        let o = outlook(state, t, quotas::heard(reports, t.id), now);
        let seen = zoneward_ops::health::observations::of_node(&api.node, state, reports, now);
        let up = seen.targets.get(&t.id) == Some(&TargetAnswer::Yes);
        let heard = reports.values().filter(|r| !up && is_up(reports, r.node));
        // This node's own report may be a second older than `up`.
        let own = api.node.away();
        let away = |r: &NodeReport| {
            let why = if r.node == seen.me { &own } else { &r.away }.get(&t.id)?;
            Some(AwayView { device: device_name(state, r.node), why: api.outside(why) })
        };
        let stored = state.copies.values().filter(|c| c.target == t.id && c.is_stored());
        let alone = zoneward_model::planning::rotation::alone(state, t);
        let price = |p: &Price| PriceView {
            amount: quotas::amount(p.micros),
            currency: p.currency.clone(),
            per: quotas::per(p).into(),
        };
        let cost =
            |p: &Price| MoneyView { amount: quotas::cost(o.cost_micros.unwrap_or(0)), currency: p.currency.clone() };
        Self {
            id: t.id.to_string(),
            name: t.name.clone(),
            url: plain_url(&t.url),
            domain: t.domain.clone(),
            paused: t.paused,
            evacuating: t.leaving,
            added: utc_time(t.added_ms),
            head: t.pointer.map(|p| p.n),
            copies: o.copies,
            used_bytes: o.used_bytes,
            quota_bytes: o.quota_bytes,
            free_bytes: o.free_bytes,
            growth_bytes_per_day: o.growth_bytes,
            full_in_days: o.full_in_days,
            price: o.price.as_ref().map(price),
            cost_per_month: o.price.as_ref().map(cost),
            paid_until: o.paid_until_ms.map(utc_time),
            paid_until_from: o.paid_until_ms.map(|_| quotas::from(&o).into()),
            renew_in_days: o.renew_in_days,
            reached_by: t.reached_by.iter().map(ToString::to_string).collect(),
            up,
            away: heard.filter_map(away).collect(),
            place: word(KnownLocation::of_target(state, &seen.places, t).distance),
            found_place: word(KnownLocation::found(state, &seen.places, t).distance),
            last_audit: stored.filter_map(|c| c.audited_ms.max(c.read_ms)).max().map(utc_time),
            audits: TargetAuditsView::of(state, t, now),
            left_to_copy: t.leaving.then(|| state.left_on(t.id) as u64),
            swap_every_seconds: t.swap_s,
            swapped_out: !up && state.is_excused(t, now),
            whole_as_of: alone.as_of.map(|c| utc_time(c.content_ms())),
            restores: RestorableView::all(state, &alone),
            lacks_sources: zoneward_ops::targets::restorable::lacking(state, &alone),
            seen: edit_conflicts::of_target(t).to_string(),
        }
    }
}

/// A URL without credentials.
fn plain_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| *scheme != "file") else {
        return url.to_owned();
    };
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = rest.find('/').map_or((rest, ""), |i| rest.split_at(i));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}{path}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_shown_without_credentials() {
        assert_eq!(plain_url("file:///mnt/a@b?#"), "file:///mnt/a@b?#");
        assert_eq!(plain_url("sftp://ann:secret@nas.lan:22/x"), "sftp://nas.lan:22/x");
        assert_eq!(plain_url("https://k:s@h?token=1"), "https://h");
        assert_eq!(plain_url("s3://h/b?key=1#x"), "s3://h/b");
    }
}
