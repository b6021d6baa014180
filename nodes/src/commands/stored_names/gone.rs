//! The answer to a path that a checkpoint lacks: the same command, for the last checkpoint that holds it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::ValueEnum;
use zoneward_actors::restore::history::{History, Moment, Versions};
use zoneward_actors::zone::Zone;
use zoneward_ops::errors::{Failure, typed};
use zoneward_ops::sources::paths::other_names;
use zoneward_ops::units::{local_time, show_path};
use zoneward_ops::words::next;

use super::{Spot, hold};
use crate::cli::{Global, RestoreArgs};
use crate::commands::browse::FIND;

/// The versions of a name, or else of another name that it has through links.
pub(in crate::commands) fn versions_of(zone: &Zone, name: &[u8]) -> Result<Versions, Failure> {
    let history = History::new(zone);
    let mut found = history.versions(name)?;
    if found.all.is_empty() {
        for other in other_names(zone.state(), Path::new(OsStr::from_bytes(name))) {
            if found.all.is_empty() && found.closed.is_empty() {
                found = history.versions(other.as_os_str().as_bytes())?;
            }
        }
    }
    Ok(found)
}

/// The last checkpoint that holds a name, and the name that it has there.
fn last_holder(zone: &Zone, name: &[u8]) -> Result<Option<(Moment, Vec<u8>)>, Failure> {
    Ok(versions_of(zone, name)?.all.into_iter().rev().find_map(|v| Some((v.last, v.item?.name))))
}

fn option(name: &str, path: &Path) -> String {
    let is_dashed = path.as_os_str().as_bytes().starts_with(b"-");
    format!("{name}{}{}", if is_dashed { '=' } else { ' ' }, next::path(path.as_os_str().as_bytes()))
}

/// A command line with the options of this run that say which zone is opened, and how.
fn command(g: &Global, words: impl IntoIterator<Item = String>) -> String {
    let is_typed = |home: &&Path| std::env::var_os("ZONEWARD_HOME").is_none_or(|set| set != home.as_os_str());
    let home = g.home.as_deref().filter(is_typed).map(|home| option("--home", home));
    let file = g.passphrase_file.as_deref().map(|file| option("--passphrase-file", file));
    let more = [home, file, g.with_owner_key.then(|| "--with-owner-key".into())].into_iter().flatten();
    ["zoneward".to_owned()].into_iter().chain(words).chain(more).collect::<Vec<_>>().join(" ")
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
        (a.verify, "--verify"),
        (a.dry_run, "--dry-run"),
    ];
    all.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_owned()));
    all
}

impl Spot {
    fn lacks_since(&self, shown: &str, last: Moment, command: &str) -> Failure {
        self.lacks(shown)
            .why(format!("the last one that holds it is backup {}, of {}", last.seq, local_time(last.time_ms)))
            .help(format!("to get it from there: {command}"))
    }

    /// The error of `ls` or `cat`, which are `verb` with their options. `names` are those that the path may have.
    pub fn lacks_to_show(
        &self,
        g: &Global,
        zone: &Zone,
        verb: &str,
        shown: &str,
        names: &[Vec<u8>],
    ) -> Result<Failure, Failure> {
        for name in names {
            if let Some((last, name)) = last_holder(zone, name)? {
                let words = [verb.to_owned(), last.seq.to_string(), next::path(&name)];
                return Ok(self.lacks_since(shown, last, &command(g, words)));
            }
        }
        Ok(self.lacks(shown).help(FIND))
    }

    /// The error of a restore of `names`, of which `gone` is missing. Its help brings back all of them.
    pub fn lacks_to_restore(
        &self,
        g: &Global,
        zone: &Zone,
        a: &RestoreArgs,
        gone: &[u8],
        names: &[Vec<u8>],
    ) -> Result<Failure, Failure> {
        let asked = zone.state().checkpoints.get(&self.checkpoint).map_or(0, |c| c.seq);
        let (mut by_seq, mut told) = (BTreeMap::<u64, Vec<String>>::new(), None);
        for name in names {
            if hold(zone, &[self.checkpoint], name)? {
                by_seq.entry(asked).or_default().push(next::path(name));
                continue;
            }
            let Some((last, stored)) = last_holder(zone, name)? else {
                return Ok(self.lacks(&show_path(name)).help(FIND));
            };
            told = told.or((name == gone).then_some(last));
            by_seq.entry(last.seq).or_default().push(next::path(&stored));
        }
        // The oldest first: where paths lie in each other, the newer files stay.
        let lines = by_seq.into_iter().map(|(seq, paths)| {
            let spot = format!("restore {seq}{}{}", if self.path.is_some() { ':' } else { ' ' }, paths.join(" "));
            command(g, [spot].into_iter().chain(options(a)))
        });
        let (shown, lines) = (show_path(gone), lines.collect::<Vec<_>>().join(" && "));
        Ok(told.map_or_else(|| self.lacks(&shown).help(FIND), |last| self.lacks_since(&shown, last, &lines)))
    }
}
