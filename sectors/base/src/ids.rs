//! Ids shared by every crate: 16 random bytes, written as 32 lower-case hex digits.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::message::messages;

#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("not an id: {text:?} (expected 32 hex digits)")]
pub struct IdError {
    /// The input, cut at 64 characters.
    pub text: String,
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";
const NO_DIGIT: u8 = 0xff;

/// The value of each byte as a hex digit. A state has a million ids, and branches on random digits are slow.
static DIGIT_VALUES: [u8; 256] = {
    let mut values = [NO_DIGIT; 256];
    let mut value = 0;
    while value < 16 {
        values[DIGITS[value] as usize] = value as u8;
        values[DIGITS[value].to_ascii_uppercase() as usize] = value as u8;
        value += 1;
    }
    values
};

pub fn hex(bytes: &[u8]) -> String {
    let mut out = vec![0; bytes.len() * 2];
    for (pair, b) in out.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        pair[0] = DIGITS[usize::from(b >> 4)];
        pair[1] = DIGITS[usize::from(b & 15)];
    }
    String::from_utf8(out).unwrap_or_default()
}

/// Bytes of lower- or upper-case hex; `None` if the text is not hex.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    let mut bytes = vec![0; text.len() / 2];
    unhex_into(text, &mut bytes).then_some(bytes)
}

/// False unless the text is the hex of exactly that many bytes.
fn unhex_into(text: &str, out: &mut [u8]) -> bool {
    let mut all_bits = 0;
    for (byte, pair) in out.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
        let high = DIGIT_VALUES[usize::from(pair[0])];
        let low = DIGIT_VALUES[usize::from(pair[1])];
        all_bits |= high | low;
        *byte = high << 4 | low;
    }
    all_bits != NO_DIGIT && text.len() == out.len() * 2
}

/// An error shows at most `shown` characters of the text.
fn parse<const N: usize>(text: &str, shown: usize) -> Result<[u8; N], IdError> {
    let mut bytes = [0; N];
    if unhex_into(text, &mut bytes) { Ok(bytes) } else { Err(IdError { text: text.chars().take(shown).collect() }) }
}

/// Deserializes an id without copying its text.
struct IdVisitor<T>(std::marker::PhantomData<T>);

impl<T: FromStr<Err = IdError>> serde::de::Visitor<'_> for IdVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r"a string")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

/// Ids that repeat from run to run, for the simulation: work is planned in the order of ids. Keys stay random.
#[cfg(feature = "faults")]
pub mod seeded {
    use std::collections::BTreeMap;

    use parking_lot::Mutex;

    /// Each kind of id counts by itself, so that threads which make different kinds do not change each other's.
    static COUNTS: Mutex<Option<BTreeMap<&str, u64>>> = Mutex::new(None);

    pub fn begin() {
        *COUNTS.lock() = Some(BTreeMap::new());
    }

    pub(super) fn next(kind: &'static str) -> Option<[u8; 16]> {
        let mut counts = COUNTS.lock();
        let count = counts.as_mut()?.entry(kind).or_default();
        *count += 1;
        crate::crypto::sha256(&[kind.as_bytes(), &count.to_le_bytes()]).0.first_chunk().copied()
    }
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
        pub struct $name(pub [u8; 16]);

        /// The order of the bytes, without a call of `memcmp`.
        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            pub fn random() -> Self {
                #[cfg(feature = "faults")]
                if let Some(seeded) = seeded::next(stringify!($name)) {
                    return Self(seeded);
                }
                let mut b = [0u8; 16];
                crate::crypto::fill_random(&mut b);
                Self(b)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), hex(&self.0))
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(s: &str) -> Result<Self, IdError> {
                parse(s, 64).map(Self)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(&hex(&self.0))
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                d.deserialize_str(IdVisitor(std::marker::PhantomData))
            }
        }
    };
}

id!(
    /** The zone. */
    ZoneId
);
id!(
    /** One node of the zone. */
    NodeId
);
impl From<u64> for NodeId {
    /// An id that ends in this number: for tests, openraft's among them.
    fn from(n: u64) -> Self {
        Self(u128::from(n).to_be_bytes())
    }
}

id!(
    /** One source: a directory tree with a priority. */
    SourceId
);
id!(
    /** One Backup Target. */
    TargetId
);
id!(
    /** What stands for the zone on one target, so that targets cannot link zones. */
    ZoneAlias
);
id!(
    /** One backup of the zone at one moment. */
    CheckpointId
);
id!(
    /** One layer of a source's catalog. */
    LayerId
);
id!(
    /** One raw sector, from the moment it is opened. */
    SectorId
);
id!(
    /** One backup sector: an encrypted copy of a raw sector on one target. */
    CopyId
);
id!(
    /** A token of the REST API. */
    TokenId
);
id!(
    /** Somebody whose sources the zone backs up. */
    UserId
);
id!(
    /** A restore that a node was asked for. */
    RestoreId
);
id!(
    /** An order to erase paths from all backups. */
    ErasureId
);

/// A SHA-256 digest, written as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({})", hex(&self.0))
    }
}

impl FromStr for Digest {
    type Err = IdError;
    fn from_str(s: &str) -> Result<Self, IdError> {
        parse(s, 80).map(Self)
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&hex(&self.0))
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_str(IdVisitor(std::marker::PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_as_hex_and_refuse_other_text() {
        let id = ZoneId::random();
        assert_eq!(id.to_string().parse::<ZoneId>().unwrap(), id);
        assert_eq!(serde_json::from_str::<ZoneId>(&serde_json::to_string(&id).unwrap()).unwrap(), id);
        for bad in [
            "",
            "00",
            "zz00000000000000000000000000000000",
            "0000000000000000000000000000000",
            "é0000000000000000000000000000000",
        ] {
            assert!(bad.parse::<ZoneId>().is_err(), "{bad}");
        }
    }
}
