//! Late and reordered packets. Not every kernel has netem, so they wait in a queue of netfilter.

use std::collections::BTreeSet;
use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use socket2::{Domain, Protocol, Socket, Type};

use super::{Act, Kind};
use crate::world::HARNESS;

pub const KINDS: &[Kind] = &[Kind {
    with: &["300", "40", "1500"],
    ..Kind::fault("delay", delay, "packets to it come late and out of order, by up to so many milliseconds")
}];

fn delay(act: &Act) -> Result<String> {
    let host = act.host()?;
    let mut relay = host.tool(HARNESS).args(["delay", &act.amount()?.to_string()]).spawn()?;
    let rule = "INPUT -i eth0 -j NFQUEUE --queue-bypass";
    host.sh(&format!("iptables -A {rule}"))?;
    let packets = act.hold_until_hit(|| {
        let queue = host.sh("cat /proc/net/netfilter/nfnetlink_queue")?;
        Ok(queue.split_whitespace().nth(7).context("nobody serves the queue")?.parse()?)
    })?;
    host.sh(&format!("iptables -D {rule}"))?;
    relay.kill().and_then(|()| relay.wait())?;
    Ok(format!("{packets} packets delayed"))
}

// From linux/netlink.h and linux/netfilter/nfnetlink_queue.h. A message is a type and the type of its one attribute.
const AF_NETLINK: i32 = 16;
const NETLINK_NETFILTER: i32 = 12;
const PACKET: u16 = 0x300;
const VERDICT: (u16, u16) = (0x301, 2);
const COMMAND: (u16, u16) = (0x302, 1);
const PARAMETERS: (u16, u16) = (0x302, 2);
const BIND: [u8; 4] = [1, 0, 0, 0];
const WITHOUT_CONTENT: [u8; 8] = [0, 0, 0, 0, 1, 0, 0, 0];
const ACCEPT: [u8; 4] = [0, 0, 0, 1];
/// The headers before the first attribute's value.
const HEADERS: usize = 24;

/// Serves queue 0 of this host. The kernel keeps the packets, and drops those beyond 1,024.
pub fn relay(ms: usize) -> Result<()> {
    let socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(Protocol::from(NETLINK_NETFILTER)))?;
    let send = |(kind, attribute): (u16, u16), value: &[u8]| {
        let (len, request) = ((HEADERS + value.len()) as u32, 1u16);
        let header = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), &request.to_ne_bytes(), &[0; 12]].concat();
        socket.send(&[&header[..], &(4 + value.len() as u16).to_ne_bytes(), &attribute.to_ne_bytes(), value].concat())
    };
    send(COMMAND, &BIND)?;
    send(PARAMETERS, &WITHOUT_CONTENT)?;
    socket.set_read_timeout(Some(Duration::from_millis(5)))?;
    let mut waiting = BTreeSet::new();
    let mut dice = zoneward_support::dice::Dice(0);
    let mut message = [0; 512];
    loop {
        // A read fails at its time-out, and after packets were dropped.
        if (&socket).read(&mut message).is_ok() && message[4..6] == PACKET.to_ne_bytes() {
            let due = Instant::now() + Duration::from_millis((ms - dice.below(ms / 2)) as u64);
            waiting.insert((due, message[HEADERS..][..4].to_vec()));
        }
        let later = waiting.split_off(&(Instant::now(), Vec::new()));
        for (_, id) in std::mem::replace(&mut waiting, later) {
            send(VERDICT, &[&ACCEPT[..], &id].concat())?;
        }
    }
}
