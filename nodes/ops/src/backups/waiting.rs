//! A backup does not wait for a node that is offline or busy, but must say which sources it has left out. This file
//! groups them by node and reason, and reports when each group will be backed up.

use zoneward_base::message::Text;
use zoneward_model::planning::backup_queue::WaitReason;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::NodeId;

use crate::text::units::show_path;

/// Sources that wait for a node.
#[derive(Debug)]
pub struct WaitingSources {
    pub device: Option<NodeId>,
    pub name: String,
    pub how: WaitReason,
    /// The number of an earlier, unfinished checkpoint of these sources. The zone then does not remember the request.
    pub behind: Option<u64>,
    pub paths: Vec<String>,
    /// The paths, with their nodes if several have them.
    pub names: Vec<String>,
}

impl WaitingSources {
    /// Adds a source to the group that waits for the same node, for the same reason.
    pub fn add(all: &mut Vec<Self>, state: &State, device: Option<NodeId>, how: WaitReason, source: &Source) {
        Self::add_behind(all, state, device, how, source, None);
    }

    /// Like [`Self::add`], for a source that an earlier checkpoint may still hold.
    pub fn add_behind(
        all: &mut Vec<Self>,
        state: &State,
        device: Option<NodeId>,
        how: WaitReason,
        source: &Source,
        behind: Option<u64>,
    ) {
        let path = show_path(&source.path);
        let full = show_path(&state.full_name(source));
        let is_same = |group: &&mut Self| group.device == device && group.how == how && group.behind == behind;
        if let Some(group) = all.iter_mut().find(is_same) {
            group.names.push(full);
            group.paths.push(path);
            return;
        }
        let node = device.and_then(|id| state.nodes.get(&id));
        let name = node.map(|node| node.name.clone()).unwrap_or_default();
        all.push(Self { device, name, how, behind, paths: vec![path], names: vec![full] });
    }

    /// Says which node is waited for, and until when.
    pub fn text(&self) -> Text {
        let name = crate::errors::typed(&self.name);
        let said = self.how.text(&self.name);
        if let Some(seq) = self.behind
            && self.how != WaitReason::Nobody
        {
            return t!(
                "{said}: its checkpoint {seq} is unfinished, so this request was not queued. Try again after that \
                 backup ends"
            );
        }
        match self.how {
            WaitReason::Off => t!("{said}: will be backed up when it is online again"),
            WaitReason::NoTarget => t!("{said}: will be backed up when it can reach a target"),
            WaitReason::Unasked => {
                t!("{said}: it is backed up by the zone's schedules, or by a manual backup while zoneward up is \
                     running here")
            }
            WaitReason::Draining => t!("{said}: will be backed up after zoneward node drain {name} --undo"),
            WaitReason::Standby => t!("{said}: will be backed up after zoneward node standby {name} --undo"),
            WaitReason::Faulty => {
                t!("{said}: will be backed up after zoneward node mark-faulty {name} --undo, or node replace")
            }
            WaitReason::Busy | WaitReason::RollingBack => t!("{said}: this backup does not wait for it"),
            WaitReason::Nobody => {
                t!(
                    "{}: {said}: zoneward node invite --as NODE, source set PATH --node NAME, or source remove",
                    Text::join(self.names.iter(), ", ")
                )
            }
        }
    }

    pub fn json(&self) -> serde_json::Value {
        let name = if self.device.is_some() { Some(&self.name) } else { None };
        serde_json::json!({"device": name, "id": self.device, "why": self.how.word(), "sources": self.paths, "behind": self.behind})
    }
}
