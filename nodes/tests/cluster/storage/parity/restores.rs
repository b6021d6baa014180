//! Destinations of restores.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::json;

use super::{Parity, Side};
use crate::support::{files_below, until};

#[test]
fn destinations_are_judged_alike() {
    let restored = |side: &Side| json!(files_below(&side.dir()).iter().filter(|file| file.ends_with("letter")).count());
    let p = Parity::new(restored);
    p.files(|dir| {
        fs::create_dir(dir.join("src")).unwrap();
        fs::write(dir.join("src/letter"), "dear").unwrap();
        fs::create_dir(dir.join("other")).unwrap();
        ["home.lock", "zone.redb"].iter().for_each(|mark| fs::write(dir.join("other").join(mark), "").unwrap());
        fs::write(dir.join("file"), "").unwrap();
        symlink("other", dir.join("link")).unwrap();
    });
    p.prepare("backup {dir}/src");
    let request = |to: &str| ("POST /restores", json!({"checkpoint": "latest", "to": format!("{{dir}}/{to}")}));
    for to in ["home", "home/new", "target", "target/new", "other", "other/new", "link/new", "file"] {
        p.refuses(&format!("restore latest --to {{dir}}/{to}"), (4, 1605), request(to), (422, 3010, "/to"));
    }
    assert!(p.cli.run("restore latest --to {dir}/out").status.success());
    assert_eq!(p.rest.send(&request("out")).status, 202);
    until("both have restored", || (restored(&p.rest) == restored(&p.cli)).then_some(()));
}
