//! Progress: one line with rate and time left on a terminal, one JSON object a second with --json, nothing in a pipe.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use zoneward_backup::packing::PackEvent;
use zoneward_base::message::Text;
use zoneward_ops::i18n::local;
use zoneward_ops::text::throughput::Throughput;
use zoneward_ops::text::units;
use zoneward_sectors::pack::PackProgress;

use crate::cli::GlobalArgs;
use crate::columns::{self, cut};

#[derive(Debug, Default)]
pub struct Meter {
    pub done: AtomicU64,
    pub total: AtomicU64,
    pub label: Mutex<String>,
    /// The current file, shown instead of the label once there is one.
    pub file: Mutex<String>,
    /// `done` and `total` are bytes, not counts.
    pub bytes: AtomicBool,
}

impl Meter {
    /// Sets the label; the current file belonged to the old one.
    pub fn label(&self, text: Text) {
        *self.label.lock() = local(zoneward_ops::text::escape::on_one_line(&text));
        self.file.lock().clear();
    }

    /// Sets the current file; `path` may be empty.
    pub fn file(&self, path: &[u8]) {
        *self.file.lock() = units::show_path(path);
    }

    fn now(&self) -> String {
        let file = self.file.lock();
        let label = self.label.lock();
        match (label.is_empty(), file.is_empty()) {
            (_, true) => label.clone(),
            (true, false) => file.clone(),
            (false, false) => format!("{label}/{file}"),
        }
    }
}

/// The time left is shown after measuring for so long.
const SETTLED: Duration = Duration::from_secs(3);

/// A running display; it ends when dropped.
pub struct ProgressDisplay {
    stop: Arc<(Mutex<bool>, Condvar)>,
    thread: Option<std::thread::JoinHandle<()>>,
    style: Option<Style>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Line,
    Json,
}

impl ProgressDisplay {
    /// Starts showing a meter, if anyone would see it. `refresh` updates its figures.
    pub fn start(g: &GlobalArgs, meter: Arc<Meter>, refresh: impl Fn(&Meter) + Send + 'static) -> Self {
        let stop = Arc::new((Mutex::new(false), Condvar::new()));
        let style = match (g.quiet || g.no_progress, g.json, std::io::stderr().is_terminal()) {
            (true, ..) | (false, false, false) => None,
            (false, true, _) => Some(Style::Json),
            (false, false, true) => Some(Style::Line),
        };
        let thread = style.and_then(|style| {
            let stop = stop.clone();
            let t = std::thread::Builder::new().name("progress".into());
            // Without a thread no progress is shown; the work itself continues.
            t.spawn(move || show(style, &meter, &refresh, &stop)).ok()
        });
        Self { stop, thread, style }
    }

    /// Makes space for a message. The progress line comes back below it.
    pub fn clear(&self) {
        if self.style == Some(Style::Line) {
            crate::output::show("\r\x1b[K");
        }
    }

    pub fn is_seen(&self) -> bool {
        self.thread.is_some()
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        *self.stop.0.lock() = true;
        self.stop.1.notify_all();
        if let Some(t) = self.thread.take() {
            // A panic there was printed already, and costs only the progress line.
            let _ = t.join();
        }
    }
}

/// Shows the progress of packing in this process. `work` gets the counters to fill, and a receiver for its events.
pub fn while_packing<T>(
    g: &GlobalArgs,
    work: impl FnOnce(&Arc<PackProgress>, &mut dyn FnMut(PackEvent<'_>)) -> T,
) -> T {
    let progress = Arc::new(PackProgress { stop: zoneward_ops::process::interrupt::stop(), ..PackProgress::default() });
    let meter = Arc::new(Meter { bytes: true.into(), ..Meter::default() });
    let packing = Arc::new(AtomicBool::new(false));
    let _shown = {
        let progress = progress.clone();
        let packing = packing.clone();
        ProgressDisplay::start(g, meter.clone(), move |m| {
            let to_copy = progress.copies.total.load(Ordering::Relaxed);
            if to_copy > 0 {
                let total = to_copy.saturating_sub(progress.copies.skipped.load(Ordering::Relaxed));
                m.total.store(total, Ordering::Relaxed);
                m.done.store(progress.copies.sent.load(Ordering::Relaxed).min(total), Ordering::Relaxed);
                return;
            }
            m.done.store(progress.read.load(Ordering::Relaxed), Ordering::Relaxed);
            if packing.load(Ordering::Relaxed) {
                m.file(&progress.current.ask());
            }
        })
    };
    work(&progress, &mut |event| {
        meter.total.fetch_add(event.bytes_found(), Ordering::Relaxed);
        if let PackEvent::PartStored { rest_bytes } = event {
            meter.total.store(meter.total.load(Ordering::Relaxed).saturating_sub(rest_bytes), Ordering::Relaxed);
        }
        // This process knows the file that is being packed, and shows its full path in place of a label.
        let source = if let PackEvent::Packing { path, .. } = &event { Some(Text::of(path.display())) } else { None };
        packing.store(source.is_some(), Ordering::Relaxed);
        if let Some(label) = source.or_else(|| event.label()) {
            meter.label(label);
        }
    })
}

fn show(style: Style, meter: &Meter, refresh: &dyn Fn(&Meter), stop: &(Mutex<bool>, Condvar)) {
    let period = Duration::from_millis(if style == Style::Json { 1000 } else { 200 });
    let mut rate = Throughput::new(Instant::now());
    let mut stopped = stop.0.lock();
    loop {
        stop.1.wait_for(&mut stopped, period);
        if *stopped {
            break;
        }
        refresh(meter);
        rate.update(meter.done.load(Ordering::Relaxed), Instant::now());
        match style {
            Style::Json => crate::output::put(&json_line(meter, &rate).to_string()),
            Style::Line => crate::output::show(&format!("\r\x1b[K{}", text_line(meter, &rate))),
        }
    }
    if style == Style::Line {
        crate::output::show("\r\x1b[K");
    }
}

fn seconds_left(meter: &Meter, rate: &Throughput) -> Option<f64> {
    rate.seconds_left(meter.total.load(Ordering::Relaxed))
}

fn json_line(meter: &Meter, rate: &Throughput) -> serde_json::Value {
    serde_json::json!({
        "type": "status", "schema": "zoneward.progress/1",
        "done": meter.done.load(Ordering::Relaxed), "total": meter.total.load(Ordering::Relaxed),
        "unit": if meter.bytes.load(Ordering::Relaxed) { "bytes" } else { "items" },
        "per_second": rate.per_second().map(|r| r as u64), "seconds_left": seconds_left(meter, rate).map(|s| s.round() as u64),
        "current": meter.now(),
    })
}

fn text_line(meter: &Meter, rate: &Throughput) -> String {
    let done = meter.done.load(Ordering::Relaxed);
    let total = meter.total.load(Ordering::Relaxed);
    let amount = |n| if meter.bytes.load(Ordering::Relaxed) { units::bytes(n) } else { units::count(n) };
    let mut line = String::new();
    if total > 0 {
        let part = (done.min(total) as f64 / total as f64 * 100.0).floor();
        let filled = (part / 10.0) as usize;
        line.push_str(&format!(
            "{}{} {part:.0} %  {}/{}",
            "▓".repeat(filled),
            "░".repeat(10 - filled),
            amount(done),
            amount(total)
        ));
    } else {
        line.push_str(&amount(done));
    }
    if zoneward_ops::process::interrupt::stop().load(Ordering::Relaxed) {
        return cut(&format!("{line}  {}", local("stopping (Ctrl-C again to quit now)")), width());
    }
    if let Some(still) = rate.stalled(total) {
        line.push_str(&local(t!("  stalled {}", units::duration(still.as_secs_f64()))));
    } else if let Some(r) = rate.per_second() {
        line.push_str(&format!("  {}/s", amount(r as u64)));
        // Nothing in the first seconds: a time that jumps is worse than none.
        if let Some(left) = seconds_left(meter, rate)
            && rate.measured() >= SETTLED
        {
            line.push_str(&local(t!("  {} left", units::duration(left))));
        }
    }
    let now = meter.now();
    if !now.is_empty() {
        line.push_str("  ");
        line.push_str(&now);
    }
    cut(&line, width())
}

fn width() -> usize {
    columns::of_terminal(std::io::stderr()).map_or(79, |n| n.max(21) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A meter for `total` bytes after each fifth of a second, given the bytes that are done by then.
    fn watch(total: u64, ticks: u32, done: impl Fn(f64) -> u64, mut look: impl FnMut(f64, &Meter, &Throughput)) {
        let (meter, start) = (Meter { total: total.into(), ..Meter::default() }, Instant::now());
        let mut rate = Throughput::new(start);
        for tick in 1..=ticks {
            let seconds = f64::from(tick) / 5.0;
            meter.done.store(done(seconds), Ordering::Relaxed);
            rate.update(done(seconds), start + Duration::from_secs_f64(seconds));
            look(seconds, &meter, &rate);
        }
    }

    #[test]
    fn the_time_left_is_shown_a_few_seconds_after_the_scan() {
        watch(
            43_000,
            200,
            |s| ((s - 4.0) * 2.0) as u64 * 500,
            |seconds, meter, rate| {
                let is_shown = text_line(meter, rate).contains("left");
                assert!(if is_shown { seconds > 7.0 } else { seconds < 8.0 }, "after {seconds} s");
            },
        );
    }

    #[test]
    fn a_standstill_is_named_while_it_lasts() {
        let done = |s: f64| (s.min(10.0) + (s - 70.0).max(0.0)) as u64;
        watch(100, 400, done, |seconds, meter, rate| {
            let line = text_line(meter, rate);
            assert_eq!(line.contains("stalled"), seconds > 30.1 && seconds < 70.9, "after {seconds} s: {line}");
        });
        watch(0, 250, |_| 0, |_, meter, rate| assert!(!text_line(meter, rate).contains("stalled")));
    }
}
