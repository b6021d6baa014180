//! Which state directory a command uses by default: the user's own, or that of the system service.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zoneward_zone::home::{files, is_being_wiped, real};

/// The state directory of `zoneward.service`. The package makes the folder.
pub const SERVICE: &str = "/var/lib/zoneward";
/// A user's own state directory, in their home directory.
pub const OWN: &str = ".zoneward";

/// Somebody who types a command, or whom a unit runs as.
pub struct CallingUser {
    pub is_root: bool,
    /// Their `HOME`.
    pub folder: Option<PathBuf>,
}

impl CallingUser {
    pub fn this() -> Self {
        let folder = std::env::var_os("HOME").filter(|folder| !folder.is_empty()).map(PathBuf::from);
        Self { is_root: rustix::process::geteuid().is_root(), folder }
    }

    pub fn own_home(&self) -> Option<PathBuf> {
        self.folder.as_ref().map(|folder| folder.join(OWN))
    }

    /// The state directory that their commands use.
    pub fn home(&self) -> Option<PathBuf> {
        self.choose(Path::new("/root"), Path::new(SERVICE))
    }

    fn choose(&self, roots_folder: &Path, service: &Path) -> Option<PathBuf> {
        // A script that sets HOME to a folder of its own wants a zone of its own. `sudo -E` leaves a user's folder
        // there.
        let is_ordinary = |folder: &PathBuf| {
            real(folder) == real(roots_folder)
                || folder == Path::new("/")
                || folder.metadata().is_ok_and(|m| m.uid() != 0)
        };
        let own = self.own_home();
        let is_for_service = self.is_root
            && self.folder.as_ref().is_none_or(is_ordinary)
            && !own.as_deref().is_some_and(may_hold_zone)
            && service.symlink_metadata().is_ok();
        if is_for_service { Some(service.to_owned()) } else { own }
    }
}

/// Whether this state directory holds a zone. `None` if that cannot be seen.
pub fn holds_zone(home: &Path) -> Option<bool> {
    match files::STATE.path(home).symlink_metadata() {
        Ok(_) => Some(true),
        Err(e) if e.kind() == ErrorKind::NotFound => Some(is_being_wiped(home)),
        Err(_) => None,
    }
}

/// A dangling link counts too: its disk may be disconnected.
fn may_hold_zone(home: &Path) -> bool {
    home.is_symlink() || holds_zone(home) != Some(false)
}

/// Whether somebody found no zone in `home` because they may have left out `sudo`.
pub fn may_mean_service(home: &Path) -> bool {
    let me = CallingUser::this();
    !me.is_root && me.own_home().as_deref() == Some(home) && holds_zone(Path::new(SERVICE)) != Some(false)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn root_gets_the_home_of_the_service_unless_it_has_a_zone_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, service) = (dir.path().join("root"), dir.path().join("service"));
        let own = folder.join(OWN);
        let home =
            |is_root, of: Option<&Path>| CallingUser { is_root, folder: of.map(Into::into) }.choose(&folder, &service);
        let roots = || home(true, Some(&folder)).unwrap();
        assert_eq!((roots(), home(true, None)), (own.clone(), None), "no service is installed");

        fs::create_dir(&service).unwrap();
        assert_eq!((roots(), home(true, None)), (service.clone(), Some(service.clone())));
        assert_eq!(home(false, Some(&folder)), Some(own.clone()));
        let scripts = dir.path().join("script");
        assert_eq!(home(true, Some(&scripts)), Some(scripts.join(OWN)));

        fs::create_dir_all(&own).unwrap();
        assert_eq!(roots(), service, "an empty folder is no zone");
        for file in ["zone.redb", "wipe-begun"] {
            fs::write(own.join(file), "").unwrap();
            assert_eq!(roots(), own, "{file}");
            fs::remove_file(own.join(file)).unwrap();
        }
        fs::remove_dir(&own).unwrap();
        std::os::unix::fs::symlink("disk/that/is/away", &own).unwrap();
        assert_eq!(roots(), own);
    }
}
