//! What a backup came to, as it is told: the same whether this process did it or the zone's daemons.

use zoneward_actors::backup::retention::Applied;
use zoneward_actors::backup::survey::{LeftOut, own};
use zoneward_actors::work::checkpoint::BackupReport;
use zoneward_consensus::model::{Checkpoint, RawSector, Source, State, TaskState, TaskStats};
use zoneward_consensus::turns::How;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};

use crate::errors::{Failure, exit, table};
use crate::output::Out;
use crate::units::{bytes, count, duration, plural, show_path};

/// What one source came to.
#[derive(Debug)]
pub struct SourceSummary {
    pub id: SourceId,
    pub path: String,
    pub stats: TaskStats,
    /// In words, each with its path; at most so many are kept, all are counted.
    pub warnings: Vec<String>,
    /// What each pattern leaves out, of a dry run.
    pub left_out: Vec<LeftOut>,
    /// The line that names what was left out as Zoneward's own.
    pub own: Option<String>,
}

/// Takes the line that names Zoneward's own things from among the warnings: it is none.
fn take_own(warnings: &mut Vec<String>) -> Option<String> {
    let at = warnings.iter().position(|w| w.starts_with(own::OWN))?;
    Some(warnings.remove(at))
}

/// Sources that wait for a device.
#[derive(Debug)]
pub struct Waiting {
    pub device: Option<NodeId>,
    pub name: String,
    pub how: How,
    pub paths: Vec<String>,
}

impl Waiting {
    /// Adds a source to those that wait for the same.
    pub fn add(all: &mut Vec<Self>, state: &State, device: Option<NodeId>, how: How, source: &Source) {
        let path = show_path(&source.path);
        if let Some(w) = all.iter_mut().find(|w| w.device == device && w.how == how) {
            return w.paths.push(path);
        }
        let name = device.and_then(|id| state.nodes.get(&id)).map_or_else(String::new, |n| n.name.clone());
        all.push(Self { device, name, how, paths: vec![path] });
    }

    /// For whom, and until when.
    pub fn text(&self) -> String {
        let (name, said) = (&self.name, self.how.text(&self.name));
        match self.how {
            How::Off => format!("{said}: backed up when it is back"),
            How::NoTarget => format!("{said}: backed up when it does"),
            How::Unasked => format!("{said}: the zone's schedules back it up, or a backup while zoneward up runs here"),
            How::Draining => format!("{said}: backed up after zoneward node drain {name} --undo"),
            How::Standby => format!("{said}: backed up after zoneward node standby {name} --undo"),
            How::Faulty => format!("{said}: backed up after zoneward node mark-faulty {name} --undo, or node replace"),
            How::Nobody => {
                format!("{}: {said}: zoneward source set PATH --node NAME, or source remove", self.paths.join(", "))
            }
        }
    }

    fn json(&self) -> serde_json::Value {
        let name = self.device.map(|_| &self.name);
        serde_json::json!({"device": name, "id": self.device, "why": self.how.word(), "sources": self.paths})
    }
}

/// What a backup came to.
#[derive(Debug)]
pub struct Summary {
    pub dry_run: bool,
    /// The newest that was made for it; `None`: none was.
    pub checkpoint: Option<CheckpointId>,
    pub seq: u64,
    pub resumed: bool,
    pub sources: Vec<SourceSummary>,
    /// Sources that keep what the checkpoint before holds of them.
    pub refused: Vec<Failure>,
    /// Sources that are backed up when their devices can.
    pub waiting: Vec<Waiting>,
    pub sectors: u64,
    pub stored_bytes: u64,
    pub copies_made: u64,
    /// What could not be done now, in words.
    pub failed: Vec<String>,
    /// What the zone's own rules no longer keep.
    pub retention: Applied,
}

impl Summary {
    /// Of a run of this process.
    pub fn of_report(r: &BackupReport) -> Self {
        let sources = r.sources.iter().map(|s| {
            let mut warnings = s.warnings();
            take_own(&mut warnings);
            SourceSummary {
                id: s.source,
                path: crate::units::shown(&s.path),
                stats: s.stats(),
                warnings,
                left_out: s.left_out.clone(),
                // With this node's home, which the checkpoint does not speak of.
                own: own::line(s.counts.own, &s.counts.own_paths),
            }
        });
        Self {
            dry_run: r.checkpoint.is_none(),
            checkpoint: r.checkpoint,
            seq: r.seq,
            resumed: r.resumed,
            sources: sources.collect(),
            refused: r.refused.iter().map(crate::translate::of_source).collect(),
            waiting: Vec::new(),
            sectors: r.sectors,
            stored_bytes: r.stored_bytes,
            copies_made: r.settled.copies_made,
            failed: r.settled.failed.clone(),
            retention: r.retention,
        }
    }

    /// Of checkpoints that the zone's daemons made, oldest first; of each what `took` says.
    pub fn of_state(
        state: &State,
        checkpoints: &[CheckpointId],
        took: &dyn Fn(SourceId, CheckpointId) -> bool,
        failed: Vec<String>,
    ) -> Self {
        let made: Vec<&Checkpoint> = checkpoints.iter().filter_map(|id| state.checkpoints.get(id)).collect();
        let path = |id: &SourceId| state.source_ever(*id).map_or_else(|| id.to_string(), |s| show_path(&s.path));
        let packed = made.iter().flat_map(|c| c.tasks.iter().filter(move |t| took(t.source, c.id)));
        let sources = packed.filter(|t| t.state == TaskState::Done).map(|t| {
            let mut warnings = t.warnings.clone();
            let own = take_own(&mut warnings);
            let (id, path, stats, left_out) = (t.source, path(&t.source), t.stats.clone(), Vec::new());
            SourceSummary { id, path, stats, warnings, left_out, own }
        });
        let own = |s: &&RawSector| checkpoints.contains(&s.checkpoint) && !s.system && s.is_sealed();
        let sectors: Vec<_> = state.sectors.values().filter(own).collect();
        let copies_of = |id| state.copies.values().filter(move |k| k.sector == id && k.is_stored());
        let first = sectors.iter().filter_map(|s| copies_of(s.id).map(|k| k.stored_len).next());
        let copies: u64 = sectors.iter().map(|s| copies_of(s.id).count().saturating_sub(1) as u64).sum();
        let refused = made.iter().flat_map(|c| c.refused.iter().filter(move |r| !r.was_away() && took(r.source, c.id)));
        let refused = refused.map(|r| {
            Failure::new(table::of_refused_source(r.code), format!("{}: {}", path(&r.source), r.why))
                .help("its stored backups are untouched; docs/errors.md says what to do")
        });
        Self {
            dry_run: false,
            checkpoint: made.last().map(|c| c.id),
            seq: made.last().map_or(0, |c| c.seq),
            resumed: false,
            sources: sources.collect(),
            refused: refused.collect(),
            waiting: Vec::new(),
            sectors: sectors.len() as u64,
            stored_bytes: first.sum(),
            copies_made: copies,
            failed,
            // The leader does that when the checkpoint is there.
            retention: Applied::default(),
        }
    }

    /// Says what came of it; answers the exit code.
    pub fn tell(&self, out: Out, state: &State, seconds: f64) -> i32 {
        self.sources.iter().for_each(|s| s.tell(out));
        self.failed.iter().for_each(|f| out.warn(f));
        self.refused.iter().for_each(|f| f.show(false));
        let bad: u64 = self.sources.iter().map(|s| s.stats.unread + s.stats.unsteady + s.stats.hooks_failed).sum();
        self.waiting.iter().map(Waiting::text).filter(|w| !self.failed.contains(w)).for_each(|w| out.say(w));
        let incomplete = bad > 0 || !self.failed.is_empty() || !self.refused.is_empty();
        out.json(&self.json(!incomplete, seconds));
        match self.checkpoint {
            None if self.dry_run => out.say("nothing was changed (dry run)"),
            None => out.say("nothing was backed up now"),
            Some(id) => {
                let made = if self.resumed { "finished what was cut" } else { "done" };
                out.say(format!(
                    "checkpoint {} ({:.8}) {made} in {}: {} in {} on the target",
                    self.seq,
                    id.to_string(),
                    duration(seconds),
                    bytes(self.stored_bytes),
                    plural(self.sectors, "sector", "sectors")
                ));
            }
        }
        let Applied { forgotten, waits } = self.retention;
        if forgotten > 0 {
            let n = plural(forgotten as u64, "checkpoint", "checkpoints");
            out.say(format!("{n} forgotten by the zone's rules (zoneward retention show)"));
        }
        if waits > 0 {
            let n = plural(waits as u64, "checkpoint", "checkpoints");
            out.say(format!(
                "{n} would be forgotten by the zone's rules and wait for the owner: zoneward retention show"
            ));
        }
        let targets = state.usable_targets().count();
        let of_source = |s: &SourceSummary| state.sources.get(&s.id).map(|s| state.copies_wanted(s));
        let wanted = self.sources.iter().filter_map(of_source).max().unwrap_or(1);
        if usize::from(wanted) > targets && self.checkpoint.is_some() {
            out.say(format!("{wanted} copies are wanted, there is room for {targets}: zoneward target add URL"));
        }
        // What a person has to decide goes before what could not be read.
        let first = self.refused.iter().find(|f| f.exit != exit::FAILED).or(self.refused.first());
        match (first, incomplete) {
            // The others were backed up: done, but not complete.
            (Some(f), _) if f.exit == exit::FAILED && !self.sources.is_empty() => exit::INCOMPLETE,
            (Some(f), _) => f.exit,
            (None, true) => exit::INCOMPLETE,
            (None, false) => 0,
        }
    }

    fn json(&self, complete: bool, seconds: f64) -> serde_json::Value {
        let refused = |f: &Failure| serde_json::json!({"code": format!("ZW-{}", f.code), "what": f.what});
        serde_json::json!({
            "type": "summary", "schema": "zoneward.backup/1", "checkpoint": self.checkpoint, "seq": self.seq,
            "resumed": self.resumed, "dry_run": self.dry_run, "complete": complete, "seconds": seconds,
            "sectors": self.sectors, "stored_bytes": self.stored_bytes, "copies_made": self.copies_made,
            "forgotten": self.retention.forgotten, "failed": self.failed, "refused": self.refused.iter().map(refused).collect::<Vec<_>>(),
            "sources": self.sources.iter().map(SourceSummary::json).collect::<Vec<_>>(),
            "waiting": self.waiting.iter().map(Waiting::json).collect::<Vec<_>>(),
        })
    }
}

impl SourceSummary {
    fn tell(&self, out: Out) {
        let s = &self.stats;
        out.say(format!(
            "{}: {}, {}; {} new, {} changed, {} gone; {} of new content",
            self.path,
            plural(s.files, "file", "files"),
            bytes(s.bytes),
            count(s.new_files),
            count(s.changed_files),
            count(s.removed),
            bytes(s.new_bytes)
        ));
        let left_out = [(s.sockets, "sockets"), (s.excluded, "excluded")];
        let left_out: Vec<String> =
            left_out.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{} {what}", count(*n))).collect();
        if !left_out.is_empty() {
            out.say(format!("  left out: {}", left_out.join(", ")));
        }
        if let Some(own) = &self.own {
            out.say(format!("  {own}"));
        }
        for l in &self.left_out {
            let pattern = crate::output::one_line(&l.pattern);
            if l.entries > 0 {
                let more = if l.entries > l.paths.len() as u64 { ", …" } else { "" };
                let paths = l.paths.iter().map(|p| show_path(p)).collect::<Vec<_>>().join(", ");
                let what = plural(l.entries, "entry", "entries");
                out.say(format!("  {pattern} leaves out {what}, {}: {paths}{more}", bytes(l.bytes)));
            } else if l.inside_others {
                out.say(format!("  {pattern} fits only paths that other patterns leave out"));
            } else {
                out.warn(format!("{}: the pattern {pattern} fits nothing", self.path));
            }
        }
        if s.vanished > 0 {
            out.say(format!(
                "  gone while the source was read: {} (their stored versions may stay until the next backup)",
                count(s.vanished)
            ));
        }
        out.warn_some(self.warnings.iter().cloned(), s.unread + s.unsteady + s.hooks_failed);
    }

    fn json(&self) -> serde_json::Value {
        let s = &self.stats;
        let patterns = self.left_out.iter().map(|l| {
            serde_json::json!({"pattern": l.pattern, "entries": l.entries, "bytes": l.bytes, "fits": l.entries > 0 || l.inside_others})
        });
        serde_json::json!({
            "id": self.id, "path": self.path, "files": s.files, "dirs": s.dirs, "others": s.others, "bytes": s.bytes,
            "new": s.new_files, "changed": s.changed_files, "gone": s.removed, "new_bytes": s.new_bytes,
            "unread": s.unread, "unsteady": s.unsteady, "vanished": s.vanished, "sockets": s.sockets,
            "excluded": s.excluded, "own": self.own, "hooks_failed": s.hooks_failed,
            "patterns": patterns.collect::<Vec<_>>(),
        })
    }
}
