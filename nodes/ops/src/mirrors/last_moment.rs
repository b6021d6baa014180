//! A mirror follows backups, but a continuous source has newer work in its journal. A takeover should not lose that
//! work.
//!
//! So the mirror is advanced to the last recovery point on the targets. One in which the folder is emptied is skipped,
//! and so is a corrupted one unless the user asks for it. The live node is lost, so an unreadable journal only gives a
//! warning.

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::sources::mirrors::MirrorVersion;
use zoneward_restore::mirror::{MirrorTrees, UpdateTrail};
use zoneward_restore::moment::{self, ZoneAtTime};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

use super::update::request;
use super::{MirrorObserver, in_brief, known, own_mirror, word};
use crate::errors::convert::doubt_text;
use crate::errors::{Failure, exit};
use crate::moments::TakenView;
use crate::text::time_input::exact;
use crate::text::units::count;
use crate::{OpContext, OpOutcome};

#[derive(Clone, Copy, Default)]
pub(super) struct TakeoverMoment {
    /// Its time, if the mirror is advanced to it.
    pub at_ms: Option<u64>,
    /// The files that look corrupted in it.
    pub ruined: u64,
}

struct CatchUp<'a, 'c> {
    cx: &'a OpContext<'c>,
    watch: &'a MirrorObserver<'a>,
    source: SourceId,
    /// The backup that the mirror starts from.
    backup: MirrorVersion,
    /// The mirror's folder, as a command argument. After the takeover it is the source's name.
    folder: String,
    takes_corruption: bool,
    ruined: u64,
    warnings: Vec<Text>,
}

/// Advances a mirror from a backup to the last recovery point on the targets; to a corrupted one only with
/// `takes_ruin`. Without `trees` it is a dry run. The warnings name what is skipped.
pub(super) fn catch_up(
    cx: &OpContext,
    (source, backup): (SourceId, MirrorVersion),
    takes_corruption: bool,
    trees: Option<&mut MirrorTrees>,
    watch: &MirrorObserver,
) -> Result<OpOutcome<TakeoverMoment>, Failure> {
    let state = cx.newest_state();
    if state.bases(source).is_empty() {
        return Ok(OpOutcome::new(TakeoverMoment::default()));
    }
    let _reader = ReaderLock::in_home(cx.home());
    let folder = word(&own_mirror(&state, known(&state, source)?, cx.me())?.path);
    let mut work = CatchUp { cx, watch, source, backup, folder, takes_corruption, ruined: 0, warnings: Vec::new() };
    let at_ms = match cx.read_zone(|zone| work.run(zone, trees)) {
        Ok(at_ms) => at_ms,
        Err(e) if e.exit == exit::INTERRUPTED => return Err(e),
        Err(e) => {
            work.warnings.push(t!("skipped the recovery points after checkpoint {}: {}", backup.seq, in_brief(&e)));
            work.warnings.push(t!("to see them after the takeover: zoneward versions {}", work.folder));
            None
        }
    };
    Ok(OpOutcome::with_warnings(TakeoverMoment { at_ms, ruined: work.ruined }, work.warnings))
}

impl CatchUp<'_, '_> {
    fn run(&mut self, zone: &Zone, trees: Option<&mut MirrorTrees>) -> Result<Option<u64>, Failure> {
        for target in zone.unreachable() {
            self.warnings.push(t!("target {} cannot be reached, and may have newer recovery points", target.name));
        }
        let Some(view) = moment::newest(zone, &[self.source], &self.watch.progress.stop)? else { return Ok(None) };
        let view = view.beside(zone.state());
        self.warnings.extend(view.doubts.iter().map(|doubt| doubt_text(&doubt.why)));
        let mut taken = TakenView::all(zone.state(), zone.node(), &view.taken);
        for one in &mut taken {
            // The usual advice has the name that the source is about to lose.
            self.ruined += std::mem::take(&mut one.ruined);
        }
        self.warnings.extend(taken.iter().flat_map(|taken| taken.warnings()));
        let version = view.zone.state().checkpoints.get(&view.checkpoint).and_then(|c| c.version_of(self.source));
        let Some(version) = version else { return Ok(None) };
        if version.layer == self.backup.layer {
            return Ok(None);
        }
        let Some(at_ms) = view.moment_ms() else { return Ok(None) };
        let time = exact(at_ms);
        let mut left_out = None;
        if self.ruined > 0 {
            self.warnings.push(t!(
                "the last recovery point of {} has files that look encrypted or damaged, possibly by ransomware: {}",
                self.folder,
                count(self.ruined)
            ));
            if !self.takes_corruption {
                left_out = Some(t!("the recovery point {time} is therefore skipped"));
            }
        } else if taken.iter().any(|taken| taken.is_emptied) {
            // A dying node or a mistake may have emptied the folder.
            left_out = Some(t!("the recovery point {time} is skipped, because most files are missing from it"));
        }
        if let Some(why) = left_out {
            self.warnings.push(why);
            self.warnings.push(t!(
                "to restore it after the takeover: zoneward restore latest:{} --at {time} --to DIR",
                self.folder
            ));
            return Ok(None);
        }
        if let Some(trees) = trees {
            self.update(zone, &view, version, trees)?;
        }
        Ok(Some(at_ms))
    }

    /// Writes the recovery point into the mirror. The zone gets no report, because it knows no such version. If the
    /// takeover fails, the next update detects the difference, and reads the files.
    fn update(
        &self,
        own: &Zone,
        view: &ZoneAtTime,
        version: MirrorVersion,
        trees: &mut MirrorTrees,
    ) -> Result<(), Failure> {
        let request = request(self.cx, own, self.source, version)?;
        let updated = trees.update(&view.zone, &request, &mut UpdateTrail::default(), self.watch.progress);
        if !own.state().layers.contains_key(&version.layer) {
            view.zone.catalogs(&view.zone.opener()).release(version.layer);
        }
        updated?;
        Ok(())
    }
}
