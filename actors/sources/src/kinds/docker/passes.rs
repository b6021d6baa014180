//! Reads the folders of a project as one tree. The first pass reads them while the containers run. Then those stop, and
//! the second pass reads only what has changed.

use std::collections::BTreeSet;
use std::io::Cursor;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointKind, InnerMount, RootMount, Source, SourceMounts};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::database::DatabaseCopier;
use zoneward_sectors::scan::diff::{DiffCounts, Differ, EntryChange, GeneratedEntry};
use zoneward_sectors::scan::walk::{LOOK_AT, WalkItem};
use zoneward_sectors::tree::entry::{EntryKind, is_below, path_cmp};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::mounts::probe::is_read;
use zoneward_zone::util::log::chain;

use super::client::{self, Container};
use super::managers::AttachedClients;
use super::pause::ContainerPause;
use super::project::{FOLDER, Project, ProjectRoot, goes_on};
use super::sizes::RootSizes;
use crate::excludes::{left_out, restricted};
use crate::facts::SourceFacts;
use crate::kinds::folder::exclude_rules::FolderRules;
use crate::kinds::folder::mounts::lasting_points;
use crate::kinds::folder::scan::{BaseEntries, FolderScan, survey_by, with_findings};
use crate::kinds::shared::sqlite::SqliteCopier;
use crate::kinds::shared::tool::WaitLimits;
use crate::kinds::shared::workload::{self, ABOUT, ContentStream, GUIDE};
use crate::preparation::snapshot::{self, TakenSnapshot};
use crate::preparation::{PreparedFolder, end_workload, own_kind};
use crate::ready::{SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{CompareMode, ScanFindings, Survey, SurveyBase};
use crate::{Pass, PassPurpose, source_path};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The containers run, and are not going to stop.
    Live,
    Unread,
    FirstPass,
    /// No container may start until all is read.
    Stopped,
    /// The containers run again, and snapshots are read.
    Snapshots,
}

pub(super) struct Passes {
    source: Source,
    home: PathBuf,
    timeouts: WaitLimits,
    project: Project,
    ground: SourceMounts,
    /// Those of the last survey.
    facts: Option<SourceFacts>,
    /// The rules of each root.
    rules: Vec<FolderRules>,
    stage: Stage,
    /// The ids of the containers that could not be paused.
    unheld: Vec<String>,
    // Dropped in this order: the containers start before the command after the source runs.
    pause: Option<ContainerPause>,
    snapshots: Vec<TakenSnapshot>,
    prepared: PreparedFolder,
    /// Copies the SQLite databases of containers that keep running.
    databases: Option<Arc<SqliteCopier>>,
}

impl Passes {
    pub fn new(pass: Pass<'_>, source: &Source, prepared: PreparedFolder, project: Project) -> Result<Self, ZoneError> {
        let ground = checked_mount(pass, source, &project.roots)?;
        if !pass.allow_empty {
            refuse_emptied(pass, source, &project)?;
        }
        let rules = project
            .roots
            .iter()
            .map(|root| Ok(FolderRules::of(pass.zone, source, &root.live)?.within(root.at.as_bytes())));
        let rules = rules.collect::<Result<_, ZoneError>>()?;
        let stage = match !project.waves.is_empty() {
            _ if pass.purpose != PassPurpose::Backup || source.reading.snapshot == SnapshotKind::Off => Stage::Live,
            true => Stage::Unread,
            false => Stage::Stopped,
        };
        let home = pass.zone.home.dir().to_owned();
        let databases = (stage == Stage::Live).then(|| Arc::new(SqliteCopier::new(&home)));
        Ok(Self {
            source: source.clone(),
            home,
            timeouts: WaitLimits::of(source, pass.stop),
            project,
            ground,
            facts: None,
            rules,
            stage,
            unheld: Vec::new(),
            pause: None,
            snapshots: Vec::new(),
            prepared,
            databases,
        })
    }

    fn stop_containers(&mut self) -> Result<(), WorkloadError> {
        // The first pass may have taken hours.
        let all = client::containers(&self.timeouts)?;
        self.project.plan(&all);
        if !self.project.waves.is_empty() {
            let waves = self.project.waves.clone();
            self.pause =
                Some(ContainerPause::begin(&self.home, &self.source.path, &all, waves, self.timeouts.silence)?);
        }
        // One that keeps crashing may have started once more before its stop.
        self.project.writers = self.project.writers_among(client::containers(&self.timeouts)?);
        self.stage = Stage::Stopped;
        // Without root, Docker may be unable to pause.
        let unpaused = self.project.writers.iter().filter(|c| c.is_active() && self.project.pauses(c));
        for container in Vec::from_iter(unpaused.cloned()) {
            self.note(&goes_on(&container));
            for wave in &mut self.project.waves {
                wave.paused.retain(|id| *id != container.id);
            }
            self.unheld.push(container.id);
        }
        if self.has_any_run(&self.project.writers) {
            return Err(started_early());
        }
        match self.take_snapshots() {
            Ok(false) => {}
            Ok(true) => {
                self.start_containers()?;
                self.stage = Stage::Snapshots;
            }
            Err(why) if self.source.reading.snapshot == SnapshotKind::Auto => {
                self.note(&t!("could not create a snapshot, so the containers were stopped for longer: {why}"));
            }
            Err(why) => return Err(WorkloadError::Failed(why)),
        }
        Ok(())
    }

    /// Lets all data be read from snapshots. Returns false if a file system has none.
    fn take_snapshots(&mut self) -> Result<bool, Text> {
        let asked = Some(self.source.reading.snapshot).filter(|kind| *kind != SnapshotKind::Auto);
        let data = self.project.roots.iter().filter(|root| root.is_data);
        let all = data.map(|root| Some((asked.or_else(|| own_kind(&root.live))?, &root.live)));
        let Some(all) = all.collect::<Option<Vec<_>>>() else { return Ok(false) };
        let take = |(kind, live): (_, &PathBuf)| snapshot::take(&self.home, kind, live, self.source.one_file_system);
        self.snapshots = all.into_iter().map(take).collect::<Result<_, _>>().map_err(|e| chain(&e))?;
        Ok(true)
    }

    /// Fails if a container has run since the stop. They are started in any case.
    fn start_containers(&mut self) -> Result<(), WorkloadError> {
        let now = client::containers(&self.timeouts);
        if let Some(Err(e)) = self.pause.take().map(|mut pause| pause.end()) {
            self.prepared.failed += 1;
            self.note(&Text::of(&e));
        }
        if self.has_any_run(&self.project.writers_among(now?)) { Err(started_early()) } else { Ok(()) }
    }

    /// Whether one of these writers runs or has run, though it should be stopped.
    fn has_any_run(&self, now: &[Container]) -> bool {
        let managers = AttachedClients::here();
        let is_as_before = |c: &Container| {
            self.project.writers.iter().any(|w| w.id == c.id && w.state.started_at == c.state.started_at)
        };
        let is_held = |c: &&Container| !self.unheld.contains(&c.id) && (self.project.pauses(c) || managers.let_stop(c));
        now.iter().filter(is_held).any(|c| c.is_active() || !is_as_before(c))
    }

    /// The entries that are on no disk, in path order: two texts, and the folders above the roots.
    fn made(&self) -> Vec<(String, Option<String>)> {
        let above =
            self.project.roots.iter().flat_map(|root| Path::new(&root.at).ancestors().skip(1)).filter_map(Path::to_str);
        let mut all: Vec<_> =
            BTreeSet::from_iter(above.chain([""])).into_iter().map(|path| (path.to_owned(), None)).collect();
        all.extend([
            (GUIDE.into(), Some(include_str!("RESTORE.txt").into())),
            (ABOUT.into(), Some(workload::json(&self.project.about))),
        ]);
        all.sort_by(|a, b| path_cmp(a.0.as_bytes(), b.0.as_bytes()));
        all
    }

    fn scan(
        &self,
        base: BaseEntries,
        gone: Arc<BTreeSet<u32>>,
        compare: CompareMode,
        threads: usize,
        sizes: Arc<Mutex<RootSizes>>,
    ) -> FolderScan<impl Iterator<Item = WalkItem> + Send + use<>> {
        let made = self.made();
        let is_live = self.stage == Stage::Live;
        let mut snapshots = self.snapshots.iter();
        let base = base
            .filter(move |entry| !entry.as_ref().is_ok_and(|e| made.iter().any(|(path, _)| path.as_bytes() == e.path)));
        let mut roots = self.project.roots.clone();
        for (root, taken) in roots.iter_mut().filter(|root| root.is_data).zip(&mut snapshots) {
            root.live.clone_from(&taken.read);
        }
        let found = roots.into_iter().zip(self.rules.clone()).flat_map(move |(root, rules)| {
            let walk = rules.walk(&root.live, is_live, threads);
            let problem = |e: &ZoneError| WalkItem::Problem {
                path: Vec::new(),
                what: LOOK_AT,
                error: std::io::Error::other(chain(e)),
                vanished: false,
            };
            let failed = walk.as_ref().err().map(problem);
            walk.into_iter().flatten().chain(failed).map(move |found| found.below(root.at.as_bytes()))
        });
        let found = found.inspect(move |found| {
            if let WalkItem::Entry(seen) = found {
                sizes.lock().see(&seen.path, &seen.meta);
            }
        });
        Differ::new(
            found,
            Box::new(base) as BaseEntries,
            compare == CompareMode::All,
            compare == CompareMode::WholeCatalog,
        )
        .without(gone)
    }

    /// Merges the entries that are on no disk into the changes of a scan.
    fn with_made(&self, scanned: SourceChanges) -> SourceChanges {
        let mut scanned = scanned.peekable();
        let mut made = self.made().into_iter().peekable();
        let dir = self.project.about["folder"].as_str().map(PathBuf::from);
        let live = move |path: &str| dir.as_ref()?.join(Path::new(path).strip_prefix(FOLDER).ok()?).metadata().ok();
        Box::new(std::iter::from_fn(move || {
            let next = scanned.peek().and_then(|change| change.as_ref().ok());
            match made.next_if(|(path, _)| next.is_none_or(|next| path_cmp(path.as_bytes(), next.path()).is_lt())) {
                Some((path, text)) => {
                    let mut change =
                        workload::made(&path, text.map(|text| Box::new(Cursor::new(text)) as ContentStream));
                    if let (EntryChange::Made(GeneratedEntry { meta, .. }), Some(live)) = (&mut change, live(&path)) {
                        (meta.mode, meta.uid, meta.gid) = (live.mode() & 0o7777, live.uid(), live.gid());
                    }
                    Some(Ok(change))
                }
                None => scanned.next(),
            }
        }))
    }
}

fn started_early() -> WorkloadError {
    WorkloadError::Failed(t!(
        "a container was started before all data was read, either by another program or because --hook-limit expired"
    ))
}

/// Refuses a project that has lost its containers, and so the way to its folder, or all of its data.
fn refuse_emptied(pass: Pass<'_>, source: &Source, project: &Project) -> Result<(), ZoneError> {
    let is_empty = |path: &Path| std::fs::read_dir(path).is_ok_and(|mut names| names.next().is_none());
    let is_down = project.about["folder"].is_null() && !left_out(source)?(FOLDER.as_bytes(), true);
    let has_no_data = project.roots.iter().all(|root| !root.is_data || !root.live.is_dir() || is_empty(&root.live));
    if !is_down && !has_no_data {
        return Ok(());
    }
    let opener = pass.zone.opener();
    let chain = pass.zone.state().base_chain(source.id, CheckpointKind::Incremental);
    // The survey reports a base that cannot be read.
    for entry in pass.zone.catalogs(&opener).entries(&chain).into_iter().flatten().map_while(Result::ok) {
        let is_in = |top: &str| is_below(&entry.path, top.as_bytes());
        if is_down && is_in(FOLDER) {
            let why = "the project has no containers, so its folder is unknown: create them with docker compose up \
                 --no-start";
            return Err(WorkloadError::Empty(why).of(&source.path));
        } else if has_no_data
            && entry.meta.kind == EntryKind::File
            && (is_in(super::project::VOLUMES) || project.roots.iter().any(|root| root.is_data && is_in(&root.at)))
        {
            return Err(
                WorkloadError::Empty("its volumes previously contained files, but are now empty").of(&source.path)
            );
        } else if !has_no_data && is_in(super::project::VOLUMES) {
            break;
        }
    }
    Ok(())
}

impl SourceShape for Passes {
    fn note(&mut self, note: &Text) {
        self.prepared.notes.push(note.to_owned());
    }

    fn survey(&mut self, base: SurveyBase, threads: usize, stop: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        match self.stage {
            Stage::Unread => self.stage = Stage::FirstPass,
            Stage::FirstPass => self.stop_containers().map_err(|e| {
                // Containers that stay stopped are the more urgent error.
                self.pause.take().and_then(|mut pause| pause.end().err()).unwrap_or(e).of(&self.source.path)
            })?,
            _ => {}
        }
        let sizes = Arc::new(Mutex::new(RootSizes::default()));
        let begin = |entries| {
            let scan = self.scan(entries, base.gone, base.compare, threads, sizes.clone());
            Ok(scan.completing_forms(base.completes_forms))
        };
        let (mut survey, _) = survey_by(begin, base.entries, stop)?;
        self.facts = Some(sizes.lock().facts(&self.project.roots));
        let changes = survey
            .changes
            .take()
            .map(|kept| self.with_made(Box::new(kept.into_iter().map(Ok))).collect())
            .transpose()?;
        Ok(Survey { changes, any_change: true, live: source_path(&self.source), ground: self.ground.clone(), ..survey })
    }

    fn facts(&self) -> Option<SourceFacts> {
        self.facts.clone()
    }

    fn scan_again(
        &mut self,
        base: SurveyBase,
        threads: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        let scan = self.scan(Box::new(base.entries), base.gone, base.compare, threads, Arc::default());
        let (changes, found) = with_findings(scan.completing_forms(base.completes_forms));
        Ok((self.with_made(changes), found))
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        let databases = self.databases.clone().map(|copies| copies as Arc<dyn DatabaseCopier>);
        PackTask { databases, still: self.stage == Stage::Snapshots, ..workload::task(source, layer, estimate) }
    }

    fn needs_second_pass(&self) -> bool {
        self.stage == Stage::FirstPass
    }

    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict {
        let refusal = (self.stage == Stage::Stopped).then(|| self.start_containers().err()).flatten();
        self.snapshots.clear();
        for (_, text) in self.made() {
            *(if text.is_some() { &mut counts.files } else { &mut counts.dirs }) += 1;
            counts.bytes += text.map_or(0, |text| text.len() as u64);
        }
        let doubtful = self.databases.take().map(|copies| copies.take_failed()).unwrap_or_default();
        self.prepared.notes.splice(..0, restricted::notes(self.rules.iter().flat_map(FolderRules::restricted_paths)));
        let own_files = self.rules.first().and_then(|rules| rules.own_line(counts));
        SourceVerdict {
            doubtful,
            own_files,
            ..end_workload(&mut self.prepared, has_failed, refusal.map(|e| e.of(&self.source.path)))
        }
    }
}

// The disks that a project's folders are on. One that is not mounted leaves an empty folder, which containers go on
// using. A backup would record its files as deleted.

/// The mount points above the roots and inside them. Refuses the source if one from its last backup is not mounted now.
pub(super) fn checked_mount(pass: Pass<'_>, source: &Source, roots: &[ProjectRoot]) -> Result<SourceMounts, ZoneError> {
    let left_out = left_out(source)?;
    let is_used_by = |point: &Path, root: &ProjectRoot| match point.strip_prefix(&root.live) {
        _ if root.live.starts_with(point) => true,
        Ok(rest) if !source.one_file_system => {
            is_read(Path::new(""), &Path::new(&root.at).join(rest), &|at| left_out(at, true))
        }
        _ => false,
    };
    let is_used = |point: &String| point != "/" && roots.iter().any(|root| is_used_by(Path::new(point), root));
    let was = source.grounds.get(&pass.zone.node()).into_iter().flat_map(|ground| &ground.below);
    let was = Vec::from_iter(was.map(|mount| &mount.path).filter(|point| is_used(point)));
    // A disk that is mounted on demand comes when its folder is opened.
    let _opened = Vec::from_iter(was.iter().map(std::fs::read_dir));
    let below = Vec::from_iter(lasting_points().into_iter().filter(|point| is_used(point)));
    match was.into_iter().find(|point| !pass.allow_empty && !below.contains(point)) {
        Some(point) => {
            let [was, now] = [true, false].map(|is_mount_point| Text::of(RootMount { is_mount_point, identity: None }));
            Err(ZoneError::DiskChanged { path: source_path(source), at: point.into(), was, now })
        }
        None => {
            let below = below.into_iter().map(|path| InnerMount { path, is_persistent: true }).collect();
            Ok(SourceMounts { below, ..SourceMounts::default() })
        }
    }
}
