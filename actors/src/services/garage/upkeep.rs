//! The zone's state says which disks, buckets and keys the store should have. This loop reconciles Garage with it.
//!
//! Every engine reports what it finds. Only the first of those that reach each other changes anything, so that two
//! never make conflicting layouts. A step that cannot be undone, such as a new layout or a deletion, first confirms
//! that the state is still the newest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::{BucketStore, EngineContact, StoreChange};
use zoneward_sectors::ids::Digest;
use zoneward_zone::Authority;
use zoneward_zone::locations::machine_name;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{again, chain};

use super::pace::{PollPace, TICK};
use super::supervisor::GarageAddresses;
use super::{BucketUsage, ClusterView, EngineRun, StoreCensus};
use crate::node::RunningNode;
use crate::services::garage::engine::GarageError;
use crate::services::garage::engine::buckets::{KEY, SECRET, key_of};
use crate::services::garage::engine::disks::require_writable;

type Result<T> = std::result::Result<T, GarageError>;

/// The pause between two rounds while nothing changes. A full store still accepts objects for this long.
const AT_REST: Duration = Duration::from_secs(10);
/// An upload that has not ended after this long is aborted. Each engine looks for those once a day.
const UPLOAD: Duration = Duration::from_secs(7 * 86_400);
const SWEEP: Duration = Duration::from_secs(86_400);

pub(super) fn keep_up(node: &Arc<RunningNode>, run: &EngineRun, addresses: GarageAddresses) {
    let mut pace = PollPace::new(AT_REST);
    let mut swept = Instant::now();
    while !run.has_ended.load(Ordering::SeqCst) {
        std::thread::sleep(TICK / 2);
        let state = node.cluster.view();
        let Some(store) = state.bucket_store() else { continue };
        let Some(cluster) = node.store.cluster() else { continue };
        let is_full = StoreCensus::of(&state, &node.reports(), now_ms()).is_full();
        let signs = (store.turn, is_full, cluster.clone(), node.store.report().and_then(|report| report.check));
        if !pace.is_due(signs, Instant::now()) {
            continue;
        }
        let upkeep = Upkeep { node, run, state: &state, store, cluster };
        let mut made = upkeep.make(addresses).and_then(|()| run.settings.disks.iter().try_for_each(require_writable));
        if swept.elapsed() > SWEEP && upkeep.cluster.takes_all_writes {
            if made.is_ok() {
                made = upkeep.sweep();
            }
            swept = Instant::now();
        }
        let failure = made.err().map(|e| chain(&e));
        if run.has_ended.load(Ordering::SeqCst) {
            return;
        }
        if let Some(why) = &failure
            && again("store-upkeep", why).is_some()
        {
            warn!(error = %why, "the store cannot be brought in line with the zone");
        }
        // The first tries after a change often come too early.
        let lasting_failure = if pace.unchanged() > AT_REST { failure } else { None };
        node.store.note(|report| report.upkeep_failure = lasting_failure);
    }
}

struct Upkeep<'a> {
    node: &'a Arc<RunningNode>,
    run: &'a EngineRun,
    state: &'a State,
    store: &'a BucketStore,
    cluster: ClusterView,
}

impl Upkeep<'_> {
    fn propose(&self, change: StoreChange) -> Result<()> {
        self.node.request(Command::Store { change })?;
        Ok(())
    }

    /// True if the store has not changed since this round began. A step that cannot be undone asks this first.
    fn is_newest(&self) -> Result<bool> {
        Ok(self.node.confirmed_view()?.bucket_store() == Some(self.store))
    }

    fn make(&self, GarageAddresses { listen, api }: GarageAddresses) -> Result<()> {
        let me = self.node.id();
        let machine = machine_name(self.state).unwrap_or_else(|| me.to_string());
        let contact = EngineContact { id: self.run.id, machine, listen, api };
        if self.state.engine_on(me).is_some_and(|engine| engine.contact.as_ref() != Some(&contact)) {
            return self.propose(StoreChange::Contact { contact });
        }
        let first_reached = self.store.staying().find(|(_, engine)| self.cluster.reaches(engine)).map(|(id, _)| id);
        if first_reached != Some(me) {
            return self.look_at_buckets(None);
        }
        let reports = self.node.reports();
        let count = StoreCensus::of(self.state, &reports, now_ms());
        self.arrange(&count)?;
        if count.is_whole && self.store.has_leaving_disks() {
            return self.propose(StoreChange::Release { turn: self.store.turn });
        }
        self.look_at_buckets(Some(&count))
    }

    fn sweep(&self) -> Result<()> {
        for id in self.store.buckets.values().flatten() {
            self.run.admin.abort_uploads(*id, UPLOAD)?;
        }
        Ok(())
    }

    /// Changes the layout only while all engines are up and have the same one. So no two create the same version.
    fn arrange(&self, count: &StoreCensus<'_>) -> Result<()> {
        let admin = &self.run.admin;
        let cluster = &self.cluster;
        let Some(wanted) = self.store.roles() else { return Ok(()) };
        let view = |node| count.running.get(node)?.cluster.as_ref().filter(|view| view.layout == cluster.layout);
        let Some(views) = self.store.engines.keys().map(view).collect::<Option<Vec<_>>>() else { return Ok(()) };
        if !self.store.engines.values().all(|engine| cluster.reaches(engine)) {
            return Ok(());
        }
        if views.iter().any(|view| view.roles != wanted) {
            // The view may be older than the last layout that this engine made.
            if self.is_newest()? && admin.layout()?.0 == cluster.layout {
                admin.apply_layout(cluster.layout + 1, &wanted)?;
                info!(layout = cluster.layout + 1, devices = wanted.len(), "the store has a new layout");
            }
        } else if cluster.is_draining && cluster.dead > 0 && self.is_newest()? {
            // The state no longer has those engines, so a user has abandoned them.
            let spare = self.store.copies - self.store.write_quorum();
            admin.skip_dead(cluster.layout, cluster.dead > usize::from(spare))?;
        } else if cluster.is_draining {
            admin.nudge_drain()?;
        }
        Ok(())
    }

    /// Reports the buckets. With `count`, it also makes, opens and closes them.
    fn look_at_buckets(&self, count: Option<&StoreCensus<'_>>) -> Result<()> {
        let admin = &self.run.admin;
        let Some(parts) = &self.node.parts else { return Ok(()) };
        if !self.cluster.takes_all_writes {
            return Ok(());
        }
        let mut usage = BTreeMap::new();
        let mut keys = BTreeSet::new();
        for (name, id) in &self.store.buckets {
            let found = match *id {
                Some(id) => admin.bucket(id)?.map(|info| (id, info)),
                None => None,
            };
            let Some((id, info)) = found else {
                // A new engine may not know of a bucket yet.
                if let Some(count) = count
                    && (id.is_none() || count.is_whole)
                {
                    return self.make_bucket(name, *id);
                }
                return Ok(());
            };
            let credentials = key_of(self.state, &parts.keys, name)?;
            let [key, secret] = [KEY, SECRET].map(|field| credentials.get(field).unwrap_or_default());
            let is_named = info.global_aliases.contains(name);
            let is_open = info.opens_to(key);
            if let Some(count) = count {
                if !is_named {
                    admin.name_bucket(id, name)?;
                }
                if !is_open {
                    admin.allow(id, key, secret)?;
                }
                if info.is_closed() != count.is_full() {
                    admin.close_bucket(id, count.is_full())?;
                }
            }
            let [objects, bytes] = [info.objects, info.bytes].map(|n| n.try_into().unwrap_or(0));
            if is_named && is_open {
                usage.insert(name.clone(), BucketUsage { objects, bytes, is_closed: info.is_closed() });
            }
            keys.insert(key.to_owned());
        }
        let former = admin.keys()?.into_iter().filter(|key| !keys.contains(key)).collect::<Vec<_>>();
        let is_ready = usage.len() == self.store.buckets.len() && former.is_empty();
        self.node.store.note(|report| {
            report.buckets = usage;
            report.ready_turn = if is_ready { self.store.turn } else { 0 };
        });
        if count.is_some() {
            self.remove_former(&former)?;
        }
        Ok(())
    }

    /// The bucket gets its name only when the zone has agreed on it. Otherwise a second one could take that name, and
    /// hide all objects of the first.
    fn make_bucket(&self, name: &str, before: Option<Digest>) -> Result<()> {
        let left = self.run.admin.named_buckets()?.into_iter().find(|(_, known)| known == name);
        let id = match left {
            Some((id, _)) => id,
            None => self.run.admin.make_bucket()?,
        };
        self.propose(StoreChange::Made { name: name.to_owned(), before, id })
    }

    /// Deletes these keys, and the buckets that the state no longer has. Garage refuses a bucket that holds objects.
    fn remove_former(&self, keys: &[String]) -> Result<()> {
        let admin = &self.run.admin;
        let mut buckets = admin.named_buckets()?;
        buckets.retain(|(_, name)| !self.store.buckets.contains_key(name));
        if (keys.is_empty() && buckets.is_empty()) || !self.is_newest()? {
            return Ok(());
        }
        for key in keys {
            admin.delete_key(key)?;
        }
        for (id, _) in buckets {
            admin.delete_bucket(id)?;
        }
        Ok(())
    }
}
