//! Finds the source that a typed path, name or id means.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_model::records::Source;
use zoneward_model::sources::path_clashes::AmbiguousPath;
use zoneward_ops::errors::Failure;
use zoneward_ops::paths::source_paths;
use zoneward_ops::paths::stored_names::typed;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

/// An active source, by its path, name, id or id prefix.
pub(crate) fn find_source(zone: &Zone, text: &OsStr) -> Result<SourceId, Failure> {
    let state = zone.state();
    let id = find_source_ever(zone, text)?;
    let Some(removed) = state.former.get(&id) else { return Ok(id) };
    // A repeated `source remove` must not hit another node's source. In a zone of level 1, the source has moved.
    let is_bare = typed(zone, Path::new(text))?.0.is_none() && !is_id(text, id);
    if !is_bare || state.separates_devices() {
        return Err(no_source(text));
    }
    let moved = state.sources_at(&removed.path).pop();
    moved.map(|s| s.id).ok_or_else(|| no_source(text))
}

/// Like [`find_source`], and also finds a removed source that checkpoints still hold.
pub(crate) fn find_source_ever(zone: &Zone, text: &OsStr) -> Result<SourceId, Failure> {
    let state = zone.state();
    let (device, path) = typed(zone, Path::new(text))?;
    let on = device.unwrap_or(zone.node());
    let path = Path::new(OsStr::from_bytes(&path));
    let groups = [(&state.sources, true), (&state.former, true), (&state.sources, false), (&state.former, false)];
    for (all, is_on) in groups.into_iter().filter(|(_, is_on)| *is_on || device.is_none()) {
        let among: Vec<&Source> = all.values().filter(|s| s.is_on(on) == is_on).collect();
        let found = source_paths::find(&among, path, &Default::default()).unwrap_or_default();
        let Some(newest) = found.iter().max_by_key(|s| s.added_ms) else { continue };
        if found.iter().any(|s| s.clashes(newest)) {
            return Err(AmbiguousPath(found.iter().map(|s| state.full_name(s)).collect()).into());
        }
        return Ok(newest.id);
    }
    let mut fits = state.sources_ever().filter(|s| is_id(text, s.id));
    match (fits.next(), fits.next()) {
        (Some(s), None) => Ok(s.id),
        _ => Err(no_source(text)),
    }
}

fn is_id(text: &OsStr, id: SourceId) -> bool {
    text.len() >= 4 && id.to_string().as_bytes().starts_with(&text.as_bytes().to_ascii_lowercase())
}

fn no_source(text: &OsStr) -> Failure {
    source_paths::no_source(&show_path(text.as_bytes()))
}
