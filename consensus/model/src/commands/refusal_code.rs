//! Programs must tell refusals apart without reading their messages. So a refusal has a code, which travels between
//! nodes, and from a daemon to its command line.
//!
//! Other releases compare these codes, so they never change, and an unknown one is passed on as it is.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Declares the enum and both directions of its text from one list.
macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// The kind of a refusal. It is sent as a string that other releases compare, so the strings never change.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum RefusalCode {
            $($(#[$doc])* $name,)*
            /// A code that this release does not know. It is passed on unchanged.
            Other(String),
        }

        impl RefusalCode {
            /// The word on the wire.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$name => $text,)*
                    Self::Other(text) => text,
                }
            }
        }

        impl From<&str> for RefusalCode {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$name,)*
                    _ => Self::Other(text.to_owned()),
                }
            }
        }
    };
}

codes! {
    NoZone = "no_zone",
    ZoneExists = "zone_exists",
    /// The command names a record that does not exist.
    Unknown = "unknown",
    Exists = "exists",
    /// The record is in the wrong state for the command.
    State = "state",
    Range = "range",
    /// A value differs from the recorded one.
    Differs = "differs",
    /// Two copies of a sector would share a target or a failure domain.
    SameTarget = "same_target",
    /// Another node holds the work.
    Held = "held",
    Lease = "lease",
    /// The signature is not the owner's.
    Signature = "signature",
    /// Only the owner may give the command.
    Owner = "owner",
    /// Only a full member may give the command.
    Member = "member",
    /// The node waits for `zone upgrade`.
    Upgrade = "upgrade",
    /// The zone is in maintenance.
    Maintenance = "maintenance",
    /// The zone's members cannot be changed in this way.
    Members = "members",
    /// The daemon found no leader.
    NoLeader = "no_leader",
    /// The quorum was lost while the command was in flight.
    MajorityLost = "majority_lost",
    /// The daemon's history is not the one of the zone's leader.
    Forked = "forked",
    Stopping = "stopping",
    BadRequest = "bad_request",
    /// Nothing in the daemon waits for what was sent.
    Nobody = "nobody",
    /// The node or daemon failed for a reason that has no code.
    Failed = "failed",
}

impl From<String> for RefusalCode {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<RefusalCode> for String {
    fn from(code: RefusalCode) -> Self {
        code.as_str().to_owned()
    }
}

impl fmt::Display for RefusalCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(word: &str) -> RefusalCode {
        let json = format!("\"{word}\"");
        let code: RefusalCode = serde_json::from_str(&json).unwrap();
        assert_eq!(serde_json::to_string(&code).unwrap(), json);
        assert_eq!(code.to_string(), word);
        code
    }

    #[test]
    fn every_word_on_the_wire_has_a_code() {
        let words = "no_zone zone_exists unknown exists state range differs same_target held lease signature owner \
                     member maintenance members no_leader majority_lost stopping bad_request nobody failed";
        for word in words.split(' ') {
            assert!(!matches!(round_trip(word), RefusalCode::Other(_)), "{word}");
        }
    }

    #[test]
    fn an_unknown_word_is_passed_on_unchanged() {
        assert_eq!(round_trip("newer"), RefusalCode::Other("newer".into()));
    }
}
