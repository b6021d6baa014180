//! Writes the tar stream of a system sector in bounded memory.
//!
//! An old zone's state has more JSON than a small device has free memory, but a tar header needs the length first. So
//! the state is serialised twice: once to count its bytes, and once straight into the sector. Both passes must give the
//! same bytes.

use std::io::{self, Write};

use zeroize::Zeroizing;
use zoneward_model::records::State;
use zoneward_model::records::export::{export_difference, export_state};
use zoneward_model::records::system_data::{NextDifference, SystemForm};
use zoneward_sectors::format::frames::FrameWriter;
use zoneward_sectors::format::pax;
use zoneward_sectors::format::sector_writer::{SectorWriteError, SectorWriter};
use zoneward_sectors::limits::SEGMENT_LEN;

/// A state, or its delta from a base.
pub(super) struct StateMember<'a> {
    pub state: &'a State,
    pub difference: Option<NextDifference<'a>>,
}

impl StateMember<'_> {
    pub fn name(&self) -> &'static str {
        if self.difference.is_some() { ".zoneward/system/difference.json" } else { ".zoneward/system/state.json" }
    }

    pub fn form(&self) -> SystemForm {
        match &self.difference {
            Some(difference) => SystemForm::Difference { base: difference.base.id },
            None => SystemForm::Whole { revision: self.state.revision },
        }
    }

    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        match &self.difference {
            Some(difference) => export_difference(self.state, &difference.changed, out),
            None => export_state(self.state, out),
        }
    }

    pub fn count_bytes(&self) -> io::Result<u64> {
        let mut counter = ByteCounter(0);
        self.write(&mut counter)?;
        Ok(counter.0)
    }
}

struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct SystemTarWriter<'a> {
    sector: &'a mut SectorWriter,
    frames: &'a mut FrameWriter,
    pending: Zeroizing<Vec<u8>>,
}

impl<'a> SystemTarWriter<'a> {
    pub fn new(sector: &'a mut SectorWriter, frames: &'a mut FrameWriter) -> Self {
        Self { sector, frames, pending: Zeroizing::default() }
    }

    /// Adds a member, and returns the offset and the length of its content.
    pub fn add(&mut self, name: &str, content: &[u8]) -> Result<(u64, u64), SectorWriteError> {
        self.add_with(name, content.len() as u64, |out| out.write_all(content))
    }

    /// Likewise, for `len` bytes that a function writes.
    pub fn add_with(
        &mut self,
        name: &str,
        len: u64,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(u64, u64), SectorWriteError> {
        pax::append_simple(&mut self.pending, name, len);
        let at = self.sector.tar_len() + self.pending.len() as u64;
        // The caller must see the sector's own error, which tells a full target from a broken one.
        write(self).map_err(|e| e.downcast().unwrap_or_else(SectorWriteError::Io))?;
        self.pending.extend(std::iter::repeat_n(0, pax::padding(len)));
        Ok((at, len))
    }

    pub fn finish(self) -> Result<(), SectorWriteError> {
        self.sector.add_tar(self.frames, &self.pending)
    }
}

impl Write for SystemTarWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        let full = self.pending.len() - self.pending.len() % SEGMENT_LEN;
        self.sector.add_tar(self.frames, self.pending.drain(..full).as_slice()).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
