//! A point-in-time snapshot of all disks of a running machine, while the guest keeps writing.
//!
//! Before the guest overwrites a block, QEMU copies the block to a scratch file. That file, over the live disk, is the
//! snapshot. The same transaction starts a bitmap of the later changes. Bitmaps live in QEMU's memory, so none survives
//! a restart, and the name of each is stored with the extents that it belongs to. A return to a snapshot
//! cannot make one wrong, because QEMU refuses `loadvm` while a bitmap exists.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::Mutex;
use rustix::fs::fstatvfs;
use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_sectors::child::{script, start_script};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::tree::entry::Entry;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::{chain, dropped};

use super::machine::device_of;
use super::{Result, VmBackup, threads};
use crate::PassPurpose;
use crate::kinds::qemu::leftover::{Leftover, REMOVALS, TIDY_S, prefix, remove, tidy};
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::qemu::monitor::{MachineAccess, Monitor, QemuWatchdog, text};
use crate::kinds::shapes::images::{Image, ImageHold, OpenedImages, PreviousEntries};
use crate::kinds::shared::image::about_machine::Machine;
use crate::kinds::shared::image::nbd::{self, NbdClient};
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::{LOOK, Tool, WaitLimits, program, unexpected};
use crate::preparation::snapshot::{TakenSnapshot, record_machine};

/// The attribute of a stored image with its bitmap's name, and the number of backups since the last full read.
const MARK: &[u8] = b"user.zoneward.bitmap";
/// Every Nth backup reads everything, to detect a bitmap that missed changes.
const AUDIT_EVERY: u32 = 30;
/// Bytes that one bit stands for.
const GRANULARITY: u64 = 64 << 10;
/// The name of the copy of a bitmap that ends at the snapshot. It is removed with its scratch file.
const CHANGES: &str = "zoneward-changes";
/// The backup ends when its scratch files leave less space than half of what was free, within these bounds. Bytes.
const RESERVE_MIN: u64 = 64 << 20;
const RESERVE_MAX: u64 = 2 << 30;

struct DiskSnapshot {
    image: String,
    len: u64,
    /// The live block node.
    node: String,
    /// The name of its scratch node, job, export and new bitmap. QEMU allows 31 characters.
    id: String,
    /// The bitmap of the last backup, and that backup's count of backups since a full read.
    former: Option<(String, u32)>,
    /// Its scratch file gets all of the disk, and it has no export and no bitmap.
    is_copied: bool,
}

fn mark_of(entry: &Entry) -> Option<(String, u32)> {
    let (_, mark) = entry.xattrs.iter().find(|(name, _)| name == MARK)?;
    let (bitmap, age) = str::from_utf8(mark).ok()?.split_once(' ')?;
    Some((bitmap.into(), age.parse().ok()?))
}

fn parts(
    monitor: &mut Monitor,
    source: SourceId,
    machine: &Machine,
    before: &PreviousEntries,
) -> Result<Vec<DiskSnapshot>> {
    let blocks = monitor.list("query-block")?;
    let mut all = Vec::new();
    for disk in &machine.disks {
        let is_it = |block: &&Value| {
            device_of(block).strip_prefix(&disk.device).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let missing =
            || WorkloadError::Failed(t!("QEMU does not manage disk {} itself: exclude it with --exclude", disk.name));
        let block = blocks.iter().find(is_it).ok_or_else(missing)?;
        let medium = &block["inserted"];
        // The bitmap misses what another machine writes. Some devices have no such property.
        let is_shared = monitor.property(text(&block["qdev"]), "share-rw").is_ok_and(|is_shared| is_shared == true);
        let is_copied = threads::needs_copy(monitor, &disk.name, block)?;
        let len = medium["image"]["virtual-size"].as_u64().ok_or_else(missing)?;
        let former = before
            .get(&disk.image())
            .filter(|entry| entry.meta.size == len && !is_copied && !is_shared)
            .and_then(mark_of);
        let id = format!("{}{:.18}", prefix(source), SourceId::random().to_string());
        all.push(DiskSnapshot {
            image: disk.image(),
            len,
            node: text(&medium["node-name"]).into(),
            id,
            former,
            is_copied,
        });
    }
    Ok(all)
}

/// Fails if a running machine cannot be backed up. Returns warnings.
pub(super) fn probe(monitor: &mut Monitor, source: SourceId, machine: &Machine) -> Result<Vec<Text>> {
    libvirts_folder(monitor)?;
    let parts = parts(monitor, source, machine, &PreviousEntries::new())?;
    Ok(parts.iter().filter(|part| part.is_copied).map(|part| threads::warning(&part.image)).collect())
}

pub(super) fn take(
    backup: &VmBackup,
    mut monitor: Monitor,
    machine: &mut Machine,
    before: &PreviousEntries,
) -> Result<OpenedImages> {
    let source = backup.source.id;
    let mut opened = OpenedImages::default();
    if backup.purpose != PassPurpose::Backup {
        opened.images.extend(
            parts(&mut monitor, source, machine, before)?
                .into_iter()
                .map(|part| Image::new(part.image, part.len, None)),
        );
        return Ok(opened);
    }
    tidy(&mut monitor, source)?;
    let mut parts = parts(&mut monitor, source, machine, before)?;
    let wanted: Vec<_> = parts.iter().filter_map(|part| Some((&*part.node, &*part.former.as_ref()?.0))).collect();
    let kept = keep_bitmaps(&mut monitor, source, &wanted)?;
    for part in &mut parts {
        part.former.take_if(|(bitmap, _)| !kept.contains(bitmap));
        if part.is_copied {
            opened.notes.push(threads::warning(&part.image));
        } else if part.former.is_none() && before.contains_key(&part.image) {
            opened.notes.push(t!(
                "{} was read in full: QEMU has no bitmap of its changes, for example after a restart",
                part.image
            ));
        }
    }
    let mut moment = MachineSnapshot::prepare(backup, monitor, &parts)?;
    let begin = || moment.monitor.lock().call("transaction", json!({"actions": actions(&parts)})).map(drop);
    let is_awake = || Ok::<_, WorkloadError>(moment.monitor.lock().call("query-status", json!({}))?["running"] == true);
    match MachineAccess::of(&backup.source) {
        MachineAccess::Libvirt(domain) if machine.has_agent && is_awake()? => {
            machine.frozen = while_frozen(&backup.home, &domain, begin)?;
            if !machine.frozen {
                opened.notes.push(t!(
                    "the guest agent failed, so the disks are only crash-consistent, as after a power failure"
                ));
            }
        }
        _ => begin()?,
    }
    moment.watch_space(source)?;
    for DiskSnapshot { image, len, id, former, is_copied, .. } in parts {
        if is_copied {
            opened.images.push(Image::new(image, len, Some(Box::new(moment.copy(&id, backup)?))));
            continue;
        }
        let changes = former.as_ref().map(|_| CHANGES);
        let export = json!({"type": "nbd", "id": id, "node-name": id, "bitmaps": changes.as_slice()});
        moment.monitor.lock().call("block-export-add", export)?;
        let client = NbdClient::connect(&moment.socket, &id, changes, &backup.timeouts)?;
        let age = former.as_ref().map_or(0, |(_, age)| age.saturating_add(1) % AUDIT_EVERY);
        let xattrs = vec![(MARK.into(), format!("{id} {age}").into())];
        let is_audited = former.is_some() && age == 0;
        opened.images.push(Image {
            name: image,
            len,
            blocks: Some(Box::new(client)),
            xattrs,
            has_bitmap: true,
            is_audited,
        });
    }
    opened.hold = Some(Box::new(moment));
    Ok(opened)
}

fn actions(parts: &[DiskSnapshot]) -> Vec<Value> {
    let action = |kind: &str, data: Value| json!({"type": kind, "data": data});
    // The jobs come first: each blocks its disk's writes until the transaction ends.
    let job = |DiskSnapshot { node, id, is_copied, .. }: &DiskSnapshot| {
        // A finished copy waits as `pending`. A failed one is removed.
        let sync = if *is_copied { "full" } else { "none" };
        let data = json!({"job-id": id, "device": node, "target": id, "sync": sync, "auto-finalize": !is_copied});
        action("blockdev-backup", data)
    };
    let mut all: Vec<Value> = parts.iter().map(job).collect();
    for DiskSnapshot { node, id, former, .. } in parts.iter().filter(|part| !part.is_copied) {
        all.push(action("block-dirty-bitmap-add", json!({"node": node, "name": id, "granularity": GRANULARITY})));
        // The former bitmap goes on recording, in case this backup fails.
        if let Some((bitmap, _)) = former {
            all.push(action(
                "block-dirty-bitmap-add",
                json!({"node": id, "name": CHANGES, "granularity": GRANULARITY, "disabled": true}),
            ));
            all.push(action(
                "block-dirty-bitmap-merge",
                json!({"node": id, "target": CHANGES, "bitmaps": [{"node": node, "name": bitmap}]}),
            ));
        }
    }
    all
}

/// Removes a source's bitmaps, except the wanted ones that can be trusted. Returns the names of these.
pub(super) fn keep_bitmaps(monitor: &mut Monitor, source: SourceId, wanted: &[(&str, &str)]) -> Result<Vec<String>> {
    let mut kept = Vec::new();
    for node in monitor.list("query-named-block-nodes")? {
        for bitmap in node["dirty-bitmaps"].as_array().into_iter().flatten() {
            let node = text(&node["node-name"]);
            let name = text(&bitmap["name"]);
            // A persistent one may have missed writes while QEMU was off.
            let is_sound = bitmap["recording"] == true && bitmap["persistent"] == false;
            if !name.starts_with(&prefix(source)) || bitmap["busy"] == true {
                continue;
            } else if is_sound && wanted.contains(&(node, name)) {
                kept.push(name.to_owned());
            } else {
                monitor.call("block-dirty-bitmap-remove", json!({"node": node, "name": name}))?;
            }
        }
    }
    Ok(kept)
}

/// The folder that libvirt keeps for a running machine. Its security profiles let QEMU use files and sockets there.
fn libvirts_folder(monitor: &mut Monitor) -> Result<Option<PathBuf>> {
    if !matches!(monitor, Monitor::Libvirt(..)) {
        return Ok(None);
    }
    let key = monitor.property("/objects/masterKey0", "file")?;
    let folder =
        Path::new(text(&key)).parent().filter(|folder| folder.is_absolute()).ok_or_else(|| unexpected("QEMU"))?;
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK).map_err(|e| WorkloadError::at(folder)(e.into()))?;
    Ok(Some(folder.to_owned()))
}

/// The fields are dropped in this order: the record needs the socket that the watchdog and the monitor hold.
struct MachineSnapshot {
    watcher: Option<(Sender<()>, JoinHandle<bool>)>,
    watchdog: Option<QemuWatchdog>,
    monitor: Arc<Mutex<Monitor>>,
    _record: TakenSnapshot,
    _scratch: Option<Scratch>,
    folder: PathBuf,
    socket: PathBuf,
    /// The jobs that run, with the scratch file of each that copies a whole disk.
    jobs: BTreeMap<String, Option<File>>,
    /// The copies of whole disks, each with its server and the folder of that server's socket.
    copies: Vec<(Tool, File, Scratch)>,
}

fn room(folder: &File) -> u64 {
    // Some file systems report no size.
    fstatvfs(folder)
        .ok()
        .filter(|disk| disk.f_blocks > 0)
        .map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// A path by which another program finds an open file.
fn path_of(file: &File) -> Result<String> {
    Ok(format!("/proc/{}/fd/{}", Path::new("/proc/self").read_link()?.display(), file.as_raw_fd()))
}

fn ended() -> WorkloadError {
    WorkloadError::Failed(t!("the virtual machine was powered off during the backup, or its backup job was cancelled"))
}

fn no_room(folder: &Path) -> WorkloadError {
    WorkloadError::Failed(t!("not enough space in {} for the backup's temporary files", folder.display()))
}

impl MachineSnapshot {
    fn prepare(backup: &VmBackup, mut monitor: Monitor, parts: &[DiskSnapshot]) -> Result<Self> {
        let (folder, _scratch) = match libvirts_folder(&mut monitor)? {
            Some(folder) => (folder, None),
            None => {
                let scratch = Scratch::new(backup.node)?;
                let folder = scratch.private_folder()?;
                let user = monitor.process()?.and_then(|process| Some(process.metadata().ok()?.uid()));
                std::os::unix::fs::lchown(&folder, user, None).map_err(WorkloadError::at(&folder))?;
                (folder, Some(scratch))
            }
        };
        if room(&File::open(&folder)?) < 2 * RESERVE_MIN {
            return Err(no_room(&folder));
        }
        let left = Leftover::Jobs(MachineAccess::of(&backup.source), backup.source.id);
        let _record = record_machine(&backup.home, left).map_err(|e| WorkloadError::Failed(chain(&e)))?;
        let socket = folder.join("zw.sock");
        let mut moment = Self {
            watcher: None,
            watchdog: None,
            monitor: Arc::new(monitor.into()),
            _record,
            _scratch,
            folder,
            socket,
            jobs: BTreeMap::new(),
            copies: Vec::new(),
        };
        let removals: Vec<_> =
            REMOVALS.iter().flat_map(|(.., removal)| parts.iter().map(|part| removal(&part.id))).collect();
        moment.watchdog = Some(moment.monitor.lock().start_watchdog(&removals)?);
        let address = json!({"type": "unix", "data": {"path": moment.socket.to_string_lossy()}});
        if parts.iter().any(|part| !part.is_copied) {
            moment.monitor.lock().call("nbd-server-start", json!({"addr": address}))?;
        }
        for part in parts {
            let file = moment.add_scratch(part, &backup.timeouts)?;
            moment.jobs.insert(part.id.clone(), part.is_copied.then_some(file));
        }
        Ok(moment)
    }

    /// Gives QEMU a scratch file. The file is unlinked at once, so its space is freed when QEMU closes it.
    fn add_scratch(&self, part: &DiskSnapshot, timeouts: &WaitLimits) -> Result<File> {
        let path = self.folder.join(&part.id);
        let file =
            File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(WorkloadError::at(&path))?;
        let add = || {
            // The folder is QEMU's, so the path could lead elsewhere by now.
            let held = path_of(&file)?;
            Tool::run(
                program("qemu-img")?.args(["create", "-q", "-f", "qcow2", &held, &part.len.to_string()]),
                timeouts,
            )?
            .text()?;
            std::os::unix::fs::fchown(&file, Some(self.folder.metadata()?.uid()), None)?;
            let node = json!({
                "node-name": part.id, "driver": "qcow2", "backing": (!part.is_copied).then_some(&part.node), "cache": {"no-flush": true},
                "file": {"driver": "file", "filename": path.to_string_lossy(), "locking": "off"},
            });
            self.monitor.lock().call("blockdev-add", node).map(drop)
        };
        add().and(fsx::remove_file(&path).map_err(WorkloadError::at(&path))).map(|()| file)
    }

    /// Waits until a job has copied its whole disk, and takes the copy over from QEMU.
    fn copy(&mut self, id: &str, backup: &VmBackup) -> Result<NbdClient> {
        let mut since = Instant::now();
        let mut progress = Value::Null;
        loop {
            let jobs = self.monitor.lock().list("query-jobs")?;
            let Some(job) = jobs.iter().find(|job| job["id"] == id) else { return self.check().and(Err(ended())) };
            if job["status"] == "pending" {
                break;
            }
            if std::mem::replace(&mut progress, job["current-progress"].clone()) != progress {
                since = Instant::now();
            }
            backup.timeouts.check("QEMU", since)?;
            std::thread::sleep(10 * LOOK);
        }
        // QEMU writes the file's tables when it closes it.
        remove(&mut self.monitor.lock(), id)?;
        let file = self.jobs.remove(id).flatten().ok_or_else(ended)?;
        let scratch = Scratch::new(backup.node)?;
        let socket = scratch.private_folder()?.join("nbd.sock");
        let server =
            nbd::export(path_of(&file)?.as_ref(), &["--read-only", "--format", "qcow2"], &socket, &backup.timeouts)?;
        self.copies.push((server, file, scratch));
        NbdClient::connect(&socket, "", None, &backup.timeouts)
    }

    /// Ends the snapshot before the scratch files fill their disk. QEMU would then fail the guest's writes.
    fn watch_space(&mut self, source: SourceId) -> Result<()> {
        let folder = File::open(&self.folder)?;
        let monitor = self.monitor.clone();
        let (end, ended) = channel();
        let reserve = (room(&folder) / 2).clamp(RESERVE_MIN, RESERVE_MAX);
        let watch = move || {
            while ended.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
                if room(&folder) < reserve {
                    dropped("remove a snapshot of a source", tidy(&mut monitor.lock(), source));
                    return true;
                }
            }
            false
        };
        self.watcher = Some((end, std::thread::Builder::new().name("scratch".into()).spawn(watch)?));
        Ok(())
    }

    /// Stops the watcher, and returns whether it had ended the snapshot.
    fn was_full(&mut self) -> bool {
        let Some((end, watcher)) = self.watcher.take() else { return false };
        drop(end);
        watcher.join().unwrap_or(true)
    }
}

impl ImageHold for MachineSnapshot {
    fn check(&mut self) -> Result<()> {
        if self.was_full() {
            return Err(no_room(&self.folder));
        }
        let jobs = self.monitor.lock().list("query-jobs").ok().unwrap_or_default();
        let holds = |id: &String| {
            jobs.iter().any(|job| job["id"] == **id && matches!(text(&job["status"]), "running" | "paused"))
        };
        if self.jobs.keys().all(holds) { Ok(()) } else { Err(ended()) }
    }
}

impl Drop for MachineSnapshot {
    fn drop(&mut self) {
        self.was_full();
    }
}

// Briefly freezes a guest's file systems through its agent.
//
// A separate shell freezes and thaws, so the guest resumes even if this process is killed or hangs. If the shell dies
// too, the next run finds a record in the state directory.

/// Prints a line when the guest is frozen, and thaws it when its input ends. Succeeds if the guest was frozen until
/// then.
const WATCHDOG: &str = r#"trap '' HUP INT TERM PIPE; uri=$1; name=$2
ask() { timeout -s KILL 60 virsh -c "$uri" "$1" --domain "$name" >/dev/null; }
ask domfsfreeze && echo && timeout -s KILL 10 cat >/dev/null; held=$?
for pause in 1 5 20 0; do ask domfsthaw && break; sleep $pause; done; exit $held"#;

/// Runs `work` in any case. Returns whether the guest was frozen meanwhile.
pub fn while_frozen(home: &Path, domain: &LibvirtDomain, work: impl FnOnce() -> Result<()>) -> Result<bool> {
    let word = domain.word(&WaitLimits::unstoppable(TIDY_S))?;
    let record =
        record_machine(home, Leftover::Frozen(domain.clone())).map_err(|e| WorkloadError::Failed(chain(&e)))?;
    let mut shell = script(WATCHDOG);
    shell.args([domain.uri(), &word]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut watchdog = start_script("virsh", &mut shell)?;
    let is_frozen = watchdog.stdout.take().is_some_and(|mut out| out.read_exact(&mut [0]).is_ok());
    let done = work();
    // Waiting closes its input.
    let has_held = watchdog.wait()?.success();
    // The record stays after a failure, and each later run tries again and reports it.
    let is_thawed = record.remove().is_ok();
    done.map(|()| is_frozen && has_held && is_thawed)
}
