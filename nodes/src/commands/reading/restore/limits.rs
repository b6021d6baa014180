//! Messages about metadata of restored files that this disk or user cannot keep.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_ops::text::units::plural;
use zoneward_sectors::extract::MissingProperty;
use zoneward_sectors::restore::{MissingPropertyGroup, RestoreReport};

use super::shown;
use crate::output::Out;

/// The name of a kind for programs, and the sentence for one thing and for several.
fn words(lack: MissingProperty, is_root: bool) -> (&'static str, [&'static str; 2]) {
    match lack {
        MissingProperty::Owner if is_root => (
            "owner",
            [
                "now has a different owner: this disk or system does not know the original one",
                "now have different owners: this disk or system does not know the original ones",
            ],
        ),
        MissingProperty::Owner => (
            "owner",
            [
                "is now owned by you: only root can restore its original owner",
                "are now owned by you: only root can restore their original owners",
            ],
        ),
        MissingProperty::Foreign => (
            "not_yours",
            [
                "is owned by another user: its owner, mode and timestamp were not changed",
                "are owned by another user: their owners, modes and timestamps were not changed",
            ],
        ),
        MissingProperty::Mode => (
            "mode",
            [
                "now has a different mode: this disk does not support the original one, or only root can set it",
                "now have different modes: this disk does not support the original ones, or only root can set them",
            ],
        ),
        MissingProperty::Time => (
            "time",
            [
                "now has a different timestamp: this disk cannot store the original one",
                "now have different timestamps: this disk cannot store the original ones",
            ],
        ),
        MissingProperty::AccessList => (
            "access_list",
            ["lost its ACL: this disk does not support it", "lost their ACLs: this disk does not support them"],
        ),
        MissingProperty::Attribute => (
            "attributes",
            [
                "is missing extended attributes: this disk does not support them, or only root can set them",
                "are missing extended attributes: this disk does not support them, or only root can set them",
            ],
        ),
        MissingProperty::Rights => (
            "special_rights",
            [
                "comes from elsewhere, so its set-uid bits or privileged attributes were removed: --as-stored keeps \
                 them",
                "come from elsewhere, so their set-uid bits or privileged attributes were removed: --as-stored keeps \
                 them",
            ],
        ),
        MissingProperty::Device => (
            "device",
            [
                "is a device file from elsewhere, and was skipped: --as-stored restores it",
                "are device files from elsewhere, and were skipped: --as-stored restores them",
            ],
        ),
        MissingProperty::StoredOwner => (
            "stored_owner",
            [
                "has the owner of the folder that it was imported into: --as-stored keeps the stored one",
                "have the owner of the folder that they were imported into: --as-stored keeps the stored ones",
            ],
        ),
        MissingProperty::Link => (
            "hard_link",
            [
                "was a hard link and is now a separate copy: hard links cannot be created there",
                "were hard links and are now separate copies: hard links cannot be created there",
            ],
        ),
    }
}

fn line(limit: &MissingPropertyGroup, is_root: bool, path: &dyn Fn(&[u8]) -> String) -> Text {
    let things = match (limit.files, limit.dirs) {
        (0, dirs) => plural(dirs, "directory", "directories"),
        (files, 0) => plural(files, "file", "files"),
        (files, dirs) => t!("{} and {}", plural(files, "file", "files"), plural(dirs, "directory", "directories")),
    };
    let all = limit.files + limit.dirs;
    let (_, [one, many]) = words(limit.lack, is_root);
    let mut paths: Vec<String> = limit.paths.iter().map(|p| path(p)).collect();
    if all > paths.len() as u64 {
        paths.push("…".into());
    }
    t!("{things} {:t} ({})", if all == 1 { one } else { many }, paths.join(", "))
}

/// One line for each kind.
pub(crate) fn tell(out: Out, r: &RestoreReport, in_place: bool) {
    report_by(out, r, &|path| shown(path, in_place));
}

/// Like `tell`, with a function that shows the paths.
pub(crate) fn report_by(out: Out, r: &RestoreReport, path: &dyn Fn(&[u8]) -> String) {
    let is_root = rustix::process::geteuid().is_root();
    for limit in r.limits.all().iter() {
        out.warn(line(limit, is_root, path));
    }
    report_owners(out, &r.owners);
}

/// Names the users and groups whose files do not get their name.
pub(super) fn report_owners(out: Out, lines: &BTreeSet<Text>) {
    out.warn_some(lines.iter().cloned(), lines.len() as u64);
}

pub(super) fn as_json(r: &RestoreReport, in_place: bool) -> Vec<Value> {
    let paths = |l: &MissingPropertyGroup| l.paths.iter().map(|p| shown(p, in_place)).collect::<Vec<_>>();
    let one = |l: &MissingPropertyGroup| json!({"kind": words(l.lack, true).0, "count": l.files + l.dirs, "examples": paths(l)});
    r.limits.all().iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_told_in_one_line_with_its_number_and_a_few_paths() {
        let paths = ["a", "b", "c"].map(|p| p.as_bytes().to_vec()).to_vec();
        let limit = MissingPropertyGroup { lack: MissingProperty::Owner, files: 300, dirs: 0, paths };
        assert_eq!(
            line(&limit, false, &|path| shown(path, true)),
            "300 files are now owned by you: only root can restore their original owners (/a, /b, /c, …)"
        );
        let one = MissingPropertyGroup { files: 0, dirs: 1, paths: vec![b"d".to_vec()], ..limit };
        let reported = line(&one, false, &|path| shown(path, false));
        assert_eq!(reported, "1 directory is now owned by you: only root can restore its original owner (d)");
    }
}
