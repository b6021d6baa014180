//! The suite behind a relay that breaks one request in ways that pass: the result is the same, and nothing but that one
//! request is sent again.
//!
//! A request is broken three times in a row, in other ways than the one before it, so that all ways have their turn.
//! The ordinary run takes a sample of the requests; with `ZONEWARD_ALL_SERVERS=1` each is broken.

use super::program::all_servers;
use super::{Check, CheckOutcome, objects, reading, run_one, writing};
use crate::target::Target;
use crate::transfer::net::served::{Fault, PASSING, Relay, Seen};

/// Of so many requests the ordinary run breaks one.
const SAMPLE: usize = 61;
/// As often as a request that nobody waits long for can fail.
const IN_A_ROW: usize = 3;

/// Several threads race in them, so that each run asks for something else.
pub(super) const RACES: [&str; 2] = ["an object is replaced whole", "two writers of an object leave one whole"];

/// Runs the suite against a server behind `relay`, which `make` opens.
pub(crate) fn survives(relay: &Relay, make: &dyn Fn() -> Box<dyn Target>) {
    let step = if all_servers() { 1 } else { SAMPLE };
    let mut ways = PASSING.iter().copied().cycle();
    let (mut requests, mut broken, mut failed) = (0, 0, Vec::new());
    for (name, check) in [writing::CHECKS, reading::CHECKS, objects::CHECKS].into_iter().flatten() {
        let (outcome, whole, _) = tried(relay, make, name, *check, 0, &[]);
        assert_eq!(outcome, CheckOutcome::Passed, "{name}");
        for n in 1..=whole.len() {
            requests += 1;
            if requests % step != 0 {
                continue;
            }
            broken += 1;
            let faults: Vec<Fault> = ways.by_ref().take(IN_A_ROW).collect();
            let (outcome, seen, again) = tried(relay, make, name, *check, n, &faults);
            let mut wanted = [whole.clone(), again.clone()].concat();
            wanted.sort();
            if outcome != CheckOutcome::Passed || (!RACES.contains(name) && seen != wanted) {
                let more = differ(&seen, &wanted);
                failed.push(format!("{name}: request {n}, {:?}, {faults:?}: {outcome:?} {more:?}", again.first()));
            }
        }
    }
    println!("{broken} of {requests} requests were broken, {} without a trace", broken - failed.len());
    assert!(failed.is_empty(), "{} of {broken}: {:#?}", failed.len(), &failed[..failed.len().min(20)]);
}

/// Gives every request of the suite each passing answer once. One run of a check breaks the first try of all its
/// requests, so each must come exactly twice. The ordinary run takes one answer for every third check.
pub(crate) fn survives_everywhere(relay: &Relay, make: &dyn Fn() -> Box<dyn Target>) {
    let (each, step) = if all_servers() { (PASSING.len(), 1) } else { (1, 3) };
    let (mut ways, mut broken) = (PASSING.iter().copied().cycle(), 0);
    for (name, check) in
        [writing::CHECKS, reading::CHECKS, objects::CHECKS].into_iter().flatten().skip(step - 1).step_by(step)
    {
        let (_, whole, _) = tried(relay, make, name, *check, 0, &[]);
        let twice = [whole.clone(), whole].concat();
        for fault in ways.by_ref().take(each) {
            relay.breaks_all(fault);
            assert_eq!(run_one(make, name, *check).outcome, CheckOutcome::Passed, "{name}, {fault:?}");
            let (seen, broke) = seen_by(relay);
            broken += broke.len();
            if !RACES.contains(name) {
                assert_eq!(differ(&seen, &twice), [""; 0], "{name}, {fault:?}");
            }
        }
    }
    println!("{broken} requests were broken");
}

type Tried = (CheckOutcome, Vec<Seen>, Vec<Seen>);

fn tried(
    relay: &Relay,
    make: &dyn Fn() -> Box<dyn Target>,
    name: &'static str,
    check: Check,
    request: usize,
    faults: &[Fault],
) -> Tried {
    relay.breaks(request, faults);
    let outcome = run_one(make, name, check).outcome;
    let (seen, broke) = seen_by(relay);
    (outcome, seen, broke)
}

/// All requests, and the broken ones. WebDAV sweeps shards that it picks at random, so their listings count as one.
fn seen_by(relay: &Relay) -> (Vec<Seen>, Vec<Seen>) {
    let (mut seen, mut broke) = relay.seen();
    for (_, path, _) in seen.iter_mut().chain(&mut broke).filter(|(method, ..)| method == "PROPFIND") {
        if let Some((sectors, _)) = path.split_once("/sectors/").filter(|(_, shard)| shard.get(2..) == Some("/\n")) {
            *path = format!("{sectors}/sectors/<shard>/\n");
        }
    }
    seen.sort();
    (seen, broke)
}

/// The requests that one list has more often than the other.
fn differ(seen: &[Seen], wanted: &[Seen]) -> Vec<String> {
    let count = |all: &[Seen], one: &Seen| all.iter().filter(|x| *x == one).count();
    let mut all: Vec<&Seen> = seen.iter().chain(wanted).collect();
    all.sort();
    all.dedup();
    let odd = all.into_iter().filter(|x| count(seen, x) != count(wanted, x));
    odd.map(|x| format!("{x:?}: {} times, not {}", count(seen, x), count(wanted, x))).collect()
}
