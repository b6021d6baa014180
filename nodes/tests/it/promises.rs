//! Each promise in `docs/dev/promises.md` names a test that exists, and each promise of the README is among them.
//! The promise that no other file has a test for is tested here.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::{Bench, files_below, noise};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The rows of all tables of promises, each with the names of its tests.
fn promises() -> Vec<(String, Vec<String>)> {
    let page = read("docs/dev/promises.md");
    let tables = page.split("| promise | test |\n| --- | --- |\n").skip(1);
    let row = |line: &str| {
        let (promise, tests) = line.trim_matches(['|', ' ']).rsplit_once('|').unwrap_or((line, ""));
        (promise.to_owned(), tests.split('`').skip(1).step_by(2).map(str::to_owned).collect())
    };
    tables.flat_map(|table| table.lines().take_while(|line| line.starts_with('|'))).map(row).collect()
}

/// The tests that run: those of Rust by their names, and those in a browser as `file.name`.
fn tests() -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let crates = ["actors", "consensus", "nodes", "sectors", "targets", "transport"];
    for path in crates.into_iter().flat_map(|folder| files_below(&root().join(folder))) {
        let file = path.file_name().unwrap().to_string_lossy();
        if file.ends_with(".rs") {
            let code = read(&path);
            let lines: Vec<&str> = code.lines().map(str::trim).filter(|line| *line != "#[ignore = \"slow\"]").collect();
            let tests = lines.windows(2).filter(|two| two[0] == "#[test]" || two[0].starts_with("#[tokio::test"));
            all.extend(tests.filter_map(|two| Some(two[1].split_once("fn ")?.1.split_once('(')?.0.to_owned())));
        } else if let Some(steps) = file.strip_prefix("steps_").and_then(|file| file.strip_suffix(".py")) {
            let name = |line: &str| Some(format!("{steps}.{}", line.strip_prefix("def test_")?.split_once('(')?.0));
            all.extend(read(&path).lines().filter_map(name));
        }
    }
    all
}

#[test]
fn each_promise_names_a_test_that_exists() {
    let (promises, tests) = (promises(), tests());
    assert!(promises.len() > 40, "only {} promises were found", promises.len());
    let is_proven = |names: &[String]| !names.is_empty() && names.iter().all(|name| tests.contains(name));
    let unproven: Vec<_> = promises.iter().filter(|(_, names)| !is_proven(names)).collect();
    assert!(unproven.is_empty(), "{unproven:#?}");
}

#[test]
fn each_promise_of_the_readme_has_a_row() {
    let (readme, rows) = (read("README.md"), promises());
    let section = readme.split_once("## Promises\n").unwrap().1.split("\n## ").next().unwrap();
    let titles: Vec<&str> = section.lines().filter_map(|line| line.strip_prefix("- **")?.split("**").next()).collect();
    assert!(titles.len() > 5, "{titles:?}");
    let has_row = |title: &&str| rows.iter().any(|(promise, _)| promise.starts_with(title.trim_end_matches('.')));
    assert_eq!(titles.into_iter().filter(|title| !has_row(title)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_target_holds_no_name_and_no_content_in_the_clear() {
    // Noise does not shrink, so only encryption hides it.
    let (b, content) = (Bench::new(), noise(1, 100_000));
    b.write("private-folder/private-letter", &content);
    b.expect(0, &["init", "--target", &b.arg("store"), "--name", "private-zone", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", &b.arg("private-folder")]);
    let stored = files_below(&b.path("store"));
    assert!(stored.len() > 4, "{stored:?}");
    for path in stored {
        let name = path.strip_prefix(b.path("store")).unwrap().as_os_str().as_encoded_bytes();
        let bytes = [name, &fs::read(&path).unwrap()].concat();
        for secret in [&b"private-"[..], &content[500..516]] {
            assert!(!bytes.windows(secret.len()).any(|part| part == secret), "{path:?}");
        }
    }
}
