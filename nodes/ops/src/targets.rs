//! The operations on targets, and the rules for their names and domains.

mod add;
pub mod audits;
pub mod balance;
mod change;
pub mod checks;
pub(crate) mod choice;
mod code;
pub mod disks;
pub mod folder;
pub mod missing_disk;
pub mod place;
pub mod probe;
pub mod restorable;
pub mod upload;

use zoneward_base::message::Text;
use zoneward_model::limits::NAME_LEN_MAX;
use zoneward_model::records::{State, TargetRecord};
use zoneward_sectors::ids::TargetId;

use crate::errors::{Failure, table};
pub use add::{AddedTarget, OLD_COPIES_WAIT, TargetCandidate, add, caveat, doubts, take_old_copies};
pub use change::{CopiesPolicy, NewCredentials, TargetChange, change, remove};
pub use code::{TargetAddress, code};

pub fn by_name(state: &State, name: &str) -> Result<TargetId, Failure> {
    state.targets.values().find(|t| t.name == name).map(|t| t.id).ok_or_else(|| unknown(name))
}

pub(crate) fn known(state: &State, id: TargetId) -> Result<&TargetRecord, Failure> {
    state.targets.get(&id).ok_or_else(|| unknown(&id.to_string()))
}

fn unknown(name: &str) -> Failure {
    Failure::new(table::NO_SUCH_TARGET, t!("there is no target named {name:?}"))
        .help("zoneward target ls lists them")
        .missing("no target has this id")
}

/// A name is typed in commands and shown in lines: it looks neither like a path nor like an option.
fn check_name(state: &State, name: &str) -> Result<(), Failure> {
    let plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    if !name.chars().all(plain) || !name.starts_with(char::is_alphanumeric) || name.len() > 64 {
        let rule = "begin with a letter or digit, then use letters, digits, -, _ or .; at most 64 bytes";
        return Err(Failure::new(table::BAD_TARGET_NAME, t!("{name:?} is not a valid name for a target"))
            .help(rule)
            .at("/name", rule));
    }
    if state.targets.values().any(|t| t.name == name) {
        let what = "the name is taken";
        let why = "another target has this name";
        return Err(Failure::new(table::CHANGE_REFUSED, what).why(why).conflict_at(what, "/name", why));
    }
    Ok(())
}

/// A location as it is stored. `SITE` must not count as a separate location.
pub fn stored_domain(typed: &str) -> String {
    let (house, rest) = typed.split_at(typed.find('/').unwrap_or(typed.len()));
    if house.eq_ignore_ascii_case("site") { format!("site{rest}") } else { typed.to_owned() }
}

pub(crate) fn check_domain(domain: &str) -> Result<(), Failure> {
    if domain.len() <= NAME_LEN_MAX && !domain.chars().any(char::is_control) {
        return Ok(());
    }
    let rule = t!("at most {NAME_LEN_MAX} bytes without control characters");
    Err(Failure::new(table::BAD_COMMAND_LINE, "the value of --domain cannot be used").help(&rule).at("/domain", rule))
}

pub fn unusable_credentials(why: &Text) -> Failure {
    Failure::new(table::CREDENTIALS_UNUSABLE, "the credentials cannot be used").why(why).at("/credentials", why)
}
