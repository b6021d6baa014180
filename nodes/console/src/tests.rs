//! Every example is drawn in every language. With `ZONEWARD_PAGES=FOLDER` they are written there, for the browser's
//! tests.

mod sentences;
pub mod views;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use zoneward_http::api::queries::top::TopBar;
use zoneward_http::console_auth::people::PersonRole;
use zoneward_ops::i18n::Lang;

use super::{PageRequest, examples};
use crate::access::rights;
use crate::widgets::{assets, frame};

/// The moment of all examples: 18 December 2026, 09:30 UTC.
pub const NOW_MS: u64 = 1_797_586_200_000;

/// A moment before that of the examples, as the structs of REST have it.
pub fn hours_ago(hours: f64) -> String {
    zoneward_ops::text::units::utc_time((NOW_MS as f64 - hours * 3_600_000.0) as u64)
}

pub fn visit(lang: Lang) -> PageRequest {
    PageRequest {
        lang,
        now_ms: NOW_MS,
        time_zone: jiff::tz::TimeZone::UTC,
        path: String::new(),
        query: String::new(),
        posted: false,
        is_automatic: false,
        role: PersonRole::Owner,
    }
}

#[test]
fn every_example_is_a_small_page_with_one_heading_and_relative_addresses() {
    let mut files: Vec<_> = assets::all().iter().map(|asset| (asset.address(), asset.text.to_owned())).collect();
    for example in examples() {
        for &lang in Lang::ALL {
            let role = match example.name.rsplit('-').next() {
                Some("member") => PersonRole::Member,
                Some("viewer") => PersonRole::Viewer,
                _ => PersonRole::Owner,
            };
            let v = PageRequest { role, ..visit(lang) };
            let name = format!("{}.{}.html", example.name, lang.code());
            let page = (example.draw)(&v);
            let level = match example.name {
                "home-empty" | "home-no-sources" | "files-empty" | "setup-empty" | "recovery-empty"
                | "device-new-empty" => 3,
                "home-no-target" => 5,
                "safety-busy" | "recovery-busy" => 2,
                bad if bad.contains("-bad") => 5,
                _ => 1,
            };
            let top = TopBar { name: "home".into(), level, restoring: 0 };
            let html = frame::draw(&v, page.entry.and(Some(&top)), &page).into_string();
            assert!(html.len() <= 60_000, "{name} has {} bytes", html.len());
            assert_eq!(html.matches("<h1").count(), 1, "{name}");
            for forbidden in ["href=\"/", "action=\"/", "src=\"/", "src=\"http", " style=", "<style"] {
                assert!(!html.contains(forbidden), "{name} has {forbidden}");
            }
            for page in html.split("href=\"./").skip(1).filter_map(|rest| rest.split(['"', '?', '#']).next()) {
                assert!(rights::may_open(role, page), "{name} leads to {page}");
            }
            files.push((name, html));
        }
    }
    assert_eq!(files.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len(), files.len());
    if let Some(folder) = std::env::var_os("ZONEWARD_PAGES").map(PathBuf::from) {
        fs::create_dir_all(folder.join("assets")).unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.join(name), text).unwrap());
    }
}

#[test]
fn style_and_script_stay_small() {
    assert!(assets::STYLE.text.len() <= 25_000, "{}", assets::STYLE.text.len());
    assert!(assets::SCRIPT.text.len() <= 10_000, "{}", assets::SCRIPT.text.len());
}

/// Each file of the console, with its text.
pub fn sources() -> Vec<(PathBuf, String)> {
    let (mut all, mut folders) = (Vec::new(), vec![PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src")]);
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            match path.is_dir() {
                true => folders.push(path),
                false => all.push((path.clone(), fs::read_to_string(path).unwrap())),
            }
        }
    }
    all
}

#[test]
fn pages_change_the_zone_only_through_act() {
    for (path, text) in sources() {
        assert!(!text.contains(concat!("zoneward_model", "::commands")), "{}", path.display());
    }
}

#[test]
fn a_module_uses_only_those_above_it_in_the_table() {
    zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
}
