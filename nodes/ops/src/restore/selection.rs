//! Decides which stored paths a restore wants, from the typed paths and the patterns of `--include` and `--exclude`.
//!
//! A path must pass all three, and an empty list passes everything. A pattern that matches a directory also matches all
//! that is below it.

use std::path::PathBuf;

use zoneward_base::message::Text;
use zoneward_model::sources::path_clashes::split;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::scan::glob::Excludes;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within as within;

use crate::errors::{Failure, table};
use crate::paths::stored_names::{first_missing, meant, name, patterns, refuse_database};

fn globs(patterns: &[String]) -> Result<Excludes, Failure> {
    Excludes::new(patterns).map_err(|e| {
        Failure::new(table::BAD_PATTERN, "invalid pattern").why(Text::of(&e)).help(crate::paths::patterns::HELP)
    })
}

pub struct FileSelection {
    paths: Vec<Vec<u8>>,
    include: Excludes,
    exclude: Excludes,
}

impl FileSelection {
    /// Typed paths, and patterns for what is below them.
    pub fn new(
        zone: &Zone,
        checkpoint: CheckpointId,
        paths: &[PathBuf],
        include: &[String],
        exclude: &[String],
    ) -> Result<Self, Failure> {
        let include = globs(&patterns(zone, include))?;
        let exclude = globs(&patterns(zone, exclude))?;
        let typed = Self::of_paths(zone, checkpoint, paths)?.paths;
        let paths = typed.into_iter().map(|path| name(zone, &[checkpoint], path)).collect::<Result<_, _>>()?;
        Ok(Self { paths, include, exclude })
    }

    /// These paths and what is below them; everything if there are none.
    pub fn of_paths(zone: &Zone, checkpoint: CheckpointId, paths: &[PathBuf]) -> Result<Self, Failure> {
        let names = paths.iter().map(|path| meant(zone, &[checkpoint], path));
        Ok(Self::of_names(names.collect::<Result<Vec<_>, _>>()?.concat()))
    }

    /// Like `of_paths`, for names as the checkpoint shows them.
    pub fn of_names(paths: Vec<Vec<u8>>) -> Self {
        Self { paths, include: Excludes::default(), exclude: Excludes::default() }
    }

    /// Whether a pattern matches the path, or a directory above it. An absolute pattern matches on every node.
    fn fits(rules: &Excludes, path: &[u8], is_dir: bool) -> bool {
        for (end, byte) in path.iter().enumerate().skip(1) {
            if *byte == b'/' && rules.matches(&path[1..end], &path[..end], true) {
                return true;
            }
        }
        if rules.matches(path.get(1..).unwrap_or_default(), path, is_dir) {
            return true;
        }
        match split(path) {
            Some((_device, path_on_device)) => Self::fits(rules, path_on_device, is_dir),
            None => false,
        }
    }

    /// The paths that were named. An empty list means everything.
    pub fn paths(&self) -> &[Vec<u8>] {
        &self.paths
    }

    pub fn wants(&self, path: &[u8], is_dir: bool) -> bool {
        let is_named = self.paths.is_empty() || self.paths.iter().any(|top| within(path, top));
        if !is_named {
            return false;
        }
        let is_included = self.include.is_empty() || Self::fits(&self.include, path, is_dir);
        if !is_included {
            return false;
        }
        let is_excluded = !self.exclude.is_empty() && Self::fits(&self.exclude, path, is_dir);
        !is_excluded
    }
}

/// A path that was asked for and is not there. Fails if it names a database of a stored server.
pub fn missing(zone: &Zone, checkpoint: CheckpointId, selection: &FileSelection) -> Result<Option<Vec<u8>>, Failure> {
    let missing = first_missing(zone, checkpoint, &selection.paths)?;
    if let Some(name) = &missing {
        refuse_database(zone, checkpoint, name)?;
    }
    Ok(missing)
}
