//! Before a restore, a user wants to know which files it would create, replace, keep or fail on.
//!
//! The dry run walks the same entries, and judges them with the same code (`judge`). It changes nothing on the disk, so
//! it must remember the effects of a real run: a directory that would be new or blocked, and the action for each file
//! with hard links.

use std::collections::HashMap;

use zoneward_base::message::Text;

use super::existing_entries::{DestinationState, EntryComparer, LinkTarget};
use super::stale_logs::{ChunkLookahead, with_logs};
use super::state_dirs::HomeFilter;
use super::{
    COVERED, RestoreError, RestoreProgress, RestoreSettings, WantedEntry, is_covered, join, unlisted_ancestors,
};
use crate::catalog::CatalogError;
use crate::extract::{ExtractError, ExtractRoot, Extractor, FolderPresence, Overwrite};
use crate::tree::entry::{Entry, EntryKind, is_at_or_below, is_below};

/// The reason for entries below a directory that cannot be created.
const NOT_MADE: &str = "its parent directory cannot be created";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlannedAction {
    /// Nothing is there.
    New,
    /// The existing entry is right. At most its owner, mode or time change.
    Same,
    /// The existing entry is replaced. If no checkpoint holds it, it is kept under this path in the destination.
    Replaces { kept: Option<Vec<u8>> },
    /// The existing entry stays.
    Stays,
    /// The checkpoint does not hold it: it is put aside, to this path in the root.
    Goes { kept: Vec<u8> },
    /// It cannot be restored as things are.
    Cannot(Text),
}

/// Findings of a dry run outside the source, by path in the destination.
#[derive(Debug, Default)]
pub struct DryRunFindings {
    /// Entries that are in the way of folders above the source.
    pub above: Vec<(Vec<u8>, PlannedAction)>,
    /// Kept folders of restores that were interrupted before they could report them.
    pub left_by_cut: Vec<Vec<u8>>,
}

/// A directory on the current path that does not exist yet, and so decides the action for all below it.
enum MissingAncestor {
    /// The existing entry is replaced, so everything below it is new.
    New(Vec<u8>),
    /// Nothing can be made below it, and why.
    Closed(Vec<u8>, &'static str),
}

impl MissingAncestor {
    fn dir(&self) -> &[u8] {
        let (Self::New(dir) | Self::Closed(dir, _)) = self;
        dir
    }
}

struct DryRun<'a> {
    judge: EntryComparer<'a>,
    extractor: Extractor<'a>,
    below: Option<MissingAncestor>,
    /// The actions for entries with hard links, by path in the root.
    holders: HashMap<Vec<u8>, Holder>,
    around: DryRunFindings,
}

enum Holder {
    Same,
    Made(Box<Entry>),
    /// The entry is not created at this path, so its next hard link takes over the content.
    Free(Box<Entry>),
    /// The path of the hard link that took it over.
    Under(Vec<u8>),
}

/// Gets a path in the source, its entry, and its action.
type Each<'a> = dyn FnMut(&[u8], Option<&WantedEntry>, PlannedAction) + 'a;

/// Calls `each` with the action for every entry, in order, by its path in the source. It also reports other entries
/// that would go: logs beside a database, and entries blocking a folder. Without a root, the destination counts as
/// empty. A file is read only if its size matches and it is not known to be unchanged.
pub fn dry_run<I>(
    wishes: I,
    top: &[u8],
    root: Option<&ExtractRoot>,
    settings: &RestoreSettings,
    progress: &RestoreProgress,
    each: &mut Each<'_>,
) -> Result<DryRunFindings, RestoreError>
where
    I: Iterator<Item = Result<WantedEntry, CatalogError>>,
{
    let mut wishes = ChunkLookahead::new(wishes);
    // Without entries, a restore creates no parents either.
    if wishes.peek().is_none() {
        return Ok(DryRunFindings::default());
    }
    let mut destination = root.map(|root| DryRun {
        judge: EntryComparer { root, key: &settings.fingerprint_key, by_time: true },
        extractor: root.worker(),
        below: None,
        holders: HashMap::new(),
        around: DryRunFindings::default(),
    });
    let mut spare = destination.as_mut().map(|run| HomeFilter::new(&mut run.extractor, top));
    if let Some(run) = &mut destination
        && let Some(homes) = &spare
        && !homes.is_all()
    {
        run.parents(top);
    }
    let mut above: Vec<Vec<u8>> = Vec::new();
    while let Some(wish) = wishes.next() {
        let mut wish = wish?;
        if progress.stop.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(RestoreError::Interrupted);
        }
        let at = join(top, &wish.entry.path);
        if is_covered(&wish.entry, wishes.peek()) {
            if wish.entry.meta.kind == EntryKind::Symlink {
                each(&wish.entry.path, Some(&wish), PlannedAction::Cannot(COVERED.into()));
            }
            if let Some(run) = &mut destination
                && wish.entry.meta.nlink > 1
            {
                run.holders.insert(at, Holder::Free(Box::new(wish.entry)));
            }
            continue;
        }
        let planned_action = match &mut destination {
            None if lacks_privilege_for(wish.entry.meta.kind) => {
                let source = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
                PlannedAction::Cannot(Text::of(ExtractError::NotPermitted { what: "create the device file", source }))
            }
            None => PlannedAction::New,
            Some(run) => {
                if let Some(homes) = &mut spare
                    && homes.spares(&mut run.extractor, &wish.entry, false)
                {
                    each(&wish.entry.path, Some(&wish), PlannedAction::Stays);
                    continue;
                }
                for dir in unlisted_ancestors(&mut above, &wish.entry) {
                    if let Some(planned_action) = run.unlisted_folder(&join(top, dir)) {
                        each(dir, None, planned_action);
                    }
                }
                wish.note(run.judge.root, &at);
                let planned_action = run.planned_action(&mut wish, &at, top);
                run.judge.root.forget_stored();
                let rule = run.judge.root.overwrite();
                let mut goes = |path: &[u8], planned_action| each(path, None, planned_action);
                let planned_action = match run.below {
                    // Its directory does not exist yet, so no logs are beside it.
                    Some(_) => Ok(planned_action),
                    None => with_logs(&mut run.extractor, &mut wishes, (&wish, &at), rule, planned_action, &mut goes),
                };
                planned_action.unwrap_or_else(|e| PlannedAction::Cannot(Text::of(&e)))
            }
        };
        each(&wish.entry.path, Some(&wish), planned_action);
    }
    Ok(destination.map(|run| run.around).unwrap_or_default())
}

/// Whether this kind needs root, and this user is not root.
fn lacks_privilege_for(kind: EntryKind) -> bool {
    matches!(kind, EntryKind::CharDevice | EntryKind::BlockDevice) && !rustix::process::geteuid().is_root()
}

impl DryRun<'_> {
    /// Plans actions for the folders above a source.
    fn parents(&mut self, top: &[u8]) {
        self.around.left_by_cut = self.extractor.see_left(b"");
        for (i, _) in top.iter().enumerate().filter(|(_, b)| **b == b'/') {
            let dir = &top[..i];
            if let Some(planned_action) = self.unlisted_folder(dir) {
                self.around.above.push((dir.to_vec(), planned_action));
            } else if self.is_new(dir)
                && let Err(e) = self.extractor.may_make_parent(dir)
            {
                // A restore adds no permissions to the existing folders above a source.
                self.below = Some(MissingAncestor::Closed(dir.to_vec(), NOT_MADE));
                self.around.above.push((dir.to_vec(), PlannedAction::Cannot(Text::of(&e))));
            }
            if self.below.is_some() {
                return;
            }
        }
    }

    fn is_new(&self, dir: &[u8]) -> bool {
        matches!(&self.below, Some(MissingAncestor::New(new)) if new == dir)
    }

    /// Judges a parent folder without its own entry. Returns an action only if something blocks it.
    fn unlisted_folder(&mut self, at: &[u8]) -> Option<PlannedAction> {
        if let Some(below) = &self.below
            && is_at_or_below(at, below.dir())
        {
            return None;
        }
        self.below = None;
        match self.folder(at, None) {
            PlannedAction::New | PlannedAction::Same => None,
            planned_action => Some(planned_action),
        }
    }

    fn planned_action(&mut self, wish: &mut WantedEntry, at: &[u8], top: &[u8]) -> PlannedAction {
        if let Some(below) = &self.below
            && !is_below(at, below.dir())
        {
            self.below = None;
        }
        if let Some(MissingAncestor::Closed(_, why)) = &self.below {
            return PlannedAction::Cannot((*why).into());
        }
        let is_new = self.below.is_some();
        if wish.entry.meta.kind == EntryKind::Dir {
            return if is_new { PlannedAction::New } else { self.folder(at, Some(wish)) };
        }
        if wish.entry.meta.kind == EntryKind::HardLink {
            let holder = self.inherit(wish, at, join(top, &wish.entry.link));
            if let Some(holder) = holder {
                return if is_new { PlannedAction::New } else { self.hard_link(wish, at, &holder) };
            }
        }
        let existing = match self.extractor.may_be(at, wish.entry.meta.kind) {
            Ok(()) if is_new => Ok(DestinationState::Nothing),
            Ok(()) => self.judge.at(&mut self.extractor, wish, at),
            Err(e) => Err(e),
        };
        if wish.entry.meta.nlink > 1 {
            let entry = || Box::new(wish.entry.clone());
            let holder = match existing {
                Ok(DestinationState::Same) => Holder::Same,
                Ok(DestinationState::Stays) | Err(_) => Holder::Free(entry()),
                Ok(_) => Holder::Made(entry()),
            };
            self.holders.insert(at.to_vec(), holder);
        }
        match existing {
            Ok(_) if is_new => PlannedAction::New,
            Ok(existing) => self.action_of(existing, at),
            Err(e) => PlannedAction::Cannot(Text::of(&e)),
        }
    }

    /// The path that a hard link points to. `None`: the link takes the place of that file, and is judged as a file.
    fn inherit(&mut self, wish: &mut WantedEntry, at: &[u8], mut holder: Vec<u8>) -> Option<Vec<u8>> {
        while let Some(Holder::Under(next)) = self.holders.get(&holder) {
            holder.clone_from(next);
        }
        if let Some(first) = self.holders.get_mut(&holder)
            && matches!(first, Holder::Free(_))
        {
            if let Holder::Free(it) = std::mem::replace(first, Holder::Under(at.to_vec())) {
                wish.entry.take_over(*it);
            }
            return None;
        }
        Some(holder)
    }

    /// Plans a hard link to `holder`.
    fn hard_link(&mut self, wish: &WantedEntry, at: &[u8], holder: &[u8]) -> PlannedAction {
        let first = match self.holders.get(holder) {
            Some(Holder::Same) => LinkTarget::At(holder),
            Some(Holder::Made(entry)) => LinkTarget::Coming(entry, holder),
            _ => LinkTarget::Unknown,
        };
        match self.judge.hard_link(&mut self.extractor, wish, at, first) {
            Ok(existing) => self.action_of(existing, at),
            Err(e) => PlannedAction::Cannot(Text::of(&e)),
        }
    }

    /// The action for a directory. `wish` is `None` for a parent folder without its own entry.
    fn folder(&mut self, at: &[u8], wish: Option<&WantedEntry>) -> PlannedAction {
        let root = self.judge.root;
        let mtime = wish.map(|w| w.entry.meta.mtime);
        let existing = match self.extractor.find_dir(at) {
            Ok(FolderPresence::There) => {
                self.around.left_by_cut.extend(self.extractor.see_left(at));
                return PlannedAction::Same;
            }
            Ok(FolderPresence::Missing) => DestinationState::Nothing,
            Ok(FolderPresence::Other(None)) if root.overwrite() == Overwrite::Never => DestinationState::Stays,
            Ok(FolderPresence::Other(Some(now))) if !root.allows(mtime, &now) => DestinationState::Stays,
            Ok(FolderPresence::Other(None)) => DestinationState::Other { stored: false },
            Ok(FolderPresence::Other(Some(now))) => DestinationState::Other { stored: root.is_stored(at, &now) },
            Err(e) => {
                self.below = Some(MissingAncestor::Closed(at.to_vec(), NOT_MADE));
                return PlannedAction::Cannot(Text::of(&e));
            }
        };
        let planned_action = self.action_of(existing, at);
        self.below = Some(match planned_action {
            PlannedAction::Stays => {
                MissingAncestor::Closed(at.to_vec(), "a parent path is not a directory, and will be kept")
            }
            PlannedAction::Cannot(_) => MissingAncestor::Closed(at.to_vec(), NOT_MADE),
            _ => MissingAncestor::New(at.to_vec()),
        });
        planned_action
    }

    /// Checks that the entry at `at` could be created, and that an existing one could be replaced.
    fn may_place(&mut self, existing: DestinationState, at: &[u8]) -> Result<(), ExtractError> {
        if existing != DestinationState::Nothing {
            self.extractor.may_touch(at)?;
            self.extractor.may_replace_at(at)?;
        }
        self.extractor.may_write_beside(at)
    }

    fn action_of(&mut self, existing: DestinationState, at: &[u8]) -> PlannedAction {
        match existing {
            DestinationState::Same => return PlannedAction::Same,
            DestinationState::Stays => return PlannedAction::Stays,
            _ => {}
        }
        if let Err(e) = self.may_place(existing, at) {
            return PlannedAction::Cannot(Text::of(&e));
        }
        match existing {
            DestinationState::Nothing => PlannedAction::New,
            DestinationState::Shared => PlannedAction::Same,
            DestinationState::Other { stored: false } => match self.extractor.would_keep(at) {
                Ok(kept) => PlannedAction::Replaces { kept },
                Err(e) => PlannedAction::Cannot(Text::of(&e)),
            },
            _ => PlannedAction::Replaces { kept: None },
        }
    }
}
