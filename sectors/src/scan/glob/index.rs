//! Narrows a long list of patterns down to the few that may match a path, so that a scan need not try each in turn.
//!
//! The index only rules patterns out. Whether one matches is always decided by [`Pattern::fits`].

use std::collections::HashMap;

use super::{GlobComponent, GlobToken, Pattern, components};

/// Positions in the list of patterns. Each pattern is in exactly one of the fields.
#[derive(Clone, Debug, Default)]
pub(super) struct PatternIndex {
    /// Patterns that end in a name without wildcards, such as `app/Cache`, by that name.
    by_name: HashMap<Vec<u8>, Vec<usize>>,
    /// Patterns such as `cache/*`, whose last component says nothing about a name, by their deepest plain folder.
    by_folder: HashMap<Vec<u8>, Vec<usize>>,
    /// All others, such as `*.tmp`, with the pairs that a matching name must contain.
    by_pairs: Vec<(BytePairs, usize)>,
}

/// A Bloom filter of the adjacent bytes in a name. A slash stands for its start and its end.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct BytePairs(u128);

impl BytePairs {
    fn add(&mut self, first: u8, second: u8) {
        let hash = u32::from(u16::from_le_bytes([first, second])).wrapping_mul(0x9e37_79b1);
        self.0 |= 1 << (hash >> 25);
    }

    fn of_name(name: &[u8]) -> Self {
        let mut pairs = Self::default();
        let mut previous = b'/';
        for byte in name {
            pairs.add(previous, *byte);
            previous = *byte;
        }
        pairs.add(previous, b'/');
        pairs
    }

    /// The pairs that no wildcard separates.
    fn of_glob(tokens: &[GlobToken]) -> Self {
        let mut pairs = Self::default();
        let mut previous = Some(b'/');
        for token in tokens.iter().chain(&[GlobToken::Char('/')]) {
            let GlobToken::Char(c) = token else {
                previous = None;
                continue;
            };
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                if let Some(previous) = previous.replace(byte) {
                    pairs.add(previous, byte);
                }
            }
        }
        pairs
    }

    fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl PatternIndex {
    pub fn new(patterns: &[Pattern]) -> Self {
        let mut index = Self::default();
        for (position, pattern) in patterns.iter().enumerate() {
            let pairs = match pattern.components.last() {
                Some(GlobComponent::Name(name)) => {
                    index.by_name.entry(name.clone()).or_default().push(position);
                    continue;
                }
                Some(GlobComponent::Glob(tokens)) => BytePairs::of_glob(tokens),
                Some(GlobComponent::Any) | None => BytePairs::default(),
            };
            match pattern.components.iter().rfind(|component| matches!(component, GlobComponent::Name(_))) {
                Some(GlobComponent::Name(folder)) if pairs == BytePairs::default() => {
                    index.by_folder.entry(folder.clone()).or_default().push(position);
                }
                _ => index.by_pairs.push((pairs, position)),
            }
        }
        index
    }

    /// The positions of all patterns that match this path, and of a few others. One may come twice.
    pub fn candidates(&self, path: &[u8]) -> impl Iterator<Item = usize> {
        let mut names = components(path);
        let name = names.next_back().unwrap_or_default();
        let pairs = BytePairs::of_name(name);
        let by_name = self.by_name.get(name).into_iter().flatten();
        let folders = (!self.by_folder.is_empty()).then_some(names).into_iter().flatten();
        let by_folder = folders.filter_map(|folder| self.by_folder.get(folder)).flatten();
        let by_pairs = self.by_pairs.iter().filter(move |(needed, _)| pairs.contains(*needed));
        by_name.chain(by_folder).chain(by_pairs.map(|(_, position)| position)).copied()
    }
}
