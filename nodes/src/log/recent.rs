//! The daemon's last events, for `doctor --bundle`. They hold numbers and fixed words, and no free text.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};
use zoneward_zone::util::clock::now_ms;

const KEPT: usize = 500;

/// The messages that are kept. Any other may contain a name, and is identified only by its source location.
const MESSAGES: [&str; 22] = [
    "up",
    "stopping",
    "node started",
    "node joined",
    "node removed",
    "a node leads",
    "node does not answer",
    "node answers again",
    "settings changed",
    "checkpoint begun",
    "checkpoint done",
    "checkpoint given up",
    "source refused",
    "source put off",
    "copy made",
    "audit found a copy whole",
    "damage",
    "target away",
    "target is back",
    "failed, and is tried again",
    "restore failed",
    "request failed",
];

static LAST: Mutex<VecDeque<LoggedEvent>> = Mutex::new(VecDeque::new());

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoggedEvent {
    pub at_ms: u64,
    pub level: String,
    /// The module and line that logged it.
    pub place: String,
    pub message: Option<String>,
    /// Its numeric fields. `error` is the number after `ZW-`.
    pub numbers: BTreeMap<String, u64>,
    /// The fields `node`, `target` and `source`. A bundle replaces their values.
    pub names: BTreeMap<String, String>,
}

impl Visit for LoggedEvent {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.numbers.insert(field.name().to_owned(), value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message = MESSAGES.contains(&value).then(|| value.to_owned()),
            "error" => {
                if let Some(number) = value.strip_prefix("ZW-").and_then(|rest| rest.get(..4)?.parse().ok()) {
                    self.record_u64(field, number);
                }
            }
            name @ ("node" | "target" | "source") => {
                self.names.insert(name.to_owned(), value.to_owned());
            }
            _ => {}
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// Keeps the events of level `info` and above.
pub(super) struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let of = event.metadata();
        if *of.level() > Level::INFO {
            return;
        }
        let place = format!("{}:{}", of.target(), of.line().unwrap_or(0));
        let mut entry = LoggedEvent { at_ms: now_ms(), level: of.level().to_string(), place, ..LoggedEvent::default() };
        event.record(&mut entry);
        let mut last = LAST.lock();
        if last.len() == KEPT {
            last.pop_front();
        }
        last.push_back(entry);
    }
}

/// The kept events, the oldest first.
pub fn entries() -> Vec<LoggedEvent> {
    LAST.lock().iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn the_last_events_are_kept_without_free_text() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(Recorder), || {
            (0..600u64).for_each(|bytes| tracing::info!(bytes, "copy made"));
            tracing::debug!("up");
            tracing::warn!(error = "ZW-1311 private", url = "private", "something private");
        });
        let all = entries();
        assert_eq!((all.len(), all[0].numbers["bytes"], all[0].message.as_deref()), (500, 101, Some("copy made")));
        assert_eq!(all[499].numbers["error"], 1311);
        assert!(!format!("{all:?}").contains("private"));
    }
}
