//! The option `--at`, and `latest` for continuous sources.

use std::io::IsTerminal;
use std::path::PathBuf;

use serde_json::{Value, json};
use zoneward_model::records::Source;
use zoneward_model::sources::path_clashes::meet;
use zoneward_ops::errors::Failure;
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::moments::{self, RestoreTime, TakenView};
use zoneward_ops::paths::stored_names::typed;
use zoneward_ops::paths::stored_names::{DeviceScope, touched, view_of};
use zoneward_ops::retention::history::deleted_versions;
use zoneward_ops::text::escape::on_one_line;
use zoneward_restore::history::History;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within;

use super::CheckpointPath;
use crate::output::{Out, tell};

/// The recovery point that a command reads, unless that is one of the zone's own checkpoints.
#[derive(Default)]
pub(crate) struct SelectedRecoveryPoint(Option<ZoneAtTime>);

/// A user gets recovery points among the backups. A script gets them only if it asks.
pub fn is_for_person(out: Out) -> bool {
    !out.json && std::io::stdout().is_terminal()
}

/// For a script whose `latest` is the newest backup.
pub fn warn_of_moments(out: Out, zone: &Zone) {
    if zone.state().sources.values().any(|source| source.continuous) {
        out.warn(
            "here, latest means the newest checkpoint, without the newer recovery points. To include them, add \
             --moments",
        );
    }
}

/// Warns of the recovery points and backups that a history could not read.
pub fn report_doubts(out: Out, history: &History) {
    let doubts = history.doubts();
    out.warn_some(doubts.iter().map(doubt_text), doubts.len() as u64);
}

pub fn warn_of_alarms(
    out: Out,
    zone: &Zone,
    checkpoint: CheckpointId,
    paths: &[PathBuf],
    reach: DeviceScope,
) -> Result<(), Failure> {
    let state = zone.state();
    if state.checkpoints.get(&checkpoint).is_some_and(|c| !c.forgotten_sources.is_empty()) {
        let typed_paths = paths.iter().map(|path| Ok(typed(zone, path)?.1)).collect::<Result<Vec<_>, Failure>>()?;
        let is_meant = |source: &&Source| paths.is_empty() || typed_paths.iter().any(|path| meet(path, &source.path));
        for line in deleted_versions(state, checkpoint, state.sources_ever().filter(is_meant)) {
            out.warn(line);
        }
    }
    if state.alarms().is_empty() {
        return Ok(());
    }
    let sources = touched(zone, RestoreTime::Checkpoint, paths, reach)?;
    for line in zoneward_ops::health::alarms::warnings(zone.state(), zone.node(), checkpoint, &sources) {
        out.warn(line);
    }
    Ok(())
}

/// Warns of corruption in a history's newest recovery points, which has no alarm yet.
pub fn warn_of_corrupted_moments(out: Out, zone: &Zone, history: &History) -> Result<(), Failure> {
    for ruin in history.corrupted_moments(zone)? {
        let Some(source) = zone.state().source_ever(ruin.source) else { continue };
        let name = zone.state().name_on(zone.node(), source);
        out.warn(zoneward_ops::health::alarms::moments_warning(&name, &ruin));
        out.warn(t!(
            "to restore the last good versions: zoneward undo {}",
            zoneward_ops::i18n::next_commands::path(&name)
        ));
    }
    Ok(())
}

impl CheckpointPath {
    /// Moves to a time, or from `latest` to the newest recovery point, and says so. `more` are the paths besides its
    /// own.
    pub fn go_to(
        &mut self,
        out: Out,
        zone: &Zone,
        at_ms: Option<u64>,
        more: &[PathBuf],
        reach: DeviceScope,
    ) -> Result<SelectedRecoveryPoint, Failure> {
        let when = moments::when(zone.state(), &self.text, at_ms)?;
        let paths = [self.path.as_slice(), more].concat();
        let Some(view) = view_of(zone, self.checkpoint, when, &paths, reach, &out)? else {
            warn_of_alarms(out, zone, self.checkpoint, &paths, reach)?;
            return Ok(SelectedRecoveryPoint(None));
        };
        warn_of_alarms(out, &view.zone, view.checkpoint, &paths, reach)?;
        self.checkpoint = view.checkpoint;
        self.moment_ms = view.moment_ms();
        if self.moment_ms.is_none() {
            self.text = view.zone.state().checkpoints.get(&view.checkpoint).map_or(0, |c| c.seq).to_string();
        }
        report_taken(out, zone, &view, when);
        Ok(SelectedRecoveryPoint(Some(view)))
    }
}

impl SelectedRecoveryPoint {
    /// The zone to read. It may take no commands.
    pub fn zone<'z>(&'z self, own: &'z Zone) -> &'z Zone {
        self.0.as_ref().map_or(own, |view| &view.zone)
    }

    pub fn zone_mut<'z>(&'z mut self, own: &'z mut Zone) -> &'z mut Zone {
        self.0.as_mut().map_or(own, |view| &mut view.zone)
    }

    /// Adds the fields `taken` and `doubts` to a line of JSON.
    pub fn added_to(&self, mut line: Value) -> Value {
        if let Some(view) = &self.0 {
            add_fields(view, &mut line);
        }
        line
    }

    /// Prints them as a line of their own.
    pub fn json(&self, out: Out) {
        if let Some(view) = &self.0 {
            print_json(out, view);
        }
    }

    /// The exit code of a command that would end with this one. Damage may have cost it a newer recovery point.
    pub fn exit(&self, code: i32) -> i32 {
        moments::exit_code(self.0.as_ref(), code)
    }
}

/// Says which recovery point is used for each source, and warns of what it lacks.
pub fn report_taken(out: Out, zone: &Zone, view: &ZoneAtTime, when: RestoreTime) {
    let all = TakenView::all(zone.state(), zone.node(), &view.taken);
    for taken in &all {
        // Standard output may be a file's bytes, or a list for a script.
        if !out.quiet && !out.json {
            tell(t!("note: {}", on_one_line(&taken.text(when))));
            let is_around =
                |outer: &TakenView| outer.moment && is_within(taken.source.as_bytes(), outer.source.as_bytes());
            if !taken.moment && taken.source.starts_with('/') && all.iter().any(is_around) {
                tell("note: if the continuous source that contains it has newer files, those are used");
            }
        }
        let unnamed = taken.late_count.saturating_sub(taken.late.len() as u64);
        out.warn_some(taken.warnings(), taken.warnings().count() as u64 + unnamed);
    }
    out.warn_some(view.doubts.iter().map(|doubt| doubt_text(&doubt.why)), view.doubts.len() as u64);
}

fn add_fields(ZoneAtTime { zone, taken, doubts, .. }: &ZoneAtTime, line: &mut Value) {
    line["taken"] = json!(TakenView::all(zone.state(), zone.node(), taken));
    line["doubts"] = doubts.iter().map(|doubt| doubt.why.english()).collect();
}

pub fn print_json(out: Out, view: &ZoneAtTime) {
    let mut line = json!({"type": "moment", "schema": "zoneward.moment/1"});
    add_fields(view, &mut line);
    out.json(&line);
}
