//! The body of a journal record is a raw sector, but the packer and the readers know only sealed sectors. So this seals
//! and opens a sector in memory, with a random key that is thrown away. The journal's own key protects the stored
//! record.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::crypto::Secret32;
use crate::format::encryption::{RecordKeys, SectorLayout, Trailer};
use crate::format::header::Header;
use crate::format::sector_reader::{SectorIn, SectorReadError, SectorReader, SectorRecords};
use crate::format::sector_writer::{SectorFacts, SectorOut, SkippedHashing};
use crate::limits::{HEADER_LEN, SEGMENT_LEN};
use crate::pack::OpenedSector;

#[derive(Debug, Default)]
pub struct InMemory(Mutex<Vec<u8>>);

impl InMemory {
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(Mutex::new(bytes))
    }

    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock()
    }
}

impl SectorOut for InMemory {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut all = self.bytes();
        let end = offset as usize + bytes.len();
        if all.len() < end {
            all.resize(end, 0);
        }
        all[offset as usize..end].copy_from_slice(bytes);
        Ok(())
    }
}

impl SectorIn for InMemory {
    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes().len() as u64)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        io::Read::read_exact(&mut self.bytes().get(offset as usize..).unwrap_or_default(), buf)
    }
}

/// The body of a record, and its description.
#[derive(Debug)]
pub struct RecordSector {
    pub trailer: Trailer,
    pub bytes: Vec<u8>,
}

impl RecordSector {
    /// A reader of its tar. Any header will do.
    pub fn reader(&self, header: &Header) -> Result<SectorReader, SectorReadError> {
        let layout = SectorLayout::of_raw(self.bytes.len() as u64).ok_or(SectorReadError::Range)?;
        let dek = Secret32::random();
        let file = InMemory::new(Vec::with_capacity(layout.file_len() as usize));
        let keys = RecordKeys::derive(&dek, header);
        for (i, plain) in (0..).zip(self.bytes.chunks(SEGMENT_LEN)) {
            let mut segment = plain.to_vec();
            keys.seal_segment(i as u32, layout.is_last(i), &mut segment);
            file.write_at(SectorLayout::segment_at(i), &segment)?;
        }
        SectorReader::trusted(SectorRecords::new(Arc::new(file), header, &dek, layout), self.trailer.clone())
    }
}

/// A sector that the packer writes into memory.
#[derive(Debug)]
pub struct CapturedSector {
    header: Header,
    dek: Secret32,
    file: Arc<InMemory>,
}

impl CapturedSector {
    /// The header only gives the class.
    pub fn begin(facts: SectorFacts, header: &Header) -> (Self, OpenedSector) {
        let capture = Self { header: header.clone(), dek: Secret32::random(), file: Arc::default() };
        let keys = RecordKeys::derive(&capture.dek, header);
        let out = capture.file.clone();
        (
            capture,
            OpenedSector {
                facts,
                header: header.clone(),
                keys,
                out,
                spare: SkippedHashing { leaves: false, pieces: true },
            },
        )
    }

    /// The result, once the packer has finished the sector.
    pub fn finish(self) -> Result<RecordSector, SectorReadError> {
        let layout = SectorLayout::of_file(self.file.len()?).ok_or(SectorReadError::Range)?;
        let mut sealed = vec![0; HEADER_LEN];
        let mut bytes = vec![0; layout.raw_len() as usize];
        self.file.read_at(&mut sealed, layout.trailer_at())?;
        let trailer = RecordKeys::derive(&self.dek, &self.header).open_trailer(&sealed)?;
        let records = SectorRecords::new(self.file, &self.header, &self.dek, layout);
        for (i, plain) in (0..).zip(bytes.chunks_mut(SEGMENT_LEN)) {
            records.segment(i, &mut sealed, plain)?;
        }
        Ok(RecordSector { trailer, bytes })
    }
}
