//! Reports of a restore: its dry run, an earlier one that was interrupted, and attributes that a disk or a user cannot
//! keep.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::support::{
    ANN, Bench, Disk, Running, admit_ann, as_ann, ended_with, give, json_lines, kept_folders, noise, set_mode,
    stop_when, text, tree, write_file,
};

const KEPT: &str = ".zoneward-kept-";

/// An ordinary user in a workplace that root made.
struct Ann {
    b: Bench,
}

impl Ann {
    /// Gives them the zone. `None` where this is not root, who alone can be two users.
    fn takes_over(b: Bench) -> Option<Self> {
        admit_ann(&b)?;
        fs::create_dir(b.path("out")).unwrap();
        ["zone", "target", "out"].iter().for_each(|name| give(&b.path(name), ANN));
        Some(Self { b })
    }

    fn runs(&self, args: &[&str]) -> Output {
        as_ann(&self.b, args).env("HOME", self.b.path("out")).current_dir(self.b.path("out")).output().unwrap()
    }

    fn expects(&self, code: i32, args: &[&str]) -> String {
        ended_with(code, &self.runs(args))
    }
}

/// The paths that `-n` would put aside, and where to. The folder is named after the minute, so only the path in it
/// counts.
fn foretold(all: &[Value]) -> BTreeSet<(String, String)> {
    let kept = all.iter().filter(|l| l["type"] == "item" && !l["kept"].is_null());
    kept.map(|l| (l["path"].as_str().unwrap().to_owned(), inside(&l["kept"]))).collect()
}

fn put_aside(summary: &Value) -> BTreeSet<(String, String)> {
    let all = summary["put_aside"].as_array().unwrap().iter();
    all.map(|m| (m["path"].as_str().unwrap().to_owned(), inside(&m["kept"]))).collect()
}

fn minute() -> i64 {
    jiff::Timestamp::now().as_second() / 60
}

fn inside(kept: &Value) -> String {
    let (above, rest) = kept.as_str().unwrap().split_once(KEPT).unwrap();
    format!("{above}{}", rest.split_once('/').unwrap().1)
}

#[test]
#[ignore = "slow"]
fn a_dry_run_names_a_file_or_link_that_stands_where_a_folder_must_be() {
    let b = Bench::new();
    let docs = b.path("src/work/docs");
    write_file(&docs.join("inner/note"), "stored");
    b.init();
    b.expect(0, &["backup", docs.to_str().unwrap()]);
    let (note, src) = (docs.join("inner/note"), b.path("src"));
    // Above the source, the source itself, and a folder in it.
    for way in [src.join("work"), docs.clone(), docs.join("inner")] {
        for link in [false, true] {
            fs::remove_dir_all(src.join("work")).unwrap();
            fs::create_dir_all(way.parent().unwrap()).unwrap();
            if link {
                symlink("nowhere", &way).unwrap()
            } else {
                fs::write(&way, "of today").unwrap()
            }
            for asked in [&docs, &note] {
                let args = ["--json", "restore", "latest", asked.to_str().unwrap(), "--in-place"];
                let (before, begun) = (tree(&src), minute());
                let look = b.run(&[&args[..], &["-n"]].concat());
                assert_eq!((look.status.code(), tree(&src)), (Some(0), before), "{}", text(&look));
                let said = foretold(&json_lines(&look));
                assert!(said.len() == 1 && said.first().unwrap().0 == way.to_str().unwrap(), "{}", text(&look));
                if *asked == docs {
                    continue;
                }
                let done = b.run(&args);
                assert_eq!(done.status.code(), Some(0), "{}", text(&done));
                let moved = put_aside(json_lines(&done).last().unwrap());
                assert!(moved.iter().map(|m| &m.0).eq(said.iter().map(|s| &s.0)), "{moved:?} {said:?}");
                // A name that is taken gets a number, but the next minute has a new folder.
                assert!(moved == said || minute() != begun, "{moved:?} {said:?}");
                assert_eq!(fs::read(&note).unwrap(), b"stored");
            }
        }
    }
    // Where it stays, nothing can come back.
    fs::remove_dir_all(src.join("work")).unwrap();
    fs::write(src.join("work"), "of today").unwrap();
    let args = ["restore", "latest", "--in-place", "--overwrite", "never"];
    b.says_all(0, &[&args[..], &["-n"]].concat(), &["src/work: stays", "note: cannot: "]);
    let said = b.expect(3, &args);
    assert!(said.contains(&format!("warning: {}: ", src.join("work").display())), "{said}");
    assert_eq!(fs::read(src.join("work")).unwrap(), b"of today");
}

#[test]
fn a_dry_run_and_a_restore_agree_on_a_file_that_cannot_be_read() {
    let b = Bench::new();
    let file = b.path("src/file");
    fs::write(&file, "stored").unwrap();
    let time = file.metadata().unwrap().modified().unwrap();
    b.init_and_back_up();
    let Some(ann) = Ann::takes_over(b) else { return };
    give(&ann.b.path("src"), ANN);
    // Of the same size and time, and nobody but root can read it.
    fs::write(&file, "others").unwrap();
    fs::File::open(&file).unwrap().set_modified(time).unwrap();
    chown(&file, Some(0), Some(0)).unwrap();
    set_mode(&file, 0o600);
    let args = ["--json", "restore", "latest", file.to_str().unwrap(), "--in-place"];
    let rule = [&args[..], &["--overwrite", "if-changed"]].concat();
    let look = json_lines(&ann.runs(&[&rule[..], &["-n"]].concat()));
    assert_eq!(look[0]["action"], "stays", "{look:?}");
    ann.expects(0, &rule);
    assert_eq!(fs::read(&file).unwrap(), b"others");
    let said = foretold(&json_lines(&ann.runs(&[&args[..], &["-n"]].concat())));
    assert_eq!(said.len(), 1);
    let done = ann.runs(&args);
    assert_eq!(put_aside(json_lines(&done).last().unwrap()), said, "{}", text(&done));
    assert_eq!(fs::read(&file).unwrap(), b"stored");
}

#[test]
fn a_folder_that_cannot_be_listed_is_named_and_the_rest_is_done() {
    let b = Bench::new();
    let src = b.path("src");
    for name in ["open/stored", "shut/stored", "after/stored"] {
        fs::create_dir_all(src.join(name).parent().unwrap()).unwrap();
        fs::write(src.join(name), name).unwrap();
    }
    b.init_and_back_up();
    let Some(ann) = Ann::takes_over(b) else { return };
    give(&src, ANN);
    give(&src.join("shut"), 0);
    for name in ["open/later", "shut/later", "after/later", "later"] {
        fs::write(src.join(name), "of today").unwrap();
    }
    let shut = src.join("shut");
    set_mode(&shut, 0o711);
    let args = ["--json", "restore", "latest", "--in-place", "--delete"];
    let look = ann.runs(&[&args[..], &["-n"]].concat());
    let cannot: Vec<Value> = json_lines(&look).into_iter().filter(|l| l["action"] == "cannot").collect();
    assert_eq!((cannot.len(), cannot[0]["path"].as_str()), (1, shut.to_str()), "{}", text(&look));
    let done = ann.runs(&args);
    let summary = json_lines(&done).pop().unwrap();
    assert_eq!((done.status.code(), &summary["failed"]), (Some(3), &1.into()), "{}", text(&done));
    assert_eq!(summary["failures"][0]["path"].as_str(), shut.to_str());
    assert_eq!(put_aside(&summary), foretold(&json_lines(&look)));
    let stays = |name: &str| src.join(name).exists();
    assert!(stays("shut/later") && !stays("open/later") && !stays("after/later") && !stays("later"));
}

#[ignore = "slow"]
#[test]
fn the_next_restore_names_the_files_that_a_killed_one_put_aside() {
    let b = Bench::new();
    for i in 0..24 {
        fs::write(b.path("src").join(format!("{i}")), noise(i, 8 << 20)).unwrap();
    }
    b.init_and_back_up();
    for i in 0..24 {
        fs::write(b.path("src").join(format!("{i}")), "work of somebody").unwrap();
    }
    let args = ["restore", "latest", "--in-place"];
    let mut cut = Running(b.command(&args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let kept = || kept_folders(&b.path("src"));
    let is_file = |e: std::io::Result<fs::DirEntry>| !e.unwrap().file_name().to_string_lossy().starts_with('.');
    let holds = |dir: &PathBuf| fs::read_dir(dir).unwrap().any(is_file);
    stop_when(&mut cut, || kept().iter().any(holds));
    cut.kill().unwrap();
    assert_eq!(cut.wait().unwrap().code(), None, "it ended by itself");
    let folder = kept().pop().unwrap();
    let names_it = |l: &&str| l.contains("an earlier restore was interrupted") && l.contains(folder.to_str().unwrap());
    let told = |said: &str| said.lines().filter(names_it).count();
    for _ in 0..2 {
        let said = b.expect(0, &[&args[..], &["-n"]].concat());
        assert_eq!(told(&said), 1, "{said}");
    }
    let o = b.run(&["--json", "restore", "latest", "--in-place"]);
    assert_eq!(o.status.code(), Some(0), "{}", text(&o));
    assert_eq!(json_lines(&o).last().unwrap()["left_by_cut"][0].as_str(), folder.to_str());
    let said = b.expect(0, &args);
    assert_eq!(told(&said), 0, "{said}");
    // It is an ordinary folder, and all that was there is in one of them.
    b.expect(0, &["backup"]);
    let stored = b.expect(0, &["ls", "latest", folder.to_str().unwrap()]);
    assert!(!stored.contains(".zoneward-new-"), "{stored}");
    let files = kept().iter().map(|dir| fs::read_dir(dir).unwrap().count()).sum::<usize>();
    assert_eq!(files, 24);
}

#[test]
fn failures_of_a_restore_in_place_have_absolute_paths() {
    let b = Bench::new();
    let large = b.path("src/large");
    fs::write(&large, noise(1, 3_000_000)).unwrap();
    b.init_and_back_up();
    fs::remove_file(&large).unwrap();
    b.damage_largest_sector();
    let said = b.expect(5, &["restore", "latest", "--in-place"]);
    assert!(said.contains(&format!("warning: {}: ", large.display())), "{said}");
    let o = b.run(&["--json", "restore", "latest", "--in-place"]);
    assert_eq!(json_lines(&o).last().unwrap()["failures"][0]["path"].as_str(), large.to_str(), "{}", text(&o));
}

#[test]
fn an_ordinary_user_hears_once_that_the_files_are_theirs_now() {
    let b = Bench::new();
    for i in 0..50 {
        fs::write(b.path("src").join(format!("file-{i}")), format!("{i}")).unwrap();
    }
    let before = tree(&b.path("src"));
    b.init_and_back_up();
    let Some(ann) = Ann::takes_over(b) else { return };
    let said = ann.expects(0, &["restore", "latest", "--to", "first"]);
    let told: Vec<&str> = said.lines().filter(|l| l.starts_with("warning: ")).collect();
    assert!(told.len() == 1 && told[0].contains("50 files"), "{said}");
    assert!(
        told[0].contains("only root can restore their original owners") && told[0].matches("/file-").count() <= 3,
        "{said}"
    );
    let back = ann.b.path("out/first").join(ann.b.path("src").strip_prefix("/").unwrap());
    assert_eq!(tree(&back), before);
    assert_eq!(back.join("file-1").metadata().unwrap().uid(), ANN);
    let o = ann.runs(&["--json", "restore", "latest", "--to", "second"]);
    let summary = json_lines(&o).pop().unwrap();
    assert_eq!((o.status.code(), &summary["failed"]), (Some(0), &0.into()), "{}", text(&o));
    assert!(summary["warnings"].as_u64() >= Some(50), "{summary}");
    let limits = summary["limits"].as_array().unwrap();
    assert_eq!((limits.len(), &limits[0]["kind"]), (1, &"owner".into()), "{summary}");
    assert_eq!(limits[0]["examples"].as_array().unwrap().len(), 3);
}

#[test]
fn a_second_name_on_another_disk_gets_a_copy() {
    let b = Bench::new();
    let src = b.path("src");
    for dir in ["a", "b"] {
        fs::create_dir(src.join(dir)).unwrap();
    }
    fs::write(src.join("a/one"), noise(1, 300_000)).unwrap();
    fs::hard_link(src.join("a/one"), src.join("b/two")).unwrap();
    b.init_and_back_up();
    let at = b.restored("out").join("b");
    let Some(_disk) = Disk::named("memory", &at) else { return };
    let said = b.expect(0, &["restore", "latest", "--to", "out", "--verify"]);
    assert!(said.lines().filter(|l| l.starts_with("warning: ")).count() == 1 && said.contains("b/two"), "{said}");
    assert_eq!(fs::read(at.join("two")).unwrap(), noise(1, 300_000));
    // It is right as it is, and a look says so.
    let made = at.join("two").metadata().unwrap().ino();
    b.says(0, &["restore", "latest", "--to", "out", "-n"], "b/two: same");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(at.join("two").metadata().unwrap().ino(), made);
}

#[test]
fn the_progress_of_a_partial_restore_counts_only_the_wanted_files() {
    let b = Bench::new();
    b.write("src/wanted", noise(1, 5000));
    b.write("src/other", noise(2, 70_000));
    b.init_and_back_up();
    // The restore stands still at its last step, for as long as the test takes.
    let restore = b.command(&["--json", "restore", "latest", "--to", "out", "--include", "wanted"]);
    let mut held = Command::new("strace");
    held.args(["-fqqo", "/dev/null", "-e", "trace=syncfs", "-e", "inject=syncfs:delay_enter=300s"]);
    held.arg(restore.get_program()).args(restore.get_args()).current_dir(b.path(""));
    held.env("ZONEWARD_HOME", b.path("zone")).stdout(Stdio::piped());
    let Ok(mut held) = held.spawn().map(Running) else { return zoneward_support::skip("there is no strace") };
    let lines = BufReader::new(held.stdout.take().unwrap()).lines();
    let mut lines = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let shown = lines.find(|line| line["total"] != 0).unwrap();
    assert_eq!(shown["total"], 5000, "{shown}");
    // Without strace it goes on.
    drop(held);
    assert_eq!(lines.last().unwrap()["files"], 1);
}
