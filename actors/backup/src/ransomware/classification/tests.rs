use zoneward_sectors::tree::entry::{Extent, Meta, Stamp};

use super::*;

/// `NAME:SIZE` is a sound file, `NAME!SIZE` a garbled one, and `NAME?SIZE` one that nobody has looked at.
fn file(word: &str) -> Entry {
    let (path, size) = word.split_once([':', '!', '?']).unwrap();
    let size: u64 = size.parse().unwrap();
    let form = match word.as_bytes()[path.len()] {
        b':' if size > 0 => ContentKind::Sound,
        b'!' => ContentKind::Garbled,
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
        RansomwareInquiry::new(&mut states[0].iter().cloned().map(Ok), &mut now.into_iter().map(Ok)).unwrap();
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
            RansomwareInquiry::new(&mut [Ok(stored.clone())].into_iter(), &mut [Ok(now)].into_iter()).unwrap();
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
