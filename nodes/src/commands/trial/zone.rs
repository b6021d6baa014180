//! `try --zone`: a zone of three loses one node and a copy, and the files are still restored.
//!
//! Each line is printed only after the zone's state, or the files on the disk, have shown what it claims.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointState, Copy, State};
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::text::units::{bytes, duration, plural};
use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::CheckpointId;
use zoneward_targets::{DirectoryTarget, Url};

use super::comparison::is_same;
use super::devices::{TrialDaemon, TrialDevice};
use super::wait::wait_for;
use super::{WorkFolder, failed};
use crate::output::Out;

const DEVICES: [&str; 3] = ["nas", "desktop", "laptop"];
const TARGETS: [&str; 2] = ["disk-1", "disk-2"];
/// At this speed the sample takes over a minute. So the packer is caught at work, however slow this machine is.
const SLOW_UPLOAD: &str = "256KiB";
/// Bytes for the sample, its two copies, restored files, state directories and target reserves.
const SPACE: u64 = 200 << 20;

pub(super) fn trial(out: Out, work: Option<&Path>) -> Result<i32, Failure> {
    // From here on Ctrl-C ends a wait, so that the daemons are gone before the prompt is back.
    zoneward_ops::process::interrupt::stop();
    let begun = Instant::now();
    let work = WorkFolder::create(out, work, None)?;
    need_space(&work)?;
    let sample = Sample::write(&work.join("files")).map_err(|e| failed(&t!("the work folder cannot be used"), e))?;
    let mut trial = Trial { out, work: &work, sample, daemons: Vec::new() };
    let home = trial.run().map_err(|failure| match failure.is(table::TRIAL_FAILED) {
        true => failure.help(t!("the log of each node is in {}", work.dir.display())),
        false => failure,
    })?;
    out.say(t!("8. stopped the nodes. Total time: {}", duration(begun.elapsed().as_secs_f64())));
    out.say("");
    out.say(t!("the log of each node is in {}", work.dir.display()));
    work.conclude(&home, &work.join(TARGETS[0]), true);
    Ok(0)
}

/// A full disk would look like a zone that fails.
fn need_space(work: &WorkFolder) -> Result<(), Failure> {
    match crate::disk_full::room(&work.dir) {
        Some(free) if free < SPACE => {
            let why = t!("the trial needs {}, and its disk has {} free", bytes(SPACE), bytes(free));
            Err(failed(&t!("the work folder cannot be used"), why).help("choose a different --work DIR"))
        }
        _ => Ok(()),
    }
}

/// The stored copies of the sectors with the sample's content.
fn data_copies(state: &State) -> impl Iterator<Item = &Copy> {
    state.copies.values().filter(|c| c.is_stored() && state.sectors.get(&c.sector).is_some_and(|s| !s.system))
}

/// Whether each sealed sector has a stored copy on each target.
fn is_on_each_target(state: &State) -> bool {
    let has = |sector, target| state.copies.values().any(|c| c.is_stored() && c.sector == sector && c.target == target);
    let mut sealed = state.sectors.values().filter(|sector| sector.is_sealed());
    sealed.all(|sector| state.targets.keys().all(|target| has(sector.id, *target)))
}

fn file_of(state: &State, copy: &Copy) -> Option<PathBuf> {
    let Ok(Url::File(dir)) = state.targets.get(&copy.target)?.url.parse() else { return None };
    Some(dir.join(DirectoryTarget::path_of(copy.alias, copy.id)))
}

struct Trial<'a> {
    out: Out,
    work: &'a WorkFolder,
    sample: Sample,
    /// The nodes that are alive.
    daemons: Vec<TrialDaemon<'a>>,
}

impl Trial<'_> {
    /// Returns the state directory of a surviving node.
    fn run(&mut self) -> Result<PathBuf, Failure> {
        self.form_zone()?;
        let checkpoint = self.kill_packer()?;
        self.finish_backup(checkpoint)?;
        self.lose_copy()?;
        self.restore()?;
        let home = self.daemons[0].device.home();
        TrialDaemon::stop_all(std::mem::take(&mut self.daemons))?;
        Ok(home)
    }

    fn form_zone(&mut self) -> Result<(), Failure> {
        let [first, others @ ..] = DEVICES.map(|name| TrialDevice { name, work: self.work });
        drop(self.work.new_zone(&first.home(), first.name, &TARGETS.map(|name| self.work.join(name)))?);
        // Else a laptop on battery would not rebuild anything.
        first.run(&["schedule", "conditions", "--battery", "run", "--metered", "run"])?;
        first.run(&["schedule", "limit", "--window", "00:00-24:00", "--upload", SLOW_UPLOAD])?;
        self.daemons.push(first.start()?);
        for device in others {
            device.join(&self.daemons[0].device)?;
            self.daemons.push(device.start()?);
        }
        for daemon in &self.daemons {
            wait_for(&t!("not all nodes became voting nodes"), || {
                Ok((daemon.voters()? == DEVICES.len()).then_some(()))
            })?;
        }
        self.out.say(t!("1. three daemons ({}) form a zone with two targets", Text::join(DEVICES.iter(), ", ")));
        Ok(())
    }

    /// The index in `daemons` of the node that is packing.
    fn packer(&self) -> Result<Option<usize>, Failure> {
        for (i, daemon) in self.daemons.iter().enumerate() {
            if daemon.is_packing()? {
                return Ok(Some(i));
            }
        }
        Ok(None)
    }

    /// Starts a backup, and kills the node that packs it. Returns that backup.
    fn kill_packer(&mut self) -> Result<CheckpointId, Failure> {
        let backup = ["backup", "--shared", "--copies", "2"].map(OsStr::new);
        let mut caller = self.daemons[0].device.begin(&[&backup[..], &[self.sample.dir.as_os_str()]].concat())?;
        let (at, checkpoint) = wait_for(&t!("no node started the backup"), || {
            caller.check()?;
            let Some(at) = self.packer()? else { return Ok(None) };
            Ok(self.daemons[at].state()?.running().map(|checkpoint| (at, checkpoint.id)))
        })?;
        let packer = self.daemons.remove(at);
        let name = packer.device.name;
        let pid = packer.pid();
        let files = plural(self.sample.files.len() as u64, "file", "files");
        self.out.say(t!("2. {name} is backing up {files} ({})", bytes(self.sample.bytes)));
        // The command dies too: nothing but the zone's own state knows of the backup now.
        drop(caller);
        drop(packer);
        self.out.say(t!("3. killed {name} during the backup (kill -9 {pid})"));
        Ok(checkpoint)
    }

    fn finish_backup(&self, checkpoint: CheckpointId) -> Result<(), Failure> {
        let killed = Instant::now();
        let successor = &self.daemons[wait_for(&t!("no other node took over the backup"), || self.packer())?];
        let pause = duration(killed.elapsed().as_secs_f64());
        successor.device.run(&["schedule", "limit", "--clear"])?;
        for daemon in &self.daemons {
            wait_for(&t!("the backup did not finish"), || {
                let state = daemon.state()?;
                let is_done = state.checkpoints.get(&checkpoint).is_some_and(|c| c.state == CheckpointState::Published);
                Ok((is_done && is_on_each_target(&state)).then_some(()))
            })?;
        }
        let name = successor.device.name;
        self.out.say(t!("4. {name} took over after {pause}. The backup is complete, with a copy on each target"));
        Ok(())
    }

    fn lose_copy(&self) -> Result<(), Failure> {
        let daemon = &self.daemons[0];
        let state = daemon.state()?;
        let largest = data_copies(&state).max_by_key(|copy| copy.stored_len);
        let (lost, file) = largest
            .and_then(|copy| Some((copy, file_of(&state, copy)?)))
            .ok_or_else(|| Failure::new(table::TRIAL_FAILED, "the backup did not finish"))?;
        std::fs::remove_file(&file).map_err(|e| failed(&t!("the work folder cannot be used"), e))?;
        // The zone checks each copy once a week. `check` does it now, and only reports.
        daemon.device.begin(&["check"])?.expect_exit(exit::DAMAGE)?;
        self.out.say(t!("5. destroyed a copy ({}) on a target, and a check detected it", bytes(lost.stored_len)));

        for daemon in &self.daemons {
            wait_for(&t!("the zone did not rebuild the copy"), || {
                let state = daemon.state()?;
                let is_new = |c: &&Copy| c.sector == lost.sector && c.target == lost.target && c.id != lost.id;
                Ok(data_copies(&state).find(is_new).and_then(|c| file_of(&state, c)).filter(|file| file.is_file()))
            })?;
        }
        daemon.device.run(&["check", "--read-data"])?;
        self.out.say("6. the zone rebuilt that copy from the other target, and every stored byte is verified");
        Ok(())
    }

    fn restore(&self) -> Result<(), Failure> {
        let device = &self.daemons[self.daemons.len() - 1].device;
        let to = self.work.restored();
        device.run(&[OsStr::new("restore"), OsStr::new("latest"), OsStr::new("--to"), to.as_os_str()])?;
        let differs = |file: &&PathBuf| !is_same(file, &to.join(file.strip_prefix("/").unwrap_or(file)));
        if let Some(file) = self.sample.files.iter().find(differs) {
            return Err(failed(&t!("a restored file differs from its original"), file.display()));
        }
        let files = plural(self.sample.files.len() as u64, "file", "files");
        self.out.say(t!("7. {} restored {files}, each identical to its original byte for byte", device.name));
        Ok(())
    }
}

const PHOTOS: usize = 24;
const PHOTO_LEN: usize = 1 << 20;
const NOTES: usize = 176;

pub(super) struct Sample {
    pub dir: PathBuf,
    pub files: Vec<PathBuf>,
    pub bytes: u64,
}

impl Sample {
    /// Writes large files that do not compress, and small ones that do.
    pub(super) fn write(dir: &Path) -> io::Result<Self> {
        let mut sample = Self { dir: dir.to_owned(), files: Vec::new(), bytes: 0 };
        let mut photo = vec![0; PHOTO_LEN];
        for n in 1..=PHOTOS {
            fill_random(&mut photo);
            sample.add("photos", &format!("{n:03}.raw"), &photo)?;
        }
        for n in 1..=NOTES {
            sample.add("notes", &format!("{n:03}.txt"), format!("{n}\n").repeat(n).as_bytes())?;
        }
        Ok(sample)
    }

    fn add(&mut self, folder: &str, name: &str, content: &[u8]) -> io::Result<()> {
        let folder = self.dir.join(folder);
        std::fs::create_dir_all(&folder)?;
        let file = folder.join(name);
        fsx::write_all_at(&fsx::create_new(&file, 0o600)?, content, 0)?;
        self.files.push(file);
        self.bytes += content.len() as u64;
        Ok(())
    }
}
