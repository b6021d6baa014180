//! A profile has files that are not worth storing, and files that are locked whenever their program runs. The manual
//! lists both.

use std::sync::LazyLock;

use zoneward_model::records::Source;
use zoneward_model::sources::workloads::{Protocol, Workload};
use zoneward_sectors::scan::glob::Excludes;

/// Windows's own: the registry, temporary files, Office's lock files, the recycle bin and restore points.
const WINDOWS: [&str; 8] = [
    "NTUSER.DAT*",
    "ntuser.dat*",
    "UsrClass.dat*",
    "**/AppData/Local/Temp",
    "~$*",
    "$RECYCLE.BIN",
    "$Recycle.Bin",
    "System Volume Information",
];

/// Each is named exactly: `LocalCache` and `OfficeFileCache` hold data that exists nowhere else.
pub const WINDOWS_CACHES: [&str; 11] = [
    "AppData/**/Cache/",
    "AppData/**/cache2/",
    "AppData/**/Code Cache/",
    "AppData/**/GPUCache/",
    "AppData/**/*ShaderCache/",
    "AppData/**/CacheStorage/",
    "AppData/**/INetCache/",
    "AppData/Local/Packages/*/TempState/",
    "AppData/Local/Microsoft/Windows/WebCache/",
    "AppData/Local/Microsoft/Windows/Explorer/*cache_*.db",
    // Links to the Store's programs, which cannot be opened.
    "AppData/Local/Microsoft/WindowsApps/",
];

/// Reading iCloud's and other drives' folders would download them.
const MAC: [&str; 4] = ["**/Library/Mobile Documents", "**/Library/CloudStorage", "**/Library/Caches", ".Trash"];

/// Release 0.4.0 gave these to each new share. They also exclude notes, mail and saved games.
const TOO_WIDE: [&str; 3] =
    ["**/AppData/Local/Packages", "**/AppData/Local/Microsoft/Windows*", "**/AppData/**/*Cache*"];

/// Sign-ins, open tabs, the registry's files of Store apps, and copies of a mailbox on a server.
const SESSION_FILES: [&str; 7] = [
    "*Network/*Cookies",
    "Sessions/Session_*",
    "Sessions/Tabs_*",
    "Packages/*/Settings/settings.dat*",
    "SystemAppData/Helium/*",
    "Comms/UnistoreDB/*",
    "Outlook/*.[no]st",
];

pub fn usual_excludes(protocol: Protocol) -> Vec<&'static str> {
    match protocol {
        Protocol::Smb => [&WINDOWS[..], &WINDOWS_CACHES[..]].concat(),
        Protocol::Sftp => MAC.to_vec(),
        Protocol::Rclone => Vec::new(),
    }
}

/// The patterns that a share still has from release 0.4.0, and that exclude more than caches.
pub fn too_wide_excludes(source: &Source) -> Vec<String> {
    let mut found = Vec::<String>::new();
    if source.workload() == Some(Workload::Remote(Protocol::Smb)) {
        found.extend(source.excludes.iter().filter(|pattern| TOO_WIDE.contains(&pattern.as_str())).cloned());
    }
    // The user may have chosen this one.
    if found == [TOO_WIDE[0]] { Vec::new() } else { found }
}

/// Whether nothing of value is missed if this file is locked.
pub(super) fn is_session_file(path: &[u8]) -> bool {
    static PATTERNS: LazyLock<Excludes> =
        LazyLock::new(|| Excludes::new(&SESSION_FILES.map(String::from)).unwrap_or_default());
    PATTERNS.matches(path, path, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_patterns_leave_out_caches_and_nothing_that_only_sounds_so() {
        let patterns = Vec::from_iter(usual_excludes(Protocol::Smb).into_iter().map(String::from));
        let patterns = Excludes::new(&patterns).unwrap();
        for (folder, is_left_out) in [
            ("AppData/Local/Google/Chrome/User Data/Default/Cache", true),
            ("AppData/Local/Mozilla/Firefox/Profiles/a.default/cache2", true),
            ("AppData/Local/Packages/Notes/AC/INetCache", true),
            ("AppData/Local/Packages", false),
            ("AppData/Local/Packages/Notes/LocalCache", false),
            ("AppData/Local/Microsoft/Office/16.0/OfficeFileCache", false),
            ("AppData/Local/Microsoft/Windows Live Mail", false),
            ("AppData/Local/Microsoft/Windows", false),
            ("Documents/Cache", false),
        ] {
            assert_eq!(patterns.matches(folder.as_bytes(), folder.as_bytes(), true), is_left_out, "{folder}");
        }
        assert!(is_session_file(b"AppData/Local/Microsoft/Outlook/ann.ost"));
        assert!(!is_session_file(b"AppData/Local/Microsoft/Outlook/ann.pst"));
    }

    #[test]
    fn the_manual_lists_each_pattern() {
        let manual = include_str!("../../../../../docs/everyday/excludes.md");
        for pattern in [&WINDOWS[..], &WINDOWS_CACHES[..], &MAC[..], &SESSION_FILES[..]].concat() {
            assert!(manual.contains(&format!("`{pattern}`")), "{pattern}");
        }
    }
}
