//! `try PATH`: backs up, checks, restores and compares a folder.

use std::path::Path;
use std::time::Instant;

use zoneward_backup::health::check::CheckDepth;
use zoneward_backup::work::checkpoint::BackupRequest;
use zoneward_base::message::Text;
use zoneward_model::records::CheckpointKind;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::process::machine::host_name;
use zoneward_ops::restore::{CheckedRestore, FileSelection, RestorePlace};
use zoneward_ops::text::units::{bytes, duration, plural, show_path};
use zoneward_restore::RestoreOptions;
use zoneward_restore::history::{History, SourceOrder};
use zoneward_zone::Zone;

use super::comparison::is_same;
use super::{WorkFolder, failed, quoted};
use crate::cli::{GlobalArgs, SourceArgs};
use crate::commands::driver::Foreground;
use crate::commands::health::check;
use crate::commands::reading::restore;
use crate::commands::{source, threads};
use crate::output::Out;

pub(super) fn trial(g: &GlobalArgs, out: Out, path: &Path, work: Option<&Path>) -> Result<i32, Failure> {
    let source = std::fs::canonicalize(path).map_err(|e| failed(&t!("cannot read {}", path.display()), e))?;
    let work = WorkFolder::create(out, work, Some(&source))?;
    let home = work.join("zone");
    let target = work.join("target");
    let mut zone = work.new_zone(&home, &host_name(), std::slice::from_ref(&target))?;
    out.say("1. creating a zone with one node, its own keys and a local target");
    let code = run(g, out, &mut zone, &source, &work.restored())?;
    out.say("");
    out.say(t!(
        "the zone's state directory is {}; its passphrase is in {}",
        home.display(),
        work.passphrase_file().display()
    ));
    out.say(t!("look around:          zoneward --home {} status", quoted(&home)));
    work.conclude(&home, &target, code == 0);
    Ok(code)
}

fn rate(n: u64, seconds: f64) -> Text {
    t!("{} in {} ({}/s)", bytes(n), duration(seconds), bytes((n as f64 / seconds.max(0.001)) as u64))
}

fn run(g: &GlobalArgs, out: Out, zone: &mut Zone, source: &Path, restored: &Path) -> Result<i32, Failure> {
    let args = SourceArgs { copies: Some(1), ..SourceArgs::default() };
    let id = source::remember(g, zone, source, &args, false)?.source.id;
    let request = BackupRequest {
        sources: vec![id],
        kind: CheckpointKind::Incremental,
        dry_run: false,
        allow_empty: false,
        allow_older_home: false,
        threads: threads(),
    };
    let t = Instant::now();
    let report = Foreground(g).run_backup(zone, &request)?;
    let total: u64 = report.sources.iter().map(|s| s.counts.bytes).sum();
    let files: u64 = report.sources.iter().map(|s| s.counts.files).sum();
    let incomplete: u64 = report.sources.iter().map(|s| s.unread() + s.packed.unsteady_count).sum();
    out.say(t!(
        "2. backed up {}: {}; {} on the target",
        plural(files, "file", "files"),
        rate(total, t.elapsed().as_secs_f64()),
        bytes(report.stored_bytes)
    ));
    let t = Instant::now();
    let check = check::run(g, zone, CheckDepth::Everything)?;
    out.say(t!("3. read and verified every stored byte: {}", rate(check.bytes_read, t.elapsed().as_secs_f64())));
    if !check.is_clean() {
        return Ok(check::tell(out, zone, &check, 0.0));
    }
    let Some(checkpoint) = report.checkpoint else { return Ok(exit::FAILED) };
    let t = Instant::now();
    let plan = CheckedRestore::new(
        zone,
        checkpoint,
        FileSelection::of_names(Vec::new()),
        RestorePlace::Below(restored),
        RestoreOptions::default(),
        &out,
    )?;
    let r = restore::run(g, zone, &plan)?;
    out.say(t!("4. restored to {}: {}", restored.display(), rate(r.bytes, t.elapsed().as_secs_f64())));
    if r.failed_count + r.warnings_count > 0 {
        restore::tell(out, &r, Some(restored), t.elapsed().as_secs_f64());
    }
    compare(out, zone, checkpoint, restored, incomplete)
}

/// Compares each restored entry of the catalog with its original, byte for byte.
fn compare(
    out: Out,
    zone: &Zone,
    checkpoint: zoneward_sectors::ids::CheckpointId,
    restored: &Path,
    incomplete: u64,
) -> Result<i32, Failure> {
    use std::os::unix::ffi::OsStrExt;
    let t = Instant::now();
    let mut same = 0u64;
    let mut differ = Vec::new();
    for item in History::new(zone).list(checkpoint, &[b"/".to_vec()], SourceOrder::ByPriority) {
        let original = item?.name;
        let inside = original.strip_prefix(b"/").unwrap_or(&original);
        let copy = restored.join(std::ffi::OsStr::from_bytes(inside));
        match is_same(Path::new(std::ffi::OsStr::from_bytes(&original)), &copy) {
            true => same += 1,
            false => differ.push(original),
        }
    }
    out.say(t!(
        "5. compared with the original: {} identical, {} different, in {}",
        plural(same, "entry", "entries"),
        differ.len(),
        duration(t.elapsed().as_secs_f64())
    ));
    for path in differ.iter().take(20) {
        out.warn(t!("differs (or was changed in the meantime): {}", show_path(path)));
    }
    Ok(match (differ.is_empty(), incomplete) {
        (true, 0) => 0,
        _ => exit::INCOMPLETE,
    })
}
