//! Probes each target, and each source of this node. All are probed at once, and none can delay the answer.

use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::fs::Access;
use zoneward_base::message::Text;
use zoneward_model::records::{self, Source};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Severity, Subject};
use zoneward_ops::i18n::next_commands::path_text;
use zoneward_ops::targets::probe::takes_bytes;
use zoneward_sources::ReadingDevice;
use zoneward_targets::ObjectName;
use zoneward_zone::Zone;
use zoneward_zone::mounts::{mount_of, mounts};
use zoneward_zone::util::log::chain;

/// The time for all probes together.
const LIMIT: Duration = Duration::from_secs(60);
/// The most bytes that are read from a target.
const LEN: usize = 64 << 10;

/// A probe under way, and the problem to report if it never ends.
struct Probe {
    answer: mpsc::Receiver<Option<HealthIssue>>,
    silent: HealthIssue,
}

impl Probe {
    fn start(silent: HealthIssue, work: impl FnOnce() -> Option<HealthIssue> + Send + 'static) -> Self {
        let (send, answer) = mpsc::channel();
        // A thread that hangs on a dead mount ends with the process.
        std::thread::spawn(move || send.send(work()).is_ok());
        Self { answer, silent }
    }

    fn finish(self, deadline: Instant) -> Option<HealthIssue> {
        self.answer.recv_timeout(deadline.saturating_duration_since(Instant::now())).unwrap_or(Some(self.silent))
    }
}

pub fn check(zone: &Zone) -> Vec<HealthIssue> {
    let targets = zone.state().targets.values().filter_map(|t| target(zone, t));
    let sources = zone.state().sources.values().filter_map(|s| source(zone, s));
    let started: Vec<Probe> = targets.chain(sources).collect();
    let deadline = Instant::now() + LIMIT;
    started.into_iter().filter_map(|probe| probe.finish(deadline)).collect()
}

fn no_answer() -> Text {
    t!("no response within {} s", LIMIT.as_secs())
}

/// `None` if the target could not be opened: the zone's list says so already.
fn target(zone: &Zone, t: &records::TargetRecord) -> Option<Probe> {
    let open = zone.target(t.id)?.clone();
    let alias = zone.keys().alias(t.id);
    let subject = Subject::Target(t.name.clone());
    let has_credentials = t.credentials.is_some();
    let fails =
        move |code, why| HealthIssue::new(HealthIssueKind::TargetFails { code, why, has_credentials }, subject.clone());
    let stored = zone.state().copies.values().filter(|c| c.target == t.id && c.is_stored());
    // Old zone metadata may be deleted at any time.
    let mut data = stored.filter(|c| zone.state().sectors.get(&c.sector).is_some_and(|s| !s.system));
    let copy = data.next().map(|c| (c.alias, c.id, c.stored_len.min(LEN as u64) as usize));
    let takes_writes = !t.paused && !t.leaving;
    Some(Probe::start(fails(None, no_answer()), move || {
        let read = match copy {
            Some((alias, copy, len)) => open.read_at(alias, copy, 0, &mut vec![0; len]),
            None => open.get_object(alias, ObjectName::OwnerKey, LEN as u64).map(drop),
        };
        match read.and_then(|()| if takes_writes { takes_bytes(&*open, alias) } else { Ok(true) }) {
            Ok(true) => None,
            Ok(false) => Some(fails(None, t!("it did not store the data that was written"))),
            Err(e) => Some(fails(Some(zoneward_ops::errors::convert::from_target(&e).code.into()), chain(&e))),
        }
    }))
}

/// `None` if this node does not read the source.
fn source(zone: &Zone, s: &Source) -> Option<Probe> {
    let state = zone.state();
    let me = zone.node();
    let subject = Subject::source(state, s);
    let path = path_text(&state.full_name(s));
    let about = move |kind| HealthIssue::new(kind, subject.clone());
    let asked = s.reading.snapshot;
    let is_prepared = s.reading.before.is_some() || s.reading.snapshot_command.is_some();
    let silent = about(HealthIssueKind::SourceUnopened { path: path.clone(), why: no_answer() });
    // A running backup holds the disk, or the machine's socket.
    let is_held = s.has_images() && state.running_on(me).next().is_some();
    if s.workload().is_some() && s.is_on(me) && !is_prepared && !is_held {
        let admitted = zoneward_sources::admit(ReadingDevice::of(zone), s);
        let home = zone.home.dir().to_owned();
        let state = zone.shared_state();
        return Some(Probe::start(silent, move || {
            let here = ReadingDevice { home: &home, state: &state, node: me };
            let why =
                chain(&admitted.and_then(|source| zoneward_sources::probe(here, &source, &Default::default())).err()?);
            Some(about(HealthIssueKind::SourceUnopened { path, why }))
        }));
    }
    if state.bucket_of(&s.path).is_some() && s.is_on(me) {
        let objects = zoneward_sources::check(ReadingDevice::of(zone), s)
            .and_then(|()| zoneward_sources::kinds::bucket::open(zone, &s.path, Default::default()));
        return Some(Probe::start(silent, move || {
            let why = chain(&objects.and_then(|all| Ok(all.list(None).wait()?)).err()?);
            Some(about(HealthIssueKind::SourceUnopened { path, why }))
        }));
    }
    let place = state.folder_read_by(me, s)?;
    Some(Probe::start(silent, move || {
        match file_system(&place) {
            Ok(found) => {
                let lack = snapshot_lack(
                    asked,
                    &found,
                    path,
                    |tool| zoneward_sources::kinds::shared::tool::which(tool).is_some(),
                    rustix::process::geteuid().is_root(),
                )?;
                // Without a snapshot that was asked for by name, the source is refused.
                Some(about(lack).rated_if(asked != SnapshotKind::Auto, Severity::Error))
            }
            // Its command may make or mount it.
            Err(_) if is_prepared => None,
            Err(e) => Some(about(HealthIssueKind::SourceUnopened { path, why: Text::of(&e) })),
        }
    }))
}

/// The type of the file system under a path that can be read.
fn file_system(path: &Path) -> std::io::Result<String> {
    rustix::fs::access(path, Access::READ_OK)?;
    Ok(mount_of(&mounts()?, &path.canonicalize()?).map(|m| m.fs_type).unwrap_or_default())
}

/// Finds the tool or permission that is missing for the snapshot that a backup would try.
fn snapshot_lack(
    asked: SnapshotKind,
    fs: &str,
    path: String,
    has: fn(&str) -> bool,
    is_root: bool,
) -> Option<HealthIssueKind> {
    let (tool, package) = match (asked, fs) {
        (SnapshotKind::Btrfs, _) | (SnapshotKind::Auto, "btrfs") => ("btrfs", "btrfs-progs"),
        (SnapshotKind::Zfs, _) | (SnapshotKind::Auto, "zfs") => ("zfs", "zfsutils-linux"),
        (SnapshotKind::Lvm, _) => ("lvcreate", "lvm2"),
        _ => return None,
    };
    if !has(tool) {
        return Some(HealthIssueKind::SnapshotToolMissing { tool: tool.into(), package: package.into() });
    }
    (!is_root).then_some(HealthIssueKind::SnapshotNeedsRoot { path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_that_hangs_is_reported() {
        let (_release, held) = mpsc::channel::<HealthIssue>();
        let silent = HealthIssue::new(HealthIssueKind::Searching {}, Subject::Zone);
        assert_eq!(Probe::start(silent.clone(), move || held.recv().ok()).finish(Instant::now()), Some(silent));
    }

    #[test]
    fn a_snapshot_needs_its_tool_and_root() {
        use SnapshotKind::{Auto, Lvm, Off};
        for (asked, fs, is_root, lack) in [
            (Auto, "btrfs", true, None),
            (Auto, "btrfs", false, Some("snapshot-needs-root")),
            (Auto, "zfs", true, Some("snapshot-tool-missing")),
            (Lvm, "ext4", true, Some("snapshot-tool-missing")),
            (Auto, "ext4", false, None),
            (Off, "zfs", false, None),
        ] {
            let found = snapshot_lack(asked, fs, String::new(), |tool| tool == "btrfs", is_root);
            assert_eq!(found.map(|k| k.name()), lack, "{asked:?} on {fs}");
        }
    }
}
