//! Decides whether this node may read a source now.
//!
//! Any node can add a source to the zone's state, or make a write-only one readable. So the state alone must not make
//! this node give its data away. A source is admitted only if it belongs to this node, is allowed here, and passes the
//! checks of its kind. A location that was stored write-only stays so until a user here decides otherwise.
//!
//! The proof is an [`Admitted`], which only this module can make. [`crate::prepare`] and a load into a server take one.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::path::PathBuf;

use zoneward_model::records::{Source, State, TaskState};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::allowlist::Consent;

use crate::consent::allowed::{self, WorkloadUse};
use crate::link::follow;
use crate::{ReadingDevice, devices_of, live_path, source_path};

/// A source that this node may read now.
#[derive(Clone, Debug)]
pub struct Admitted(Source);

impl Deref for Admitted {
    type Target = Source;

    fn deref(&self) -> &Source {
        &self.0
    }
}

/// The checks of admission that differ between the kinds of sources. The provided methods are those of workloads.
pub(crate) trait AdmissionChecks {
    /// Fails unless somebody on this node has allowed the source. The error reveals nothing about its content.
    fn check_allowed(&self, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
        require_allowed(here, source, WorkloadUse::Read)
    }

    /// Fails if this node cannot read the source, or must never store it.
    fn check(&self, _: ReadingDevice<'_>, _: &Source) -> Result<(), ZoneError> {
        Ok(())
    }
}

/// Fails unless a source is this node's, and allowed here.
fn require_own(kind: &dyn AdmissionChecks, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    if !source.is_on(here.node) {
        // On this node the same name means other content.
        return Err(ZoneError::Elsewhere { path: source_path(source), devices: devices_of(here.state, source) });
    }
    kind.check_allowed(here, source)
}

/// Like [`admit_as`], for work that stores nothing. Only the consent is checked.
pub(crate) fn admit_to_probe_as(
    kind: &dyn AdmissionChecks,
    here: ReadingDevice<'_>,
    source: &Source,
) -> Result<Admitted, ZoneError> {
    require_own(kind, here, source)?;
    Ok(Admitted(source.clone()))
}

/// Admits a source that is about to be read. `kind` must be the kind of that source: [`crate::admit`] looks it up.
pub(crate) fn admit_as(
    kind: &dyn AdmissionChecks,
    here: ReadingDevice<'_>,
    source: &Source,
) -> Result<Admitted, ZoneError> {
    require_own(kind, here, source)?;
    kind.check(here, source)?;
    if source.write_only {
        keep_write_only(here, source)?;
    } else if is_kept_write_only(here, source)? {
        return Err(ZoneError::WasWriteOnly { path: source_path(source), device: here.state.label(here.node) });
    }
    Ok(Admitted(source.clone()))
}

/// Fails unless somebody on this node has allowed this use of a workload.
pub fn require_allowed(here: ReadingDevice<'_>, source: &Source, purpose: WorkloadUse) -> Result<(), ZoneError> {
    if !allowed::has_workload(here.home, source, purpose)? {
        return Err(ZoneError::PathNotAllowed { path: source_path(source), device: here.state.label(here.node) });
    }
    Ok(())
}

/// Remembers that a source of this node is write-only. Readable sources that are in it already stay as they are.
pub fn keep_write_only(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    let is_readable_here = |other: &&Source| other.id != source.id && other.is_on(here.node) && !other.write_only;
    let others = here.state.sources.values().filter(is_readable_here);
    let readable = || others.map(|other| (other.id, place_of(here, other))).collect();
    Ok(consent(here).close(source.id, &place_of(here, source), readable)?)
}

/// The sources that were stored by the nodes which a recovered node replaces. Those nodes may have refused the rest.
/// `state` is that of the lost zone. With `replaces` as `None`, all nodes are replaced.
pub fn stored_by_replaced(state: &State, replaces: Option<NodeId>) -> BTreeSet<SourceId> {
    let stored = BTreeSet::from_iter(state.layers.values().map(|layer| layer.source));
    let mut found = BTreeSet::new();
    for source in state.sources_ever() {
        if stored.contains(&source.id) && was_read_by_replaced(state, source, replaces) {
            found.insert(source.id);
        }
    }
    found
}

/// A source has a mount record for each node that has read it. One without any counts as read by every node.
fn was_read_by_replaced(state: &State, source: &Source, replaces: Option<NodeId>) -> bool {
    if source.grounds.is_empty() {
        return true;
    }
    for reader in source.grounds.keys() {
        // A node that has left has handed its sources over.
        let has_left = !state.nodes.contains_key(reader);
        let is_replaced = replaces.is_none() || replaces == Some(*reader);
        if has_left || (is_replaced && source.is_on(*reader)) {
            return true;
        }
    }
    false
}

/// Gives the state directory of a recovered node its consent. A source stays write-only if its last backup is, or if
/// the lost node has refused to store it otherwise.
pub fn adopt(here: ReadingDevice<'_>, inherited: &BTreeSet<SourceId>) -> Result<(), ZoneError> {
    consent(here).adopt(inherited)?;
    for source in here.state.sources.values().filter(|source| source.is_on(here.node)) {
        if is_stored_write_only(here.state, source.id)
            || last_refusal(here.state, source.id) == Some(ZoneError::WAS_WRITE_ONLY)
        {
            keep_write_only(here, source)?;
        }
    }
    Ok(())
}

/// Whether a part of the source's newest catalog layer is in a write-only sector.
fn is_stored_write_only(state: &State, source: SourceId) -> bool {
    let Some(version) = state.newest_version_or_part(source) else { return false };
    let Some(layer) = state.layers.get(&version.layer) else { return false };
    let mut sectors = layer.parts.iter().filter_map(|part| state.sectors.get(&part.sector));
    sectors.any(|sector| sector.write_only)
}

/// The error number of a source's refusal, unless it was read since.
pub fn last_refusal(state: &State, source: SourceId) -> Option<u16> {
    for checkpoint in state.history().rev() {
        if let Some(refused) = checkpoint.refused.iter().find(|refusal| refusal.source == source && !refusal.was_away())
        {
            return Some(refused.code);
        }
        if checkpoint.content_of(source).is_some_and(|task| task.state == TaskState::Done) {
            return None;
        }
    }
    None
}

/// Whether this node refuses to store a source so that the zone can read it.
pub fn is_kept_write_only(here: ReadingDevice<'_>, source: &Source) -> Result<bool, ZoneError> {
    Ok(!consent(here).may_be_readable(source.id, || place_of(here, source))?)
}

/// Records that a user on this node has chosen to let the zone read a source's backups.
pub fn allow_readable(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    Ok(consent(here).reopen(source.id, || place_of(here, source))?)
}

/// Records that a user on this node has added a source. It may be readable, unless it replaces a write-only one.
pub fn allow_readable_inside(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    Ok(consent(here).except(source.id, || place_of(here, source))?)
}

fn consent(here: ReadingDevice<'_>) -> Consent<'_> {
    Consent { home: here.home, state: here.state, me: here.node }
}

/// The folder that a source leads to, or else its name.
fn place_of(here: ReadingDevice<'_>, source: &Source) -> PathBuf {
    let Some(folder) = live_path(here.state, here.node, &source.path) else { return source_path(source) };
    match follow(&folder) {
        Ok(led) => led.path,
        Err(_) => folder,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;
    use std::path::Path;

    use super::*;
    use crate::admit;
    use zoneward_zone::home::allowlist::begin_with;

    const ME: NodeId = NodeId([1; 16]);

    fn source(id: u8, path: &Path) -> Source {
        Source::new(SourceId([id; 16]), path.as_os_str().to_owned().into_vec(), vec![ME])
    }

    #[test]
    fn only_a_person_here_makes_readable_what_was_write_only() {
        let home = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir().unwrap();
        let top = data.path().canonicalize().unwrap();
        let letters = top.join("letters");
        for folder in ["letters/public", "letters/private", "music"] {
            std::fs::create_dir_all(top.join(folder)).unwrap();
        }
        std::os::unix::fs::symlink("letters", top.join("link")).unwrap();
        begin_with(home.path(), std::slice::from_ref(&top)).unwrap();
        let mut state = State::default();
        let older = source(2, &letters.join("public"));
        state.sources.insert(older.id, older.clone());
        let here = ReadingDevice { home: home.path(), state: &state, node: ME };
        let is_refused = |source: &Source| match admit(here, source) {
            Err(ZoneError::WasWriteOnly { .. }) => true,
            other => other.map(|_| false).unwrap(),
        };
        let switched = source(1, &letters);
        let inner = source(3, &letters.join("private"));
        assert!(!is_refused(&Source { write_only: true, ..switched.clone() }));
        let added_again = source(4, &letters);
        let moved = source(2, &letters.join("private"));
        for other in [&switched, &inner, &added_again, &moved, &source(5, &top.join("link"))] {
            assert!(is_refused(other), "{}", source_path(other).display());
        }
        assert!(!is_refused(&older) && !is_refused(&source(6, &top.join("music"))));

        allow_readable_inside(here, &inner).unwrap();
        allow_readable_inside(here, &added_again).unwrap();
        assert!(!is_refused(&inner) && is_refused(&added_again));
        assert!(!is_refused(&Source { write_only: true, ..inner.clone() }) && is_refused(&inner));
        allow_readable(here, &switched).unwrap();
        assert!(!is_refused(&switched) && is_refused(&inner));
        allow_readable(here, &inner).unwrap();
        assert!(!is_refused(&inner));
    }
}
