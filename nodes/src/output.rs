//! Output: results go to standard output, everything else to standard error. Lines for a person are translated here.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::{Lang, local, shown};
use zoneward_ops::text::escape::{harmless, on_one_line};

/// The output mode.
#[derive(Clone, Copy, Debug)]
pub struct Out {
    pub json: bool,
    pub quiet: bool,
}

impl Out {
    /// A line for a person, unless quiet or JSON was asked for.
    pub fn say(&self, line: impl Into<Text>) {
        if !self.quiet && !self.json {
            put(&harmless(&local(line)));
        }
    }

    /// A line of the result itself: shown even when quiet, not with JSON. It is not translated, because it may be a
    /// bare name or a row of a table.
    pub fn answer(&self, line: impl AsRef<str>) {
        if !self.json {
            put(&harmless(line.as_ref()));
        }
    }

    /// The head of a table, or a table that is not the result itself: not shown when quiet, and not translated.
    pub fn head(&self, line: impl AsRef<str>) {
        if !self.quiet {
            self.answer(line);
        }
    }

    /// A line of a table that has no columns of its own. It is translated on a terminal only.
    pub fn row(&self, line: impl Into<Text>) {
        self.answer(crate::columns::listed(line));
    }

    /// Like [`answer`](Self::answer), for a line that advises a command.
    pub fn advise(&self, line: impl Into<Text>) {
        self.answer(shown(Lang::En, line));
    }

    /// The result as JSON, if requested. Every line gives its kind in `type`; one that is the whole result is an
    /// `answer`.
    pub fn json(&self, value: &serde_json::Value) {
        if !self.json {
            return;
        }
        let mut value = value.clone();
        if let Some(object) = value.as_object_mut() {
            object.entry("type").or_insert_with(|| "answer".into());
        }
        put(&value.to_string());
    }

    /// A warning on standard error, also for a user who wants to see only problems.
    pub fn warn(&self, line: impl Into<Text>) {
        let line = line.into();
        tell(t!("warning: {}", on_one_line(&line)));
        if let Some(kept) = kept().as_mut().filter(|kept| kept.len() <= WARNINGS_SHOWN) {
            kept.push(line);
        }
    }
}

/// The warnings for a person who sees no terminal, once [`keep_warnings`] was called.
fn kept() -> MutexGuard<'static, Option<Vec<Text>>> {
    static KEPT: Mutex<Option<Vec<Text>>> = Mutex::new(None);
    KEPT.lock()
}

/// Forgets the warnings so far, and keeps the next ones.
pub fn keep_warnings() {
    *kept() = Some(Vec::new());
}

pub fn warnings() -> Vec<Text> {
    kept().clone().unwrap_or_default()
}

/// Lines shown per kind of warning; the checkpoint keeps more, and the count is always complete.
const WARNINGS_SHOWN: usize = 40;

impl Out {
    /// Some of many warnings, and how many there are in all.
    pub fn warn_some(&self, lines: impl Iterator<Item = Text>, total: u64) {
        let mut shown = 0;
        for line in lines.take(WARNINGS_SHOWN) {
            self.warn(line);
            shown += 1;
        }
        if total > shown {
            self.warn(t!("… and {} more like these", total - shown));
        }
    }
}

/// Set once standard output has failed.
static GONE: AtomicBool = AtomicBool::new(false);
/// Set if that was not because its reader went away.
static LOST: AtomicBool = AtomicBool::new(false);

/// Writes a line. A reader that closed the pipe (as `head` does) gets no more, and the command runs to its end: its
/// exit code counts.
pub fn put(line: &str) {
    put_part(&format!("{line}\n"));
}

fn put_part(text: &str) {
    if GONE.load(Ordering::Relaxed) {
        return;
    }
    let mut out = std::io::stdout().lock();
    if let Err(e) = out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        GONE.store(true, Ordering::Relaxed);
        LOST.store(e.kind() != std::io::ErrorKind::BrokenPipe, Ordering::Relaxed);
    }
}

/// Buffers the lines of a long result, because a write for each would take longer than finding them.
#[derive(Default)]
pub struct LongAnswer(String);

impl LongAnswer {
    const LEN_MAX: usize = 8 << 10;

    /// The text must be JSON, or [`harmless`].
    pub fn push(&mut self, text: &str) {
        self.0.push_str(text);
        if self.0.len() >= Self::LEN_MAX {
            put_part(&self.0);
            self.0.clear();
        }
    }
}

impl Drop for LongAnswer {
    fn drop(&mut self) {
        put_part(&self.0);
    }
}

/// True if output is missing that somebody would have read.
pub fn is_lost() -> bool {
    LOST.load(Ordering::Relaxed)
}

/// Shows a failure: as JSON on standard output for programs, and as lines on standard error for people.
pub fn show_failure(failure: &Failure, json: bool) {
    if json {
        put_failure(failure);
    }
    tell(Text::of(failure));
}

pub fn put_failure(failure: &Failure) {
    let Failure { code, exit, what, why, help, .. } = failure;
    let v = serde_json::json!({
        "type": "error", "schema": "zoneward.error/1", "code": format!("ZW-{code}"), "exit": exit,
        "what": what, "why": why, "help": help,
    });
    put(&v.to_string());
}

/// A line for a person, on standard error.
pub fn tell(line: impl Into<Text>) {
    report_unchanged(&local(line));
}

/// An untranslated line on standard error. A failure to write it cannot be reported.
pub fn report_unchanged(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{}", harmless(line));
}

/// Raw text on standard error, for output that is updated in place.
pub fn show(text: &str) {
    let mut err = std::io::stderr().lock();
    // A failure of standard error cannot be reported anywhere.
    let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
}

impl zoneward_ops::Reporter for Out {
    fn say(&self, line: &Text) {
        Self::say(self, line);
    }

    fn warn(&self, line: &Text) {
        Self::warn(self, line);
    }
}
