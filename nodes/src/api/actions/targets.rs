//! Reads a new target, and changes, evacuates and removes those of the zone.
//!
//! Nothing here takes the name of a file or a program: credentials are values. The address of a known target cannot be
//! changed, because its stored credentials would be sent there.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;
use zeroize::Zeroizing;
use zoneward_actors::zone::errors::ZoneError;
use zoneward_actors::zone::init::{TargetAccess, credentials_of, set_credentials};
use zoneward_consensus::command::Command;
use zoneward_consensus::edit_check;
use zoneward_consensus::limits::NAME_LEN_MAX;
use zoneward_consensus::model::{State, Target};
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::place::{is_free, parse_code, parse_url};
use zoneward_ops::targets::{free_name, name_fits};
use zoneward_ops::terms::{self, Said};
use zoneward_sectors::ids::TargetId;
use zoneward_targets::code::{TargetCode, is_code};
use zoneward_targets::{Credentials, Url};

use super::Basis;
use crate::api::changes::{self, aside, ask_zone};
use crate::api::queries::setup::known_target;
use crate::api::{Api, Problem};

/// A place that is to become a target. It has no `Debug`: a code may hold secrets.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// A URL, an absolute path on the answering device, or a code `zwt1-…`.
    pub address: String,
    /// Names and values, as in a file of credentials. They are never shown again.
    #[serde(default, deserialize_with = "secrets")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub credentials: Option<Credentials>,
    /// `target-N` if nothing is said.
    #[serde(default)]
    pub name: Option<String>,
    /// Its failure domain.
    #[serde(default)]
    pub domain: Option<String>,
}

/// Changes to a target. Fields that are not named stay. An empty text takes a value away.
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
    /// `site/NAME` is in the house; any other is elsewhere.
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
    /// They are taken only if they open the target. This needs a token made with `--setup`.
    #[serde(default, deserialize_with = "secrets")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub credentials: Option<Credentials>,
}

/// Reads credentials. Serde's own messages would quote a value of the wrong type.
fn secrets<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Credentials>, D::Error> {
    let json = Option::<serde_json::Value>::deserialize(d)?.map(|value| Zeroizing::new(value.to_string()));
    json.map(|json| Credentials::from_json(json.as_bytes()).map_err(serde::de::Error::custom)).transpose()
}

/// A new target whose address and name are in order. Nobody has called it yet.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub access: TargetAccess,
    /// It came as a code, so other zones may use it too.
    pub shared: bool,
    pub name: String,
    pub domain: Option<String>,
}

impl Candidate {
    pub async fn of(api: &Data<Api>, new: NewTarget) -> Result<Self, Problem> {
        let (own, state) = (api.clone(), api.now());
        let name = free_name(&state);
        let (access, shared) = aside(move || place(&own, &state, Zeroizing::new(new.address).trim())).await??;
        let mut made = Self { access, shared, name, domain: None };
        made.take(api, new.credentials, new.name, new.domain)?;
        Ok(made)
    }

    /// Takes these values over those that it has. Credentials are kept even if the name is refused.
    pub fn take(
        &mut self,
        api: &Api,
        credentials: Option<Credentials>,
        name: Option<String>,
        domain: Option<String>,
    ) -> Result<(), Problem> {
        if let (Some(new), Some(known)) = (credentials, &mut self.access.credentials) {
            let all = new.or(known);
            // Only this reader knows their limit.
            *known =
                Credentials::from_json(&all.to_json()).map_err(|e| Problem::value("/credentials", e.to_string()))?;
        }
        let name = name.unwrap_or_else(|| self.name.clone());
        check_name(&api.now(), &name, None)?;
        domain.as_deref().map_or(Ok(()), check_domain)?;
        (self.name, self.domain) = (name, domain.filter(|d| !d.is_empty()));
        Ok(())
    }
}

/// The place that a text names, and whether it came as a code. This may wait for a disk.
fn place(api: &Api, state: &State, text: &str) -> Result<(TargetAccess, bool), Problem> {
    let bad = |failure| refused(api, "/address", failure);
    let (url, credentials) = match text {
        _ if is_code(text) => parse_code(text).map(|code| (code.url, code.credentials)).map_err(bad)?,
        _ if text.starts_with('/') || text.contains("://") => (parse_url(text).map_err(bad)?, Credentials::default()),
        // It is not quoted: it may be a secret in the wrong field.
        _ => return Err(Problem::value("/address", "an absolute path, a URL or a code zwt1-… is expected")),
    };
    super::checks::answers(api, &url).map_err(|e| bad(e.into()))?;
    // The field shows one sentence, and it must name what is in the way.
    is_free(&api.home, state, &url, None).map_err(|failure| bad(Failure { why: None, ..failure }))?;
    if let Some(t) = state.targets.values().find(|t| t.url == url.to_string()) {
        let detail = format!("the zone has it already, as {}", t.name);
        return Err(Problem::conflict("the zone has this target").at("/address", detail));
    }
    let credentials = (!matches!(url, Url::File(_))).then_some(credentials);
    Ok((TargetAccess { url, credentials }, is_code(text)))
}

/// A failure of the command line's own checks, as the fault of one field. Its advice is about options, and is left out.
pub(super) fn refused(api: &Api, pointer: &str, failure: Failure) -> Problem {
    let (what, why) = (api.outside(&failure.what), failure.why.as_ref().map(|why| api.outside(why)));
    let detail = why.clone().unwrap_or_else(|| what.clone());
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, Failure { what, why, help: None, ..failure }).at(pointer, detail)
}

/// The fault of a form that puts a target elsewhere although it was found in this house, and does not confirm that.
pub fn found_here() -> Problem {
    Problem::value("/place", "the target was found in this house")
}

fn check_name(state: &State, name: &str, of: Option<TargetId>) -> Result<(), Problem> {
    name_fits(name).map_err(|failure| Problem::value("/name", failure.help.unwrap_or(failure.what)))?;
    match state.targets.values().any(|t| t.name == name && Some(t.id) != of) {
        true => Err(Problem::conflict("the name is taken").at("/name", "another target has this name")),
        false => Ok(()),
    }
}

fn check_domain(domain: &str) -> Result<(), Problem> {
    match domain.len() > NAME_LEN_MAX || domain.chars().any(char::is_control) {
        true => Err(Problem::value("/domain", format!("at most {NAME_LEN_MAX} bytes without control characters"))),
        false => Ok(()),
    }
}

/// Changes a target. All values are checked before the first of its commands is sent.
pub async fn change(
    api: &Data<Api>,
    id: &str,
    basis: Basis<'_>,
    mut patch: TargetPatch,
) -> Result<Arc<State>, Problem> {
    let mut state = api.now();
    let old = known_target(&state, id)?.clone();
    let mut seen = basis.check(edit_check::of_target(&old))?;
    let credentials = patch.credentials.take();
    let commands = commands(&state, &old, patch)?;
    if commands.is_empty() && credentials.is_none() {
        return Err(Problem::value("", "there is nothing to change"));
    }
    if let Some(credentials) = credentials {
        open_with(api, &old, credentials).await?;
        state = api.now();
        seen = edit_check::of_target(known_target(&state, id)?);
    }
    for command in commands {
        state = changes::change(api, seen, command).await?;
        seen = edit_check::of_target(known_target(&state, id)?);
    }
    Ok(state)
}

fn commands(state: &State, old: &Target, patch: TargetPatch) -> Result<Vec<Command>, Problem> {
    fn said<T>(
        text: Option<String>,
        pointer: &str,
        parse: fn(&str) -> Result<Said<T>, String>,
    ) -> Result<Option<Said<T>>, Problem> {
        text.map(|text| parse(&text).map_err(|why| Problem::value(pointer, why))).transpose()
    }
    let TargetPatch { paused, evacuating: leaving, name, domain, price, paid_until, quota, .. } = patch;
    let (target, mut all) = (old.id, Vec::new());
    name.as_deref().filter(|name| *name != old.name).map_or(Ok(()), |name| check_name(state, name, Some(target)))?;
    domain.as_deref().map_or(Ok(()), check_domain)?;
    if leaving == Some(true) && state.usable_targets().all(|t| t.id == target) {
        return Err(Problem::conflict("no other target can take its copies: add one, or let a paused one go on"));
    }
    if name.is_some() || domain.is_some() || leaving.is_some() {
        all.push(Command::EditTarget { target, name, url: None, domain, leaving });
    }
    if quota.as_deref().is_some_and(terms::lacks_unit) {
        return Err(Problem::value("/quota", "a size needs its unit, as in 500GiB"));
    }
    let price = said(price, "/price", terms::parse_price)?;
    let (day, quota) = (said(paid_until, "/paid_until", terms::parse_day)?, said(quota, "/quota", terms::parse_quota)?);
    if price.is_some() || day.is_some() || quota.is_some() {
        all.push(Command::SetTerms { target, terms: terms::changed(old.terms.clone(), price, day, quota) });
    }
    all.extend(paused.map(|paused| Command::SetTarget { target, paused: Some(paused), owner_key_hash: None }));
    Ok(all)
}

/// Gives a target credentials that open it. Of the old ones only those stay that its server is known by: an old secret must
/// not go to a server that the new ones vouch for.
async fn open_with(api: &Data<Api>, target: &Target, new: Credentials) -> Result<(), Problem> {
    let (id, url) = (target.id, parse_url(&target.url).map_err(|failure| refused(api, "/credentials", failure))?);
    if matches!(url, Url::File(_)) {
        return Err(Problem::value("/credentials", "a folder needs none"));
    }
    let set = ask_zone(api, move |node| {
        node.with_majority(move |node| {
            let mut zone = node.zone(None)?;
            let known = TargetCode::plain(&url, credentials_of(&zone, id)?.as_ref()).credentials;
            match set_credentials(&mut zone, id, &new.or(&known)) {
                Err(e @ ZoneError::Target(_)) => Ok(Err(Failure::from(e))),
                other => other.map(Ok),
            }
        })
    });
    set.await?.map_err(|failure| refused(api, "/credentials", failure))
}

/// Removes a target whose copies are all made elsewhere, and begins to evacuate any other. Its files stay where they are.
pub async fn remove(api: &Data<Api>, id: &str, basis: Basis<'_>) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_target(&state, id)?;
    if state.left_on(old.id) + zoneward_actors::zone::archived::only_on(&state, old.id) > 0 {
        return change(api, id, basis, TargetPatch { evacuating: Some(true), ..TargetPatch::default() }).await;
    }
    let seen = basis.check(edit_check::of_target(old))?;
    changes::change(api, seen, Command::RemoveTarget { target: old.id, lose: false }).await
}
