//! Keeps erased paths out of later backups. An erasure names the sources that had a path when it was ordered. A source
//! that comes to contain the path later must exclude it too.
//!
//! The pattern of an erased path comes after every negated pattern, and leaves a list only if it is removed by name.

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_zone::util::paths::is_within;

use crate::errors::{Failure, table, typed};
use crate::paths::patterns::escaped;
use crate::text::units::show_path;

/// A path inside a source, from the root of its node.
pub(crate) fn full_path(source: &Source, inside: &[u8]) -> Vec<u8> {
    let top = source.path.strip_suffix(b"/").unwrap_or(&source.path);
    if inside.is_empty() { source.path.clone() } else { [top, b"/", inside].concat() }
}

/// The pattern that excludes exactly this path. There is none for a path that is not UTF-8.
pub(crate) fn pattern(path: &[u8]) -> Option<String> {
    let names = str::from_utf8(path).ok()?.split('/').filter(|name| !name.is_empty());
    Some(names.map(|name| format!("/{}", escaped(name))).collect())
}

/// The paths on the nodes of a source that are being erased (true), or are erased and still excluded (false).
fn erased_near(state: &State, source: &Source) -> Vec<(Vec<u8>, bool)> {
    let mut all = Vec::new();
    for erasure in state.erasures() {
        let is_open = erasure.verified_ms.is_none();
        for erased in &erasure.order.paths {
            let Some(holder) = state.source_ever(erased.source) else { continue };
            let path = full_path(holder, &erased.path);
            let is_excluded = pattern(&path).is_some_and(|pattern| holder.excludes.contains(&pattern));
            let is_same_node = holder.nodes.is_empty() || holder.nodes.iter().any(|node| source.is_on(*node));
            if is_same_node && (is_open || is_excluded) {
                all.push((path, is_open));
            }
        }
    }
    all
}

/// Refuses a source at or below a path that is being erased.
pub(super) fn refuse_inside(state: &State, source: &Source) -> Result<(), Failure> {
    if !erased_near(state, source).iter().any(|(path, is_open)| *is_open && is_within(&source.path, path)) {
        return Ok(());
    }
    Err(being_erased(&source.path))
}

fn being_erased(path: &[u8]) -> Failure {
    let what = t!("{} is being erased, and cannot be backed up until that is done", show_path(path));
    Failure::new(table::CHANGE_REFUSED, what).help("zoneward erase --status")
}

/// Gives a source the patterns for the erased paths inside it.
pub(super) fn exclude(state: &State, source: &mut Source) {
    for (path, _) in erased_near(state, source) {
        if path != source.path
            && is_within(&path, &source.path)
            && let Some(pattern) = pattern(&path)
        {
            enforce(&mut source.excludes, &pattern);
        }
    }
}

/// Puts a pattern into a list so that no negated pattern cancels it.
pub(crate) fn enforce(excludes: &mut Vec<String>, pattern: &str) {
    if !excludes.iter().rev().take_while(|other| !other.starts_with('!')).any(|other| other == pattern) {
        excludes.retain(|other| other != pattern);
        excludes.push(pattern.to_owned());
    }
}

/// Keeps the patterns of erased paths in force when the list of a source changes. Only one that is among `removed` goes,
/// once its erasure is done. Returns a note for each that the new list lacked.
pub(super) fn keep_excluded(
    state: &State,
    before: &Source,
    source: &mut Source,
    removed: &[String],
) -> Result<Vec<Text>, Failure> {
    let mut notes = Vec::new();
    for erasure in state.erasures() {
        for erased in &erasure.order.paths {
            let Some(holder) = state.source_ever(erased.source) else { continue };
            let path = full_path(holder, &erased.path);
            let Some(pattern) = pattern(&path).filter(|pattern| before.excludes.contains(pattern)) else { continue };
            let shown = show_path(&path);
            if !source.excludes.contains(&pattern) {
                if erasure.verified_ms.is_none() && removed.contains(&pattern) {
                    return Err(being_erased(&path));
                }
                if removed.contains(&pattern) {
                    continue;
                }
                notes.push(t!(
                    "{shown} stays excluded, because it was erased. To back it up again, use --no-exclude {}",
                    typed(&pattern)
                ));
            }
            enforce(&mut source.excludes, &pattern);
        }
    }
    Ok(notes)
}
