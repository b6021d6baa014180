//! Queries Docker through its CLI.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use zoneward_zone::errors::WorkloadError;

use crate::kinds::shared::tool::{Tool, WaitLimits, not_installed, unexpected, which};

pub const PROJECT: &str = "com.docker.compose.project";
pub const SERVICE: &str = "com.docker.compose.service";
/// How often a list is requested, because an item may vanish before it is inspected.
const TRIES: usize = 5;

type Labels = Option<BTreeMap<String, String>>;

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    pub id: String,
    name: String,
    /// The id of its image.
    pub image: String,
    pub config: Config,
    pub host_config: HostConfig,
    pub state: Status,
    pub mounts: Vec<ContainerMount>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Config {
    /// The name of its image.
    pub image: String,
    #[serde(default)]
    pub attach_stdout: bool,
    env: Option<Vec<String>>,
    labels: Labels,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostConfig {
    pub auto_remove: bool,
    network_mode: Option<String>,
    pid_mode: Option<String>,
    ipc_mode: Option<String>,
    port_bindings: Option<BTreeMap<String, Option<Vec<Binding>>>>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Binding {
    host_port: String,
}

impl HostConfig {
    /// The fixed TCP ports of the host that lead into the container.
    pub fn published(&self) -> Vec<u16> {
        let tcp = self.port_bindings.iter().flatten().filter(|(inner, _)| inner.ends_with("/tcp"));
        tcp.flat_map(|(_, all)| all.iter().flatten()).filter_map(|it| it.host_port.parse().ok()).collect()
    }
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    pub running: bool,
    pub paused: bool,
    pub started_at: String,
    #[serde(default)]
    restarting: bool,
    #[serde(default)]
    exit_code: i64,
    health: Option<Health>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    status: String,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerMount {
    #[serde(rename = "Type")]
    pub kind: String,
    /// That of a volume.
    pub name: Option<String>,
    pub source: PathBuf,
    pub destination: PathBuf,
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DockerVolume {
    pub name: String,
    pub driver: String,
    pub mountpoint: PathBuf,
    pub labels: Labels,
    pub options: Labels,
}

impl Container {
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.config.labels.as_ref()?.get(name).map(String::as_str)
    }

    pub fn variable(&self, name: &str) -> Option<&str> {
        let mut all = self.config.env.iter().flatten();
        all.find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).filter(|value| !value.is_empty())
    }

    pub fn is_active(&self) -> bool {
        self.state.running && !self.state.paused
    }

    pub fn has_ever_run(&self) -> bool {
        !self.state.started_at.starts_with("0001-")
    }

    pub fn is_healthy(&self) -> bool {
        self.state.health.as_ref().is_some_and(|health| health.status == "healthy")
    }

    pub fn has_crashed(&self) -> bool {
        (!self.state.running || self.state.restarting) && self.state.exit_code != 0
    }

    pub fn is_called(&self, word: &str) -> bool {
        word == self.name() || (word.len() >= 12 && self.id.starts_with(word))
    }

    /// Whether it shares the network, PID or IPC namespace of another.
    pub fn borrows_from(&self, other: &Self) -> bool {
        self.lenders().any(|word| other.is_called(word))
    }

    /// The names or ids of those whose namespaces it shares.
    pub fn lenders(&self) -> impl Iterator<Item = &str> {
        let HostConfig { network_mode, pid_mode, ipc_mode, .. } = &self.host_config;
        let modes = [network_mode, pid_mode, ipc_mode].into_iter().flatten();
        modes.filter_map(|mode| mode.strip_prefix("container:"))
    }
}

pub fn command() -> Result<Command, WorkloadError> {
    which("docker").map(Command::new).ok_or_else(|| not_installed("docker"))
}

pub fn run<'a>(args: impl IntoIterator<Item = &'a str>, timeouts: &WaitLimits) -> Result<String, WorkloadError> {
    Tool::start("docker", command()?.args(args), timeouts)?.close_input().text()
}

/// `kind` is `container`, `volume` or `image`.
pub fn inspect<T: DeserializeOwned>(
    kind: &str,
    names: &[&str],
    timeouts: &WaitLimits,
) -> Result<Vec<T>, WorkloadError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    serde_json::from_str(&run([&[kind, "inspect", "--"], names].concat(), timeouts)?).map_err(|_| unexpected("docker"))
}

pub fn container(name: &str, timeouts: &WaitLimits) -> Result<Container, WorkloadError> {
    inspect("container", &[name], timeouts)?.pop().ok_or_else(|| unexpected("docker"))
}

pub fn containers(timeouts: &WaitLimits) -> Result<Vec<Container>, WorkloadError> {
    all("container", "-aq", timeouts)
}

pub fn volumes(timeouts: &WaitLimits) -> Result<Vec<DockerVolume>, WorkloadError> {
    all("volume", "-q", timeouts)
}

fn all<T: DeserializeOwned>(kind: &str, options: &str, timeouts: &WaitLimits) -> Result<Vec<T>, WorkloadError> {
    let mut found = Ok(Vec::new());
    for _ in 0..TRIES {
        found = inspect(kind, &Vec::from_iter(run([kind, "ls", options], timeouts)?.lines()), timeouts);
        if found.is_ok() {
            break;
        }
    }
    found
}
