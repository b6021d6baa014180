//! A recovered state was written before its own head, so its records of the targets' heads are out of date. This file
//! replaces them with the heads that the recovery has read. A target that could not be read gets no record, until the
//! zone sees it again.

use std::collections::BTreeMap;

use zoneward_backup::heads::headchain::SignedHead;
use zoneward_backup::heads::lineage::{HeadRecord, is_own};
use zoneward_model::records::State;
use zoneward_sectors::ids::{TargetId, ZoneAlias};

/// A head that the search has read, on a target that it has listed.
pub(super) struct SeenHead {
    pub head: SignedHead,
    pub alias: ZoneAlias,
    /// The target holds the zone metadata that the head names, including its base.
    pub has_system_data: bool,
}

pub(super) type SeenHeads = BTreeMap<TargetId, SeenHead>;

/// The records of the heads that belong to the history of `state`, whose `head` must be the one that led to it. A head
/// of another history gets none, so that no backup replaces it.
pub(super) fn own_records(state: &State, seen: &SeenHeads) -> Vec<(TargetId, HeadRecord)> {
    let mut records = Vec::new();
    for (target, SeenHead { head, alias, has_system_data }) in seen {
        if is_own(state, &[], *target, head)
            && let Some(record) = HeadRecord::of(state, *alias, head, *has_system_data)
        {
            records.push((*target, record));
        }
    }
    records
}

pub(super) fn record_own(state: &mut State, seen: &SeenHeads) {
    for (target, record) in own_records(state, seen) {
        record.put_into(state, target);
    }
}
