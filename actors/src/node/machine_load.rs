//! Measures whether this machine is busy, on battery, or on a metered network. The calendar and the [gate](super::gate)
//! defer work by that.
//!
//! The figures come from `/proc`, `/sys` and NetworkManager, and are cached. An unavailable figure is `None`, and never
//! defers work. The daemon's own CPU time does not count as load.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use zoneward_model::planning::gate::DeviceRestrictions;
use zoneward_model::records::policy::Conditions;
use zoneward_sectors::child;
use zoneward_sources::kinds::shared::tool::which;

const EVERY: Duration = Duration::from_secs(10);
const METERED_WAIT: Duration = Duration::from_secs(5);
/// If it takes longer, it is not queried for this time.
const METERED_REST: Duration = Duration::from_secs(60);

/// The conditions that a node observes on its machine. `None`: not available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineLoad {
    /// Percent of the cores that other programs used in the last interval.
    pub load_percent: Option<u8>,
    /// Percent of the last minute in which something waited for disks.
    pub io_percent: Option<u8>,
    pub on_battery: Option<bool>,
    pub metered: Option<bool>,
    /// The zone's pause holds, by this node's clocks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

impl MachineLoad {
    pub fn restraints(&self, conditions: &Conditions) -> DeviceRestrictions {
        DeviceRestrictions {
            is_paused: self.is_paused,
            is_metered: !conditions.on_metered && self.metered == Some(true),
            is_on_battery: !conditions.on_battery && self.on_battery == Some(true),
        }
    }
}

/// Processor time since the start, in ticks.
#[derive(Clone, Copy, Debug)]
struct Ticks {
    all: u64,
    idle: u64,
    mine: u64,
}

/// Measures a machine, and caches the figures.
#[derive(Debug)]
pub struct LoadWatch {
    proc: PathBuf,
    power: PathBuf,
    ticks: Option<Ticks>,
    at: Option<Instant>,
    metered_at: Option<Instant>,
    last: MachineLoad,
}

/// The arguments of `dbus-send` that read NetworkManager's property `Metered`.
const METERED_PROPERTY: [&str; 7] = [
    "--system",
    "--print-reply=literal",
    "--dest=org.freedesktop.NetworkManager",
    "/org/freedesktop/NetworkManager",
    "org.freedesktop.DBus.Properties.Get",
    "string:org.freedesktop.NetworkManager",
    "string:Metered",
];

impl Default for LoadWatch {
    fn default() -> Self {
        Self::on(Path::new("/proc"), Path::new("/sys/class/power_supply"))
    }
}

impl LoadWatch {
    fn on(proc: &Path, power: &Path) -> Self {
        let proc = proc.to_owned();
        let power = power.to_owned();
        Self { proc, power, ticks: None, at: None, metered_at: None, last: MachineLoad::default() }
    }

    /// Refreshes the figures if they are ten seconds old, and the metered state if that is older than `line_age`.
    pub fn look(&mut self, line_age: Duration) -> MachineLoad {
        if self.at.is_none_or(|at| at.elapsed() >= EVERY) {
            self.at = Some(Instant::now());
            self.last.load_percent = self.load();
            self.last.io_percent = io_pressure(&self.proc.join("pressure/io"));
            self.last.on_battery = on_battery(&self.power);
        }
        if self.metered_at.is_none_or(|at| at.elapsed() >= line_age) {
            let begun = Instant::now();
            self.last.metered = metered();
            // A program that hangs must not hold up each step.
            let rest = if begun.elapsed() >= METERED_WAIT { METERED_REST } else { Duration::ZERO };
            self.metered_at = Some(Instant::now() + rest);
        }
        self.last
    }

    /// Percent of the cores that others used since the last sample.
    fn load(&mut self) -> Option<u8> {
        let now = ticks(&self.proc)?;
        let before = self.ticks.replace(now)?;
        let all = now.all.checked_sub(before.all).filter(|n| *n > 0)?;
        let own = now.idle.saturating_sub(before.idle) + now.mine.saturating_sub(before.mine);
        u8::try_from(all.saturating_sub(own) * 100 / all).ok()
    }
}

fn ticks(proc: &Path) -> Option<Ticks> {
    let stat = fs::read_to_string(proc.join("stat")).ok()?;
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    // user nice system idle iowait irq softirq steal; guests are in user already.
    let fields: Vec<u64> = line.split_whitespace().take(8).map_while(|f| f.parse().ok()).collect();
    let own = fs::read_to_string(proc.join("self/stat")).ok()?;
    let own: Vec<&str> = own.rsplit(')').next()?.split_whitespace().collect();
    let mine = own.get(11)?.parse::<u64>().ok()? + own.get(12)?.parse::<u64>().ok()?;
    Some(Ticks { all: fields.iter().sum(), idle: fields.get(3)? + fields.get(4)?, mine })
}

/// `some avg60=1.23` of the kernel's pressure figures.
fn io_pressure(path: &Path) -> Option<u8> {
    let text = fs::read_to_string(path).ok()?;
    let some = text.lines().find_map(|l| l.strip_prefix("some "))?;
    let figure: f64 = some.split_whitespace().find_map(|f| f.strip_prefix("avg60="))?.parse().ok()?;
    Some(figure.clamp(0.0, 100.0) as u8)
}

/// True if a battery is discharging and there is no mains supply. `None` without a battery.
fn on_battery(power: &Path) -> Option<bool> {
    let mut battery = false;
    let mut discharging = false;
    let mut mains = false;
    for entry in fs::read_dir(power).ok()?.flatten() {
        let read = |name: &str| fs::read_to_string(entry.path().join(name)).unwrap_or_default().trim().to_owned();
        // A mouse has a battery too.
        let of_the_machine = read("scope") != "Device";
        match read("type").as_str() {
            "Battery" | "UPS" if of_the_machine => {
                battery = true;
                discharging |= read("status") == "Discharging";
            }
            "Mains" => mains |= read("online") == "1",
            _ => {}
        }
    }
    if battery { Some(discharging && !mains) } else { None }
}

/// Asks NetworkManager, if there is one, whether the connection with the default route is metered.
fn metered() -> Option<bool> {
    let ask = |program: &str, args: &[&str]| {
        // Looking for it first spares a machine without it the start of a watchdog.
        let mut command = Command::new(which(program)?);
        let answer = child::output(command.args(args), Stdio::null(), METERED_WAIT, None).ok()?;
        Some(String::from_utf8_lossy(&answer.stdout).into_owned())
    };
    let answer = ask("nmcli", &["-g", "METERED", "general"])?;
    if !answer.trim().is_empty() {
        return is_metered(&answer);
    }
    // An older nmcli, such as that of Debian 12, does not have this field.
    is_metered(&ask("dbus-send", &METERED_PROPERTY)?)
}

/// Reads an answer of nmcli, such as `no (guessed)`, or one of dbus-send, which ends with a value of `NMMetered`.
fn is_metered(answer: &str) -> Option<bool> {
    match Vec::from_iter(answer.split_whitespace())[..] {
        ["yes", ..] | [.., "uint32", "1" | "3"] => Some(true),
        ["no", ..] | [.., "uint32", "2" | "4"] => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(stat: &str, own: u64) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("self")).unwrap();
        fs::create_dir_all(dir.path().join("pressure")).unwrap();
        write(&dir, stat, own);
        dir
    }

    fn write(dir: &tempfile::TempDir, stat: &str, own: u64) {
        fs::write(dir.path().join("stat"), format!("{stat}\ncpu0 1 2 3\n")).unwrap();
        fs::write(dir.path().join("self/stat"), format!("7 (zone) ward) S 1 1 1 0 0 0 0 0 0 0 {own} 0 0 0")).unwrap();
    }

    #[test]
    fn load_counts_other_processes_only() {
        let dir = machine("cpu 100 0 100 800 0 0 0 0 0 0", 50);
        let mut watch = LoadWatch::on(dir.path(), dir.path());
        assert_eq!(watch.load(), None, "one look says nothing");
        // 400 ticks later: 200 idle, 100 ours.
        write(&dir, "cpu 250 0 150 1000 0 0 0 0 0 0", 150);
        assert_eq!(watch.load(), Some(25));
        write(&dir, "nothing", 150);
        assert_eq!(watch.load(), None);
    }

    #[test]
    fn pressure_is_read_and_odd_text_is_no_figure() {
        let dir = machine("cpu 1 1 1 1 1 1 1 1", 0);
        let path = dir.path().join("pressure/io");
        let text = "some avg10=0.00 avg60=37.91 avg300=1.00 total=1\nfull avg10=0.00 avg60=5.00 avg300=0.00 total=1\n";
        for (text, figure) in [(text, Some(37)), ("some avg60=x", None), ("full avg60=3.00", None), ("", None)] {
            fs::write(&path, text).unwrap();
            assert_eq!(io_pressure(&path), figure, "{text}");
        }
    }

    #[test]
    fn a_battery_counts_only_while_discharging() {
        let dir = tempfile::tempdir().unwrap();
        let put = |name: &str, files: &[(&str, &str)]| {
            let d = dir.path().join(name);
            fs::create_dir_all(&d).unwrap();
            for (f, text) in files {
                fs::write(d.join(f), text).unwrap();
            }
        };
        assert_eq!(on_battery(dir.path()), None);
        put("mouse", &[("type", "Battery\n"), ("status", "Discharging\n"), ("scope", "Device\n")]);
        assert_eq!(on_battery(dir.path()), None, "a mouse is not the machine");
        put("BAT0", &[("type", "Battery\n"), ("status", "Discharging\n")]);
        assert_eq!(on_battery(dir.path()), Some(true));
        put("AC", &[("type", "Mains\n"), ("online", "1\n")]);
        assert_eq!(on_battery(dir.path()), Some(false));
        put("AC", &[("online", "0\n")]);
        put("BAT0", &[("status", "Full\n")]);
        assert_eq!(on_battery(dir.path()), Some(false));
    }

    #[test]
    fn the_answers_of_both_programs_are_understood() {
        for (said, metered) in [
            ("no (guessed)\n", Some(false)),
            ("yes\n", Some(true)),
            ("unknown\n", None),
            ("   variant       uint32 3\n", Some(true)),
            ("   variant       uint32 4\n", Some(false)),
            ("   variant       uint32 0\n", None),
            ("", None),
        ] {
            assert_eq!(is_metered(said), metered, "{said:?}");
        }
    }
}
