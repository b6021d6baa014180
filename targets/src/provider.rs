//! Rules of hosted providers that their protocols do not expose.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::url::Url;

pub struct StorageProvider {
    /// Its host name suffix.
    domain: &'static str,
    /// Days for which it bills each object, also one that was deleted earlier.
    billed_days: u64,
    /// So many requests in this time make it block the account.
    requests: Option<(u32, Duration)>,
    /// Caveats that a person should know before they rely on it.
    pub caveat: &'static str,
}

const ALL: [StorageProvider; 3] = [
    StorageProvider {
        domain: "wasabisys.com",
        billed_days: 90,
        requests: None,
        caveat: "Wasabi bills each object for 90 days, even if it is deleted earlier, so pruning does not repack \
             sectors younger than that",
    },
    StorageProvider {
        domain: "backblazeb2.com",
        billed_days: 0,
        requests: None,
        caveat: "B2 bills deleted files until the bucket's lifecycle rules remove them: set those rules to keep only \
             the last version",
    },
    StorageProvider {
        domain: "jianguoyun.com",
        billed_days: 0,
        requests: Some((600, Duration::from_secs(30 * 60))),
        caveat: "Jianguoyun limits a free account to 600 requests in 30 minutes, so long operations slow down to one \
             request every 6 s. Do not store continuous sources on this target",
    },
];

/// For each host, the time at which its allowance is full again.
static SPENT: Mutex<BTreeMap<&'static str, Instant>> = Mutex::new(BTreeMap::new());

impl StorageProvider {
    pub fn of(url: &Url) -> Option<&'static Self> {
        match url {
            Url::S3(url) => Self::at(&url.server.host),
            Url::WebDav(url) => Self::at(&url.server.host),
            _ => None,
        }
    }

    pub(crate) fn at(host: &str) -> Option<&'static Self> {
        let name = host.split(':').next()?.trim_end_matches('.').to_ascii_lowercase();
        ALL.iter().find(|provider| name.strip_suffix(provider.domain).is_some_and(|rest| rest.ends_with('.')))
    }

    /// Whether an object of this age is billed also if it is deleted.
    pub fn bills_anyway(&self, age_ms: u64) -> bool {
        age_ms < self.billed_days * 24 * 3600 * 1000
    }

    /// Counts a request of this process, and returns how long that must wait. Half of the allowance may be spent at
    /// once, and the other half refills evenly.
    pub(crate) fn wait(&self, now: Instant) -> Duration {
        let Some((count, time)) = self.requests else { return Duration::ZERO };
        let mut all = SPENT.lock();
        let whole_at = all.entry(self.domain).or_insert(now);
        *whole_at = now.max(*whole_at) + time / (count / 2);
        whole_at.saturating_duration_since(now + time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wasabi_bills_deleted_objects_by_their_age() {
        let bills =
            |url: &str, days: u64| StorageProvider::of(&url.parse().unwrap()).unwrap().bills_anyway(days * 86_400_000);
        let wasabi = "s3://s3.eu-central-1.wasabisys.com/bucket";
        assert!(bills(wasabi, 89) && !bills(wasabi, 90) && !bills("s3://s3.x.backblazeb2.com/bucket", 0));
    }

    #[test]
    fn no_half_hour_has_more_requests_than_the_provider_allows() {
        assert!(StorageProvider::at("notjianguoyun.com").is_none());
        let provider = StorageProvider::at("DAV.jianguoyun.com:443").unwrap();
        let mut now = Instant::now();
        let times = Vec::from_iter((0..2000).map(|_| {
            now += provider.wait(now);
            now
        }));
        assert_eq!(times[0], times[299]);
        assert!(times.windows(601).all(|some| some[600] - some[0] >= Duration::from_secs(30 * 60)));
    }
}
