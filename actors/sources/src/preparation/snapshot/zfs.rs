//! ZFS snapshots, read through the dataset's hidden `.zfs/snapshot`.

use std::path::{Path, PathBuf};
use std::process::Command;

use zoneward_zone::mounts::{self, Mount};

use super::{PlannedSnapshot, SnapshotError, SnapshotRecord, io_at, tool};

const NAME: &str = "zoneward-";

pub fn plan(path: &Path, name: &str) -> Result<PlannedSnapshot, SnapshotError> {
    let mut list = Command::new("zfs");
    list.args(["list", "-H", "-t", "filesystem", "-o", "name,mountpoint"]).arg(path);
    let answer = tool(&mut list)?;
    let unfit = || SnapshotError::Unfit(t!("zfs reports no mounted dataset for it"));
    let (dataset, mounted) = answer.lines().next().and_then(|l| l.split_once('\t')).ok_or_else(unfit)?;
    let (mounted, inside) = match path.strip_prefix(mounted) {
        Ok(inside) => (PathBuf::from(mounted), inside.to_owned()),
        // The property says `legacy` or `none`, or the path leads through a bind mount.
        Err(_) => {
            let all = mounts::mounts().map_err(io_at("cannot read", Path::new("/proc/self/mountinfo")))?;
            top_of(&all, path).ok_or_else(|| {
                SnapshotError::Unfit(t!("the root of dataset {dataset}, which holds its snapshots, is not mounted"))
            })?
        }
    };
    let snapshot = format!("{dataset}@{NAME}{name}");
    let mut make = Command::new("zfs");
    make.arg("snapshot").arg(&snapshot);
    let read = mounted.join(format!(".zfs/snapshot/{NAME}{name}")).join(inside);
    Ok(PlannedSnapshot { made: SnapshotRecord::Zfs { snapshot }, read, make: vec![make] })
}

/// The mount point of the root of the file system that holds a path, and the path below it.
fn top_of(all: &[Mount], path: &Path) -> Option<(PathBuf, PathBuf)> {
    let shown = mounts::mount_of(all, path)?;
    let top = std::iter::once(&shown).chain(all).find(|m| m.number == shown.number && m.root == Path::new("/"))?;
    Some((top.point.clone(), mounts::inside(&shown, path)))
}

pub fn remove(snapshot: &str) -> Result<(), SnapshotError> {
    if !snapshot.split_once('@').is_some_and(|(_, name)| name.starts_with(NAME)) {
        return Err(SnapshotError::Unfit(t!("{snapshot} is not a snapshot created by Zoneward")));
    }
    let mut list = Command::new("zfs");
    list.args(["list", "-H", "-t", "snapshot", "-o", "name"]).arg(snapshot);
    // It was recorded but never created, or somebody else removed it.
    if let Err(SnapshotError::Tool { source, .. }) = tool(&mut list)
        && source.to_string().contains("does not exist")
    {
        return Ok(());
    }
    let mut destroy = Command::new("zfs");
    destroy.arg("destroy").arg(snapshot);
    tool(&mut destroy).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_knows_where_a_legacy_dataset_has_its_top() {
        let list = b"1 0 0:20 / / rw - zfs pool/root rw
2 1 0:21 / /home rw - zfs pool/home rw
3 1 0:21 /ann/site /srv/www rw - zfs pool/home rw
4 1 0:22 /part /data rw - zfs pool/data rw";
        let all: Vec<Mount> = list.split(|b| *b == b'\n').filter_map(mounts::parse).collect();
        for (path, wanted) in [
            ("/etc", Some(("/", "etc"))),
            ("/home", Some(("/home", ""))),
            ("/home/ann", Some(("/home", "ann"))),
            ("/srv/www/a", Some(("/home", "ann/site/a"))),
            ("/data/a", None),
        ] {
            assert_eq!(
                top_of(&all, Path::new(path)),
                wanted.map(|(top, inside)| (top.into(), inside.into())),
                "{path}"
            );
        }
    }
}
