//! LVM snapshots of the logical volume that holds a source. They are mounted read-only in the state directory.

use std::path::Path;
use std::process::Command;

use zoneward_sectors::fsx;
use zoneward_zone::mounts::{inside, mount_of, mounts};

use super::{PlannedSnapshot, SnapshotError, SnapshotRecord, io_at, tool};

const NAME: &str = "zoneward-";
/// Space for changes while the snapshot exists, unless the volume is thin.
const SPACE: &str = "15%ORIGIN";

pub fn plan(path: &Path, name: &str, at: &Path) -> Result<PlannedSnapshot, SnapshotError> {
    let all = mounts().map_err(io_at("cannot read", Path::new("/proc/self/mountinfo")))?;
    let mount = mount_of(&all, path).ok_or_else(|| SnapshotError::Unfit(t!("it is not on a mounted file system")))?;
    let (volume, create) = plan_volume(Path::new(&mount.device), name)?;
    let mut show = Command::new("mount");
    show.args(["-t", &mount.fs_type, "-o", options(&mount.fs_type)]).arg(format!("/dev/{volume}")).arg(at);
    fsx::create_dir_all(at, 0o700).map_err(io_at("cannot create", at))?;
    let read = at.join(inside(&mount, path));
    Ok(PlannedSnapshot { made: SnapshotRecord::Lvm { volume, mount: at.to_owned() }, read, make: vec![create, show] })
}

/// The name of a new snapshot of a logical volume, and the command that makes it.
pub fn plan_volume(device: &Path, name: &str) -> Result<(String, Command), SnapshotError> {
    let mut lvs = Command::new("lvs");
    lvs.args(["--noheadings", "--separator", "|", "--options", "vg_name,lv_name,pool_lv"]).arg(device);
    let answer = tool(&mut lvs)?;
    let mut fields = answer.trim().split('|').map(str::trim);
    let group = fields.next().unwrap_or_default();
    let origin = fields.next().unwrap_or_default();
    let pool = fields.next();
    if group.is_empty() || origin.is_empty() {
        return Err(SnapshotError::Unfit(t!("{} is not a logical volume", device.display())));
    }
    let volume = format!("{group}/{NAME}{name}");
    let mut create = Command::new("lvcreate");
    create.args(["--snapshot", "--permission", "r", "--name", &format!("{NAME}{name}")]);
    match pool {
        Some(pool) if !pool.is_empty() => create.args(["--setactivationskip", "n"]),
        _ => create.args(["--extents", SPACE]),
    };
    create.arg(format!("{group}/{origin}"));
    Ok((volume, create))
}

/// The snapshot is read-only, and the file system was consistent when it was taken: its journal is left alone.
fn options(fs_type: &str) -> &'static str {
    match fs_type {
        "xfs" => "ro,nouuid,norecovery",
        "ext3" | "ext4" => "ro,noload",
        _ => "ro",
    }
}

pub fn remove(volume: &str, at: &Path) -> Result<(), SnapshotError> {
    require_own(volume)?;
    let mounted = mounts().map_err(io_at("cannot read", Path::new("/proc/self/mountinfo")))?;
    if mounted.iter().any(|m| m.point == at) {
        let mut umount = Command::new("umount");
        tool(umount.arg(at))?;
    }
    remove_volume(volume)?;
    match std::fs::remove_dir(at) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(io_at("cannot remove", at)(e)),
        _ => Ok(()),
    }
}

pub fn remove_volume(volume: &str) -> Result<(), SnapshotError> {
    require_own(volume)?;
    let mut lvs = Command::new("lvs");
    lvs.args(["--noheadings", "--options", "lv_name"]).arg(volume);
    let gone = matches!(tool(&mut lvs), Err(SnapshotError::Tool { source, .. }) if source.to_string().contains("Failed to find"));
    if !gone {
        let mut lvremove = Command::new("lvremove");
        tool(lvremove.arg("--yes").arg(volume))?;
    }
    Ok(())
}

fn require_own(volume: &str) -> Result<(), SnapshotError> {
    if !volume.split_once('/').is_some_and(|(_, name)| name.starts_with(NAME)) {
        return Err(SnapshotError::Unfit(t!("{volume} is not a snapshot created by Zoneward")));
    }
    Ok(())
}
