use zoneward_http::api::Problem;
use zoneward_http::api::queries::files::preview::PreviewView;
use zoneward_http::api::queries::files::{CheckpointLabel, FileJobPending};
use zoneward_http::api::queries::restores::{FailedPath, PutAside, RestoreView};

use super::{new, page};
use crate::tests::hours_ago;
use crate::{Example, Page, PageRequest};

const TO: &str = "/home/ann/restored-2026-12-18";

fn chosen() -> Vec<String> {
    vec!["/home/ann/Photos/2025".into(), "/home/ann/Photos/2026".into()]
}

fn preview() -> PreviewView {
    let on = CheckpointLabel { id: String::new(), seq: 40, started: hours_ago(7.5) };
    let (device, to) = ("nas".into(), TO.into());
    PreviewView {
        on,
        paths: chosen(),
        device,
        to,
        files: 4_812,
        dirs: 31,
        bytes: 19_300_000_000,
        put_back_on: Some("nas".into()),
        ..PreviewView::default()
    }
}

fn restore(state: &'static str) -> RestoreView {
    RestoreView {
        id: "5f2c".into(),
        checkpoint_started: Some(hours_ago(7.5)),
        paths: chosen(),
        to: TO.into(),
        device: "nas".into(),
        state,
        asked: hours_ago(0.1),
        ended: (!["waiting", "running"].contains(&state)).then(|| hours_ago(0.0)),
        total_bytes: 19_300_000_000,
        total_files: Some(4_812),
        ..RestoreView::default()
    }
}

type Draw = fn(&PageRequest) -> Page;

pub fn examples() -> Vec<Example> {
    let all: [(_, Draw); _] = [
        ("restore-new-empty", new::nothing),
        ("restore-new-busy", |v| {
            new::page(v, &PreviewView { reading: Some(FileJobPending::default()), ..preview() }, None)
        }),
        ("restore-new-good", |v| new::page(v, &preview(), None)),
        ("restore-new-member", |v| new::page(v, &preview(), None)),
        ("restore-new-bad", |v| {
            let problem = Problem::value("/to", "the folder must be new, but this name already exists");
            new::page(v, &PreviewView { free_bytes: Some(8 << 30), ..preview() }, Some(&problem))
        }),
        ("restore-waiting", |v| {
            page(
                v,
                &RestoreView {
                    waits_for: Some("its files are being counted".into()),
                    total_files: None,
                    ..restore("waiting")
                },
            )
        }),
        ("restore-busy", |v| {
            let (done_bytes, done_files, seconds_left) = (11_900_000_000, 2_977, Some(190));
            page(
                v,
                &RestoreView {
                    done_bytes,
                    done_files,
                    bytes_per_second: 39_000_000,
                    seconds_left,
                    ..restore("running")
                },
            )
        }),
        ("restore-good", |v| page(v, &RestoreView { warnings: 2, ..restore("done") })),
        ("restore-put-back-member", |v| {
            let (path, kept) =
                ("/home/ann/letter.txt".to_owned(), "/home/ann/.zoneward-kept-2026-12-18_0930/letter.txt".into());
            let (paths, to, put_aside) = (vec![path.clone()], "/home/ann".into(), vec![PutAside { path, kept }]);
            page(v, &RestoreView { in_place: true, paths, to, put_aside, put_aside_count: 1, ..restore("done") })
        }),
        ("restore-stopped", |v| page(v, &restore("stopped"))),
        ("restore-bad", |v| {
            let failed = |n| FailedPath { path: format!("2026/IMG_{n}.jpg"), why: "it has no stored copy".into() };
            let failed_paths = (4410..4413).map(failed).collect();
            page(v, &RestoreView { files: 4_809, failed: 3, damaged: 3, failed_paths, ..restore("incomplete") })
        }),
    ];
    all.into_iter().map(|(name, draw)| Example { name, draw }).collect()
}
