//! `stats`, and the previews that share its measurement.

use std::fs;

use serde_json::Value;

use crate::support::{Bench, files_below, noise};

const MIB: u64 = 1 << 20;

fn bench() -> Bench {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--sector-min", "64MiB"]);
    b
}

/// Lines that shrink to a small part of their size, and have no chunk twice.
fn logs(len: u64) -> Vec<u8> {
    let lines = (0..).flat_map(|n| format!("{n:09} {}\n", "GET /index.html 200 ".repeat(10)).into_bytes());
    lines.take(len as usize).collect()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value} is no number"))
}

#[track_caller]
fn assert_near(found: u64, wanted: u64) {
    assert!(found.abs_diff(wanted) * 20 <= wanted, "{found} is not within 5 % of {wanted}");
}

fn named<'a>(list: &'a Value, end: &str) -> &'a Value {
    let found = list.as_array().unwrap().iter().find(|item| item["name"].as_str().unwrap().ends_with(end));
    found.unwrap_or_else(|| panic!("no {end} in {list}"))
}

fn raw_bytes(b: &Bench) -> u64 {
    b.data_sectors().iter().map(|sector| number(&sector["raw_bytes"])).sum()
}

fn forget_first(b: &Bench) {
    b.expect(0, &["forget", "1", "--apply", "--now"]);
}

#[test]
fn previews_predict_what_a_prune_frees_where_files_compress_unequally() {
    for deleted in ["src/logs", "src/random"] {
        let b = bench();
        b.write("src/logs", logs(21 * MIB));
        b.write("src/random", noise(1, 2 * MIB as usize));
        b.expect(0, &["backup", "src"]);
        fs::remove_file(b.path(deleted)).unwrap();
        b.expect(0, &["backup"]);
        let by_forget = number(&b.json(&["forget", "1"])["dead_bytes"]);
        forget_first(&b);
        let by_prune = number(&b.json(&["prune", "--max-waste", "0"])["freed_bytes"]);
        let before = raw_bytes(&b);
        b.expect(0, &["prune", "--max-waste", "0", "--apply", "--owner"]);
        let freed = before - raw_bytes(&b);
        assert_near(by_prune, freed);
        assert_near(by_forget, freed);
    }
}

#[test]
fn a_preview_and_stats_need_no_target_and_stats_says_when_it_lacked_one() {
    let b = bench();
    b.write("src/logs", logs(3 * MIB));
    b.write("src/random", noise(1, 2 * MIB as usize));
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/logs")).unwrap();
    b.expect(0, &["backup"]);
    let unplugged = |args: &[&str]| {
        fs::rename(b.path("target"), b.path("away")).unwrap();
        let answer = b.json(args);
        fs::rename(b.path("away"), b.path("target")).unwrap();
        answer
    };
    assert!(number(&unplugged(&["forget", "1"])["dead_bytes"]) > MIB / 2);
    assert_eq!(unplugged(&["stats", "src"])["warnings"].as_array().unwrap().len(), 1);
    let exact = b.json(&["stats", "src"]);
    assert_eq!(exact["warnings"], serde_json::json!([]));
    assert!(number(&named(&exact["entries"], "logs")["stored_bytes"]) < MIB / 10, "{exact}");
    // The seek table is cached now.
    assert!(number(&unplugged(&["forget", "1"])["dead_bytes"]) < MIB / 10);
}

#[test]
fn each_source_has_its_size_its_exclusive_part_its_growth_and_its_cost() {
    let b = bench();
    b.expect(0, &["target", "set", "first", "--price", "8EUR/month"]);
    b.expect(0, &["target", "add", "second", "--name", "second"]);
    for source in ["one", "two"] {
        b.write(&format!("{source}/same"), noise(1, 2 * MIB as usize));
        b.expect(0, &["backup", source]);
    }
    b.write("one/new", noise(2, 4 * MIB as usize));
    b.write("closed/planted", noise(3, 2 * MIB as usize));
    b.expect(0, &["source", "add", "closed", "--write-only"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["source", "remove", "two"]);

    let stats = b.json(&["stats"]);
    let [one, two, closed] = ["/one", "/two", "/closed"].map(|name| named(&stats["sources"], name));
    for (figure, mib) in [
        (&one["stored_bytes"], 6),
        (&one["exclusive_bytes"], 4),
        (&one["growth_bytes"], 4),
        (&one["all_copies_bytes"], 10),
        (&two["stored_bytes"], 2),
        (&closed["exclusive_bytes"], 2),
        (&stats["shared_bytes"], 2),
        (&stats["stored_bytes"], 8),
    ] {
        assert_near(number(figure), mib * MIB);
    }
    assert!(number(&two["exclusive_bytes"]) < MIB / 50, "{two}");
    assert_eq!(
        (&two["removed"], &closed["write_only"], &stats["reclaimable_bytes"]),
        (&true.into(), &true.into(), &0.into())
    );
    let euros: f64 = one["cost_per_month"][0]["amount"].as_str().unwrap().parse().unwrap();
    assert!((4.75..=5.25).contains(&euros), "{one}");
    b.says_all(0, &["stats"], &["two (removed)", "closed (write-only", " EUR "]);
    let said = b.says(0, &["stats", "closed"], "is write-only");
    assert!(!said.contains("planted"), "{said}");
}

#[test]
fn a_path_lists_deleted_files_too_and_their_names_leave_the_cache_with_their_catalogs() {
    let b = bench();
    b.write("src/films/old/planted", noise(1, 4 * MIB as usize));
    b.write("src/films/copy", noise(2, 2 * MIB as usize));
    b.write("src/a [1]/photo", noise(2, 2 * MIB as usize));
    b.write("src/gone/x", noise(3, MIB as usize));
    b.expect(0, &["backup", "src"]);
    fs::remove_dir_all(b.path("src/films/old")).unwrap();
    fs::remove_dir_all(b.path("src/gone")).unwrap();
    b.expect(0, &["backup"]);

    let stats = b.json(&["stats", "src"]);
    let films = &stats["entries"][0];
    assert_near(number(&stats["total"]["stored_bytes"]), 7 * MIB);
    assert_near(number(&films["stored_bytes"]), 6 * MIB);
    assert_near(number(&films["exclusive_bytes"]), 4 * MIB);
    let deleted = [films, named(&stats["entries"], "gone"), named(&stats["largest_files"], "planted")];
    assert_eq!(deleted.map(|entry| &entry["deleted"]), [false, true, true]);
    assert_eq!(named(&stats["entries"], "[1]")["exclude"]["pattern"], format!("{}/a \\[1]", b.arg("src")));
    b.says(0, &["stats", "src/films/old"], "planted (deleted)");
    b.says(1, &["stats", "src/never"], "no checkpoint contains");

    let cached = || files_below(&b.path("zone/stats"));
    let has_name = || cached().iter().any(|file| fs::read_to_string(file).unwrap().contains("planted"));
    assert!(has_name());
    // The same question is answered from the cache alone.
    let catalogs = [b.path("zone/catalogs"), b.path("target")];
    catalogs.iter().for_each(|dir| fs::rename(dir, dir.with_extension("away")).unwrap());
    assert_eq!(b.json(&["stats", "src"]), stats);
    catalogs.iter().for_each(|dir| fs::rename(dir.with_extension("away"), dir).unwrap());

    forget_first(&b);
    assert_near(number(&b.json(&["stats"])["reclaimable_bytes"]), 5 * MIB);
    b.expect(0, &["prune", "--apply", "--owner"]);
    b.expect(0, &["checkpoints"]);
    assert!(!has_name());
}
