//! A continuous source changes every few seconds, too often for a sector each time. So a node appends its recovery
//! points to a journal: a growing file of sealed records (`docs/dev/journal.md`).
//!
//! A record has a signed note and a body. Each note has the hash of the one before it and of its body, so a changed or
//! reordered record ends the reading. The last record may be torn by a crash, which must not cost the earlier ones.
//!
//! A record's key derives from its content. So a machine that is rolled back, with its memory and its random numbers,
//! never seals two different texts with one key.

mod raw;

pub use raw::{CapturedSector, InMemory, RecordSector};

use std::io;

use serde::{Deserialize, Serialize};
use zoneward_base::message::messages;

use crate::crypto::{GcmKey, Secret32, Signer, TAG_LEN, hkdf32, sha256, verify_ed25519};
use crate::format::encryption::Trailer;
use crate::format::sector_reader::SectorIn;
use crate::ids::{CheckpointId, CopyId, Digest, LayerId, SectorId, SourceId};
use crate::limits::HEADER_LEN;

/// The class of the raw sector in a record.
pub const CLASS_LOG2: u8 = 24;
/// Bytes of a signed note.
const NOTE_LEN_MAX: usize = 1 << 20;
/// Records of one journal.
pub const RECORDS_MAX: usize = 100_000;
const SALT_LEN: usize = 32;
/// The salt, and the two sealed lengths.
const PREFIX_LEN: usize = SALT_LEN + 8 + TAG_LEN;
const SIGNATURE_LEN: usize = 64;

/// One state of a source: the previous recovery point plus one layer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPoint {
    /// Also the id of its layer.
    pub id: LayerId,
    /// Its run's first recovery point.
    pub run: LayerId,
    pub base: CheckpointId,
    /// The order among the runs of its base.
    pub rank: u64,
    pub number: u32,
    /// The previous point; `None` for the first.
    pub after: Option<LayerId>,
    /// The source is covered without a gap from this time up to `at_ms`.
    pub from_ms: u64,
    pub at_ms: u64,
    /// Sector, offset and length of each part of its layer. A recovery point without any means nothing has changed.
    pub parts: Vec<(SectorId, u64, u64)>,
    /// The number of files whose last change it lacks. `late` has the first of their paths, for display.
    pub late_count: u64,
    pub late: Vec<String>,
}

/// The description of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordNote {
    /// SHA-256 of the signed note before it; zeros in the first.
    pub after: Digest,
    pub source: SourceId,
    /// BLAKE3 of the body.
    pub body: Digest,
    /// Set if the body is a raw sector. Otherwise the body is empty.
    pub sector: Option<Trailer>,
    /// Set in a recovery point's last record.
    pub moment: Option<RecoveryPoint>,
}

fn signed_message(journal: CopyId, json: &[u8]) -> Vec<u8> {
    [b"zoneward/1 journal note", &journal.0[..], json].concat()
}

pub fn body_hash(body: &[u8]) -> Digest {
    Digest(blake3::hash(body).into())
}

impl RecordNote {
    /// Its JSON, followed by the node's signature.
    pub fn signed(&self, journal: CopyId, signer: &dyn Signer) -> io::Result<Vec<u8>> {
        let mut bytes = serde_json::to_vec(self)?;
        bytes.extend(signer.sign(&signed_message(journal, &bytes)));
        if bytes.len() > NOTE_LEN_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A crash leaves a torn record. So does a writer that is still at work.
    #[error("record {0} is truncated")]
    Torn(u32),
    #[error("record {0} was modified, or is in the wrong position")]
    Changed(u32),
}

/// A record's position, which is the same in all copies of its journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordPlace {
    pub number: u32,
    pub start: u64,
    pub end: u64,
}

/// The key of one copy of a journal.
#[derive(Debug)]
pub struct JournalKey {
    journal: CopyId,
    dek: Secret32,
}

/// The three sealed pieces of a record. The discriminant is the last byte of the piece's nonce.
#[derive(Clone, Copy)]
enum Piece {
    Lengths,
    Note,
    Body,
}

struct RecordKey {
    key: GcmKey,
    aad: Vec<u8>,
    number: u32,
}

impl RecordKey {
    fn nonce(piece: Piece) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[11] = piece as u8;
        nonce
    }

    fn open(&self, piece: Piece, sealed: &[u8]) -> Result<Vec<u8>, RecordError> {
        self.key.open(Self::nonce(piece), &self.aad, sealed).map_err(|_| RecordError::Changed(self.number))
    }

    fn read(&self, piece: Piece, input: &dyn SectorIn, from: u64, to: u64) -> Result<Vec<u8>, RecordError> {
        let mut sealed = vec![0; (to - from) as usize];
        input.read_at(&mut sealed, from)?;
        self.open(piece, &sealed)
    }
}

/// A record that is opened up to its body.
struct Opened {
    key: RecordKey,
    signed: Vec<u8>,
    body_at: u64,
    end: u64,
}

impl JournalKey {
    pub fn new(journal: CopyId, dek: Secret32) -> Self {
        Self { journal, dek }
    }

    fn of_record(&self, number: u32, salt: &[u8]) -> RecordKey {
        let key = GcmKey::new(&hkdf32(&self.dek.0, salt, &[b"zoneward/1 journal record"]));
        RecordKey { key, aad: [&self.journal.0[..], &number.to_le_bytes()].concat(), number }
    }

    /// The stored bytes of a record. The same input gives the same bytes.
    pub fn seal(&self, number: u32, signed: &[u8], body: &[u8]) -> Vec<u8> {
        let lengths = [signed.len() as u32, body.len() as u32].map(u32::to_le_bytes).concat();
        let mut hasher = blake3::Hasher::new_keyed(&hkdf32(&self.dek.0, b"", &[b"zoneward/1 journal salt"]).0);
        let salt = hasher.update(&number.to_le_bytes()).update(&lengths).update(signed).update(body).finalize();
        let record = self.of_record(number, salt.as_bytes());
        let mut out = Vec::with_capacity(PREFIX_LEN + signed.len() + body.len() + 2 * TAG_LEN);
        out.extend_from_slice(salt.as_bytes());
        for (piece, plain) in [(Piece::Lengths, &lengths[..]), (Piece::Note, signed), (Piece::Body, body)] {
            let start = out.len();
            out.extend_from_slice(plain);
            let tag = record.key.seal(RecordKey::nonce(piece), &record.aad, &mut out[start..]);
            out.extend(tag);
        }
        out
    }

    fn open(&self, input: &dyn SectorIn, len: u64, number: u32, start: u64) -> Result<Opened, RecordError> {
        let mut prefix = [0; PREFIX_LEN];
        let note_at = start + PREFIX_LEN as u64;
        if note_at <= len {
            input.read_at(&mut prefix, start)?;
        }
        // After a power cut, a file may end in zeros.
        if prefix == [0; PREFIX_LEN] {
            return Err(RecordError::Torn(number));
        }
        let key = self.of_record(number, &prefix[..SALT_LEN]);
        let lengths = key.open(Piece::Lengths, &prefix[SALT_LEN..])?;
        let [note_len, body_len] = [0, 1].map(|i| u32::from_le_bytes(lengths.as_chunks().0[i]) as usize);
        if !(SIGNATURE_LEN..=NOTE_LEN_MAX).contains(&note_len) || body_len > 1 << CLASS_LOG2 {
            return Err(RecordError::Changed(number));
        }
        let body_at = note_at + (note_len + TAG_LEN) as u64;
        let end = body_at + (body_len + TAG_LEN) as u64;
        if end > len {
            return Err(RecordError::Torn(number));
        }
        Ok(Opened { signed: key.read(Piece::Note, input, note_at, body_at)?, key, body_at, end })
    }

    /// The signed note and the body of a record. The caller compares the body with the hash in a checked note.
    pub fn read(&self, input: &dyn SectorIn, place: RecordPlace) -> Result<(Vec<u8>, Vec<u8>), RecordError> {
        let record = self.open(input, place.end, place.number, place.start)?;
        Ok((record.signed, record.key.read(Piece::Body, input, record.body_at, record.end)?))
    }

    /// The notes that the node with this public key has signed, in order, and why they end before the file does.
    pub fn notes(
        &self,
        input: &dyn SectorIn,
        device: &[u8; 32],
    ) -> (Vec<(RecordPlace, RecordNote)>, Option<RecordError>) {
        let mut notes = Vec::new();
        let ending = self.read_notes(input, device, &mut notes).err();
        (notes, ending)
    }

    /// Fills `notes`, which is empty, up to the first record that fails a check.
    fn read_notes(
        &self,
        input: &dyn SectorIn,
        device: &[u8; 32],
        notes: &mut Vec<(RecordPlace, RecordNote)>,
    ) -> Result<(), RecordError> {
        let len = input.len()?;
        let mut start = HEADER_LEN as u64;
        let mut previous_hash = Digest([0; 32]);
        while start < len {
            let number = notes.len() as u32;
            let Opened { signed, end, .. } = self.open(input, len, number, start)?;
            let (json, signature) = signed.split_at(signed.len() - SIGNATURE_LEN);
            if !verify_ed25519(device, &signed_message(self.journal, json), signature) {
                return Err(RecordError::Changed(number));
            }
            let note: RecordNote = serde_json::from_slice(json).map_err(|_| RecordError::Changed(number))?;
            if note.after != previous_hash || notes.len() >= RECORDS_MAX {
                return Err(RecordError::Changed(number));
            }
            notes.push((RecordPlace { number, start, end }, note));
            start = end;
            previous_hash = sha256(&[&signed]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
