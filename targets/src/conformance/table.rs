//! Adapters and checks as one table: every check is run, against real servers.
//!
//! `cargo test -p zoneward-targets conformance_table -- --ignored --nocapture` prints it.
//! With `ZONEWARD_ALL_SERVERS=1` it has more servers, and one that is not installed is a failure.

use super::program::all_servers;
use super::relayed::RACES;
use super::{CheckOutcome, CheckResult};
use crate::adapters::{directory, s3, sftp, webdav};
use crate::server;

type Run = fn() -> Option<Vec<CheckResult>>;

const ADAPTERS: [(&str, Run); 6] = [
    ("directory", || Some(directory::tests::conformance_results())),
    ("target server", || Some(server::tests::conformance_results())),
    ("S3 (s3s)", || Some(s3::tests::conformance_results())),
    ("WebDAV (Apache)", webdav::tests::over_apache),
    ("WebDAV (nginx)", webdav::tests::over_nginx),
    ("SFTP (OpenSSH)", sftp::tests::conformance_results),
];

const FURTHER_SERVERS: &[(&str, Run)] = &[
    ("S3 (SeaweedFS)", s3::tests::others::over_seaweedfs),
    ("S3 (rclone)", s3::tests::others::over_rclone),
    ("WebDAV (lighttpd)", webdav::tests::over_lighttpd),
    ("WebDAV (rclone)", webdav::tests::over_rclone),
    ("WebDAV (sabre/dav)", webdav::tests::over_sabre),
    ("SFTP (rclone)", sftp::tests::over_rclone),
    ("rclone://", webdav::tests::through_rclone),
];

/// These servers replace a file in several steps, so a race for it may go either way. `docs/targets/targets.md` warns of them.
const NOT_ATOMIC: [&str; 2] = ["S3 (rclone)", "SFTP (rclone)"];

#[ignore = "slow"]
#[test]
fn conformance_table() {
    let wanted = ADAPTERS.iter().chain(FURTHER_SERVERS.iter().filter(|_| all_servers()));
    let running: Vec<_> = wanted.map(|(name, run)| (*name, std::thread::spawn(*run))).collect();
    // All servers end before a failure ends the process.
    let ended: Vec<_> = running.into_iter().map(|(name, thread)| (name, thread.join())).collect();
    let columns: Vec<_> = ended.into_iter().map(|(name, results)| (name, results.expect(name))).collect();
    let names: Vec<&str> = columns[0].1.iter().flatten().map(|r| r.name).collect();
    let (mut failed, mut notes) = (Vec::new(), Vec::new());
    println!("| check | {} |", columns.iter().map(|(n, _)| *n).collect::<Vec<_>>().join(" | "));
    println!("| --- |{}", " --- |".repeat(columns.len()));
    for name in &names {
        let mut line = format!("| {name} |");
        for (adapter, results) in &columns {
            let found = results.as_ref().map(|all| all.iter().filter(|r| r.name == *name).collect::<Vec<_>>());
            line += match found.as_deref() {
                None => " not run |",
                Some(_) if NOT_ATOMIC.contains(adapter) && RACES.contains(name) => " not met by the server |",
                Some([CheckResult { outcome: CheckOutcome::Passed, .. }]) => " passed |",
                Some([CheckResult { outcome: CheckOutcome::Skipped(why), .. }]) => {
                    notes.push(format!("{adapter}: {name}: {why}"));
                    " not for it |"
                }
                other => {
                    failed.push(format!("{adapter}: {name}: {other:?}"));
                    " FAILED |"
                }
            };
        }
        println!("{line}");
    }
    notes.iter().for_each(|n| println!("not for it: {n}"));
    let ran = columns.iter().filter(|(_, r)| r.is_some());
    println!("{} checks, {} adapters, {} failed", names.len(), ran.clone().count(), failed.len());
    assert!(failed.is_empty(), "{failed:#?}");
    // Each adapter's missing capabilities are known here, so no check is skipped unnoticed.
    assert_eq!(notes.len(), if all_servers() { 3 } else { 1 }, "{notes:#?}");
    assert!(ran.clone().all(|(_, r)| r.as_ref().is_some_and(|r| r.len() == names.len())));
}
