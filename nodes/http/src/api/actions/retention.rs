//! Which backups are kept: the zone's retention policy, actions on a single backup, and the answer to an alarm that
//! holds some.

use actix_web::web::Data;
use zoneward_backup::retention::UNDELETED;
use zoneward_model::commands::edit_conflicts::of_retention;
use zoneward_ops::Caller;
use zoneward_ops::retention::{self, ForgetRequest, SetRetention, TagChange};

use super::ChangeBasis;
use crate::api::changes::operate;
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::retention::RulesChoice;
use crate::api::routes::records::id;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

pub async fn set_rules(
    api: &Data<Api>,
    basis: ChangeBasis<'_>,
    RulesChoice { rules, auto_prune }: RulesChoice,
) -> Result<(), Problem> {
    let seen = Some(basis.check(of_retention(&api.now().policy))?);
    let request = move || SetRetention { rules: Some(rules), auto_prune: Some(auto_prune), seen, ..Default::default() };
    operate(api, Caller::Browser, |cx| retention::set(cx, request())).await.map(drop)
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
