//! "Out of range" alone does not tell a person what to type. This module adds the allowed range to such a refusal.
//!
//! It finds the range by the refusal's subject, so each text here must equal the one that `apply` uses.

use zoneward_base::message::Text;

use crate::limits::{
    AUTO_S, COPIES_MAX, CRON_LEN_MAX, DFS_NAMES_MAX, FORGET_MAX, GRACE_S_MAX, HANDOVERS_MAX, HOOK_LEN_MAX, HOOK_S_MAX,
    INVITE_MS_MAX, INVITES_MAX, LIMITS_MAX, NAME_LEN_MAX, NODES_MAX, PATH_LEN_MAX, SCHEDULES_MAX, STORE_DISKS_MAX,
    TAG_LEN_MAX, TAGS_MAX, TOKEN_MS_MAX, TOKENS_MAX, USER_SOURCES_MAX, USERS_MAX,
};

const DAY_MS: u64 = 24 * 3_600_000;

/// The text of a [`crate::Refusal::Range`], with the bounds if a person chooses the value.
pub(crate) fn out_of_range(subject: &'static str) -> Text {
    let refused = t!("{subject:t} is out of range");
    let range = |from: i64, to: i64| t!("from {from} to {to}");
    let most = |n: usize| t!("the limit is {n}");
    let bytes = |n: usize| t!("from 1 to {n} bytes");
    let days = |n: u64| t!("from 0 to {n} days");
    let bounds = match subject {
        "the number of nodes" => range(1, NODES_MAX as i64),
        "the number of copies" => range(1, COPIES_MAX.into()),
        "the priority" | "the highest priority" => range(-50, 50),
        "the compression level" => range(1, 19),
        "a percentage" | "the allowed share of unused data" => range(0, 100),
        "the time limit of the source's commands" => range(1, HOOK_S_MAX.into()),
        "the number of invites" => most(INVITES_MAX),
        "the number of users" => most(USERS_MAX),
        "the number of the user's sources" => most(USER_SOURCES_MAX),
        "the number of tokens" => most(TOKENS_MAX),
        "the number of schedules" => most(SCHEDULES_MAX),
        "the number of limits" => most(LIMITS_MAX),
        "the number of names" => most(DFS_NAMES_MAX),
        "the number of disks" => most(STORE_DISKS_MAX),
        "the number of changes to the voting nodes" => most(HANDOVERS_MAX),
        "the checkpoints" => range(1, FORGET_MAX as i64),
        "the name" => bytes(NAME_LEN_MAX),
        "the path" | "the source's path" | "the target's URL" => bytes(PATH_LEN_MAX),
        "the cron expression or the time zone" => bytes(CRON_LEN_MAX),
        "a command of the source" => bytes(HOOK_LEN_MAX),
        "a tag" => t!("at most {TAGS_MAX} tags of {TAG_LEN_MAX} bytes, without commas"),
        "the invite's expiry time" => days(INVITE_MS_MAX / DAY_MS),
        "the token's expiry time" => days(TOKEN_MS_MAX / DAY_MS),
        "the grace period" => days(u64::from(GRACE_S_MAX) * 1000 / DAY_MS),
        "the time to wait" => days(7),
        "the time for --auto" => range((*AUTO_S.start()).into(), (*AUTO_S.end()).into()),
        _ => return refused,
    };
    t!("{refused}: {bounds}")
}

#[cfg(test)]
mod tests {
    use crate::Refusal;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::samples as s;

    #[test]
    fn a_refusal_names_its_figure() {
        let long = Command::SetZone { name: Some("n".repeat(201)), sector_min_log2: None, zstd_level: None };
        let mut state = s::state();
        let index = state.revision + 1;
        let CommandOutcome::Refused(refusal) = apply(&mut state, index, 1, s::node(), &long).0 else {
            panic!("it was taken")
        };
        assert_eq!(refusal.to_string(), "the name is out of range: from 1 to 200 bytes");
        assert_eq!(Refusal::Range("the generation").to_string(), "the generation is out of range");
    }
}
