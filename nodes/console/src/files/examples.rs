use zoneward_http::api::download::{PART_SIZE, PartView, PartsView};
use zoneward_http::api::queries::files::content_preview::{ContentPreview, PreviewedContent};
use zoneward_http::api::queries::files::versions::{SavedView, VersionView, VersionsView};
use zoneward_http::api::queries::files::{BrowsedSource, CheckpointLabel, FileJobPending, FileView, FilesView};
use zoneward_ops::i18n::Lang;

use super::{FilesQuery, archive, content_preview, page, versions};
use crate::tests::{hours_ago, visit};
use crate::{Example, Page, PageRequest};

const AT: &str = "/home/ann/Documents";

/// One checkpoint each night; number 40 is the newest.
fn moment(seq: u64) -> CheckpointLabel {
    CheckpointLabel { id: String::new(), seq, started: hours_ago(7.5 + 24.0 * (40 - seq) as f64) }
}

fn file(name: &str, size: Option<u64>, hours: f64, versions: usize) -> FileView {
    let (path, kind) = (format!("{AT}/{name}"), if size.is_some() { "file" } else { "dir" });
    let (changed, versions) = (Some(hours_ago(hours)), size.map(|_| versions));
    FileView { cursor: path.clone(), path, kind, size, changed, versions, ..FileView::default() }
}

fn newest(items: Vec<FileView>) -> FilesView {
    FilesView { on: Some(moment(40)), earlier: Some(moment(39)), items, ..FilesView::default() }
}

fn folder(v: &PageRequest, view: &FilesView) -> Page {
    page(v, &FilesQuery { at: AT.into(), ..FilesQuery::default() }, view)
}

fn search(v: &PageRequest, deleted: bool, view: &FilesView) -> Page {
    page(v, &FilesQuery { at: "/".into(), q: "thesis".into(), deleted, ..FilesQuery::default() }, view)
}

fn documents() -> Vec<FileView> {
    vec![
        file("Letters", None, 300.0, 0),
        file("Scans/2026/December", None, 50.0, 0),
        file("budget 2027.ods", Some(48_211), 39.2, 12),
        FileView { kind: "symlink", size: None, link: Some("thesis.odt".into()), ..file("current", Some(0), 900.0, 1) },
        file("taxes", None, 4000.0, 0),
        file("thesis.odt", Some(3_412_880), 35.4, 4),
        file("旅行计划.md", Some(2_113), 10_000.0, 1),
    ]
}

fn gone(name: &str) -> FileView {
    FileView { last_seen: Some(moment(26)), ..file(name, Some(2_950_000), 400.0, 3) }
}

/// The first of a million photos with long names.
fn many(count: usize) -> FilesView {
    let items = (0..count).map(|i| file(&format!("二〇二六年夏天的旅行照片 {i:07}.jpg"), Some(4_000_000), 3000.0, 1));
    FilesView { counting: true, next: Some(format!("{AT}/z")), ..newest(items.collect()) }
}

fn version(first: u64, last: u64, size: Option<u64>) -> VersionView {
    let file = size.map(|size| file("thesis.odt", Some(size), 11.4 + 24.0 * (40 - first) as f64, 0));
    VersionView { file, first: moment(first), last: moment(last), ..VersionView::default() }
}

fn of_thesis(v: &PageRequest, items: Vec<VersionView>) -> Page {
    let count = items.iter().filter(|version| version.file.is_some()).count();
    versions::page(
        v,
        &VersionsView {
            path: format!("{AT}/thesis.odt"),
            versions: count,
            items,
            put_back_on: Some("laptop".into()),
            moments_kept_s: Some(7 * 86_400),
            ..VersionsView::default()
        },
    )
}

fn preview(v: &PageRequest, name: &str, content: PreviewedContent) -> Page {
    let (path, put_back_on) = (format!("{AT}/{name}"), Some("laptop".into()));
    let photo = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' width='1600' height='900'%3E\
        %3Cpath fill='%2379b0ff' d='M0 0h1600v900H0z'/%3E%3Cpath fill='%232a7d5b' d='M0 900l600-600 1000 600z'/%3E%3C/svg%3E";
    content_preview::page(
        v,
        &ContentPreview {
            path,
            on: "40".into(),
            at: hours_ago(7.5),
            size: 412_880,
            content,
            alarms: Vec::new(),
            put_back_on,
        },
        photo,
    )
}

fn in_parts(count: u64) -> PartsView {
    let firsts =
        ["budget 2027.ods", "Scans/2026/December/Letter from the tax office, page 2.pdf", "旅行/照片 0412.jpg"];
    let part = |number: u64| PartView {
        number,
        files: 48_211 / number,
        bytes: if number == count { 412_880_000 } else { 2_090_000_000 },
        first: firsts[(number as usize - 1) % 3].into(),
    };
    PartsView {
        of: AT.into(),
        on: "40".into(),
        at: hours_ago(7.5),
        part_size: PART_SIZE,
        parts: (1..=count).map(part).collect(),
        ..PartsView::default()
    }
}

type Draw = fn(&PageRequest) -> Page;

pub fn examples() -> Vec<Example> {
    let all: [(_, Draw); _] = [
        ("files-empty", |v| {
            page(
                v,
                &FilesQuery { at: "/".into(), ..FilesQuery::default() },
                &FilesView { backing_up: true, ..FilesView::default() },
            )
        }),
        ("files-busy", |v| {
            search(v, false, &FilesView { reading: Some(FileJobPending { percent: Some(40) }), ..newest(Vec::new()) })
        }),
        ("files-good", |v| folder(v, &newest(documents()))),
        ("files-deleted", |v| {
            let items =
                [documents(), vec![gone("thesis draft.odt"), FileView { left_out: true, ..gone("trip.mkv") }]].concat();
            let view =
                FilesView { on: Some(moment(39)), earlier: Some(moment(38)), later: Some(moment(40)), ..newest(items) };
            page(v, &FilesQuery { at: AT.into(), on: Some(39), deleted: true, ..FilesQuery::default() }, &view)
        }),
        ("files-version-deleted", |v| {
            let source = Some(BrowsedSource { id: "1".into(), earlier: Some(moment(31)), later: Some(moment(40)) });
            let name = AT;
            let deleted_versions = vec![t!(
                "checkpoint {} no longer has {name}, because that version was deleted. To list the others: zoneward \
                 source history {}",
                35,
                name
            )];
            let view = FilesView { on: Some(moment(35)), later: Some(moment(36)), ..newest(Vec::new()) };
            let query = FilesQuery { at: AT.into(), on: Some(35), ..FilesQuery::default() };
            page(v, &query, &FilesView { source, deleted_versions, ..view })
        }),
        ("files-member", |v| folder(v, &newest(documents()))),
        ("versions-member", |v| of_thesis(v, vec![version(40, 40, Some(3_412_880)), version(1, 39, Some(3_390_000))])),
        ("files-moments", |v| {
            let items = [documents(), vec![FileView { last_moment: Some(hours_ago(0.2)), ..gone("speech.txt") }]];
            page(
                v,
                &FilesQuery { at: AT.into(), deleted: true, moments: true, ..FilesQuery::default() },
                &newest(items.concat()),
            )
        }),
        ("versions-moments", |v| {
            let saved = |hours: f64, earlier: usize, size: Option<u64>| {
                let earlier_cursor = (earlier > 0).then(|| "40-1".to_owned());
                let moment = SavedView { at: hours_ago(hours), earlier, since: hours_ago(7.0), earlier_cursor };
                VersionView { moment: Some(moment), ..version(40, 40, size) }
            };
            let stored = version(1, 40, Some(3_390_000));
            of_thesis(v, vec![saved(0.1, 0, None), saved(0.2, 0, Some(3_412_880)), saved(0.3, 489, Some(9)), stored])
        }),
        ("files-many", |v| {
            page(v, &FilesQuery { at: AT.into(), is_grid: Some(false), ..FilesQuery::default() }, &many(100))
        }),
        ("photos-many", |v| folder(v, &many(100))),
        ("photos-member", |v| {
            let photos = (4101..4115).map(|n| file(&format!("IMG_{n}.JPG"), Some(3 << 20), 3000.0, 1));
            let others = [
                gone("IMG_4107 (2).JPG"),
                file("IMG_4112.MOV", Some(90 << 20), 3000.0, 1),
                file("Edited", None, 9.0, 0),
            ];
            let lacking =
                Vec::from_iter(zoneward_pictures::PictureFormat::Film.converter(zoneward_pictures::PictureSize::Tile));
            let view = FilesView { lacking, ..newest(photos.chain(others).collect()) };
            page(v, &FilesQuery { at: AT.into(), deleted: true, ..FilesQuery::default() }, &view)
        }),
        ("preview-bad", |v| {
            preview(
                v,
                "scan.pdf",
                PreviewedContent::Unshown(t!(
                    "the program {program} (package {package}) is not installed on this node",
                    program = "pdftoppm",
                    package = "poppler-utils"
                )),
            )
        }),
        ("files-bad", |v| folder(v, &FilesView { owner_only: vec![AT.into()], ..newest(Vec::new()) })),
        ("search-good", |v| {
            search(
                v,
                true,
                &newest(vec![
                    FileView { devices: vec!["laptop".into()], ..file("thesis.odt", Some(3_412_880), 11.4, 4) },
                    gone("Letters/thesis draft.odt"),
                ]),
            )
        }),
        ("search-bad", |v| {
            let problem = zoneward_http::api::Problem::value(
                "q",
                t!("the pattern {:?} {:t}", "*[", r"has a [ without its ]; write \[ for a name with ["),
            );
            super::unsearchable(v, &FilesQuery { q: "*[".into(), ..FilesQuery::default() }, &problem)
        }),
        ("search-empty", |v| {
            search(v, true, &FilesView { owner_only: vec!["/srv/private".into()], ..newest(Vec::new()) })
        }),
        ("preview-photo", |v| preview(v, "lake.jpg", PreviewedContent::Picture)),
        ("preview-text", |v| {
            let text = format!("<h1>Dear Bo</h1>\n\n\t{}\n", "the lake was cold. ".repeat(20));
            preview(v, "letter.html", PreviewedContent::Text { text, is_cut: true })
        }),
        ("preview-other", |v| preview(v, "thesis.odt", PreviewedContent::Other)),
        ("parts-member", |v| archive::page(v, &in_parts(4), 0)),
        ("parts-many", |v| archive::page(v, &in_parts(900), 0)),
        ("parts-busy", |v| archive::page(v, &PartsView { reading: Some(FileJobPending::default()), ..in_parts(0) }, 0)),
        ("versions-empty", |v| of_thesis(v, vec![version(1, 40, Some(3_412_880))])),
        ("versions-good", |v| {
            let kept = |kept, hours: Option<f64>, version: VersionView| VersionView {
                kept: Some(kept),
                kept_until: hours.map(hours_ago),
                ..version
            };
            let forgotten = kept("forgotten", Some(-96.0), version(3, 9, Some(1_200_000)));
            let unsteady = VersionView { unsteady: true, ..version(31, 39, Some(3_390_000)) };
            of_thesis(
                v,
                vec![
                    kept("while_newest", None, version(40, 40, Some(3_412_880))),
                    kept("until_replaced", None, unsteady),
                    version(29, 30, None),
                    kept("at_least", Some(-1500.0), version(10, 28, Some(2_800_000))),
                    forgotten,
                ],
            )
        }),
        ("versions-bad", |v| {
            let away = VersionView {
                hindrance: Some("away"),
                targets: vec!["usb".into()],
                ..version(10, 39, Some(2_800_000))
            };
            let lost = VersionView { hindrance: Some("lost"), ..version(3, 9, Some(1_200_000)) };
            of_thesis(v, vec![version(40, 40, Some(3_412_880)), away, lost])
        }),
    ];
    all.into_iter().map(|(name, draw)| Example { name, draw }).collect()
}

#[test]
fn a_page_that_is_cut_short_goes_on_after_its_last_row() {
    let (v, view) = (visit(Lang::En), many(100));
    let html = folder(&v, &view).body.into_string();
    let shown = html.matches("type=\"checkbox\"").count();
    assert!((20..100).contains(&shown), "{shown}");
    assert!(html.contains(&format!("after={}\"", crate::visit::encoded(&view.items[shown - 1].cursor))));
    assert!(search(&v, false, &FilesView { next: None, ..many(200) }).body.into_string().len() < 55_000);
}

#[test]
fn a_row_and_a_heading_say_why_something_is_not_there() {
    let v = visit(Lang::En);
    let hit = |file| search(&v, true, &newest(vec![file])).body.into_string();
    let (deleted, left_out) = (hit(gone("a")), hit(FileView { left_out: true, ..gone("a") }));
    assert!(
        deleted.contains("Deleted, last") && left_out.contains("No longer backed up") && !left_out.contains("Deleted,")
    );
    let shut = hit(FileView { owner_only: true, ..file("a", Some(1), 1.0, 1) });
    assert!(deleted.contains("Download") && !shut.contains("Download") && !shut.contains("checkbox"), "{shut}");
    assert!(
        folder(&v, &FilesView { too_early: true, ..newest(documents()) })
            .body
            .into_string()
            .contains("No checkpoint is that old")
    );
}

#[test]
fn every_kind_of_name_has_a_folder_around_it() {
    let all = ["/a/b", "/a", "laptop:/a", "laptop:", "dfs://pool/a", "dfs://pool", "/"].map(super::parted);
    let parts = [
        ("/a", "b"),
        ("/", "a"),
        ("laptop:", "a"),
        ("/", "laptop:"),
        ("dfs://pool", "a"),
        ("/", "dfs://pool"),
        ("/", "/"),
    ];
    assert_eq!(all, parts);
}
