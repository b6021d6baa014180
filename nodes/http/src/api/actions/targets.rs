//! The requests about targets that REST and the console share.
//!
//! Nothing here takes the name of a file or a program: credentials are values. The address of a known target cannot be
//! changed, because its stored credentials would be sent there.

use std::sync::Arc;

use actix_web::web::Data;
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::State;
use zoneward_ops::Caller;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::quotas::{self, TermInput};
use zoneward_ops::targets::{self, CopiesPolicy, NewCredentials, TargetAddress, TargetCandidate, TargetChange};
use zoneward_sectors::ids::{Digest, TargetId};
use zoneward_targets::Credentials;
use zoneward_targets::code::is_code;

use super::ChangeBasis;
use crate::api::changes::operate;
use crate::api::queries::setup::known_target;
use crate::api::{Api, Problem};

/// A location that is to become a target. It has no `Debug`: a code may hold secrets.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// A URL, an absolute path on the answering node, or a code `zwt1-…`.
    pub address: String,
    /// Names and values, as in a file of credentials. They are never shown again.
    #[serde(default, deserialize_with = "secrets")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub credentials: Option<Credentials>,
    /// `target-N` by default.
    #[serde(default)]
    pub name: Option<String>,
    /// Its failure domain.
    #[serde(default)]
    pub domain: Option<String>,
}

/// Changes to a target. Omitted fields stay. An empty string clears a value.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TargetPatch {
    /// It gets nothing new; what it has stays and is still read.
    #[serde(default)]
    pub paused: Option<bool>,
    /// Its copies are made again on other targets. Beginning that needs a token made with `--setup`.
    #[serde(default)]
    pub evacuating: Option<bool>,
    #[serde(default)]
    pub name: Option<String>,
    /// `site/NAME` is on site; any other is off-site.
    #[serde(default)]
    pub domain: Option<String>,
    /// As in `4.99EUR/month` or `5.49EUR/TiB/month`.
    #[serde(default)]
    pub price: Option<String>,
    /// A day, as in `2027-03-01`.
    #[serde(default)]
    pub paid_until: Option<String>,
    /// With its unit, as in `2TiB`.
    #[serde(default)]
    pub quota: Option<String>,
    /// The amount that audits may download in a month, as in `20GiB`.
    #[serde(default)]
    pub audit_budget: Option<String>,
    /// For a disk that is rotated with others: the time between two swaps, as in `7d`.
    #[serde(default)]
    pub swap_every: Option<String>,
    /// They are accepted only if they open the target. This needs a token made with `--setup`.
    #[serde(default, deserialize_with = "secrets")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub credentials: Option<Credentials>,
}

/// Reads credentials. Serde's own messages would quote a value of the wrong type.
fn secrets<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Credentials>, D::Error> {
    let json = Option::<serde_json::Value>::deserialize(d)?.map(|value| Zeroizing::new(value.to_string()));
    json.map(|json| Credentials::from_json(json.as_bytes()).map_err(serde::de::Error::custom)).transpose()
}

/// Checks a new target.
pub async fn candidate(api: &Data<Api>, new: NewTarget) -> Result<TargetCandidate, Problem> {
    let text = Zeroizing::new(new.address);
    let text = text.trim();
    // The daemon has no current folder. The text is not quoted: it may be a secret in the wrong field.
    if !is_code(text) && !text.starts_with('/') && !text.contains("://") {
        return Err(Problem::value("/address", "expected an absolute path, a URL or a target code (zwt1-…)"));
    }
    let address = TargetAddress::parse(text).map_err(|failure| Problem::of_failure(api, failure))?;
    let checked = operate(api, Caller::Token(None), move |cx| {
        let mut made = TargetCandidate::at(cx, address).map_err(without_reason_for_overlap)?;
        new.credentials.map_or(Ok(()), |credentials| made.address.add_credentials(credentials))?;
        made.label(&cx.state(), new.name, new.domain)?;
        Ok(made)
    });
    checked.await
}

/// A field shows one sentence, and for an overlap that must be the one which names the other folder.
fn without_reason_for_overlap(failure: Failure) -> Failure {
    let is_overlap = failure.is(table::HOME_OVERLAPS_TARGET) || failure.is(table::TARGETS_NESTED);
    if is_overlap { Failure { why: None, ..failure } } else { failure }
}

/// The error of a form that marks a target as off-site although it was found on site, and does not confirm that.
pub fn found_here() -> Problem {
    Problem::value("/place", "the target was detected on site, at the same location as the nodes")
}

/// A target's id and settings, if they are the ones that were seen.
fn seen(api: &Api, id: &str, basis: ChangeBasis<'_>) -> Result<(TargetId, Digest), Problem> {
    let state = api.now();
    let target = known_target(&state, id)?;
    Ok((target.id, basis.check(edit_conflicts::of_target(target))?))
}

pub async fn change(
    api: &Data<Api>,
    id: &str,
    basis: ChangeBasis<'_>,
    patch: TargetPatch,
) -> Result<Arc<State>, Problem> {
    fn parsed<T>(
        text: Option<String>,
        pointer: &str,
        parse: fn(&str) -> Result<TermInput<T>, Text>,
    ) -> Result<Option<TermInput<T>>, Problem> {
        text.map(|text| parse(&text).map_err(|why| Problem::value(pointer, why))).transpose()
    }
    let (id, seen) = seen(api, id, basis)?;
    let TargetPatch {
        paused,
        evacuating,
        name,
        domain,
        price,
        paid_until,
        quota,
        audit_budget,
        swap_every,
        credentials,
    } = patch;
    if quota.as_deref().is_some_and(quotas::lacks_unit) {
        return Err(Problem::value("/quota", "the size needs a unit, for example 500GiB"));
    }
    let change = TargetChange {
        seen: Some(seen),
        name,
        url: None,
        login: credentials.map(NewCredentials::Secrets),
        domain,
        paused,
        evacuating,
        may_await_target: false,
        price: parsed(price, "/price", quotas::parse_price)?,
        paid_until: parsed(paid_until, "/paid_until", quotas::parse_day)?,
        quota: parsed(quota, "/quota", quotas::parse_quota)?,
        audit_budget: parsed(audit_budget, "/audit_budget", targets::audits::parse_budget)?,
        in_return: None,
        parity: None,
        swap: parsed(swap_every, "/swap_every", quotas::parse_swap)?,
    };
    operate(api, Caller::Token(None), move |cx| targets::change(cx, id, change)).await?;
    Ok(api.now())
}

/// Removes a target whose copies are all made elsewhere, and begins to evacuate any other.
pub async fn remove(api: &Data<Api>, id: &str, basis: ChangeBasis<'_>) -> Result<Arc<State>, Problem> {
    let (id, seen) = seen(api, id, basis)?;
    operate(api, Caller::Token(None), move |cx| targets::remove(cx, id, CopiesPolicy::Evacuate, Some(seen))).await?;
    Ok(api.now())
}
