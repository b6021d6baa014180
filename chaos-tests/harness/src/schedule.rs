//! The schedule: a zone, and the steps that happen to it. `docs/dev/harness.md` describes the file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::history::is_default;
use crate::steps;

pub const DEVICES: [&str; 7] = ["nas", "desktop", "laptop", "attic", "study", "studio", "garage"];
pub const SERVERS: [&str; 2] = ["friend", "office"];
pub const DISKS: [&str; 2] = ["red", "blue"];
pub const BUCKET: &str = "bucket";
const ROLES: [&str; 10] =
    ["same", "leader", "follower", "packer", "uploader", "live", "device", "devices", "servers", "all"];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    #[serde(default, skip_serializing_if = "is_default")]
    pub about: String,
    #[serde(default)]
    pub seed: u64,
    #[serde(default)]
    pub zone: Zone,
    /// The highest 99th percentile that is wanted for a figure, or with `median ` before its name, the highest median.
    #[serde(default, skip_serializing_if = "is_default")]
    pub goals: BTreeMap<String, f64>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Zone {
    pub devices: usize,
    pub servers: usize,
    pub disks: usize,
    pub bucket: bool,
    /// The device that has the disks. Without one they are shares, which all devices mount.
    pub disks_on: Option<String>,
    pub release: String,
    pub sources: Sources,
    pub mirror: bool,
    /// The mirrored source is a disk, and not a folder.
    #[serde(skip_serializing_if = "is_default")]
    pub mirror_disk: bool,
    /// Each of the first devices gives the store a disk.
    pub store: bool,
    pub clients: Vec<Client>,
    /// Seconds that daemons take for a day when they learn who sleeps.
    pub day: Option<u64>,
    /// All folders are continuous, and the steps of a life can be taken.
    #[serde(skip_serializing_if = "is_default")]
    pub life: bool,
    /// A life that lasts for years: the standard rules, a nightly schedule, and a bucket behind a slow line. Only the
    /// second device's folder is continuous.
    #[serde(skip_serializing_if = "is_default")]
    pub house: bool,
    /// A target may die for good. The run ends with probes of the other one, instead of a fire.
    #[serde(skip_serializing_if = "is_default")]
    pub outage: bool,
    /// A PostgreSQL server, which the first device backs up.
    #[serde(skip_serializing_if = "is_default")]
    pub database: Option<Database>,
}

impl Default for Zone {
    fn default() -> Self {
        Self {
            devices: 3,
            servers: 1,
            disks: 1,
            bucket: false,
            disks_on: None,
            release: "new".into(),
            sources: Sources::OwnPaths,
            mirror: false,
            mirror_disk: false,
            store: false,
            day: None,
            life: false,
            house: false,
            outage: false,
            database: None,
            clients: vec![
                Client::Files,
                Client::Backups,
                Client::Prunes,
                Client::Changes,
                Client::Events,
                Client::Objects,
            ],
        }
    }
}

impl Zone {
    pub fn targets(&self) -> Vec<&'static str> {
        let others = DISKS.into_iter().take(self.disks).chain(self.bucket.then_some(BUCKET));
        SERVERS.into_iter().take(self.servers).chain(others).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sources {
    OwnPaths,
    SamePath,
    Shared,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Database {
    Dumps,
    Continuous,
}

/// The parts of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Client {
    Files,
    Backups,
    Prunes,
    Changes,
    Events,
    /// Only in a zone with a store.
    Objects,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Step {
    #[serde(skip_serializing_if = "is_default")]
    pub about: String,
    #[serde(rename = "do")]
    pub kind: String,
    #[serde(skip_serializing_if = "is_default")]
    pub on: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub with: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub after: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub when: Option<String>,
    #[serde(rename = "for", skip_serializing_if = "is_default")]
    pub seconds: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub background: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub optional: bool,
    /// Steps that are taken while this one lasts.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<Step>,
}

impl Schedule {
    pub fn load(path: &Path) -> Result<Self> {
        let read = || Self::parse(&std::fs::read_to_string(path)?);
        read().with_context(|| format!("the schedule {}", path.display()))
    }

    pub fn parse(text: &str) -> Result<Self> {
        let schedule: Self = serde_json::from_str(text)?;
        let zone = &schedule.zone;
        ensure!((1..=5).contains(&zone.devices), "a zone begins with 1 to 5 devices");
        ensure!(zone.servers <= 2 && (1..=2).contains(&zone.disks), "a zone has up to 2 servers, and 1 or 2 disks");
        ensure!(zone.targets().len() <= 3, "a zone has up to 3 targets, because each gets a copy");
        ensure!(!zone.mirror || zone.devices >= 3, "a mirror needs 3 devices");
        ensure!(zone.mirror || !zone.mirror_disk, "`mirror_disk` needs `mirror`");
        ensure!(
            !zone.store
                || (zone.devices >= 3 && zone.sources == Sources::OwnPaths && zone.clients.contains(&Client::Objects)),
            "a store needs 3 devices with their own paths, and the client `objects`"
        );
        ensure!(
            !zone.store || !schedule.has("clock"),
            "a store's claims are judged by their time, so it takes no `clock`"
        );
        ensure!(
            zone.disks_on.as_deref().is_none_or(|d| d == DEVICES[0]),
            "`disks_on` can only be the first device, nas"
        );
        let is_plain = zone.sources == Sources::OwnPaths && (zone.disks_on.is_none() || zone.house) && !zone.mirror;
        ensure!(
            !zone.life || (is_plain && zone.clients.is_empty() && !schedule.has("clock")),
            "a life needs own paths and `\"clients\": []`, and takes no `disks_on`, mirror or `clock`"
        );
        ensure!(zone.life || zone.database.is_none(), "a database needs a zone with `life`");
        let has_house_targets = zone.targets() == [DISKS[0], BUCKET] && zone.disks_on.is_some();
        ensure!(
            !zone.house || (zone.devices == 3 && has_house_targets && zone.database == Some(Database::Dumps)),
            "a house is a life with 3 devices, the `dumps` of a database, one disk on nas, a bucket and no server"
        );
        ensure!(!zone.house || !schedule.has("weeks"), "in a house, time passes by `night` and not by `weeks`");
        ensure!(
            !zone.outage || (is_plain && zone.clients.is_empty() && zone.targets().len() == 2 && !zone.bucket),
            "an outage needs own paths, `\"clients\": []`, and two targets that are disks or servers"
        );
        schedule.validate(&schedule.steps)?;
        Ok(schedule)
    }

    fn validate(&self, steps: &[Step]) -> Result<()> {
        let joined = self.all_steps().iter().filter(|s| s.kind == "join").count();
        let devices = DEVICES.into_iter().take(self.zone.devices + joined);
        let names: Vec<&str> = devices.chain(self.zone.targets()).chain(ROLES).collect();
        let check = |step: &Step| {
            let kind = steps::kind(&step.kind)?;
            ensure!(self.zone.devices >= kind.devices, "`{}` needs {} devices", kind.name, kind.devices);
            ensure!(self.zone.life || !kind.needs_life, "`{}` needs a zone with `life`", kind.name);
            ensure!(self.zone.house || !kind.needs_house, "`{}` needs a zone with `house`", kind.name);
            ensure!(self.zone.outage || !kind.needs_outage, "`{}` needs a zone with `outage`", kind.name);
            if let Some(when) = &step.when
                && kind.needs_outage
            {
                let phases = steps::outages::PHASES.map(|(name, _)| name);
                ensure!(kind.is_fault, "`{}` takes no `when`", kind.name);
                ensure!(phases.contains(&when.as_str()), "`{when}` is none of: {}", phases.join(", "));
            }
            let on = step.on.as_deref().unwrap_or("all");
            ensure!(names.contains(&on), "`{on}` is none of {}", names.join(", "));
            let is_time = |s: f64| (0.0..=86_400.0).contains(&s);
            ensure!(is_time(step.after) && is_time(step.seconds), "`after` and `for` are 0 to 86400 seconds");
            ensure!(
                kind.claims || step.when.as_deref() != Some(steps::SECTOR_WRITE),
                "`{}` cannot wait for a disk",
                kind.name
            );
            self.validate(&step.steps)
        };
        steps.iter().zip(1..).try_for_each(|(step, n)| check(step).with_context(|| format!("step {n}")))
    }

    /// With the inner ones.
    pub fn all_steps(&self) -> Vec<&Step> {
        fn flat(steps: &[Step]) -> Vec<&Step> {
            steps.iter().flat_map(|s| std::iter::once(s).chain(flat(&s.steps))).collect()
        }
        flat(&self.steps)
    }

    pub fn has(&self, kind: &str) -> bool {
        self.all_steps().iter().any(|s| s.kind == kind)
    }

    pub fn sets_clocks(&self) -> bool {
        let merges = self.all_steps().iter().any(|step| step.with.as_deref() == Some("merge"));
        self.zone.house || self.has("clock") || self.has("weeks") || merges
    }

    pub fn save(&self, path: &Path) -> Result<()> {
        std::fs::write(path, serde_json::to_string_pretty(self)? + "\n")
            .with_context(|| format!("writing {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_named_before_anything_runs() {
        for (text, said) in [
            (r#"{"steps": [{"do": "powercut"}]}"#, "power-cut"),
            (r#"{"steps": [{"do": "kill"}, {"do": "kill", "on": "attic"}]}"#, "step 2: `attic`"),
            (r#"{"steps": [{"do": "kill", "for": -1}]}"#, "seconds"),
            (r#"{"steps": [{"do": "kill", "fro": 1}]}"#, "`fro`"),
            (r#"{"steps": [{"do": "repeat", "steps": [{"do": "x"}]}]}"#, "step 1: step 1: `x`"),
            (r#"{"zone": {"devices": 1}, "steps": [{"do": "split"}]}"#, "needs 3 devices"),
            (r#"{"zone": {"devices": 9}, "steps": []}"#, "1 to 5"),
            (r#"{"zone": {"store": true, "clients": []}, "steps": []}"#, "`objects`"),
            (r#"{"steps": [{"do": "fire"}]}"#, "`fire` needs a zone with `life`"),
            (r#"{"zone": {"life": true}, "steps": []}"#, "clients"),
            (r#"{"zone": {"life": true, "clients": []}, "steps": [{"do": "night"}]}"#, "`house`"),
            (r#"{"steps": [{"do": "target-dies"}]}"#, "`outage`"),
            (
                r#"{"zone": {"outage": true, "clients": []}, "steps": [{"do": "target-dies", "when": "x"}]}"#,
                "a head is",
            ),
            (r#"{"zone": {"house": true}, "steps": []}"#, "a house is a life"),
        ] {
            let error = format!("{:#}", Schedule::parse(text).unwrap_err());
            assert!(error.contains(said), "{error}");
        }
    }

    #[test]
    fn all_schedules_of_the_repository_can_be_read() {
        for folder in ["schedules", "schedules/found"] {
            for entry in Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).read_dir().unwrap() {
                let path = entry.unwrap().path();
                if path.is_file() {
                    Schedule::load(&path).unwrap();
                }
            }
        }
    }
}
