//! Finishes the tar of a batch of small files. Asking other nodes for each file would take a round trip each, so they
//! are asked once, when all files are read. The members whose content they have stored are then taken out again.

use std::ops::Range;

use super::unit::{HERE, PackUnit, UnitEvent};
use super::work::PackWorker;
use crate::tree::entry::Extent;

/// Smaller files are not worth a question, bytes.
const ASKED_MIN: u64 = 4 << 10;

impl PackWorker<'_> {
    /// `members` has the range in `tar` for each event that may have one, after the event's index. They cover all of it.
    pub(super) fn finish_members(&self, unit: &mut PackUnit, tar: &mut Vec<u8>, members: Vec<(usize, Range<usize>)>) {
        let new = unit.news.iter().filter_map(|event| match event {
            UnitEvent::Entry(entry) => match entry.extents.first()? {
                Extent::Data { sector: HERE, len, fingerprint, .. } if len >= ASKED_MIN => Some(fingerprint),
                _ => None,
            },
            _ => None,
        });
        let is_any_found = self.shared.ask_other_nodes(new);
        let mut removed = 0;
        for (event, member) in members {
            let (UnitEvent::Entry(entry) | UnitEvent::Link(entry, _)) = &mut unit.news[event] else { continue };
            if is_any_found
                && let [Extent::Data { sector: HERE, offset, len, fingerprint }] = &mut entry.extents.in_memory()[..]
            {
                *offset -= removed as u64;
                if let Some(stored) = self.shared.known(fingerprint, *len as usize) {
                    entry.extents = vec![stored].into();
                    removed += member.len();
                    continue;
                }
            }
            if removed > 0 {
                tar.copy_within(member.clone(), member.start - removed);
            }
            unit.links.note(entry, member.start - removed..member.end - removed);
        }
        tar.truncate(tar.len() - removed);
    }
}
