//! Speaks QMP with a running QEMU: on its socket, or through libvirt.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zoneward_model::records::Source;
use zoneward_sectors::child;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::libvirt::LibvirtDomain;
use super::passthrough::QmpPassthrough;
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::nbd::TimedSocket;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, WaitLimits, unexpected};

/// Each sends its arguments as commands when its input ends. A command may need the effect of the one before.
const SOCKET_WATCHDOG: &str = r#"trap '' HUP INT TERM; read _; for c; do printf '%s\n' "$c"; sleep 0.3; done"#;
const LIBVIRT_WATCHDOG: &str = r#"trap '' HUP INT TERM; read _; uri=$1; name=$2; shift 2
for c; do timeout -s KILL 60 virsh -c "$uri" qemu-monitor-command --domain "$name" "$c"; sleep 0.3; done"#;
/// The timeout for a free socket's greeting.
const GREETING: Duration = Duration::from_secs(60);

/// How a machine is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MachineAccess {
    Libvirt(LibvirtDomain),
    Socket(PathBuf),
}

impl MachineAccess {
    pub fn of(source: &Source) -> Self {
        match source.reading.from.as_deref() {
            Some(path) if path.starts_with('/') => Self::Socket(path.into()),
            uri => Self::Libvirt(LibvirtDomain::at(
                uri,
                String::from_utf8_lossy(&source.path).rsplit('/').next().unwrap_or_default(),
            )),
        }
    }
}

pub(crate) enum Monitor {
    Socket(BufReader<TimedSocket>),
    Libvirt(Box<QmpPassthrough>),
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Monitor {
    /// `None` if the machine is off.
    pub fn open(access: &MachineAccess, timeouts: &WaitLimits) -> Result<Option<Self>> {
        let path = match access {
            MachineAccess::Libvirt(domain) => {
                return Ok(QmpPassthrough::open(domain, timeouts)?.map(Box::new).map(Self::Libvirt));
            }
            MachineAccess::Socket(path) => path,
        };
        let mut line =
            match TimedSocket::to(path, &WaitLimits { silence: timeouts.silence.min(GREETING), ..timeouts.clone() }) {
                Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => return Ok(None),
                line => BufReader::new(line.map_err(WorkloadError::at(path))?),
            };
        message(&mut line).map_err(|e| match e {
            WorkloadError::Stopped => e,
            _ => WorkloadError::Failed(t!(
                "{} is not a QMP socket, or another program is connected to it",
                path.display()
            )),
        })?;
        line.get_mut().timeouts = timeouts.clone();
        let mut monitor = Self::Socket(line);
        monitor.call("qmp_capabilities", json!({})).map(|_| Some(monitor))
    }

    pub fn call(&mut self, command: &str, arguments: Value) -> Result<Value> {
        let mut request = json!({"execute": command, "arguments": arguments});
        let mut answer = match self {
            Self::Libvirt(virsh) => parsed(virsh.ask(&request)?.as_bytes())?,
            Self::Socket(line) => {
                // Events come in between, and so may answers to an earlier client.
                request["id"] = SourceId::random().to_string().into();
                line.get_mut().socket.write_all(format!("{request}\n").as_bytes())?;
                let mut answer = message(line)?;
                while answer["id"] != request["id"] {
                    answer = message(line)?;
                }
                answer
            }
        };
        let returned = answer.get_mut("return").map(Value::take);
        returned.ok_or_else(|| WorkloadError::Failed(t!("QEMU rejected {command}: {}", text(&answer["error"]["desc"]))))
    }

    pub fn list(&mut self, command: &str) -> Result<Vec<Value>> {
        serde_json::from_value(self.call(command, json!({}))?).map_err(|_| unexpected("QEMU"))
    }

    pub fn property(&mut self, path: &str, name: &str) -> Result<Value> {
        self.call("qom-get", json!({"path": path, "property": name}))
    }

    /// QEMU's folder in `/proc`, unless QEMU runs in a container.
    pub fn process(&mut self) -> Result<Option<PathBuf>> {
        let thread = self.list("query-cpus-fast")?.first().and_then(|cpu| cpu["thread-id"].as_u64());
        let is_qemu = |folder: &PathBuf| {
            folder.join("exe").read_link().is_ok_and(|program| program.to_string_lossy().contains("qemu"))
        };
        Ok(thread.map(|id| format!("/proc/{id}").into()).filter(is_qemu))
    }

    /// Starts a shell that sends these commands if this process dies.
    pub fn start_watchdog(&self, commands: &[(&str, Value)]) -> Result<QemuWatchdog> {
        let (script, address, output) = match self {
            Self::Socket(line) => {
                (SOCKET_WATCHDOG, Vec::new(), OwnedFd::from(line.get_ref().socket.try_clone()?).into())
            }
            Self::Libvirt(virsh) => {
                (LIBVIRT_WATCHDOG, vec![virsh.domain.uri(), virsh.domain.name.as_str()], Stdio::null())
            }
        };
        let lines =
            commands.iter().map(|(command, arguments)| json!({"execute": command, "arguments": arguments}).to_string());
        let mut shell = child::script(script);
        shell.args(address).args(lines).stdout(output).stderr(Stdio::null());
        Ok(QemuWatchdog(child::start_script("virsh", &mut shell)?))
    }
}

fn message(line: &mut BufReader<TimedSocket>) -> Result<Value> {
    let mut bytes = Vec::new();
    line.take(ANSWER_LEN_MAX).read_until(b'\n', &mut bytes)?;
    parsed(&bytes)
}

fn parsed(bytes: &[u8]) -> Result<Value> {
    serde_json::from_slice(bytes).map_err(|_| unexpected("QEMU"))
}

/// A shell that cleans up in QEMU if this process dies. Dropping it sends nothing.
pub struct QemuWatchdog(Child);

impl Drop for QemuWatchdog {
    fn drop(&mut self) {
        dropped("terminate a program", self.0.kill().and_then(|()| self.0.wait()));
    }
}
