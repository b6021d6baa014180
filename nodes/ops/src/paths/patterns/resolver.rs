//! Resolves typed patterns against the links of a source and the current folder. A pattern that matches nothing gets a
//! warning with a form that would match.

use std::env::current_dir;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::scan::glob::{Excludes, SPECIAL};
use zoneward_sources::kinds::folder::pattern_check::{leads_past, unfit};
use zoneward_sources::link::follow;
use zoneward_zone::errors::ZoneError;

use super::{LinkResolver, PatternRefusal};
use crate::text::escape::one_line;

pub struct PatternResolver {
    /// Its own path, and the resolver for it.
    top: PathBuf,
    links: LinkResolver,
    /// Its real path, and its resolver. Nothing if another node reads it.
    place: Option<(PathBuf, LinkResolver)>,
    /// Patterns as they were typed, and as they are stored.
    taken: Vec<(String, String)>,
    /// The user's current directory.
    here: Option<PathBuf>,
}

#[derive(Debug, Default)]
pub struct PatternNotes {
    /// How they are understood, or have to be written.
    pub meant: Vec<Text>,
    /// Those that match nothing now.
    pub unfit: Vec<String>,
}

impl PatternResolver {
    /// For a source at `path` that these nodes read: all if there are none.
    pub fn of(path: &[u8], nodes: &[NodeId], me: NodeId) -> Self {
        let top = PathBuf::from(OsStr::from_bytes(path));
        let here = top.is_absolute() && (nodes.is_empty() || nodes.contains(&me));
        let place = if here { follow(&top).ok().map(|led| led.path) } else { None };
        let place = place.map(|at| (at.clone(), LinkResolver::of(at.as_os_str().as_bytes(), nodes, me)));
        Self { top, links: LinkResolver::of(path, nodes, me), place, taken: Vec::new(), here: current_dir().ok() }
    }

    /// The same for a caller without a current directory on this machine.
    pub fn elsewhere(self) -> Self {
        Self { here: None, ..self }
    }

    /// Checks patterns, and resolves them against the source.
    pub fn take(&mut self, given: &[String]) -> Result<Vec<String>, PatternRefusal> {
        Excludes::with_negation(given)?;
        let led = given.iter().map(|p| self.led(p)).collect::<Result<Vec<_>, _>>()?;
        // Folder names were inserted, which may contain anything.
        Excludes::with_negation(&led)?;
        self.taken.extend(given.iter().cloned().zip(led.iter().cloned()));
        Ok(led)
    }

    /// A pattern as the source stores it: by its own path, wherever a link leads.
    pub fn led(&mut self, pattern: &str) -> Result<String, ZoneError> {
        if let Some(absolute) = pattern.strip_prefix('!').filter(|rest| rest.starts_with('/')) {
            return Ok(format!("!{}", self.led(absolute)?));
        }
        let led = self.links.led(pattern)?;
        match &mut self.place {
            Some((at, links)) if *at != self.top => {
                let there = links.led(&led)?;
                Ok(moved(&there, at, &self.top).unwrap_or(led))
            }
            _ => Ok(led),
        }
    }

    /// A relative pattern that leads from the current directory into the source through a link.
    #[allow(clippy::wrong_self_convention, reason = "no conversion: the pattern is read from the current folder")]
    pub fn from_here(&mut self, pattern: &str) -> Option<String> {
        if pattern.starts_with(['/', '!']) || !pattern.trim_end_matches('/').contains('/') {
            return None;
        }
        let typed = format!("{}/{pattern}", escaped(self.here.as_ref()?)?);
        let led = self.led(&typed).ok().filter(|led| *led != typed)?;
        moved(&led, &self.top, &self.top)
    }

    /// Checks whether the new patterns match anything, except those that the source had before. Corrects those that
    /// match only from the current directory.
    pub fn look(&mut self, all: &mut [String], before: &[String]) -> PatternNotes {
        let mut notes = PatternNotes::default();
        let Some((place, _)) = &self.place else { return notes };
        let top = self.top.clone();
        let place = place.clone();
        let mut taken = std::mem::take(&mut self.taken);
        taken.retain(|(typed, led)| {
            let here = self.from_here(typed).filter(|here| before.contains(here));
            // It was corrected before.
            if let Some(here) = &here {
                put(all, led, here);
            }
            here.is_none() && !before.contains(led)
        });
        let led: Vec<String> = taken.iter().map(|(_, led)| led.clone()).collect();
        let stop = crate::process::interrupt::stop();
        let unfit = unfit(top.as_os_str().as_bytes(), &place, &led, crate::process::machine::threads(), &stop);
        for (typed, led) in taken.into_iter().filter(|(_, led)| unfit.contains(led)) {
            let shown = one_line(&typed);
            if let Some(here) = self.from_here(&typed) {
                notes.meant.push(t!("{shown} goes through a symbolic link, and is saved as {}", one_line(&here)));
                put(all, &led, &here);
            } else if let Some(right) = self.right(&typed, &led, &place) {
                notes.meant.push(t!("the pattern {shown} would match only if written as {}", one_line(&right)));
            } else {
                notes.unfit.push(shown);
            }
        }
        notes
    }

    /// The pattern that a person may have meant.
    fn right(&self, typed: &str, led: &str, place: &Path) -> Option<String> {
        if let Some(led) = led.strip_prefix('!') {
            return self.right(typed.strip_prefix('!')?, led, place).map(|right| format!("!{right}"));
        }
        let top = escaped(&self.top)?;
        let plain = !typed.contains(SPECIAL);
        // The entry itself, if it exists in the source: the typed pattern reached it through a link inside.
        let itself = || {
            let at = self.here.clone().unwrap_or_default().join(typed.trim_end_matches('/'));
            if !at.is_absolute() {
                return None;
            }
            let real = follow(&at).ok()?.path;
            real.symlink_metadata().ok()?;
            let inside = real.strip_prefix(place).ok().filter(|p| !p.as_os_str().is_empty())?;
            escaped(&self.top.join(inside)).filter(|right| right != led)
        };
        let from_top = || leads_past(led, self.top.as_os_str().as_bytes()).then(|| format!("{top}{led}"));
        if plain { itself().or_else(from_top) } else { from_top() }
    }
}

impl PatternNotes {
    /// The messages to print. A dry run itself names the patterns that match nothing.
    pub fn texts(&self, is_try: bool) -> Vec<Text> {
        let unfit = (!self.unfit.is_empty() && !is_try).then(|| self.unfit.join(", "));
        let unfit = unfit.map(|all| t!("these patterns currently match nothing: {all}"));
        self.meant.iter().cloned().chain(unfit).collect()
    }
}

/// Replaces one pattern with another.
fn put(all: &mut [String], old: &str, new: &str) {
    for pattern in all {
        if pattern == old {
            new.clone_into(pattern);
        }
    }
}

/// A path as a pattern that matches only it.
fn escaped(path: &Path) -> Option<String> {
    Some(super::escaped(path.to_str()?.trim_end_matches('/')))
}

/// A pattern that leads into the folder `from`, as one that leads into `to`.
fn moved(pattern: &str, from: &Path, to: &Path) -> Option<String> {
    let depth = from.components().count().checked_sub(1)?;
    let parts: Vec<&str> = pattern.strip_prefix('/')?.splitn(depth + 1, '/').collect();
    let (rest, above) = parts.split_last().filter(|(rest, above)| above.len() == depth && !rest.is_empty())?;
    let rule = Excludes::new(&[format!("/{}", above.join("/"))]).ok()?;
    let name = from.file_name()?.as_bytes();
    let fits = !above.contains(&"**") && rule.matches(name, from.as_os_str().as_bytes(), true);
    if !fits {
        return None;
    }
    escaped(to).map(|to| format!("{to}/{rest}"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const ME: NodeId = NodeId([1; 16]);

    #[test]
    fn a_pattern_for_a_source_that_is_a_link_is_kept_by_the_links_name() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir_all(top.join("real [1]/docs")).unwrap();
        symlink("real [1]", top.join("link")).unwrap();
        symlink("real [1]/docs", top.join("papers")).unwrap();
        let mut meant = PatternResolver::of(top.join("link").as_os_str().as_bytes(), &[ME], ME);
        let top = top.to_str().unwrap();
        for (given, want) in [
            ("link/docs/key", "link/docs/key"),
            ("real \\[1]/docs/key", "link/docs/key"),
            ("re*/docs/*.tmp", "link/docs/*.tmp"),
            ("papers/key", "link/docs/key"),
            ("other/key", "other/key"),
            ("real \\[1]", "real \\[1]"),
        ] {
            assert_eq!(meant.led(&format!("{top}/{given}")).unwrap(), format!("{top}/{want}"), "{given}");
        }
        assert_eq!(meant.led("*.tmp").unwrap(), "*.tmp");
    }

    #[test]
    fn a_slip_is_refused_by_name() {
        let take = |patterns: &[String]| PatternResolver::of(b"/s", &[ME], ME).take(patterns);
        for (pattern, what) in [("[old", "]"), ("!", "empty"), ("~/x", "~"), ("", "empty")] {
            let PatternRefusal::Slip(e) = take(&["*.tmp".into(), pattern.into()]).unwrap_err() else {
                panic!("{pattern}")
            };
            assert!(e.to_string().contains(what) && e.pattern == pattern, "{e}");
        }
    }

    /// Of a program that asks over the network nobody knows a folder.
    #[test]
    fn a_relative_pattern_leads_from_no_folder_if_nobody_is_in_one() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir(top.join("real")).unwrap();
        symlink("real", top.join("link")).unwrap();
        let meant = || PatternResolver::of(top.join("real").as_os_str().as_bytes(), &[ME], ME);
        let mut here = PatternResolver { here: Some(top.clone()), ..meant() };
        assert_eq!(here.from_here("link/x"), Some(format!("{}/real/x", top.display())));
        assert_eq!(meant().elsewhere().from_here("link/x"), None);
    }

    #[test]
    fn a_pattern_moves_with_its_folder_only() {
        let moved = |pattern| moved(pattern, Path::new("/a/b"), Path::new("/x[y]"));
        assert_eq!(moved("/a/b/c/d/").as_deref(), Some("/x\\[y]/c/d/"));
        assert_eq!(moved("/a/?/*").as_deref(), Some("/x\\[y]/*"));
        for other in ["/a/b", "/a/b/", "/a/c/d", "/a/**/d", "b/c", "/a"] {
            assert_eq!(moved(other), None, "{other}");
        }
    }
}
