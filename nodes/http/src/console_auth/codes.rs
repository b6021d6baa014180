//! One-use sign-in codes. With one, a person who can run `zoneward ui` on the node signs a browser in without a
//! password.
//!
//! A code has 60 random bits and is valid for ten minutes. Only its hash is kept, in the daemon's memory, so codes end
//! with the daemon. The hash of the code that `init` prints waits in a file until a daemon starts. A spent code is
//! remembered for a while, so that its page can say why it is refused.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::{fill_random, sha256};
use zoneward_sectors::ids::Digest;

pub const VALID_MS: u64 = 10 * 60_000;
/// Codes that are remembered, also spent ones. The oldest goes first.
const CODES_MAX: usize = 32;
/// Without I, L, O and U, which people misread.
const LETTERS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// Why a code that this node made is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpentCode {
    Used,
    Expired,
}

#[derive(Serialize, Deserialize)]
struct Code {
    hash: Digest,
    made_ms: u64,
    used: bool,
    /// The id of the person whom it signs in. `None`: an owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    person: Option<String>,
}

impl Code {
    fn check(&self, now_ms: u64) -> Result<(), SpentCode> {
        if self.used {
            return Err(SpentCode::Used);
        }
        // The distance counts both ways, so a clock that is put back adds at most `VALID_MS`.
        if now_ms.abs_diff(self.made_ms) >= VALID_MS {
            return Err(SpentCode::Expired);
        }
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct SignInCodes(VecDeque<Code>);

/// Case, dashes and spaces do not count, and letters that look like digits are these digits.
fn hash(typed: &str) -> Digest {
    let plain = typed.to_uppercase().replace(['-', ' '], "").replace('O', "0").replace(['I', 'L'], "1");
    sha256(&[b"zoneward-console-code\0", plain.as_bytes()])
}

impl SignInCodes {
    /// A new code, as in `K7QF-2M9X-PT4C`.
    pub fn make(&mut self, now_ms: u64) -> String {
        self.make_for(None, now_ms)
    }

    pub fn make_for(&mut self, person: Option<String>, now_ms: u64) -> String {
        let group = |()| {
            let mut random = [0; 4];
            fill_random(&mut random);
            random.iter().map(|b| char::from(LETTERS[usize::from(b % 32)])).collect::<String>()
        };
        let code = [(); 3].map(group).join("-");
        self.0.truncate(CODES_MAX - 1);
        self.0.push_front(Code { hash: hash(&code), made_ms: now_ms, used: false, person });
        code
    }

    /// Why a code is spent. `None` for a good code and for an unknown one alike, so this cannot be used for guessing.
    pub fn spent(&self, typed: &str, now_ms: u64) -> Option<SpentCode> {
        let hash = hash(typed);
        self.0.iter().find(|code| code.hash == hash)?.check(now_ms).err()
    }

    pub fn person_of(&self, typed: &str) -> Option<String> {
        let hash = hash(typed);
        self.0.iter().find(|code| code.hash == hash)?.person.clone()
    }

    /// Consumes a code. `None` if this node did not make it.
    pub fn take(&mut self, typed: &str, now_ms: u64) -> Option<Result<(), SpentCode>> {
        let hash = hash(typed);
        let code = self.0.iter_mut().find(|code| code.hash == hash)?;
        let checked = code.check(now_ms);
        if checked.is_ok() {
            code.used = true;
        }
        Some(checked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_works_once_and_for_ten_minutes_however_it_is_typed() {
        let (mut codes, now) = (SignInCodes::default(), 5 * VALID_MS);
        let (first, second) = (codes.make(now), codes.make(now));
        assert_eq!((codes.spent(&first, now), codes.spent("0000-0000-0000", now)), (None, None));
        let sloppy = first.to_lowercase().replace('-', " ").replace('0', "o").replace('1', "l");
        assert_eq!(codes.take(&sloppy, now + VALID_MS - 1), Some(Ok(())));
        assert_eq!(
            (codes.take(&first, now), codes.spent(&first, now)),
            (Some(Err(SpentCode::Used)), Some(SpentCode::Used))
        );
        for late in [now + VALID_MS, now - VALID_MS] {
            assert_eq!(codes.take(&second, late), Some(Err(SpentCode::Expired)));
        }
        assert_eq!(codes.take("", now), None);
        (0..CODES_MAX).for_each(|_| drop(codes.make(now)));
        assert_eq!((codes.take(&second, now), codes.0.len()), (None, CODES_MAX));
    }
}
