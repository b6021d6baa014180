//! Detects the disks and sites of targets and sources.
//!
//! A copy on the source's own disk, or in the same building, is lost with the source. The zone's safety rating must
//! reflect that without asking users. So each node examines its targets and sources, and caches the findings of all
//! nodes in its state directory. In doubt a server does not count as off-site.
//!
//! The findings come from the kernel's tables. The resolver is asked only for the names of open targets and of nodes.
//! Only a target that seems off-site is probed.

pub mod credentials;
mod disks;
mod folders;
mod hardware;
mod network;
mod router;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxAttributes};
use zoneward_model::health::safety_rating::{AllFindings, FoundLocation, LocationFindings, PlaceDistance};
use zoneward_model::planning::failure_domains::host_of;
use zoneward_model::records::{Source, State, TargetRecord};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{Digest, NodeId, SourceId, TargetId};
use zoneward_sectors::kernel::status;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_targets::Url;

use self::disks::Disks;
use self::folders::LocalMachine;
pub use self::hardware::{HardwareDisk, disks_with};
use crate::home::kit_proof::KitProof;
use crate::home::{HomeFile, files, kits};
use crate::mounts::{mount_of, mounts};
use crate::util::log::dropped;

const TABLE_LEN_MAX: u64 = 8 << 20;
/// How long the findings for the same targets and sources stay valid.
const LOOK_EVERY: Duration = Duration::from_secs(60);
const ADDRESSES_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Locations(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    home: Option<PathBuf>,
    all: AllFindings,
    /// The content of the file.
    saved: AllFindings,
    /// The names and addresses of the zone's nodes, as the membership has them.
    nodes: Vec<String>,
    /// When this node last examined its subjects, and which.
    looked: Option<(Instant, Subjects)>,
}

/// The URLs and paths that this node can look at.
#[derive(Debug, PartialEq)]
struct Subjects {
    targets: BTreeMap<TargetId, String>,
    sources: BTreeMap<SourceId, Vec<PathBuf>>,
    nodes: Vec<String>,
}

impl Locations {
    /// Begins with the findings that a state directory remembers.
    pub fn load(home: &Path) -> Self {
        let read = HomeFile::<AllFindings>::of(&files::PLACES, home).load().map(Option::unwrap_or_default);
        let all = or_default("read the locations of targets", read.map_err(io::Error::from));
        Self(Mutex::new(Cache { home: Some(home.to_owned()), saved: all.clone(), all, ..Cache::default() }))
    }

    /// Writes the findings if they have changed. After a failure, the next call tries again.
    pub fn save(&self, home: &Path) {
        let all = self.all();
        if self.0.lock().saved != all {
            let stored = HomeFile::of(&files::PLACES, home).store(&all);
            if stored.is_ok() {
                self.0.lock().saved = all;
            }
            dropped("write the locations of targets", stored);
        }
    }

    pub fn all(&self) -> AllFindings {
        self.0.lock().all.clone()
    }

    pub fn of(&self, node: NodeId) -> Option<LocationFindings> {
        self.0.lock().all.get(&node).cloned()
    }

    /// Takes the findings from a node's report. A node of the first release reports none.
    pub fn hear(&self, node: NodeId, findings: Option<&LocationFindings>) {
        if let Some(findings) = findings {
            self.0.lock().all.insert(node, findings.clone());
        }
    }

    /// Takes the addresses of the zone's nodes, each `host:port`. A target at one of them is behind the same router.
    pub fn know_nodes(&self, addresses: impl Iterator<Item = String>) {
        self.0.lock().nodes = addresses.filter_map(|address| host_of(&format!("node://{address}"))).collect();
    }

    /// Refreshes this node's findings if its targets or sources have changed, or if the findings are old.
    pub fn look(&self, state: &State, me: NodeId, is_open: impl Fn(TargetId) -> bool) {
        self.look_at_places(state, me, is_open);
        // A command may have written a kit since the last check.
        let Some(home) = self.0.lock().home.clone() else { return };
        let logins = credentials::read(&home);
        let confirmed_key_file = confirmed_key_file(&home);
        let holds_kit = holds_kit(&home, state);
        let mut known = self.0.lock();
        let own = known.all.entry(me).or_default();
        own.logins = logins;
        own.confirmed_key_file = confirmed_key_file;
        own.holds_kit = holds_kit;
    }

    fn look_at_places(&self, state: &State, me: NodeId, is_open: impl Fn(TargetId) -> bool) {
        // A target may be open through another node. Then its URL means nothing on this machine.
        let is_direct = |target: &TargetRecord| target.reached_by.is_empty() || target.reached_by.contains(&me);
        let targets = state.targets.values().filter(|target| is_open(target.id) && is_direct(target));
        let folders = |source: &Source| -> Option<Vec<PathBuf>> {
            if state.is_in_store(source) {
                return Some(state.store_folders(me).map(PathBuf::from).collect());
            }
            Some(vec![state.folder_read_by(me, source)?])
        };
        let subjects = Subjects {
            targets: targets.map(|target| (target.id, target.url.clone())).collect(),
            sources: state.sources.values().filter_map(|source| Some((source.id, folders(source)?))).collect(),
            nodes: self.0.lock().nodes.clone(),
        };
        let is_up_to_date = match &self.0.lock().looked {
            Some((at, earlier)) => *earlier == subjects && at.elapsed() < LOOK_EVERY,
            None => false,
        };
        if is_up_to_date {
            return;
        }
        // The lock is free meanwhile, because a resolver may be slow.
        let found = find(state, &subjects, &self.of(me).unwrap_or_default());
        let mut known = self.0.lock();
        known.all.retain(|node, _| state.nodes.contains_key(node));
        known.all.insert(me, found);
        known.looked = Some((Instant::now(), subjects));
    }
}

/// Whether a folder is encrypted on its disk; `None` if the kernel does not report it.
pub fn is_encrypted(folder: &Path) -> Option<bool> {
    let found = status(CWD, folder, AtFlags::empty()).ok()?;
    if found.attributes.contains(StatxAttributes::ENCRYPTED) {
        return Some(true);
    }
    let mounts = mounts().ok()?;
    let mount = mount_of(&mounts, &folder.canonicalize().ok()?)?;
    Disks { sys: Path::new("/sys"), mounts: &mounts }.is_encrypted(&mount)
}

/// A name that the nodes of this machine share, and that outlasts a restart. `None` if the system has no id.
pub fn machine_name(state: &State) -> Option<String> {
    let id = system_text("/etc/machine-id");
    if id.is_empty() {
        return None;
    }
    Some(format!("{:.16}", sha256(&[&state.zone.as_ref()?.id.0, id.as_bytes()]).to_string()))
}

/// Those of `others` that are on a disk of `folder`, according to the kernel. No file system that may hang is touched.
pub fn on_disk_of<'p>(folder: &Path, others: &'p [PathBuf]) -> Vec<&'p PathBuf> {
    let machine = LocalMachine::read(Default::default());
    others.iter().filter(|other| machine.share_a_disk(folder, other)).collect()
}

/// Examines all subjects. One that is not found now keeps its finding from `before`.
fn find(state: &State, subjects: &Subjects, before: &LocationFindings) -> LocationFindings {
    let machine = LocalMachine::read(state.zone.as_ref().map(|z| z.id).unwrap_or_default());
    let node_addresses = LazyCell::new(|| {
        subjects.nodes.iter().filter(|host| !host.is_empty()).flat_map(|host| addresses(host)).collect::<Vec<_>>()
    });
    let is_of_node = |address: &IpAddr| node_addresses.contains(address);
    let mut found = LocationFindings {
        machine: machine.hashes(),
        hosts: machine.network.own_hosts(),
        logins: before.logins.clone(),
        holds_kit: before.holds_kit,
        confirmed_key_file: before.confirmed_key_file,
        ..LocationFindings::default()
    };
    for target in state.targets.values() {
        let earlier = before.of_target(target);
        let is_subject = subjects.targets.contains_key(&target.id);
        let now = if is_subject { find_target(&machine, target, earlier, &is_of_node) } else { None };
        if let Some(spot) = renewed(earlier, now) {
            found.targets.insert(target.id, (target.url.clone(), spot));
        }
    }
    for (id, folders) in &subjects.sources {
        let spots = folders.iter().filter_map(|folder| machine.folder(folder));
        let now = spots.reduce(|all, spot| FoundLocation { disks: &all.disks | &spot.disks, ..all });
        if let Some(spot) = renewed(before.sources.get(id), now) {
            found.sources.insert(*id, spot);
        }
    }
    if found.machine != before.machine {
        rename_disks(before, &mut found);
    }
    found
}

/// Where a target is now. `is_of_node` tells whether one of the zone's nodes has an address.
fn find_target(
    machine: &LocalMachine,
    target: &TargetRecord,
    before: Option<&FoundLocation>,
    is_of_node: &dyn Fn(&IpAddr) -> bool,
) -> Option<FoundLocation> {
    let url = match target.url.parse::<Url>().ok()? {
        // The marker is missing in the empty mount point of a disk that was just unplugged.
        Url::File(folder) => return machine.folder(&folder.join(zoneward_targets::MARKER_NAME)),
        // A remote's name is no host, and only rclone knows where it leads.
        Url::Rclone(_) => return None,
        server => server,
    };
    let host = host_of(&target.url)?;
    let found = addresses(&host);
    let mut spot = machine.network.server(&host, &found)?;
    // A server that was near once stays in doubt, so it is not probed again.
    let was_near = before.is_some_and(|before| before.distance != PlaceDistance::Elsewhere);
    if spot.distance != PlaceDistance::Elsewhere || was_near {
        return Some(spot);
    }
    let may_be_behind_own_router = found.iter().any(is_of_node) || router::is_close(&url, &found, before.is_none());
    if may_be_behind_own_router {
        spot.distance = PlaceDistance::Unknown;
    }
    Some(spot)
}

/// Disks get new names when the machine restarts. A folder that is missing keeps the old ones, and would seem to be on
/// a disk of its own. So it takes the new names from the folders that shared its disks.
fn rename_disks(before: &LocationFindings, found: &mut LocationFindings) {
    // The old and the new disks of each folder that was found again.
    let mut renames = Vec::new();
    for (id, (url, now)) in &found.targets {
        if let Some((earlier_url, earlier)) = before.targets.get(id)
            && earlier_url == url
            && !now.remembered
        {
            renames.push((&earlier.disks, now.disks.clone()));
        }
    }
    for (id, now) in &found.sources {
        if let Some(earlier) = before.sources.get(id)
            && !now.remembered
        {
            renames.push((&earlier.disks, now.disks.clone()));
        }
    }
    let spots = found.targets.values_mut().map(|(_, spot)| spot).chain(found.sources.values_mut());
    for missing in spots.filter(|spot| spot.remembered) {
        let earlier = missing.disks.clone();
        for (old, new) in renames.iter().filter(|(old, _)| !old.is_disjoint(&earlier)) {
            missing.disks = &(&missing.disks - *old) | new;
        }
    }
}

/// Combines an earlier finding with the present one.
fn renewed(before: Option<&FoundLocation>, now: Option<FoundLocation>) -> Option<FoundLocation> {
    let Some(mut now) = now else { return before.map(|b| FoundLocation { remembered: true, ..b.clone() }) };
    if now.distance == PlaceDistance::Elsewhere
        && let Some(before) = before
    {
        // Either the server has moved, or this node is travelling. Only the user knows which.
        if before.distance != PlaceDistance::Elsewhere {
            now.distance = PlaceDistance::Unknown;
        }
        // Providers answer with new addresses all the time, and each change would be written to the state directory.
        now.hosts = before.hosts.clone();
    }
    Some(now)
}

fn addresses(host: &str) -> Vec<IpAddr> {
    let found = (host, 0).to_socket_addrs().map(|all| all.take(ADDRESSES_MAX).map(|a| a.ip()).collect());
    or_default("resolve the name of a target or node", found)
}

/// The value, or the default after an error, which is logged.
fn or_default<T: Default>(what: &'static str, done: io::Result<T>) -> T {
    match done {
        Ok(value) => value,
        failed => {
            dropped(what, failed);
            T::default()
        }
    }
}

/// The text of a file of the system; empty if this system has no such file.
fn system_text(path: impl AsRef<Path>) -> String {
    use std::io::Read;
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|f| f.take(TABLE_LEN_MAX).read_to_end(&mut bytes)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        done => dropped("read a system table", done),
    }
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

// Finds out whether the words of the recovery kit may exist only on this node. They would then be lost with it.

/// See
/// [`LocationFindings::confirmed_key_file`](zoneward_model::health::safety_rating::LocationFindings::confirmed_key_file).
fn confirmed_key_file(home: &Path) -> Option<Digest> {
    Some(KitProof::read(home)?.key_file.unwrap_or_default())
}

/// See [`LocationFindings::holds_kit`](zoneward_model::health::safety_rating::LocationFindings::holds_kit).
fn holds_kit(home: &Path, state: &State) -> bool {
    let Some(zone) = &state.zone else { return false };
    // Each backup reports a list of kits that cannot be read. Until it is repaired, the kit may be here.
    kits::is_on_device(home, zone.id).unwrap_or(true) && !passphrase_opens_targets(home, state)
}

fn passphrase_opens_targets(home: &Path, state: &State) -> bool {
    let Ok(bytes) = files::OWNER_KEY.read(home) else { return false };
    let hash = sha256(&[&bytes]);
    state.targets.values().any(|target| target.owner_key_hash == Some(hash))
        && OwnerKeyFile::from_bytes(&bytes).is_ok_and(|file| file.has_passphrase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_travelling_device_does_not_take_the_server_at_home_for_one_elsewhere() {
        let at = |distance| Some(FoundLocation { distance, ..FoundLocation::default() });
        let mut known = at(PlaceDistance::Site);
        for (now, wanted) in [
            (None, PlaceDistance::Site),
            (at(PlaceDistance::Elsewhere), PlaceDistance::Unknown),
            (at(PlaceDistance::Elsewhere), PlaceDistance::Unknown),
            (at(PlaceDistance::Site), PlaceDistance::Site),
        ] {
            known = renewed(known.as_ref(), now);
            assert_eq!(known.as_ref().unwrap().distance, wanted);
        }
        assert_eq!(renewed(None, at(PlaceDistance::Elsewhere)), at(PlaceDistance::Elsewhere));
    }

    #[test]
    fn a_folder_that_is_missing_after_a_restart_still_shares_its_disk() {
        let on = |disk: &str, remembered| FoundLocation {
            disks: [disk.to_owned()].into(),
            remembered,
            ..FoundLocation::default()
        };
        let findings = |target, sources: [FoundLocation; 2]| LocationFindings {
            targets: [(TargetId::default(), ("file:///backup".to_owned(), target))].into(),
            sources: [SourceId([1; 16]), SourceId([2; 16])].into_iter().zip(sources).collect(),
            ..LocationFindings::default()
        };
        let before = findings(on("a", false), [on("a", false), on("b", false)]);
        let mut found = findings(on("new a", false), [on("a", true), on("b", true)]);
        rename_disks(&before, &mut found);
        assert_eq!(found, findings(on("new a", false), [on("new a", true), on("b", true)]));

        let mut found = findings(on("a", true), [on("new a", false), on("new b", false)]);
        rename_disks(&before, &mut found);
        assert_eq!(found, findings(on("new a", true), [on("new a", false), on("new b", false)]));
    }
}
