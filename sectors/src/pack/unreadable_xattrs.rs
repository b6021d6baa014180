//! A file whose extended attributes cannot be read is still stored, without them. A whole file system may fail in this
//! way, so the report has one line for each reason, with a count and the first path.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use zoneward_base::message::Text;

use crate::tree::attrs::PartialXattrs;
use crate::tree::entry::Xattrs;

/// Entries that are stored without some of their attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OmittedAttributes {
    /// The kind of attribute, in words.
    pub what: &'static str,
    pub why: Text,
    pub count: u64,
    pub first: Vec<u8>,
}

/// Reasons that are kept apart.
const REASONS_MAX: usize = 10;

/// The paths that one reason applies to.
#[derive(Default)]
pub(super) struct AffectedPaths {
    count: u64,
    first: Vec<u8>,
    /// The last path. A file that changes is read several times, and must count once.
    last: Vec<u8>,
}

impl AffectedPaths {
    pub fn add(&mut self, path: &[u8]) {
        if self.count == 0 {
            self.first = path.to_vec();
        }
        if self.count == 0 || self.last != path {
            self.count += 1;
        }
        self.last = path.to_vec();
    }

    pub fn report(&self, what: &'static str, why: Text) -> OmittedAttributes {
        OmittedAttributes { what, why, count: self.count, first: self.first.clone() }
    }
}

#[derive(Default)]
pub(super) struct MissingXattrs(Mutex<BTreeMap<Text, AffectedPaths>>);

impl MissingXattrs {
    /// Returns the attributes that were read, and notes the error if some are missing.
    pub fn take(&self, path: &[u8], mut told: PartialXattrs) -> Xattrs {
        if let Some(e) = told.missing {
            let mut all = self.0.lock();
            let why = Text::of(&e);
            if all.len() < REASONS_MAX || all.contains_key(&why) {
                all.entry(why).or_default().add(path);
            }
        }
        // Some file systems list a name twice.
        told.xattrs.dedup_by(|a, b| a.0 == b.0);
        told.xattrs
    }

    pub fn all(&self) -> Vec<OmittedAttributes> {
        let all = self.0.lock();
        all.iter().map(|(why, r)| r.report("extended attributes that cannot be read", why.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_attributes_are_counted_by_reason_and_a_file_read_twice_counts_once() {
        let (c, some) = (MissingXattrs::default(), vec![(b"user.a".to_vec(), b"1".to_vec())]);
        let told = |e: Option<i32>| PartialXattrs {
            xattrs: [&some[..], &some].concat(),
            missing: e.map(std::io::Error::from_raw_os_error),
        };
        for (path, error) in [("a", Some(5)), ("b", None), ("c", Some(5)), ("c", Some(5)), ("d", Some(75))] {
            assert_eq!(c.take(path.as_bytes(), told(error)), some);
        }
        let all: Vec<(u64, Vec<u8>)> = c.all().into_iter().map(|u| (u.count, u.first)).collect();
        assert_eq!(all, [(2, b"a".to_vec()), (1, b"d".to_vec())]);
    }
}
