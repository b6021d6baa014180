//! Tells before a move what the new device lacks, and what will not travel.

use std::path::Path;

use zoneward_consensus::model::{Source, State};
use zoneward_restore::mirror::Names;
use zoneward_restore::mirror::moving::{Extras, Readiness, is_on_btrfs, is_subvolume};
use zoneward_sectors::ids::NodeId;

use super::word;
use crate::Context;
use crate::units::show_path;

fn some(names: &Names) -> String {
    let first = names.first.iter().take(3).map(|name| show_path(name));
    Vec::from_iter(first.chain((names.count > 3).then(|| "…".into()))).join(", ")
}

/// Why a device could not back the source up.
pub(super) fn obstacle(state: &State, source: &Source, to: NodeId, ready: Readiness) -> Option<String> {
    let device = state.label(to);
    let name = word(&state.full_name(source));
    if !ready.allows_commands {
        return Some(format!(
            "the source has commands for its backups. Check them, and allow them on {device}: zoneward source allow {name}"
        ));
    }
    (!ready.has_snapshots).then(|| {
        format!("the mirror on {device} cannot have the source's kind of snapshot: zoneward source set {name} --snapshot auto")
    })
}

/// The warnings about what a mirror does not get. `live` is the source's folder, if that is on this device.
pub(super) fn losses(cx: &Context, source: &Source, to: NodeId, as_stored: bool, live: Option<&Path>) -> Vec<String> {
    let extras = match cx.read_zone(|zone| Ok(Extras::of(zone, source)?)) {
        Ok(extras) => extras,
        Err(e) => return vec![format!("it is not known which special rights will not travel: {}", e.what)],
    };
    let state = cx.state();
    let mut all = Vec::new();
    if extras.with_rights.count > 0 && !as_stored {
        all.push(format!(
            "special rights do not travel to {}, as those of {}. To keep them, type on both devices: zoneward mirror set {} --as-stored",
            state.label(to),
            some(&extras.with_rights),
            word(&state.full_name(source))
        ));
    }
    if let Some(live) = live.filter(|live| is_subvolume(live) || (is_on_btrfs(live) && extras.subvolumes.count > 0)) {
        let names = if is_subvolume(live) { live.display().to_string() } else { some(&extras.subvolumes) };
        all.push(format!("a btrfs subvolume becomes a plain folder, on this device too: {names}"));
    }
    all
}
