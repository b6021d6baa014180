//! Searches everything that a zone has stored for the content or the name of an erased file.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use super::{files_below, sector_files, text};

/// The content of a file that is to be erased has this, and the name of its folder or file has `NAME`.
pub const CONTENT: &str = "ERASED-CONTENT";
pub const NAME: &str = "erased-name";

fn has(bytes: &[u8], marker: &str) -> bool {
    bytes.windows(marker.len()).any(|window| window == marker.as_bytes())
}

/// The places that have a marker. `run` types a command at a node that reaches all `targets`.
///
/// Each file on a target must be a copy of a sector that was searched, or its parity. The zone's own records keep the
/// name, so only the content counts there.
pub fn places(run: impl Fn(&[&str]) -> Output, targets: &[&Path], homes: &[&Path]) -> Vec<String> {
    let mut found = Vec::new();
    let listed: Value = serde_json::from_slice(&run(&["--json", "sector", "ls"]).stdout).unwrap();
    let mut searched = BTreeSet::new();
    for sector in listed["sectors"].as_array().unwrap() {
        let id = sector["id"].as_str().unwrap();
        let cat = run(&["sector", "cat", id]);
        if sector["system"] == true && !cat.status.success() {
            // A daemon has replaced it since the listing.
            continue;
        }
        assert!(cat.status.success(), "{}", text(&cat));
        let tar = zstd::decode_all(&cat.stdout[..]).unwrap();
        if has(&tar, CONTENT) || (sector["system"] == false && has(&tar, NAME)) {
            found.push(format!("sector {id}"));
        }
        searched
            .extend(sector["copies"].as_array().unwrap().iter().map(|copy| copy["id"].as_str().unwrap().to_owned()));
    }
    for target in targets {
        let parity = files_below(target).into_iter().filter(|file| file.extension().is_some_and(|it| it == "zwp"));
        for file in sector_files(target).into_iter().chain(parity) {
            if !searched.contains(file.file_stem().unwrap().to_str().unwrap()) {
                found.push(file.display().to_string());
            }
        }
    }
    for home in homes {
        for file in files_below(home).into_iter().filter(|file| file.is_file()) {
            let Ok(bytes) = fs::read(&file) else { continue };
            let bytes = zstd::decode_all(&bytes[..]).unwrap_or(bytes);
            let is_in_folder = file.parent() != Some(home) && !file.starts_with(home.join("secrets"));
            if has(&bytes, CONTENT) || (is_in_folder && has(&bytes, NAME)) {
                found.push(file.display().to_string());
            }
        }
    }
    found
}
