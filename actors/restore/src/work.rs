//! Carries out the plan of a restore, one branch of nested sources at a time.
//!
//! The request selects the entries, and another checkpoint says which existing files are stored. Then they pass the
//! [`pipeline`](crate::pipeline). Files that were put aside must be reported even if the restore fails.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::process::{getegid, geteuid};
use zoneward_backup::ransomware::CorruptedFile;
use zoneward_base::message::Text;
use zoneward_model::sources::names;
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::extract::{DisplacedFolders, ExtractRoot, Extractor};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::restore::{
    PrivilegeFilter, RestoreError, RestoreProgress, RestoreReport, RestoreSettings, WantedEntry,
};
use zoneward_sectors::tree::ancestors::{self, ParentFolder};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::above_of;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{chain, dropped};
use zoneward_zone::util::paths::absolute;

use crate::pipeline::{Destination, ForeignParts, Placement, Safeguards};
use crate::planning::filter::RequestedPart;
use crate::planning::plan::RestorePlan;
use crate::ransomware_leftovers::move_leftovers_aside;
use crate::safeguards::origin;
use crate::safeguards::owners::{Owners, mapping_for};
use crate::safeguards::parent_access::ParentAccess;
use crate::safeguards::private_parents::stored_parents;
use crate::safeguards::remote_files::{AccessInheritance, InheritedAccess};
use crate::safeguards::stored_on_disk::WithNewest;
use crate::safeguards::torn::TornFiles;
use crate::strays::{in_use, strays_of};
use crate::tree::{Branch, ancestors, below, join};
use crate::{HeldSource, OwnerMapping, RestoreRequest, date};

pub(crate) struct RestoreRun<'a> {
    zone: &'a Zone,
    request: &'a RestoreRequest<'a>,
    opener: &'a SectorOpener,
    plan: &'a RestorePlan,
    aside: Arc<DisplacedFolders>,
    /// The zone's state directory and local targets, which the restore must not move.
    needed: Vec<PathBuf>,
    targets: Vec<PathBuf>,
    /// The destination, or `/` for a restore in place. No stored path can lead out of it.
    pub dir: &'a Path,
    was_empty: bool,
    /// `dir` exists and stands for a stored folder. It keeps its own mode and owner: it may be `/tmp`, or a state
    /// directory.
    keeps_dir: bool,
    /// The owner and permissions that each fetched source inherits. They are read before any folder is made.
    access: Vec<(SourceId, InheritedAccess)>,
    mapping: OwnerMapping,
    /// Empty unless this is an undo in place.
    pub ruined: &'a [CorruptedFile],
}

impl<'a> RestoreRun<'a> {
    pub fn new(
        zone: &'a Zone,
        request: &'a RestoreRequest<'a>,
        opener: &'a SectorOpener,
        plan: &'a RestorePlan,
    ) -> Self {
        let dir = request.to.as_deref().unwrap_or(Path::new("/"));
        let was_empty = request.to.is_some() && is_empty_dir(dir);
        let aside = Arc::new(DisplacedFolders::new(&date(now_ms())));
        let keeps_dir = request.base.is_some() && request.to.is_some() && dir.exists();
        let mut access = Vec::new();
        if request.to.is_some() && !request.options.as_stored {
            let sources = plan.branches.iter().flat_map(Branch::sources);
            for source in sources.filter_map(|held| zone.state().source_ever(held.source)) {
                if let Some(inherited) = InheritedAccess::of(source, dir) {
                    access.push((source.id, inherited));
                }
            }
        }
        let needed = in_use(zone);
        let targets = crate::safeguards::destination::local_targets(zone);
        let is_restored = |held: &HeldSource, name: &[u8]| {
            let is_planned = plan.branches.iter().flat_map(Branch::sources).any(|other| other.source == held.source);
            is_planned && (request.wanted)(name, false)
        };
        let mapping = mapping_for(zone, request.checkpoint, request.options.owners, is_restored);
        Self {
            zone,
            request,
            opener,
            plan,
            aside,
            needed,
            targets,
            dir,
            was_empty,
            keeps_dir,
            access,
            mapping,
            ruined: &[],
        }
    }

    /// The locations of a branch's fetched sources, relative to its top. The source `/` has all others in its branch.
    fn fetched_in(&self, branch: &Branch) -> Vec<(Vec<u8>, InheritedAccess)> {
        let mut all = Vec::new();
        for (held, at) in branch.sources().zip(branch.tops()) {
            if let Some((_, access)) = self.access.iter().find(|(id, _)| *id == held.source)
                && let Some(top) = branch.relative(&at)
            {
                all.push((top, access.clone()));
            }
        }
        all
    }

    /// Gives the folders above fetched sources the permissions of those sources. The folders above others stay private.
    fn with_way_to_fetched(&self, place: ExtractRoot, branch: &Branch) -> ExtractRoot {
        let fetched = self.fetched_in(branch).into_iter().map(|(top, access)| (top, access.above()));
        let private = ParentFolder { mode: 0o700, uid: geteuid().as_raw(), gid: getegid().as_raw() };
        let others = branch.tops().into_iter().filter_map(|at| Some((branch.relative(&at)?, private)));
        let mut known = Vec::new();
        for (top, above) in fetched.chain(others) {
            known.extend(ancestors(&join(&branch.top, &top)).map(|folder| (folder.to_vec(), above)));
        }
        place.with_plain_parents().with_known_parents(known)
    }

    /// The wanted entries of a branch, and the folders above them.
    pub fn wishes(
        &self,
        branch: &'a Branch,
    ) -> Result<impl Iterator<Item = Result<WantedEntry, CatalogError>> + use<'a>, ZoneError> {
        let keeps_top = self.keeps_dir && branch.top.is_empty();
        let spare_top = move |wish: WantedEntry| {
            let is_kept_top = keeps_top && wish.entry.path.is_empty();
            WantedEntry { above: wish.above || is_kept_top, ..wish }
        };
        let wishes = RequestedPart::new(self.request, branch).wishes(self.zone.catalogs(self.opener))?;
        Ok(wishes.map(move |wish| wish.map(spare_top)))
    }

    pub fn safeguards<'w>(&'w self, branch: &'w Branch, placement: Placement<'_>) -> Result<Safeguards<'w>, ZoneError> {
        let doubted: Vec<SourceId> = if self.request.options.as_stored {
            Vec::new()
        } else {
            branch.sources().map(|held| held.source).collect()
        };
        let foreign = origin::foreign(self.zone, doubted.into_iter())?;
        let tops = branch.sources().zip(branch.tops()).filter(|(held, _)| foreign.contains(&held.source));
        let tops = tops.filter_map(|(_, at)| branch.relative(&at)).collect();
        let foreign = ForeignParts { tops, name: branch.top.clone(), filter: PrivilegeFilter::default() };
        let mut fetched = Vec::new();
        for (top, access) in self.fetched_in(branch) {
            fetched.push((top, AccessInheritance::new(access, self.dir.join(OsStr::from_bytes(&branch.top)))));
        }
        let top = branch.in_tree(b"");
        let sources = Vec::from_iter(branch.tops().into_iter().zip(branch.sources()));
        let placed = sources
            .iter()
            .filter_map(|(at, held)| Some((branch.relative(at)?, absolute(&held.path, below(&top, at)), *held)));
        let owners = Owners::new(self.zone, self.opener, self.mapping, self.request.to.is_none(), placed);
        let torn = TornFiles::with_intact_versions(
            (self.zone, self.opener),
            self.request.checkpoint,
            top,
            sources,
            &branch.top,
        );
        Ok(Safeguards::new(foreign, fetched, owners, placement, torn)?)
    }

    /// A workload needs its exact modes, and fetched files get those of the destination. A restore in place has the
    /// stored parents, unless it makes missing ones with `plain` modes.
    fn placement<'w>(&'w self, branch: &'w Branch, plain: bool) -> Placement<'w> {
        let state = self.zone.state();
        let is_workload = |held: &HeldSource| state.source_ever(held.source).is_some_and(|it| it.workload().is_some());
        if self.request.options.as_stored || branch.sources().any(is_workload) {
            return Placement::AsStored;
        }
        let top = real(self.dir).join(OsStr::from_bytes(&branch.top));
        let mut around = top.parent().unwrap_or(&top);
        if self.request.to.is_none() {
            if !plain || around.is_dir() {
                return Placement::BelowOwnParents;
            }
            around = around.ancestors().find(|folder| folder.is_dir()).unwrap_or(around);
        }
        let around = around.to_owned();
        // An import has no stored folders.
        let is_import = |held: &HeldSource| state.source_ever(held.source).is_some_and(|it| it.taken_ms.is_some());
        let has_import = branch.sources().any(is_import);
        let read = move || if has_import { None } else { stored_parents(self.zone.catalogs(self.opener), branch).ok() };
        Placement::Elsewhere { top, around, stored_parents: Box::new(read) }
    }

    /// Restores one branch, and returns the opened destination. If nothing of the branch is wanted, nothing is made.
    pub fn restore(
        &self,
        branch: &'a Branch,
        progress: &RestoreProgress,
        report: &mut RestoreReport,
        ways: &mut Vec<ParentAccess>,
    ) -> Result<Option<ExtractRoot>, ZoneError> {
        let zone = self.zone;
        let request = self.request;
        let top = &branch.top[..];
        let catalogs = zone.catalogs(self.opener);
        let mut entries = self.wishes(branch)?.peekable();
        let Some(first) = entries.peek() else { return Ok(None) };
        // With `CP:FILE` the destination stands for the folder around the file, which is not restored.
        let is_stored = match first {
            Ok(first) if top.is_empty() => !first.above && first.entry.path.is_empty(),
            _ => true,
        };
        // Whichever source comes first, a new destination must let people through to the fetched ones.
        if let Some((_, widest)) = self.access.iter().max_by_key(|(_, access)| access.above().mode) {
            // Opening it reports why it cannot be made.
            dropped("create the restore destination", widest.make_folder(self.dir));
        }
        let has_fetched = !self.fetched_in(branch).is_empty();
        if !has_fetched
            && let Some(to) = &request.to
            && let Some(way) = ParentAccess::to(to, top, is_stored)
        {
            ways.push(way);
        }
        // A file system may treat the names of two sources as one, so an earlier branch may have written here.
        let fresh = self.was_empty && is_empty_dir(&self.dir.join(OsStr::from_bytes(top)));
        let place = self.over(ExtractRoot::open(self.dir).map_err(RestoreError::from)?, branch);
        let (mut known, unread) = match self.missing_above(branch) {
            Ok(known) => (known, None),
            Err(e) => (Vec::new(), Some(e)),
        };
        let mut safeguards = self.safeguards(branch, self.placement(branch, known.is_empty()))?;
        for (_, folder) in &mut known {
            safeguards.pass_above(folder)?;
        }
        let place = if has_fetched { self.with_way_to_fetched(place, branch) } else { place.with_known_parents(known) };
        let entries = WithNewest::new(entries, zone, catalogs, request, branch, fresh);
        let to = Destination { root: &place, top, settings: settings(zone, request, fresh), has: &|_| false };
        let done = safeguards.restore(entries, to, self.opener, progress).map(|all| *report = all);
        // Also after a failure: once a file is restored, nothing ties its leftover to it.
        move_leftovers_aside(&place, top, self.ruined, report);
        if done.is_err() || !self.ruined.is_empty() {
            report.report_aside(&place);
        }
        done?;
        if let Some(e) = unread {
            report.warn(
                top,
                t!(
                    "its parent folders are created with mode 755, because their original modes cannot be read: {}",
                    chain(&e)
                ),
            );
        }
        Ok(Some(place))
    }

    /// The stored modes and owners of the folders above a branch, if a restore in place has to make any. Those of a
    /// foreign source count as special rights, and are not used.
    fn missing_above(&self, branch: &Branch) -> Result<Vec<(Vec<u8>, ParentFolder)>, ZoneError> {
        let top = self.dir.join(OsStr::from_bytes(&branch.top));
        let Some(parent) = top.parent() else { return Ok(Vec::new()) };
        if parent.is_dir() || self.request.to.is_some() {
            return Ok(Vec::new());
        }
        let Some(held) = branch.outermost() else { return Ok(Vec::new()) };
        if !self.request.options.as_stored && !origin::foreign(self.zone, [held.source].into_iter())?.is_empty() {
            return Ok(Vec::new());
        }
        let all = above_of(self.zone.state(), self.opener, &held.layers)?;
        Ok(ancestors::placed(&names::inside(&held.name), &branch.top, &all))
    }

    /// Puts aside the files in the requested part of a branch that the checkpoint does not hold. The `intact` versions
    /// of torn files stay.
    pub fn put_strays_aside(
        &self,
        branch: &Branch,
        place: &ExtractRoot,
        intact: &[Vec<u8>],
        report: &mut RestoreReport,
    ) -> Result<(), ZoneError> {
        let catalogs = self.zone.catalogs(self.opener);
        let put_aside = &mut |extractor: &mut Extractor<'_>, at: &[u8]| {
            if extractor.is_led_to(at) || intact.iter().any(|path| path == at) {
                return;
            }
            if let Err(e) = extractor.put_aside(at) {
                report.leave_out(at, Text::of(&e));
            }
        };
        let unknown = &self.plan.unknown[..];
        let shut = strays_of(self.zone, catalogs, self.request, (branch, unknown), self.dir, place, put_aside);
        report.report_aside(place);
        for (at, why) in shut? {
            report.leave_out(&at, Text::of(&why));
        }
        Ok(())
    }

    /// Applies the request's rule for existing files. A restore in place puts them aside in the source, any other in
    /// the destination folder.
    pub fn over(&self, place: ExtractRoot, branch: &Branch) -> ExtractRoot {
        let place = place
            .with_overwrite(self.request.options.overwrite)
            .with_needed(self.needed.clone())
            .with_targets(self.targets.clone());
        let place = place.with_link_policy(self.plan.link_policy.clone());
        match self.request.to {
            Some(_) => place.with_aside(self.aside.clone(), b""),
            None if !self.ruined.is_empty() => {
                place.with_aside(self.aside.clone(), split(&branch.top).0).with_plain_parents()
            }
            None => place.with_aside(self.aside.clone(), &branch.top).with_tops(branch.tops()).with_plain_parents(),
        }
    }
}

pub(crate) fn settings(zone: &Zone, request: &RestoreRequest<'_>, fresh: bool) -> RestoreSettings {
    let fingerprint_key = *zone.keys().fingerprint_key();
    RestoreSettings { threads: request.threads, verify: request.options.verify, fresh, fingerprint_key }
}

fn is_empty_dir(dir: &Path) -> bool {
    match std::fs::read_dir(dir) {
        Ok(mut entries) => entries.next().is_none(),
        Err(e) => e.kind() == std::io::ErrorKind::NotFound,
    }
}
