//! `target balance` and `target prove`.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;
use zoneward_backup::copies::copy_sector::CopyProgress;
use zoneward_backup::health::proof::{self, ProofVerdict};
use zoneward_backup::work::foreground::end_stale_leases;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::quotas::TermInput;
use zoneward_ops::paths::stored_names::absolute;
use zoneward_ops::targets::balance::Balance;
use zoneward_ops::targets::by_name;
use zoneward_ops::text::units::{bytes, plural};
use zoneward_zone::Zone;
use zoneward_zone::util::log::chain;

use crate::cli::GlobalArgs;
use crate::commands::daemon;
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

pub(super) fn account(account: String, data: Option<PathBuf>) -> Result<TermInput<(String, PathBuf)>, Failure> {
    match data {
        _ if account.is_empty() => Ok(TermInput(None)),
        Some(data) => Ok(TermInput(Some((account, absolute(&data)?)))),
        None => {
            Err(Failure::new(table::BAD_COMMAND_LINE, "--in-return needs --data, the folder of your target server"))
        }
    }
}

pub(super) fn balance(g: &GlobalArgs, out: Out, zone: &Zone) -> Result<i32, Failure> {
    let served = daemon::status(g)?;
    let state = zone.state();
    let outlooks = zoneward_ops::health::quotas::of_zone(zone, served.as_ref());
    let all: Vec<Balance> =
        state.targets.values().filter_map(|t| Balance::of(state, zone.node(), t, outlooks.get(&t.id)?)).collect();
    out.json(&json!({"schema": "zoneward.balance/1", "targets": all}));
    let with_quota =
        |used: Text, quota: Option<u64>| quota.map(|len| t!("{used}, of a quota of {}", bytes(len))).unwrap_or(used);
    for b in &all {
        let name = &b.name;
        out.answer(name);
        out.row(with_quota(t!("  you use {} there", bytes(b.taken_bytes)), b.taken_quota));
        out.row(match (b.given_bytes, &b.given_unknown) {
            (Some(given), _) => with_quota(t!("  they use {} here", bytes(given)), b.given_quota),
            (_, Some(why)) => t!("  their usage is unknown: {why}"),
            _ => t!("  to see their usage here: zoneward target set {name} --in-return ACCOUNT --data DIR"),
        });
        out.row(t!("  to keep the exchange even a year from now, offer {}", bytes(b.give_bytes)));
        out.row(match (b.proof, &b.proved) {
            (ProofVerdict::Right, Some(at)) => {
                t!("  all storage proofs passed; the oldest is from {}", at.split('T').next().unwrap_or(at))
            }
            (ProofVerdict::Wrong, _) => t!("  a storage proof FAILED: zoneward target prove {name}"),
            (ProofVerdict::Silent, _) => {
                t!("  it did not respond to the last request for a storage proof: zoneward target prove {name}")
            }
            _ => t!("  no storage proof yet: zoneward target prove {name}"),
        });
    }
    if all.is_empty() {
        out.say("none of the targets is a friend's server; to set one up, see docs/targets/friends.md");
    }
    Ok(0)
}

pub(super) fn prove(g: &GlobalArgs, out: Out, zone: &mut Zone, name: &str) -> Result<i32, Failure> {
    let id = by_name(zone.state(), name)?;
    let unopened = zone.unreachable().iter().find(|u| u.target == id).map(|u| chain(&u.error));
    end_stale_leases(zone)?;
    let progress = Arc::new(CopyProgress { stop: zoneward_ops::process::interrupt::stop(), ..CopyProgress::default() });
    let meter = Arc::new(Meter::default());
    let seen = progress.clone();
    meter.bytes.store(true, Ordering::Relaxed);
    let shown = ProgressDisplay::start(g, meter.clone(), move |m| {
        m.done.store(seen.done.load(Ordering::Relaxed), Ordering::Relaxed)
    });
    let proof = proof::prove(zone, id, &progress, &mut |label| meter.label(label))?;
    drop(shown);
    let why = unopened.or(proof.why);
    out.json(&json!({
        "type": "summary", "schema": "zoneward.proof/1", "target": name, "proof": proof.verdict, "copies": proof.copies,
        "bytes": proof.bytes, "failed": proof.failed, "why": why,
    }));
    if let Some(why) = &why {
        out.warn(why);
    }
    let copies = |n| plural(n, "copy", "copies");
    let (code, said) = match proof.verdict {
        ProofVerdict::None => (exit::OK, t!("target {name} has no copies yet")),
        ProofVerdict::Right => (
            exit::OK,
            t!("target {name} passed the storage proof for {} ({})", copies(proof.copies), bytes(proof.bytes)),
        ),
        ProofVerdict::Silent => (exit::TARGET, t!("target {name} did not respond for some of its copies")),
        ProofVerdict::Wrong => (
            exit::DAMAGE,
            t!(
                "target {name} failed the storage proof for {}. A daemon or the next zoneward backup replaces \
                 damaged copies",
                copies(proof.failed)
            ),
        ),
    };
    out.say(said);
    if proof.verdict == ProofVerdict::Right {
        out.say(
            "a storage proof only checks samples, and may miss minor damage: zoneward check --read-data reads \
             every byte",
        );
    }
    Ok(code)
}
