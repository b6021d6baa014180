//! Limits handshakes. Non-members share a few slots, of which one address gets only a part. Members have their own
//! slots, so that no flood of non-members can keep a member out.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::limits::{
    MEMBER_HANDSHAKES_MAX, MEMBER_IPS_MAX, STRANGER_HANDSHAKES_CHEAP, STRANGER_HANDSHAKES_MAX,
    STRANGER_HANDSHAKES_PER_IP_MAX,
};

#[derive(Default)]
struct Room {
    /// Addresses at which members were seen, newest last.
    known: VecDeque<IpAddr>,
    members: usize,
    strangers: usize,
    by_ip: HashMap<IpAddr, usize>,
}

/// Counts handshakes in progress.
#[derive(Clone, Default)]
pub(crate) struct HandshakeGate(Arc<Mutex<Room>>);

/// The decision about a first packet.
pub(crate) enum GateVerdict {
    Enter(GatePass),
    /// The sender has to prove that its address is its own.
    Prove,
    Refuse,
}

/// A handshake in progress, until it is dropped.
pub(crate) struct GatePass {
    gate: HandshakeGate,
    ip: IpAddr,
    member: bool,
}

impl HandshakeGate {
    /// Records a member seen at this address.
    pub fn met(&self, ip: IpAddr) {
        let mut space = self.lock();
        space.known.retain(|k| *k != ip);
        space.known.push_back(ip);
        if space.known.len() > MEMBER_IPS_MAX {
            space.known.pop_front();
        }
    }

    /// Decides about a first packet from `ip`. `proven` means that the sender has answered from that address before.
    pub fn enter(&self, ip: IpAddr, proven: bool) -> GateVerdict {
        let mut space = self.lock();
        let member = space.known.contains(&ip);
        if member && space.members < MEMBER_HANDSHAKES_MAX {
            space.members += 1;
            return GateVerdict::Enter(GatePass { gate: self.clone(), ip, member });
        }
        if !proven && space.strangers >= STRANGER_HANDSHAKES_CHEAP {
            return GateVerdict::Prove;
        }
        let here = space.by_ip.get(&ip).copied().unwrap_or(0);
        if space.strangers >= STRANGER_HANDSHAKES_MAX || here >= STRANGER_HANDSHAKES_PER_IP_MAX {
            return GateVerdict::Refuse;
        }
        space.strangers += 1;
        space.by_ip.insert(ip, here + 1);
        GateVerdict::Enter(GatePass { gate: self.clone(), ip, member: false })
    }

    #[cfg(test)]
    pub fn strangers(&self) -> usize {
        self.lock().strangers
    }

    fn lock(&self) -> MutexGuard<'_, Room> {
        self.0.lock()
    }
}

impl Drop for GatePass {
    fn drop(&mut self) {
        let mut space = self.gate.lock();
        if self.member {
            space.members -= 1;
            return;
        }
        space.strangers -= 1;
        match space.by_ip.get_mut(&self.ip) {
            Some(n) if *n > 1 => *n -= 1,
            _ => {
                space.by_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_still_enter_when_all_places_for_strangers_are_taken() {
        let gate = HandshakeGate::default();
        let ip = |n: u8| IpAddr::from([10, 0, 0, n]);
        let mut inside = Vec::new();
        for n in 0..200u8 {
            match gate.enter(ip(n / 20), true) {
                GateVerdict::Enter(e) => inside.push(e),
                GateVerdict::Refuse => {}
                GateVerdict::Prove => panic!("it was proven"),
            }
        }
        assert_eq!(inside.len(), STRANGER_HANDSHAKES_MAX);
        assert!(matches!(gate.enter(ip(250), false), GateVerdict::Prove));
        assert!(matches!(gate.enter(ip(250), true), GateVerdict::Refuse));
        gate.met(ip(250));
        assert!(matches!(gate.enter(ip(250), false), GateVerdict::Enter(_)));
        drop(inside);
        let space = gate.lock();
        assert_eq!((space.strangers, space.members, space.by_ip.len()), (0, 0, 0));
    }

    #[test]
    fn one_address_gets_only_some_places_and_old_member_addresses_are_forgotten() {
        let gate = HandshakeGate::default();
        let ip = IpAddr::from([10, 0, 0, 1]);
        let inside: Vec<_> =
            (0..50).map(|_| gate.enter(ip, true)).filter(|v| matches!(v, GateVerdict::Enter(_))).collect();
        assert_eq!(inside.len(), STRANGER_HANDSHAKES_PER_IP_MAX);
        gate.met(ip);
        (0..MEMBER_IPS_MAX).for_each(|n| gate.met(IpAddr::from([11, 0, (n / 256) as u8, n as u8])));
        assert!(!gate.lock().known.contains(&ip));
    }
}
