//! A folder that is ready to be read: the live tree or a snapshot of it, with the rules that exclude paths.

use std::any::Any;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::names;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::database::DatabaseCopier;
use zoneward_sectors::scan::diff::DiffCounts;
use zoneward_sectors::scan::walk::PathSelection;
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_sectors::tree::ancestors;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::refuse_silent;
use zoneward_zone::util::path_warnings::told;

use super::exclude_rules::{FolderRules, ScanObserver, copies_databases};
use super::not_storable;
use super::scan::{scan, survey, with_findings};
use super::unknown_paths::lost_in;
use crate::companions::was_found_in;
use crate::excludes::{left_out, restricted};
use crate::facts::SourceFacts;
use crate::kinds::shared::sqlite::SqliteCopier;
use crate::preparation::{HookHost, HookOutcome, PreparedFolder, make_ready};
use crate::ready::{ReadySource, SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{ScanFindings, Survey, SurveyBase};
use crate::{Pass, PassPurpose, ReadingDevice, source_path};

/// The note for a file that marks the folder of a database server.
const OF_A_SERVER: &str = "a database server keeps its data here, and its files are consistent only if all are read \
     at the same point in time: add the server as a separate source, or use --before or a snapshot for this source";
const OF_A_DUMPED_SERVER: &str =
    "these files of a running database server may be inconsistent: restore the server from its own source";

/// The file by which a backup has recognised the folder of a database server, if this stored warning names one.
pub fn server_file_in(warning: &str) -> Option<&str> {
    [OF_A_SERVER, OF_A_DUMPED_SERVER].iter().find_map(|why| warning.strip_suffix(why)?.strip_suffix(": "))
}

#[derive(Debug)]
pub struct FolderTree {
    home: PathBuf,
    /// The source's path on this node, with links followed.
    live: PathBuf,
    prepared: PreparedFolder,
    rules: FolderRules,
    /// Whether a command ran before, which may have stopped a database server.
    has_before: bool,
    /// Whether a server that was found in it has become a source.
    has_database_source: bool,
    /// Copies the databases that are in use while the tree is packed.
    databases: Option<Arc<SqliteCopier>>,
}

impl FolderTree {
    pub(crate) fn open(pass: Pass<'_>, source: &Source, live: PathBuf) -> Result<Self, ZoneError> {
        let zone = pass.zone;
        let left_out = left_out(source)?;
        refuse_silent(&live, &|inside| left_out(inside, true), source.one_file_system, pass.stop)?;
        if let Some(twin) = restricted::twin_of(ReadingDevice::of(zone), source, &live) {
            let why = t!(
                "it is the same folder as the source {}, which is write-only or restricted to other targets: remove one of the two",
                source_path(twin).display()
            );
            return Err(ZoneError::Source { path: source_path(source), source: std::io::Error::other(why) });
        }
        let rules = FolderRules::of(zone, source, &live)?;
        let rules = if pass.purpose == PassPurpose::DryRun { rules.weighed(source, &live) } else { rules };
        let rules = if pass.allow_empty { rules } else { rules.keeping(lost_in(pass, source, &live, &left_out)?) };
        let home = zone.home.dir().to_owned();
        let prepared = match pass.purpose {
            PassPurpose::Backup => {
                let node = zone.state().nodes.get(&zone.node()).map_or("", |n| n.name.as_str());
                make_ready(HookHost { home: &home, node }, source, live.clone(), pass.stop)?
            }
            PassPurpose::DryRun | PassPurpose::Backlog => PreparedFolder::live(live.clone()),
        };
        // Checked last, because a snapshot command may turn a disk into a folder. A backlog runs no such command.
        if let Some(why) = not_storable(&prepared.root)
            && pass.purpose != PassPurpose::Backlog
        {
            return Err(ZoneError::Source {
                path: source_path(source),
                source: std::io::Error::other(t!("{:t}", why)),
            });
        }
        let has_before = source.reading.before.is_some();
        let has_database_source = zone.state().sources.values().any(|other| was_found_in(other, source));
        Ok(Self { home, live, prepared, rules, has_before, has_database_source, databases: None })
    }

    /// An import's folder. It is static like a snapshot, and is stored under the source's name.
    pub(crate) fn of_old_backup(pass: Pass<'_>, source: &Source, folder: PathBuf) -> Result<Self, ZoneError> {
        Ok(Self {
            home: pass.zone.home.dir().to_owned(),
            live: source_path(source),
            rules: FolderRules::of(pass.zone, source, &folder)?,
            prepared: PreparedFolder::live(folder),
            has_before: false,
            has_database_source: false,
            databases: None,
        })
    }

    /// The tree of a source that is one folder. File events can spare its scan. `None` for any other shape.
    pub fn of_ready(ready: &mut ReadySource) -> Option<&mut Self> {
        let shape: &mut dyn Any = &mut **ready;
        shape.downcast_mut()
    }

    pub(super) fn is_live(&self) -> bool {
        self.prepared.root == self.live
    }

    /// Whether the last version of some path is kept, whatever is there now.
    pub(super) fn keeps_lost(&self) -> bool {
        !self.rules.lost().is_empty()
    }

    pub(super) fn inode_at(&self, path: &[u8]) -> Option<u64> {
        self.prepared.root.join(OsStr::from_bytes(path)).symlink_metadata().ok().map(|meta| meta.ino())
    }

    /// Surveys all paths or the selected ones, and adds no note. `base` must hold no others.
    pub(super) fn survey_with(
        &self,
        only: Option<Arc<PathSelection>>,
        witness: ScanObserver,
        base: SurveyBase,
        threads: usize,
        stop: &Arc<AtomicBool>,
    ) -> Result<(Survey, Option<Vec<u8>>), ZoneError> {
        survey(&self.rules.narrowed(only, witness), &self.live, &self.prepared.root, base, threads, stop)
    }

    /// Warns of a file that marks the folder of a database server.
    pub(super) fn note_server(&mut self, path: Option<Vec<u8>>) {
        if let Some(path) = path
            && self.is_live()
            && !self.has_before
        {
            self.note(&told(&path, if self.has_database_source { OF_A_DUMPED_SERVER } else { OF_A_SERVER }));
        }
    }
}

impl SourceShape for FolderTree {
    fn note(&mut self, note: &Text) {
        self.prepared.notes.push(note.to_owned());
    }

    fn survey(&mut self, base: SurveyBase, threads: usize, stop: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        let (survey, server) = survey(&self.rules, &self.live, &self.prepared.root, base, threads, stop)?;
        self.note_server(server);
        Ok(survey)
    }

    /// The survey has a folder's file system and figures.
    fn facts(&self) -> Option<SourceFacts> {
        None
    }

    fn scan_again(
        &mut self,
        base: SurveyBase,
        threads: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        let SurveyBase { entries, gone, compare, completes_forms } = base;
        let scan = scan(&self.rules, &self.live, &self.prepared.root, entries, &gone, compare, threads)?;
        Ok(with_findings(scan.completing_forms(completes_forms)))
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        let root = self.prepared.root.clone();
        self.databases = copies_databases(&root, self.is_live()).then(|| Arc::new(SqliteCopier::new(&self.home)));
        PackTask {
            source: source.id,
            layer,
            prefix: names::inside(&source.path),
            root,
            // A dfs name has other folders above it on each node.
            above: if source.name().has_scheme() { Vec::new() } else { ancestors::read(&source_path(source)) },
            accounts: SystemAccounts::to_keep(),
            clones: self.prepared.clones,
            still: !self.is_live(),
            databases: self.databases.clone().map(|copies| copies as Arc<dyn DatabaseCopier>),
            estimate,
        }
    }

    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict {
        self.prepared.notes.extend(self.databases.iter().flat_map(|copies| copies.lock_notes()));
        let doubtful = self.databases.take().map(|copies| copies.take_failed()).unwrap_or_default();
        self.prepared.end(if has_failed { HookOutcome::Failed } else { HookOutcome::Read });
        let mut notes = restricted::notes(self.rules.restricted_paths());
        notes.append(&mut self.prepared.notes);
        SourceVerdict {
            notes,
            failures: self.prepared.failed,
            own_files: self.rules.own_line(counts),
            doubtful,
            ..SourceVerdict::default()
        }
    }
}
