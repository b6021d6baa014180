//! The targets: folders that are unplugged, full, slow or destroyed.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use zoneward_sectors::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_targets::{
    BeginOptions, Capabilities, IncomingSector, Journals, ObjectName, Op, SectorListing, Target, TargetError,
    TargetReader, Upkeep,
};

use super::log::SharedLog;
use super::{Outcome, World};
use crate::history::{FIRST_NODE, ROTATING, TargetEvent};

/// The sectors that a slow target takes during one command.
const SLOW_SECTORS: u32 = 2;

#[derive(Default)]
pub struct TargetFaults {
    /// The bytes of sectors that each full target can hold.
    sizes: BTreeMap<TargetId, u64>,
    /// The sectors that each slow target has begun during this command.
    slow: BTreeMap<TargetId, u32>,
}

impl TargetFaults {
    pub fn begin_command(&mut self) {
        self.slow.values_mut().for_each(|begun| *begun = 0);
    }
}

impl World {
    fn folder(&self, target: &str) -> PathBuf {
        self.root.join("targets").join(target)
    }

    fn target_id(&self, name: &str) -> Option<TargetId> {
        Some(self.state().targets.values().find(|target| target.name == name)?.id)
    }

    /// The zone's targets that are not destroyed.
    pub fn living_targets(&self) -> Vec<String> {
        let state = self.state();
        let mut names = Vec::from_iter(state.targets.values().map(|target| target.name.clone()));
        names.retain(|name| !self.destroyed_targets.contains(name));
        names.sort();
        names
    }

    pub fn is_plugged(&self, target: &str) -> bool {
        self.folder(target).exists()
    }

    /// Whether it is plugged in, and neither full nor slow.
    pub fn is_healthy(&self, target: &str) -> bool {
        let Some(id) = self.target_id(target) else { return false };
        let faults = self.log.faults.lock();
        self.is_plugged(target) && !faults.sizes.contains_key(&id) && !faults.slow.contains_key(&id)
    }

    /// Returns the line for a shell, if the target has moved.
    fn plug(&self, target: &str, is_in: bool) -> Result<Option<String>> {
        let mut names = [target.to_owned(), format!("{target}.away")];
        if is_in {
            names.reverse();
        }
        let [from, to] = names;
        if !self.folder(&from).exists() {
            return Ok(None);
        }
        fs::rename(self.folder(&from), self.folder(&to))?;
        Ok(Some(format!("mv targets/{from} targets/{to}")))
    }

    /// Lets the oracle look, with exactly these targets plugged in. `look` also gets the lines that have moved them.
    pub fn observe<T>(&mut self, targets: &[String], look: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let script_len = self.script.len();
        let mut moved = Vec::new();
        for target in self.living_targets() {
            let is_wanted = targets.contains(&target);
            if let Some(line) = self.plug(&target, is_wanted)? {
                self.script.push(line);
                moved.push((target, !is_wanted));
            }
        }
        self.log.set_observed(true);
        let seen = look(self);
        self.log.set_observed(false);
        for (target, was_in) in moved {
            self.plug(&target, was_in)?;
        }
        self.script.truncate(script_len);
        seen
    }

    /// The sector files on a target that is plugged in, with their lengths.
    pub fn sector_files(&self, target: &str) -> Result<Vec<(CopyId, u64)>> {
        let url = zoneward_targets::Url::File(self.folder(target));
        Ok(sectors_on(&*zoneward_targets::open(&url, None, None)?)?)
    }

    pub(super) fn swap(&mut self) -> Result<Outcome> {
        if ROTATING.iter().any(|disk| self.target_id(disk).is_none()) {
            return Ok(Outcome::Skipped);
        }
        let [first, second] = ROTATING;
        let is_first_in = self.is_plugged(first);
        let lines = [self.plug(first, !is_first_in)?, self.plug(second, is_first_in)?];
        self.script.extend(lines.into_iter().flatten());
        Ok(Outcome::Done)
    }

    pub(super) fn target_event(&mut self, target: &str, event: &TargetEvent) -> Result<Outcome> {
        let living = self.living_targets();
        let Some(id) = self.target_id(target) else { return Ok(Outcome::Skipped) };
        if self.destroyed_targets.contains(target) {
            return Ok(Outcome::Skipped);
        }
        let line = match event {
            TargetEvent::Unplug => self.plug(target, false)?,
            TargetEvent::Fill { spare } if self.is_plugged(target) => {
                let used: u64 = self.sector_files(target)?.iter().map(|(_, len)| len).sum();
                self.log.faults.lock().sizes.insert(id, used + spare);
                Some(format!("# The disk of target {target} has {spare} bytes left."))
            }
            TargetEvent::Throttle => {
                self.log.faults.lock().slow.insert(id, 0);
                Some(format!(
                    "# From now on, target {target} stops responding after {SLOW_SECTORS} sectors of each command."
                ))
            }
            TargetEvent::Repair if !self.is_healthy(target) => {
                let mut faults = self.log.faults.lock();
                faults.sizes.remove(&id);
                faults.slow.remove(&id);
                Some(self.plug(target, true)?.unwrap_or_else(|| format!("# Target {target} works normally again.")))
            }
            TargetEvent::Destroy if self.has_other_permanent(&living, target) => {
                let plugged = self.plug(target, true)?;
                self.script.extend(plugged);
                fs::remove_dir_all(self.folder(target))?;
                self.destroyed_targets.insert(target.to_owned());
                Some(format!("rm -r targets/{target}"))
            }
            TargetEvent::Rehearse => return Ok(Outcome::Done),
            TargetEvent::Recover if self.state().nodes.len() == 1 && self.is_plugged(target) => {
                return self.recover(target);
            }
            _ => None,
        };
        let Some(line) = line else { return Ok(Outcome::Skipped) };
        self.script.push(line);
        Ok(Outcome::Done)
    }

    fn has_other_permanent(&self, living: &[String], target: &str) -> bool {
        let state = self.state();
        let stays = |name: &String| state.targets.values().any(|it| it.name == *name && !it.leaving);
        living.iter().any(|other| other != target && !ROTATING.contains(&&**other) && stays(other))
    }

    /// The arguments that recover a state directory from a target.
    pub fn recovery_args(&self, target: &str) -> Vec<String> {
        let folder = self.folder(target).display().to_string();
        let words = self.root.join("words").display().to_string();
        let args = ["recover", "--target", &folder, "--passphrase-file", &words, "--state-only", "--api", "off"];
        args.map(str::to_owned).into()
    }

    /// Loses the state directory of the only node. It is put back if the recovery is refused.
    fn recover(&mut self, target: &str) -> Result<Outcome> {
        let home = self.home(FIRST_NODE);
        let lost = self.home("lost");
        let voter = zoneward_zone::Zone::read_only_without_targets(&home)?.identity().clone();
        let state = self.state();
        self.log.end();
        fs::rename(&home, &lost)?;
        let mut args = self.recovery_args(target);
        args.extend(["--node-name", FIRST_NODE].map(str::to_owned));
        let script_len = self.script.len();
        self.script.push("rm -r state/nas    # The file `words` has the 24 words of the recovery kit.".to_owned());
        let outcome = self.command(FIRST_NODE, &args, None)?;
        if !matches!(&outcome, Outcome::Typed(typed) if matches!(typed.code, 0 | 3)) {
            self.script.truncate(script_len);
            if home.exists() {
                fs::remove_dir_all(&home)?;
            }
            fs::rename(&lost, &home)?;
            self.log.begin((*state).clone(), &home, voter);
            return Ok(Outcome::Skipped);
        }
        fs::remove_dir_all(&lost)?;
        self.script.push("export ZONEWARD_PASSPHRASE_FILE=$D/words".to_owned());
        self.terminal.passphrase_file = Some(self.root.join("words"));
        if let Outcome::Typed(typed) = self.command(FIRST_NODE, &["recover", "--finish"].map(str::to_owned), None)? {
            ensure!(typed.code == 0, "the recovery cannot be finished: {}", typed.output);
        }
        self.take_over_state()?;
        Ok(outcome)
    }
}

fn sectors_on(target: &dyn Target) -> Result<Vec<(CopyId, u64)>, TargetError> {
    let mut all = Vec::new();
    for alias in target.list_zones()? {
        all.extend(target.list(alias)?.sectors);
    }
    Ok(all)
}

pub struct FaultyTarget {
    pub log: Arc<SharedLog>,
    pub inner: Arc<dyn Target>,
}

impl FaultyTarget {
    /// The target, unless the command was killed or the target has stopped responding.
    fn reach(&self, op: Op) -> Result<&dyn Target, TargetError> {
        let is_silent = self.log.faults.lock().slow.get(&self.id()).is_some_and(|begun| *begun > SLOW_SECTORS);
        if is_silent || self.log.is_cut() {
            return Err(TargetError::Unreachable { op, what: self.describe(), reason: "timed out".into() });
        }
        Ok(&*self.inner)
    }

    /// `None` if the target is not full.
    fn free_bytes(&self) -> Option<u64> {
        let size = *self.log.faults.lock().sizes.get(&self.id())?;
        Some(size.saturating_sub(sectors_on(&*self.inner).ok()?.iter().map(|(_, len)| len).sum()))
    }
}

impl Target for FaultyTarget {
    fn id(&self) -> TargetId {
        self.inner.id()
    }

    fn describe(&self) -> String {
        self.inner.describe()
    }

    fn capabilities(&self) -> Capabilities {
        // The space of the RAM disk depends on the machine.
        Capabilities { free_bytes: Some(self.free_bytes().unwrap_or(1 << 40)), ..self.inner.capabilities() }
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        if let Some(begun) = self.log.faults.lock().slow.get_mut(&self.id()) {
            *begun += 1;
        }
        let inner = self.reach(Op::Open)?.begin(alias, copy, how)?;
        // A real disk has its reserve for those.
        let len_max = if how.urgent { None } else { self.free_bytes() };
        Ok(Box::new(LimitedSector { inner, len_max: len_max.unwrap_or(u64::MAX) }))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.reach(Op::Discard)?.discard_incoming(alias, copy)
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        self.reach(Op::List)?.list_incoming(alias)
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        self.reach(Op::Read)?.reader(alias, copy)
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        self.reach(Op::List)?.list(alias)
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        self.reach(Op::List)?.list_zones()
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.reach(Op::Remove)?.remove(alias, copy)
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        self.reach(Op::PutObject)?.put_object(alias, name, bytes)
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        self.reach(Op::GetObject)?.get_object(alias, name, limit)
    }

    fn journals(&self) -> &dyn Journals {
        self.inner.journals()
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self.inner.upkeep()
    }
}

struct LimitedSector {
    inner: Box<dyn IncomingSector>,
    len_max: u64,
}

impl IncomingSector for LimitedSector {
    fn offset(&self) -> u64 {
        self.inner.offset()
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        if offset + bytes.len() as u64 > self.len_max {
            return Err(TargetError::Full {
                op: Op::Write,
                what: "a sector".into(),
                source: ErrorKind::StorageFull.into(),
            });
        }
        self.inner.write_at(offset, bytes)
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        self.inner.seal(len)
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        self.inner.abandon()
    }
}
