//! `restore --into`, `start` and `check --drill`.

use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use serde_json::json;
use zoneward_backup::health::drill::DrillChooser;
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::paths::stored_names::{DeviceScope, absolute};
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::{duration, plural, show_path};
use zoneward_ops::workloads::{self, DroppableDatabases, RestoreInto, RestoredWorkload, RunningCopy, WorkloadProgress};
use zoneward_ops::zone::recover::pending::note_restored;
use zoneward_zone::Zone;

use crate::cli::{GlobalArgs, OverwriteWhen, RestoreArgs, StartArgs};
use crate::commands::health::damage;
use crate::commands::reading::restore;
use crate::commands::reading::stored_names::CheckpointPath;
use crate::commands::{ZoneUse, context, home, open, open_for, operate, source};
use crate::output::{Out, show_failure};
use crate::progress::{Meter, ProgressDisplay};

pub(crate) fn watched<T>(g: &GlobalArgs, name: &str, work: impl FnOnce(&WorkloadProgress) -> T) -> T {
    let watch = WorkloadProgress::new(zoneward_ops::process::interrupt::stop());
    let meter = Arc::new(Meter { bytes: true.into(), ..Meter::default() });
    meter.label(t!("loading {name}"));
    let seen = watch.clone();
    let refresh = move |m: &Meter| {
        m.done.store(seen.read.load(Ordering::Relaxed) + seen.files.bytes.load(Ordering::Relaxed), Ordering::Relaxed)
    };
    // In JSON, the result is the only line.
    let _shown = (!g.json).then(|| ProgressDisplay::start(g, meter, refresh));
    work(&watch)
}

/// A disk or machine is restored under any name. An application expects its database and volumes under the old one.
fn has_no_place(stored: &str) -> bool {
    stored.starts_with("disk://") || stored.starts_with("vm://")
}

/// Whether a disk's source still reads another image or device, which may hold an older copy.
fn has_other_disk(source: &zoneward_model::records::Source, into: &str) -> bool {
    let Some(Ok(own)) = source.reading.from.as_ref().map(std::fs::canonicalize) else { return false };
    source.path.starts_with(b"disk://") && std::fs::canonicalize(into).is_ok_and(|restored| restored != own)
}

fn name_in(spot: &CheckpointPath) -> String {
    spot.path.as_deref().map(|path| path.to_string_lossy().into_owned()).unwrap_or_default()
}

pub fn restore_into(g: &GlobalArgs, out: Out, mut zone: Zone, a: &RestoreArgs, into: &str) -> Result<i32, Failure> {
    let mut spot = a
        .paths
        .iter()
        .try_fold(CheckpointPath::new(&zone, &a.checkpoint)?, |spot, path| spot.with(&Some(path.clone())))?;
    let stored = &name_in(&spot);
    let started = Instant::now();
    let overwrite = a.overwrite == Some(OverwriteWhen::Always);
    if a.overwrite.is_some() && !overwrite {
        return Err(Failure::new(table::WORKLOAD_UNFIT, workloads::ONLY_DISKS));
    }
    let path = (!into.contains("://")).then(|| absolute(into.as_ref())).transpose()?;
    let into = &path.map_or_else(|| into.to_owned(), |path| path.display().to_string());
    let mut then = spot.go_to(out, &zone, a.time.at, &[], DeviceScope::One)?;
    if let Some(warning) = workloads::load_warning(then.zone(&zone), spot.checkpoint, stored) {
        out.warn(warning);
    }
    let request = RestoreInto {
        checkpoint: spot.checkpoint,
        stored,
        into,
        table: a.table.as_deref(),
        as_stored: a.as_stored,
        overwrite,
        room: DroppableDatabases::None,
    };
    let restored = operate(g, then.zone_mut(&mut zone), |cx| {
        watched(g, stored, |watch| workloads::restore_into(cx, &request, watch))
    });
    damage::record(g, &mut zone);
    let seq = zone.state().checkpoints.get(&spot.checkpoint).map_or(0, |c| c.seq);
    let mut code = then.exit(exit::OK);
    let mut answer = then.added_to(json!({"schema": "zoneward.load/1", "into": into}));
    let whole = zone.state().sources.values().find(|s| s.path == stored.as_bytes() && a.table.is_none()).map(|s| s.id);
    let is_beside =
        whole.and_then(|id| zone.state().sources.get(&id)).is_some_and(|source| has_other_disk(source, into));
    // Restoring a VM may take hours. Backups continue.
    drop((then, zone));
    let (made, users) = match restored? {
        RestoredWorkload::Disk => (vec![into.clone()], Vec::new()),
        RestoredWorkload::Machine(machine) => {
            if machine.runs {
                out.say(t!("{into} is running. Leave this command running until its disks are fully restored"));
            }
            let files = watched(g, stored, |watch| machine.fill(&watch.read)).map_err(|e| {
                out.warn(t!(
                    "{into} is waiting for the restore, and keeps what it has written. To resume: zoneward restore \
                     {seq}:{stored} --into {}",
                    zoneward_ops::errors::typed(into)
                ));
                e.of(stored.as_bytes())
            })?;
            machine.finish().map_err(|e| {
                Failure::from(e.of(into.as_bytes()))
                    .help("its disks are complete: fix its definition with virsh edit, and start it")
            })?;
            (files.iter().map(|file| file.display().to_string()).collect(), Vec::new())
        }
        RestoredWorkload::Databases(loaded) => (loaded.made, loaded.users),
        RestoredWorkload::Volumes(all) => {
            for (name, report) in &all {
                code = code.max(restore::tell(out, report, Some(name.as_ref()), started.elapsed().as_secs_f64()));
            }
            (all.into_iter().map(|(name, _)| name).collect(), Vec::new())
        }
    };
    let is_in_its_place = into == stored || (has_no_place(stored) && !is_beside);
    let restored = if code == exit::OK && is_in_its_place { whole } else { None };
    note_restored(&home(g)?, restored);
    let seconds = started.elapsed().as_secs_f64();
    if !users.is_empty() {
        out.say(t!("restored these missing users: {}", one_line(&users.join(", "))));
    }
    out.say(t!("loaded in {}: {}", duration(seconds), one_line(into)));
    (answer["made"], answer["users"], answer["seconds"]) = (json!(made), json!(users), json!(seconds));
    out.json(&answer);
    Ok(code)
}

pub fn start(g: &GlobalArgs, out: Out, a: &StartArgs) -> Result<i32, Failure> {
    let reader = ReaderLock::in_home(&home(g)?);
    let mut zone = open_for(g, ZoneUse::Read)?;
    let mut spot = CheckpointPath::new(&zone, &a.stored)?;
    let dir = absolute(&a.dir)?;
    let name = &name_in(&spot);
    let mut then = spot.go_to(out, &zone, a.time.at, &[], DeviceScope::One)?;
    let copy = operate(g, then.zone_mut(&mut zone), |cx| {
        watched(g, name, |watch| workloads::start(cx, spot.checkpoint, name, &dir, watch))
    });
    damage::record(g, &mut zone);
    let code = then.exit(exit::OK);
    let mut answer = then.added_to(json!({"schema": "zoneward.start/1", "source": name}));
    // The instance may run for days. Backups continue.
    drop((then, zone));
    let mut tell = |socket: &str, data: &str| {
        (answer["socket"], answer["data"]) = (json!(socket), json!(data));
        out.json(&answer);
        out.row(t!("the test instance is listening on socket {socket}; press Ctrl-C to stop it"));
    };
    let served = match copy? {
        RunningCopy::Server(copy) => {
            // It has loaded all that it needs.
            drop(reader);
            tell(copy.socket(), copy.data_folder());
            copy.serve(&zoneward_ops::process::interrupt::stop())
        }
        RunningCopy::Images(copy) => {
            tell(&copy.socket.to_string_lossy(), &copy.folder.to_string_lossy());
            out.say(match copy.screen.as_ref().zip(copy.console.as_ref()) {
                Some((screen, console)) => {
                    t!(
                        "its screen is available over VNC on {}, and its serial output goes to {}",
                        screen.display(),
                        console.display()
                    )
                }
                None => t!("QEMU and other NBD clients can connect to nbd+unix:///?socket={}", copy.socket.display()),
            });
            copy.serve(&zoneward_ops::process::interrupt::stop(), |why| {
                out.warn(t!("a block of the disk cannot be read: {why}"))
            })
        }
    };
    served.map_err(|e| e.of(name.as_bytes()))?;
    Ok(code)
}

pub fn drill(g: &GlobalArgs, out: Out, named: &[OsString]) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let chooser = if named.is_empty() { DrillChooser::Zone } else { DrillChooser::Person };
    let named = named.iter().map(|text| source::find_source(&zone, text)).collect::<Result<_, _>>()?;
    let sources = workloads::to_drill(&context(g, &mut zone), named)?;
    let mut code = exit::OK;
    let mut all = Vec::new();
    for id in sources {
        let name = zone.state().sources.get(&id).map(|s| show_path(&s.path)).unwrap_or_default();
        let started = Instant::now();
        let found = operate(g, &mut zone, |cx| watched(g, &name, |watch| workloads::drill(cx, id, chooser, watch)));
        let seq = found.as_ref().ok().map(|(seq, _)| *seq);
        let seconds = started.elapsed().as_secs_f64();
        let failure = match found {
            Ok((seq, Ok(count))) => {
                let is_machine = zone.state().sources.get(&id).is_some_and(|s| s.has_images());
                let found = if is_machine {
                    plural(count as u64, "disk", "disks")
                } else {
                    plural(count as u64, "table", "tables")
                };
                out.say(t!("{name} is verified: checkpoint {seq} started with {found} in {}", duration(seconds)));
                None
            }
            Ok((seq, Err(why))) => Some(
                Failure::new(table::DRILL_FAILED, t!("the drill of {name} in checkpoint {seq} failed")).why(why).help(
                    t!("to investigate: zoneward start {seq}:{} /var/tmp/copy", zoneward_ops::errors::typed(&name)),
                ),
            ),
            Err(e) if e.exit == exit::INTERRUPTED => return Err(e),
            Err(e) => Some(e),
        };
        if let Some(failure) = &failure {
            show_failure(failure, false);
            code = if code == exit::DAMAGE { code } else { failure.exit };
        }
        let (number, why) = failure.map(|f| (format!("ZW-{}", f.code), f.why.unwrap_or(f.what))).unzip();
        all.push(json!({"source": name, "checkpoint": seq, "passed": why.is_none(), "code": number, "why": why, "seconds": seconds}));
    }
    damage::record(g, &mut zone);
    out.json(&json!({"schema": "zoneward.drill/1", "passed": code == exit::OK, "drills": all}));
    Ok(code)
}
