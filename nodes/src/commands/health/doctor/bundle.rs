//! `doctor --bundle`: a JSON file that can be attached to a public bug report.
//!
//! Every field is named here. No record is written whole, so a new field of the state never gets in unnoticed.
//! Sentences, keys and commands of problems hold names, and stay out.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use serde_json::{Map, Value, json};
use zoneward_base::message::Text;
use zoneward_model::commands::LEVEL;
use zoneward_model::records::policy::Schedule;
use zoneward_model::records::{Node, Source, State, TargetRecord};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::issues::Subject;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::text::units::utc_time;
use zoneward_sectors::ids::NodeId;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::mounts::{Mount, mount_of, mounts};
use zoneward_zone::util::clock::now_ms;

use super::DoctorLine;
use crate::daemon::client::DaemonClient;
use crate::log::recent::LoggedEvent;
use crate::version;

pub fn write(
    file: &Path,
    home: &Path,
    zone: Option<&Zone>,
    served: Option<&NodeStatus>,
    daemon: Option<&DaemonClient>,
    lines: &[DoctorLine],
) -> Result<(), Failure> {
    let empty = State::default();
    let bundle = Bundle {
        state: zone.map_or(&empty, Zone::state),
        me: zone.map(Zone::node),
        served,
        // The check of the state directory reports it if they cannot be read.
        mounts: mounts().unwrap_or_default(),
    };
    let text = format!("{:#}\n", bundle.json(home, daemon, lines));
    let made = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
    made.and_then(|mut f| f.write_all(text.as_bytes())).map_err(|e| {
        Failure::new(table::BUNDLE_UNWRITABLE, t!("cannot write the diagnostic bundle to {}", file.display()))
            .why(Text::of(&e))
            .help("specify a file that does not exist yet, on a disk with free space")
    })
}

struct Bundle<'a> {
    state: &'a State,
    me: Option<NodeId>,
    served: Option<&'a NodeStatus>,
    mounts: Arc<[Mount]>,
}

/// `device-2`, or `device-?` for one that the zone no longer has.
fn alias(word: &str, index: Option<usize>) -> String {
    index.map_or_else(|| format!("{word}-?"), |i| format!("{word}-{}", i + 1))
}

impl Bundle<'_> {
    fn json(&self, home: &Path, daemon: Option<&DaemonClient>, lines: &[DoctorLine]) -> Value {
        let state = self.state;
        json!({
            "schema": "zoneward.bundle/1",
            "made": utc_time(now_ms()),
            "program": {"version": zoneward_ops::process::release::RELEASE, "commit": version::COMMIT, "feature_level": LEVEL},
            "machine": {
                "kernel": rustix::system::uname().release().to_string_lossy(), "architecture": std::env::consts::ARCH,
                "threads": zoneward_ops::process::machine::threads(), "root": rustix::process::geteuid().is_root(),
                "home_file_system": self.file_system(home),
            },
            "checks": lines.iter().map(|line| self.line(line)).collect::<Value>(),
            "zone": self.zone(),
            "devices": state.nodes.values().map(|n| self.device(n)).collect::<Value>(),
            "targets": state.targets.values().map(|t| self.target(t)).collect::<Value>(),
            "sources": state.sources.values().map(|s| self.source(s)).collect::<Value>(),
            "log": self.log(daemon),
        })
    }

    /// The type of a path's file system. What follows `fuse.` is chosen by whoever mounts it.
    fn file_system(&self, path: &Path) -> Option<String> {
        mount_of(&self.mounts, path)?.fs_type.split('.').next().map(str::to_owned)
    }

    /// The alias of a subject, which may be given by its name or its id.
    fn alias(&self, subject: &Subject) -> String {
        let state = self.state;
        let is = |name: &str, id: String| subject.name() == name || subject.name() == id;
        match subject {
            Subject::Zone => "zone".into(),
            Subject::Device(_) => alias("device", state.nodes.values().position(|n| is(&n.name, n.id.to_string()))),
            Subject::Target(_) => alias("target", state.targets.values().position(|t| is(&t.name, t.id.to_string()))),
            Subject::Source(_) => {
                let is_it = |s: &Source| is(Subject::source(state, s).name(), s.id.to_string());
                alias("source", state.sources.values().position(is_it))
            }
        }
    }

    fn devices<'n>(&self, ids: impl IntoIterator<Item = &'n NodeId>) -> Vec<String> {
        ids.into_iter().map(|id| self.alias(&Subject::Device(id.to_string()))).collect()
    }

    fn line(&self, line: &DoctorLine) -> Value {
        let trouble = line.trouble.as_ref();
        let facts = trouble.and_then(|t| t.kind.facts().as_object().cloned()).unwrap_or_default();
        let numbers: Map<_, _> = facts.into_iter().filter(|(_, fact)| fact.is_number() || fact.is_boolean()).collect();
        json!({
            "check": line.area, "verdict": line.verdict(), "subject": self.alias(&line.subject), "facts": numbers,
            "kind": trouble.map(|t| t.kind.name()), "since": trouble.and_then(|t| t.since_ms).map(utc_time),
        })
    }

    fn zone(&self) -> Option<Value> {
        let state = self.state;
        let zone = self.state.zone.as_ref()?;
        let policy = &self.state.policy;
        let schedule = |s: &Schedule| {
            json!({
                "cron": s.cron, "paused": s.paused, "kind": s.checkpoint_kind, "sources": s.sources.len(),
                "idle_wait_min": s.idle_wait_min, "window_min": s.window.map(|w| [w.from_min, w.to_min]),
            })
        };
        Some(json!({
            "feature_level": zone.feature_level, "generation": zone.generation, "revision": state.revision,
            "sector_log2": [zone.sector_min_log2, zone.sector_max_log2], "zstd_level": zone.zstd_level,
            "checkpoints": state.checkpoints.len(), "sectors": state.sectors.len(), "leases": state.leases.len(),
            "schedules": policy.schedules.values().map(schedule).collect::<Value>(),
            "on_battery": policy.conditions.on_battery, "on_metered": policy.conditions.on_metered,
            "limits": policy.limits.len(), "has_retention": policy.retention.is_some(), "grace_s": policy.grace_s,
            "audit_every_s": policy.audits.every_s,
        }))
    }

    fn device(&self, n: &Node) -> Value {
        let report = self.served.and_then(|s| s.reports.get(&n.id)).map(|r| {
            json!({
                "heard": utc_time(r.at_ms), "feature_level": r.level, "role": r.role, "term": r.term,
                "applied": r.applied, "habit": r.habit, "clock_ahead_ms": r.clock_ahead_ms, "steps": r.steps.len(),
            })
        });
        json!({
            "name": self.alias(&Subject::Device(n.id.to_string())), "this": self.me == Some(n.id),
            "version": n.version, "standing": n.standing, "starts": n.incarnation, "report": report,
        })
    }

    fn target(&self, t: &TargetRecord) -> Value {
        let is_here = t.reached_by.is_empty() || self.me.is_some_and(|me| t.reached_by.contains(&me));
        let file_system = match t.url.parse() {
            Ok(Url::File(folder)) if is_here => self.file_system(&folder),
            _ => None,
        };
        let stored = self.state.copies.values().filter(|c| c.target == t.id && c.is_stored());
        json!({
            "name": self.alias(&Subject::Target(t.id.to_string())), "file_system": file_system,
            "kind": t.url.split_once(':').map(|(scheme, _)| scheme), "paused": t.paused, "leaving": t.leaving,
            "has_domain": t.domain.is_some(), "reached_by": self.devices(&t.reached_by),
            "stored_bytes": stored.map(|c| c.stored_len).sum::<u64>(),
        })
    }

    fn source(&self, s: &Source) -> Value {
        let place = self.me.and_then(|me| self.state.folder_read_by(me, s));
        json!({
            "name": self.alias(&Subject::Source(s.id.to_string())), "devices": self.devices(&s.nodes),
            "file_system": place.and_then(|path| self.file_system(&path)),
            "priority": s.priority, "copies": self.state.copies_wanted(s), "entries": s.last_entries,
            "excludes": s.excludes.len(), "commands": s.reading.commands().count(), "snapshot": s.reading.snapshot,
            "one_file_system": s.one_file_system, "write_only": s.write_only, "continuous": s.continuous,
        })
    }

    /// `None` if no daemon answers, or if it is too old to keep its events.
    fn log(&self, daemon: Option<&DaemonClient>) -> Option<Value> {
        let entries: Vec<LoggedEvent> = daemon?.get("/local/log").ok()??;
        let event = |e: &LoggedEvent| {
            let named =
                |field: &str, subject: fn(String) -> Subject| Some(self.alias(&subject(e.names.get(field)?.clone())));
            let about =
                [named("node", Subject::Device), named("target", Subject::Target), named("source", Subject::Source)];
            json!({
                "at": utc_time(e.at_ms), "level": e.level, "place": e.place, "message": e.message, "numbers": e.numbers,
                "about": about.into_iter().flatten().collect::<Value>(),
            })
        };
        Some(entries.iter().map(event).collect())
    }
}
