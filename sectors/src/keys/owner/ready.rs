//! Owner keys for tests, from primes that everybody knows. The search for two new ones takes longer than most tests.
//!
//! Only builds with the fault layer have this module.

use rsa::pkcs8::EncodePrivateKey;
use rsa::{BoxedUint, PrivateKey};

use super::EXPONENT;
use crate::crypto::fill_random;
use crate::ids::unhex;

const PRIMES: &str = include_str!("ready_primes.txt");

/// One of 262,144 keys of 3072 bits, as PKCS#8.
pub(super) fn pkcs8() -> Option<Vec<u8>> {
    let mut sets = PRIMES.split("\n\n").skip(1);
    let key = PrivateKey::from_p_q(any_of(sets.next()?)?, any_of(sets.next()?)?, BoxedUint::from(EXPONENT));
    Some(key.ok()?.to_pkcs8_der().ok()?.as_bytes().to_vec())
}

fn any_of(set: &str) -> Option<BoxedUint> {
    let mut words = set.split_whitespace();
    let shared = words.next()?;
    let ends: Vec<&str> = words.collect();
    let mut dice = [0; 2];
    fill_random(&mut dice);
    let end = ends.get(usize::from(u16::from_le_bytes(dice)) % ends.len())?;
    Some(BoxedUint::from_be_slice_vartime(&unhex(&format!("{shared}{end}"))?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::RsaPair;
    use super::*;

    #[test]
    fn ready_keys_are_valid_and_not_all_the_same() {
        let names: BTreeSet<_> = (0..4).map(|_| RsaPair::from_pkcs8(&pkcs8().unwrap()).unwrap().fingerprint).collect();
        assert!(names.len() > 1);
    }
}
