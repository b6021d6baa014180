//! Any node can add a folder to the zone as a source of this one. That must not be enough to read this node's files.
//!
//! So the folder, with links followed, must be in a path that is allowed here. The one exception is a network share on
//! which another node has the same source. A refusal must reveal nothing about the path, not even whether it exists.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use zoneward_model::records::{RootMount, Source, SourceMounts, State};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::allowlist::Consent;
use zoneward_zone::util::log::dropped;

use crate::consent::allowed;
use crate::kinds::folder::mounts::{is_on_share, share_of};
use crate::link::{FollowedPaths, follow};
use crate::{ReadingDevice, live_path, source_path};

/// Whether a path is an allowed one, or leads into one. A link that was allowed itself may lead anywhere.
pub fn is_listed(allowed: &BTreeSet<PathBuf>, place: &Path) -> bool {
    leads_into(allowed, place, &FollowedPaths::default())
}

fn leads_into(allowed: &BTreeSet<PathBuf>, place: &Path, followed: &FollowedPaths) -> bool {
    if allowed.contains(place) {
        return true;
    }
    let Ok(live) = follow(place) else { return false };
    if allowed.iter().any(|path| live.path.starts_with(path)) {
        return true;
    }
    // An allowed path may have links too. They are followed last, because that needs file system access.
    for path in allowed {
        if let Some(led) = followed.follow(path)
            && live.path.starts_with(&led.path)
        {
            return true;
        }
    }
    false
}

/// Whether a path is on a network share on which another node has this source too.
fn is_common(me: NodeId, source: &Source, place: &Path) -> bool {
    let others: Vec<&SourceMounts> =
        source.grounds.iter().filter(|(node, _)| **node != me).map(|(_, ground)| ground).collect();
    if others.is_empty() {
        return false;
    }
    let Some(share) = share_at(place) else { return false };
    others.iter().any(|ground| is_on_share(ground, &share))
}

fn share_at(place: &Path) -> Option<RootMount> {
    share_of(&follow(place).ok()?.path)
}

/// Records in a new source for other nodes the network share on which this one finds it.
pub fn note_share(state: &State, me: NodeId, source: &mut Source) {
    let is_for_others = source.nodes != [me];
    let is_new = !state.sources.contains_key(&source.id);
    if is_for_others
        && is_new
        && let Some(place) = live_path(state, me, &source.path)
        && let Some(share) = share_at(&place)
    {
        source.grounds.insert(me, SourceMounts { root: Some(share), ..SourceMounts::default() });
    }
}

/// Whether this node may read a source; `None` if it is not one of its readers.
pub fn is_permitted(
    consent: Consent<'_>,
    source: &Source,
    followed: &FollowedPaths,
) -> Result<Option<bool>, ZoneError> {
    if source.workload().is_some() && source.is_on(consent.me) {
        return Ok(Some(allowed::has_workload(consent.home, source, allowed::WorkloadUse::Read)?));
    }
    let Some(place) = consent.state.folder_read_by(consent.me, source) else {
        return Ok(None);
    };
    Ok(Some(
        consent.lists(&place)?
            || leads_into(&consent.paths()?, &place, followed)
            || is_common(consent.me, source, &place),
    ))
}

/// Fails unless this node may read a source. The refusal reveals nothing about the path to the zone.
pub(super) fn require(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    let ReadingDevice { home, state, node: me } = here;
    let consent = Consent { home, state, me };
    consent.begin();
    if let Some(place) = live_path(state, me, &source.path)
        && !consent.lists(&place)?
        && !is_listed(&consent.paths()?, &place)
    {
        if !is_common(me, source, &place) {
            return Err(ZoneError::PathNotAllowed { path: source_path(source), device: state.label(me) });
        }
        // The path stays allowed when the other node leaves the zone.
        dropped("allow a source on a common share", consent.allow(&place));
    }
    Ok(())
}
