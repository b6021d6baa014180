//! The chunks of files from buckets and other computers.

use std::io::{Cursor, Read};

use super::*;
use crate::scan::diff::{FetchedBody, FetchedEntry};

#[test]
#[ignore = "slow"]
fn only_a_file_that_neither_compresses_nor_changes_in_place_gets_long_chunks_however_it_arrives() {
    let lengths = |name: &str, content: &[u8], first_read: usize| {
        let (first, rest) = content.split_at(first_read);
        let body = FetchedBody::Long(Box::new(Cursor::new(first.to_vec()).chain(Cursor::new(rest.to_vec()))));
        let (xattrs, link, extents, fallback) = Default::default();
        let entry = Entry {
            path: name.into(),
            meta: meta_of(content),
            xattrs,
            link,
            extents,
            unsteady: false,
            form: Default::default(),
        };
        let change = EntryChange::Fetched(FetchedEntry { entry, body, fallback }.into());
        Vec::from_iter(pack_one(&mut Shelf::new(26), change, content).0.extents.iter().map(|x| x.unwrap().len()))
    };
    let film = [vec![0; 100_000], noise(1, 6 << 20)].concat();
    let dump = Vec::from_iter(film.iter().map(|byte| b'0' + byte % 10));
    for (name, content, counts) in [
        ("a.mp4", &film[..], 2..13),
        ("a.luks", &film, 100..800),
        ("a.sql", &dump, 100..800),
        ("cut", &film[..400_000], 7..50),
    ] {
        let all = lengths(name, content, 0);
        assert!(counts.contains(&all.len()), "{name}: {all:?}");
        assert_eq!(all, lengths(name, content, 300_001));
    }
}
