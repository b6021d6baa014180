//! `stats`: what takes the space, by source and below a path. Only owners may open it: even the sizes of a member's
//! own files would tell which content other sources have too.

use actix_web::get;
use actix_web::web::Data;
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::protocol::names::unescaped;
use zoneward_http::api::queries::stats::{self as queries, PathStatsView, StatsView};
use zoneward_ops::stats::{EntryStats, SourceStats};
use zoneward_ops::text::escape::typed_path;
use zoneward_ops::text::units::bytes;

use crate::files::being_read;
use crate::visit::{TIMEOUT, encoded};
use crate::widgets::addresses;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{Icon, back, command, english_sentence, figure, heading, icon, name, named, warnings};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/stats")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let page = match exact(&fields, "at") {
        Some(at) => path_page(&v, &at, &queries::path(&api, &at, TIMEOUT).await?),
        None => zone_page(&v, &queries::zone(&api, TIMEOUT).await?),
    };
    v.show(&api, page).await
}

/// A finished page is not refreshed, because each backup would have it measured again.
fn page(title: String, is_reading: bool, top: Html, content: Html) -> Page {
    let body = html! { (top) div #space .space data-live { (content) } };
    Page { still: !is_reading, ..Page::new(MenuEntry::Setup, title, body).busy(is_reading) }
}

fn zone_page(v: &PageRequest, view: &StatsView) -> Page {
    let stats = &view.stats;
    let top = html! {
        (back(v, "setup", say!(v, "Setup")))
        (heading(say!(v, "Storage use"), say!(v, "Sizes are those of one copy, after compression and deduplication.")))
    };
    let largest = stats.sources.first().map_or(0, |source| source.stored_bytes);
    let content = html! {
        @if let Some(reading) = view.reading { (being_read(v, reading)) }
        @else if stats.sources.is_empty() { p { (english_sentence(v, "there is no completed checkpoint yet")) } }
        @else {
            (warnings(v, &stats.warnings))
            dl.figures {
                (figure(say!(v, "Stored"), bytes(stats.stored_bytes), say!(v, "Needed by the kept backups")))
                (figure(say!(v, "Shared"), bytes(stats.shared_bytes), say!(v, "Needed by several sources")))
                (figure(say!(v, "Reclaimable"), bytes(stats.reclaimable_bytes), say!(v, "A prune can free this")))
            }
            section {
                h2 { (say!(v, "Sources")) }
                ul.card.usage { @for source in &stats.sources { (source_row(v, source, largest)) } }
                (legend(v))
            }
        }
    };
    page(say!(v, "Storage use"), view.reading.is_some(), top, content)
}

fn source_row(v: &PageRequest, source: &SourceStats, largest: u64) -> Html {
    let note = html! {
        (say!(v, "{size} exclusive", size = bytes(source.exclusive_bytes)))
        " · " (say!(v, "+{size} since {day}", size = bytes(source.growth_bytes), day = v.day(&source.growth_since)))
        @if !source.cost_per_month.is_empty() {
            " · " (named(say!(v, "{cost} a month", cost = "@"), &[&source.cost_text()]))
        }
        @if source.removed { " · " (say!(v, "No longer backed up")) }
        @if source.write_only { " · " (say!(v, "Write-only, counted in whole sectors")) }
    };
    let label = html! { a href=(v.to(addresses::stats(&source.name))) { (name(&source.name)) } };
    row(label, [source.exclusive_bytes, source.stored_bytes, largest], note)
}

/// The bar is as long as `stored`, and its first part as `exclusive`.
fn row(label: Html, [exclusive, stored, largest]: [u64; 3], note: Html) -> Html {
    let width = |len: u64| format!("{:.1}%", len as f64 * 100.0 / largest.max(1) as f64);
    html! {
        li {
            span.label { (label) }
            strong.number.nowrap { (bytes(stored)) }
            svg.bar aria-hidden="true" {
                rect.shared width=(width(stored)) height="100%" {}
                rect.exclusive width=(width(exclusive)) height="100%" {}
            }
            span.hush { (note) }
        }
    }
}

fn legend(v: &PageRequest) -> Html {
    html! {
        ul.legend.hush {
            li.exclusive { (say!(v, "Exclusive: deleting it from all backups frees this")) }
            li.shared { (say!(v, "Shared: other files have the same content")) }
        }
    }
}

fn path_page(v: &PageRequest, at: &str, view: &PathStatsView) -> Page {
    let stats = &view.stats;
    let total = &stats.total;
    let (above, last) = at.rsplit_once('/').filter(|(_, last)| !last.is_empty()).unwrap_or(("", at));
    let has_folder_above = above.contains('/') && !above.ends_with('/');
    let top = html! {
        @if has_folder_above { (back(v, &addresses::stats(above), name(above))) }
        @else { (back(v, "stats", say!(v, "Storage use"))) }
        (heading(name(last), say!(v, "Sizes include all kept versions and deleted files, for one copy.")))
    };
    let list = |title: String, entries: &[EntryStats]| {
        let largest = stats.entries.first().map_or(0, |entry| entry.stored_bytes);
        html! { @if !entries.is_empty() {
            h2 { (title) }
            ul.card.usage { @for entry in entries { (entry_row(v, &total.name, entry, largest)) } }
        } }
    };
    let content = html! {
        @if let Some(reading) = view.reading { (being_read(v, reading)) } @else {
            (warnings(v, &stats.warnings))
            dl.figures {
                (figure(say!(v, "Stored"), bytes(total.stored_bytes), if total.deleted { say!(v, "Only in older backups") } else { say!(v, "Needed by the kept backups") }))
                (figure(say!(v, "Exclusive"), bytes(total.exclusive_bytes), say!(v, "Deleting it from all backups frees this")))
            }
            @if !stats.entries.is_empty() {
                section {
                    (list(say!(v, "Largest folders and files"), &stats.entries))
                    @if stats.more_entries > 0 { p.hush { (say!(v, "… and {n} smaller ones", n = stats.more_entries)) } }
                    (legend(v))
                }
            }
            @if !stats.largest_files.is_empty() {
                section { (list(say!(v, "Largest files in these folders"), &stats.largest_files)) }
            }
            (ways_to_free(v, total))
        }
    };
    page(last.to_owned(), view.reading.is_some(), top, content)
}

fn entry_row(v: &PageRequest, top: &str, entry: &EntryStats, largest: u64) -> Html {
    let inside = entry.name.strip_prefix(top).map_or(entry.name.as_str(), |rest| rest.trim_start_matches('/'));
    let label = html! {
        (icon(if entry.folder { Icon::Folder } else { Icon::File }))
        a href=(v.to(addresses::stats(&entry.name))) { (name(inside)) }
    };
    let note = html! {
        (say!(v, "{size} exclusive", size = bytes(entry.exclusive_bytes)))
        @if entry.deleted { " · " (say!(v, "Only in older backups")) }
    };
    row(label, [entry.exclusive_bytes, entry.stored_bytes, largest], note)
}

fn ways_to_free(v: &PageRequest, total: &EntryStats) -> Html {
    let path = unescaped(&total.name).unwrap_or_else(|| total.name.clone().into_bytes());
    html! {
        @if let Some(exclude) = &total.exclude {
            section {
                h2 { (say!(v, "Exclude it from future backups")) }
                div.card.last {
                    p { (say!(v, "Existing backups keep it until they are deleted.")) }
                    a.button.quiet href=(v.to(format!("sources/{}?exclude={}#settings", exclude.source, encoded(&exclude.pattern)))) {
                        (say!(v, "Exclude"))
                    }
                }
            }
        }
        section {
            h2 { (say!(v, "Erase it from all backups")) }
            div.card {
                p { (say!(v, "This needs the owner’s passphrase, so it is done on the command line. This command shows what would be erased:")) }
                (command(v, t!("zoneward erase {}", typed_path(&path))))
            }
        }
    }
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use zoneward_http::api::views::MoneyView;
    use zoneward_ops::stats::{ExcludeAdvice, PathStats, ZoneStats};

    use crate::Example;

    fn zone(v: &PageRequest) -> Page {
        let source = |name: &str, stored: u64, exclusive: u64| SourceStats {
            name: name.into(),
            stored_bytes: stored << 30,
            exclusive_bytes: exclusive << 30,
            growth_bytes: stored << 24,
            growth_since: zoneward_ops::text::units::utc_time(v.now_ms - 30 * 86_400_000),
            cost_per_month: vec![MoneyView { amount: format!("{:.2}", stored as f64 / 85.0), currency: "EUR".into() }],
            ..SourceStats::default()
        };
        let sources = vec![
            source("/home/ann/photos", 305, 290),
            SourceStats { removed: true, ..source("laptop:/home/ann/virtual-machines/windows-11", 120, 105) },
            SourceStats { write_only: true, ..source("/srv/accounts", 12, 12) },
        ];
        let stats = ZoneStats {
            sources,
            stored_bytes: 422 << 30,
            shared_bytes: 15 << 30,
            reclaimable_bytes: 9 << 30,
            warnings: Vec::new(),
        };
        zone_page(v, &StatsView { reading: None, stats })
    }
    fn path(v: &PageRequest) -> Page {
        const TOP: &str = "/home/ann/photos/2026";
        let entry = |inside: &str, stored: u64, exclusive: u64| EntryStats {
            name: format!("{TOP}{inside}"),
            folder: !inside.contains('.'),
            stored_bytes: stored << 30,
            exclusive_bytes: exclusive << 30,
            ..EntryStats::default()
        };
        let exclude = Some(ExcludeAdvice { source: "1".into(), pattern: TOP.into() });
        let stats = PathStats {
            total: EntryStats { exclude, ..entry("", 96, 81) },
            entries: vec![
                entry("/raw", 60, 45),
                EntryStats { deleted: true, ..entry("/export", 28, 28) },
                entry("/lake.mp4", 7, 7),
            ],
            more_entries: 120,
            largest_files: vec![entry("/raw/2026-07-14/DSC_0042_stabilised_4k.mov", 11, 11)],
            warnings: Vec::new(),
        };
        path_page(v, TOP, &PathStatsView { reading: None, stats })
    }
    vec![
        Example { name: "stats-sources", draw: zone },
        Example { name: "stats-path", draw: path },
        Example { name: "stats-empty", draw: |v| zone_page(v, &StatsView::default()) },
        Example {
            name: "stats-busy",
            draw: |v| zone_page(v, &StatsView { reading: Some(Default::default()), ..StatsView::default() }),
        },
    ]
}
