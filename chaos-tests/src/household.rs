//! Computers on one local network, each with its own addresses, host name and mounts. Needs root.
//!
//! Everything happens in namespaces that end with the run. No packet can leave them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::site::AS_PRODUCT;
use rustix::process::{Pid, Signal, kill_process};
use zoneward::daemon::client::Client;
use zoneward_consensus::model::State;

/// The folder of a person. Each computer has other files there.
pub const FILES: &str = "/home/ann";
/// The target on the one disk, for a computer that has it plugged in.
pub const TARGET: &str = "/media/usb/zone";
/// Holds the homes, files and logs of all computers, in memory.
const WORK: &str = "/run/household";
/// Set in the run that has its own namespaces.
const INSIDE: &str = "ZONEWARD_CHAOS_INSIDE";
/// Bounds each command and each wait.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// Lines of each log that are shown after a failure.
const LOG_LINES: usize = 120;

/// Runs this program again in namespaces of its own, and calls `story` there.
pub fn apart(story: impl FnOnce() -> Result<bool>) -> Result<bool> {
    if std::env::var_os(INSIDE).is_none() || std::process::id() != 1 {
        ensure!(rustix::process::geteuid().is_root(), "this run makes network namespaces, so it needs root");
        let mut again = Command::new("unshare");
        again.args(["--mount", "--net", "--pid", "--kill-child", "--mount-proc"]).env(INSIDE, "1");
        again.arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
        return Ok(again.status().context("running unshare")?.success());
    }
    let network = "ip link set lo up; ip link add lan type bridge mcast_snooping 0; ip link set lan up";
    shell(Command::new("sh"), &format!("mount -t tmpfs none /run; mkdir -p {WORK}/disk {WORK}/logs; {network}"))?;
    let ended = story();
    if !matches!(ended, Ok(true)) {
        for log in fs::read_dir(Path::new(WORK).join("logs"))? {
            let log = log?;
            let text = fs::read_to_string(log.path())?;
            println!("log of {}:", log.file_name().display());
            text.lines().skip(text.lines().count().saturating_sub(LOG_LINES)).for_each(|line| println!("  {line}"));
        }
    }
    ended
}

fn shell(mut sh: Command, script: &str) -> Result<()> {
    let o = sh.args(["-ec", script]).output().context("running sh")?;
    ensure!(o.status.success(), "`{script}` failed: {}", String::from_utf8_lossy(&o.stderr));
    Ok(())
}

/// Waits until something holds.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let begun = Instant::now();
    while !holds() {
        ensure!(begun.elapsed() < PATIENCE, "waited {} s in vain until {what}", PATIENCE.as_secs());
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// A `zoneward` program, copied to where all computers see it.
#[derive(Clone, PartialEq)]
pub struct Program(Vec<String>);

impl Program {
    pub fn this() -> Result<Self> {
        let Self(words) = Self::copy(&std::env::current_exe()?, "this")?;
        Ok(Self([words, vec![AS_PRODUCT.to_owned()]].concat()))
    }

    pub fn copy(from: &Path, name: &str) -> Result<Self> {
        let to = format!("{WORK}/{name}");
        fs::copy(from, &to).with_context(|| format!("copying {}", from.display()))?;
        Ok(Self(vec![to]))
    }
}

/// A command that was typed on a computer.
pub struct Typed {
    what: String,
    child: Child,
}

impl Typed {
    pub fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits for its end. It must succeed.
    pub fn end(self) -> Result<()> {
        let o = self.child.wait_with_output()?;
        let said = String::from_utf8_lossy(&o.stdout) + String::from_utf8_lossy(&o.stderr);
        ensure!(o.status.success(), "{} ended with {:?}: {said}", self.what, o.status.code());
        Ok(())
    }
}

pub struct Computer {
    pub name: &'static str,
    pub program: Program,
    pub passphrase: String,
    /// A command that the daemon is started through, for example to give it another clock.
    pub through: Vec<String>,
    /// Keeps the namespaces while no daemon runs.
    holder: Child,
    daemon: Option<Child>,
    asleep: bool,
}

impl Computer {
    /// A computer at `10.9.0.HOST`, without the disk and without a zone.
    pub fn new(name: &'static str, host: u8, program: &Program) -> Result<Self> {
        let mut holder = Command::new("unshare");
        holder.args(["--mount", "--net", "--uts", "sh", "-c", "echo; exec sleep infinity"]);
        let mut holder = holder.stdout(Stdio::piped()).spawn()?;
        BufReader::new(holder.stdout.take().context("no output")?).read_line(&mut String::new())?;
        let cable = format!("ip link add {name} type veth peer name eth0 netns {}", holder.id());
        shell(Command::new("sh"), &format!("{cable}; ip link set {name} master lan up"))?;
        let it = Self {
            name,
            program: program.clone(),
            passphrase: "correct horse battery staple".into(),
            through: Vec::new(),
            holder,
            daemon: None,
            asleep: false,
        };
        fs::create_dir_all(it.path("files"))?;
        fs::write(it.path("machine-id"), format!("{host:032x}\n"))?;
        it.shell(&format!(
            "hostname {name}; ip link set lo up; ip link set eth0 up
            mount -t tmpfs none /home; mount -t tmpfs none /media; mkdir {FILES} /media/usb
            mount --bind {WORK}/{name}/files {FILES}
            [ ! -e /etc/machine-id ] || mount --bind {WORK}/{name}/machine-id /etc/machine-id"
        ))?;
        it.set_address(0, host)?;
        Ok(it)
    }

    /// A place of this computer that is the same from outside. `files` is [`FILES`].
    pub fn path(&self, name: &str) -> PathBuf {
        Path::new(WORK).join(self.name).join(name)
    }

    fn inside(&self, program: &str) -> Command {
        let mut c = Command::new("nsenter");
        c.args(["--mount", "--net", "--uts", "--target", &self.holder.id().to_string(), program]);
        c.env("ZONEWARD_HOME", self.path("home")).env("ZONEWARD_PASSPHRASE", &self.passphrase);
        c.env_remove("ZONEWARD_NO_DISCOVERY").stdin(Stdio::null());
        c
    }

    fn shell(&self, script: &str) -> Result<()> {
        shell(self.inside("sh"), script)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut c = self.inside("timeout");
        c.args(["--kill-after=5", &PATIENCE.as_secs().to_string()]).args(&self.program.0).args(args);
        c
    }

    /// Types a command, which must succeed.
    pub fn run(&self, args: &[&str]) -> Result<()> {
        self.begin(args)?.end()
    }

    /// Types a command, and does not wait for it.
    pub fn begin(&self, args: &[&str]) -> Result<Typed> {
        let child = self.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        Ok(Typed { what: format!("{args:?} on {}", self.name), child })
    }

    /// Types a command and walks away. Only its effects are judged.
    pub fn leave_running(&self, args: &[&str]) -> Result<()> {
        let mut typed = self.command(args).spawn()?;
        std::thread::spawn(move || typed.wait());
        Ok(())
    }

    /// Moves it to `10.9.NET.HOST`.
    pub fn set_address(&self, net: u8, host: u8) -> Result<()> {
        self.shell(&format!(
            "ip address flush dev eth0 scope global; ip address add 10.9.{net}.{host}/24 dev eth0
            ip route replace default via 10.9.{net}.254"
        ))
    }

    pub fn plug_disk(&self) -> Result<()> {
        self.shell(&format!("mount --bind {WORK}/disk /media/usb"))
    }

    pub fn unplug_disk(&self) -> Result<()> {
        self.shell("umount --lazy /media/usb")
    }

    /// Starts the daemon, unless it runs.
    pub fn boot(&mut self) -> Result<()> {
        if self.daemon.is_none() {
            let log = File::options().create(true).append(true).open(Path::new(WORK).join("logs").join(self.name))?;
            let mut up = self.inside("env");
            up.args(&self.through).args(&self.program.0).arg("up").stdout(log.try_clone()?).stderr(log);
            // A stopped process gets SIGHUP if it shares its group with a shell that ends.
            self.daemon = Some(up.process_group(0).spawn()?);
        }
        Ok(())
    }

    /// Ends the daemon with this signal, if it runs.
    pub fn stop(&mut self, signal: Signal) -> Result<()> {
        self.check()?;
        let Some(mut daemon) = self.daemon.take() else { return Ok(()) };
        kill_process(Pid::from_child(&daemon), signal)?;
        until(&format!("the daemon of {} ends", self.name), || !matches!(daemon.try_wait(), Ok(None)))?;
        self.set_asleep(false)
    }

    /// Shuts or opens the lid. Asleep, the daemon stands still and packets are lost.
    pub fn set_asleep(&mut self, asleep: bool) -> Result<()> {
        if std::mem::replace(&mut self.asleep, asleep) == asleep {
            return Ok(());
        }
        let (signal, link) = if asleep { (Signal::STOP, "down") } else { (Signal::CONT, "up") };
        if let Some(daemon) = &self.daemon {
            kill_process(Pid::from_child(daemon), signal)?;
        }
        shell(Command::new("sh"), &format!("ip link set {} {link}", self.name))
    }

    pub fn is_awake(&self) -> bool {
        self.daemon.is_some() && !self.asleep
    }

    /// Fails if the daemon ended by itself.
    pub fn check(&mut self) -> Result<()> {
        let ended = self.daemon.as_mut().map(Child::try_wait).transpose()?.flatten();
        ensure!(ended.is_none(), "the daemon of {} ended by itself: {ended:?}", self.name);
        Ok(())
    }

    pub fn client(&self) -> Result<Client> {
        Ok(Client::connect(&self.path("home"))?)
    }

    pub fn state(&self) -> Result<State> {
        self.client()?.state(None)?.context("a node without a state")
    }

    /// Waits until the daemon knows a leader and at least so many voters.
    pub fn wait_for_zone(&self, voters: usize) -> Result<()> {
        let status = || self.client().ok()?.status().ok();
        let what = format!("{} knows a leader and {voters} voters", self.name);
        until(&what, || status().is_some_and(|s| s.leader.is_some() && s.voters.len() >= voters))
    }

    /// Makes a zone on the disk, and starts its first node.
    pub fn found(&mut self) -> Result<()> {
        self.run(&["init", "--target", TARGET, "--sector-min", "1MiB"])?;
        self.run(&["schedule", "remove", "daily"])?;
        self.boot()?;
        self.wait_for_zone(1)
    }

    /// Joins the zone of another computer, and starts.
    pub fn join(&mut self, inviter: &Self) -> Result<()> {
        let mut invite = inviter.command(&["--quiet", "node", "invite", "--name", self.name]);
        let mut invite = invite.stdout(Stdio::piped()).spawn()?;
        let mut code = String::new();
        BufReader::new(invite.stdout.as_mut().context("no output")?).read_line(&mut code)?;
        self.run(&["join", code.trim()])?;
        ensure!(invite.wait()?.success(), "the invite for {} failed", self.name);
        self.boot()?;
        self.wait_for_zone(1)
    }
}
