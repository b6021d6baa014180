//! Counts the documents of each collection in an archive that passes by.
//!
//! After the prelude come blocks: a document that names a collection, some of its documents, and [`END`].

use std::collections::BTreeMap;

use super::Result;
use super::prelude::{DOCUMENT_LEN_MAX, END, OF_THE_SYSTEM, texts};
use crate::facts::SourceFacts;
use crate::kinds::shapes::dump::{DumpFacts, EndCheck};

/// Bytes of the magic number, and of a document's length.
const WORD_LEN: usize = 4;

enum Stage {
    Prelude,
    Header,
    /// The database and the collection of a block, and its documents so far.
    Block((String, String), u64),
    /// The archive has another form. Nothing is known then.
    Lost,
}

pub(super) struct DocumentCounter {
    stage: Stage,
    /// Bytes to pass over. After them, `piece` is filled until it has `wanted` bytes.
    skipped: usize,
    piece: Vec<u8>,
    wanted: usize,
    /// The id and the documents of each collection.
    collections: BTreeMap<(String, String), (Option<String>, u64)>,
    result: DumpFacts,
}

impl DocumentCounter {
    pub fn new(result: DumpFacts) -> Self {
        let collections = BTreeMap::new();
        Self { stage: Stage::Prelude, skipped: WORD_LEN, piece: Vec::new(), wanted: WORD_LEN, collections, result }
    }

    fn take_word(&mut self, word: [u8; WORD_LEN]) {
        let len = u32::from_le_bytes(word) as usize;
        if word == END {
            if let Stage::Block(name, count) = std::mem::replace(&mut self.stage, Stage::Header) {
                self.collections.entry(name).and_modify(|(_, all)| *all += count);
            }
        } else if !(WORD_LEN + 1..DOCUMENT_LEN_MAX).contains(&len) {
            self.stage = Stage::Lost;
        } else if let Stage::Block(_, count) = &mut self.stage {
            *count += 1;
            self.skipped = len - WORD_LEN;
        } else {
            self.wanted = len;
            return;
        }
        self.piece.clear();
    }

    fn take_document(&mut self) {
        let document = std::mem::take(&mut self.piece);
        self.wanted = WORD_LEN;
        let Some(mut fields) = texts(&document[WORD_LEN..]) else {
            self.stage = Stage::Lost;
            return;
        };
        let mut field = |name: &'static str| fields.remove(name.as_bytes()).unwrap_or_default();
        let name = (field("db"), field("collection"));
        if !matches!(self.stage, Stage::Prelude) {
            self.stage = Stage::Block(name, 0);
        } else if !OF_THE_SYSTEM.contains(&&*name.0) && !name.1.starts_with("system.") {
            let metadata: serde_json::Value = serde_json::from_str(&field("metadata")).unwrap_or_default();
            self.collections.insert(name, (metadata["uuid"].as_str().map(str::to_owned), 0));
        }
    }
}

impl EndCheck for DocumentCounter {
    fn pass(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && !matches!(self.stage, Stage::Lost) {
            let passed = self.skipped.min(bytes.len());
            self.skipped -= passed;
            let (taken, rest) = bytes[passed..].split_at((self.wanted - self.piece.len()).min(bytes.len() - passed));
            self.piece.extend_from_slice(taken);
            bytes = rest;
            match <[u8; WORD_LEN]>::try_from(&self.piece[..]) {
                _ if self.piece.len() < self.wanted => {}
                Ok(word) => self.take_word(word),
                Err(_) => self.take_document(),
            }
        }
    }

    fn judge(&mut self, tail: &[u8]) -> Result<()> {
        self.pass(tail);
        if matches!(self.stage, Stage::Header) {
            let mut facts = SourceFacts::default();
            for ((database, name), (id, count)) in &self.collections {
                facts.add(database, name, Some(*count), id.as_deref());
            }
            self.result.get_or_init(|| facts);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documents_of_a_real_archive_are_counted_however_it_is_cut() {
        let archive = include_bytes!("../../../../fuzz/corpus/mongo_archive/one");
        let mut wanted = SourceFacts::default();
        wanted.add("shop", "orders", Some(1), Some("9e544665079c46e58dff2a8ef0bf8197"));
        for len in 1..archive.len() {
            let result = DumpFacts::default();
            let mut census = DocumentCounter::new(result.clone());
            archive.chunks(len).for_each(|piece| census.pass(piece));
            census.judge(&[]).unwrap();
            assert_eq!(result.get(), Some(&wanted), "{len}");
        }
    }
}
