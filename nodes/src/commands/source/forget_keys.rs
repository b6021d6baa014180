//! `source forget-keys`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_backup::copies::copy_sector::CopyProgress;
use zoneward_backup::health::identify::identify_all;
use zoneward_backup::journal::timeline::Timeline;
use zoneward_backup::work::foreground::forget_keys;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::errors::Failure;
use zoneward_ops::sources::{earlier_copies, forget_older_keys};
use zoneward_sectors::ids::{SectorId, SourceId};
use zoneward_zone::Zone;

use super::find_source;
use crate::cli::GlobalArgs;
use crate::commands::operate;
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

pub(super) fn forget_older(g: &GlobalArgs, out: Out, zone: &mut Zone, text: &OsStr) -> Result<Text, Failure> {
    let id = find_source(zone, text)?;
    operate(g, zone, |cx| forget_older_keys(cx, id))?;
    if !zone.has_workers() {
        identify(g, out, zone)?;
    }
    forget_keys(zone)?;
    let copies = zone.state().sources.get(&id).map(|source| earlier_copies(zone, source)).unwrap_or_default();
    let SectorsWithKeys { unread, waiting, shared } = left(zone.state(), id);
    let mut said = match (unread, waiting) {
        (0, 0) if !copies.is_empty() => t!("deleted the keys of this source's own checkpoints"),
        (0, 0) => t!("deleted the source's keys: only the owner's key can decrypt its checkpoints"),
        (0, _) => {
            t!("the keys of {waiting} sectors are kept until their copies are stored; after that only the owner's \
                 key can decrypt them")
        }
        _ if zone.has_workers() => {
            t!("the keys of {unread} sectors are kept until each of their copies has been read once. The daemons are \
             doing that now; zoneward status --all shows what is left")
        }
        _ => {
            t!("the keys of {unread} sectors are kept until each of their copies has been read once. Run this command \
             again when all targets are reachable")
        }
    };
    for copy in copies {
        said += "; ";
        said += &copy;
    }
    if shared > 0 {
        said += &t!("; {shared} sectors stay readable, because a source that is not write-only needs them");
    }
    if Timeline::read(zone).has_records_of(id) {
        said += "; ";
        said += "the zone can still read the source's latest recovery points in a journal. A running daemon deletes \
             the journal after the next backup. Run this command again to check";
    }
    Ok(said)
}

/// Reads the copies that have no stored id yet, showing progress.
fn identify(g: &GlobalArgs, out: Out, zone: &mut Zone) -> Result<(), Failure> {
    let progress = Arc::new(CopyProgress { stop: zoneward_ops::process::interrupt::stop(), ..CopyProgress::default() });
    let meter = Arc::new(Meter { bytes: true.into(), ..Meter::default() });
    let watched = progress.clone();
    let shown = ProgressDisplay::start(g, meter, move |m| {
        m.done.store(watched.done.load(Ordering::Relaxed), Ordering::Relaxed);
        m.total.store(watched.total.load(Ordering::Relaxed), Ordering::Relaxed);
    });
    let left = identify_all(zone, &progress)?;
    drop(shown);
    let name = |id| zone.state().targets.get(&id).map_or("", |t| &t.name);
    for (target, why) in left.away {
        out.warn(t!("the copies on target {} could not be read: {why}", name(target)));
    }
    for (target, why) in left.bad {
        out.warn(t!("a copy on target {} is damaged or missing, and the next backup replaces it: {why}", name(target)));
    }
    Ok(())
}

/// A source's sectors that still have keys.
struct SectorsWithKeys {
    /// A copy has yet to be read for its stored id.
    unread: usize,
    /// All that will lose their keys.
    waiting: usize,
    /// They keep them.
    shared: usize,
}

fn left(state: &State, id: SourceId) -> SectorsWithKeys {
    let mine = state.layers.values().filter(|l| l.source == id).map(|l| &l.id);
    let open: BTreeSet<SectorId> = state.needed_by(mine).0.difference(&state.keyless()).copied().collect();
    let waiting = open.iter().filter(|s| state.sectors.get(s).is_some_and(|s| s.write_only)).count();
    let unread: BTreeSet<SectorId> = state.copies.values().filter(|c| state.awaits_id(c)).map(|c| c.sector).collect();
    SectorsWithKeys { unread: unread.intersection(&open).count(), waiting, shared: open.len() - waiting }
}
