//! `recover --list`: what a recovery would restore, and how long it would take.

use std::time::{Duration, Instant};

use serde_json::json;
use zoneward_base::message::Text;
use zoneward_model::records::{State, Task};
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::probe::read_some;
use zoneward_ops::text::units::{bytes, duration, local_time, plural, show_path, utc_time};
use zoneward_ops::zone::recover::ransomware::predict_moments;
use zoneward_ops::zone::recover::{LostZone, exit_of};
use zoneward_targets::TargetError;
use zoneward_zone::util::log::chain;

use crate::output::Out;

pub(super) fn list(out: Out, seen: LostZone, checkpoint: &str) -> Result<i32, Failure> {
    let takes_moments = checkpoint == "latest";
    let state = &seen.found.state;
    let checkpoint = state.find_checkpoint(checkpoint)?;
    let devices: Vec<String> = state.devices().into_iter().map(|id| state.label(id)).collect();
    let name =
        |t: &Task| state.source_ever(t.source).map_or_else(|| t.source.to_string(), |s| show_path(&state.full_name(s)));
    let size: u64 = checkpoint.tasks.iter().map(|t| t.stats.bytes).sum();
    // Neither more than the files hold is fetched, nor more than is stored.
    let to_fetch = size.min(stored_once(state));
    let speed = speed(&seen).unwrap_or_else(|e| {
        out.warn(t!("the target's speed cannot be measured: {}", chain(&e)));
        None
    });
    let seconds = speed.map(|speed| to_fetch as f64 / speed);

    let source =
        |t: &Task| json!({"name": name(t), "files": t.stats.files, "bytes": t.stats.bytes, "rest": t.stats.rest});
    out.json(&json!({
        "type": "summary", "schema": "zoneward.recover/1", "list": true, "devices": devices, "checkpoint": checkpoint.seq,
        "content": utc_time(checkpoint.content_ms()), "sources": checkpoint.tasks.iter().map(source).collect::<Vec<_>>(),
        "bytes": size, "bytes_to_fetch": to_fetch, "seconds": seconds,
    }));
    out.say(t!("nodes: {}", Text::join(devices.iter(), ", ")));
    out.say(t!("checkpoint {} from {} contains:", checkpoint.seq, local_time(checkpoint.content_ms())));
    for t in &checkpoint.tasks {
        out.say(t!("  {}, {} in {}", plural(t.stats.files, "file", "files"), bytes(t.stats.bytes), name(t)));
        if let Some(rest) = &t.stats.rest {
            out.warn(zoneward_ops::restore::only_part(&name(t), **rest));
        }
    }
    if let Some((speed, seconds)) = speed.zip(seconds) {
        let amount = bytes(to_fetch);
        let time = duration(seconds);
        let speed = bytes(speed as u64);
        out.say(t!(
            "downloading up to {amount} from this target takes about {time} ({speed}/s), or longer if the local disk \
             is slow"
        ));
    }
    let code = exit_of(seen.found.doubt());
    if takes_moments && let Err(failure) = predict_moments(&out, seen) {
        out.warn(t!("could not search the newest recovery points for encrypted or damaged files: {}", failure.what));
    }
    out.say("nothing was written. To recover, run this again with --in-place or --to DIR instead of --list");
    Ok(code)
}

/// The target's speed is measured on at most so many bytes, and for about so long.
const SAMPLE_BYTES: u64 = 64 << 20;

const SAMPLE_TIME: Duration = Duration::from_secs(3);

/// The stored bytes of one copy of each sector that holds files.
fn stored_once(state: &State) -> u64 {
    let holds_files = |sector| state.sectors.get(sector).is_some_and(|s| !s.system);
    let stored = state.copies.values().filter(|c| c.is_stored() && holds_files(&c.sector));
    stored.map(|c| (c.sector, c.stored_len)).collect::<std::collections::BTreeMap<_, _>>().values().sum()
}

/// The bytes a second at which the target sends its largest sector, if it has one.
fn speed(seen: &LostZone) -> Result<Option<f64>, TargetError> {
    let here = seen.found.state.copies.values().filter(|c| c.is_stored() && c.target == seen.target.id());
    let Some(copy) = here.max_by_key(|c| c.stored_len) else { return Ok(None) };
    let reader = seen.target.reader(seen.chosen.alias, copy.id)?;
    let begun = Instant::now();
    let read = read_some(&*reader, SAMPLE_BYTES, SAMPLE_TIME)?;
    Ok((read > 0).then(|| read as f64 / begun.elapsed().as_secs_f64().max(f64::EPSILON)))
}
