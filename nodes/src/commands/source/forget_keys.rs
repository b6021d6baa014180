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

/// Has the zone forget the keys of what was stored before the source was write-only.
pub(super) fn forget_older(g: &GlobalArgs, out: Out, zone: &mut Zone, text: &OsStr) -> Result<Text, Failure> {
    let id = find_source(zone, text)?;
    operate(g, zone, |cx| forget_older_keys(cx, id))?;
    if !zone.has_workers() {
        identify(g, out, zone)?;
    }
    forget_keys(zone)?;
    let copies = zone.state().sources.get(&id).map(|source| earlier_copies(zone, source)).unwrap_or_default();
    let Left { unread, waiting, shared } = left(zone.state(), id);
    let mut said = match (unread, waiting) {
        (0, 0) if !copies.is_empty() => t!("the keys of its own backups are forgotten"),
        (0, 0) => t!("its keys are forgotten: only the owner's key opens its backups"),
        (0, _) => {
            t!("{waiting} sectors keep their keys until their copies are made; then only the owner's key opens them")
        }
        _ if zone.has_workers() => t!(
            "{unread} sectors keep their keys until each of their copies was read once. The daemons do that now; zoneward status --all shows what is left"
        ),
        _ => t!(
            "{unread} sectors keep their keys until each of their copies was read once. Run this command again when all targets are there"
        ),
    };
    for copy in copies {
        said += "; ";
        said += &copy;
    }
    if shared > 0 {
        said += &t!("; {shared} sectors stay readable, because a zone-readable source needs them");
    }
    if Timeline::read(zone).has_records_of(id) {
        said += "; ";
        said += "the zone can still read its last moments in a journal. A running daemon deletes that after the next backup. Run this command again to check";
    }
    Ok(said)
}

/// Reads the copies that have no stored id yet, with the progress shown.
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
        out.warn(t!("a copy on target {} is bad, and the next backup makes it anew: {why}", name(target)));
    }
    Ok(())
}

/// A source's sectors that still have keys.
struct Left {
    /// A copy has yet to be read for its stored id.
    unread: usize,
    /// All that will lose their keys.
    waiting: usize,
    /// They keep them.
    shared: usize,
}

fn left(state: &State, id: SourceId) -> Left {
    let mine = state.layers.values().filter(|l| l.source == id).map(|l| &l.id);
    let open: BTreeSet<SectorId> = state.needed_by(mine).0.difference(&state.keyless()).copied().collect();
    let waiting = open.iter().filter(|s| state.sectors.get(s).is_some_and(|s| s.write_only)).count();
    let unread: BTreeSet<SectorId> = state.copies.values().filter(|c| state.awaits_id(c)).map(|c| c.sector).collect();
    Left { unread: unread.intersection(&open).count(), waiting, shared: open.len() - waiting }
}
