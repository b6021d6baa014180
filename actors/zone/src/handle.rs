//! [`Zone`], the handle through which all work reads and changes a zone.
//!
//! Other nodes change the state at any time, and a step needs a stable view. So a handle holds a snapshot, which
//! advances only when the handle proposes a command or asks for a newer one. Every change goes through
//! [`Zone::propose`]. Under a lease the command carries the lease's epoch, so that the zone refuses a late result.

mod interrupt;
mod parts;
mod targets;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use zoneward_consensus::store::Store;
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::WorkRequest;
use zoneward_model::records::heads;
use zoneward_model::records::{Checkpoint, Head, State};
use zoneward_sectors::catalog::SectorTable;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::{CopyId, Digest, NodeId, SourceId, TargetId};
use zoneward_sectors::keys::owner::{OwnerKeys, OwnerPublic};
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_sectors::tree::extents::ExtentsSpill;
use zoneward_targets::{Flow, Target};
use zoneward_transport::identity::NodeIdentity;

pub use self::parts::ZoneParts;
use self::targets::open_targets;
pub use self::targets::{UnreachableTarget, open_credentials, open_target, seal_credentials};
use crate::errors::ZoneError;
use crate::follow_status::FollowStatus;
use crate::home::StateDir;
use crate::home::allowlist::Consent;
use crate::state::authority::{Authority, DryRunDepth};
use crate::state::local_authority::LocalAuthority;
use crate::state::simulated;
use crate::storage::copy_reader::{OpenerContext, PrivateCopies, SectorOpener, SuspectCopies, Targets};
use crate::storage::speed_limits::SpeedLimiter;

pub struct Zone {
    pub home: Arc<StateDir>,
    pub(crate) authority: Arc<dyn Authority>,
    pub(crate) state: Arc<State>,
    /// The lease under which this handle works.
    pub(crate) epoch: Option<u64>,
    pub(crate) keys: Arc<ZoneKeys>,
    pub(crate) identity: Arc<NodeIdentity>,
    pub(crate) owner: Arc<OwnerPublic>,
    pub(crate) pace: Arc<SpeedLimiter>,
    /// Limits the speed of all transfers to `targets`, and can interrupt them.
    pub(crate) flow: Flow,
    pub(crate) targets: Targets,
    pub(crate) unreachable: Arc<Vec<UnreachableTarget>>,
    /// Targets that are used through another node, and why they could not be opened here.
    pub(crate) borrowed: Vec<UnreachableTarget>,
    pub(crate) table: SectorTable,
    pub(crate) suspects: Arc<SuspectCopies>,
    /// See [`Self::left_behind`].
    pub(crate) left_behind: Option<PublishedHead>,
    /// The owner's private keys, if the user supplied them for this command.
    pub(crate) owner_keys: Option<Arc<OwnerKeys>>,
    /// Copies that only this handle's state knows.
    pub(crate) private: PrivateCopies,
}

impl std::fmt::Debug for Zone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Zone({})", self.home.dir().display())
    }
}

impl Zone {
    /// Opens the zone in this state directory. Targets that cannot be reached are listed, not fatal.
    pub fn open(dir: &Path) -> Result<Self, ZoneError> {
        let home = StateDir::open(dir)?;
        if let Some(authority) = simulated::authority(dir) {
            return Self::with_authority(Arc::new(home), authority);
        }
        let store = Store::open(&home.state())?;
        Self::with(home, store)
    }

    /// Like [`Self::open`], for a state directory and a store that are open already.
    pub fn with(home: StateDir, store: Store) -> Result<Self, ZoneError> {
        let parts = ZoneParts::of(Arc::new(home), store.state())?;
        // With other nodes this state may be stale. Then the daemon creates the list of allowed sources.
        if store.state().nodes.len() == 1 {
            parts.consent(store.state()).begin();
        }
        let authority = Arc::new(LocalAuthority::new(store, parts.identity.node()));
        Self::build(&parts, authority)
    }

    /// A handle on a state directory that is being created, with the targets that are open already.
    pub fn unfinished(home: Arc<StateDir>, store: Store, targets: Targets) -> Result<Self, ZoneError> {
        let parts = ZoneParts::of(home, store.state())?;
        parts.handle(Arc::new(LocalAuthority::new(store, parts.identity.node())), None, targets)
    }

    /// Opens the zone of a state directory whose state the given authority keeps.
    pub fn with_authority(home: Arc<StateDir>, authority: Arc<dyn Authority>) -> Result<Self, ZoneError> {
        let parts = ZoneParts::of(home, &authority.view())?;
        if authority.has_workers() {
            parts.pace.follow(&authority);
        }
        Self::build(&parts, authority)
    }

    fn build(parts: &ZoneParts, authority: Arc<dyn Authority>) -> Result<Self, ZoneError> {
        let mut zone = parts.handle(authority, None, Targets::new())?;
        let (targets, unreachable) = open_targets(zone.state(), zone.keys(), &zone.home)?;
        for target in targets.into_values() {
            zone.add_target(target);
        }
        zone.borrow_targets(unreachable);
        Ok(zone)
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn shared_state(&self) -> Arc<State> {
        self.state.clone()
    }

    /// `None` if this handle changes the real zone.
    pub fn rehearsal(&self) -> Option<DryRunDepth> {
        self.authority.rehearsal()
    }

    /// Moves the snapshot to a state that includes every command committed so far, and returns that.
    pub fn confirm(&mut self) -> Result<Arc<State>, ZoneError> {
        self.state = self.authority.confirmed_view()?;
        Ok(self.shared_state())
    }

    /// How far the zone's dates were ahead of this node's clock. The state shows them corrected.
    pub fn ahead_ms(&self) -> Option<u64> {
        self.authority.ahead_ms()
    }

    pub fn ask_for(&self, request: WorkRequest) -> Result<(), ZoneError> {
        self.authority.ask_for(request)
    }

    pub fn close_journals(&self) {
        self.authority.close_journals();
    }

    /// See [`Authority::give_up_journals`].
    pub fn give_up_journals(&self, sources: &BTreeSet<SourceId>) -> Vec<CopyId> {
        self.authority.give_up_journals(sources)
    }

    /// See [`Authority::following`].
    pub fn following(&self) -> Vec<FollowStatus> {
        self.authority.following()
    }

    /// Moves the snapshot to the newest state that is known here.
    pub fn refresh(&mut self) {
        self.state = self.authority.view();
    }

    /// The newest state, if others may be changing it.
    pub fn others_state(&self) -> Option<Arc<State>> {
        if self.has_workers() { Some(self.authority.view()) } else { None }
    }

    /// Whether a command can leave planned work to a daemon's actors. If not, the command runs that work itself.
    pub fn has_workers(&self) -> bool {
        self.authority.has_workers()
    }

    /// An interrupted checkpoint that blocks this node, and that no daemon will continue.
    pub fn cut_checkpoint(&self) -> Option<&Checkpoint> {
        if self.has_workers() {
            return None;
        }
        self.state.running_on(self.node()).next()
    }

    /// Runs a task that needs only the authority, and then refreshes the snapshot.
    pub fn chore<T>(&mut self, chore: impl FnOnce(&dyn Authority) -> T) -> T {
        // Release the snapshot, or the store has to clone the whole state in order to change it.
        self.state = Arc::default();
        let done = chore(&*self.authority);
        self.refresh();
        done
    }

    /// The zone's voters; this node alone if the authority knows no others.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.authority.voters().unwrap_or_else(|| BTreeSet::from([self.node()]))
    }

    /// How this node may sign a head in the name of these voters.
    pub fn assent(&self, voters: &BTreeSet<NodeId>) -> Option<heads::SignatureMode> {
        heads::assent(&self.state, self.node(), voters, self.authority.sleeps())
    }

    /// Signatures of the newest head by other nodes.
    pub fn cosigned(&self, nodes: &[NodeId], head: &Head) -> Vec<(NodeId, String)> {
        if nodes.is_empty() { Vec::new() } else { self.authority.cosigned(nodes, head) }
    }

    /// The epoch of this handle's lease. It rises with each holder.
    pub fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Runs a step whose commands count only while this lease lasts.
    pub fn under<T>(&mut self, epoch: u64, step: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.epoch.replace(epoch);
        let done = step(self);
        self.epoch = outer;
        done
    }

    pub fn authority(&self) -> &Arc<dyn Authority> {
        &self.authority
    }

    pub fn keys(&self) -> &Arc<ZoneKeys> {
        &self.keys
    }

    pub fn identity(&self) -> &Arc<NodeIdentity> {
        &self.identity
    }

    pub fn node(&self) -> NodeId {
        self.identity.node()
    }

    /// The paths that this node lets the zone back up.
    pub fn consent(&self) -> Consent<'_> {
        Consent { home: self.home.dir(), state: &self.state, me: self.node() }
    }

    pub fn signer(&self) -> &dyn Signer {
        &*self.identity
    }

    pub fn owner(&self) -> &OwnerPublic {
        &self.owner
    }

    pub fn pace(&self) -> &Arc<SpeedLimiter> {
        &self.pace
    }

    pub fn targets(&self) -> &Targets {
        &self.targets
    }

    pub fn unreachable(&self) -> &[UnreachableTarget] {
        &self.unreachable
    }

    /// The targets that this handle cannot read.
    pub fn absent(&self) -> BTreeSet<TargetId> {
        self.state.targets.keys().copied().filter(|id| !self.targets.contains_key(id)).collect()
    }

    /// The newest head that the owner has chosen to abandon, with the state directory that knew it.
    pub fn left_behind(&self) -> Option<PublishedHead> {
        self.left_behind
    }

    pub fn leave_behind(&mut self, head: PublishedHead) {
        let is_newer = self.left_behind.is_none_or(|known| known.n < head.n);
        if is_newer {
            self.left_behind = Some(head);
        }
    }

    pub fn target(&self, id: TargetId) -> Option<&Arc<dyn Target>> {
        self.targets.get(&id)
    }

    pub fn add_target(&mut self, target: Arc<dyn Target>) {
        self.targets.insert(target.id(), self.flow.govern(target));
    }

    pub fn table(&self) -> &SectorTable {
        &self.table
    }

    /// Switches to another table of sector numbers, or to an empty one. All earlier numbers become invalid.
    pub fn renumber(&mut self, table: Option<SectorTable>) {
        self.table = table.unwrap_or_else(|| SectorTable::new(ExtentsSpill::to(self.home.index())));
    }

    /// An opener for the copies in the present snapshot.
    pub fn opener(&self) -> SectorOpener {
        self.opener_with(self.owner_keys())
    }

    pub fn opener_with(&self, owner: Option<Arc<OwnerKeys>>) -> SectorOpener {
        SectorOpener::new(&self.state, self.targets.clone(), OpenerContext { owner, ..self.opener_context() })
    }

    pub(crate) fn opener_context(&self) -> OpenerContext {
        OpenerContext {
            node: self.node(),
            home: self.home.clone(),
            keys: self.keys.clone(),
            owner_sign_public: *self.owner.sign_public(),
            owner: self.owner_keys(),
            private: self.private.clone(),
            table: self.table.clone(),
            suspects: self.suspects.clone(),
        }
    }

    /// The copies that readers found damaged. All handles of a daemon share them.
    pub fn suspects(&self) -> &Arc<SuspectCopies> {
        &self.suspects
    }

    /// Lets this handle read data that only the owner's key opens.
    pub fn use_owner_keys(&mut self, keys: impl Into<Arc<OwnerKeys>>) {
        self.owner_keys = Some(keys.into());
    }

    pub fn has_owner_keys(&self) -> bool {
        self.owner_keys.is_some()
    }

    pub fn owner_keys(&self) -> Option<Arc<OwnerKeys>> {
        self.owner_keys.clone()
    }

    /// Makes this node the zone's only one, as the owner signed. No daemon may serve the state directory.
    pub fn recover_quorum(&mut self, command: Command) -> Result<(), ZoneError> {
        self.state = self.authority.recover_quorum(command)?;
        Ok(())
    }

    /// Changes the zone, durably. A refusal is an error that says why.
    pub fn propose(&mut self, command: Command) -> Result<(), ZoneError> {
        if self.rehearsal().is_none() {
            self.consent().note(&command)?;
        }
        self.propose_without_consent(command)
    }

    /// Like [`Self::propose`], for a source that this node will never read.
    pub fn propose_without_consent(&mut self, command: Command) -> Result<(), ZoneError> {
        let command = self.under_lease(command)?;
        self.authority.propose_over(&mut self.state, command)
    }

    /// Proposes commands that need no consent, up to the first that fails.
    pub fn propose_all(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<(), ZoneError> {
        let commands = commands.into_iter().map(|command| self.under_lease(command)).collect::<Result<_, _>>()?;
        self.authority.propose_all(&mut self.state, commands)
    }

    fn under_lease(&self, command: Command) -> Result<Command, ZoneError> {
        self.refuse_after_cut(&command)?;
        Ok(match self.epoch {
            Some(epoch) => Command::Under { epoch, command: Box::new(command) },
            None => command,
        })
    }
}

/// Creates the store of a new zone under a temporary name. It is renamed when the zone is complete.
pub fn create_store(home: &StateDir) -> Result<Store, ZoneError> {
    Ok(Store::create(&home.unfinished_state())?)
}

/// A head that this zone published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishedHead {
    pub n: u64,
    pub payload_hash: Digest,
    pub time_ms: u64,
}
