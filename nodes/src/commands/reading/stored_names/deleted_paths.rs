//! The last checkpoint that holds a path: for `restore FILE`, and as the answer to a path that another checkpoint
//! lacks.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::ValueEnum;
use zoneward_base::message::Text;
use zoneward_model::sources::path_clashes::meet;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::paths::source_paths::other_names;
use zoneward_ops::paths::stored_names::{FIND, hold, one_name};
use zoneward_ops::text::time_input::exact;
use zoneward_ops::text::units::{local_time, show_path};
use zoneward_restore::history::{CheckpointRef, History, NameFilter, PathVersions, SourceOrder, followed};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::CheckpointPath;
use crate::cli::{GlobalArgs, RestoreArgs};
use crate::output::Out;

/// The versions of a name, or else of another name that it has through links.
pub(crate) fn versions_of(zone: &Zone, name: &[u8]) -> Result<PathVersions, Failure> {
    let history = History::new(zone);
    let mut found = history.versions(name)?;
    if found.all.is_empty() {
        for other in other_names(zone.state(), Path::new(OsStr::from_bytes(name))) {
            if found.all.is_empty() && found.closed.is_empty() && found.lost.is_empty() {
                found = history.versions(other.as_os_str().as_bytes())?;
            }
        }
    }
    Ok(found)
}

/// The last checkpoint that holds a name, and the name that it has there.
fn last_holder(zone: &Zone, name: &[u8]) -> Result<Option<(CheckpointRef, Vec<u8>)>, Failure> {
    Ok(versions_of(zone, name)?.all.into_iter().rev().find_map(|v| Some((v.last, v.item?.name))))
}

/// The last recovery point at which a name was saved, if that is after its source was read for `holder`.
fn later_save(zone: &Zone, name: &[u8], holder: Option<CheckpointRef>) -> Result<Option<u64>, Failure> {
    let state = zone.state();
    let near: Vec<_> = state.sources_ever().filter(|s| meet(name, &state.name_on(zone.node(), s))).collect();
    let sources: Vec<_> = followed(state, zone.node(), name).iter().map(|source| source.id).collect();
    let history = History::new(zone).with_moments(zone, &sources)?;
    let mut seen: Option<u64> = None;
    history.each_save(NameFilter::Within(name), |save| seen = seen.max(save.item.is_some().then_some(save.at_ms)))?;
    // A backup may only carry an older reading.
    let tasks = holder.iter().filter_map(|last| state.checkpoints.get(&last.checkpoint)).flat_map(|c| &c.tasks);
    let read_ms = tasks.filter(|task| near.iter().any(|s| s.id == task.source)).map(|task| task.as_of_ms).max();
    Ok(if seen > read_ms { seen } else { None })
}

fn option(name: &str, path: &Path) -> String {
    let is_dashed = path.as_os_str().as_bytes().starts_with(b"-");
    format!("{name}{}{}", if is_dashed { '=' } else { ' ' }, next_commands::path(path.as_os_str().as_bytes()))
}

/// A command line with the options of this run that say which zone is opened, and how.
fn command(g: &GlobalArgs, words: impl IntoIterator<Item = String>) -> Text {
    let is_typed = |home: &&Path| std::env::var_os("ZONEWARD_HOME").is_none_or(|set| set != home.as_os_str());
    let home = g.home.as_deref().filter(is_typed).map(|home| option("--home", home));
    let file = g.passphrase_file.as_deref().map(|file| option("--passphrase-file", file));
    let more = [home, file, g.with_owner_key.then(|| "--with-owner-key".into())].into_iter().flatten();
    // It has its own `--home`, and must not get another.
    t!("zoneward {}", Text::join(words.into_iter().chain(more), " ")).elsewhere()
}

/// The options of a restore, as words for a shell.
fn options(a: &RestoreArgs) -> Vec<String> {
    let mut all: Vec<String> = a.to.iter().map(|to| option("--to", to)).collect();
    all.extend(a.include.iter().map(|glob| format!("--include={}", typed(glob))));
    all.extend(a.exclude.iter().map(|glob| format!("--exclude={}", typed(glob))));
    all.extend(a.overwrite.and_then(|when| when.to_possible_value()).map(|v| format!("--overwrite={}", v.get_name())));
    let flags = [
        (a.in_place, "--in-place"),
        (a.delete, "--delete"),
        (a.allow_other_disk, "--allow-other-disk"),
        (a.as_stored, "--as-stored"),
        (a.owners_by_name, "--owners-by-name"),
        (a.numeric_owners, "--numeric-owners"),
        (a.verify, "--verify"),
        (a.dry_run, "--dry-run"),
    ];
    all.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_owned()));
    all
}

impl CheckpointPath {
    /// The newest backup that has a path. If a later recovery point has it, or `at_ms` is given, that time comes with
    /// `latest`.
    pub fn of_file(out: Out, zone: &Zone, path: &Path, at_ms: Option<u64>) -> Result<(Self, Option<u64>), Failure> {
        let latest = CheckpointPath::new(zone, OsStr::new("latest"))?.with(&Some(path.to_owned()))?;
        if at_ms.is_some() {
            return Ok((latest, at_ms));
        }
        let all: Vec<_> = zone.state().complete().iter().map(|c| c.id).collect();
        let name = one_name(zone, &all, path)?;
        let found = versions_of(zone, &name)?;
        let holder = found.all.iter().rfind(|version| version.item.is_some()).map(|version| version.last);
        // An older version must not pass for the newest.
        if let Some(loss) = found.loss_after(holder.map_or(0, |holder| holder.seq)) {
            let help = t!("to list the remaining versions: zoneward versions {}", next_commands::path(&name));
            return Err(Failure::from(ZoneError::NoCopy(loss)).help(help));
        }
        if found.closed.iter().any(|closed| holder.is_none_or(|holder| closed.seq > holder.seq)) {
            return Err(ZoneError::OwnerOnly(vec![show_path(&name)]).into());
        }
        match (later_save(zone, &name, holder)?, holder) {
            (Some(ms), _) => Ok((latest, Some(ms))),
            (None, Some(last)) => {
                out.say(t!(
                    "the newest checkpoint that contains it is {}, from {}",
                    last.seq,
                    local_time(last.time_ms)
                ));
                Ok((Self { checkpoint: last.checkpoint, text: last.seq.to_string(), ..latest }, None))
            }
            (None, None) => {
                let lacking = Failure::new(table::NO_SUCH_PATH, t!("no checkpoint contains {}", show_path(&name)));
                // A bare word may be a backup's name with a mistake.
                let is_word = !path.as_os_str().as_bytes().contains(&b'/');
                let as_backup = if is_word { CheckpointPath::new(zone, path.as_os_str()).err() } else { None };
                Err(as_backup.map(|e| e.why(lacking.what.clone())).unwrap_or(lacking).help(FIND))
            }
        }
    }

    /// Whether its path is a stored folder, or leads to a source.
    pub fn is_folder(&self, zone: &Zone) -> Result<bool, Failure> {
        let Some(path) = &self.path else { return Ok(true) };
        let history = History::new(zone);
        let name = zoneward_ops::paths::stored_names::name(
            zone,
            &[self.checkpoint],
            one_name(zone, &[self.checkpoint], path)?,
        )?;
        let mut all = history.list(self.checkpoint, std::slice::from_ref(&name), SourceOrder::ByPath);
        Ok(all.next().transpose()?.is_some_and(|first| first.name != name || first.meta.kind == EntryKind::Dir))
    }

    fn lacks_since(&self, shown: &str, last: CheckpointRef, command: &Text) -> Failure {
        self.lacks(shown)
            .why(t!("it was last present in checkpoint {}, from {}", last.seq, local_time(last.time_ms)))
            .help(t!("to restore it from there: {command}"))
    }

    /// The error that leads to the newest version of a name, in a recovery point or a backup; `None` if there is none.
    /// `words` gives the command for a checkpoint.
    fn lacks_then(
        &self,
        g: &GlobalArgs,
        zone: &Zone,
        (name, shown): (&[u8], &str),
        words: impl Fn(&str, &str) -> Vec<String>,
    ) -> Result<Option<Failure>, Failure> {
        let holder = last_holder(zone, name)?;
        if let Some(time) = later_save(zone, name, holder.as_ref().map(|(last, _)| *last))?.map(exact) {
            let line = command(
                g,
                words("latest", &next_commands::path(name)).into_iter().chain(["--at".into(), time.clone()]),
            );
            let why = t!("its last version is in recovery point {time}");
            return Ok(Some(self.lacks(shown).why(why).help(t!("to restore it from there: {line}"))));
        }
        let line =
            |last: CheckpointRef, stored: &[u8]| command(g, words(&last.seq.to_string(), &next_commands::path(stored)));
        Ok(holder.map(|(last, stored)| self.lacks_since(shown, last, &line(last, &stored))))
    }

    /// The error of `ls` or `cat`, which are `verb` with their options. `names` are those that the path may have.
    pub fn lacks_to_show(
        &self,
        g: &GlobalArgs,
        zone: &Zone,
        verb: &str,
        shown: &str,
        names: &[Vec<u8>],
    ) -> Result<Failure, Failure> {
        for name in names {
            zoneward_ops::paths::stored_names::refuse_database(zone, self.checkpoint, name)?;
            if let Some(failure) =
                self.lacks_then(g, zone, (name, shown), |on, path| vec![format!("{verb} {on} {path}")])?
            {
                return Ok(failure);
            }
        }
        Ok(self.lacks(shown).help(FIND))
    }

    /// The error of a restore of `names`, of which `gone` is missing. Its help restores all of them.
    pub fn lacks_to_restore(
        &self,
        g: &GlobalArgs,
        zone: &Zone,
        a: &RestoreArgs,
        gone: &[u8],
        names: &[Vec<u8>],
    ) -> Result<Failure, Failure> {
        let joint = if self.path.is_some() { ':' } else { ' ' };
        let words = |on: &str, paths: &str| [vec![format!("restore {on}{joint}{paths}")], options(a)].concat();
        if self.moment_ms.is_some() || (names.len() == 1 && zone.state().has_moments()) {
            return Ok(self
                .lacks_then(g, zone, (gone, &show_path(gone)), words)?
                .unwrap_or_else(|| self.lacks(&show_path(gone)).help(FIND)));
        }
        let asked = zone.state().checkpoints.get(&self.checkpoint).map_or(0, |c| c.seq);
        let mut by_seq = BTreeMap::<u64, Vec<String>>::new();
        let mut reported = None;
        for name in names {
            if hold(zone, &[self.checkpoint], name)? {
                by_seq.entry(asked).or_default().push(next_commands::path(name));
                continue;
            }
            let Some((last, stored)) = last_holder(zone, name)? else {
                return Ok(self.lacks(&show_path(name)).help(FIND));
            };
            reported = reported.or((name == gone).then_some(last));
            by_seq.entry(last.seq).or_default().push(next_commands::path(&stored));
        }
        // The oldest first: where paths are nested, the newer files stay.
        let lines = by_seq.into_iter().map(|(seq, paths)| command(g, words(&seq.to_string(), &paths.join(" "))));
        let shown = show_path(gone);
        let lines = Text::join(lines, " && ");
        Ok(reported.map_or_else(|| self.lacks(&shown).help(FIND), |last| self.lacks_since(&shown, last, &lines)))
    }
}
