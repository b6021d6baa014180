//! Nodes on home networks often get new addresses, and nobody should have to type them in. This file keeps a node
//! discoverable, and looks for the members to which it has no link.
//!
//! Each second it lists this machine's addresses and dials the missing members. It runs mDNS only if the zone spans
//! several machines. A guessed address never replaces the one in the membership. `docs/dev/transport.md` lists all
//! address hints.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Weak;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{info, warn};
use zoneward_base::message::Text;
use zoneward_consensus::raft::{AddressPollPace, Peer};
use zoneward_sectors::ids::{NodeId, ZoneId};
use zoneward_transport::limits::ADDRESSES_MAX;
use zoneward_transport::{HintOrigin, Interfaces, MdnsDiscovery, NearbyError};
use zoneward_zone::util::log;

use super::{Cluster, ClusterParts};

const PAUSE: Duration = Duration::from_secs(1);
/// A node without a leader queries the local network this often, and after this time logs whom it looks for.
const ASK_EVERY: Duration = Duration::from_secs(10);
/// All hints, including the note on the targets, have been tried this long after the last contact with a leader.
const ALL_TRIED: Duration = Duration::from_secs(30);

/// Where this node is.
pub(super) struct LocalAddresses {
    listen: SocketAddr,
    /// The configured address, or the only one on which the node listens.
    fixed: Option<String>,
    now: Mutex<Found>,
    /// The address from which the last node joined here. The membership has none for it until it starts.
    joiner: Mutex<Option<IpAddr>>,
    /// When this node last took part, or else when it started.
    took_part: Mutex<Instant>,
}

#[derive(Default)]
struct Found {
    /// The best first. Empty without a network.
    addresses: Vec<String>,
    /// A link shows which address is the best, or there is nobody to link with.
    sure: bool,
}

impl LocalAddresses {
    /// `given` is empty unless the user configured an address.
    pub fn new(listen: SocketAddr, given: String) -> Self {
        let fixed = if !given.is_empty() {
            Some(given)
        } else if listen.ip().is_unspecified() {
            None
        } else {
            Some(listen.to_string())
        };
        let position = Self {
            listen,
            fixed,
            now: Mutex::default(),
            joiner: Mutex::default(),
            took_part: Mutex::new(Instant::now()),
        };
        position.update(&position.interfaces().unwrap_or_default(), &[], false);
        position
    }

    /// The address for the membership.
    pub fn address(&self) -> String {
        let best = self.now.lock().addresses.first().cloned();
        best.unwrap_or_else(|| SocketAddr::from((Ipv4Addr::LOCALHOST, self.listen.port())).to_string())
    }

    /// True if the membership should have [`Self::address`] instead of `recorded`. A guess replaces nothing.
    pub fn outdates(&self, recorded: &str) -> bool {
        let sure = self.fixed.is_some() || self.now.lock().sure;
        sure && self.address() != recorded
    }

    /// `None` if the node listens on loopback, or the kernel lists none.
    fn interfaces(&self) -> Option<Interfaces> {
        if self.listen.ip().to_canonical().is_loopback() {
            return None;
        }
        let failed = |e: &std::io::Error| {
            if log::again("interfaces", e.kind()).is_some() {
                warn!(error = %e, "this device's addresses cannot be listed: give one with --address");
            }
        };
        Interfaces::now().inspect_err(failed).ok()
    }

    fn update(&self, interfaces: &Interfaces, linked: &[SocketAddr], alone: bool) {
        let listen_ip = self.listen.ip();
        let mut own = Vec::new();
        if listen_ip.is_unspecified() {
            own.extend(interfaces.facing(linked));
        }
        own.extend(interfaces.to_report(listen_ip));
        if !listen_ip.is_unspecified() {
            own.push(listen_ip);
        }
        let mut addresses: Vec<String> = self.fixed.iter().cloned().collect();
        for address in own.into_iter().map(|ip| SocketAddr::new(ip, self.listen.port()).to_string()) {
            if !addresses.contains(&address) && addresses.len() < ADDRESSES_MAX {
                addresses.push(address);
            }
        }
        // Without a network the address is loopback. That is of use only to peers on this machine.
        let useful = !addresses.is_empty() || linked.iter().all(|peer| peer.ip().is_loopback());
        *self.now.lock() = Found { addresses, sure: useful && (alone || !linked.is_empty()) };
    }
}

impl Cluster {
    /// All addresses at which others may reach this node, `host:port`, the best first. Empty without a network.
    pub fn addresses(&self) -> Vec<String> {
        self.parts.position.now.lock().addresses.clone()
    }

    /// True if this node has lost the others so recently that it may still find them at new addresses.
    pub fn is_searching(&self) -> bool {
        let missed = |id: &NodeId| *id != self.node() && self.endpoint().linked_at(*id).is_none();
        let recently = self.parts.position.took_part.lock().elapsed() < ALL_TRIED;
        recently && !self.takes_part() && self.members().keys().any(missed)
    }

    /// True if this node has been without a majority for so long that a proposal would only wait.
    pub(crate) fn is_apart(&self) -> bool {
        !self.takes_part() && self.parts.position.took_part.lock().elapsed() >= ALL_TRIED
    }

    /// The interval for polling the address note on a target. `None` if no node is missing.
    pub(crate) fn note_pause(&self, pace: &mut AddressPollPace) -> Option<Duration> {
        pace.pause(&self.parts.consensus, |id| self.endpoint().linked_at(id).is_some())
    }

    pub(crate) fn joined_from(&self, ip: IpAddr) {
        *self.parts.position.joiner.lock() = Some(ip);
    }
}

pub(super) struct Search {
    zone: ZoneId,
    discovery: bool,
    /// mDNS, with the addresses that it announces.
    nearby: Option<(MdnsDiscovery, Vec<IpAddr>)>,
    /// When a leader was last in contact, or the network was queried for lack of one.
    calm: Instant,
    /// The members at the last check.
    others: Vec<NodeId>,
}

impl Search {
    pub fn new(zone: ZoneId, discovery: bool) -> Self {
        Self { zone, discovery, nearby: None, calm: Instant::now(), others: Vec::new() }
    }

    /// Runs until the node stops.
    pub async fn run(mut self, parts: Weak<ClusterParts>) {
        while let Some(p) = parts.upgrade() {
            let doze = p.consensus.doze();
            // The kernel may be slow to list interfaces while they change.
            let looked = tokio::task::spawn_blocking(move || {
                self.look(&p);
                self
            });
            self = match looked.await {
                Ok(search) => search,
                Err(e) => match e.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => return,
                },
            };
            doze.nap(PAUSE).await;
        }
    }

    fn look(&mut self, p: &ClusterParts) {
        let known = p.consensus.known();
        let others = if known.is_empty() {
            p.introduced.clone()
        } else {
            known.keys().copied().filter(|id| *id != p.me).collect()
        };
        let linked: Vec<_> = others.iter().filter_map(|id| p.endpoint.linked_at(*id)).collect();
        let interfaces = p.position.interfaces();
        if let Some(interfaces) = &interfaces {
            let before = p.position.address();
            p.position.update(interfaces, &linked, others.is_empty());
            if p.position.address() != before {
                p.consensus.doze().rouse();
            }
        }
        let led = p.consensus.takes_part();
        if led {
            *p.position.took_part.lock() = Instant::now();
        }
        let lost = !led && self.calm.elapsed() >= ASK_EVERY;
        if led || lost {
            self.calm = Instant::now();
        }
        let ask = lost || others != self.others;
        self.others = others;
        let interfaces = interfaces.filter(|i| self.discovery && self.spans_machines(p, &known, i));
        let announced = interfaces.map(|i| i.serving(p.position.listen.ip())).unwrap_or_default();
        if let Err(e) = self.look_nearby(p, announced, ask) {
            self.nearby = None;
            if log::again("mDNS", Text::of(&e)).is_some() {
                warn!(error = %e, "mDNS does not work: free UDP port 5353, or turn it off with --no-discovery");
            }
        }
        for id in self.others.iter().filter(|id| p.endpoint.linked_at(**id).is_none()) {
            // An offline node is still polled for its report, and reconnects by itself when it is back.
            if led && p.consensus.doze().is_on() && p.endpoint.hints(*id).failure.is_some() {
                continue;
            }
            // The call also shows the other node where this one is.
            p.endpoint.look_for(*id);
            if lost {
                say_missing(p, *id);
            }
        }
    }

    /// True if a member is known at an address that is not this machine's. Only then is there anybody to find.
    fn spans_machines(&self, p: &ClusterParts, known: &BTreeMap<NodeId, Peer>, interfaces: &Interfaces) -> bool {
        if self.others.is_empty() {
            return false;
        }
        let hinted = self.others.iter().flat_map(|id| p.endpoint.hints(*id).addresses);
        let mut ips: Vec<IpAddr> = hinted.map(|address| address.ip()).collect();
        // This node's record counts too: after two nodes swap addresses, each has the other's.
        if p.position.fixed.is_none()
            && let Some(me) = known.get(&p.me)
            && let Ok(address) = me.address.parse::<SocketAddr>()
        {
            ips.push(address.ip());
        }
        if known.values().any(|peer| peer.address.is_empty()) {
            ips.extend(*p.position.joiner.lock());
        }
        ips.into_iter().any(|ip| !interfaces.is_own(ip))
    }

    /// Keeps mDNS running on these addresses, and hands its answers to the links. Without addresses it is off.
    fn look_nearby(&mut self, p: &ClusterParts, addresses: Vec<IpAddr>, ask: bool) -> Result<(), NearbyError> {
        match &mut self.nearby {
            Some((nearby, announced)) if *announced == addresses => {
                for (id, places) in nearby.answers(&self.others) {
                    log::dropped("record a node's address", p.endpoint.set_hints(id, HintOrigin::Nearby, &places));
                }
                if ask {
                    nearby.ask_again()?;
                }
            }
            // The next round restarts it, so that its goodbye packet does not cancel the new announcement.
            Some(_) => self.nearby = None,
            None if addresses.is_empty() => {}
            None => {
                let nearby = MdnsDiscovery::start(self.zone, p.me, &addresses, p.position.listen.port())?;
                self.nearby = Some((nearby, addresses));
                if log::again("mDNS", ()).is_some() {
                    info!("this node announces itself on the local network (mDNS)");
                }
            }
        }
        Ok(())
    }
}

/// Logs whom this node looks for and where: once, and again when that changes.
fn say_missing(p: &ClusterParts, id: NodeId) {
    let hints = p.endpoint.hints(id);
    let places: Vec<_> = hints.names.into_iter().chain(hints.addresses.iter().map(SocketAddr::to_string)).collect();
    let at = if places.is_empty() { t!("no address yet") } else { Text::join(places.iter(), ", ") };
    if log::again(("missing", id), &at).is_some() {
        let node = p.consensus.view().nodes.get(&id).map_or_else(|| id.to_string(), |n| n.name.clone());
        let error = hints.failure.map(|e| Text::of(&e));
        warn!(node, %at, error = error.as_ref().map(Text::english), "looking for a node: does zoneward up run there?");
    }
}
