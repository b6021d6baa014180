//! One zone may back up several people, and each may want to take their own data away. A [`User`] says whose sources
//! are whose, limits what that person may ask for, and has the key for which their exports are encrypted.
//!
//! Users have no login, so nothing here decides who may type a command.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{Digest, SourceId, UserId};

use crate::limits::{COPIES_MAX, USER_FILE_LEN_MAX, USER_PUBLIC_LEN_MAX, USER_SIGNER_LEN_MAX};
use crate::records::{Source, State, default_copies};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub id: UserId,
    pub name: String,
    #[serde(default)]
    pub added_ms: u64,
    /// The user's sources, including those that are no longer backed up while checkpoints hold them. No source has two
    /// users.
    #[serde(default)]
    pub sources: BTreeSet<SourceId>,
    #[serde(default)]
    pub rights: Rights,
    /// Nothing of the user's can be changed, exported or imported. Backups go on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// The user's own key, if there is one. Only [`SetUserKey`](crate::commands::Command::SetUserKey) sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<UserKey>,
}

/// The most that a user may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rights {
    pub priority_max: i32,
    pub copies_max: u8,
    /// Bytes that all the user's sources may hold; `None` sets no limit. An import must fit; a backup only reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
}

impl Default for Rights {
    fn default() -> Self {
        Self { priority_max: 0, copies_max: COPIES_MAX, quota_bytes: None }
    }
}

/// A user's own key, as far as the zone knows it. The zone can write exports for the user with it, but cannot open
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserKey {
    /// SHA-256 of the public key's SubjectPublicKeyInfo (DER).
    pub fingerprint: Digest,
    /// Base64 of that SubjectPublicKeyInfo.
    pub public: String,
    /// Base64 of the user's Ed25519 public key.
    pub sign_public: String,
    /// Base64 of the file with both private keys, sealed under a secret that only the user has.
    pub file: String,
    /// The key that signs the user's exports, certified by the user and sealed under the zone's secret; base64.
    pub signer: String,
}

impl UserKey {
    /// The first invalid field, if there is one.
    pub fn fault(&self) -> Option<&'static str> {
        let bounded = self.public.len() <= USER_PUBLIC_LEN_MAX
            && self.sign_public.len() <= USER_PUBLIC_LEN_MAX
            && self.file.len() <= USER_FILE_LEN_MAX
            && self.signer.len() <= USER_SIGNER_LEN_MAX;
        if bounded { None } else { Some("the user's key") }
    }
}

impl Rights {
    /// The first invalid field, if there is one.
    pub fn fault(&self) -> Option<&'static str> {
        if !(-50..=50).contains(&self.priority_max) {
            return Some("the highest priority");
        }
        if !(1..=COPIES_MAX).contains(&self.copies_max) {
            return Some("the number of copies");
        }
        None
    }

    /// Rights that allow everything that either of the two allows.
    pub fn and(&self, other: &Self) -> Self {
        Self {
            priority_max: self.priority_max.max(other.priority_max),
            copies_max: self.copies_max.max(other.copies_max),
            quota_bytes: self.quota_bytes.zip(other.quota_bytes).map(|(a, b)| a.max(b)),
        }
    }

    /// The source with its priority and copies lowered to these rights.
    pub fn lowered(&self, source: Source) -> Source {
        let priority = source.priority.min(self.priority_max);
        let wanted = source.copies.unwrap_or_else(|| default_copies(priority)).max(1);
        let copies = if wanted > self.copies_max { Some(self.copies_max) } else { source.copies };
        Source { priority, copies, ..source }
    }

    /// The first setting of a source that these rights do not allow.
    pub fn exceeded(&self, source: &Source) -> Option<&'static str> {
        if source.priority > self.priority_max {
            return Some("the priority, for the source's user");
        }
        if source.copies_configured() > self.copies_max {
            return Some("the number of copies, for the source's user");
        }
        None
    }
}

impl State {
    pub fn user_of(&self, source: SourceId) -> Option<&User> {
        self.users.values().find(|u| u.sources.contains(&source))
    }

    /// Bytes that the user's sources held at their last backups.
    pub fn used_by(&self, user: &User) -> u64 {
        let complete = self.complete();
        let held = |id: &SourceId| {
            let mut tasks = complete.iter().rev().filter_map(|c| c.tasks.iter().find(|t| t.source == *id));
            tasks.next().map_or(0, |t| t.stats.bytes)
        };
        user.sources.iter().filter(|id| self.sources.contains_key(id)).map(held).fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_rights_together_allow_what_either_allows() {
        let r = |priority_max, copies_max, quota_bytes| Rights { priority_max, copies_max, quota_bytes };
        for (one, other, both) in [
            (r(0, 2, None), r(0, 2, None), r(0, 2, None)),
            (r(5, 3, None), r(0, 2, Some(9)), r(5, 3, None)),
            (r(0, 2, Some(8)), r(0, 2, Some(9)), r(0, 2, Some(9))),
            (r(-1, 3, None), r(0, 2, None), r(0, 3, None)),
            (r(0, 1, Some(3)), r(2, 1, Some(2)), r(2, 1, Some(3))),
        ] {
            assert_eq!(one.and(&other), both, "{one:?} {other:?}");
            assert_eq!(other.and(&one), both, "{other:?} {one:?}");
        }
    }

    #[test]
    fn rights_out_of_range_have_a_fault() {
        let r = |priority_max, copies_max| Rights { priority_max, copies_max, quota_bytes: None };
        assert_eq!(r(51, 1).fault(), Some("the highest priority"));
        assert_eq!(r(0, 0).fault(), Some("the number of copies"));
        assert_eq!(r(0, 4).fault(), Some("the number of copies"));
        assert_eq!(Rights::default().fault(), None);
    }
}
