//! The work that only a journal has, in a takeover of a continuous source (decision 0305).

use zoneward_backup::repack::readers::Reader;
use zoneward_consensus::mirrors::Version;
use zoneward_restore::mirror::{Trail, Trees};
use zoneward_restore::moment::{self, View};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

use super::update::request;
use super::{Watch, in_brief, known, own_mirror, word};
use crate::errors::{Failure, exit};
use crate::moments::typed_time::exact;
use crate::moments::{TakenView, doubt_text};
use crate::{Context, Outcome};

struct CatchUp<'a, 'c> {
    cx: &'a Context<'c>,
    watch: &'a Watch<'a>,
    source: SourceId,
    /// The backup that the mirror goes on from.
    backup: Version,
    /// The mirror's folder, as a word of a command. After the takeover it is the source's name.
    folder: String,
    warnings: Vec<String>,
}

/// Brings a mirror from a backup to the last moment on the targets, and returns the time of that. Without `trees` it
/// only tells. Nothing of this may hold up a takeover, so the warnings name what it leaves.
pub(super) fn catch_up(
    cx: &Context,
    (source, backup): (SourceId, Version),
    trees: Option<&mut Trees>,
    watch: &Watch,
) -> Result<Outcome<Option<u64>>, Failure> {
    let state = cx.newest_state();
    if state.bases(source).is_empty() {
        return Ok(Outcome::new(None));
    }
    let _reader = Reader::in_home(cx.home());
    let folder = word(&own_mirror(&state, known(&state, source)?, cx.me())?.path);
    let mut work = CatchUp { cx, watch, source, backup, folder, warnings: Vec::new() };
    let at_ms = match cx.read_zone(|zone| work.run(zone, trees)) {
        Ok(at_ms) => at_ms,
        Err(e) if e.exit == exit::INTERRUPTED => return Err(e),
        Err(e) => {
            work.warnings.push(format!("the moments after backup {} are left out: {}", backup.seq, in_brief(&e)));
            work.warnings.push(format!("to see them after the takeover: zoneward versions {}", work.folder));
            None
        }
    };
    Ok(Outcome::with_warnings(at_ms, work.warnings))
}

impl CatchUp<'_, '_> {
    fn run(&mut self, zone: &Zone, trees: Option<&mut Trees>) -> Result<Option<u64>, Failure> {
        for target in zone.unreachable() {
            self.warnings.push(format!("target {} cannot be reached, and may have later moments", target.name));
        }
        let Some(view) = moment::newest(zone, &[self.source], &self.watch.progress.stop)? else { return Ok(None) };
        let view = view.beside(zone.state());
        self.warnings.extend(view.doubts.iter().map(|doubt| doubt_text(&doubt.why)));
        let taken = TakenView::all(zone.state(), zone.node(), &view.taken);
        self.warnings.extend(taken.iter().flat_map(|taken| taken.warnings()));
        let version = view.zone.state().checkpoints.get(&view.checkpoint).and_then(|c| c.version_of(self.source));
        let later = version.filter(|version| version.layer != self.backup.layer);
        let Some((version, at_ms)) = later.zip(view.moment_ms()) else { return Ok(None) };
        // A dying device or a mistake may have emptied the folder.
        if taken.iter().any(|taken| taken.is_emptied) {
            let time = exact(at_ms);
            self.warnings.push(format!("the moment {time} is left out, because most files are gone in it"));
            self.warnings.push(format!(
                "to get it after the takeover: zoneward restore latest:{} --at {time} --to DIR",
                self.folder
            ));
            return Ok(None);
        }
        if let Some(trees) = trees {
            self.update(zone, &view, version, trees)?;
        }
        Ok(Some(at_ms))
    }

    /// The zone is not told: it knows no such version. If the takeover fails, the next update finds that, and reads the
    /// files.
    fn update(&self, own: &Zone, view: &View, version: Version, trees: &mut Trees) -> Result<(), Failure> {
        let request = request(self.cx, own, self.source, version)?;
        let updated = trees.update(&view.zone, &request, &mut Trail::default(), self.watch.progress);
        if !own.state().layers.contains_key(&version.layer) {
            view.zone.catalogs(&view.zone.opener()).release(version.layer);
        }
        updated?;
        Ok(())
    }
}
