//! Audits: verifies the bytes of copies that are due, and reports the result under the audit's lease.
//!
//! In: [`Work::Audit`]. Out: one `Audited` command for each batch. If the node dies, the leader ends its lease and
//! another node audits the copies. Nothing of a copy is kept.
//!
//! A target that can compute gets a challenge over the whole copy (`docs/dev/format.md` §3.4), whose answer is known.
//! After a wrong answer the whole copy is read at once, which finds the damage or clears the copy.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_consensus::audits::{Audited, Found, may_be_away, reads_all};
use zoneward_consensus::command::Command;
use zoneward_consensus::limits::TROUBLE_LEN_MAX;
use zoneward_consensus::model::{Copy as BackupCopy, CopyState};
use zoneward_consensus::plan::Work;
use zoneward_consensus::stripes::StripeSet;
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_sectors::sector_reader::SectorReadError;
use zoneward_sectors::stream::Layout;
use zoneward_sectors::stripes::{PART_WINDOWS, Stripes, answer_of, spans, stripe_key};
use zoneward_targets::protocol::Challenge;
use zoneward_targets::{ObjectName, ParityWork, Target};
use zoneward_zone::clock::now_ms;
use zoneward_zone::copy_reader::Opener;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::chain;
use zoneward_zone::{Zone, archived};

use crate::copies::SAMPLES;
use crate::copies::any_of;
use crate::copies::copy_sector::CopyProgress;
use crate::heads::freshness::POINTER_LEN_MAX;
use crate::health::verify_copy::{Examined, Room, are_whole_together};
use crate::health::{identify, mending};

/// Segments that are read where the target has proved the whole copy: it must also hand out what it has.
const SAMPLES_PROVED: u64 = 2;

/// The message for a target that holds a whole copy but answers its challenge wrongly.
const MISPROVED: &str =
    "asked about all of it, its target gave a wrong answer, though every byte was right when it was read";

/// Looks at copies, and reports. `doubt` hears of targets that keep silent.
pub(crate) fn audit(
    zone: &mut Zone,
    work: &[Work],
    say: &mut dyn FnMut(String),
    progress: &CopyProgress,
    doubt: &dyn Fn(TargetId),
) -> Result<(), ZoneError> {
    let opener = zone.opener();
    let asked = spend(zone, work)?;
    let (mut results, mut sets, mut stopped) = (Vec::new(), Vec::new(), false);
    // A target that left a question open is not asked again in this round: each may cost a deadline.
    let mut mute = false;
    for w in work {
        let Work::Audit { copy, .. } = *w else { continue };
        let Some(c) = zone.state().copies.get(&copy).filter(|c| c.is_stored()).cloned() else { continue };
        let target = zone.state().targets.get(&c.target).map_or("", |t| &t.name);
        say(format!("sector {:.8} on {target}", c.sector.to_string()));
        let mut set = None;
        let looked = match identify::is_due(zone, &c) {
            true => identify::identify(zone, &opener, &c, progress),
            false => look(zone, &opener, &c, asked.contains(&copy), &mut mute, progress, &mut set),
        };
        match looked {
            Ok(Some(found)) => {
                sets.extend(set);
                if let Found::Silent { .. } = &found {
                    doubt(c.target);
                }
                let Some(found) = weigh(zone, &c, found, &progress.stop) else {
                    stopped = true;
                    break;
                };
                results.push(Audited { copy, found });
            }
            Ok(None) => {}
            Err(ZoneError::Interrupted) => {
                stopped = true;
                break;
            }
            Err(e) => return Err(e),
        }
    }
    let audited = BTreeSet::from_iter(results.iter().filter_map(|r| Some(zone.state().copies.get(&r.copy)?.target)));
    mending::tend(zone, ParityWork::Rewrite, |id| audited.contains(&id) && !stopped);
    let gone = |r: &&Audited| matches!(r.found, Found::Gone { .. });
    let lost: BTreeSet<TargetId> =
        results.iter().filter(gone).filter_map(|r| zone.state().copies.get(&r.copy).map(|c| c.target)).collect();
    if !results.is_empty() {
        zone.propose(Command::Audited { results })?;
    }
    if !sets.is_empty() {
        zone.propose(Command::SetStripes { sets })?;
    }
    for target in lost {
        // After a failure, the next copy that is missing there causes another try.
        if let Err(e) = beside(zone, target) {
            zoneward_zone::failure_log::failed("put back what lies beside the sectors", &e);
        }
    }
    if stopped { Err(ZoneError::Interrupted) } else { Ok(()) }
}

/// Judges a damaged copy when all others were given up before. While the copies are whole together, this one still
/// stands for its sector, and whole ones are made from them. It counts as silent, so it is audited again, and given up
/// if it is still there after a day. `None`: the audit was stopped.
pub(super) fn weigh(zone: &Zone, copy: &BackupCopy, found: Found, stop: &AtomicBool) -> Option<Found> {
    let Found::Wrong { why } = found else { return Some(found) };
    let state = zone.state();
    let others = || state.copies.of(copy.sector).filter(|c| c.id != copy.id);
    let is_last = others().any(|c| c.state == CopyState::Damaged) && !others().any(BackupCopy::is_stored);
    let wants_more = state.sectors.get(&copy.sector).is_some_and(|s| s.copies_wanted > 1);
    match is_last && wants_more && are_whole_together(zone, copy.sector, stop)? {
        true => Some(Found::Silent { why }),
        false => Some(Found::Wrong { why }),
    }
}

/// Uses up a key of each copy that its target can be asked about. Answers which.
fn spend(zone: &mut Zone, work: &[Work]) -> Result<BTreeSet<CopyId>, ZoneError> {
    let (mut copies, now) = (BTreeSet::new(), now_ms());
    for w in work {
        let Work::Audit { copy, target } = *w else { continue };
        let has_some = |c: &&BackupCopy| c.stripes.as_ref().is_some_and(|s| s.left() > 0);
        let Some(c) = zone.state().copies.get(&copy).filter(|c| c.is_stored()).filter(has_some) else { continue };
        let proves = zone.target(target).is_some_and(|t| t.capabilities().proves);
        if proves && !reads_all(zone.state(), c, now) {
            copies.insert(copy);
        }
    }
    if !copies.is_empty() {
        zone.propose(Command::SpendStripes { copies: copies.iter().copied().collect() })?;
    }
    Ok(copies)
}

/// Asks a copy's target about all of it, with the key that was used up for it; `None` if there is no answer. Whether the
/// answer is right is all that comes of it: a target that does not answer is read like one that cannot.
fn ask(target: &dyn Target, copy: &BackupCopy, of: &Examined<'_>) -> Option<bool> {
    let (j, right) = copy.stripes.as_ref()?.told()?;
    let reader = of.reader()?;
    let key = stripe_key(reader.audit_root(), j);
    let spans = spans(&reader.layout());
    let windows: u64 = spans.iter().map(|s| s.windows()).sum();
    let mut parts = Vec::new();
    while parts.len() as u64 * PART_WINDOWS < windows {
        let first = parts.len() as u64 * PART_WINDOWS;
        let challenge = Challenge::new(&key, &spans, first, PART_WINDOWS.min(windows - first));
        parts.push(target.prove(copy.alias, copy.id, &challenge).ok()??);
    }
    Some(answer_of(&key, copy.id, windows, &parts) == right)
}

/// Where a sector is gone, what lies beside the sectors may be gone too: the marker, the head, the owner's sealed key.
pub(super) fn beside(zone: &mut Zone, id: TargetId) -> Result<(), ZoneError> {
    let Some(target) = zone.target(id).cloned() else { return Ok(()) };
    let alias = zone.keys().alias(id);
    let shown = zone.state().targets.get(&id).and_then(|t| t.pointer);
    let gone = target.get_object(alias, ObjectName::Pointer, POINTER_LEN_MAX).is_err_and(|e| e.is_not_found());
    // Publishing puts the owner's key back too.
    if gone && shown.is_some() { crate::heads::system::publish(zone, id) } else { Ok(()) }
}

/// Audits one copy. `None`: there is nothing to report.
///
/// If the whole copy was read, `set` gets the answers for future challenges.
fn look(
    zone: &Zone,
    opener: &Opener,
    copy: &BackupCopy,
    asked: bool,
    mute: &mut bool,
    p: &CopyProgress,
    set: &mut Option<StripeSet>,
) -> Result<Option<Found>, ZoneError> {
    let Some(target) = zone.state().targets.get(&copy.target) else { return Ok(None) };
    let Some(store) = zone.target(copy.target).cloned() else {
        let why = "its target cannot be reached from any device".to_owned();
        return Ok((!may_be_away(target)).then_some(Found::Silent { why }));
    };
    let mut all = reads_all(zone.state(), copy, now_ms());
    let mut answered = None;
    let next = copy.stripes.as_ref().map_or(0, |s| s.next);
    let read = Examined::of(opener, copy).and_then(|x| {
        if asked && !*mute {
            answered = ask(store.as_ref(), copy, &x);
            *mute = answered.is_none();
        }
        all |= answered == Some(false);
        let some = if answered == Some(true) { SAMPLES_PROVED } else { SAMPLES };
        let large = store.capabilities().proves && x.units() > SAMPLES;
        let learns = x.reader().filter(|_| large).map(|r| Stripes::new(r.audit_root(), copy.id, next));
        let is_full = all || x.units() <= SAMPLES;
        if is_full {
            x.begin_full_read(zone, copy);
        }
        let read = sample(&x, is_full, some, learns.as_ref(), p)?;
        x.protect(zone, copy);
        let answers = learns.and_then(|s| s.answers(copy.stored_len));
        *set = answers.map(|a| StripeSet::new(copy.id, next, &a));
        Ok(read)
    });
    Ok(match read {
        Ok(Read::Stopped) => return Err(ZoneError::Interrupted),
        Ok(Read::All) if answered == Some(false) => Some(Found::Misproved { why: MISPROVED.into() }),
        Ok(Read::Some) => Some(Found::Whole { all: false }),
        Ok(Read::All) => Some(Found::Whole { all: true }),
        // That is this zone's own trouble.
        Err(e @ SectorReadError::Key) => return Err(e.into()),
        Err(e) => judge(zone, copy, &e),
    })
}

/// The verdict on a copy that could not be read. `None`: the failure says nothing about the copy.
pub(super) fn judge(zone: &Zone, copy: &BackupCopy, e: &SectorReadError) -> Option<Found> {
    let (target, why) = (zone.state().targets.get(&copy.target)?, in_short(&chain(e)));
    match e {
        // The zone can neither open this copy nor compare its bytes.
        SectorReadError::Key | SectorReadError::OwnerOnly => None,
        // A disk that is not mounted behind a server has no sector and no marker either: that is no loss.
        SectorReadError::Io(io) if io.kind() == io::ErrorKind::NotFound => {
            match zone.target(copy.target).map(|t| t.mend()) {
                Some(Err(_)) if may_be_away(target) => None,
                Some(Err(e)) => Some(Found::Silent { why: in_short(&chain(&e)) }),
                _ => Some(Found::Gone { why }),
            }
        }
        e if archived::is_cause(e) => Some(archived::found()),
        e if e.is_damage() => Some(Found::Wrong { why }),
        // A disk that was taken out meanwhile is looked at when it is back.
        _ if may_be_away(target) => None,
        _ => Some(Found::Silent { why }),
    }
}

/// How much was read.
enum Read {
    Some,
    All,
    Stopped,
}

/// Reads `some` random segments, or all. What is read from beginning to end passes by `learns`.
fn sample(
    copy: &Examined<'_>,
    all: bool,
    some: u64,
    learns: Option<&Stripes>,
    p: &CopyProgress,
) -> Result<Read, SectorReadError> {
    let n = copy.units();
    let learns = copy.reader().zip(learns).filter(|_| all);
    if let Some((reader, stripes)) = learns {
        reader.pass_header(stripes)?;
    }
    let chosen: Vec<u64> = if all {
        (0..n).collect()
    } else {
        let mut drawn = BTreeSet::new();
        while (drawn.len() as u64) < some {
            drawn.insert(any_of(n));
        }
        drawn.into_iter().collect()
    };
    let total = if all { (0..n).map(|u| copy.len(u)).sum() } else { some * copy.len(n / 2) };
    p.total.fetch_add(total, Ordering::Relaxed);
    let mut room = Room::new();
    let _ahead = copy.announce(chosen.iter().copied());
    for s in chosen {
        let Some(read) = copy.read(s, &mut room, &p.stop)? else { return Ok(Read::Stopped) };
        if let Some((_, stripes)) = learns {
            stripes.pass(Layout::segment_at(s), room.sealed());
        }
        p.done.fetch_add(read, Ordering::Relaxed);
    }
    if let Some((reader, stripes)) = learns {
        reader.pass_tables(stripes)?;
    }
    Ok(if all { Read::All } else { Read::Some })
}

/// One line of bounded length.
fn in_short(text: &str) -> String {
    let plain = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    zoneward_zone::path_warnings::shorten(plain, TROUBLE_LEN_MAX - '…'.len_utf8())
}
