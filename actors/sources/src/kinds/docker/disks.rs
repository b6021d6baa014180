//! The disks that a project's folders are on. One that is not mounted leaves an empty folder, which containers go on
//! using. A backup would record its files as deleted.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::{InnerMount, RootMount, Source, SourceMounts};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::is_read;

use super::project::ProjectRoot;
use crate::excludes::left_out;
use crate::kinds::folder::mounts::lasting_points;
use crate::{Pass, source_path};

/// The mount points above the roots and inside them. Refuses the source if one of its last backup is none now.
pub(super) fn checked_mount(pass: Pass<'_>, source: &Source, roots: &[ProjectRoot]) -> Result<SourceMounts, ZoneError> {
    let left_out = left_out(source)?;
    let is_used_by = |point: &Path, root: &ProjectRoot| match point.strip_prefix(&root.live) {
        _ if root.live.starts_with(point) => true,
        Ok(rest) if !source.one_file_system => {
            is_read(Path::new(""), &Path::new(&root.at).join(rest), &|at| left_out(at, true))
        }
        _ => false,
    };
    let is_used = |point: &String| point != "/" && roots.iter().any(|root| is_used_by(Path::new(point), root));
    let was = source.grounds.get(&pass.zone.node()).into_iter().flat_map(|ground| &ground.below);
    let was = Vec::from_iter(was.map(|mount| &mount.path).filter(|point| is_used(point)));
    // A disk that is mounted on demand comes when its folder is opened.
    let _opened = Vec::from_iter(was.iter().map(std::fs::read_dir));
    let below = Vec::from_iter(lasting_points().into_iter().filter(|point| is_used(point)));
    match was.into_iter().find(|point| !pass.allow_empty && !below.contains(point)) {
        Some(point) => {
            let [was, now] = [true, false].map(|is_mount_point| Text::of(RootMount { is_mount_point, identity: None }));
            Err(ZoneError::DiskChanged { path: source_path(source), at: point.into(), was, now })
        }
        None => {
            let below = below.into_iter().map(|path| InnerMount { path, is_persistent: true }).collect();
            Ok(SourceMounts { below, ..SourceMounts::default() })
        }
    }
}
