//! `sources/ID/moments`: the covered times of a continuous source as a timeline, and restoring one of them.

mod changes;

use actix_web::get;
use actix_web::web::{Data, Path, ReqData};
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::queries::covered::{CoveredView, covered};
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::errors::typed;
use zoneward_ops::i18n::capital;
use zoneward_ops::moments::coverage::in_seconds;
use zoneward_ops::text::time_input::parse_at;
use zoneward_ops::text::units::utc_time;

use super::visit::{TIMEOUT, encoded};
use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::access::signed_in::SignedIn;
use crate::widgets::addresses;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{StatusColor, back, callout, command, english_sentence, name, state};
use crate::widgets::time::PointInTime;

/// The width of the timeline in its own units, and the number of its links.
const WIDTH: u64 = 1200;
const LINKS: u64 = 48;
/// The newest ranges that the table lists, and the newest gaps that the timeline shows.
const ROWS_MAX: usize = 12;
const GAPS_MAX: usize = 200;
const HOUR_MS: u64 = 3_600_000;

/// The page's parameters.
#[derive(Default)]
struct TimelineQuery {
    /// As it was typed.
    time: String,
    range: TimelineRange,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum TimelineRange {
    #[default]
    All,
    LastHours(u32),
    Between(TimeSpan),
}

impl TimelineRange {
    fn of(fields: &Fields) -> Self {
        let between = || {
            Some(TimeSpan { from_ms: fields.text("from").parse().ok()?, until_ms: fields.text("until").parse().ok()? })
        };
        fields.text("hours").parse().ok().map(Self::LastHours).or(between().map(Self::Between)).unwrap_or_default()
    }

    fn fields(self) -> Vec<(&'static str, u64)> {
        match self {
            Self::All => Vec::new(),
            Self::LastHours(hours) => vec![("hours", hours.into())],
            Self::Between(span) => vec![("from", span.from_ms), ("until", span.until_ms)],
        }
    }

    /// Its start stays the same for minutes, so that a page which waits finds its answer again.
    fn span(self, now_ms: u64) -> TimeSpan {
        let from_ms = match self {
            Self::All => 0,
            Self::LastHours(hours) => (now_ms - now_ms % (HOUR_MS / 12)).saturating_sub(u64::from(hours) * HOUR_MS),
            Self::Between(span) => return span,
        };
        TimeSpan { from_ms, until_ms: u64::MAX }
    }
}

#[get("/sources/{id}/moments")]
pub async fn show(
    api: Data<Api>,
    v: PageRequest,
    own: ReqData<SignedIn>,
    id: Path<String>,
    fields: Fields,
) -> PageResult {
    let asked = TimelineQuery { time: fields.text("time"), range: TimelineRange::of(&fields) };
    let view = covered((&api, &own.share()), &id, Some(asked.range.span(v.now_ms)), TIMEOUT).await?;
    v.show(&api, page(&v, &asked, &view)).await
}

struct TimelineDrawing<'a> {
    v: &'a PageRequest,
    asked: &'a TimelineQuery,
    view: &'a CoveredView,
    spans: Vec<TimeSpan>,
    chosen: Option<u64>,
}

fn page(v: &PageRequest, asked: &TimelineQuery, view: &CoveredView) -> Page {
    let spans =
        view.covered.iter().map(|span| TimeSpan { from_ms: span.from.ms(), until_ms: span.until.ms() }).collect();
    let time = (!asked.time.is_empty()).then(|| parse_at(&asked.time, v.now_ms, &v.time_zone)).transpose();
    let d = TimelineDrawing { v, asked, view, spans, chosen: time.clone().unwrap_or_default() };
    let title = say!(v, "Restore to a point in time");
    let hint = html! {
        (say!(v, "Click the timeline, or enter a time such as “yesterday 18:00” or “2h ago”. The time zone is "))
        (name(format!("UTC{}", v.zoned(v.now_ms).strftime("%:z")))) (say!(v, "."))
    };
    // Each refresh queries the targets, so the page is live only until it has its answer.
    let waits = view.reading.is_some();
    let above = if v.is_owner() { format!("sources/{}", view.id) } else { format!("files?at={}", encoded(&view.name)) };
    let body = html! {
        (back(v, &above, name(&view.name)))
        div #heading .heading data-live[waits] { h1 { (title) } p { (d.summary()) } }
        div #line .stack data-live[waits] {
            @for why in view.doubts.iter().take(3) { (callout(StatusColor::Warn, html! { p { (english_sentence(v, doubt_text(why))) } })) }
            (super::alarm::notices(v, view.alarm.as_slice()))
            (d.line())
            @if !waits { @if let Some(ms) = d.chosen { (d.choice(ms)) } }
        }
        section #changes data-live[waits] { @if !d.spans.is_empty() { (d.changes()) } }
        form.card action=(v.to(addresses::moments(&view.id))) {
            (Field::new("time", say!(v, "Time")).hint(hint).fault(time.err().map(|why| english_sentence(v, &why))).input("text", &asked.time))
            @for (name, value) in asked.range.fields() { input type="hidden" name=(name) value=(value); }
            div { button.quiet[d.chosen.is_some()] { (say!(v, "Go to this time")) } }
        }
        section #spans data-live[waits] { @if !d.spans.is_empty() { (d.table()) } }
    };
    Page::new(MenuEntry::Files, title, body).busy(waits)
}

impl TimelineDrawing<'_> {
    fn summary(&self) -> String {
        let v = self.v;
        let gaps = self.spans.len().saturating_sub(1) as u64;
        let ends = self.spans.first().zip(self.spans.last());
        match ends.map(|(first, last)| (v.when(&first.from_ms), v.when(&last.until_ms))) {
            None if self.view.reading.is_some() => say!(v, "Querying the targets. This page updates automatically."),
            None => say!(v, "There are no recovery points yet. Continuous protection starts after a backup."),
            Some((from, until)) if gaps == 0 => say!(v, "You can restore to any time from {from} to {until}."),
            Some((from, until)) => say!(
                v,
                "You can restore to any time from {from} to {until}, except for {gaps}.",
                gaps = v.many(gaps, "gap", "gaps")
            ),
        }
    }

    /// A time as it is typed. It has its offset only where the clocks showed it twice.
    fn text(&self, ms: u64) -> String {
        let at = self.v.zoned(ms);
        let is_twice = at.time_zone().to_ambiguous_timestamp(at.datetime()).is_ambiguous();
        at.strftime(if is_twice { "%F %T%.f%:z" } else { "%F %T%.f" }).to_string()
    }

    fn to(&self, time: Option<u64>, range: TimelineRange) -> String {
        let time = time.map(|ms| encoded(self.text(ms))).unwrap_or_default();
        let range = String::from_iter(range.fields().iter().map(|(name, value)| format!("&{name}={value}")));
        self.v.to(format!("{}?time={time}{range}", addresses::moments(&self.view.id)))
    }

    fn link(&self, ms: u64) -> Html {
        html! { a href=(self.to(Some(ms), self.asked.range)) { (capital(&self.v.second(&ms))) } }
    }

    /// The form and the table do the same for those who use no pointer.
    fn line(&self) -> Html {
        let v = self.v;
        let spans = &self.spans[self.spans.len().saturating_sub(GAPS_MAX)..];
        let Some((first, last)) = spans.first().zip(spans.last()) else { return html! {} };
        let shown = self.asked.range.span(v.now_ms);
        let end = v.now_ms.max(last.until_ms).min(shown.until_ms);
        let start = shown.from_ms.max(first.from_ms).min(end);
        let length = end.saturating_sub(start).max(1);
        let x = |ms: u64| ms.saturating_sub(start).min(length) * WIDTH / length;
        let gaps =
            spans.windows(2).map(|pair| (pair[0].until_ms, pair[1].from_ms)).filter(|gap| gap.1 > start && gap.0 < end);
        let ranges = [
            (TimelineRange::LastHours(1), say!(v, "Last hour")),
            (TimelineRange::LastHours(24), say!(v, "Last day")),
            (TimelineRange::All, say!(v, "All")),
        ];
        html! {
            div.card.days.times {
                svg viewBox={ "0 0 " (WIDTH) " 40" } preserveAspectRatio="none" aria-hidden="true" {
                    rect.before y="35" width=(WIDTH) height="2" {}
                    rect.done y="32" width=(x(last.until_ms)) height="8" {}
                    @for (from, until) in gaps {
                        // Even the shortest gap can be seen.
                        @let width = (x(until) - x(from)).max(6);
                        rect.gap x=(x(from)) width=(width) height="40" {}
                        rect.partial x=(x(from)) y="35" width=(width) height="2" {}
                    }
                    (self.bars(&x))
                    @if let Some(ms) = self.chosen.filter(|ms| shown.holds(*ms)) { path d={ "M" (x(ms)) " 0v40" } {} }
                    @for n in 0..LINKS {
                        @let part = TimeSpan { from_ms: start + length * n / LINKS, until_ms: start + length * (n + 1) / LINKS };
                        @let ms = self.before_largest(part).unwrap_or(part.from_ms.midpoint(part.until_ms) / 1000 * 1000);
                        a href=(self.to(Some(ms), self.asked.range)) tabindex="-1" {
                            title { (capital(&v.second(&ms))) }
                            rect x=(n * WIDTH / LINKS) width=(WIDTH / LINKS) height="40" {}
                        }
                    }
                }
                p.hush { (v.moment(&start)) span { @if end < v.now_ms { (v.moment(&end)) } @else { (say!(v, "Now")) } } }
                nav.row aria-label=(say!(v, "Timeline range")) { @for (range, label) in ranges {
                    a.button.quiet.small href=(self.to(self.chosen, range)) aria-current=[(range == self.asked.range).then_some("true")] { (label) }
                } }
            }
        }
    }

    /// The ways to restore a time, or the nearest covered ones.
    fn choice(&self, ms: u64) -> Html {
        let v = self.v;
        let source = &self.view.name;
        let time = utc_time(ms);
        let when = capital(&v.second(&ms));
        if !self.spans.iter().any(|span| span.holds(ms)) {
            let before = self.spans.iter().rfind(|span| span.until_ms < ms).map(|span| in_seconds(*span).until_ms);
            let after = self.spans.iter().find(|span| span.from_ms > ms).map(|span| in_seconds(*span).from_ms);
            return callout(
                StatusColor::Warn,
                html! {
                    p { strong { (say!(v, "{when} has no recovery point")) } }
                    @if let Some(ms) = before { p { (say!(v, "Nearest earlier recovery point: ")) (self.link(ms)) } }
                    @if let Some(ms) = after { p { (say!(v, "Nearest later recovery point: ")) (self.link(ms)) } }
                },
            );
        }
        let good = self.view.alarm.as_ref().and_then(|alarm| alarm.last_good.as_ref());
        let is_suspect = good.is_some_and(|good| good.at.ms() < ms);
        callout(
            if is_suspect { StatusColor::Warn } else { StatusColor::Good },
            html! {
                p { strong { (say!(v, "{when} can be restored")) } }
                @if is_suspect { p { (say!(v, "This time is after the last known good state.")) } }
                @if self.view.kind == "folder" {
                    div.row {
                        a.button href=(v.to(format!("files?at={}&on={}", encoded(source), encoded(&time)))) { (say!(v, "Choose files")) }
                        a.button.quiet href=(v.to(addresses::new_restore(&time, source))) { (say!(v, "Restore the whole folder")) }
                    }
                } @else if v.is_owner() {
                    p { a.button href=(v.to(addresses::load(&self.view.id, &time))) { (say!(v, "Restore a table or database")) } }
                } @else {
                    p { (say!(v, "This command starts a test instance of the server as it was at that time:")) }
                    (command(v, t!("zoneward start latest:{} /var/tmp/copy --at {time}", typed(source))))
                }
            },
        )
    }

    fn table(&self) -> Html {
        let v = self.v;
        let older = self.spans.len().saturating_sub(ROWS_MAX);
        let length = |from: u64, until: u64| v.span(until.saturating_sub(from).div_ceil(1000));
        html! {
            h2 { (say!(v, "Restorable time ranges")) }
            table {
                thead { tr { th scope="col" { (say!(v, "From")) } th scope="col" { (say!(v, "Until")) } } }
                tbody { @for (n, span) in self.spans.iter().enumerate().skip(older).rev() {
                    tr { td { (self.link(in_seconds(*span).from_ms)) } td { (self.link(in_seconds(*span).until_ms)) } }
                    @if let Some(before) = self.spans[..n].last() {
                        tr { td colspan="2" { (state(StatusColor::Warn, say!(v, "A gap of {long}", long = length(before.until_ms, span.from_ms)))) } }
                    }
                } }
            }
            @if older > 0 {
                p.hush { (say!(v, "This command also lists older time ranges:")) }
                (command(v, t!("zoneward versions {}", typed(&self.view.name))))
            }
        }
    }
}

#[cfg(test)]
pub fn examples() -> Vec<super::Example> {
    use zoneward_ops::moments::coverage::SpanView;

    use super::tests::hours_ago;

    fn of(hours: &[(f64, f64)]) -> CoveredView {
        let covered =
            hours.iter().map(|(from, until)| SpanView { from: hours_ago(*from), until: hours_ago(*until) }).collect();
        CoveredView {
            id: "5f2c".into(),
            name: "/home/ann/Documents".into(),
            kind: "folder".into(),
            covered,
            changes: if hours.is_empty() { Vec::new() } else { changes::examples(hours.len() > DAYS.len()) },
            ..CoveredView::default()
        }
    }
    fn at(time: &str) -> TimelineQuery {
        TimelineQuery { time: time.into(), range: TimelineRange::All }
    }
    const DAYS: [(f64, f64); 3] = [(50.0, 35.0), (26.0, 11.0), (10.9, 0.0)];
    type Draw = fn(&PageRequest) -> Page;
    let all: [(_, Draw); _] = [
        ("moments-empty", |v| page(v, &at("25:00"), &of(&[]))),
        ("moments-good", |v| page(v, &at("2026-12-17 18:00"), &of(&DAYS))),
        ("moments-member", |v| page(v, &at("2026-12-17 18:00"), &of(&DAYS))),
        ("moments-alarm", |v| {
            page(v, &at("2026-12-17 18:00"), &CoveredView { alarm: Some(super::alarm::examples::alarm()), ..of(&DAYS) })
        }),
        ("moments-gap", |v| page(v, &at("2026-12-17 03:00"), &of(&DAYS))),
        ("moments-database", |v| {
            let many: Vec<_> = (0..500).rev().map(|n| (f64::from(n) + 0.9, f64::from(n))).collect();
            page(v, &at("9:00"), &CoveredView { name: "postgres://main".into(), kind: "postgres".into(), ..of(&many) })
        }),
    ];
    all.into_iter().map(|(name, draw)| super::Example { name, draw }).collect()
}
