//! An incremental backup builds on earlier sectors. If only an offline target has those, such as a disk in rotation,
//! the available targets could not restore the new backup.
//!
//! Such a source is compared with its last reachable backup instead, and gets a full catalog. So each disk stores each
//! change once. If there is no space for that, the usual base stays, and the backup gets a warning.

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::planning::rotation::{WholeBackupFinder, out_of_reach, spare_space};
use zoneward_model::records::{State, TargetRecord};
use zoneward_sectors::ids::{LayerId, NodeId, SectorId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::util::paths::typed;

use crate::copies::first_target::first_target;

/// The unreachable sectors, and the space for storing their content again.
#[derive(Debug, Default)]
pub(crate) struct ReachableBase {
    far: Arc<BTreeSet<SectorId>>,
    /// `None` if the target does not report it.
    room: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct BaseReach {
    /// The sectors whose content is stored again.
    pub far: Arc<BTreeSet<SectorId>>,
    /// True if the usual base needs some of them.
    pub moves: bool,
    /// The base to use instead, if the source has a reachable one.
    pub older: Option<Vec<LayerId>>,
    pub note: Option<Text>,
}

impl ReachableBase {
    /// `answers` tells whether one of some other nodes responds. A target that such a node reads is not offline.
    pub fn of(zone: &Zone, answers: &dyn Fn(&[NodeId]) -> bool) -> Self {
        let state = zone.state();
        let mut absent = zone.absent();
        if state.only_among(&absent).is_empty() {
            return Self::default();
        }
        absent.retain(|id| {
            let readers = state.targets.get(id).into_iter().flat_map(|t| &t.reached_by);
            let others: Vec<NodeId> = readers.copied().filter(|node| *node != zone.node()).collect();
            others.is_empty() || !answers(&others)
        });
        // Without a target, the packer says why.
        let Ok(first) = first_target(zone) else { return Self::default() };
        let Some(first) = state.targets.get(&first) else { return Self::default() };
        let room = zone.target(first.id).and_then(|t| t.capabilities().free_bytes).map(spare_space);
        Self { far: Arc::new(out_of_reach(state, &absent, first)), room }
    }

    /// Decides for a source whose usual base is this one, and takes the space that it needs.
    pub(super) fn decide(&mut self, state: &State, source: SourceId, base: &[LayerId]) -> BaseReach {
        let stays = BaseReach { far: self.far.clone(), ..BaseReach::default() };
        if self.far.is_empty() {
            return stays;
        }
        let needed = state.needed_by(base).0;
        let far = &needed & &self.far;
        if far.is_empty() {
            return stays;
        }
        let near = &state.sectors_on(|_| true) - &self.far;
        let older =
            WholeBackupFinder::new(state, near).last(&state.complete(), source).map(|(_, task)| task.layers.clone());
        let bytes =
            |all: &BTreeSet<SectorId>| all.iter().filter_map(|s| state.sectors.get(s)).map(|s| s.raw_len).sum::<u64>();
        // The older backup has sectors of its own for much of the same content.
        let only_in_older = &state.needed_by(older.iter().flatten()).0 - &needed;
        let bytes_again = bytes(&far).saturating_sub(bytes(&only_in_older));
        let absent = state.targets_with(&far);
        if let Some(room) = &mut self.room {
            if bytes_again > *room {
                return BaseReach { note: absent.first().map(|t| no_room(t)), ..BaseReach::default() };
            }
            *room -= bytes_again;
        }
        // A disk in rotation is expected to be offline.
        let note = absent.iter().find(|t| !t.is_swapped()).map(|t| stored_again(t));
        BaseReach { moves: true, older, note, ..stays }
    }
}

fn no_room(absent: &TargetRecord) -> Text {
    t!(
        "restoring it requires target {}, which is offline: there is not enough space here to store its data again",
        absent.name
    )
}

fn stored_again(absent: &TargetRecord) -> Text {
    let said = t!("data that exists only on target {} is stored again, because that target is offline", absent.name);
    if !absent.is_disk() {
        return said;
    }
    let advice = t!(
        "If you rotate disks, set this for each of them: zoneward target set {} --swap-every 7d",
        typed(&absent.name)
    );
    t!("{said}. {advice}")
}
