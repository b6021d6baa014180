//! `target test`: what a target can do, and how fast.

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_actors::log::chain;
use zoneward_actors::zone::Zone;
use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::ids::{CopyId, ZoneAlias};
use zoneward_targets::{Op, SectorReader, Target, TargetError};

use super::find_target;
use crate::errors::{Failure, exit, table};
use crate::output::Out;
use crate::units::bytes;

/// Bytes of one write and one read.
const PIECE: usize = 1 << 20;
/// Bytes that show whether a target takes any.
const SAMPLE: usize = 64 << 10;

/// One thing that was tried.
struct Tried {
    what: &'static str,
    result: Result<String, TargetError>,
}

pub fn test(zone: &Zone, out: Out, name: &str, size: u64) -> Result<i32, Failure> {
    let id = find_target(zone.state(), name)?;
    let alias = zone.keys().alias(id);
    let Some(target) = zone.target(id) else {
        let why = zone.unreachable().iter().find(|u| u.target == id).map(|u| chain(&u.error));
        return Err(Failure::new(table::NO_USABLE_TARGET, format!("target {name} cannot be reached"))
            .why(why.unwrap_or_default())
            .help("zoneward target ls says more"));
    };
    let stored: Vec<_> = zone.state().copies.values().filter(|c| c.target == id && c.is_stored()).collect();
    let mut all = vec![can(target)];
    all.push(tried("answers", || {
        let begun = Instant::now();
        let n = target.list(alias)?.sectors.len();
        Ok(format!("lists {n} sectors of this zone in {} ms", begun.elapsed().as_millis()))
    }));
    all.push(tried("keeps", || {
        zoneward_actors::copies::bucket_locks::known(&**target).map(|g| super::ls::guard_text(&g))
    }));
    all.push(tried("writes", || write(target, alias, size)));
    all.push(tried("reads", || match stored.iter().max_by_key(|c| c.stored_len) {
        Some(c) => read(target, alias, c.id, size),
        None => Ok("it has no sector to read yet".into()),
    }));
    let bad = all.iter().filter(|t| t.result.is_err()).count();
    for t in &all {
        match &t.result {
            Ok(text) => out.answer(format!("{:<9} {text}", t.what)),
            Err(e) => out.answer(format!("{:<9} FAILED: {}", t.what, chain(e))),
        }
    }
    out.json(&serde_json::json!({
        "schema": "zoneward.target-test/1", "target": name, "passed": bad == 0,
        "results": all.iter().map(|t| serde_json::json!({
            "what": t.what, "passed": t.result.is_ok(), "text": t.result.as_ref().map_or_else(|e| chain(e), Clone::clone),
        })).collect::<Vec<_>>(),
    }));
    Ok(if bad == 0 { 0 } else { exit::TARGET })
}

fn tried(what: &'static str, look: impl FnOnce() -> Result<String, TargetError>) -> Tried {
    Tried { what, result: look() }
}

fn can(target: &Arc<dyn Target>) -> Tried {
    let c = target.capabilities();
    let mut text = vec![format!("sectors up to {}", bytes(1 << c.max_class_log2))];
    text.push(if c.fixed_sectors { "each takes its whole class" } else { "each takes only its own size" }.into());
    text.push(if c.resume { "resumes interrupted uploads" } else { "restarts interrupted uploads" }.into());
    text.extend(c.free_bytes.map(|n| format!("{} free", bytes(n))));
    Tried { what: "can", result: Ok(text.join(", ")) }
}

fn rate(len: u64, begun: Instant) -> String {
    let seconds = begun.elapsed().as_secs_f64().max(0.001);
    format!("{} in {seconds:.2} s: {}/s", bytes(len), bytes((len as f64 / seconds) as u64))
}

/// Begins a sector and discards it. Returns whether the bytes arrived: a writer sends so few only when it is dropped.
pub fn takes_bytes(target: &dyn Target, alias: ZoneAlias) -> Result<bool, TargetError> {
    let copy = CopyId::random();
    let written = target.open(alias, copy).and_then(|sector| sector.write_at(0, &vec![0x5a; SAMPLE]));
    let arrived = written.and_then(|()| Ok(!target.capabilities().resume || target.open(alias, copy)?.offset() > 0));
    let discarded = target.discard_incoming(alias, copy);
    arrived.and_then(|arrived| discarded.map(|()| arrived))
}

/// Writes noise as a sector that is never sealed, goes on with it once, and throws it away.
fn write(target: &Arc<dyn Target>, alias: ZoneAlias, size: u64) -> Result<String, TargetError> {
    let (copy, begun) = (CopyId::random(), Instant::now());
    let mut piece = vec![0u8; PIECE];
    fill_random(&mut piece);
    let done = (|| {
        let (mut at, mut cut) = (0, false);
        let mut sector = target.open(alias, copy)?;
        while at < size {
            let n = (size - at).min(PIECE as u64);
            sector.write_at(at, &piece[..n as usize])?;
            at += n;
            if at >= size / 2 && !cut {
                // Reopens once, as after an interruption. Bytes that the target did not keep are written again.
                cut = true;
                drop(sector);
                sector = target.open(alias, copy)?;
                at = sector.offset().min(at);
            }
        }
        drop(sector);
        Ok(rate(size, begun))
    })();
    let cleared = target.discard_incoming(alias, copy);
    let text = done.and_then(|text| cleared.map(|()| text))?;
    // Writes overlap, so the last ones can fail without a word.
    if !takes_bytes(&**target, alias)? {
        let source = std::io::Error::other("the bytes that were sent did not arrive");
        return Err(TargetError::Denied { op: Op::Write, what: "a test sector".into(), source });
    }
    Ok(text)
}

/// Reads the beginning of a sector.
fn read(target: &Arc<dyn Target>, alias: ZoneAlias, copy: CopyId, size: u64) -> Result<String, TargetError> {
    let (reader, begun) = (target.reader(alias, copy)?, Instant::now());
    Ok(rate(read_some(&*reader, size, Duration::MAX)?, begun))
}

/// Reads up to `size` bytes of a sector, and ends early when the time is up. Returns how many it read.
pub fn read_some(reader: &dyn SectorReader, size: u64, time: Duration) -> Result<u64, TargetError> {
    let (len, mut at, mut piece, begun) = (reader.len().min(size), 0, vec![0u8; PIECE], Instant::now());
    while at < len && begun.elapsed() < time {
        let n = (len - at).min(PIECE as u64) as usize;
        reader.read_at(&mut piece[..n], at)?;
        at += n as u64;
    }
    Ok(at)
}
