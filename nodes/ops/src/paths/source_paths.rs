//! Paths of sources, as a person types them.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State, TargetRecord};
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_sources::kinds::folder::not_storable;
use zoneward_sources::link::{FollowedPaths, follow};
use zoneward_targets::Url;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::mounts::probe::refuse_silent;
use zoneward_zone::util::log::chain;

use crate::errors::{Failure, table};

/// The failure for a path or id that means no source.
pub fn no_source(shown: &str) -> Failure {
    // People type URLs with passwords in place of a source's name.
    let parts = shown.split_once("://").and_then(|(kind, rest)| Some((kind, rest.rsplit_once('@')?.1)));
    let shown = parts.map_or_else(|| shown.to_owned(), |(kind, place)| format!("{kind}://…@{place}"));
    Failure::new(table::NO_SUCH_SOURCE, t!("{shown} is not a source"))
        .help("zoneward source ls lists the sources; zoneward find PATTERN searches for files")
        .missing("no source has this id")
}

/// The path under which a source is stored, and a warning about it. Links above it are followed now, and its own at
/// each backup, unless others could change it.
pub(crate) fn kept(state: &State, me: NodeId, path: &Path) -> Result<(PathBuf, Option<Text>), Failure> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    refuse_silent(&absolute, &|_| true, true, &crate::process::interrupt::stop()).map_err(ZoneError::from)?;
    let real = std::fs::canonicalize(path).map_err(|e| {
        Failure::new(table::SOURCE_UNREADABLE, t!("cannot read the source {}", path.display()))
            .why(Text::of(&e))
            .help("specify an existing path; zoneward source ls lists the configured sources")
    })?;
    if let Some(why) = not_storable(&real) {
        return Err(Failure::new(table::SOURCE_UNREADABLE, t!("{} cannot be a source", path.display())).why(why));
    }
    let is_source = |path: &Path| state.source_on(me, path.as_os_str().as_bytes()).is_some();
    let Some(link) = own_link(&absolute) else { return Ok((real, None)) };
    if is_source(&link) {
        return Ok((link, None));
    }
    let shown = link.display();
    let there = real.display();
    if is_source(&real) {
        let note = t!(
            "the link {shown} points to {there}, which is already a source and remains the source; to follow the \
             link instead: zoneward source remove {}, then zoneward backup {}",
            crate::i18n::next_commands::path(real.as_os_str().as_bytes()),
            crate::i18n::next_commands::path(link.as_os_str().as_bytes())
        );
        return Ok((real, Some(note)));
    }
    Ok(match follow(&link) {
        Ok(_) => (link, None),
        Err(e) => {
            let note = t!("{there} will be backed up, even if the link later points elsewhere: {}", chain(&e));
            (real, Some(note))
        }
    })
}

/// The folder targets that are in a source at this path, or around it. Only those `available` are touched: another may be
/// on a share that never answers.
pub fn targets_met(state: &State, path: &Path, available: impl Fn(TargetId) -> bool) -> Vec<String> {
    let source = real(path);
    let meets = |t: &&TargetRecord| match Url::parse_or_path(&t.url) {
        Ok(Url::File(dir)) => dir.canonicalize().is_ok_and(|dir| dir.starts_with(&source) || source.starts_with(&dir)),
        _ => false,
    };
    state.targets.values().filter(|t| available(t.id)).filter(meets).map(|t| t.name.clone()).collect()
}

/// The path if it is itself a link, with the links above it followed. Those of `/proc` are transient.
fn own_link(path: &Path) -> Option<PathBuf> {
    let link = path.parent()?.canonicalize().ok()?.join(path.file_name()?);
    (link.is_symlink() && !link.starts_with("/proc")).then_some(link)
}

/// Finds a source by its own path, one with links above it, or its current real path. The result has one for each node
/// among these sources that has the path.
pub fn find<'s>(among: &[&'s Source], path: &Path, followed: &FollowedPaths) -> Option<Vec<&'s Source>> {
    let sources_at = |path: &Path| {
        let all: Vec<_> = among.iter().copied().filter(|s| s.path == path.as_os_str().as_bytes()).collect();
        (!all.is_empty()).then_some(all)
    };
    if let Some(known) = sources_at(path) {
        return Some(known);
    }
    if !path.is_absolute() {
        return None;
    }
    let above = follow(path.parent()?).ok()?.path.join(path.file_name()?);
    if let Some(known) = sources_at(&above) {
        return Some(known);
    }
    let real = follow(path).ok()?.path;
    let leads_there = |s: &&Source| {
        let own = Path::new(OsStr::from_bytes(&s.path));
        own.is_absolute() && followed.follow(own).is_some_and(|led| led.made_ms.is_some() && led.path == real)
    };
    sources_at(&real).or_else(|| {
        let mut all = among.iter().copied().filter(leads_there);
        let only = all.next()?;
        if all.next().is_some() {
            return None;
        }
        Some(vec![only])
    })
}

/// Further names under which a path may be stored: with its links resolved, and in sources that are links to its
/// location.
pub fn other_names(state: &State, path: &Path) -> Vec<PathBuf> {
    let place = |path: &Path| if path.is_absolute() { follow(path).ok().map(|led| led.path) } else { None };
    // A link in a source is stored as one, and so comes before what it leads to.
    let itself = || Some(place(path.parent()?)?.join(path.file_name()?));
    let lies: Vec<PathBuf> = itself().into_iter().chain(place(path)).collect();
    let mut all = lies.clone();
    for s in state.sources.values().chain(state.former.values()) {
        let own = Path::new(OsStr::from_bytes(&s.path));
        let Some(top) = place(own) else { continue };
        let inside = lies.iter().filter_map(|at| at.strip_prefix(&top).ok());
        all.extend(inside.map(|rest| own.iter().chain(rest).collect::<PathBuf>()));
    }
    let mut seen = BTreeSet::from([path.to_owned()]);
    all.retain(|name| seen.insert(name.clone()));
    all
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_source_that_is_a_link_stays_one_and_links_above_it_are_followed() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir_all(top.join("real/docs")).unwrap();
        fs::create_dir(top.join("open")).unwrap();
        fs::write(top.join("real/f"), "f").unwrap();
        for (to, at) in [
            ("real", "link"),
            ("docs", "real/current"),
            ("f", "real/file"),
            ("nowhere", "lost"),
            ("../real/docs", "open/docs"),
        ] {
            symlink(to, top.join(at)).unwrap();
        }
        let state = State::default();
        let kept = |path: &str| kept(&state, NodeId([1; 16]), &top.join(path)).map(|(path, _)| path);
        for (path, want) in [
            ("link", "link"),
            ("link/", "link"),
            ("link/docs", "real/docs"),
            ("link/current", "real/current"),
            ("link/file", "real/file"),
            ("link/docs/..", "real"),
            ("open/docs", "open/docs"),
        ] {
            assert_eq!(kept(path).unwrap(), top.join(want), "{path}");
        }
        assert_eq!(kept("lost").unwrap_err().code, table::SOURCE_UNREADABLE.number);
        fs::set_permissions(top.join("open"), fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(kept("open/docs").unwrap(), top.join("real/docs"), "others may change the link");
    }
}
