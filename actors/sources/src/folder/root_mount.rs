//! The file system at a source's root. The state stores it as English text, which older releases compare whole. Only this
//! file parses and writes that text.

use std::fmt;

use zoneward_consensus::model::SourceMounts;

const MOUNT_POINT: &str = "a mounted file system";
const PLAIN: &str = "a plain directory";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootMount<'a> {
    /// Whether a file system is mounted on the root itself.
    pub is_mount_point: bool,
    /// The file system's type and a name that outlives a restart, such as `ext4 0e1f…`.
    pub identity: Option<&'a str>,
}

impl<'a> RootMount<'a> {
    pub fn parse(text: &'a str) -> Self {
        let parts = text.strip_suffix(')').and_then(|text| text.split_once(" ("));
        let (kind, identity) = parts.map_or((text, None), |(kind, identity)| (kind, Some(identity)));
        Self { is_mount_point: kind == MOUNT_POINT, identity }
    }

    pub fn of(mounts: &'a SourceMounts) -> Self {
        Self::parse(&mounts.mount)
    }
}

impl fmt::Display for RootMount<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_mount_point { MOUNT_POINT } else { PLAIN };
        match self.identity {
            Some(identity) => write!(f, "{kind} ({identity})"),
            None => f.write_str(kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_is_parsed_and_written_back_unchanged() {
        for (text, is_mount_point, identity) in [
            ("a plain directory", false, None),
            ("a mounted file system", true, None),
            ("a plain directory (ext4 a8416ee729cedba3)", false, Some("ext4 a8416ee729cedba3")),
            ("a mounted file system (cifs //nas/photos (old))", true, Some("cifs //nas/photos (old)")),
        ] {
            let root = RootMount::parse(text);
            assert_eq!((root, &*root.to_string()), (RootMount { is_mount_point, identity }, text));
        }
    }
}
