//! Caches the dialect of each bucket in the state directory.
//!
//! S3 providers differ, and the adapter learns a bucket's dialect from refused requests. With the cache, only this
//! node's first request is refused, instead of the first one of each process.
//!
//! The dialect must not move into the zone's state: one node could then send the others' signed requests elsewhere.

use zoneward_sectors::fsx;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{Credentials, Target, TargetError, Url};

use crate::home::{StateDir, files};
use crate::util::log::dropped;

/// Opens a target with its cached dialect, and caches a new one. A failure drops the entry, which may be the cause.
pub(crate) fn open(
    home: &StateDir,
    url: &Url,
    id: TargetId,
    credentials: Option<&Credentials>,
) -> Result<Box<dyn Target>, TargetError> {
    let path = home.dialect().join(format!("{id}.json"));
    let known = fsx::read_limited(&path, files::S3_DIALECTS.len_max)
        .ok()
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let opened = zoneward_targets::open_knowing(url, Some(id), credentials, known.as_deref());
    let learned = opened.as_ref().ok().and_then(|target| target.connection().dialect());
    // A state directory that was wiped meanwhile must not be created again.
    if learned == known || !home.dir().exists() {
        return opened;
    }
    // A state directory that cannot be written costs each process a refused request or two.
    match learned {
        Some(dialect) => {
            let write = || fsx::write_plainly(&path, dialect.as_bytes(), 0o600);
            dropped(
                "save a target's detected S3 behaviour",
                fsx::create_dir_all(&home.dialect(), 0o700).and_then(|()| write()),
            );
        }
        None => dropped("delete a target's detected S3 behaviour", fsx::remove_file(&path)),
    }
    opened
}
