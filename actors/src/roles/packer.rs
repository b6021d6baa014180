//! The packer makes backups: it claims the sources that this node can read, and has [`zoneward_backup::work`] pack them
//! into sectors.
//!
//! Afterwards one background thread indexes the new catalogs for the history of files, so that no backup waits for
//! that. The packer takes no work during an offline backup, which reads the same sources.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use zoneward_backup::work::until_it_fits;
use zoneward_model::planning::choose::WorkKind;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_restore::history::{History, QueryProgress, aside};
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use super::{ActorRole, ChosenWork, pruner};
use crate::claim;
use crate::node::RunningNode;

pub(super) const ROLE: ActorRole = ActorRole { name: "packer", width: 1, choose, run };

fn choose(state: &State, node: &Arc<RunningNode>, busy: &[TargetId]) -> ChosenWork {
    claim::choose(WorkKind::Pack, state, node, busy, |work| !pruner::is_its(state, work) && may_pack(state, node, work))
}

pub(super) fn may_pack(state: &State, node: &Arc<RunningNode>, work: &Work) -> bool {
    !node.leaves_to_lender(state, work) && !node.makes_offline_backup()
}

pub(super) fn run(node: &Arc<RunningNode>, work: Vec<Work>) -> Result<bool, ZoneError> {
    let is_done = until_it_fits(|| claim::run(node, &work))?;
    if is_done {
        wake_indexer(node);
    }
    Ok(is_done)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Indexer {
    #[default]
    Idle,
    Running,
    /// More was packed since the thread read the state.
    Again,
}

fn wake_indexer(node: &Arc<RunningNode>) {
    let mut indexer = node.indexer.lock();
    if *indexer != Indexer::Idle {
        *indexer = Indexer::Again;
        return;
    }
    let node = node.clone();
    let started = aside(move || index(&node));
    *indexer = if started.is_ok() { Indexer::Running } else { Indexer::Idle };
    dropped("start a thread for an index", started);
}

fn index(node: &Arc<RunningNode>) {
    loop {
        let watch = Arc::new(QueryProgress { stop: node.stop.clone(), ..QueryProgress::default() });
        let all =
            || node.available_zone(None).map(|zone| History::watched(&zone, watch).index_ahead(node.threads_now()));
        match catch_unwind(AssertUnwindSafe(all)) {
            Ok(done) => dropped("index the catalogs of a checkpoint", done),
            Err(panic) => drop(node.actors.note_panic(ROLE.name, &*panic)),
        }
        let mut indexer = node.indexer.lock();
        if *indexer != Indexer::Again {
            *indexer = Indexer::Idle;
            return;
        }
        *indexer = Indexer::Running;
    }
}
