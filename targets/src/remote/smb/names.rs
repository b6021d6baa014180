//! Names on the wire. Windows takes any 16-bit units as a name, also half of an emoji, but the library takes only valid
//! UTF-16, and fails a whole page of a listing for one such name.
//!
//! So a name is WTF-8 here: UTF-8, in which a lone surrogate has three bytes like its neighbours. That loses nothing,
//! and Linux stores it. The server is asked for the very units that it has listed.

use smb2::Error;
use smb2::msg::create::CreateRequest;
use smb2::msg::directory_info::{DirectoryInfoEntry, parse_entries};
use smb2::msg::query_directory::FileInformationClass;
use smb2::pack::{Pack, ReadCursor, WriteCursor};

pub(super) const LISTING: FileInformationClass = FileInformationClass::FileBothDirectoryInformation;
/// The offsets of the name's length and the name in an entry of that class (MS-FSCC 2.4.8).
const NAME_LEN_AT: usize = 60;
const NAME_AT: usize = 94;

fn from_wire(name: &[u8]) -> Vec<u8> {
    let units = name.as_chunks::<2>().0.iter().map(|unit| u16::from_le_bytes(*unit));
    let mut bytes = Vec::with_capacity(name.len());
    for decoded in char::decode_utf16(units) {
        match decoded {
            Ok(c) => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            Err(e) => {
                let half = e.unpaired_surrogate();
                bytes.extend([0xED, 0x80 | ((half >> 6) & 0x3F) as u8, 0x80 | (half & 0x3F) as u8]);
            }
        }
    }
    bytes
}

/// The units of a path, with backslashes between its names.
fn to_wire(mut path: &[u8]) -> Vec<u16> {
    let mut units = Vec::with_capacity(path.len());
    loop {
        let half_at = path.windows(3).position(|bytes| bytes[0] == 0xED && bytes[1] >= 0xA0);
        let text = String::from_utf8_lossy(&path[..half_at.unwrap_or(path.len())]);
        units.extend(text.replace('/', "\\").encode_utf16());
        let Some(at) = half_at else { return units };
        units.push(0xD000 | (u16::from(path[at + 1] & 0x3F) << 6) | u16::from(path[at + 2] & 0x3F));
        path = &path[at + 3..];
    }
}

/// The entries of a page of a listing, each beside its name. The library parses them without their names.
pub(super) fn entries(mut page: Vec<u8>) -> Result<Vec<(Vec<u8>, DirectoryInfoEntry)>, Error> {
    let mut names = Vec::new();
    let mut at = 0;
    while let Some(entry) = page.get_mut(at..).filter(|rest| rest.len() >= NAME_AT) {
        let step = ReadCursor::new(entry).read_u32_le()? as usize;
        let name_len = ReadCursor::new(&entry[NAME_LEN_AT..]).read_u32_le()? as usize;
        if step != 0 && step < NAME_AT.saturating_add(name_len) {
            return Err(Error::invalid_data("the entries of a listing overlap"));
        }
        names.push(from_wire(ReadCursor::new(&entry[NAME_AT..]).read_bytes(name_len)?));
        entry[NAME_LEN_AT..NAME_LEN_AT + 4].fill(0);
        if step == 0 {
            break;
        }
        at = at.saturating_add(step);
    }
    Ok(names.into_iter().zip(parse_entries(LISTING, &page)?).collect())
}

pub(super) struct OpenRequest {
    request: CreateRequest,
    name: Vec<u16>,
}

impl OpenRequest {
    /// The request must have no contexts, so that it ends with its name.
    pub fn new(request: CreateRequest, path: &[u8]) -> Self {
        let name = to_wire(path);
        Self { request: CreateRequest { name: "_".repeat(name.len()), ..request }, name }
    }
}

impl Pack for OpenRequest {
    fn pack(&self, cursor: &mut WriteCursor) {
        self.request.pack(cursor);
        let start = cursor.position() - 2 * self.name.len();
        for (i, unit) in self.name.iter().enumerate() {
            cursor.set_u16_le_at(start + 2 * i, *unit);
        }
    }
}

#[cfg(test)]
mod tests {
    use smb2::msg::directory_info::pack_entries;

    use super::*;

    fn page(names: &[&str]) -> Vec<u8> {
        let entry = |name: &&str| DirectoryInfoEntry {
            file_name: (*name).into(),
            end_of_file: name.len() as u64,
            ..DirectoryInfoEntry::default()
        };
        pack_entries(LISTING, &Vec::from_iter(names.iter().map(entry))).unwrap()
    }

    #[test]
    fn any_units_come_back_as_they_were() {
        let edges = [0x41, 0xE9, 0xD7FF, 0xD800, 0xD83D, 0xDBFF, 0xDC00, 0xDFFF, 0xE000, 0xFFFD];
        for a in edges {
            for b in edges {
                for c in edges {
                    let wire = [a, b, c].map(u16::to_le_bytes).concat();
                    assert_eq!(to_wire(&from_wire(&wire)), [a, b, c]);
                }
            }
        }
        assert_eq!(to_wire("a/😀".as_bytes()), Vec::from_iter("a\\😀".encode_utf16()));
    }

    #[test]
    fn half_an_emoji_costs_no_entry_of_its_page() {
        let mut page = page(&["x.mp4", "名字", "z"]);
        page[NAME_AT..NAME_AT + 2].copy_from_slice(&0xD83D_u16.to_le_bytes());
        let found = Vec::from_iter(entries(page).unwrap().into_iter().map(|(name, entry)| (name, entry.end_of_file)));
        assert_eq!(found, [(b"\xed\xa0\xbd.mp4".to_vec(), 5), ("名字".into(), 6), (b"z".to_vec(), 1)]);
    }

    #[test]
    fn a_page_whose_lengths_are_wrong_is_refused() {
        for (at, len) in [(0, 8), (NAME_LEN_AT, u32::MAX)] {
            for names in [&["a"][..], &["a", "b"][..]] {
                let mut page = page(names);
                page[at..at + 4].copy_from_slice(&len.to_le_bytes());
                assert!(entries(page).is_err(), "{at} {names:?}");
            }
        }
    }
}
