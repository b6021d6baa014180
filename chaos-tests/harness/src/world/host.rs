//! A host: its own addresses, name, mounts, clock and disk, and a daemon that is started again when it ends.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::disk::Disk;
use super::image::Image;
use super::{HARNESS, PASSPHRASE, WORK, World, place};
use crate::history::What;
use crate::programs::Program;
use crate::util::{lock, output, pause, sh, text};

#[derive(Clone, Copy, PartialEq)]
pub enum Role {
    Device,
    Server,
    Bucket,
    /// It has no Zoneward, and a device fetches its files.
    Computer,
    /// No member of the zone: a clone, a new machine, or a device that has left.
    Outsider,
}

pub struct Host {
    pub world: &'static World,
    pub name: String,
    pub number: usize,
    pub disk: Disk,
    /// A fault is at work that may rightly end the daemon.
    pub may_end: AtomicBool,
    /// The process that keeps the namespaces.
    agent: u32,
    state: Mutex<State>,
}

pub struct State {
    pub role: Role,
    pub program: Program,
    /// The daemon is to run.
    pub is_on: bool,
    /// No new process starts: the host has no power, or sleeps.
    pub is_halted: bool,
    pub daemon: Option<u32>,
    /// The first line that the running daemon printed.
    pub greeting: Option<Value>,
    /// How often the daemon has ended, and how it did last.
    pub ends: usize,
    pub last_end: String,
}

/// A command that has ended.
pub struct Typed {
    pub code: Option<i32>,
    /// The last line of its output.
    pub json: Value,
    pub said: String,
}

pub fn pid(number: u32) -> Option<Pid> {
    Pid::from_raw(number as i32)
}

impl Host {
    pub(super) fn new(
        world: &'static World,
        name: &str,
        number: usize,
        role: Role,
        program: Program,
        image: Image,
    ) -> Result<Self> {
        let dir = format!("{WORK}/hosts/{name}");
        fs::create_dir_all(format!("{dir}/srv"))?;
        fs::write(format!("{dir}/machine-id"), format!("{number:032x}\n"))?;
        fs::write(format!("{dir}/clock"), format!("+{}d", world.days.load(SeqCst)))?;
        let files = format!("{WORK}/files/{}", world.folder_of(name));
        fs::create_dir_all(&files)?;
        let mut agent = Command::new("unshare");
        agent.args(["--mount", "--net", "--uts", "--propagation", "slave", HARNESS, "agent", &format!("{dir}/api")]);
        agent.arg(format!("{WORK}/disks/{name}/zoneward/zoneward.sock"));
        agent.args(world.job.plants("ProxyDropsChange").then_some("--drops"));
        let mut agent = agent.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let ready = BufReader::new(agent.stdout.take().context("no pipe")?).read_line(&mut String::new())?;
        ensure!(ready > 0, "{name} got no namespaces");
        let agent = agent.id();
        sh(&format!("ip link add name {name} up master lan type veth peer name eth0 netns {agent}"))?;
        let (is_on, is_halted, daemon, greeting, ends, last_end) = Default::default();
        let state = Mutex::new(State { role, program, is_on, is_halted, daemon, greeting, ends, last_end });
        let disk = Disk::with_cache(name, image, world.zone().store && !matches!(role, Role::Server | Role::Bucket))?;
        let host = Self { world, name: name.into(), number, disk, may_end: false.into(), agent, state };
        // Without `gso_max_segs`, the bridge would see bundles of packets.
        host.sh(&format!(
            "echo {name} >/proc/sys/kernel/hostname
            ip link set lo up; ip link set eth0 gso_max_segs 1 address {mac} up
            for place in /home /media /dev/shm; do mount -t tmpfs none $place; done
            mkdir -p {source} /media/red /media/blue; mount --bind {files} {source}
            [ ! -e /etc/machine-id ] || mount --bind {dir}/machine-id /etc/machine-id",
            mac = host.mac(),
            source = host.source(),
        ))?;
        host.set_address(0)?;
        Ok(host)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn is(&self, role: Role) -> bool {
        self.state().role == role
    }

    pub fn program(&self) -> Program {
        self.state().program.clone()
    }

    pub fn is_up(&self) -> bool {
        let state = self.state();
        state.greeting.is_some() && !state.is_halted
    }

    /// A place in memory that is the same from inside and outside.
    pub fn path(&self, name: &str) -> String {
        format!("{WORK}/hosts/{}/{name}", self.name)
    }

    /// The home of a device, or the data of a server.
    pub fn home(&self) -> String {
        format!("{}/zoneward", self.disk.path)
    }

    /// The path at which it sees its files.
    pub fn source(&self) -> String {
        match self.world.zone().sources {
            crate::schedule::Sources::OwnPaths => format!("/home/{}", place(&self.name)),
            _ => "/home/ann".into(),
        }
    }

    pub fn mac(&self) -> String {
        format!("02:00:00:00:00:{:02x}", self.number)
    }

    pub fn address(&self, net: usize) -> String {
        format!("10.9.{net}.{}", self.number)
    }

    pub fn set_address(&self, net: usize) -> Result<String> {
        self.sh(&format!(
            "ip address flush dev eth0 scope global; ip address add {}/16 dev eth0; ip route replace default via 10.9.0.254",
            self.address(net)
        ))
    }

    pub fn set_link(&self, is_up: bool) -> Result<()> {
        sh(&format!("ip link set dev {} {}", self.name, if is_up { "master lan" } else { "nomaster" })).map(drop)
    }

    /// A tool that runs on this host. It inherits no variable that could lead to somebody's real zone.
    pub fn tool(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--net", "--uts", "--target", &self.agent.to_string(), program]);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", self.path("")).env("TMPDIR", "/dev/shm");
        // A stopped process gets SIGHUP if it shares its group with one that ends.
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        command
    }

    pub fn sh(&self, script: &str) -> Result<String> {
        output(self.tool("sh").args(["-ec", script]))
    }

    /// A command of the product, with words that are parted by spaces. All but daemons end at the bound.
    pub fn command(&self, program: &Program, line: &str, is_daemon: bool) -> Command {
        self.plain_command(program, &format!("--json {line}"), is_daemon)
    }

    /// The output of a command for people, whatever its exit code.
    pub fn text_of(&self, line: &str) -> Result<String> {
        let done = self.spawn(&mut self.plain_command(&self.program(), line, false))?.wait_with_output()?;
        Ok(String::from_utf8(done.stdout)?)
    }

    fn plain_command(&self, program: &Program, line: &str, is_daemon: bool) -> Command {
        let job = &self.world.job;
        let mut command = self.tool(if is_daemon { "env" } else { "timeout" });
        if !is_daemon {
            command.args(["--foreground", "--signal=KILL", &self.world.bound().as_secs().to_string(), "env"]);
            command.env("ZONEWARD_PASSPHRASE", PASSPHRASE);
        }
        if job.schedule.sets_clocks() {
            self.fake_clock(&mut command);
        }
        command.arg(program.inside()).args(line.split_whitespace());
        command.env("ZONEWARD_HOME", self.home()).env("ZONEWARD_LOG", &job.log).env("ZONEWARD_TEST_CHEAP_KEYS", "1");
        command.envs(job.planted.iter().map(|bug| ("ZONEWARD_PLANTED", bug)));
        command.envs(job.schedule.zone.day.map(|s| ("ZONEWARD_TEST_DAY_MS", (s * 1000).to_string())));
        command
    }

    /// Gives the host's clock to the program that follows on a command line of `env`.
    pub fn fake_clock(&self, env: &mut Command) {
        env.arg(format!("LD_PRELOAD={}", super::faketime())).env("FAKETIME_TIMESTAMP_FILE", self.path("clock"));
        env.envs(["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"].map(|name| (name, "1")));
    }

    /// `offset` is the distance from the real time, as in `+10d`.
    pub fn set_clock(&self, offset: &str) -> Result<()> {
        fs::write(self.path("clock.new"), offset)?;
        Ok(fs::rename(self.path("clock.new"), self.path("clock"))?)
    }

    /// Gives a host whose daemon is off a new boot id, and the world's day. The zone counts at most a day for a time in
    /// which it was off, and only if the machine has started anew.
    pub fn reboot(&self) -> Result<()> {
        let file = self.path("boot-id");
        let is_mounted = fs::exists(&file)?;
        fs::write(&file, fs::read("/proc/sys/kernel/random/uuid")?)?;
        if !is_mounted {
            self.sh(&format!("mount --bind {file} /proc/sys/kernel/random/boot_id"))?;
        }
        self.set_clock(&format!("+{}d", self.world.days.load(SeqCst)))
    }

    /// A file of `/proc` that shows this host's network or mounts.
    pub fn proc(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.agent)
    }

    pub fn spawn(&self, command: &mut Command) -> Result<Child> {
        let state = self.state();
        ensure!(!state.is_halted, "{} is off", self.name);
        let child = command.spawn()?;
        self.wait_for_entry(child.id());
        Ok(child)
    }

    /// Runs a command. Its standard error becomes part of the log.
    pub fn finish(&self, command: &mut Command) -> Result<Typed> {
        let done = self.spawn(command)?.wait_with_output()?;
        let (out, err) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
        let log = || err.lines().filter(|line| !line.contains("zoneward.progress"));
        log().for_each(|line| self.log(line));
        let last = out.lines().next_back().or(log().next_back()).unwrap_or_default();
        let said = format!("{}: {}", done.status, last.chars().take(1200).collect::<String>());
        Ok(Typed { code: done.status.code(), json: serde_json::from_str(last).unwrap_or_default(), said })
    }

    /// Until a new process is in the host's namespaces, a power cut would miss it.
    fn wait_for_entry(&self, process: u32) {
        while network_of(process) == network_of(1) {
            pause(0.002);
        }
    }

    pub fn attempt(&self, line: &str) -> Result<Typed> {
        self.finish(&mut self.command(&self.program(), line, false))
    }

    /// Types a command that must succeed.
    pub fn run(&self, line: &str) -> Result<Value> {
        let typed = self.attempt(line)?;
        ensure!(typed.code == Some(0), "`{line}` on {}: {}", self.name, typed.said);
        Ok(typed.json)
    }

    /// Like [`run`](Self::run), for a person who has only the 24 words.
    pub fn run_with_words(&self, line: &str) -> Result<()> {
        let mut command = self.command(&self.program(), line, false);
        command.env("ZONEWARD_PASSPHRASE", &*lock(&self.world.words));
        if !line.contains("--same-words") {
            command.env("ZONEWARD_NEW_PASSPHRASE", PASSPHRASE);
        }
        let typed = self.finish(&mut command)?;
        ensure!(typed.code == Some(0), "`{line}`: {}", typed.said);
        Ok(())
    }

    fn log(&self, line: &str) {
        let history = &self.world.history;
        history.note(&self.name, What::Log { line: line.into() });
        let json: Value = serde_json::from_str(line).unwrap_or_default();
        let message = text(&json["message"]);
        if json["level"] == "ERROR" && self.world.targets().contains(&text(&json["target"])) {
            history.note(text(&json["target"]), What::Accused { of: message.into() });
        }
    }

    fn daemon(&self, state: &State) -> Command {
        let log = if state.program.level > 1 { "--log-format json" } else { "" };
        match state.role {
            Role::Server => self.command(
                &state.program,
                &format!("target serve --data {} --host {} {log}", self.home(), self.address(0)),
                true,
            ),
            Role::Computer => super::computer::server(self),
            Role::Bucket if self.world.zone().house => super::cloud::server(self),
            Role::Bucket => {
                let mut rclone = self.tool("sh");
                let serve =
                    format!("rclone serve s3 --addr :9000 --dir-cache-time 5s --auth-key ann,{}", super::BUCKET_KEY);
                rclone.args(["-ec", &format!("mkdir -p {0}/bucket; echo; exec {serve} -q {0}", self.home())]);
                rclone
            }
            Role::Device | Role::Outsider => self.command(&state.program, &format!("up {log}"), true),
        }
    }

    /// Runs the daemon once, if the host is on.
    pub(super) fn supervise(&'static self) -> Result<()> {
        let history = &self.world.history;
        let mut state = self.state();
        if !state.is_on || state.is_halted {
            return Ok(());
        }
        let mut child = self.daemon(&state).spawn()?;
        self.wait_for_entry(child.id());
        state.daemon = Some(child.id());
        history.note(&self.name, What::Started { release: state.program.name.clone() });
        drop(state);
        let (out, err) = child.stdout.take().zip(child.stderr.take()).context("no pipe")?;
        std::thread::spawn(move || BufReader::new(err).lines().map_while(Result::ok).for_each(|line| self.log(&line)));
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            self.log(&line);
            let json: Value = serde_json::from_str(&line).unwrap_or_default();
            if json["type"] != "error" {
                self.state().greeting.get_or_insert(json);
            }
        }
        let status = child.wait()?;
        // With 11, a command that found no daemon works in the home.
        let (is_excused, status) = (status.code() == Some(11) || self.may_end.load(SeqCst), status.to_string());
        // The manual binds a mirror's program to the daemon.
        self.signal_where(Signal::KILL, |words| words.contains("\0service\0") || words.contains("\0disk-service\0"));
        crate::workload::mirror::new_boot(self)?;
        let mut state = self.state();
        let by_itself = state.is_on;
        history.note(&self.name, What::Ended { status: status.clone(), asked: !by_itself || is_excused });
        (state.daemon, state.greeting, state.last_end) = (None, None, status);
        state.ends += 1;
        drop(state);
        if by_itself {
            pause(1.0);
        }
        Ok(())
    }

    /// Signals the host's processes, chosen by their command lines. `/proc` shows only processes of this run.
    pub fn signal_where(&self, signal: Signal, chosen: impl Fn(&str) -> bool) -> usize {
        let network = network_of(self.agent);
        let all =
            fs::read_dir("/proc").into_iter().flatten().filter_map(|e| e.ok()?.file_name().to_str()?.parse().ok());
        let words = |process| fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap_or_default();
        let own = all.filter(|process: &u32| network_of(*process) == network && chosen(&words(*process)));
        own.filter_map(pid).filter(|process| kill_process(*process, signal).is_ok()).count()
    }

    /// Signals the daemon, all commands and the mirror's program. Returns their number.
    pub fn signal_all(&self, signal: Signal) -> usize {
        self.signal_where(signal, |words| !words.contains("\0agent\0"))
    }

    /// Signals the daemon, and lets it stay off.
    pub fn begin_stop(&self, signal: Signal) {
        let mut state = self.state();
        state.is_on = false;
        // It fails only if the daemon has just ended.
        let _ = state.daemon.and_then(pid).map(|daemon| kill_process(daemon, signal));
    }

    /// Returns how the daemon ended.
    pub fn stopped(&self) -> Result<String> {
        self.world.demand("healing", &self.name, "the daemon ends when it is told to", || {
            let state = self.state();
            ensure!(state.daemon.is_none(), "it still runs");
            Ok(format!("{} ended with {}", self.name, state.last_end))
        })
    }

    pub fn stop(&self, signal: Signal) -> Result<String> {
        self.begin_stop(signal);
        self.stopped()
    }

    pub fn switch_on(&self) {
        let mut state = self.state();
        (state.is_on, state.is_halted) = (true, false);
    }

    /// Starts the daemon, and returns its greeting.
    pub fn start(&self) -> Result<Value> {
        self.switch_on();
        self.world.demand("healing", &self.name, "the daemon starts", || {
            self.state().greeting.clone().context("it is silent")
        })
    }

    pub fn plug(&self, disk: &Disk) -> Result<()> {
        self.sh(&format!("mkdir -p /media/{1}; mount --no-canonicalize --bind {0} /media/{1}", disk.path, disk.name))
            .map(drop)
    }

    pub fn has(&self, disk: &Disk) -> bool {
        let mounts = fs::read_to_string(self.proc("mounts")).unwrap_or_default();
        mounts.contains(&format!(" /media/{} ", disk.name))
    }

    pub fn unplug(&self, disk: &Disk) -> Result<()> {
        self.sh(&format!("umount --no-canonicalize --lazy /media/{}", disk.name)).map(drop)
    }
}

fn network_of(process: u32) -> Option<std::path::PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/net")).ok()
}
