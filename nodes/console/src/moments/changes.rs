//! The changes of a source: as bars on the timeline, and as a table.

use std::cmp::Reverse;

use maud::{Html, html};
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_ops::i18n::capital;
use zoneward_ops::moments::changes::ChangeView;
use zoneward_ops::text::units::bytes;

use super::{TimelineDrawing, TimelineRange, WIDTH};
use crate::widgets::parts::name;
use crate::widgets::time::PointInTime;

/// The table has the largest changes, and then those nearest to the chosen time.
const LARGEST: usize = 3;
const ROWS_MAX: usize = 8;
/// The width of a bar and the height of the tallest, in timeline units.
const BAR_WIDTH: u64 = 8;
const BAR_HEIGHT: u64 = 30;

fn size(change: &ChangeView) -> u64 {
    change.written + change.deleted + change.log_bytes
}

/// People mostly look for a deletion.
fn weight(change: &ChangeView) -> (u64, u64) {
    (change.deleted, size(change))
}

impl TimelineDrawing<'_> {
    /// The heights follow the square root, so a single save shows beside thousands.
    pub(super) fn bars(&self, x: &dyn Fn(u64) -> u64) -> Html {
        let most = self.view.changes.iter().map(size).max().unwrap_or(0).max(1);
        html! { @for change in &self.view.changes {
            @let height = (size(change).saturating_mul(BAR_HEIGHT.pow(2)) / most).isqrt().max(3);
            rect class=(if change.deleted > 0 { "failed" } else { "written" }) x=(x(change.first.ms()).min(WIDTH - BAR_WIDTH))
                y=(BAR_HEIGHT + 1 - height) width=(BAR_WIDTH) height=(height) {}
        } }
    }

    /// The time that a click on this part of the timeline selects, if something changed there.
    pub(super) fn before_largest(&self, part: TimeSpan) -> Option<u64> {
        let inside = self.view.changes.iter().filter(|change| part.holds(change.first.ms()));
        inside.max_by_key(|change| weight(change))?.before.as_ref().map(PointInTime::ms)
    }

    pub(super) fn changes(&self) -> Html {
        let v = self.v;
        let mut rows = Vec::from_iter(&self.view.changes);
        rows.sort_by_key(|change| Reverse((weight(change), change.first.ms())));
        let others = rows.get_mut(LARGEST..).unwrap_or_default();
        others.sort_by_cached_key(|change| change.first.ms().abs_diff(self.chosen.unwrap_or(v.now_ms)));
        rows.truncate(ROWS_MAX);
        rows.sort_by_key(|change| Reverse(change.first.ms()));
        html! {
            h2 { (say!(v, "Change history")) }
            @if rows.is_empty() { p.card { (say!(v, "No changes were recorded in this period.")) } }
            @else { table.versions { tbody { @for change in &rows { (self.row(change)) } } } }
            @if rows.len() < self.view.changes.len() {
                p.hush { (say!(v, "These are the largest and the nearest changes. Click a bar to see the changes around it.")) }
            }
        }
    }

    fn row(&self, change: &ChangeView) -> Html {
        let v = self.v;
        let counts = [
            (change.deleted > 0).then(|| v.many(change.deleted, "deletion", "deletions")),
            (change.written > 0).then(|| v.many(change.written, "save", "saves")),
            (self.view.kind != "folder").then(|| say!(v, "{size} of changes", size = bytes(change.log_bytes))),
        ];
        let closer = TimelineRange::Between(TimeSpan { from_ms: change.first.ms(), until_ms: change.last.ms() });
        html! { tr {
            th scope="row" {
                strong { (Vec::from_iter(counts.into_iter().flatten()).join(&say!(v, ", "))) } " · " (capital(&v.second(&change.first)))
                @if !change.names.is_empty() { span.hush { (name(change.names.join(", "))) } }
            }
            td { div.row {
                @if change.first != change.last { a.button.quiet.small href=(self.to(None, closer)) { (say!(v, "Zoom in")) } }
                @if let Some(before) = &change.before { a.button.quiet.small href=(self.to(Some(before.ms()), self.asked.range)) { (say!(v, "Just before")) } }
            } }
        } }
    }
}

#[cfg(test)]
pub fn examples(is_database: bool) -> Vec<ChangeView> {
    let change = |n: u32| {
        let hours = if is_database { f64::from(n) * 4.0 } else { f64::from(n) * 0.42 };
        let [before, first, last] =
            [0.101, 0.1, 0.1 - f64::from(n % 2) / 20.0].map(|more| crate::tests::hours_ago(hours + more));
        let times = ChangeView { before: Some(before), first, last, ..ChangeView::default() };
        match n {
            _ if is_database => ChangeView { log_bytes: u64::from(n * n % 23 + 1) << 16, ..times },
            36 => ChangeView { deleted: 214, names: vec!["Letters".into(), "to the bank.odt".into()], ..times },
            _ => ChangeView { written: u64::from(n * n % 23 + 1), names: vec!["thesis.odt".into()], ..times },
        }
    };
    (0..118).rev().filter(|n| is_database || (n % 50 < 7 || n % 50 > 34) && n % 5 > 0).map(change).collect()
}
