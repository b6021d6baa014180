//! Reads the start of an archive of `mongodump`: a BSON document of versions, and one for each collection.

use std::collections::BTreeMap;
use std::io::Read;

use super::{Result, Tables, unexpected};
use crate::kinds::shared::tool::ANSWER_LEN_MAX;

const MAGIC: [u8; 4] = 0x8199_e26d_u32.to_le_bytes();
/// Ends the prelude, and each later block.
pub(super) const END: [u8; 4] = [0xff; 4];
pub(super) const DOCUMENT_LEN_MAX: usize = 17 << 20;
pub(super) const OF_THE_SYSTEM: [&str; 4] = ["", "admin", "config", "local"];

#[derive(Debug, Default, PartialEq)]
pub(in crate::kinds::database) struct Prelude {
    pub version: String,
    pub tool: String,
    pub collections: Tables,
}

impl Prelude {
    pub fn read(mut archive: impl Read) -> Result<Self> {
        let mut prelude = Self::default();
        let mut word = [0; 4];
        archive.read_exact(&mut word)?;
        if word != MAGIC {
            return Err(unexpected("mongodump"));
        }
        let mut kept_len = 0;
        while kept_len <= ANSWER_LEN_MAX {
            archive.read_exact(&mut word)?;
            let len = match u32::from_le_bytes(word) as usize {
                _ if word == END => return Ok(prelude),
                len @ 5..DOCUMENT_LEN_MAX => len,
                _ => return Err(unexpected("mongodump")),
            };
            let mut document = vec![0; len - 4];
            archive.read_exact(&mut document)?;
            let mut fields = texts(&document).ok_or_else(|| unexpected("mongodump"))?;
            let mut field = |name: &str| {
                let text = fields.remove(name.as_bytes()).unwrap_or_default();
                kept_len += 1 + text.len() as u64;
                text
            };
            prelude.version += &field("server_version");
            prelude.tool += &field("tool_version");
            let database = field("db");
            let name = field("collection");
            if !OF_THE_SYSTEM.contains(&&*database) {
                prelude
                    .collections
                    .entry(database)
                    .or_default()
                    .extend(Some(name).filter(|name| !name.starts_with("system.")));
            }
        }
        Err(unexpected("mongodump"))
    }
}

/// The fields of a document that are text. A prelude has only those, numbers and flags.
pub(super) fn texts(mut rest: &[u8]) -> Option<BTreeMap<&[u8], String>> {
    let mut all = BTreeMap::new();
    while let [kind @ 1..=u8::MAX, named @ ..] = rest {
        let (name, value) = named.split_at(named.iter().position(|b| *b == 0)?);
        let len = match kind {
            0x02 => 4 + u32::from_le_bytes(*value[1..].first_chunk()?) as usize,
            0x08 => 1,
            0x10 => 4,
            0x01 | 0x12 => 8,
            _ => return None,
        };
        if *kind == 0x02 {
            all.insert(name, String::from_utf8_lossy(value.get(5..len)?).into_owned());
        }
        rest = value.get(1 + len..)?;
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prelude_that_is_cut_anywhere_is_an_error() {
        let fields = b"\x02db\0\x02\0\0\0a\0\x10size\0\x07\0\0\0\x02collection\0\x02\0\0\0t\0\0";
        let archive = [&MAGIC[..], &(fields.len() as u32 + 4).to_le_bytes(), fields, &END].concat();
        assert_eq!(Prelude::read(&archive[..]).unwrap().collections, [("a".into(), ["t".into()].into())].into());
        assert!((0..archive.len()).all(|len| Prelude::read(&archive[..len]).is_err()));
        assert_eq!(texts(b"\x02db\0\xff\xff\xff\xffa\0\0"), None);
    }
}
