//! Which backups are kept: the zone's retention policy, actions on a single backup or version, and the answer to an alarm that
//! holds some.

use actix_web::web::Data;
use zoneward_backup::retention::UNDELETED;
use zoneward_model::commands::edit_conflicts::of_retention;
use zoneward_model::retention::retention_policy::SourceRetention;
use zoneward_model::retention::versions::VersionRef;
use zoneward_ops::Caller;
use zoneward_ops::retention::{self, ForgetRequest, ForgetSelection, SetRetention, SetSourceRetention, TagChange};

use super::ChangeBasis;
use crate::api::changes::operate;
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::retention::{RulesChoice, source_digest};
use crate::api::routes::records::{find_checkpoint, id};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

pub async fn set_rules(
    api: &Data<Api>,
    basis: ChangeBasis<'_>,
    RulesChoice { rules, auto_prune, .. }: RulesChoice,
) -> Result<(), Problem> {
    let seen = Some(basis.check(of_retention(&api.now().policy))?);
    let request = move || SetRetention { rules: Some(rules), auto_prune: Some(auto_prune), seen, ..Default::default() };
    operate(api, Caller::Browser, |cx| retention::set(cx, request())).await.map(drop)
}

/// The owner's key never goes over HTTP, so a policy that keeps less waits.
pub async fn set_of_source(
    api: &Data<Api>,
    by: Caller,
    source: &str,
    basis: ChangeBasis<'_>,
    retention: SourceRetention,
) -> Result<(), Problem> {
    let state = api.now();
    let source = shared_source(&state, &SourceShare::All, source)?.id;
    basis.check(source_digest(&state, source))?;
    let request = move || SetSourceRetention { source, retention, owner: None, available: None };
    operate(api, by, |cx| retention::set_of_source(cx, request())).await.map(drop)
}

fn named_version(api: &Api, source: &str, checkpoint: &str) -> Result<VersionRef, Problem> {
    let state = api.now();
    let source = shared_source(&state, &SourceShare::All, source)?.id;
    Ok(VersionRef { source, checkpoint: find_checkpoint(&state, checkpoint)?.id })
}

pub async fn forget_version(
    api: &Data<Api>,
    by: Caller,
    source: &str,
    checkpoint: &str,
) -> Result<VersionRef, Problem> {
    let version = named_version(api, source, checkpoint)?;
    operate(api, by, move |cx| {
        let plan = retention::plan(cx, ForgetSelection::Named(vec![version.checkpoint]), Some(version.source), false)?;
        retention::forget(cx, ForgetRequest { versions: plan.value.selection.versions, ..Default::default() })
    })
    .await?;
    Ok(version)
}

pub async fn undelete_version(
    api: &Data<Api>,
    by: Caller,
    source: &str,
    checkpoint: &str,
) -> Result<VersionRef, Problem> {
    let version = named_version(api, source, checkpoint)?;
    operate(api, by, move |cx| retention::undelete(cx, &[version.checkpoint], Some(version.source), None)).await?;
    Ok(version)
}

pub enum KeepingChange {
    /// No policy deletes it. It gets the one tag that all policies keep.
    Pin,
    Unpin,
    Tag(String),
    Untag(String),
    Forget,
    Undelete,
}

pub async fn decide(api: &Data<Api>, backup: &str, planned_action: KeepingChange) -> Result<(), Problem> {
    let known = Some(id(backup)?).filter(|id| api.now().checkpoints.contains_key(id));
    let ids = [known.ok_or_else(|| Problem::not_found(&t!("this checkpoint is no longer kept")))?];
    operate(api, Caller::Browser, move |cx| {
        let edit = |add: Option<String>, remove: Option<String>| {
            let tags = TagChange::Edit { add: add.into_iter().collect(), remove: remove.into_iter().collect() };
            retention::tag(cx, &ids, &tags, None).map(drop)
        };
        match planned_action {
            KeepingChange::Pin => edit(Some(UNDELETED.into()), None),
            KeepingChange::Unpin => edit(None, Some(UNDELETED.into())),
            KeepingChange::Tag(tag) => edit(Some(tag), None),
            KeepingChange::Untag(tag) => edit(None, Some(tag)),
            KeepingChange::Forget => {
                retention::forget(cx, ForgetRequest { checkpoints: ids.into(), ..Default::default() }).map(drop)
            }
            KeepingChange::Undelete => retention::undelete(cx, &ids, None, None).map(drop),
        }
    })
    .await
}

/// Ends the problem of a source's alarms up to a backup. The owner's key never goes over HTTP, so nobody signs.
pub async fn that_was_me(api: &Data<Api>, by: Caller, source: &str, until_seq: u64) -> Result<(), Problem> {
    let state = api.now();
    let source = shared_source(&state, &SourceShare::All, source)?.id;
    if until_seq == 0 || state.newest().is_none_or(|newest| newest.seq < until_seq) {
        return Err(Problem::value("/checkpoint", "no checkpoint has this number"));
    }
    if state.alarms().iter().any(|alarm| alarm.source == source && alarm.is_open() && alarm.seq <= until_seq) {
        operate(api, by, move |cx| zoneward_ops::retention::that_was_me(cx, source, until_seq, None).map(drop)).await?;
    }
    Ok(())
}
