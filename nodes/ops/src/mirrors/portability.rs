//! A source that works on one node may not work on another: its commands need consent there, its snapshots need a file
//! system, and special permissions or subvolumes are not mirrored. These checks detect that before a move.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_restore::mirror::PathSample;
use zoneward_restore::mirror::moving::{MirrorExtras, Readiness, is_on_btrfs, is_subvolume};
use zoneward_sectors::ids::NodeId;
use zoneward_sources::excludes::restricted;

use super::word;
use crate::OpContext;
use crate::text::units::show_path;

/// The first three names, as a list.
fn some(names: &PathSample) -> String {
    let mut shown = Vec::from_iter(names.first.iter().take(3).map(|name| show_path(name)));
    if names.count > 3 {
        shown.push("…".into());
    }
    shown.join(", ")
}

/// Why a node could not back the source up.
pub(super) fn obstacle(state: &State, source: &Source, to: NodeId, ready: Readiness) -> Option<Text> {
    let device = state.label(to);
    let name = word(&state.full_name(source));
    if !ready.allows_commands {
        return Some(t!(
            "the source runs commands during its backups. Review them, and allow them on {device}: zoneward source \
             allow {name}"
        ));
    }
    if !ready.has_snapshots {
        return Some(t!(
            "the mirror on {device} does not support the source's snapshot type: zoneward source set {name} \
             --snapshot auto"
        ));
    }
    None
}

/// The warnings about what a mirror does not get. `live` is the source's folder, if that is on this node.
pub(super) fn losses(cx: &OpContext, source: &Source, to: NodeId, as_stored: bool, live: Option<&Path>) -> Vec<Text> {
    let extras = match cx.read_zone(|zone| Ok(MirrorExtras::of(zone, source)?)) {
        Ok(extras) => extras,
        Err(e) => return vec![t!("cannot determine which special permissions the mirror will not keep: {}", e.what)],
    };
    let state = cx.state();
    let mut all = Vec::new();
    if extras.with_rights.count > 0 && !as_stored {
        all.push(t!(
            "special permissions, such as those of {1}, are not copied to {0}. To keep them, run on both nodes: \
             zoneward mirror set {2} --as-stored",
            state.label(to),
            some(&extras.with_rights),
            word(&state.full_name(source))
        ));
    }
    for inner in state.sources.values().filter(|inner| restricted::path_in(&state, source, inner).is_some()) {
        let inner = show_path(&inner.path);
        all.push(t!(
            "the mirror will not include the source {inner}, which is write-only or restricted to other targets"
        ));
    }
    let Some(live) = live else { return all };
    let has_subvolumes = is_subvolume(live) || (is_on_btrfs(live) && extras.subvolumes.count > 0);
    if has_subvolumes {
        let names = if is_subvolume(live) { live.display().to_string() } else { some(&extras.subvolumes) };
        all.push(t!("btrfs subvolumes become plain folders, on this node too: {names}"));
    }
    all
}
