use zoneward_sectors::ransomware::content_profile::ContentProfile;
use zoneward_sectors::tree::entry::{Extent, Meta, Stamp};

use super::*;

/// These histories have catalog lines and no content, as those of a write-only source do.
struct Unreadable;

impl VersionReader for Unreadable {
    fn read(&self, _: &Entry, _: HistoryPoint) -> Option<FileVersion> {
        None
    }
}

/// `NAME:SIZE` is a sound file, `NAME!SIZE` a garbled one, `NAME~SIZE` one that is too short to tell, and `NAME?SIZE`
/// one that nobody has looked at.
fn file(word: &str) -> Entry {
    let (path, size) = word.split_once([':', '!', '~', '?']).unwrap();
    let size: u64 = size.parse().unwrap();
    let form = match word.as_bytes()[path.len()] {
        b':' if size > 0 => ContentKind::Sound,
        b'!' => ContentKind::Garbled,
        b'~' => ContentKind::Unclear,
        _ => ContentKind::Unknown,
    };
    let time = Stamp::default();
    let meta = Meta {
        kind: EntryKind::File,
        mode: 0,
        uid: 0,
        gid: 0,
        mtime: time,
        ctime: time,
        ino: 1,
        nlink: 1,
        size,
        rdev: (0, 0),
    };
    let extents = vec![Extent::Data { sector: 0, offset: 0, len: size, fingerprint: [form as u8; 32] }].into();
    Entry { path: path.into(), meta, xattrs: Vec::new(), link: Vec::new(), extents, unsteady: false, form: form.into() }
}

/// Judges the last of these states. Gives the good versions, in brackets if they are no evidence, and the unjudged
/// names.
fn judged(history: &str) -> String {
    let mut states = Vec::from_iter(history.split('|').map(|state| Vec::from_iter(state.split_whitespace().map(file))));
    let now = states.pop().unwrap();
    let mut inquiry =
        RansomwareInquiry::new(&Unreadable, &mut states[0].iter().cloned().map(Ok), &mut now.into_iter().map(Ok))
            .unwrap();
    for (backup, state) in states.iter().enumerate() {
        let at = HistoryPoint { backup, moment_ms: None };
        for entry in state {
            inquiry.see(at, CatalogLine::Entry(entry.clone()));
        }
        inquiry.end_whole_catalog(at);
    }
    let ruin = inquiry.finish(HistoryPoint { backup: states.len(), moment_ms: None });
    let mut words = Vec::new();
    for file in &ruin.files {
        let word = format!("{}:{}", file.good.path.escape_ascii(), file.good.meta.size);
        words.push(if file.is_evidence { word } else { format!("({word})") });
    }
    words.extend(ruin.left_alone().map(|path| format!("{}?", path.escape_ascii())));
    words.join(" ")
}

#[test]
fn a_form_that_is_recorded_later_replaces_the_guess_by_name() {
    for (name, form, is_corruption) in [("a.jpg", ContentKind::Garbled, false), ("a", ContentKind::Sound, true)] {
        let stored = file(&format!("{name}?10"));
        let now = file(&format!("{name}!20"));
        let mut inquiry =
            RansomwareInquiry::new(&Unreadable, &mut [Ok(stored.clone())].into_iter(), &mut [Ok(now)].into_iter())
                .unwrap();
        for (backup, entry) in [stored.clone(), Entry { form: form.into(), ..stored }].into_iter().enumerate() {
            inquiry.see(HistoryPoint { backup, moment_ms: None }, CatalogLine::Entry(entry));
        }
        let ruin = inquiry.finish(HistoryPoint { backup: 2, moment_ms: None });
        assert_eq!(ruin.files.len(), usize::from(is_corruption), "{name}");
    }
}

#[test]
fn a_corrupted_file_gets_its_newest_good_version() {
    for (history, expected) in [
        ("a.txt:10 | a.txt:20 | a.txt!20 | a.txt!36", "a.txt:20"),
        (" | a.txt:10 | a.txt:0", "a.txt:10"),
        ("a.txt?10 b?10 | a.txt!10 b!10", "a.txt:10 b?"),
        ("a.txt:10 | a.txt!10 | a.txt.locked!10", "a.txt:10"),
        ("a.txt:10 | a.txt:10 a.txt.lock!10 | a.txt.lock!10", "a.txt:10"),
        ("a.txt:10 | a.txt.x!26 | a.txt.x!26 | a.txt.x.y!42", "a.txt:10"),
        ("geocache/a.txt:10 | geocache/a.txt!10", "geocache/a.txt:10"),
        ("a.gpg!10 | a.gpg.locked!26", "(a.gpg:10)"),
        ("a.jpg:9000 b.jpg:5000 notes:20 | x!5016 y!9016 z!36", "a.jpg:9000 b.jpg:5000 (notes:20)"),
        ("a.txt:10 | a.txt.x!26 | a.txt:10 | a.txt:10 | a.txt:10 | a.txt.x!27", "a.txt:10"),
        ("a.txt:10 | a.txt.x!26 | a.txt:10 | a.txt:10 | a.txt.x!27 | a.txt.x!27", "a.txt:10"),
        ("a.txt:10 | a.locked!5000", "a.txt:10"),
        ("a.txt:10 a.txt.gpg!30 | a.txt.gpg.x!46 a.txt.x!26", "a.txt:10 (a.txt.gpg:30)"),
        ("a.txt:10 b.txt:12 | x!12", "a.txt:10 (b.txt:12)"),
    ] {
        assert_eq!(judged(history), expected, "{history}");
    }
}

#[test]
fn good_work_is_no_corruption() {
    for (history, expected) in [
        ("a.txt:10 | a.txt!10 | a.txt:30", ""),
        ("a.gpg!10 | a.gpg!20", "a.gpg?"),
        ("a.gpg!10 | a.gpg.old!10", ""),
        ("a.txt:10 | a.txt:10 a.txt.gpg!50", ""),
        ("a.txt:10 | | | x!10", ""),
        ("a.jpg:500 | b/a.jpg:500 x!510", ""),
        ("a.log:10 db-wal:10 | a.log:0 db-wal:0", ""),
        ("cache2/a:10 | cache2/b!10", ""),
        ("a.txt:10 todo.txt:10 | a.txt!10 todo.txt:0", "a.txt:10 todo.txt?"),
    ] {
        assert_eq!(judged(history), expected, "{history}");
    }
}

#[test]
fn a_new_file_is_named_only_if_it_may_be_part_of_an_attack() {
    for (history, expected) in [
        ("a.txt:10 | a.txt.x!26 vault.bin!900", "a.txt:10"),
        ("a.txt:10 | a.txt.x!26 new.txt.x!900", "a.txt:10 new.txt.x?"),
        ("a.txt:10 | a.txt:10 new.jpg!900", "new.jpg?"),
        ("a.txt:10 | other/a.txt.x!26", "other/a.txt.x?"),
    ] {
        assert_eq!(judged(history), expected, "{history}");
    }
}

#[test]
fn a_new_extension_alone_is_undone_only_if_it_is_that_of_an_attack() {
    for (history, expected) in [
        ("a.txt:10 | a.txt.x~13", "a.txt.x?"),
        ("a.txt:10 | a.txt.x~16", "(a.txt:10)"),
        ("a.txt:10 b.txt:90 | a.txt.x~13 b.txt.x!93", "(a.txt:10) b.txt:90"),
        ("a.txt:10 b.txt:90 | a.txt.y~13 b.txt.x!93", "b.txt:90 a.txt.y?"),
        ("a:9 b:9 c:9 d:9 e:9 f:9 | a.1~13 b.2!9 c.3!9 d.4!9 e.5!9 f.6!9", "(a:9) b:9 c:9 d:9 e:9 f:9"),
    ] {
        assert_eq!(judged(history), expected, "{history}");
    }
}

/// Contents by their lengths.
impl VersionReader for HashMap<u64, Vec<u8>> {
    fn read(&self, entry: &Entry, _: HistoryPoint) -> Option<FileVersion> {
        Some(FileVersion::of_content(entry, self.get(&entry.meta.size)?))
    }
}

#[test]
fn files_that_an_earlier_release_misjudged_are_cleared_by_their_content() {
    let text = b"letter 1\n".repeat(40);
    let brotli = b"\x1f\x67\x01\xf8\x8d\x94\xaa\xdb\xa3\x54\x88\x61\x6b\x90\x32\x39\x3a\xc1\x5b\x30\x30\x63\xdf\x08";
    let pdf = b"%PDF-1.4\n%\x01\xff\nstartxref\n9\n%%EOF\n".to_vec();
    let padded = [pdf.clone(), vec![0; 9000]].concat();
    // The kinds are those that 0.6.0 has recorded.
    for versions in [
        [("a.txt", text, ContentKind::Text), ("a.txt.cmp", brotli.to_vec(), ContentKind::Garbled)],
        [("a.pdf", pdf, ContentKind::Verified), ("a.pdf", padded, ContentKind::Broken)],
    ] {
        let entries = versions.clone().map(|(name, content, kind)| {
            let mut form = ContentProfile::of(name.as_bytes(), &content, true);
            form.kind = kind;
            Entry { form, ..file(&format!("{name}:{}", content.len())) }
        });
        let corrupted = |stored: &dyn VersionReader| {
            let [then, now] = entries.clone();
            let mut inquiry =
                RansomwareInquiry::new(stored, &mut [Ok(then)].into_iter(), &mut [Ok(now)].into_iter()).unwrap();
            for (backup, entry) in entries.iter().enumerate() {
                let at = HistoryPoint { backup, moment_ms: None };
                inquiry.see(at, CatalogLine::Entry(entry.clone()));
                inquiry.end_whole_catalog(at);
            }
            let ruin = inquiry.finish(HistoryPoint { backup: 2, moment_ms: None });
            ruin.files.len() + ruin.left_alone().count()
        };
        let contents: HashMap<_, _> = versions.map(|(_, content, _)| (content.len() as u64, content)).into();
        assert_eq!([corrupted(&Unreadable), corrupted(&contents)], [1, 0]);
    }
}
