//! `mount`: all checkpoints as a file system to look around in, until Ctrl-C.

mod fs;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use fs::{ErrorPrinter, Fs};
use fuser::{Config, MountOption, Session, SessionACL};
use rustix::mount::{UnmountFlags, unmount};
use zoneward_backup::copies::keyless::closed;
use zoneward_base::message::Text;
use zoneward_model::records::Checkpoint;
use zoneward_ops::errors::convert::OWNER_KEY;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::moments::{self, RestoreTime};
use zoneward_ops::paths::stored_names::{DeviceScope, absolute, view_of};
use zoneward_ops::text::units::{local_stamp, plural, shown};
use zoneward_restore::mount::{MountView, MountedCheckpoint};
use zoneward_restore::{moment, sources_of};
use zoneward_sectors::tree::entry::Stamp;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::home::{real, target_around};
use zoneward_zone::util::log::chain;

use crate::cli::{GlobalArgs, MountArgs};
use crate::commands::health::damage;
use crate::commands::reading::stored_names::{is_for_person, report_taken, warn_of_alarms, warn_of_moments};
use crate::commands::{ZoneUse, open_for};
use crate::output::Out;

/// How often the stop flag is checked.
const LOOK: Duration = Duration::from_millis(200);

/// The least pause between two reports of damage. Each opens the zone.
const REPORT_PAUSE: Duration = Duration::from_secs(60);

/// The name in lists of mounts. A backup skips mounts of this name.
const CALLED: &str = zoneward_sectors::scan::walk::OWN_MOUNTS;

/// An empty directory that is neither in a target nor among the zone's own files.
fn check_place(zone: &Zone, dir: &Path) -> Result<(), Failure> {
    let shown = dir.display();
    let word = zoneward_ops::i18n::next_commands::path(dir.as_os_str().as_encoded_bytes());
    let wrong = |what: Text| Failure::new(table::NO_MOUNT_POINT, what);
    match std::fs::metadata(dir) {
        Ok(m) if m.is_dir() => {}
        Ok(_) => return Err(wrong(t!("{shown} is not a directory")).help("specify an empty directory")),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(wrong(t!("{shown} does not exist")).help(t!("create it: mkdir {word}")));
        }
        // The kernel returns this for a mount whose program was killed.
        Err(e) if e.kind() == io::ErrorKind::NotConnected => {
            return Err(wrong(t!("the mount at {shown} is stale"))
                .why("the program that served it was killed")
                .help(t!("unmount it: fusermount3 -u {word}, or as root umount {word}")));
        }
        Err(e) => return Err(wrong(t!("{shown} cannot be used")).why(Text::of(&e))),
    }
    let refused = |why: Text| {
        Failure::new(table::MOUNT_POINT_REFUSED, t!("cannot mount on {shown}"))
            .why(why)
            .help("specify a different, empty directory")
    };
    let mut inside = std::fs::read_dir(dir)
        .map_err(|e| Failure::new(table::NO_MOUNT_POINT, t!("{shown} cannot be read")).why(Text::of(&e)))?;
    if inside.next().is_some() {
        return Err(refused(t!("it is not empty: the mount would hide its files")));
    }
    let urls: Vec<Url> = zone.state().targets.values().filter_map(|t| t.url.parse().ok()).collect();
    if let Some(target) = target_around(dir, &urls) {
        return Err(refused(t!("it is inside the target {}", target.display())));
    }
    if real(dir).starts_with(real(zone.home.dir())) {
        return Err(refused(t!("the zone's own files are stored there")));
    }
    Ok(())
}

/// A checkpoint's folder. Its name begins with the number, so that names sort in order.
fn folder(c: &Checkpoint, newest: u64) -> MountedCheckpoint {
    let digits = newest.to_string().len().max(4);
    let name = format!("{:0digits$}_{}", c.seq, local_stamp(c.date_ms())).into_bytes();
    let made = Stamp { secs: (c.date_ms() / 1000) as i64, nanos: (c.date_ms() % 1000) as u32 * 1_000_000 };
    MountedCheckpoint { checkpoint: c.id, name, made }
}

fn cannot(e: &io::Error) -> Failure {
    let failed = Failure::new(table::MOUNT_DENIED, "the kernel refused the mount").why(chain(e));
    match (Path::new("/dev/fuse").exists(), rustix::process::geteuid().is_root()) {
        (false, _) => failed.help("there is no /dev/fuse: load the kernel module with modprobe fuse"),
        (true, true) => failed.help("zoneward restore restores files without a mount"),
        (true, false) => failed.help(
            "install fusermount3 (package fuse3), or run it as root; --allow-other also needs the line user_allow_other \
             in /etc/fuse.conf",
        ),
    }
}

pub fn mount(g: &GlobalArgs, out: Out, a: &MountArgs) -> Result<i32, Failure> {
    let stop = zoneward_ops::process::interrupt::stop();
    let dir = absolute(&a.dir)?;
    let zone = open_for(g, ZoneUse::Read)?;
    check_place(&zone, &dir)?;
    let (mut shown_all, bytes) = what_is_shown(&zone, a.checkpoint.as_deref())?;
    let is_alone = a.checkpoint.is_some() || a.time.at.is_some();
    let zone = match moment_of(out, &zone, a)? {
        Some(view) => {
            shown_all.retain(|_| !is_alone);
            shown_all.extend(moment_folder(&view));
            drop(zone);
            view.zone
        }
        None => zone,
    };
    if let Some(newest) = shown_all.last() {
        warn_of_alarms(out, &zone, newest.checkpoint, &[], DeviceScope::All)?;
    }
    for t in zone.unreachable() {
        out.warn(t!("target {} is unreachable: data that is stored only there cannot be read", t.name));
    }
    let layers: Vec<_> =
        shown_all.iter().flat_map(|s| sources_of(&zone, s.checkpoint)).flat_map(|h| h.layers).collect();
    if !closed(&zone, &layers).is_empty() {
        out.warn(t!("files of write-only sources cannot be read here: {OWNER_KEY:t}"));
    }
    let still = zone.still();
    let suspects = zone.suspects().clone();
    // Releases the state directory: from here on backups can run concurrently.
    drop(zone);
    let teller = Arc::new(ErrorPrinter::default());
    let owner = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let tell = {
        let teller = teller.clone();
        Box::new(move |text: &Text| teller.tell(text))
    };
    let view = Arc::new(MountView::new(still, &shown_all, is_alone, owner, tell));
    let fs = Fs::new(view, teller, bytes, a.allow_other)
        .map_err(|e| Failure::new(table::MOUNT_FAILED, "cannot start threads").why(Text::of(&e)))?;
    let mut config = Config::default();
    config.mount_options = vec![MountOption::RO, MountOption::FSName(CALLED.into()), MountOption::NoAtime];
    if a.allow_other {
        config.mount_options.push(MountOption::DefaultPermissions);
        config.acl = SessionACL::All;
    }
    let session = Session::new(fs, &dir, &config).map_err(|e| cannot(&e))?;
    let mut reported = None::<Instant>;
    let ended = serve(out, session, &dir, &shown_all, &stop, &mut || {
        if !suspects.is_empty() && reported.is_none_or(|at| at.elapsed() > REPORT_PAUSE) {
            damage::record_later(g, &suspects);
            reported = Some(Instant::now());
        }
    });
    // Ctrl-C has ended the mount. Only a second one is meant for the last report.
    stop.store(false, Ordering::Relaxed);
    damage::record_later(g, &suspects);
    ended
}

/// The requested time, or the newest recovery point, as a further checkpoint.
fn moment_of(out: Out, zone: &Zone, a: &MountArgs) -> Result<Option<moment::ZoneAtTime>, Failure> {
    let when = moments::when(zone.state(), a.checkpoint.as_deref().unwrap_or("latest"), a.time.at)?;
    if when == RestoreTime::Newest && !a.with.moments && !is_for_person(out) {
        warn_of_moments(out, zone);
        return Ok(None);
    }
    let newest = zone.state().find_checkpoint("latest")?.id;
    let view = match view_of(zone, newest, when, &[], DeviceScope::All, &out) {
        // The backups are of use without it.
        Err(e) if when == RestoreTime::Newest && a.checkpoint.is_none() => {
            out.warn(e.what);
            None
        }
        view => view?,
    };
    if let Some(view) = &view {
        report_taken(out, zone, view, when);
    }
    let is_shown = |view: &moment::ZoneAtTime| when != RestoreTime::Newest || view.moment_ms().is_some();
    Ok(view.filter(is_shown).map(|view| view.beside(zone.state())))
}

/// A recovery point's folder. It follows that of the newest backup.
fn moment_folder(view: &moment::ZoneAtTime) -> Option<MountedCheckpoint> {
    let checkpoint = view.zone.state().checkpoints.get(&view.checkpoint)?;
    let started_ms = view.moment_ms().unwrap_or(checkpoint.started_ms);
    let mut shown = folder(&Checkpoint { started_ms, ..checkpoint.clone() }, checkpoint.seq);
    shown.name.extend_from_slice(b"_moment");
    Some(shown)
}

/// The checkpoints that are shown, oldest first, and how much the newest of them holds.
fn what_is_shown(zone: &Zone, one: Option<&str>) -> Result<(Vec<MountedCheckpoint>, u64), Failure> {
    let chosen = match one {
        Some(text) => vec![zone.state().find_checkpoint(text)?],
        None => zone.state().complete(),
    };
    let Some(newest) = chosen.last() else {
        // Fails with the usual error for a zone without checkpoints.
        zone.state().find_checkpoint("latest")?;
        return Ok((Vec::new(), 0));
    };
    let bytes = newest.tasks.iter().map(|t| t.stats.bytes).sum();
    Ok((chosen.iter().map(|c| folder(c, newest.seq)).collect(), bytes))
}

/// Serves the mount until it is unmounted, or Ctrl-C.
fn serve(
    out: Out,
    mut session: Session<Fs>,
    dir: &Path,
    all: &[MountedCheckpoint],
    stop: &AtomicBool,
    meanwhile: &mut dyn FnMut(),
) -> Result<i32, Failure> {
    let ended = |e: &io::Error| Failure::new(table::MOUNT_FAILED, "the mount has ended").why(chain(e));
    let mut away = session.unmount_callable();
    let (done, ends) = channel();
    let run = move || {
        let _ = done.send(session.run());
    };
    std::thread::Builder::new().name("mount".into()).spawn(run).map_err(|e| ended(&e))?;
    out.json(&serde_json::json!({
        "schema": "zoneward.mount/1", "mounted": shown(dir), "checkpoints": all.len(),
        "names": all.iter().map(|s| String::from_utf8_lossy(&s.name)).collect::<Vec<_>>(),
    }));
    let what = plural(all.len() as u64, "checkpoint is", "checkpoints are");
    let at = dir.as_os_str().as_encoded_bytes();
    out.say(t!("{what} mounted at {}, read-only", zoneward_ops::text::units::show_path(at)));
    out.say(t!("to unmount, press Ctrl-C here, or run: umount {}", zoneward_ops::i18n::next_commands::path(at)));
    loop {
        match ends.recv_timeout(LOOK) {
            Ok(Ok(())) => break,
            Ok(Err(e)) => return Err(ended(&e)),
            Err(RecvTimeoutError::Disconnected) => return Err(ended(&io::Error::other(t!("its thread ended")))),
            Err(RecvTimeoutError::Timeout) if !stop.load(Ordering::Relaxed) => meanwhile(),
            Err(RecvTimeoutError::Timeout) => {
                // Only root may do this. `away` detaches a mount that is in use, which frees the folder at once.
                if let Err(refusal) = unmount(dir, UnmountFlags::empty()) {
                    away.unmount().map_err(|e| ended(&e))?;
                    if refusal == rustix::io::Errno::BUSY {
                        out.warn("programs were still using the mount: their reads will now fail");
                    }
                }
                break;
            }
        }
    }
    out.say(t!("{} is no longer mounted", dir.display()));
    Ok(0)
}
