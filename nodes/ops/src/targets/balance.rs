//! Friends who store for each other: the space that each side uses.

use std::path::Path;

use serde::Serialize;
use zoneward_backup::health::proof::{ProofVerdict, TargetProof};
use zoneward_base::message::Text;
use zoneward_model::health::quotas::{ReciprocalAccount, TargetOutlook};
use zoneward_model::records::{State, TargetRecord};
use zoneward_sectors::ids::NodeId;
use zoneward_targets::server::{TokenFile, used_by};
use zoneward_zone::util::log::chain;

use crate::OpContext;
use crate::errors::{Failure, table};
use crate::text::units::utc_time;

#[derive(Debug, Serialize)]
pub struct Balance {
    pub name: String,
    /// This zone's use of the friend's target.
    pub taken_bytes: u64,
    pub taken_quota: Option<u64>,
    /// The friend's account here, and its use.
    pub account: Option<String>,
    pub given_bytes: Option<u64>,
    pub given_quota: Option<u64>,
    /// Why this node does not know the use of that account.
    pub given_unknown: Option<Text>,
    /// The space that this zone will use there in a year, as far as its growth is known.
    pub give_bytes: u64,
    pub proof: ProofVerdict,
    pub proved: Option<String>,
}

impl Balance {
    /// `None` for a target that is neither a target server nor stores in return.
    pub fn of(state: &State, me: NodeId, target: &TargetRecord, outlook: &TargetOutlook) -> Option<Self> {
        let friend = target.terms.in_return.as_ref();
        if friend.is_none() && !target.url.starts_with("zoneward:") {
            return None;
        }
        let given = friend.map(|friend| match friend.node == me {
            true => usage(Path::new(&friend.data), &friend.account),
            false => Err(t!("only {} can see that account", state.label(friend.node))),
        });
        let known = given.clone().and_then(Result::ok);
        let proof = TargetProof::of(state, target.id);
        Some(Self {
            name: target.name.clone(),
            taken_bytes: outlook.used_bytes,
            taken_quota: outlook.quota_bytes,
            account: friend.map(|friend| friend.account.clone()),
            given_bytes: known.map(|(bytes, _)| bytes),
            given_quota: known.and_then(|(_, quota)| quota),
            given_unknown: given.and_then(Result::err),
            give_bytes: outlook.used_bytes.saturating_add(outlook.growth_bytes.unwrap_or(0).saturating_mul(365)),
            proof: proof.verdict,
            proved: proof.proved_ms.map(utc_time),
        })
    }
}

/// The bytes and the quota of an account.
fn usage(data: &Path, account: &str) -> Result<(u64, Option<u64>), Text> {
    let used = used_by(data, account).map_err(|e| chain(&e))?;
    let tokens = TokenFile::of(data).load().map_err(|e| chain(&e))?;
    let known =
        tokens.accounts.get(account).ok_or_else(|| t!("the server in {} has no account {account}", data.display()))?;
    Ok((used, known.quota_bytes))
}

/// Checks an account of a server on this node.
pub(super) fn in_return(cx: &OpContext, account: &str, data: &Path) -> Result<ReciprocalAccount, Failure> {
    let data = zoneward_zone::home::real(data).display().to_string();
    usage(Path::new(&data), account).map_err(|why| {
        Failure::new(table::TARGET_TOKENS_UNUSABLE, why).help(
            "run this on the node that hosts your target server; zoneward target token ls --data DIR lists its \
             accounts",
        )
    })?;
    Ok(ReciprocalAccount { account: account.to_owned(), node: cx.me(), data })
}
