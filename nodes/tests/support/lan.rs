//! Devices on one switch, each in a network namespace of its own. No cable leads out, and nothing outlives the test.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::support::{Running, copy_env, text, until};

/// A network namespace, held by a process that ends when its input does.
pub struct Device(Running);

impl Device {
    fn new() -> Option<Self> {
        let mut holder = Command::new("unshare");
        holder.args(["--net", "sh", "-c", "ip link set lo up && echo made && exec cat"]);
        let mut holder = Running(holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?);
        let said = BufReader::new(holder.stdout.take()?).lines().next()?.ok()?;
        (said == "made").then_some(Self(holder))
    }

    /// The same command, on this device.
    pub fn runs(&self, command: &Command) -> Command {
        let mut c = Command::new("nsenter");
        c.arg(format!("--net=/proc/{}/ns/net", self.0.id())).arg(command.get_program()).args(command.get_args());
        copy_env(command, &mut c);
        c.stdin(Stdio::null());
        c
    }

    #[track_caller]
    pub fn ip(&self, args: &str) -> String {
        let o = self.runs(Command::new("ip").args(args.split(' '))).output().unwrap();
        assert!(o.status.success(), "ip {args}: {}", text(&o));
        text(&o)
    }

    /// Takes all addresses from the device.
    pub fn lose_address(&self) {
        self.ip("addr flush dev eth0");
    }

    /// Gives the device this address and no other. There is no gateway.
    pub fn renumber(&self, ip: &str) {
        self.lose_address();
        self.ip(&format!("addr add dev eth0 {ip}{}", if ip.contains(':') { "/64 nodad" } else { "/24" }));
    }

    /// Makes the device a router that tells nobody of shorter ways.
    pub fn forward(&self) {
        let script = "cd /proc/sys/net/ipv4 && echo 1 >ip_forward && echo 0 | tee conf/*/send_redirects";
        let o = self.runs(Command::new("sh").args(["-c", script])).output().unwrap();
        assert!(o.status.success(), "{}", text(&o));
    }

    /// True if a program on the device has this UDP port.
    pub fn listens_on(&self, port: u16) -> bool {
        let sockets = std::fs::read_to_string(format!("/proc/{}/net/udp", self.0.id())).unwrap();
        sockets.contains(&format!(":{port:04X} "))
    }
}

pub struct Lan {
    pub devices: Vec<Device>,
    _switch: Device,
}

impl Lan {
    /// One device for each address. `None` where this user or machine cannot make namespaces.
    pub fn new(ips: &[&str]) -> Option<Self> {
        let Some(switch) = Device::new() else {
            zoneward_support::skip("this user or machine cannot make network namespaces");
            return None;
        };
        switch.ip("link add switch up type bridge mcast_snooping 0");
        let plug = |(i, ip): (usize, &&str)| {
            let device = Device::new().unwrap();
            switch.ip(&format!("link add port{i} type veth peer name eth0 netns {}", device.0.id()));
            switch.ip(&format!("link set port{i} master switch up"));
            device.ip("link set eth0 up");
            until("the cable carries", || device.ip("link show eth0").contains("state UP").then_some(()));
            device.renumber(ip);
            device
        };
        Some(Self { devices: ips.iter().enumerate().map(plug).collect(), _switch: switch })
    }
}
