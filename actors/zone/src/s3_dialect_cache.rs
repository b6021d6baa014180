//! Keeps the dialect of a bucket in the home, so that a bucket refuses only this device's first request.

use zoneward_sectors::fsx;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{Credentials, Target, TargetError, Url};

use crate::home::{Home, files};
use crate::log::dropped;

/// Opens a target with its cached dialect, and caches a new one. A failure drops the entry, which may be the cause.
pub(super) fn open(
    home: &Home,
    url: &Url,
    id: TargetId,
    credentials: Option<&Credentials>,
) -> Result<Box<dyn Target>, TargetError> {
    let path = home.dialect().join(format!("{id}.json"));
    let known = fsx::read_limited(&path, files::S3_DIALECTS.len_max)
        .ok()
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let opened = zoneward_targets::open_knowing(url, Some(id), credentials, known.as_deref());
    let write = |text: &str| fsx::write_plainly(&path, text.as_bytes(), 0o600);
    // A home that cannot be written costs each process a refused request or two.
    match opened.as_ref().ok().and_then(|target| target.dialect()) {
        now if now == known => {}
        // A home that was wiped meanwhile is not made again.
        _ if !home.dir().exists() => {}
        Some(now) => {
            dropped("keep a target's lessons", fsx::create_dir_all(&home.dialect(), 0o700).and_then(|()| write(&now)));
        }
        None => dropped("forget a target's lessons", fsx::remove_file(&path)),
    }
    opened
}
