//! Folders of this node to choose a source from. Only folder names are listed, and none in the state directory.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::fsx;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::mounts::probe::refuse_silent;
use zoneward_zone::util::log::chain;

use crate::api::actions::sources::path_of;
use crate::api::changes::aside;
use crate::api::protocol::names::on_this_device;
use crate::api::{Api, Problem};

/// Names in one answer.
const NAMES_MAX: usize = 300;
/// Entries of one folder that are looked at.
const ENTRIES_MAX: usize = 100_000;
/// Home folders of users that are suggested to root.
const USERS_MAX: usize = 5;

/// The folders in one folder.
#[derive(Debug, Serialize, ToSchema)]
pub struct Folders {
    pub at: String,
    /// `null` at the top.
    pub parent: Option<String>,
    /// At most 300, in the order of the alphabet; hidden ones come last. Links are left out.
    pub names: Vec<String>,
    /// There may be more than are named.
    pub more: bool,
    /// Folders of this node that people usually back up, and that are in no source.
    pub suggestions: Vec<Suggestion>,
}

/// A folder that is worth a backup.
#[derive(Debug, Serialize, ToSchema)]
pub struct Suggestion {
    pub kind: Usual,
    pub path: String,
}

/// The content of a suggested folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Usual {
    Home,
    Documents,
    Pictures,
    Settings,
}

pub async fn folders(api: &Data<Api>, at: &str) -> Result<Folders, Problem> {
    let api = api.clone();
    let at = at.to_owned();
    aside(move || {
        let at = place(&api, &at)?;
        let (names, more) = names_in(&at, &real(&api.home)).map_err(|e| Problem::value("at", Text::of(&e)))?;
        let suggestions = suggestions(&api, &api.now());
        Ok(Folders { at: text(&at), parent: at.parent().map(text), names, more, suggestions })
    })
    .await?
}

/// The path that a text names, if it exists, responds, and is not in the state directory. This may wait for a disk.
pub(super) fn place(api: &Api, text: &str) -> Result<PathBuf, Problem> {
    let bad = |why: Text| Problem::value("at", why);
    let path = path_of(on_this_device(text).as_os_str().as_bytes(), "at")?;
    refuse_silent(&path, &|_| true, true, &api.node.stop).map_err(|e| bad(chain(&ZoneError::from(e))))?;
    match fs::canonicalize(&path).map_err(|e| bad(Text::of(&e)))?.starts_with(real(&api.home)) {
        true => Err(bad(t!("it is the state directory of a zone, or is inside one"))),
        false => Ok(path),
    }
}

fn text(path: &Path) -> String {
    show_path(path.as_os_str().as_bytes())
}

/// Reads only the folder itself: an entry may be a share that does not answer.
fn names_in(folder: &Path, home: &Path) -> std::io::Result<(Vec<String>, bool)> {
    let mut entries = fs::read_dir(folder)?;
    let at = real(folder);
    let inner = entries.by_ref().take(ENTRIES_MAX).flatten().filter(|e| e.file_type().is_ok_and(|t| t.is_dir()));
    let names = inner.map(|e| e.file_name()).filter(|name| at.join(name) != home);
    let mut names: Vec<String> = names.map(|name| show_path(name.as_bytes())).collect();
    names.sort_by_cached_key(|name| (name.starts_with('.'), name.to_lowercase()));
    let more = names.len() > NAMES_MAX || entries.next().is_some();
    names.truncate(NAMES_MAX);
    Ok((names, more))
}

/// The home folders of all users for root, and else the user's own.
pub fn user_homes(zones_home: &Path) -> Vec<PathBuf> {
    if !rustix::process::geteuid().is_root() {
        return Vec::from_iter(std::env::home_dir());
    }
    let users = names_in(Path::new("/home"), zones_home).unwrap_or_default().0.into_iter();
    users.filter(|name| name != "lost+found").map(|name| Path::new("/home").join(name)).collect()
}

fn suggestions(api: &Api, state: &State) -> Vec<Suggestion> {
    let homes = user_homes(&api.home).into_iter().take(USERS_MAX).filter_map(|home| place(api, &text(&home)).ok());
    let settings = rustix::process::geteuid().is_root().then(|| (Usual::Settings, PathBuf::from("/etc")));
    let mine: Vec<_> = state.sources.values().filter(|s| s.is_on(api.node.id())).collect();
    let is_covered = |path: &Path| mine.iter().any(|s| path.starts_with(std::ffi::OsStr::from_bytes(&s.path)));
    let all = homes.flat_map(|home| usual_in(&home)).chain(settings).filter(|(_, path)| !is_covered(path));
    all.map(|(kind, path)| Suggestion { kind, path: text(&path) }).collect()
}

/// A user's home folder, and their documents and pictures under the names that their desktop gave them.
fn usual_in(home: &Path) -> Vec<(Usual, PathBuf)> {
    let list = home.join(".config/user-dirs.dirs");
    // Its owner could have made it a pipe.
    let list = Some(list).filter(|list| list.is_file()).and_then(|list| fsx::read_limited(&list, 1 << 16).ok());
    let list = String::from_utf8(list.unwrap_or_default()).unwrap_or_default();
    let folder = |key: &str, usual: &'static str| {
        let named = list.lines().find_map(|l| l.strip_prefix(key)?.strip_prefix("=\"$HOME/")?.strip_suffix('"'));
        home.join(named.filter(|name| !name.is_empty() && !name.contains('/') && *name != "..").unwrap_or(usual))
    };
    let inner = [
        (Usual::Documents, folder("XDG_DOCUMENTS_DIR", "Documents")),
        (Usual::Pictures, folder("XDG_PICTURES_DIR", "Pictures")),
    ];
    [(Usual::Home, home.to_owned())].into_iter().chain(inner.into_iter().filter(|(_, path)| path.is_dir())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestions_follow_the_desktops_names() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        [".config", "文档", "Pictures"].iter().for_each(|name| fs::create_dir(home.join(name)).unwrap());
        let list = "XDG_DOCUMENTS_DIR=\"$HOME/文档\"\nXDG_PICTURES_DIR=\"$HOME/..\"\n";
        fs::write(home.join(".config/user-dirs.dirs"), list).unwrap();
        let paths: Vec<_> = usual_in(home).into_iter().map(|(_, path)| path).collect();
        assert_eq!(paths, [home.to_owned(), home.join("文档"), home.join("Pictures")]);
    }

    #[test]
    fn a_long_list_is_cut_and_says_so() {
        let top = tempfile::tempdir().unwrap();
        (0..=NAMES_MAX).for_each(|n| fs::create_dir(top.path().join(n.to_string())).unwrap());
        let (names, more) = names_in(top.path(), Path::new("/nowhere")).unwrap();
        assert_eq!((names.len(), more), (NAMES_MAX, true));
    }
}
