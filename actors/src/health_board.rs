//! A failing actor or service is retried in the background, where nobody would notice it. This file keeps the counts of
//! its failures and panics for `status`, and has the exponential backoff between its retries.

use std::any::Any;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::{debug, error};
use zoneward_base::message::Text;
use zoneward_sectors::planted;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::millis;

#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct WorkerHealth {
    /// `idle` or `busy` for an actor, `running` for a service, or `waiting` after a failure.
    pub state: Cow<'static, str>,
    pub done: u64,
    pub failed: u64,
    /// Steps that ended by a panic: each is a fault of the program.
    pub panics: u64,
    pub restarts: u64,
    pub last_error: Option<Text>,
    /// When it retries after its last failure, by this node's clock.
    #[serde(skip)]
    pub next_try_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub struct HealthBoard(Mutex<BTreeMap<&'static str, WorkerHealth>>);

impl HealthBoard {
    pub fn all(&self) -> BTreeMap<String, WorkerHealth> {
        self.0.lock().iter().map(|(name, health)| ((*name).to_owned(), health.clone())).collect()
    }

    pub(crate) fn note(&self, name: &'static str, change: impl FnOnce(&mut WorkerHealth)) {
        change(self.0.lock().entry(name).or_default());
    }

    pub(crate) fn note_failure(&self, name: &'static str, text: Text, pause: Duration) {
        self.note(name, |health| {
            health.state = "waiting".into();
            health.failed += 1;
            health.last_error = Some(text);
            health.next_try_ms = Some(now_ms() + millis(pause));
        });
    }

    /// Logs and counts a panic. Returns its message.
    pub(crate) fn note_panic(&self, name: &'static str, panic: &(dyn Any + Send)) -> Text {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref().map(String::as_str));
        let text = text.map_or_else(|| t!("a panic with no message"), Text::plain);
        debug!(work = name, error = %text, "panic");
        error!(work = name, "a step panicked, and is tried again: report this");
        self.note(name, |health| health.panics += 1);
        text
    }
}

/// The pause after a failure. It doubles with each failure in a row.
#[derive(Debug, Default)]
pub(crate) struct WorkerBackoff(Duration);

impl WorkerBackoff {
    const FIRST: Duration = Duration::from_millis(200);
    pub const LONGEST: Duration = Duration::from_secs(30);

    pub fn next(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(Self::FIRST, Self::LONGEST);
        self.0
    }
}

/// For tests, with the feature `faults`: under `ZONEWARD_PLANTED=PanicIn:DIR`, a file `DIR/NAME` makes that work panic
/// once. Returns the longest pause before the next check.
pub(crate) fn panic_if_planted(name: &str) -> Duration {
    let Some(dir) = planted::name().and_then(|bug| bug.strip_prefix("PanicIn:")) else { return Duration::MAX };
    if std::fs::remove_file(Path::new(dir).join(name)).is_ok() {
        std::panic::resume_unwind(Box::new(name.to_owned()));
    }
    Duration::from_millis(100)
}
