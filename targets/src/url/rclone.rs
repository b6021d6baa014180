//! A folder of one of rclone's remotes: `rclone://remote/folder`. An absolute folder has two slashes.

use std::fmt;
use std::path::Path;

use super::net::clean;
use super::{UrlError, decode, write_path};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RcloneUrl {
    remote: String,
    folder: String,
}

impl RcloneUrl {
    /// Takes only a plain name. rclone would read settings in any other, and some of them run commands.
    pub fn new(remote: &str, folder: &str) -> Result<Self, UrlError> {
        let is_plain = remote.chars().all(|c| c.is_alphanumeric() || "_-.+ ".contains(c));
        if !is_plain || remote.is_empty() || remote.starts_with(['-', ' ', '.']) {
            return Err(UrlError::NoRemote);
        }
        if folder.chars().any(char::is_control) {
            return Err(UrlError::BadByte);
        }
        let slash = if folder.starts_with('/') { "/" } else { "" };
        Ok(Self { remote: remote.into(), folder: slash.to_owned() + &clean(folder)? })
    }

    /// A folder of this machine, which needs no settings.
    #[cfg(test)]
    pub(crate) fn local(folder: &Path) -> Self {
        Self { remote: ":local".into(), folder: folder.display().to_string() }
    }

    pub(super) fn parse(rest: &str) -> Result<Self, UrlError> {
        let rest = rest.strip_prefix("//").filter(|rest| !rest.contains(['?', '#'])).ok_or(UrlError::NoRemote)?;
        let rest = decode(rest).ok_or(UrlError::BadPercent)?;
        // rclone itself writes a colon there.
        let (remote, folder) = rest.split_once([':', '/']).ok_or(UrlError::NoRemote)?;
        Some(Self::new(remote, folder)?).filter(|url| !url.below_top().is_empty()).ok_or(UrlError::NoRemote)
    }

    /// The remote's root, in rclone's syntax.
    pub(crate) fn top(&self) -> String {
        format!("{}:{}", self.remote, if self.folder.starts_with('/') { "/" } else { "" })
    }

    pub(crate) fn below_top(&self) -> &str {
        self.folder.trim_start_matches('/')
    }

    /// The path of `inner` below this folder, if it is this folder or is in it. Many drives ignore case.
    pub fn path_to(&self, inner: &Self) -> Option<String> {
        if self.remote != inner.remote {
            return None;
        }
        let top = self.below_top().to_lowercase();
        let whole = inner.below_top().to_lowercase();
        let count = Path::new(&whole).strip_prefix(top).ok()?.iter().count();
        let names = Vec::from_iter(inner.below_top().split('/'));
        Some(names[names.len() - count..].join("/"))
    }
}

impl fmt::Display for RcloneUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("rclone://")?;
        write_path(f, format!("{}/{}", self.remote, self.folder))
    }
}

#[cfg(test)]
mod tests {
    use crate::Url;

    #[test]
    fn a_url_has_one_spelling_and_names_a_folder() {
        for (typed, kept) in [
            ("rclone://My drive:Backups/a b/", "rclone://My%20drive/Backups/a%20b"),
            ("rclone://disk//srv//x", "rclone://disk//srv/x"),
        ] {
            assert_eq!(typed.parse::<Url>().unwrap().to_string(), kept);
            assert_eq!(kept.parse::<Url>(), typed.parse());
        }
        for wrong in ["rclone://a", "rclone://a/", "rclone://:local/x", "rclone://a,b=c/x", "rclone://a/../x"] {
            assert!(wrong.parse::<Url>().is_err(), "{wrong}");
        }
    }
}
