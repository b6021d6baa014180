//! A disk often shows signs of failure before it loses data. This module reads the SMART data of this machine's disks
//! through `smartctl`, once a day, and lists the folders on a failing one.
//!
//! A disk in standby is not woken. It keeps its last result, and is queried again after an hour.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_sources::kinds::shared::tool::{Tool, WaitLimits, which};
use zoneward_targets::Url;
use zoneward_zone::locations::{HardwareDisk, disks_with};

const ASK_EVERY: Duration = Duration::from_secs(24 * 3600);
/// For a disk that was in standby or did not respond.
const ASK_AGAIN: Duration = Duration::from_secs(3600);
const ANSWER_S: u64 = 20;
const ANSWER_LEN_MAX: u64 = 1 << 20;
/// Many disks work for years with a few reallocated sectors.
const REPLACED_MIN: u64 = 50;
/// The most folders that are named for one disk.
const HOLDS_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingDisk {
    /// As in `/dev/sda`.
    pub disk: String,
    /// The model and serial number, as on its label.
    pub label: String,
    pub why: Text,
    /// The folders of sources, mirrors, targets and the state directory that are on it.
    pub holds: Vec<String>,
    /// The minimum size of a replacement disk.
    pub least_bytes: u64,
}

/// The last result of each disk, and when it is queried next.
#[derive(Debug, Default)]
pub struct DiskWatch(Mutex<BTreeMap<String, (Instant, Option<FailingDisk>)>>);

impl DiskWatch {
    pub fn failing(&self) -> Vec<FailingDisk> {
        self.0.lock().values().filter_map(|(_, found)| found.clone()).collect()
    }

    /// Queries the disks that are due, and forgets those that were removed. Without `smartctl` it does nothing.
    pub fn look(&self, state: &State, me: NodeId, home: Option<&Path>) {
        let Some(program) = which("smartctl") else { return };
        let before = self.0.lock().clone();
        let mut now = BTreeMap::new();
        for disk in disks_with(&[]) {
            let answer = match before.get(&disk.id).cloned() {
                Some((next, found)) if Instant::now() < next => (next, found),
                known => match ask(&program, &disk) {
                    Some(said) => (Instant::now() + ASK_EVERY, describe(&disk, &said, &folders(state, me, home))),
                    None => (Instant::now() + ASK_AGAIN, known.and_then(|(_, found)| found)),
                },
            };
            now.insert(disk.id, answer);
        }
        *self.0.lock() = now;
    }
}

/// True if the machine has disks of a kind that reports its health, and this process cannot query them.
pub fn is_unwatched() -> bool {
    let may_report = |disk: &HardwareDisk| ["/dev/sd", "/dev/nvme"].iter().any(|kind| disk.path.starts_with(kind));
    let can_ask = which("smartctl").is_some() && rustix::process::geteuid().is_root();
    !can_ask && disks_with(&[]).iter().any(may_report)
}

/// The folders on this machine whose loss matters to the zone.
fn folders(state: &State, me: NodeId, home: Option<&Path>) -> Vec<PathBuf> {
    use std::os::unix::ffi::OsStrExt;
    let sources = state.sources.values().filter_map(|s| state.folder_read_by(me, s));
    let mirrors = state.sources.values().filter_map(|s| s.mirrors.folders.get(&me));
    let mirrors = mirrors.map(|folder| PathBuf::from(std::ffi::OsStr::from_bytes(&folder.path)));
    let targets = state.targets.values().filter(|t| t.reached_by.is_empty() || t.reached_by.contains(&me));
    let targets = targets.filter_map(|t| if let Ok(Url::File(folder)) = t.url.parse() { Some(folder) } else { None });
    sources
        .chain(mirrors)
        .chain(state.store_folders(me).map(PathBuf::from))
        .chain(targets)
        .chain(home.map(Path::to_owned))
        .collect()
}

/// `None` if the disk is in standby, or reports no health data.
fn ask(program: &Path, disk: &HardwareDisk) -> Option<Value> {
    let mut command = Command::new(program);
    command.args(["--json", "--nocheck=standby", "--info", "--health", "--attributes", &disk.path]);
    let tool = Tool::start("smartctl", &mut command, &WaitLimits::unstoppable(ANSWER_S)).ok()?;
    let mut said = Vec::new();
    // Its exit code is not 0 for a failing disk, so only the answer counts.
    zoneward_zone::util::log::dropped(
        "query the health of a disk",
        tool.close_input().take(ANSWER_LEN_MAX).read_to_end(&mut said),
    );
    let answer: Value = serde_json::from_slice(&said).ok()?;
    (answer["smart_status"].is_object() || sign(&answer).is_some()).then_some(answer)
}

fn describe(disk: &HardwareDisk, answer: &Value, folders: &[PathBuf]) -> Option<FailingDisk> {
    let why = sign(answer)?;
    let disk = disks_with(folders).into_iter().find(|found| found.id == disk.id)?;
    let label: Vec<&str> = ["model_name", "serial_number"].iter().filter_map(|key| answer[key].as_str()).collect();
    Some(FailingDisk {
        label: label.join(" ").chars().filter(|c| !c.is_control()).take(100).collect(),
        why,
        holds: disk.holds.iter().take(HOLDS_MAX).map(|folder| folder.display().to_string()).collect(),
        least_bytes: disk.least_bytes(),
        disk: disk.path,
    })
}

/// The worst sign of failure in an answer. Attributes go by name, because makers of SSDs reuse their numbers.
fn sign(answer: &Value) -> Option<Text> {
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let attribute = |name: &str| {
        let mut table = answer["ata_smart_attributes"]["table"].as_array().into_iter().flatten();
        // The raw number may have further counters in its upper bytes. Its text begins with the one that is meant.
        let text = table.find(|row| row["name"] == name).and_then(|row| row["raw"]["string"].as_str());
        text.and_then(|text| text.split([' ', '/']).next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    let nvme = &answer["nvme_smart_health_information_log"];
    let unread =
        attribute("Current_Pending_Sector").max(attribute("Offline_Uncorrectable")).max(number(&nvme["media_errors"]));
    let replaced = attribute("Reallocated_Sector_Ct").max(number(&answer["scsi_grown_defect_list"]));
    if answer["smart_status"]["passed"] == false {
        Some(t!("it failed its SMART health check"))
    } else if unread > 0 {
        Some(t!("it has {unread} unreadable blocks"))
    } else if replaced >= REPLACED_MIN {
        Some(t!("it has reallocated {replaced} bad blocks"))
    } else if number(&nvme["percentage_used"]) >= 100 {
        Some(t!("it has reached its rated write endurance"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_kind_of_disk_has_its_signs_and_harmless_numbers_are_none() {
        let ata = |name: &str, raw: &str| json!({"ata_smart_attributes": {"table": [{"name": name, "raw": {"string": raw}}]}});
        let nvme = |errors: u8, used: u8| json!({"nvme_smart_health_information_log": {"media_errors": errors, "percentage_used": used}});
        for (answer, wanted) in [
            (json!({"smart_status": {"passed": false}}), "SMART health check"),
            (ata("Current_Pending_Sector", "8"), "8 unreadable"),
            (ata("Reallocated_Sector_Ct", "72 (0 3)"), "reallocated 72"),
            (json!({"scsi_grown_defect_list": 56}), "reallocated 56"),
            (nvme(7, 3), "7 unreadable"),
            (nvme(0, 100), "write endurance"),
        ] {
            assert!(sign(&answer).is_some_and(|why| why.english().contains(wanted)), "{answer}");
        }
        let harmless =
            [ata("Reallocated_Sector_Ct", "0 (2000 0)"), ata("Raw_Read_Error_Rate", "199781349"), nvme(0, 99)];
        for answer in harmless.into_iter().chain([json!({"smart_status": {"passed": true}}), json!([]), Value::Null]) {
            assert_eq!(sign(&answer), None, "{answer}");
        }
    }
}
