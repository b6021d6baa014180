//! Finds the database servers, Compose projects and machines that run on this node, and that no source covers. It calls
//! none of them: it reads `/proc`, and asks Docker.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_zone::mounts::probe::is_read;

use crate::excludes::left_out;
use crate::excludes::restricted::path_in;
use crate::kinds::database::{address_of, private_copy};
use crate::kinds::docker::client::{self, Container, PROJECT};
use crate::kinds::docker::project::name_of;
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::WaitLimits;

/// The name of each server's process, and its scheme.
const PROGRAMS: [(&str, &str); 7] = [
    ("postgres", "postgres"),
    ("postmaster", "postgres"),
    ("mariadbd", "mariadb"),
    ("mysqld", "mysql"),
    ("mongod", "mongodb"),
    ("redis-server", "redis"),
    ("valkey-server", "valkey"),
];
/// The accounts that packages make for these servers.
const SERVER_ACCOUNTS: [&str; 6] = ["postgres", "mysql", "mongodb", "mongod", "redis", "valkey"];
/// How long a list of servers is cached.
const FRESH: Duration = Duration::from_secs(300);
/// The timeout for Docker, in seconds.
const DOCKER_S: u64 = 5;

#[derive(Clone, Debug)]
pub struct RunningDatabase {
    scheme: &'static str,
    /// Its addresses, the best first. There is at least one.
    addresses: Vec<ServerAddress>,
    /// Its data folder on this node.
    pub folder: Option<PathBuf>,
    /// The Compose project and the volume that hold this folder.
    holders: Vec<String>,
    uid: u32,
}

/// The servers whose processes this user may look into.
pub fn servers() -> Arc<[RunningDatabase]> {
    static LAST: Mutex<Option<(Instant, Arc<[RunningDatabase]>)>> = Mutex::new(None);
    let mut last = LAST.lock();
    last.take_if(|(at, _)| at.elapsed() > FRESH);
    last.get_or_insert_with(|| (Instant::now(), servers_now().into())).1.clone()
}

/// The same, bypassing the cache.
pub fn servers_now() -> Vec<RunningDatabase> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| server_in(&entry.path())).collect()
}

fn server_in(process: &Path) -> Option<RunningDatabase> {
    let text = |name: &str| {
        fs::read(process.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    };
    let program = text("comm");
    let (_, scheme) = PROGRAMS.into_iter().find(|(name, _)| *name == program.trim())?;
    let open: BTreeSet<PathBuf> =
        fs::read_dir(process.join("fd")).ok()?.flatten().filter_map(|fd| fd.path().read_link().ok()).collect();
    let is_own = |inode: &str| open.contains(Path::new(&format!("socket:[{inode}]")));
    // The helpers of a server listen nowhere.
    let mut addresses = listeners(&text("net/unix"), &(text("net/tcp") + &text("net/tcp6")), is_own);
    if addresses.is_empty() || open.iter().any(|file| file.ends_with(private_copy::LOG)) {
        return None;
    }
    let mut folder = match scheme {
        "mongodb" => {
            open.iter().find(|file| file.ends_with("mongod.lock")).and_then(|file| file.parent()).map(Path::to_owned)
        }
        _ => process.join("cwd").read_link().ok(),
    };
    let groups = text("cgroup");
    let mut holders = Vec::new();
    let id = groups.split(|c: char| !c.is_ascii_hexdigit()).rfind(|word| word.len() == 64);
    let root = |path: &Path| path.metadata().ok().map(|m| (m.dev(), m.ino()));
    if root(&process.join("root")) != root(Path::new("/")) {
        let container = client::container(id?, &WaitLimits::unstoppable(DOCKER_S)).ok()?;
        addresses = vec![ServerAddress::Container(container.name().into())];
        (folder, holders) = folder
            .and_then(|inside| on_host(&container, &inside))
            .map(|(path, names)| (Some(path), names))
            .unwrap_or_default();
    }
    // The owner of the folder in `/proc` is root for any process that has made itself undumpable.
    let status = text("status");
    let uid = status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().next()?.parse().ok()?;
    Some(RunningDatabase { scheme, addresses, folder, holders, uid })
}

/// The listening sockets of a process, from the kernel's lists.
fn listeners(unix: &str, tcp: &str, is_own: impl Fn(&str) -> bool) -> Vec<ServerAddress> {
    let socket = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [_, _, _, "00010000", _, _, inode, path, ..] if is_own(inode) && path.starts_with('/') => {
            line.find('/').map(|at| line[at..].to_owned())
        }
        _ => None,
    };
    let port = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [_, local, _, "0A", _, _, _, _, _, inode, ..] if is_own(inode) => {
            let (ip, port) = local.split_once(':')?;
            let ip = ip_of(ip)?;
            Some((u16::from_str_radix(port, 16).ok()?, !ip.is_loopback() && !ip.is_unspecified(), ip))
        }
        _ => None,
    };
    // Sorted, MySQL's socket and port for its X protocol come after the usual ones.
    let sockets = BTreeSet::from_iter(unix.lines().filter_map(socket));
    let ports = BTreeSet::from_iter(tcp.lines().filter_map(port));
    sockets
        .into_iter()
        .map(ServerAddress::Socket)
        .chain(ports.into_iter().map(|(port, _, ip)| ServerAddress::Tcp(ip.to_string(), port)))
        .collect()
}

/// The kernel prints an address as one or four numbers, in this machine's order of bytes.
fn ip_of(hex: &str) -> Option<IpAddr> {
    let word = |n: usize| Some(u32::from_str_radix(hex.get(n * 8..n * 8 + 8)?, 16).ok()?.to_ne_bytes());
    if hex.len() == 8 {
        return Some(IpAddr::from(word(0)?));
    }
    let bytes: [u8; 16] = [word(0)?, word(1)?, word(2)?, word(3)?].concat().try_into().ok()?;
    Some(IpAddr::from(bytes).to_canonical())
}

/// The host path of a container's folder, and the names of Docker sources that would store it.
fn on_host(container: &Container, inside: &Path) -> Option<(PathBuf, Vec<String>)> {
    let mount =
        container.mounts.iter().filter(|m| inside.starts_with(&m.destination)).max_by_key(|m| &m.destination)?;
    let is_in_project =
        container.label(&format!("{PROJECT}.working_dir")).is_some_and(|dir| mount.source.starts_with(dir));
    let project = if mount.name.is_some() || is_in_project { container.label(PROJECT) } else { None };
    let path = mount.source.iter().chain(inside.strip_prefix(&mount.destination).ok()?).collect();
    Some((path, project.map(str::to_owned).into_iter().chain(mount.name.clone()).collect()))
}

impl RunningDatabase {
    /// The text for `--from`.
    pub fn from(&self) -> String {
        match &self.addresses[0] {
            ServerAddress::Tcp(host, port) if host == "0.0.0.0" => {
                ServerAddress::Tcp("127.0.0.1".into(), *port).to_string()
            }
            ServerAddress::Tcp(host, port) if host == "::" => ServerAddress::Tcp("::1".into(), *port).to_string(),
            address => address.to_string(),
        }
    }

    /// A name for its source that the zone does not have. It differs from those of this node's other servers.
    pub fn free_name(&self, state: &State, me: NodeId, all: &[Self]) -> String {
        let base =
            if let ServerAddress::Container(name) = &self.addresses[0] { format!("{name:.50}") } else { "main".into() };
        let name = |n: usize| format!("{}://{base}{}", self.scheme, if n > 1 { n.to_string() } else { String::new() });
        let rivals = all
            .iter()
            .take_while(|other| other.addresses != self.addresses)
            .filter(|other| base == "main" && other.scheme == self.scheme && !other.is_source(state, me));
        (1..)
            .map(name)
            .filter(|name| state.sources_at(name.as_bytes()).is_empty())
            .nth(rivals.count())
            .unwrap_or_default()
    }

    /// Whether a source of this node stores it in a form that is sure to start.
    pub fn is_covered(&self, state: &State, me: NodeId) -> bool {
        state.sources.values().filter(|s| s.is_on(me)).any(|s| match s.workload() {
            None => self.is_under(state, me, s) && (s.reading.before.is_some() || is_of_one_moment(s.reading.snapshot)),
            Some(Workload::Docker) => self.holders.contains(&name_of(s)) && s.reading.snapshot != SnapshotKind::Off,
            Some(_) => self.is_dumped_by(s),
        })
    }

    pub fn is_source(&self, state: &State, me: NodeId) -> bool {
        state.sources.values().any(|source| source.is_on(me) && self.is_dumped_by(source))
    }

    /// Whether the administrator runs it. Any user can start a program that looks like a server, and this node must not
    /// log in there unasked.
    pub(crate) fn is_trusted(&self) -> bool {
        let is_in_container = matches!(self.addresses[0], ServerAddress::Container(_));
        let accounts = SystemAccounts::here();
        is_in_container
            || [0, rustix::process::geteuid().as_raw()].contains(&self.uid)
            || SERVER_ACCOUNTS.iter().any(|name| accounts.users.get(*name) == Some(&self.uid))
    }

    /// The innermost folder source of this node that reads its data folder.
    pub fn folder_source<'a>(&self, state: &'a State, me: NodeId) -> Option<&'a Source> {
        let around = state.sources.values().filter(|source| self.is_under(state, me, source));
        around.max_by_key(|source| state.folder_read_by(me, source))
    }

    pub fn is_dumped_by(&self, source: &Source) -> bool {
        source.workload() == SourceName::parse(format!("{}://", self.scheme).as_bytes()).workload()
            && address_of(source).is_ok_and(|address| self.addresses.iter().any(|own| leads_to(&address, own)))
    }

    /// Whether a folder source reads its data folder.
    pub fn is_under(&self, state: &State, me: NodeId, source: &Source) -> bool {
        let Some(folder) = &self.folder else { return false };
        let Some(top) = state.folder_read_by(me, source) else { return false };
        if !folder.starts_with(&top) {
            return false;
        }
        let device = |path: &Path| path.metadata().ok().map(|meta| meta.dev());
        if source.one_file_system && device(folder) != device(&top) {
            return false;
        }
        let restricted = Vec::from_iter(state.sources.values().filter_map(|inner| path_in(state, source, inner)));
        let is_restricted = |inside: &[u8]| restricted.iter().any(|path| path == inside);
        left_out(source).is_ok_and(|out| is_read(&top, folder, &|inside| out(inside, true) || is_restricted(inside)))
    }
}

fn is_of_one_moment(snapshot: SnapshotKind) -> bool {
    !matches!(snapshot, SnapshotKind::Auto | SnapshotKind::Off | SnapshotKind::Reflink)
}

fn leads_to(typed: &ServerAddress, own: &ServerAddress) -> bool {
    match (typed, own) {
        (ServerAddress::Socket(typed), ServerAddress::Socket(own)) => {
            let [typed, own] = [typed, own].map(|path| zoneward_zone::home::real(path.as_ref()));
            own == typed || own == typed.join(".s.PGSQL.5432")
        }
        (ServerAddress::Tcp(host, port), ServerAddress::Tcp(bound, own)) => {
            // No other name is looked up, because that may wait for the network.
            let meant: Vec<IpAddr> = match &**host {
                "localhost" => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
                _ => host.parse::<IpAddr>().into_iter().collect(),
            };
            let is_of_device = |ip: &IpAddr| ip.is_loopback() || UdpSocket::bind((*ip, 0)).is_ok();
            let answers_at =
                |bound: IpAddr| meant.iter().any(|ip| *ip == bound || (bound.is_unspecified() && is_of_device(ip)));
            port == own && bound.parse::<IpAddr>().is_ok_and(answers_at)
        }
        _ => typed == own,
    }
}

/// The running Compose projects that are no source of this node. There are none if this user cannot query Docker.
pub fn uncovered_projects(state: &State, me: NodeId) -> BTreeSet<String> {
    let all = client::containers(&WaitLimits::unstoppable(DOCKER_S)).unwrap_or_default();
    let names =
        all.iter().filter(|c| c.state.running).filter_map(|c| c.label(PROJECT)).map(|name| format!("docker://{name}"));
    names.filter(|name| state.source_on(me, name.as_bytes()).is_none()).collect()
}

/// The running machines of the system's libvirt that are no source of this node.
pub fn uncovered_machines(state: &State, me: NodeId) -> BTreeSet<String> {
    let files = fs::read_dir("/run/libvirt/qemu").into_iter().flatten().flatten().map(|entry| entry.path());
    // libvirt keeps the status of each running machine there.
    let uncovered = |status: PathBuf| {
        let name = status.file_name()?.to_str()?.strip_suffix(".xml")?;
        if name.starts_with(crate::kinds::vm::standby::trial::NAME_PREFIX) {
            return None;
        }
        let text = fs::read_to_string(&status).ok()?;
        let names = [name, text.split_once("<uuid>")?.1.split_once('<')?.0].map(|name| format!("vm://{name}"));
        let is_covered = names.iter().any(|name| state.source_on(me, name.as_bytes()).is_some());
        names.into_iter().find(|name| !is_covered && SourceName::parse(name.as_bytes()).is_valid())
    };
    files.filter_map(uncovered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn a_server_is_advised_and_covered_at_the_address_that_it_is_bound_to() {
        let (any, one) = ("0".repeat(32), format!("{}01000000", "0".repeat(24)));
        for (bound, advised, covering, other) in [
            (vec!["0200007F"], "127.0.0.2:6379", "127.0.0.2", "localhost"),
            (vec!["0500000A", "0100007F"], "127.0.0.1:6379", "10.0.0.5", "10.0.0.6"),
            (vec![&*any, "00000000"], "127.0.0.1:6379", "localhost", "db.example"),
            (vec![&*one], "[::1]:6379", "localhost", "127.0.0.1"),
        ] {
            let list = String::from_iter(bound.iter().map(|ip| format!("0: {ip}:18EB 0:0 0A 0:0 0:0 0 0 0 7\n")));
            let addresses = listeners("", &list, |inode| inode == "7");
            let server = RunningDatabase { scheme: "redis", addresses, folder: None, holders: Vec::new(), uid: 0 };
            let covers =
                |host: &str| server.addresses.iter().any(|own| leads_to(&ServerAddress::Tcp(host.into(), 6379), own));
            assert_eq!((&*server.from(), covers(covering), covers(other)), (advised, true, false));
        }
    }
}
