//! A random test finds only what it can draw. So each kind of log command and each setting of a source must be drawn by
//! the fixed seeds, or be listed here with a reason.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use zoneward_model::commands::Command;

/// Each reason, with the log commands and the options of `source set` that it explains.
const NOT_DRAWN: &[(&str, &str)] = &[
    (
        "they are for databases, streams and other computers, which the table of promises tests with real servers",
        "--auto-drill --command --credentials-file --drill --from --password-file drilled drills",
    ),
    (
        "hooks and snapshots decide how a folder is read, and need other programs or root",
        "--after --before --hook-limit --snapshot --snapshot-command set_reading",
    ),
    ("it needs a second file system, and so root", "--one-file-system"),
    ("all work here has a lease, whose end abandons its open sectors", "abandon_sector"),
    ("it is another way to give --exclude", "--exclude-from"),
    ("it only raises a warning", "--expect-every"),
    (
        "each folder here is on one node. The Raft simulator and the harness have shared sources and mirrors",
        "--node --shared pass_task map_name map_bucket mirror move_sources",
    ),
    ("they wrap another command, which counts", "under if_seen by_owner"),
    ("`init` and `recover` send them to the state directory's own store", "create_zone add_node vouch recover_quorum"),
    (
        "only zones of earlier releases need them",
        "raise_level allow_patches upgrade separate_backups separate_devices separate_histories revert_prune",
    ),
    (
        "only a daemon's actors send them: schedules, audits and the transfers between nodes",
        "run_schedule reach staged unstaged audited count_audits set_stripes spend_stripes hold_secret",
    ),
    (
        "they decide when work is done, and not what it stores",
        "put_schedule remove_schedule set_conditions set_limits pause set_audits",
    ),
    (
        "the first node keeps the only vote, and no clock is wrong. The Raft simulator draws both",
        "give_mandate hand_over vouch_anew redate",
    ),
    (
        "they concern keys, access and the zone's own store, and change no backup",
        "set_owner_key set_owner_file set_credentials put_token remove_token put_user remove_user set_user_key close_invite wipe_node \
         wiped store",
    ),
    (
        "no target here damages or swaps files. `chaos-tests malicious` and the harness do that",
        "mark_copy misshown verified",
    ),
    ("no history has ransomware or enough files for an alarm. `chaos-tests/system/ruin.py` has", "answer_alarm"),
    ("a chain is merged only after far more backups than a history has", "open_merge finish_merge"),
    (
        "it changes only the compression, the size of sectors, or the order in which targets are chosen",
        "set_zone set_node_domain",
    ),
];

/// The kinds of log commands, and the options of `source set`.
fn all() -> Result<BTreeSet<String>> {
    // serde lists the variants that it knows in this error.
    let error =
        serde_json::from_str::<Command>(r#"{"kind": ""}"#).err().context("a command without a kind")?.to_string();
    let (_, kinds) = error.split_once("one of").context("no list of kinds")?;
    let mut all = BTreeSet::from_iter(kinds.split('`').skip(1).step_by(2).map(str::to_owned));
    let tree = zoneward::command_tree();
    let set =
        tree.find_subcommand("source").and_then(|source| source.find_subcommand("set")).context("no `source set`")?;
    all.extend(set.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))));
    Ok(all)
}

/// The complaints about what a search has drawn.
pub fn gaps(drawn: &BTreeSet<String>) -> Result<Vec<String>> {
    let all = all()?;
    let listed =
        BTreeSet::from_iter(NOT_DRAWN.iter().flat_map(|(_, names)| names.split_whitespace()).map(str::to_owned));
    let missing = all.iter().filter(|name| !drawn.contains(*name) && !listed.contains(*name));
    let missing = missing.map(|name| format!("{name} is neither drawn nor listed in coverage.rs"));
    Ok(missing
        .chain(listed.difference(&all).map(|name| format!("{name} is listed in coverage.rs, but does not exist")))
        .collect())
}
