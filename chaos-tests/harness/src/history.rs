//! The history of a run: one JSON line for each event, in the order of time. The checker and the report read nothing
//! else.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::util::lock;

pub const FILE: &str = "history.jsonl";

/// For each file's name: a digest of its content, its mode and its time.
pub type Folder = BTreeMap<String, String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    pub ms: u64,
    pub host: String,
    #[serde(flatten)]
    pub what: What,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum What {
    Call(Op),
    /// `call` is the number of the call's line, from 0.
    Answer {
        call: usize,
        #[serde(flatten)]
        answer: Answer,
    },
    Log {
        line: String,
    },
    Started {
        release: String,
    },
    /// `asked` is false if the harness did nothing that may end this daemon.
    Ended {
        status: String,
        asked: bool,
    },
    Leads,
    /// The harness destroys data on the target that `host` names.
    Harmed,
    /// The product says that data on the target that `host` names is bad.
    Accused {
        of: String,
    },
    /// A secret of this run's zone.
    Secret {
        name: String,
        value: String,
    },
    /// The mirrored program has started, and its file has the numbers up to `found`.
    Serves {
        pid: u32,
        found: u64,
    },
    /// The mirrored program has synced a number.
    Served {
        pid: u32,
        number: u64,
    },
    /// The store has acknowledged an object.
    Stored {
        key: String,
        version: String,
    },
    /// `status` claims so many copies. Of the objects that were acknowledged before `checked_ms`, `key` has the fewest.
    Claimed {
        copies: u64,
        asked_ms: u64,
        checked_ms: u64,
        key: String,
        holders: BTreeSet<String>,
    },
    /// This device must know of all blocks that were lost so far. Without a `host`, all devices must.
    LossKnown,
    /// The product says that a target has the folder that `host` names, as it is now.
    Saved,
    /// The target that had the last save of the folder that `host` names is lost, and so is its device.
    Unsaved,
    /// The level of reliability that `status` shows, and the troubles that are more than a hint.
    Status {
        reliability: u64,
        troubles: Vec<String>,
    },
    /// `status` says that the target that `host` names has each of these folders as of this time of the history.
    Promised {
        since_ms: BTreeMap<String, u64>,
    },
    Night(Night),
    /// A house has lived all its nights.
    Aged,
    /// A device that was removed from the zone has written this version of a file.
    Stray {
        version: String,
    },
    /// All devices have burnt. The zone that is recovered may use a revision again.
    Burnt,
    Measured {
        figure: String,
        value: f64,
    },
    /// The last event. With an error, the harness could not do its work.
    Finished {
        error: Option<String>,
    },
}

pub const YEAR_DAYS: u64 = 365;

/// The costs of a night that a house has lived.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Night {
    pub day: u64,
    /// The program of the first device.
    pub release: String,
    /// The highest peak of a daemon's resident memory.
    pub memory_bytes: u64,
    /// The CPU time of all daemons, with the programs that they started.
    pub cpu_ms: u64,
    /// Written to the disk, and sent over the line to the bucket.
    pub sent_bytes: u64,
    /// The largest home.
    pub home_bytes: u64,
    /// The backups since the first day, and those that the rules keep now.
    pub backups: u64,
    pub kept: u64,
    /// On both targets together.
    pub stored_bytes: u64,
}

impl Night {
    /// The first year has the number 1.
    pub fn year(&self) -> u64 {
        self.day / YEAR_DAYS + 1
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum Op {
    /// A step of the schedule. It is `ok` with its proof, or `refused` if it could not run.
    Step {
        number: usize,
        kind: String,
        victims: Vec<String>,
    },
    /// Sets the register to `to`, if it holds `from`.
    Change {
        from: u64,
        to: u64,
    },
    /// Reads the register.
    Read {
        min_revision: u64,
    },
    /// Reads the whole state. The answer's text has a digest of each part.
    State,
    /// Replaces or deletes a file in the folder that `host` names.
    Write {
        file: String,
        version: Option<String>,
    },
    Backup {
        folder: String,
    },
    Forget {
        checkpoints: Vec<String>,
    },
    /// Erases a file from all backups. It is `ok` once the zone calls that complete on all targets.
    Erase {
        folder: String,
        file: String,
    },
    /// Deletes the versions of a folder that its own policy does not keep: all but the `last` ones.
    Expire {
        folder: String,
        last: usize,
    },
    Restore {
        checkpoint: String,
    },
    /// Restores a continuous folder as it was at this time of the history.
    RestoreAt {
        folder: String,
        at_ms: u64,
    },
    /// Restores the newest state of a folder or of the database.
    Latest {
        folder: String,
    },
    /// Restores from one target without any home. `newest` is the zone's last published checkpoint.
    Recover {
        by: String,
        target: String,
        newest: String,
    },
    /// Restores from a copy of one target without any home. `promise` is the line of what `status` said of it.
    Alone {
        promise: usize,
    },
    /// Restores from a copy of one target, after a recovery from that copy alone. `backup` is a checkpoint's id, or the
    /// arguments of `restore` for a point in time.
    Probe {
        target: String,
        backup: String,
    },
    /// The zone restores a `backup` that was probed.
    RestoreOld {
        backup: String,
    },
    Switch {
        to: String,
    },
    /// Reads all objects of the store's bucket.
    Fetch,
    /// Destroys blocks of the store on the device that `host` names.
    LoseBlocks,
    /// Any other command.
    Command {
        line: String,
    },
    /// Something that the product owes within the bound. If it is `refused`, this invariant is broken.
    Demand {
        invariant: String,
        that: String,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    #[default]
    Ok,
    Refused,
    /// It may have taken effect, or may do so later.
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    pub outcome: Outcome,
    #[serde(skip_serializing_if = "is_default")]
    pub text: String,
    #[serde(skip_serializing_if = "is_default")]
    pub revision: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub value: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub checkpoint: String,
    /// The backup finished an earlier one, so its files may be older than its call.
    #[serde(skip_serializing_if = "is_default")]
    pub resumed: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub folders: BTreeMap<String, Folder>,
    #[serde(skip_serializing_if = "is_default")]
    pub bytes: u64,
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Answer {
    pub fn new(outcome: Outcome, text: impl Into<String>) -> Self {
        Self { outcome, text: text.into(), ..Self::default() }
    }

    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    pub fn need_ok(self) -> Result<Self> {
        anyhow::ensure!(self.is_ok(), "{}", self.text);
        Ok(self)
    }
}

/// A call with its answer. `call` and `end` are numbers of lines.
pub struct Operation<'a> {
    pub call: usize,
    pub end: usize,
    pub host: &'a str,
    pub op: &'a Op,
    pub answer: Answer,
}

pub struct History<'a> {
    pub events: &'a [Event],
    /// In the order of their calls. One without an answer is unknown, and never ends.
    pub operations: Vec<Operation<'a>>,
}

impl<'a> History<'a> {
    pub fn new(events: &'a [Event]) -> Self {
        let mut all = BTreeMap::new();
        for (line, event) in events.iter().enumerate() {
            match &event.what {
                What::Call(op) => {
                    let answer = Answer::new(Outcome::Unknown, "no answer");
                    all.insert(line, Operation { call: line, end: usize::MAX, host: &event.host, op, answer });
                }
                What::Answer { call, answer } => {
                    all.entry(*call).and_modify(|o| (o.end, o.answer) = (line, answer.clone()));
                }
                _ => {}
            }
        }
        Self { events, operations: all.into_values().collect() }
    }

    pub fn acknowledged(&self) -> impl Iterator<Item = &Operation<'a>> {
        self.operations.iter().filter(|o| o.answer.is_ok())
    }

    /// The time of a line, or that of the last one.
    pub fn ms(&self, line: usize) -> u64 {
        self.events.get(line).or(self.events.last()).map_or(0, |e| e.ms)
    }
}

/// Reads a run's history. A killed run may have left half a line, which does not count.
pub fn load(dir: &Path) -> Result<Vec<Event>> {
    let path = dir.join(FILE);
    let bytes = std::fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
    let lines = bytes.split_inclusive(|b| *b == b'\n').filter(|line| line.ends_with(b"\n"));
    let parse = |(line, n)| serde_json::from_slice(line).with_context(|| format!("{}, line {n}", path.display()));
    lines.zip(1..).map(parse).collect()
}

pub struct Recorder {
    begun: Instant,
    begun_at: Timestamp,
    file: File,
    events: Mutex<Vec<Event>>,
    grown: Condvar,
}

impl Recorder {
    pub fn create() -> Result<Self> {
        let file = File::create(FILE).context("creating the history")?;
        Ok(Self {
            begun: Instant::now(),
            begun_at: Timestamp::now(),
            file,
            events: Mutex::default(),
            grown: Condvar::new(),
        })
    }

    /// The time of the history.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    pub fn begun_at(&self) -> Timestamp {
        self.begun_at
    }

    pub fn ms(&self) -> u64 {
        self.elapsed().as_millis() as u64
    }

    /// Returns the number of the event's line.
    pub fn note(&self, host: &str, what: What) -> usize {
        let mut events = lock(&self.events);
        let event = Event { ms: self.ms(), host: host.into(), what };
        let line = serde_json::to_string(&event).map_err(std::io::Error::from);
        if let Err(e) = line.and_then(|line| (&self.file).write_all((line + "\n").as_bytes())) {
            eprintln!("error: writing the history: {e}");
            std::process::exit(2);
        }
        if matches!(event.what, What::Finished { .. }) {
            // The lock is held, so nothing follows. The kernel ends all that the run has made.
            std::process::exit(0);
        }
        events.push(event);
        self.grown.notify_all();
        events.len() - 1
    }

    /// Records an operation. An error leaves its outcome unknown.
    pub fn call(&self, host: &str, op: Op, work: impl FnOnce() -> Result<Answer>) -> Answer {
        let call = self.note(host, What::Call(op));
        let answer = work().unwrap_or_else(|e| Answer::new(Outcome::Unknown, format!("{e:#}")));
        self.note(host, What::Answer { call, answer: answer.clone() });
        answer
    }

    pub fn measured(&self, figure: &str, value: f64) {
        self.note("", What::Measured { figure: figure.into(), value });
    }

    pub fn look<T>(&self, at: impl FnOnce(&History) -> T) -> T {
        let events = lock(&self.events).clone();
        at(&History::new(&events))
    }

    /// Waits for a new event. Returns false if none came in time.
    pub fn wait_for(&self, limit: Duration, wanted: impl Fn(&Event) -> bool) -> bool {
        let events = lock(&self.events);
        let mut seen = events.len();
        let missing = |all: &mut Vec<Event>| !all[std::mem::replace(&mut seen, all.len())..].iter().any(&wanted);
        self.grown.wait_timeout_while(events, limit, missing).is_ok_and(|(_, waited)| !waited.timed_out())
    }
}
