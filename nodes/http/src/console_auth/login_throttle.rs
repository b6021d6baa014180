//! Rate limit against guessing a password. Each address has five free tries, and then waits with exponential backoff.
//!
//! The counts are in memory, and their number is bounded: further addresses share one count. So many addresses get
//! neither unlimited tries nor unlimited memory.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// Tries without a wait.
const FREE: u32 = 5;
/// The wait after them. Each further try doubles it.
const FIRST_WAIT_MS: u64 = 60_000;
const WAIT_MS_MAX: u64 = 3_600_000;
/// An address is forgotten after so long without a try.
const FORGET_MS: u64 = 24 * 3_600_000;
/// Addresses with a count of their own. All further ones share one.
const ADDRESSES_MAX: usize = 64;

#[derive(Clone, Copy, Default)]
struct Tries {
    count: u32,
    last_ms: u64,
}

/// The tries of each address. `None` is the shared count.
#[derive(Default)]
pub struct LoginAttempts(BTreeMap<Option<IpAddr>, Tries>);

/// One machine can have all addresses of an IPv6 network.
fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

/// The time that must pass after so many tries.
fn wait_ms(tries: u32) -> u64 {
    if tries < FREE {
        return 0;
    }
    let doublings = (tries - FREE).min(16);
    (FIRST_WAIT_MS << doublings).min(WAIT_MS_MAX)
}

impl LoginAttempts {
    /// Counts a try, or answers how long to wait.
    pub fn take(&mut self, from: Option<IpAddr>, now_ms: u64) -> Result<(), u64> {
        self.0.retain(|_, tries| now_ms.abs_diff(tries.last_ms) < FORGET_MS);
        let address = from.map(network);
        let has_own_count = self.0.len() < ADDRESSES_MAX || self.0.contains_key(&address);
        let key = if has_own_count { address } else { None };
        let tries = self.0.entry(key).or_default();
        let left_ms = wait_ms(tries.count).saturating_sub(now_ms.abs_diff(tries.last_ms));
        if left_ms > 0 {
            return Err(left_ms);
        }
        *tries = Tries { count: tries.count.saturating_add(1), last_ms: now_ms };
        Ok(())
    }

    pub fn forget(&mut self, from: Option<IpAddr>) {
        self.0.remove(&from.map(network));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> Option<IpAddr> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn five_wrong_passwords_are_free_and_then_each_waits_twice_as_long() {
        let (mut all, mut now) = (LoginAttempts::default(), 1);
        (0..FREE).for_each(|n| all.take(ip(&format!("2001:db8::{n}")), now).unwrap());
        for minutes in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(all.take(ip("2001:db8::9"), now), Err(minutes * 60_000));
            now += minutes * 60_000;
            all.take(ip("2001:db8::9"), now).unwrap();
        }
        assert_eq!(all.take(ip("192.0.2.1"), now), Ok(()), "others are not held up");
        all.forget(ip("2001:db8::1"));
        assert_eq!(all.take(ip("2001:db8::9"), now), Ok(()));
    }

    #[test]
    fn many_addresses_get_a_bounded_number_of_tries() {
        let mut all = LoginAttempts::default();
        let taken = (0..=255).filter(|n| all.take(ip(&format!("192.0.2.{n}")), 1).is_ok()).count();
        assert_eq!((taken, all.0.len()), (ADDRESSES_MAX + FREE as usize, ADDRESSES_MAX + 1));
        assert_eq!((all.take(ip("192.0.2.255"), 1 + FORGET_MS), all.0.len()), (Ok(()), 1));
    }
}
