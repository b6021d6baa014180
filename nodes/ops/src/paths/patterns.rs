//! Patterns as a user types them, resolved against their source.

pub mod resolver;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use zoneward_base::message::messages;
use zoneward_sectors::ids::NodeId;
pub(crate) use zoneward_sectors::scan::glob::escaped;
use zoneward_sectors::scan::glob::{PatternError, SPECIAL};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::Shares;

pub const HELP: &str = "docs/everyday/excludes.md explains patterns; nothing was changed";
/// The most links in one path, the same as the kernel's limit.
const LINKS_MAX: usize = 40;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum PatternRefusal {
    #[error(transparent)]
    Slip(#[from] PatternError),
    #[error(transparent)]
    Zone(#[from] ZoneError),
}

pub struct LinkResolver {
    /// Its real path, if this node reads it: its links say nothing about what other nodes see.
    source: Option<PathBuf>,
    shares: Shares,
}

impl LinkResolver {
    /// For a source at `path` that these nodes read: all if there are none.
    pub fn of(path: &[u8], nodes: &[NodeId], me: NodeId) -> Self {
        let path = Path::new(OsStr::from_bytes(path));
        let here = path.is_absolute() && (nodes.is_empty() || nodes.contains(&me));
        Self { source: here.then(|| path.to_owned()), shares: Shares::new(crate::process::interrupt::stop()) }
    }

    /// Resolves the links above the source in an absolute pattern. No scan follows a link inside the source, so that
    /// part stays as it was typed.
    pub fn led(&mut self, pattern: &str) -> Result<String, ZoneError> {
        Ok(self.way(pattern)?.unwrap_or_else(|| pattern.to_owned()))
    }

    fn way(&mut self, pattern: &str) -> Result<Option<String>, ZoneError> {
        let Some(source) = &self.source else { return Ok(None) };
        let Some(body) = pattern.strip_prefix('/') else { return Ok(None) };
        let (body, slash) = body.strip_suffix('/').map_or((body, ""), |b| (b, "/"));
        let parts: Vec<&str> = body.split('/').collect();
        let mut at = PathBuf::from("/");
        let mut taken = 0;
        let mut links = 0;
        // Components of link targets that are still to be followed, the next one last.
        let mut said: Vec<OsString> = Vec::new();
        while !said.is_empty() || !at.starts_with(source) {
            let next = match (said.pop(), parts.get(taken)) {
                (Some(name), _) => name,
                // A pattern means the entry of its last name, which may be a link; with a slash it means a folder.
                (None, Some(_)) if slash.is_empty() && taken + 1 == parts.len() => break,
                (None, part) => {
                    let Some(name) = part.and_then(|p| name(p)) else { break };
                    taken += 1;
                    name.into()
                }
            };
            let place = at.join(&next);
            // The source's ancestors are not links, and links inside it are not followed.
            let known = next == ".." || source.starts_with(&place) || at.starts_with(source);
            let link = if known { None } else { self.shares.read_link(&place)? };
            if let Some(link) = link {
                links += 1;
                at = if link.is_absolute() { PathBuf::from("/") } else { at };
                said.extend(link.components().rev().filter_map(|c| match c {
                    Component::Normal(_) | Component::ParentDir => Some(c.as_os_str().to_owned()),
                    _ => None,
                }));
            } else if next == ".." {
                at.pop();
            } else {
                at = place;
            }
            // All sources are below a link to `/`: it leads to none.
            if links > LINKS_MAX || (links > 0 && said.is_empty() && at == Path::new("/")) {
                return Ok(None);
            }
        }
        if links == 0 || !(at.starts_with(source) || source.starts_with(&at)) {
            return Ok(None);
        }
        let Some(real) = at.to_str() else { return Ok(None) };
        let real = real.split('/').filter(|p| !p.is_empty()).map(escaped);
        let rest = parts.iter().skip(taken).map(|p| (*p).to_owned());
        Ok(Some(format!("/{}{slash}", real.chain(rest).collect::<Vec<_>>().join("/"))))
    }
}

/// The name that a component matches, if it matches only one.
fn name(component: &str) -> Option<String> {
    let mut out = String::new();
    let mut chars = component.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => out.push(chars.next()?),
            c if SPECIAL.contains(&c) => return None,
            c => out.push(c),
        }
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const ME: NodeId = NodeId([1; 16]);

    fn of(source: &Path) -> LinkResolver {
        LinkResolver::of(source.as_os_str().as_bytes(), &[ME], ME)
    }

    #[test]
    fn an_absolute_pattern_is_led_through_links_down_to_its_source() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir_all(top.join("real [1]/docs/day 1")).unwrap();
        let link = |to: &str, at: &str| symlink(to, top.join(at)).unwrap();
        link("real [1]", "link");
        link("../link/docs/../docs", "real [1]/papers");
        link("real [1]/docs/latest", "into");
        link("day 1", "real [1]/docs/latest");
        link("/", "real [1]/docs/z:");
        link("/", "z:");
        link("round", "round");
        let mut typed = of(&top.join("real [1]/docs"));
        let top = top.to_str().unwrap();
        let real = format!("{top}/real \\[1]");
        for (given, want) in [
            ("link/docs/key", format!("{real}/docs/key")),
            ("link/docs/*.tmp", format!("{real}/docs/*.tmp")),
            ("link/papers/x", format!("{real}/docs/x")),
            ("link/docs/not/there/yet", format!("{real}/docs/not/there/yet")),
            ("link/**", format!("{real}/**")),
            ("link/do*/x", format!("{real}/do*/x")),
            // No scan goes through a link in the source: what it leads to is stored where it lies.
            ("link/docs/latest", format!("{real}/docs/latest")),
            ("link/docs/latest/", format!("{real}/docs/latest/")),
            ("link/docs/latest/x", format!("{real}/docs/latest/x")),
            ("link/docs/z:/**", format!("{real}/docs/z:/**")),
            ("into/x", format!("{real}/docs/latest/x")),
            // It stays as it was typed: nothing leads elsewhere, or to this source.
            ("real \\[1]/docs/latest/", format!("{real}/docs/latest/")),
            ("real \\[1]/docs/x", format!("{real}/docs/x")),
            ("l?nk/docs", format!("{top}/l?nk/docs")),
            ("link", format!("{top}/link")),
            ("link/other/x", format!("{top}/link/other/x")),
            ("round/x", format!("{top}/round/x")),
            ("z:/", format!("{top}/z:/")),
            ("z:/**", format!("{top}/z:/**")),
            ("z:/*/x", format!("{top}/z:/*/x")),
        ] {
            let given = format!("{top}/{given}");
            assert_eq!(typed.led(&given).unwrap(), want, "{given}");
            assert_eq!(typed.led(&want).unwrap(), want, "once more changes nothing");
        }
        for other in ["link/docs", "*.tmp", "**/link", "/", "/nowhere/at/all"] {
            assert_eq!(typed.led(other).unwrap(), other);
        }
        // Of a source around the links nothing is led.
        let inside = format!("{top}/link/docs/key");
        for source in [top, "/"] {
            assert_eq!(of(Path::new(source)).led(&inside).unwrap(), inside);
        }
        // This device's links do not lead to another device's source, or to one with a dfs name.
        let docs = format!("{top}/real [1]/docs");
        for (source, nodes, led) in
            [(&docs[..], &[][..], true), (&docs, &[NodeId([2; 16])], false), ("dfs://media/docs", &[], false)]
        {
            let got = LinkResolver::of(source.as_bytes(), nodes, ME).led(&inside).unwrap();
            assert_eq!(got != inside, led, "{source} {nodes:?}");
        }
    }
}
