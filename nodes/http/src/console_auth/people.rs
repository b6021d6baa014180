//! The people of a console: each has a name, a role and a password of their own.
//!
//! They are kept in the node's state directory. The zone's state would not do, because any node can change it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_sectors::ids::SourceId;

use super::password::Password;

pub const PEOPLE_MAX: usize = 16;
/// Characters of a name.
pub const NAME_LEN_MAX: usize = 32;
/// The days after which a password may expire.
pub const DAYS: [u16; 3] = [30, 90, 365];
/// Folders that one member is given.
pub const SOURCES_MAX: usize = 256;

/// Each may do all that the one before may. `nodes/console/src/access/rights.rs` has the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PersonRole {
    #[default]
    Viewer,
    Member,
    Owner,
}

/// All that an owner sets for a person, but the password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub name: String,
    pub role: PersonRole,
    /// The folders of a member.
    pub sources: BTreeSet<SourceId>,
    /// Days after which a password must be changed.
    pub days: Option<u16>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Person {
    pub id: String,
    pub profile: Profile,
    pub password: Password,
    /// When the password was set.
    pub password_ms: u64,
}

impl Person {
    pub fn is_called(&self, name: &str) -> bool {
        self.profile.name.to_lowercase() == name.to_lowercase()
    }

    pub fn expires_ms(&self) -> Option<u64> {
        self.profile.days.map(|days| self.password_ms.saturating_add(u64::from(days) * DAY_MS))
    }

    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms().is_some_and(|end| now_ms >= end)
    }
}
