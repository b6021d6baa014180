//! The summary of a new checkpoint: its text, its JSON and its exit code. `backup` and `prune` print it, with and
//! without a daemon.

use zoneward_backup::packing::dropped_files;
use zoneward_backup::repack::rewrite::RewriteReport;
use zoneward_backup::retention::AppliedRetention;
use zoneward_backup::work::checkpoint::BackupReport;
use zoneward_backup::work::synthetic::SyntheticReport;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, RawSector, RefusedSource, State, TaskState, TaskStats};
use zoneward_model::retention::alarms::{AlarmCause, AlarmFinding};
use zoneward_ops::backups::WaitingSources;
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::text::units::{bytes, count, duration, plural, show_path};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sources::excludes::{own, restricted};
use zoneward_sources::survey::LeftOut;

use crate::output::Out;

#[derive(Debug)]
pub struct SourceSummary {
    pub id: SourceId,
    pub path: String,
    /// The path, with its node if several have it.
    pub name: String,
    pub stats: TaskStats,
    /// Messages, each with its path; a limited number is kept, all are counted.
    pub warnings: Vec<Text>,
    /// The entries that each pattern excludes, in a dry run.
    pub left_out: Vec<LeftOut>,
    /// The line that names what was skipped as Zoneward's own.
    pub own: Option<Text>,
    /// The notes on folders that were left to stricter sources.
    restricted: Vec<Text>,
}

#[derive(Debug, Default)]
pub struct BackupSummary {
    pub dry_run: bool,
    /// The newest checkpoint that was made, if any.
    pub checkpoint: Option<CheckpointId>,
    pub seq: u64,
    /// The number of a checkpoint that the daemons continue after the command has ended.
    pub unfinished: Option<u64>,
    pub resumed: bool,
    pub sources: Vec<SourceSummary>,
    /// Sources whose previous checkpoint's content is kept.
    pub refused: Vec<Failure>,
    /// Sources that are backed up when their nodes can.
    pub waiting: Vec<WaitingSources>,
    pub sectors: u64,
    pub stored_bytes: u64,
    pub copies_made: u64,
    /// Messages about work that could not be done now.
    pub failed: Vec<Text>,
    pub retention: AppliedRetention,
    /// The figures of a synthetic checkpoint that this process made.
    pub rewritten: Option<RewriteReport>,
}

impl BackupSummary {
    /// Summarises a backup that this process made. The state has no figures of a dry run, or of one run alone.
    pub fn of_report(r: &BackupReport) -> Self {
        let sources = r.sources.iter().map(|s| SourceSummary {
            left_out: s.left_out.clone(),
            // This line also names this node's state directory. The line in the checkpoint does not.
            own: own::line(s.counts.own, &s.counts.own_paths),
            ..SourceSummary::new(s.source, zoneward_ops::text::units::shown(&s.path), s.stats(), s.warnings())
        });
        Self {
            dry_run: r.checkpoint.is_none(),
            checkpoint: r.checkpoint,
            seq: r.seq,
            resumed: r.resumed,
            sources: sources.collect(),
            refused: r.refused.iter().map(zoneward_ops::errors::convert::of_source).collect(),
            sectors: r.sectors,
            stored_bytes: r.stored_bytes,
            copies_made: r.settled.copies_made,
            failed: r.settled.failed.clone(),
            retention: r.retention,
            ..Self::default()
        }
        .with_parts(&r.parts)
    }

    /// Counts the changes of the parts that came before the last checkpoint of their source.
    pub fn with_parts(mut self, parts: &[(SourceId, TaskStats)]) -> Self {
        for (source, part) in parts {
            if let Some(whole) = self.sources.iter_mut().find(|s| s.id == *source) {
                whole.stats.add_changes(part);
            }
        }
        self
    }

    pub fn of_synthetic(made: SyntheticReport) -> Self {
        Self {
            checkpoint: Some(made.checkpoint),
            seq: made.seq,
            unfinished: if made.is_waiting { Some(made.seq) } else { None },
            sectors: made.rewritten.sectors,
            stored_bytes: made.rewritten.stored_bytes,
            copies_made: made.settled.copies_made,
            failed: made.settled.failed,
            rewritten: Some(made.rewritten),
            ..Self::default()
        }
    }

    /// Summarises checkpoints that daemons made, given oldest first. `took` selects the sources of each.
    pub fn of_state(
        state: &State,
        checkpoints: &[CheckpointId],
        took: &dyn Fn(SourceId, CheckpointId) -> bool,
        failed: Vec<Text>,
    ) -> Self {
        let made: Vec<&Checkpoint> = checkpoints.iter().filter_map(|id| state.checkpoints.get(id)).collect();
        let path = |id: &SourceId| state.source_ever(*id).map_or_else(|| id.to_string(), |s| show_path(&s.path));
        let name = |id: &SourceId| state.source_ever(*id).map_or_else(|| path(id), |s| show_path(&state.full_name(s)));
        let packed = made.iter().flat_map(|c| c.tasks.iter().filter(move |t| took(t.source, c.id)));
        let sources = packed.filter(|t| t.state == TaskState::Done).map(|t| SourceSummary {
            name: name(&t.source),
            ..SourceSummary::new(t.source, path(&t.source), t.stats.clone(), t.warnings.to_vec())
        });
        let own = |s: &&RawSector| checkpoints.contains(&s.checkpoint) && !s.system && s.is_sealed();
        let sectors: Vec<_> = state.sectors.values().filter(own).collect();
        let copies_of = |id| state.copies.of(id).filter(|k| k.is_stored());
        let first = sectors.iter().filter_map(|s| copies_of(s.id).map(|k| k.stored_len).next());
        let copies: u64 = sectors.iter().map(|s| copies_of(s.id).count().saturating_sub(1) as u64).sum();
        let refused = made.iter().flat_map(|c| c.refused.iter().filter(move |r| !r.was_away() && took(r.source, c.id)));
        let refused = refused.map(|r| {
            let name = name(&r.source);
            let failure = Failure::new(
                table::of_refused_source(r.code),
                if r.why.english().starts_with(&format!("{name}: ")) { r.why.clone() } else { t!("{name}: {}", r.why) },
            );
            match r.code {
                RefusedSource::EMPTY | RefusedSource::MOVED => failure.help(t!(
                    "its stored backups are untouched. If this is intended: zoneward backup {} --allow-empty",
                    typed(&name)
                )),
                code => failure
                    .help(t!("its existing checkpoints are not affected; zoneward explain ZW-{code} says what to do")),
            }
        });
        Self {
            checkpoint: made.last().map(|c| c.id),
            seq: made.last().map_or(0, |c| c.seq),
            sources: sources.collect(),
            refused: refused.collect(),
            sectors: sectors.len() as u64,
            stored_bytes: first.sum(),
            copies_made: copies,
            failed,
            // The leader applies retention later.
            ..Self::default()
        }
    }

    fn is_complete(&self) -> bool {
        let bad: u64 = self.sources.iter().map(|s| s.stats.unread + s.stats.unsteady + s.stats.hooks_failed).sum();
        let all_moved = self.rewritten.as_ref().is_none_or(|r| r.unmoved_bytes == 0);
        bad == 0 && all_moved && self.failed.is_empty() && self.refused.is_empty()
    }

    /// Prints the summary and returns the exit code.
    pub fn tell(&self, out: Out, state: &State, seconds: f64) -> i32 {
        self.report_with(out, state, seconds, &self.json(seconds))
    }

    /// Like [`tell`](Self::tell), for a command that has a JSON document of its own.
    pub fn report_with(&self, out: Out, state: &State, seconds: f64, document: &serde_json::Value) -> i32 {
        for s in &self.sources {
            s.tell(out, self.dry_run);
        }
        for f in &self.failed {
            out.warn(f);
        }
        if let Some(RewriteReport { unmoved_why: Some(why), unmoved_bytes, .. }) = &self.rewritten {
            out.warn(t!(
                "{} could not be moved, so the sectors that hold this data are kept: {why}",
                bytes(*unmoved_bytes)
            ));
        }
        for f in &self.refused {
            crate::output::show_failure(f, false);
        }
        for w in self.waiting.iter().map(WaitingSources::text).filter(|w| !self.failed.contains(w)) {
            out.say(w);
        }
        out.json(document);
        match self.checkpoint {
            None if self.dry_run => out.say("nothing was changed (dry run)"),
            None => match self.unfinished {
                Some(seq) => out
                    .say(t!("the backup for checkpoint {seq} is unfinished, and resumes automatically when possible")),
                None => out.say("nothing was backed up in this run"),
            },
            Some(id) if self.unfinished == Some(self.seq) && state.pruning().is_some_and(|prune| prune.id == id) => {
                out.say("the prune is unfinished. The daemon or a later backup finishes it")
            }
            Some(_) if self.unfinished == Some(self.seq) => out.say(t!(
                "the backup for checkpoint {} is unfinished, and resumes automatically when possible",
                self.seq
            )),
            // Its checkpoint only records the failure.
            Some(_) if self.sources.is_empty() && self.refused.iter().any(|f| f.is(table::TOOL_FAILED)) => {
                out.say("nothing was backed up in this run")
            }
            Some(id) => {
                let made = if self.resumed { "resumed and finished" } else { "done" };
                let (kind, layers) = match &self.rewritten {
                    Some(r) => (", synthetic,", t!("{} of catalogs, ", plural(r.layers, "layer", "layers"))),
                    None => ("", Text::default()),
                };
                out.say(t!(
                    "checkpoint {} ({:.8}){kind:t} {made:t} in {}: {layers}{} in {} on the target",
                    self.seq,
                    id.to_string(),
                    duration(seconds),
                    bytes(self.stored_bytes),
                    plural(self.sectors, "sector", "sectors")
                ));
            }
        }
        if self.copies_made > 0 {
            out.say(t!("copies created on other targets: {}", count(self.copies_made)));
        }
        let AppliedRetention { forgotten, forgotten_versions } = self.retention;
        if forgotten_versions > 0 {
            let n = plural(forgotten_versions as u64, "version of a source", "versions of sources");
            out.say(t!("{n} deleted by the retention policy (zoneward retention show)"));
        }
        if forgotten > 0 {
            let n = plural(forgotten as u64, "checkpoint", "checkpoints");
            out.say(t!("{n} deleted by the retention policy (zoneward retention show)"));
        }
        let targets = state.usable_targets().count();
        let of_source = |s: &SourceSummary| state.sources.get(&s.id).map(|s| s.copies_configured());
        let wanted = self.sources.iter().filter_map(of_source).max().unwrap_or(1);
        if usize::from(wanted) > targets && self.checkpoint.is_some() {
            out.say(t!("only {targets} of {wanted} copies can be stored, because there are too few targets. Add \
                 another: zoneward target add URL"));
        }
        self.exit_code()
    }

    fn exit_code(&self) -> i32 {
        // A refusal that a person must decide comes before a source that could not be read.
        let first = self.refused.iter().find(|f| f.exit != exit::FAILED).or(self.refused.first());
        match (first, self.is_complete()) {
            // The others were backed up: done, but not complete.
            (Some(f), _) if f.exit == exit::FAILED && !self.sources.is_empty() => exit::INCOMPLETE,
            (Some(f), _) => f.exit,
            (None, false) => exit::INCOMPLETE,
            (None, true) => 0,
        }
    }

    fn json(&self, seconds: f64) -> serde_json::Value {
        let refused = |f: &Failure| serde_json::json!({"code": format!("ZW-{}", f.code), "what": f.what});
        let mut document = serde_json::json!({
            "type": "summary", "schema": "zoneward.backup/1", "checkpoint": self.checkpoint, "seq": self.seq,
            "resumed": self.resumed, "dry_run": self.dry_run, "complete": self.is_complete(), "seconds": seconds,
            "sectors": self.sectors, "stored_bytes": self.stored_bytes, "copies_made": self.copies_made,
            "forgotten": self.retention.forgotten, "failed": self.failed, "refused": self.refused.iter().map(refused).collect::<Vec<_>>(),
            "sources": self.sources.iter().map(SourceSummary::json).collect::<Vec<_>>(),
            "waiting": self.waiting.iter().map(WaitingSources::json).collect::<Vec<_>>(),
        });
        if self.rewritten.is_some() {
            document["kind"] = "synthetic".into();
        }
        document
    }
}

impl SourceSummary {
    fn new(id: SourceId, path: String, stats: TaskStats, mut warnings: Vec<Text>) -> Self {
        // The line about Zoneward's own files is stored among the warnings, but is no warning.
        let own = warnings.iter().position(|w| w.english().starts_with(own::OWN)).map(|at| warnings.remove(at));
        let restricted = warnings.extract_if(.., |w| restricted::is_note(w.english())).collect();
        Self { id, name: path.clone(), path, stats, warnings, left_out: Vec::new(), own, restricted }
    }

    fn tell(&self, out: Out, is_dry_run: bool) {
        let s = &self.stats;
        let counts = t!(
            "{}: {}, {}; {} new, {} changed, {} deleted",
            self.name,
            plural(s.files, "file", "files"),
            bytes(s.bytes),
            count(s.new_files),
            count(s.changed_files),
            count(s.removed)
        );
        // A dry run reads no content, so it cannot tell how much of it is new.
        out.say(if is_dry_run { counts } else { t!("{counts}; {} of new content", bytes(s.new_bytes)) });
        let left_out = [(s.sockets, "sockets"), (s.excluded, "excluded")];
        let left_out: Vec<Text> =
            left_out.iter().filter(|(n, _)| *n > 0).map(|(n, what)| t!("{} {what:t}", count(*n))).collect();
        if !left_out.is_empty() {
            out.say(t!("  skipped: {}", Text::join(left_out.iter(), ", ")));
        }
        for line in self.own.iter().chain(&self.restricted) {
            out.say(t!("  {line}"));
        }
        for l in &self.left_out {
            let pattern = zoneward_ops::text::escape::one_line(&l.pattern);
            if l.entries > 0 {
                let more = if l.entries > l.paths.len() as u64 { ", …" } else { "" };
                let paths = l.paths.iter().map(|p| show_path(p)).collect::<Vec<_>>().join(", ");
                let what = plural(l.entries, "entry", "entries");
                out.say(t!("  {pattern} excludes {what}, {}: {paths}{more}", bytes(l.bytes)));
            } else if l.inside_others {
                out.say(t!("  {pattern} matches only paths that other patterns already exclude"));
            } else {
                out.warn(t!("{}: the pattern {pattern} matches nothing", self.path));
            }
        }
        if s.vanished > 0 {
            out.say(t!(
                "  disappeared while the source was being read: {} (their stored versions may remain until the next \
                 backup)",
                count(s.vanished)
            ));
        }
        // The notes come last, and many paths must not hide them.
        let is_dropped = |w: &&Text| dropped_files::is_note(w.english());
        out.warn_some(self.warnings.iter().filter(|w| !is_dropped(w)).cloned(), s.unread + s.unsteady + s.hooks_failed);
        for w in self.warnings.iter().filter(is_dropped) {
            out.warn(t!("{}: {w}", self.name));
        }
        let corrupted = match s.finding.as_deref() {
            Some(AlarmFinding::Suspect { evidence, .. }) if evidence.cause == AlarmCause::Ruined => evidence.files,
            Some(AlarmFinding::MoreRuin { files }) => *files,
            _ => 0,
        };
        if corrupted > 0 {
            out.warn(t!(
                "{}: files that look encrypted or damaged, possibly by ransomware: {}",
                self.name,
                count(corrupted)
            ));
            out.warn(t!(
                "to restore the last good versions: zoneward undo {}",
                zoneward_ops::errors::typed(&self.name)
            ));
        }
    }

    fn json(&self) -> serde_json::Value {
        let s = &self.stats;
        let patterns = self.left_out.iter().map(|l| {
            serde_json::json!({"pattern": l.pattern, "entries": l.entries, "bytes": l.bytes, "fits": l.entries > 0 || l.inside_others})
        });
        serde_json::json!({
            "name": self.name,
            "id": self.id, "path": self.path, "files": s.files, "dirs": s.dirs, "others": s.others, "bytes": s.bytes,
            "new": s.new_files, "changed": s.changed_files, "gone": s.removed, "new_bytes": s.new_bytes,
            "unread": s.unread, "unsteady": s.unsteady, "vanished": s.vanished, "sockets": s.sockets,
            "excluded": s.excluded, "own": self.own, "hooks_failed": s.hooks_failed, "warnings": self.warnings,
            "patterns": patterns.collect::<Vec<_>>(),
        })
    }
}
