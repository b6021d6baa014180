//! Restores each kind of row, after the user has agreed: folders, databases, Compose projects, machines, the store and
//! mirrors.
//!
//! Order matters, because a program that starts without its data may do harm. So a project waits for the folders, and a
//! mirrored program for folders, projects and databases. A database that runs in a project is loaded by that project's
//! step.
//!
//! A step that fails leaves its row on the list, and can be retried. A database with tables is replaced only inside a
//! project that was just restored and has not been used, and only by a backup that is newer than its volume's.

mod store;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_model::commands::Command;
use zoneward_model::records::Source;
use zoneward_model::sources::consistency::ReadOptions;
use zoneward_restore::RestoreOptions;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::recover::pending_items::{PendingItem, PendingItemKind, was_allowed};
use zoneward_restore::stored_files::CheckpointFiles;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sources::kinds::database::{address_of, await_answer};
use zoneward_sources::kinds::docker::application::StoredApplication;
use zoneward_sources::kinds::shared::server_address::{ServerAddress, ServerLogin};
use zoneward_sources::workload_restore::LoadRequest;
use zoneward_sources::{ReadingDevice, admit};
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceRecords, LostItem, PrivateSettings};

use super::{PendingRestorePlan, ReplacementUi, is_for, settle};
use crate::errors::convert::doubt_text;
use crate::errors::{Failure, exit, table};
use crate::health::issues::not_back_rows;
use crate::paths::source_paths::no_source;
use crate::paths::stored_names::{DeviceScope, view_of};
use crate::restore::{CheckedRestore, FileSelection, RestorePlace, exit_code};
use crate::sources::consent::{AllowRequest, allow};
use crate::text::escape::one_line;
use crate::text::units::show_path;
use crate::workloads::{DroppableDatabases, RestoredWorkload, WorkloadProgress, restore_workload};
use crate::zone::recover::ransomware;
use crate::{OpContext, OpOutcome, mirrors, moments};

struct Steps<'a> {
    zone: &'a mut Zone,
    rest: &'a PendingRestorePlan,
    heir: &'a dyn ReplacementUi,
    /// The worst exit code so far.
    code: i32,
    /// The folder of this step, if its corruption is to be undone.
    to_undo: Vec<Source>,
}

/// Takes the steps that a person has agreed to. Returns the exit code.
pub fn run(zone: &mut Zone, rest: &PendingRestorePlan, heir: &dyn ReplacementUi) -> Result<i32, Failure> {
    crate::zone::recover::refuse_while_pending(zone.home.dir())?;
    if let Some(keys) = &rest.owner {
        zone.use_owner_keys(keys.clone());
    }
    let mut steps = Steps { zone, rest, heir, code: exit::OK, to_undo: Vec::new() };
    for row in &rest.rows {
        let open = not_back_rows(steps.zone);
        // A project loads the databases that run in it.
        let is_inner = rest.rows.iter().any(|project| open.contains(project) && runs_in(steps.zone, row, project));
        if !open.contains(row) || is_inner {
            continue;
        }
        let name = one_line(&show_path(&row.name));
        let awaited = open.iter().find(|other| is_for(steps.zone, other) && must_wait(row.part, other.part));
        let taken = match awaited {
            Some(other) => {
                heir.warn(&t!("{name} is waiting until {} is restored", one_line(&show_path(&other.name))));
                Ok(())
            }
            None => steps.take(row),
        };
        match taken {
            Err(failure) if failure.exit == exit::INTERRUPTED => return Err(failure),
            Err(failure) => {
                heir.report_failure(&failure);
                steps.code = steps.code.max(exit::INCOMPLETE);
            }
            Ok(()) => {}
        }
    }
    Ok(steps.code)
}

/// Whether a row of one kind must wait until a row of another kind is restored.
fn must_wait(part: PendingItemKind, other: PendingItemKind) -> bool {
    match part {
        PendingItemKind::Project => other == PendingItemKind::Folder,
        PendingItemKind::Program => {
            matches!(other, PendingItemKind::Folder | PendingItemKind::Project | PendingItemKind::Database)
        }
        _ => false,
    }
}

/// Whether a database's own backup is newer than the backup of the volume that holds its files. If so, it may replace
/// the volume's data. `own_ms` is `None` without such a backup, and `volume_ms` if no stored volume has the files.
fn is_newer_than_volume(own_ms: Option<u64>, volume_ms: Option<u64>, is_continuous: bool) -> bool {
    match (own_ms, volume_ms) {
        (None, _) => false,
        (Some(_), None) => true,
        // A log goes on to the end of a backup that it shares with the project, so it counts as a little later.
        (Some(own_ms), Some(volume_ms)) if is_continuous => own_ms + 1 > volume_ms,
        (Some(own_ms), Some(volume_ms)) => own_ms > volume_ms,
    }
}

fn source_of(zone: &Zone, row: &PendingItem) -> Result<Source, Failure> {
    let source = match &row.item {
        LostItem::Content(id) | LostItem::Consent(id) | LostItem::Mirror(id) => zone.state().sources.get(id),
        _ => None,
    };
    source.cloned().ok_or_else(|| no_source(&show_path(&row.name)))
}

/// The container of a project in which a row's database ran.
fn container_of(zone: &Zone, database: &PendingItem, project: &PendingItem) -> Option<String> {
    if database.part != PendingItemKind::Database || project.part != PendingItemKind::Project {
        return None;
    }
    let source = source_of(zone, database).ok()?;
    let address = address_of(&source).ok()?;
    with_application(zone, project, &RestoreProgress::default(), |it, _| Ok(it.container_at(&address))).ok()?
}

fn runs_in(zone: &Zone, database: &PendingItem, project: &PendingItem) -> bool {
    container_of(zone, database, project).is_some()
}

/// A project and the databases in its containers are restored together, whichever was named.
pub(super) fn add_partners(zone: &Zone, named: &mut Vec<PendingItem>) {
    let all = Vec::from_iter(not_back_rows(zone).into_iter().filter(|row| is_for(zone, row)));
    // First the projects of the named databases, then the databases of all those projects.
    let is_new_project = |new: &&PendingItem| !named.contains(new) && named.iter().any(|old| runs_in(zone, old, new));
    let projects = Vec::from_iter(all.iter().filter(is_new_project).cloned());
    named.extend(projects);
    let is_new_database = |new: &&PendingItem| !named.contains(new) && named.iter().any(|old| runs_in(zone, new, old));
    let databases = Vec::from_iter(all.iter().filter(is_new_database).cloned());
    named.extend(databases);
    named.sort();
}

/// Opens the newest backup of a row's Compose project for `work`, which also gets the time of that backup.
pub(super) fn with_application<T>(
    zone: &Zone,
    row: &PendingItem,
    progress: &RestoreProgress,
    work: impl FnOnce(&StoredApplication<'_>, u64) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let source = source_of(zone, row)?;
    let checkpoint = zone.state().find_checkpoint("latest")?;
    let files = CheckpointFiles { zone, checkpoint: checkpoint.id, threads: crate::process::machine::threads() };
    let application = StoredApplication::open(&source, &files, progress)?;
    let as_of_ms = checkpoint.content_of(source.id).map_or(0, |task| task.as_of_ms);
    work(&application, as_of_ms)
}

pub(super) fn size_of_disk(records: &DeviceRecords, row: &PendingItem) -> u64 {
    let LostItem::Disk(path) = &row.item else { return 0 };
    records.loss(row.lost).and_then(|loss| loss.disks.get(path)).copied().unwrap_or(0)
}

pub(super) fn take_people(private: &PrivateSettings, heir: &dyn ReplacementUi) -> Result<(), Failure> {
    let names = match &private.console {
        Some(console) => heir.take_people(console)?.join(", "),
        None => String::new(),
    };
    if names.is_empty() {
        heir.say(&t!("restored the console password"));
    } else {
        heir.say(&t!("these people can sign in with their old passwords: {}", one_line(&names)));
    }
    Ok(())
}

/// The newest state of a source: a recovery point, or else the newest backup.
struct LatestSourceState {
    view: Option<ZoneAtTime>,
    backup: CheckpointId,
}

impl LatestSourceState {
    /// The zone and the checkpoint to read it from.
    fn of<'z>(&'z self, own: &'z Zone) -> (&'z Zone, CheckpointId) {
        match &self.view {
            Some(view) => (&view.zone, view.checkpoint),
            None => (own, self.backup),
        }
    }
}

impl Steps<'_> {
    /// Runs an operation, and shows its warnings.
    fn operate<T>(
        &mut self,
        operation: impl FnOnce(&OpContext) -> Result<OpOutcome<T>, Failure>,
    ) -> Result<T, Failure> {
        let heir = self.heir;
        let OpOutcome { value, warnings } =
            operation(&OpContext::of_zone(self.zone, || Some(heir.daemon()?.reports.into())))?;
        for warning in &warnings {
            heir.warn(warning);
        }
        Ok(value)
    }

    fn watched<T>(
        &self,
        row: &PendingItem,
        work: impl FnOnce(&WorkloadProgress) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut work = Some(work);
        let mut done = None;
        self.heir.watch(&show_path(&row.name), &mut |watch| done = work.take().map(|work| work(watch)));
        done.unwrap_or_else(|| Err(Failure::new(table::INTERRUPTED, "interrupted")))
    }

    fn take(&mut self, row: &PendingItem) -> Result<(), Failure> {
        self.to_undo.clear();
        let is_back = match row.part {
            PendingItemKind::People => {
                if let Some(private) = self.rest.opened.get(&row.lost) {
                    take_people(private, self.heir)?;
                }
                true
            }
            PendingItemKind::Folder => self.restore(row)?,
            PendingItemKind::Project => {
                self.project(row)?;
                true
            }
            PendingItemKind::Database => {
                self.database(row)?;
                true
            }
            PendingItemKind::Machine => {
                self.machine(row)?;
                true
            }
            PendingItemKind::StoreDisk => {
                self.disk(row)?;
                true
            }
            PendingItemKind::Bucket => self.await_store(row)? && self.restore(row)?,
            PendingItemKind::Program | PendingItemKind::Mirror => self.mirror(row)?,
            _ => true,
        };
        if is_back {
            self.finish(row)?;
            self.code = self.code.max(ransomware::undo(self.heir, self.zone, &self.to_undo)?);
        }
        Ok(())
    }

    /// Allows the source of a restored row, and takes the row off the list. Only now may a backup read the source.
    fn finish(&mut self, row: &PendingItem) -> Result<(), Failure> {
        if matches!(row.item, LostItem::Content(_) | LostItem::Consent(_)) && row.part != PendingItemKind::Bucket {
            self.allow(row)?;
        }
        settle(self.zone, row, &row.item)?;
        let name = one_line(&show_path(&row.name));
        match row.part {
            PendingItemKind::People | PendingItemKind::Consent => {}
            PendingItemKind::StoreDisk => self.heir.say(&t!("the store uses its disk in {name} again")),
            PendingItemKind::Program => self.heir.say(&t!("the daemon will start the program of {name} again")),
            PendingItemKind::Mirror => self.heir.say(&t!("the daemon will fill the mirror in {name}")),
            _ => self.heir.say(&t!("restored {name}")),
        }
        Ok(())
    }

    /// Allows a source as the user has seen it, if the lost node had allowed that.
    fn allow(&mut self, row: &PendingItem) -> Result<(), Failure> {
        let source = source_of(self.zone, row)?;
        let records = DeviceRecords::read(self.zone.home.dir());
        let is_agreed =
            was_allowed(ReadingDevice::of(self.zone), &records, &source) && self.rest.has_shown(self.zone, &source);
        if !is_agreed {
            return Ok(());
        }
        self.operate(|cx| allow(cx, AllowRequest { source: Some(source.id), folder: None, with_commands: true }))?;
        settle(self.zone, row, &LostItem::Consent(source.id))
    }

    /// Finds the newest state of a row's source, warns of its gaps and its corruption, and asks whether to undo that.
    fn newest(&mut self, row: &PendingItem) -> Result<LatestSourceState, Failure> {
        let checkpoint = self.zone.state().find_checkpoint("latest")?.id;
        let when = moments::when(self.zone.state(), "latest", None)?;
        let name = path_of(&row.name).to_owned();
        let view = view_of(self.zone, checkpoint, when, &[name], DeviceScope::One, self.heir)?;
        if let Some(view) = &view {
            let taken = moments::TakenView::all(view.zone.state(), self.zone.node(), &view.taken);
            for warning in taken.iter().flat_map(|it| it.warnings()) {
                self.heir.warn(&warning);
            }
            for doubt in &view.doubts {
                self.heir.warn(&doubt_text(&doubt.why));
            }
        }
        self.code = self.code.max(moments::exit_code(view.as_ref(), exit::OK));
        self.to_undo =
            ransomware::announce(self.heir, self.zone, checkpoint, view.as_ref(), &[&source_of(self.zone, row)?])?;
        self.to_undo.retain(|source| ransomware::wants_undo(self.heir, self.zone, source));
        Ok(LatestSourceState { view, backup: checkpoint })
    }

    /// Restores a folder or a bucket in place. `false` if files are missing.
    fn restore(&mut self, row: &PendingItem) -> Result<bool, Failure> {
        let newest = self.newest(row)?;
        let (zone, checkpoint) = newest.of(self.zone);
        let selection = FileSelection::of_paths(zone, checkpoint, &[path_of(&row.name).to_owned()])?;
        let options = RestoreOptions { other_disk: true, ..RestoreOptions::default() };
        let report = self
            .heir
            .restore(zone, &CheckedRestore::new(zone, checkpoint, selection, RestorePlace::Own, options, self.heir)?)?;
        self.code = self.code.max(exit_code(&report));
        Ok(report.failed_count == 0)
    }

    fn load(
        &self,
        (zone, checkpoint): (&Zone, CheckpointId),
        source: &Source,
        room: DroppableDatabases,
        watch: &WorkloadProgress,
    ) -> Result<RestoredWorkload, Failure> {
        let name = &String::from_utf8_lossy(&source.path);
        let files = &CheckpointFiles { zone, checkpoint, threads: crate::process::machine::threads() };
        // The original of a machine is gone, so it keeps its addresses.
        let load = LoadRequest { into: name, table: None, as_stored: true, overwrite: false, room, files };
        let OpOutcome { value, warnings } =
            restore_workload(zone, checkpoint, name, watch, |workload_restore| workload_restore.restore_into(&load))?;
        for warning in &warnings {
            self.heir.warn(warning);
        }
        Ok(value)
    }

    fn database(&mut self, row: &PendingItem) -> Result<(), Failure> {
        self.allow(row)?;
        let source = source_of(self.zone, row)?;
        let newest = self.newest(row)?;
        let loaded =
            self.watched(row, |watch| self.load(newest.of(self.zone), &source, DroppableDatabases::Empty, watch));
        let again = t!("zoneward recover --rest {}", crate::i18n::next_commands::path(&row.name));
        match loaded {
            Ok(_) => Ok(()),
            Err(failure) if failure.is(table::DESTINATION_EXISTS) => {
                Err(failure.help(t!("drop it if its application has only just created it. Then: {again}")))
            }
            Err(failure) if failure.is(table::TOOL_FAILED) => {
                Err(failure.help(t!("install its server and start it. Then: {again}")))
            }
            Err(failure) => Err(failure),
        }
    }

    fn machine(&mut self, row: &PendingItem) -> Result<(), Failure> {
        let source = source_of(self.zone, row)?;
        let newest = self.newest(row)?;
        self.watched(row, |watch| {
            let RestoredWorkload::Machine(machine) =
                self.load(newest.of(self.zone), &source, DroppableDatabases::None, watch)?
            else {
                return Ok(());
            };
            machine.fill(&watch.read).map_err(|e| e.of(&source.path))?;
            Ok(machine.finish().map_err(|e| e.of(&source.path))?)
        })
    }

    fn on_application<T>(
        &self,
        row: &PendingItem,
        work: impl FnOnce(&StoredApplication<'_>, u64) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.watched(row, |watch| with_application(self.zone, row, &watch.files, work))
    }

    /// Restores a Compose project's volumes and containers, loads its databases, and starts it.
    fn project(&mut self, row: &PendingItem) -> Result<(), Failure> {
        let source = source_of(self.zone, row)?;
        let id = source.id;
        ransomware::announce(self.heir, self.zone, self.zone.state().find_checkpoint("latest")?.id, None, &[&source])?;
        // Neither step may be taken twice, so each is recorded as soon as it is done.
        for item in [LostItem::Volumes(id), LostItem::Containers(id)] {
            let records = DeviceRecords::read(self.zone.home.dir());
            if let Some(loss) = records.loss(row.lost)
                && loss.settled.contains(&item)
            {
                continue;
            }
            let done = self.on_application(row, |application, _| {
                let warnings =
                    if item == LostItem::Volumes(id) { application.unpack()? } else { application.create()? };
                Ok(warnings)
            });
            let warnings = match done {
                Err(failure) if failure.is(table::DESTINATION_EXISTS) => {
                    let help = "if it contains nothing that you need, remove it: docker compose down --volumes";
                    return Err(failure.help(help));
                }
                done => done?,
            };
            for warning in &warnings {
                self.heir.warn(warning);
            }
            settle(self.zone, row, &item)?;
        }
        let open = not_back_rows(self.zone);
        let open_rows = self.rest.rows.iter().filter(|other| open.contains(other));
        let inner = Vec::from_iter(open_rows.filter_map(|other| Some((other, container_of(self.zone, other, row)?))));
        let all = self.zone.state().sources.values().filter(|source| source.is_on(self.zone.node()));
        let addresses = Vec::from_iter(all.filter_map(|source| address_of(source).ok()));
        // True if no container has run yet, apart from the database servers that this step starts itself.
        let is_unused = self.on_application(row, |application, _| {
            let servers = Vec::from_iter(addresses.iter().filter_map(|address| application.container_at(address)));
            Ok(application.is_unused_but(&Vec::from_iter(servers.iter().map(String::as_str)))?)
        })?;
        for (database, container) in inner {
            self.inner_database(row, (database, &container), is_unused)?;
            self.finish(database)?;
        }
        self.on_application(row, |application, _| Ok(application.start()?))
    }

    /// Starts only the container of a database. Its own backup replaces the volume's, unless that is newer.
    fn inner_database(
        &mut self,
        project: &PendingItem,
        (row, container): (&PendingItem, &str),
        is_unused: bool,
    ) -> Result<(), Failure> {
        self.allow(row)?;
        admit(ReadingDevice::of(self.zone), &source_of(self.zone, row)?)?;
        let (name, volume_ms) = self.on_application(project, |application, as_of_ms| {
            let name = application.start_one(container)?;
            let volume_ms = if application.holds_data_of(container)? { Some(as_of_ms) } else { None };
            Ok((name, volume_ms))
        })?;
        if name != container && matches!(address_of(&source_of(self.zone, row)?), Ok(ServerAddress::Container(_))) {
            self.follow_container(row, name)?;
        }
        let source = source_of(self.zone, row)?;
        let newest = self.newest(row)?;
        let (zone, checkpoint) = newest.of(self.zone);
        let stored_ms =
            zone.state().checkpoints.get(&checkpoint).and_then(|c| c.content_of(source.id)).map(|task| task.as_of_ms);
        let moment_ms = newest.view.as_ref().and_then(ZoneAtTime::moment_ms);
        let own_ms = [moment_ms, stored_ms].into_iter().flatten().max();
        let is_newer = is_newer_than_volume(own_ms, volume_ms, source.continuous);
        let room = if is_newer && is_unused { DroppableDatabases::All } else { DroppableDatabases::Empty };
        let loaded = self.watched(row, |watch| {
            await_answer(&admit(ReadingDevice::of(self.zone), &source)?, &watch.files.stop)
                .map_err(|e| e.of(&source.path))?;
            self.load((zone, checkpoint), &source, room, watch)
        });
        match loaded {
            Err(failure) if failure.is(table::DESTINATION_EXISTS) && volume_ms.is_some() => {
                if is_newer {
                    self.heir.warn(&t!(
                        "{0} now has the data from its volume, but its own backup is newer: drop its databases, then \
                         zoneward restore latest:{0} --into {0}",
                        show_path(&source.path)
                    ));
                }
                Ok(())
            }
            loaded => loaded.map(drop),
        }
    }

    /// Points a database's source at its container's new name. Another version of Compose may name it differently.
    fn follow_container(&mut self, row: &PendingItem, name: String) -> Result<(), Failure> {
        let source = source_of(self.zone, row)?;
        let user = source.reading.from.as_deref().and_then(|from| ServerLogin::parse(from).ok()?.user);
        let from = format!("{}{}", user.map(|user| user + "@").unwrap_or_default(), ServerAddress::Container(name));
        let reading = ReadOptions { from: Some(from.clone()), ..source.reading.clone() };
        let moved = Source { reading: reading.clone(), ..source };
        zoneward_sources::consent::allowed::allow_workload(self.zone.home.dir(), self.zone.node(), &moved)?;
        self.zone.propose(Command::SetReading { source: moved.id, reading })?;
        self.heir.say(&t!("{} is read from {from} from now on", show_path(&moved.path)));
        Ok(())
    }

    /// Gives this node a lost one's mirror, or the program of its live folder. `false` until the live node is
    /// recovered.
    fn mirror(&mut self, row: &PendingItem) -> Result<bool, Failure> {
        let source = source_of(self.zone, row)?;
        let name = show_path(&row.name);
        let heir = self.heir;
        let state = self.zone.state();
        // A source that has mirrors could not be given to that node's successor.
        if let Some(live) = source.live_device()
            && !state.nodes.contains_key(&live)
            && source.mirrors.is_empty()
        {
            heir.warn(&t!("{name} is waiting until {} is restored", state.label(live)));
            return Ok(false);
        }
        if DeviceRecords::read(self.zone.home.dir()).settings(row.lost, self.zone.owner().sign_public()).is_none() {
            heir.warn(&t!(
                "no settings for {name} were saved by the lost node. If it had a program: zoneward mirror set --help"
            ));
        }
        let settings =
            self.rest.opened.get(&row.lost).and_then(|it| it.mirrors.get(&source.id)).cloned().unwrap_or_default();
        let progress = RestoreProgress { stop: crate::process::interrupt::stop(), ..RestoreProgress::default() };
        let watch = mirrors::MirrorObserver { progress: &progress, say: &|line| heir.say(&line) };
        self.operate(|cx| mirrors::inherit(cx, (source.id, path_of(&row.name)), &settings, &watch))?;
        Ok(true)
    }
}

fn path_of(name: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_backup_of_a_database_replaces_the_data_of_its_volume() {
        // The times of its own backup and of the volume's, and the answers without and with a continuous log.
        for (own_ms, volume_ms, expected) in [
            (None, None, [false, false]),
            (None, Some(5), [false, false]),
            (Some(5), None, [true, true]),
            (Some(4), Some(5), [false, false]),
            (Some(5), Some(5), [false, true]),
            (Some(6), Some(5), [true, true]),
        ] {
            let is_newer = [false, true].map(|is_continuous| is_newer_than_volume(own_ms, volume_ms, is_continuous));
            assert_eq!(is_newer, expected, "{own_ms:?} {volume_ms:?}");
        }
    }
}
