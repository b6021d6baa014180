//! `restore --into`, `start` and `check --drill`.

use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use serde_json::json;
use zoneward_actors::backup::repack::readers::Reader;
use zoneward_actors::zone::Zone;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::escape::one_line;
use zoneward_ops::units::{duration, plural, show_path};
use zoneward_ops::workloads::{self, RestoreInto, Restored, Watch};

use super::stored_names::Spot;
use super::{Purpose, absolute, context, damage, home, open, open_for, operate, restore, source};
use crate::cli::{Global, RestoreArgs, StartArgs};
use crate::output::{Out, show_failure};
use crate::progress::{Display, Meter};

/// Runs work with its progress shown.
fn watched<T>(g: &Global, name: &str, work: impl FnOnce(&Watch) -> T) -> T {
    let (watch, meter) =
        (Watch::new(zoneward_ops::interrupt::stop()), Arc::new(Meter { bytes: true.into(), ..Meter::default() }));
    meter.label(format!("loading {name}"));
    let seen = watch.clone();
    let refresh = move |m: &Meter| {
        m.done.store(seen.read.load(Ordering::Relaxed) + seen.files.bytes.load(Ordering::Relaxed), Ordering::Relaxed)
    };
    // In JSON, the result is the only line.
    let _shown = (!g.json).then(|| Display::start(g, meter, refresh));
    work(&watch)
}

fn name_in(spot: &Spot) -> String {
    spot.path.as_deref().map(|path| path.to_string_lossy().into_owned()).unwrap_or_default()
}

pub fn restore_into(g: &Global, out: Out, zone: &mut Zone, a: &RestoreArgs, into: &str) -> Result<i32, Failure> {
    let spot = a.paths.iter().try_fold(Spot::new(zone, &a.checkpoint)?, |spot, path| spot.with(&Some(path.clone())))?;
    let (stored, started) = (&name_in(&spot), Instant::now());
    let request =
        RestoreInto { checkpoint: spot.checkpoint, stored, into, table: a.table.as_deref(), as_stored: a.as_stored };
    let restored = operate(g, zone, |cx| watched(g, stored, |watch| workloads::restore_into(cx, &request, watch)))?;
    let (seconds, mut code) = (started.elapsed().as_secs_f64(), exit::OK);
    let (made, users) = match restored {
        Restored::Databases(loaded) => (loaded.made, loaded.users),
        Restored::Volumes(all) => {
            for (name, report) in &all {
                code = code.max(restore::tell(out, report, Some(name.as_ref()), seconds));
            }
            (all.into_iter().map(|(name, _)| name).collect(), Vec::new())
        }
    };
    if !users.is_empty() {
        out.say(format!("these users were missing, and are back: {}", one_line(&users.join(", "))));
    }
    out.say(format!("loaded in {}: {}", duration(seconds), one_line(into)));
    out.json(&json!({"schema": "zoneward.load/1", "into": into, "made": made, "users": users, "seconds": seconds}));
    Ok(code)
}

pub fn start(g: &Global, out: Out, a: &StartArgs) -> Result<i32, Failure> {
    let (reader, mut zone) = (Reader::in_home(&home(g)?), open_for(g, Purpose::Read)?);
    let (spot, dir) = (Spot::new(&zone, &a.stored)?, absolute(&a.dir)?);
    let name = &name_in(&spot);
    restore::apart(&zone, &dir)?;
    let copy =
        operate(g, &mut zone, |cx| watched(g, name, |watch| workloads::start(cx, spot.checkpoint, name, &dir, watch)));
    damage::record(g, &mut zone);
    // The copy may run for days, and needs nothing of the zone any more.
    drop((reader, zone));
    let copy = copy?;
    out.json(
        &json!({"schema": "zoneward.start/1", "source": name, "socket": copy.socket(), "data": copy.data_folder()}),
    );
    out.row(format!("the private copy runs until Ctrl-C, on the socket {}", copy.socket()));
    copy.serve(&zoneward_ops::interrupt::stop()).map_err(|e| e.of(name.as_bytes()))?;
    Ok(exit::OK)
}

pub fn drill(g: &Global, out: Out, named: &[OsString]) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let named = named.iter().map(|text| source::find_source(&zone, text)).collect::<Result<_, _>>()?;
    let sources = workloads::to_drill(&context(g, &mut zone), named)?;
    let (mut code, mut all) = (exit::OK, Vec::new());
    for id in sources {
        let (name, started) =
            (zone.state().sources.get(&id).map(|s| show_path(&s.path)).unwrap_or_default(), Instant::now());
        let found = operate(g, &mut zone, |cx| watched(g, &name, |watch| workloads::drill(cx, id, watch)));
        let (seq, seconds) = (found.as_ref().ok().map(|(seq, _)| *seq), started.elapsed().as_secs_f64());
        let failure = match found {
            Ok((seq, Ok(tables))) => {
                out.say(format!(
                    "{name} is proven: backup {seq} started with {} in {}",
                    plural(tables as u64, "table", "tables"),
                    duration(seconds)
                ));
                None
            }
            Ok((seq, Err(why))) => Some(
                Failure::new(table::DRILL_FAILED, format!("the drill of {name} in backup {seq} failed"))
                    .why(why)
                    .help(format!("to look into it: zoneward start {seq}:{name} /var/tmp/copy")),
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
