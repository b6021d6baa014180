//! A server refuses a dump that has data of a module which it has not loaded. Redis 8 comes with modules for JSON,
//! search, time series and probabilistic types, so a test instance loads those that the stored server had.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zoneward_base::message::Text;

use super::{DatabaseAbout, DatabaseServer, Result, StoredDump, ToolSite, if_permitted};
use crate::kinds::database::some;

/// The fact that lists the files of the server's modules, one on each line.
const FACT: &str = "modules";
/// Where the official image and the packages install modules.
const FOLDERS: [&str; 3] = ["/usr/local/lib/redis/modules", "/usr/lib/redis/modules", "/usr/lib64/redis/modules"];
/// The modules that come with Redis 8.
const BUNDLED: [&str; 4] = ["redisbloom.so", "redisearch.so", "redistimeseries.so", "rejson.so"];
/// Prints the first of its arguments that is a file.
const FIRST_FILE: &str = r#"for path; do if [ -f "$path" ]; then printf %s "$path"; break; fi; done"#;

pub(super) fn describe(server: &DatabaseServer, about: &mut DatabaseAbout) -> Result<()> {
    if let Some(list) = if_permitted(server, &["module", "list"])? {
        let lines = Vec::from_iter(list.lines());
        // A module that is built into the server has no file.
        let files = lines.windows(2).filter(|pair| pair[0] == "path" && pair[1].contains(".so")).map(|pair| pair[1]);
        about.facts.insert(FACT.into(), Vec::from_iter(files).join("\n"));
    }
    Ok(())
}

/// The options that load the modules of a backup, as far as they are installed. The server names one that its data
/// needs.
pub(super) fn options(site: &ToolSite, stored: &StoredDump) -> Result<Vec<String>> {
    let major =
        stored.about.version.strip_prefix("redis ").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    let wanted = match stored.about.facts.get(FACT) {
        Some(files) => Vec::from_iter(files.lines()),
        None if major >= Some(8) => BUNDLED.to_vec(),
        None => Vec::new(),
    };
    let mut options = Vec::new();
    for file in wanted {
        let name = file.rsplit('/').next().unwrap_or(file);
        let mut places = Vec::from_iter(FOLDERS.map(|folder| format!("{folder}/{name}")));
        if file.starts_with('/') && (site.container.is_some() || is_installed(Path::new(file))) {
            places.insert(0, file.to_owned());
        }
        let found = site.call("sh").args(["-c", FIRST_FILE, "sh"]).args(places).feed(std::io::empty())?;
        if !found.is_empty() {
            options.extend(["--loadmodule".to_owned(), found]);
        }
    }
    Ok(options)
}

/// Whether only root or this user can have put a file there. A backup must not make a server load another user's code.
fn is_installed(file: &Path) -> bool {
    let owners = [0, rustix::process::geteuid().as_raw()];
    // In a sticky folder such as `/tmp`, others cannot replace an entry.
    let is_protected = |meta: std::fs::Metadata| {
        owners.contains(&meta.uid()) && (meta.mode() & 0o002 == 0 || (meta.is_dir() && meta.mode() & 0o1000 != 0))
    };
    file.ancestors().all(|path| path.metadata().is_ok_and(is_protected))
}

/// The definitions of search indexes are no keys, so a load into a running server does not bring them along.
pub(super) fn warning_of_indexes(copy: &DatabaseServer, server: &DatabaseServer) -> Result<Option<Text>> {
    let stored = if_permitted(copy, &["ft._list"])?.unwrap_or_default();
    if stored.trim().is_empty() {
        return Ok(None);
    }
    let there = if_permitted(server, &["ft._list"])?.unwrap_or_default();
    let missing = some(stored.lines().filter(|name| !there.lines().any(|other| other == *name)));
    if missing.is_empty() {
        return Ok(None);
    }
    Ok(Some(t!("these search indexes were not loaded, so recreate them: {missing}")))
}
