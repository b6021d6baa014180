//! `zoneward check` answers the question "could all my backups be restored?". It compares what the state lists with
//! what is really there: the state directory's key file, each target's head and listing (`targets`), every copy
//! (`reading`), every catalog (`catalogs`), and the journals. For damage it names the affected files, and whether other
//! copies still hold them (`lost`).
//!
//! A check proposes no command: its caller acts on the report. On targets it writes missing parity and the files that
//! parity has repaired. In a versioned bucket it also extends locks and undeletes hidden files, but purges nothing.
//! Something unreachable is a finding, but not damage.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use zoneward_base::message::Text;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::system::current_item::CurrentPath;
use zoneward_targets::{ParityWork, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;

use self::lost::{DamageReach, LostParts};
use self::reading::TargetTimeouts;
use crate::health::parity_repair;
use crate::journal::timeline::Timeline;

mod catalogs;
mod lost;
mod reading;
mod sweep;
mod targets;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CheckDepth {
    /// Headers, trailers, indexes, catalogs, listings.
    Metadata,
    /// Each segment with this probability, in percent.
    Part(f64),
    /// Every byte.
    Everything,
}

#[derive(Clone, Debug)]
pub struct CheckFinding {
    pub target: Option<TargetId>,
    pub sector: Option<SectorId>,
    pub copy: Option<CopyId>,
    pub what: Text,
    /// True for wrong bytes; false for warnings, and for things that could not be reached.
    pub damage: bool,
    /// The target says that it does not have the copy.
    pub missing: bool,
    /// It was checked and no backup is damaged, but the user should act.
    pub warning: bool,
}

#[derive(Debug, Default)]
pub struct CheckReport {
    pub sectors: u64,
    pub copies: u64,
    pub segments_read: u64,
    pub bytes_read: u64,
    pub catalogs: u64,
    /// Catalogs that were not read: only the owner's key opens them, and this node has no copy.
    pub closed_catalogs: u64,
    /// Copies that only the owner's key opens: judged by their stored bytes alone.
    pub keyless: u64,
    pub entries: u64,
    pub findings: Vec<CheckFinding>,
    /// Those of them that parity has repaired.
    pub mended: u64,
    /// A catalog is damaged, so `files` does not list all that is affected.
    pub lacks_catalog: bool,
    /// The command that reports damaged journals to the zone.
    pub of_journals: Option<zoneward_model::commands::Command>,
    /// Files with damaged content, each with the numbers of its checkpoints.
    pub files: Vec<DamagedFile>,
    /// The number of such files. `files` has only the first ones.
    pub files_count: u64,
    /// Sectors on targets that the state does not know.
    pub unknown: u64,
    /// The targets that list them.
    pub unknown_on: Vec<TargetId>,
    /// Superseded system sectors: nothing needs them, and they are not checked.
    pub replaced: u64,
    /// Copies found intact.
    pub whole: Vec<CopyId>,
    /// Copies that their stores have moved to an archive.
    pub archived: Vec<CopyId>,
    /// Damaged copies that must still count for their sectors: together with the other copies, an intact one can be
    /// rebuilt.
    pub standing: BTreeSet<CopyId>,
    /// State directories and recovery kits found in checkpoints, with the checkpoint numbers: whoever reads these has
    /// the keys.
    pub secrets: BTreeMap<Vec<u8>, BTreeSet<u64>>,
}

#[derive(Clone, Debug)]
pub struct DamagedFile {
    pub path: Vec<u8>,
    pub checkpoints: Vec<u64>,
    /// True if other copies still hold it intact.
    pub other_copy: bool,
}

impl CheckReport {
    pub fn is_clean(&self) -> bool {
        self.findings.is_empty()
    }

    pub fn has_damage(&self) -> bool {
        self.findings.iter().any(|f| f.damage)
    }
}

#[derive(Debug, Default)]
pub struct CheckProgress {
    /// Bytes read, and to be read.
    pub done: AtomicU64,
    pub total: AtomicU64,
    /// The target and sector being checked, or the source whose catalog is.
    pub current: CurrentPath,
    pub stop: Arc<AtomicBool>,
}

struct Checker<'a> {
    zone: &'a Zone,
    opener: &'a SectorOpener,
    depth: CheckDepth,
    threads: usize,
    progress: &'a CheckProgress,
    report: CheckReport,
    /// Copies with which something is wrong.
    lost: BTreeMap<CopyId, LostParts>,
    /// The content that this damage affects, by the number of its sector.
    reach: HashMap<u32, DamageReach>,
    /// Copies that their targets acknowledged but do not list, or list with the wrong length.
    unlisted: BTreeSet<CopyId>,
    silence: TargetTimeouts,
}

pub fn check(
    zone: &Zone,
    depth: CheckDepth,
    threads: usize,
    progress: &CheckProgress,
) -> Result<CheckReport, ZoneError> {
    let opener = zone.opener();
    let mut checker = Checker {
        zone,
        opener: &opener,
        depth,
        threads,
        progress,
        report: CheckReport::default(),
        lost: BTreeMap::new(),
        reach: HashMap::new(),
        unlisted: BTreeSet::new(),
        silence: TargetTimeouts::default(),
    };
    for away in zone.unreachable() {
        let damage = matches!(away.error, TargetError::BadMarker { .. } | TargetError::OtherTarget { .. });
        let what = t!("the target cannot be used: {}", chain(&away.error));
        checker.find(Some(away.target), None, None, what, damage);
    }
    let repaired_before = parity_repair::tend(zone, ParityWork::Look, |_| true);
    checker.home();
    checker.objects();
    if depth == CheckDepth::Everything {
        checker.reserves();
    }
    checker.listings();
    zone.stoppable_read(&progress.stop, || {
        checker.copies()?;
        checker.catalogs()
    })?;
    checker.mended(&repaired_before);
    checker.journals();
    Ok(checker.report)
}

impl Checker<'_> {
    fn find(
        &mut self,
        target: Option<TargetId>,
        sector: Option<SectorId>,
        copy: Option<CopyId>,
        what: Text,
        damage: bool,
    ) {
        self.report.findings.push(CheckFinding { target, sector, copy, what, damage, missing: false, warning: false });
    }

    fn warn(&mut self, target: TargetId, what: Text) {
        self.report.findings.push(CheckFinding {
            target: Some(target),
            sector: None,
            copy: None,
            what,
            damage: false,
            missing: false,
            warning: true,
        });
    }

    fn journals(&mut self) {
        let mut timeline = Timeline::read(self.zone);
        let reads_all = self.depth == CheckDepth::Everything;
        if reads_all {
            timeline.check(self.zone);
        }
        let missing = timeline.find_missing(self.zone, &BTreeSet::new());
        self.report.of_journals = timeline.damage_report(&missing);
        // Not earlier: the records of a newer state may name journals that began after the listing.
        timeline.catch_up(self.zone);
        let doubts = if reads_all { timeline.failures() } else { timeline.doubts };
        for doubt in doubts.into_iter().chain(missing) {
            self.find(None, None, None, doubt.why, doubt.damage);
        }
    }

    /// Checks the owner's key file and the recovery kit in this state directory.
    fn home(&mut self) {
        let path = self.zone.home.owner_key();
        let kept = fsx::read_limited(&path, files::OWNER_KEY.len_max).map_err(|e| Text::of(&e));
        if let Err(why) = kept.and_then(|b| OwnerKeyFile::from_bytes(&b).map(|_| ()).map_err(|e| Text::of(&e))) {
            let what = t!("{}: {why}; a copy is stored on a target as owner-key.json", path.display());
            self.find(None, None, None, what, true);
        }
        for path in [path, self.zone.home.recovery_kit()] {
            let mode = std::fs::metadata(&path).map(|m| m.permissions().mode()).unwrap_or(0);
            if mode & 0o077 != 0 {
                let what = t!("{} is readable by other users: run chmod 600 on it", path.display());
                self.find(None, None, None, what, true);
            }
        }
    }
}
