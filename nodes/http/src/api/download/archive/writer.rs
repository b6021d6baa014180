//! Writes a ZIP file (PKWARE's APPNOTE, with ZIP64) to a stream that cannot seek.
//!
//! Libraries keep every name in memory until the end, and cannot retract a file whose content turns out to be
//! unreadable. Here the central directory is a [`ArchiveSpool`], and a file is buffered until it is complete. One that
//! is too large for that is streamed. If it fails, the directory leaves it out.
//!
//! A file is deflated if a sample of it shrinks. Photos and videos are stored as they are, at the speed of the disk.
//!
//! Only [`ZipWriter::finish`] writes the directory, so a truncated download never opens like a complete one.

use std::io::{self, Write};
use std::mem::take;

use flate2::Compression;
use flate2::write::DeflateEncoder;
use jiff::Timestamp;
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;
use zoneward_sectors::tree::entry::Stamp;

use super::spool::ArchiveSpool;

/// Bytes of a name.
pub const NAME_LEN_MAX: usize = u16::MAX as usize;
/// Bytes of a file that are buffered. That is enough for most photos.
const HELD_MAX: usize = 8 << 20;
/// Bytes that are deflated to see whether a file shrinks.
const SAMPLE_LEN: usize = 16 << 10;
/// The fastest level that does not inflate the parts of a file that are already compressed.
const DEFLATE_LEVEL: u32 = 2;
/// In a field of 32 bits, this says that ZIP64 has the value.
const WIDE: u64 = 0xffff_ffff;

const UTF8_NAME: u16 = 0x800;
/// The checksum and the length follow the content.
const HAS_DESCRIPTOR: u16 = 8;
const STORED: u16 = 0;
const DEFLATED: u16 = 8;
/// Unix, and version 4.5 of the format.
const MADE_BY: u16 = 0x032d;
/// Seconds from 1601, where the times of NTFS begin, to 1970.
const NTFS_EPOCH_S: i128 = 11_644_473_600;

/// The facts of a file. The name of a folder ends with a slash.
pub struct ZipHeader<'a> {
    pub name: &'a str,
    pub mode: u32,
    pub mtime: Stamp,
    /// The most bytes that it will get.
    pub len_max: u64,
}

/// Little-endian fields.
#[derive(Default)]
struct Record(Vec<u8>);

impl Record {
    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn u16(self, value: u16) -> Self {
        self.bytes(&value.to_le_bytes())
    }

    fn u32(self, value: u32) -> Self {
        self.bytes(&value.to_le_bytes())
    }

    fn u64(self, value: u64) -> Self {
        self.bytes(&value.to_le_bytes())
    }

    /// 32 bits, or the mark for ZIP64.
    fn narrow(self, value: u64) -> Self {
        self.u32(value.min(WIDE) as u32)
    }

    fn extra(self, id: u16, field: Record) -> Self {
        self.u16(id).u16(field.0.len() as u16).bytes(&field.0)
    }
}

/// The time that every reader knows: local, in steps of two seconds, and from 1980 to 2107.
fn dos_time(mtime: Stamp, zone: &TimeZone) -> u32 {
    let beyond = if mtime.secs < 0 { DateTime::MIN } else { DateTime::MAX };
    let local = Timestamp::from_second(mtime.secs).map_or(beyond, |time| zone.to_datetime(time));
    let t = local.clamp(date(1980, 1, 1).at(0, 0, 0, 0), date(2107, 12, 31).at(23, 59, 58, 0));
    let day = ((t.year() as u32 - 1980) << 9) | ((t.month() as u32) << 5) | t.day() as u32;
    let clock = ((t.hour() as u32) << 11) | ((t.minute() as u32) << 5) | (t.second() as u32 / 2);
    (day << 16) | clock
}

/// The time in UTC: as NTFS has it, and in Unix seconds. Readers know one or the other.
fn utc_times(mtime: Stamp) -> Record {
    let mut fields = Record::default();
    let ticks = (i128::from(mtime.secs) + NTFS_EPOCH_S) * 10_000_000 + i128::from(mtime.nanos / 100);
    if let Ok(ticks) = u64::try_from(ticks) {
        fields = fields.extra(0x000a, Record::default().u32(0).u16(1).u16(24).u64(ticks).u64(ticks).u64(ticks));
    }
    if let Ok(secs) = u32::try_from(mtime.secs) {
        fields = fields.extra(0x5455, Record::default().bytes(&[1]).u32(secs));
    }
    fields
}

pub struct ZipWriter<W> {
    out: W,
    len: u64,
    directory: ArchiveSpool,
    count: u64,
    zone: TimeZone,
    held: Vec<u8>,
    /// It serves all files, because its tables take longer to allocate than a small file to compress.
    encoder: DeflateEncoder<Vec<u8>>,
}

impl<W: Write> ZipWriter<W> {
    /// `zone` is that of the local times.
    pub fn new(out: W, directory: ArchiveSpool, zone: TimeZone) -> Self {
        let encoder = DeflateEncoder::new(Vec::new(), Compression::new(DEFLATE_LEVEL));
        Self { out, len: 0, directory, count: 0, zone, held: Vec::new(), encoder }
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.len += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    /// Deflates the buffered content, if the middle of it shrinks by a sixteenth. The start of a file says less: that of
    /// a photo is its metadata. `is_complete`: no more content follows.
    fn deflate_held(&mut self, is_complete: bool) -> io::Result<bool> {
        let start = self.held.len().saturating_sub(SAMPLE_LEN) / 2;
        let sample = &self.held[start..self.held.len().min(start + SAMPLE_LEN)];
        if sample.is_empty() {
            return Ok(false);
        }
        self.encoder.write_all(sample)?;
        let mut deflated = self.encoder.reset(Vec::new())?;
        if deflated.len() >= sample.len() - sample.len() / 16 {
            return Ok(false);
        }
        if sample.len() < self.held.len() {
            self.encoder.write_all(&self.held)?;
            deflated = if is_complete { self.encoder.reset(Vec::new())? } else { take(self.encoder.get_mut()) };
        }
        if is_complete && deflated.len() >= self.held.len() {
            return Ok(false);
        }
        self.held = deflated;
        Ok(true)
    }

    /// The name must not be longer than [`NAME_LEN_MAX`].
    pub fn file<'a>(&'a mut self, header: ZipHeader<'a>) -> ZipFile<'a, W> {
        self.held.clear();
        let crc = crc32fast::Hasher::new();
        ZipFile { offset: self.len, zip: self, header, crc, sizes: Sizes::default(), flags: UTF8_NAME, method: STORED }
    }

    pub fn finish(mut self) -> io::Result<()> {
        let start = self.len;
        let len = self.directory.len();
        self.directory.read(|bytes| self.out.write_all(bytes))?;
        let mut end = Record::default();
        if self.count >= 0xffff || start + len >= WIDE {
            end = end.bytes(b"PK\x06\x06").u64(44).u16(MADE_BY).u16(45).u32(0).u32(0);
            end = end.u64(self.count).u64(self.count).u64(len).u64(start);
            end = end.bytes(b"PK\x06\x07").u32(0).u64(start + len).u32(1);
        }
        let count = self.count.min(0xffff) as u16;
        end = end.bytes(b"PK\x05\x06").u16(0).u16(0).u16(count).u16(count).narrow(len).narrow(start).u16(0);
        self.out.write_all(&end.0)?;
        self.out.flush()
    }
}

/// A file that is being written. It ends with [`Self::finish`] or [`Self::abandon`].
pub struct ZipFile<'a, W> {
    zip: &'a mut ZipWriter<W>,
    header: ZipHeader<'a>,
    offset: u64,
    crc: crc32fast::Hasher,
    sizes: Sizes,
    flags: u16,
    method: u16,
}

#[derive(Clone, Copy, Default)]
struct Sizes {
    content: u64,
    /// Bytes that the content takes in the archive.
    compressed: u64,
}

impl<W: Write> ZipFile<'_, W> {
    fn is_streamed(&self) -> bool {
        self.flags & HAS_DESCRIPTOR != 0
    }

    fn is_wide(&self) -> bool {
        // A streamed file grows a little if only its sample shrinks.
        let growth = if self.method == DEFLATED { self.header.len_max / 8 } else { 0 };
        self.header.len_max.saturating_add(growth) >= WIDE
    }

    /// The fields that the local header and the directory share.
    fn common(&self, record: Record, crc: u32, sizes: Sizes, extra: &Record) -> Record {
        let version = if self.is_wide() || self.offset >= WIDE { 45 } else { 20 };
        let record = record.u16(version).u16(self.flags).u16(self.method);
        let record = record.u32(dos_time(self.header.mtime, &self.zip.zone)).u32(crc);
        let sizes = if self.is_wide() { Sizes { content: WIDE, compressed: WIDE } } else { sizes };
        let record = record.narrow(sizes.compressed).narrow(sizes.content);
        record.u16(self.header.name.len() as u16).u16(extra.0.len() as u16)
    }

    /// Chooses the method, and sends the local header and the buffered content.
    fn send_held(&mut self, crc: u32) -> io::Result<()> {
        if self.zip.deflate_held(!self.is_streamed())? {
            self.method = DEFLATED;
        }
        self.sizes.compressed = self.zip.held.len() as u64;
        let sizes = if self.is_streamed() { Sizes::default() } else { self.sizes };
        let mut extra = Record::default();
        if self.is_wide() {
            extra = extra.extra(1, Record::default().u64(sizes.content).u64(sizes.compressed));
        }
        let extra = extra.bytes(&utc_times(self.header.mtime).0);
        let record = self.common(Record::default().bytes(b"PK\x03\x04"), crc, sizes, &extra);
        self.zip.send(&record.bytes(self.header.name.as_bytes()).bytes(&extra.0).0)?;
        self.zip.len += self.zip.held.len() as u64;
        self.zip.out.write_all(&self.zip.held)
    }

    fn send_content(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sizes.compressed += bytes.len() as u64;
        self.zip.send(bytes)
    }

    /// Ends a streamed file.
    fn send_descriptor(&mut self, crc: u32) -> io::Result<()> {
        if self.method == DEFLATED {
            let rest = self.zip.encoder.reset(Vec::new())?;
            self.send_content(&rest)?;
        }
        let record = Record::default().bytes(b"PK\x07\x08").u32(crc);
        let Sizes { content, compressed } = self.sizes;
        let record = if self.is_wide() {
            record.u64(compressed).u64(content)
        } else {
            record.narrow(compressed).narrow(content)
        };
        self.zip.send(&record.0)
    }

    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.crc.update(bytes);
        self.sizes.content += bytes.len() as u64;
        if !self.is_streamed() {
            let (start, rest) = bytes.split_at(bytes.len().min(HELD_MAX - self.zip.held.len()));
            self.zip.held.extend_from_slice(start);
            if rest.is_empty() {
                return Ok(());
            }
            self.flags |= HAS_DESCRIPTOR;
            self.send_held(0)?;
            bytes = rest;
        }
        if self.method == STORED {
            return self.send_content(bytes);
        }
        self.zip.encoder.write_all(bytes)?;
        let deflated = take(self.zip.encoder.get_mut());
        self.send_content(&deflated)
    }

    pub fn finish(mut self) -> io::Result<()> {
        let crc = self.crc.clone().finalize();
        if self.is_streamed() {
            self.send_descriptor(crc)?;
        } else {
            self.send_held(crc)?;
        }
        let mut wide = Record::default();
        if self.is_wide() {
            wide = wide.u64(self.sizes.content).u64(self.sizes.compressed);
        }
        if self.offset >= WIDE {
            wide = wide.u64(self.offset);
        }
        let extra = if wide.0.is_empty() { wide } else { Record::default().extra(1, wide) };
        let extra = extra.bytes(&utc_times(self.header.mtime).0);
        // The type and the mode for Unix, and the attributes of DOS.
        let kind = if self.header.name.ends_with('/') { 0x4000_0010 } else { 0x8000_0000 };
        let attributes = kind | ((self.header.mode & 0o777) << 16);
        let record = self.common(Record::default().bytes(b"PK\x01\x02").u16(MADE_BY), crc, self.sizes, &extra);
        let record = record.u16(0).u16(0).u16(0).u32(attributes).narrow(self.offset);
        self.zip.count += 1;
        self.zip.directory.push(&record.bytes(self.header.name.as_bytes()).bytes(&extra.0).0)
    }

    /// Leaves the file out. A beginning that was sent gets a wrong checksum, for readers that ignore the directory.
    pub fn abandon(mut self) -> io::Result<()> {
        let wrong = !self.crc.clone().finalize();
        if self.is_streamed() { self.send_descriptor(wrong) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Read};

    use super::*;

    fn header(name: &str, len_max: u64) -> ZipHeader<'_> {
        ZipHeader { name, mode: 0o644, mtime: Stamp { secs: 1_700_000_001, nanos: 0 }, len_max }
    }

    /// Writes an archive whose directory overflows into a file, and opens it with a library.
    fn written(fill: impl FnOnce(&mut ZipWriter<&mut Vec<u8>>)) -> zip::ZipArchive<Cursor<Vec<u8>>> {
        let folder = tempfile::tempdir().unwrap();
        let mut bytes = Vec::new();
        let mut zip = ZipWriter::new(&mut bytes, ArchiveSpool::new(folder.path().into(), 300_000), TimeZone::UTC);
        fill(&mut zip);
        zip.finish().unwrap();
        zip::ZipArchive::new(Cursor::new(bytes)).unwrap()
    }

    fn content(zip: &mut zip::ZipArchive<Cursor<Vec<u8>>>, index: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        zip.by_index(index).unwrap().read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn it_takes_more_names_than_16_bits_count() {
        let mut zip = written(|zip| {
            for name in (0..66_000).map(|n| n.to_string()) {
                let mut file = zip.file(header(&name, 5));
                file.write(name.as_bytes()).unwrap();
                file.finish().unwrap();
            }
        });
        assert_eq!(zip.len(), 66_000);
        assert_eq!(content(&mut zip, 65_999), b"65999");
    }

    #[test]
    fn an_abandoned_file_is_left_out_whatever_was_sent_of_it() {
        let large = vec![7; HELD_MAX + 1];
        let mut zip = written(|zip| {
            for (name, len_max, bytes) in
                [("small", 1, &large[..1]), ("large", 1 << 24, &large[..]), ("wide", WIDE, &large[..])]
            {
                let mut file = zip.file(header("abandoned", len_max));
                file.write(bytes).unwrap();
                file.abandon().unwrap();
                let mut file = zip.file(header(name, len_max));
                for piece in bytes.chunks(3 << 20) {
                    file.write(piece).unwrap();
                }
                file.finish().unwrap();
            }
        });
        assert_eq!(zip.len(), 3);
        assert!(content(&mut zip, 0) == [7] && content(&mut zip, 1) == large && content(&mut zip, 2) == large);
    }

    #[test]
    fn only_files_that_shrink_are_deflated() {
        let text = |len: usize| Vec::from_iter((0..).flat_map(|n| format!("line {n}\n").into_bytes()).take(len));
        let noise = |len: usize| zoneward_support::noise(1, len);
        let files = [
            (Vec::new(), false),
            (text(1000), true),
            (noise(1000), false),
            (text(100_000), true),
            ([text(20_000), noise(100_000)].concat(), false),
            ([text(HELD_MAX), noise(100_000)].concat(), true),
            (noise(HELD_MAX + 1), false),
            (text(SAMPLE_LEN + 1), true),
        ];
        let mut zip = written(|zip| {
            for (n, (bytes, _)) in files.iter().enumerate() {
                let name = n.to_string();
                let mut file = zip.file(header(&name, bytes.len() as u64));
                bytes.chunks(3 << 20).for_each(|piece| file.write(piece).unwrap());
                file.finish().unwrap();
            }
        });
        for (n, (bytes, shrinks)) in files.iter().enumerate() {
            assert!(content(&mut zip, n) == *bytes, "{n}");
            let file = zip.by_index(n).unwrap();
            assert_eq!(file.compression() == zip::CompressionMethod::Deflated, *shrinks, "{n}");
            assert_eq!(file.compressed_size() < bytes.len() as u64 / 2, *shrinks, "{n}");
        }
    }

    #[test]
    fn a_local_time_stays_within_the_years_of_dos() {
        let zone = TimeZone::fixed(jiff::tz::offset(8));
        let of = |secs| dos_time(Stamp { secs, nanos: 0 }, &zone);
        // 15 November 2023, 06:13:20.
        assert_eq!(of(1_700_000_001), 0x576f_31aa);
        assert_eq!([of(i64::MIN), of(0), of(i64::MAX)], [0x0021_0000, 0x0021_0000, 0xff9f_bf7d]);
    }
}
