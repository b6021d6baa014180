//! The URL that a server had at its last start. `target token add` puts it into codes.

use std::io;
use std::path::{Path, PathBuf};

use zoneward_base::fsx;

use crate::limits::URL_LEN_MAX;
use crate::url::{ServerUrl, Url};

fn file(data: &Path) -> PathBuf {
    data.join(super::OWN).join("url")
}

/// Reads the URL of the server that keeps its data in `data`.
pub fn read(data: &Path) -> io::Result<ServerUrl> {
    let bytes = fsx::read_limited(&file(data), URL_LEN_MAX as _)?;
    match String::from_utf8_lossy(&bytes).trim().parse().map_err(io::Error::other)? {
        Url::Server(url) => Ok(url),
        _ => Err(io::Error::other(t!("this is not the URL of a target server"))),
    }
}

/// Records the URL. If that fails, as on a full disk, no outdated one stays.
pub fn write(data: &Path, url: &ServerUrl) -> io::Result<()> {
    if read(data).is_ok_and(|known| known == *url) {
        return Ok(());
    }
    fsx::remove_file(&file(data))?;
    fsx::write_durably(&file(data), format!("{url}\n").as_bytes(), 0o600)
}
