//! Previews, archives and putting back, as the console serves them.

use std::fs;
use std::io::{Cursor, Read};
use std::os::unix::fs::symlink;
use std::path::Path;

use super::console::{led_to, says};
use super::{Answer, Daemon};
use crate::support::{kept_folders, until};

/// The entries of an archive, with their content.
pub(super) fn unpacked(answer: &Answer) -> Vec<(String, Vec<u8>)> {
    assert_eq!((answer.status, answer.header("content-type")), (200, Some("application/zip")));
    let mut zip = zip::ZipArchive::new(Cursor::new(joined(&answer.body).expect("the answer is cut"))).unwrap();
    let count = zip.len();
    let entry = |i| {
        let (mut file, mut content) = (zip.by_index(i).unwrap(), Vec::new());
        file.read_to_end(&mut content).unwrap();
        (String::from_utf8(file.name_raw().to_vec()).unwrap(), content)
    };
    (0..count).map(entry).collect()
}

/// The content of a chunked body; `None` if it lacks its end.
fn joined(mut body: &[u8]) -> Option<Vec<u8>> {
    let mut all = Vec::new();
    loop {
        let end = body.windows(2).position(|w| w == b"\r\n")?;
        let len = usize::from_str_radix(std::str::from_utf8(&body[..end]).unwrap(), 16).unwrap();
        all.extend(body.get(end + 2..end + 2 + len)?);
        body = body.get(end + 4 + len..)?;
        if len == 0 {
            return Some(all);
        }
    }
}

impl Daemon {
    /// Puts a version back, and returns the page of that restore once it has ended.
    pub(super) fn put_back(&self, cookie: &str, path: &str, on: u64) -> (String, Answer) {
        let sent = self.form(cookie, &format!("/restores/back?path={path}"), &format!("on={on}"));
        assert_eq!(sent.status, 303, "{}", String::from_utf8_lossy(&sent.body));
        let address = led_to(&sent).1.trim_start_matches('.').to_owned();
        let page =
            until("the restore ends", || Some(self.page(cookie, &address)).filter(|page| says(page, "<dt>Ended")));
        (address, page)
    }
}

fn kept_file(source: &str) -> String {
    let folders = kept_folders(Path::new(source));
    fs::read_to_string(Path::new(source).join(&folders[0]).join("file")).unwrap()
}

#[test]
fn a_preview_is_text_or_a_photo_by_its_content_and_never_a_page() {
    let d = Daemon::new();
    let (source, cookie) = (d.source("docs"), d.cookie());
    let page = "<svg xmlns='http://www.w3.org/2000/svg'></pre><script>alert(1)</script>";
    let long = "照".repeat(20_000);
    for (name, content) in
        [("a.png", page.as_bytes()), ("b.html", b"GIF89a<script>"), ("long", long.as_bytes()), ("zip", b"PK\0")]
    {
        fs::write(format!("{source}/{name}"), content).unwrap();
    }
    d.ok(&["backup", &source]);
    let get = |page: &str, name: &str| d.page(&cookie, &format!("/files/{page}?of={source}/{name}&on=1"));
    let text = get("preview", "a.png");
    assert!(says(&text, "&lt;/pre&gt;&lt;script&gt;") && !says(&text, "<script>") && !says(&text, "<img"));
    assert_eq!(get("picture", "a.png").status, 422);
    assert!(says(&get("preview", "b.html"), "<img"));
    let photo = get("picture", "b.html");
    assert_eq!(
        [photo.header("content-type"), photo.header("x-content-type-options")],
        [Some("image/gif"), Some("nosniff")]
    );
    assert!(photo.head.contains("content-security-policy: sandbox") && photo.head.contains("default-src 'none'"));
    let cut = get("preview", "long");
    assert!(says(&cut, "Only the beginning is shown") && cut.body.len() < 40_000 && !says(&cut, "\u{fffd}"));
    assert!(says(&get("preview", "zip"), "only for photos, videos, PDF files and plain text"));
    assert_eq!([get("preview", "none").status, get("preview", "").status], [404, 422]);
}

#[test]
fn an_archive_has_a_folders_files_under_safe_names_and_lists_what_it_lacks() {
    let d = Daemon::new();
    let (source, cookie) = (d.source("docs"), d.cookie());
    let (inner, mut large) = (d.source("docs/sub/inner"), vec![0; 3 << 20]);
    blake3::Hasher::new().finalize_xof().fill(&mut large);
    fs::write(format!("{source}/sub/large"), &large).unwrap();
    fs::write(format!("{source}/sub/..\\up"), "").unwrap();
    fs::hard_link(format!("{source}/file"), format!("{source}/sub/linked")).unwrap();
    fs::hard_link(format!("{source}/file"), format!("{source}/sub/linked2")).unwrap();
    symlink("/etc", format!("{source}/sub/out")).unwrap();
    d.ok(&["backup", &source, &inner]);
    let get = |path: &str| d.page(&cookie, &format!("/files/archive?of={path}&on=1"));
    let answer = get(&format!("{source}/sub"));
    assert!(answer.header("content-disposition").unwrap().starts_with("attachment; filename=\"sub.zip\""));
    let (names, contents): (Vec<_>, Vec<_>) = unpacked(&answer).into_iter().unzip();
    let all = [
        "sub/",
        "sub/.._up",
        "sub/inner/",
        "sub/inner/file",
        "sub/large",
        "sub/linked",
        "sub/linked2",
        "sub-left-out.txt",
    ];
    assert_eq!(names, all);
    assert!(contents[4] == large && contents[7].ends_with(b"\nout\n"));
    assert!(String::from_utf8_lossy(&contents[7]).contains("\n..\\\\up → sub/.._up\n"));
    assert_eq!([&contents[5], &contents[6]], [b"the content of docs"; 2]);
    let above = unpacked(&get(Path::new(&source).parent().unwrap().to_str().unwrap()));
    assert!(above.iter().any(|(name, content)| name.ends_with("/docs/file") && content == b"the content of docs"));
    assert_eq!([get(&format!("{source}/file")).status, get(&format!("{source}/none")).status], [422, 404]);

    let sectors = crate::support::files_below(&d.dir.path().join("target"));
    let sector = sectors
        .iter()
        .filter(|file| file.extension().is_some_and(|e| e == "zws"))
        .max_by_key(|file| file.metadata().unwrap().len())
        .unwrap();
    crate::support::flip_at(sector, 5 << 19);
    let damaged = unpacked(&get(&format!("{source}/sub")));
    let notes = String::from_utf8_lossy(&damaged.last().unwrap().1);
    assert!(notes.contains("cannot be read from the checkpoint.\n\nlarge: "), "{notes}");
    assert!(damaged.iter().all(|(name, _)| name != "sub/large"));
    assert!(damaged.iter().any(|(name, content)| name == "sub/linked2" && content == b"the content of docs"));
}

#[test]
fn the_parts_of_a_folder_open_alone_stay_the_same_and_add_up_to_the_whole() {
    let d = Daemon::new();
    let source = d.source("docs");
    let cookie = d.cookie();
    let token = d.token(&["admin"]);
    for folder in ["Dir", "dir"] {
        fs::create_dir(format!("{source}/{folder}")).unwrap();
        for name in ["A", "B", "a", "b"] {
            fs::write(format!("{source}/{folder}/{name}"), format!("{folder}{name}").repeat(100_000)).unwrap();
        }
    }
    d.ok(&["backup", &source]);
    let asked = format!("of={source}&part_size=1048576");
    let list = until("the parts are counted", || {
        Some(d.get(&token, &format!("/api/v1/files/parts?{asked}"))).filter(|answer| answer.status != 202)
    });
    let list = list.ok(200);
    assert_eq!((list["on"].as_str(), list["parts"].as_array().unwrap().len()), (Some("1"), 4));
    let part = |number: usize| d.get(&token, &format!("/api/v1/files/archive?{asked}&on=1&part={number}"));
    let second = joined(&part(2).body);
    fs::write(format!("{source}/0"), vec![0; 600_000]).unwrap();
    d.ok(&["backup"]);
    assert!(joined(&part(2).body) == second);

    let is_file = |(name, _): &(String, Vec<u8>)| !name.ends_with('/') && !name.ends_with("-left-out.txt");
    let whole = unpacked(&d.get(&token, &format!("/api/v1/files/archive?of={source}&on=1")));
    assert!((1..=4).flat_map(|n| unpacked(&part(n))).filter(is_file).eq(whole.into_iter().filter(is_file)));
    let (names, contents): (Vec<_>, Vec<_>) = unpacked(&part(4)).into_iter().unzip();
    assert_eq!(names[..3], ["docs/", "docs/dir (2)/", "docs/dir (2)/a (2)"]);
    assert_eq!(names.last().unwrap(), "docs-part-4-left-out.txt");
    assert!(String::from_utf8_lossy(contents.last().unwrap()).contains("\ndir/a → docs/dir (2)/a (2)\n"));
    assert_eq!([part(0).status, part(5).status], [404, 404]);
    assert_eq!(d.get(&token, &format!("/api/v1/files/archive?{asked}&part=2")).status, 422);

    let page = |query: &str| super::people::settled(&d, &cookie, &format!("/files/parts?{query}"));
    assert!(led_to(&page(&format!("of={source}&on=1"))).1.contains("files/archive?"), "a small folder comes at once");
    assert!(led_to(&page(&format!("{asked}&on=latest"))).1.contains("&on=2&"), "the address names its backup");
    assert!(says(&page(&format!("{asked}&on=1")), "is split into 4 parts"));
}

#[test]
fn a_version_goes_back_to_its_place_and_the_newer_file_is_kept_although_a_backup_has_it() {
    let d = Daemon::new();
    let (source, cookie) = (d.source("docs"), d.cookie());
    let file = format!("{source}/file");
    d.ok(&["backup", &source]);
    fs::write(&file, "newer").unwrap();
    d.ok(&["backup"]);
    let (_, page) = d.put_back(&cookie, &file, 1);
    assert!(says(&page, "Your files were restored") && says(&page, ".zoneward-kept-"));
    assert_eq!([fs::read_to_string(&file).unwrap(), kept_file(&source)], ["the content of docs", "newer"]);
    fs::remove_dir_all(&source).unwrap();
    d.put_back(&cookie, &file, 2);
    assert_eq!(fs::read_to_string(&file).unwrap(), "newer");

    let refused = |path: &str| d.form(&cookie, &format!("/restores/back?path={path}"), "on=1");
    assert_eq!(["/", "", &format!("{source}/../x"), &format!("{source}2")].map(|path| refused(path).status), [422; 4]);
    d.ok(&["source", "disallow", &source]);
    assert!(says(&refused(&file), "only to a folder that this node backs up"));
}

#[test]
fn another_device_puts_files_back_only_while_its_own_console_allows_it() {
    let d = Daemon::new();
    let laptop = d.join("laptop");
    let (source, here, there) = (d.source("docs"), d.cookie(), laptop.cookie());
    let file = format!("{source}/file");
    laptop.ok(&["backup", &source]);
    fs::write(&file, "newer").unwrap();
    until("the row names its computer", || says(&d.page(&here, "/activity"), ">laptop<").then_some(()));
    let is_refused = || {
        says(
            &d.form(&here, &format!("/restores/back?path={file}"), "on=1"),
            "does not allow in-place restores that are started",
        )
    };
    assert_eq!(d.form(&here, "/devices/here/put-back", "others=yes").status, 303);
    assert!(is_refused(), "a device allows it only for itself");
    assert_eq!(fs::read_to_string(&file).unwrap(), "newer");

    assert_eq!(laptop.form(&there, "/devices/here/put-back", "others=yes").status, 303);
    let (address, page) = d.put_back(&here, &file, 1);
    assert!(says(&page, "Your files were restored") && says(&page, ">laptop<"));
    assert_eq!([fs::read_to_string(&file).unwrap(), kept_file(&source)], ["the content of docs", "newer"]);
    let own = address.split('?').next().unwrap();
    assert_eq!([d.page(&here, own).status, laptop.page(&there, own).status], [404, 200], "the laptop did the work");

    assert_eq!(laptop.form(&there, "/devices/here/put-back", "others=no").status, 303);
    assert!(is_refused());
}
