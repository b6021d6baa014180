//! The packets of SFTP, version 3 (draft-ietf-secsh-filexfer-02).

use std::io;

#[derive(Clone, Debug)]
pub(super) enum SftpError {
    /// The server's status code and sanitised message.
    Status(u32, String),
    /// The connection failed.
    Line(io::ErrorKind),
    /// The response is malformed.
    Nonsense(&'static str),
    /// The file ends at this byte.
    End(u64),
    /// More names than any zone has.
    TooMany,
    /// The path exists, but is not a directory.
    NoDirectory(String),
    /// The path exists, but is not a file.
    NoFile,
}

pub(super) const NO_SUCH_FILE: u32 = 2;
pub(super) const DENIED: u32 = 3;
/// Codes of later versions, which some servers use anyway.
pub(super) const NO_SPACE: [u32; 2] = [14, 15];
pub(super) const EOF: u32 = 1;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attrs {
    pub len: u64,
    pub mode: u32,
    /// User and group.
    pub owner: (u32, u32),
    /// Seconds since 1970.
    pub modified: u32,
}

impl Attrs {
    pub fn is_file(self) -> bool {
        self.mode & 0o170_000 == 0o100_000
    }

    pub fn is_dir(self) -> bool {
        self.mode & 0o170_000 == 0o040_000
    }
}

pub(super) struct PacketWriter(Vec<u8>);

impl PacketWriter {
    pub fn new(kind: u8) -> Self {
        Self(vec![0, 0, 0, 0, kind, 0, 0, 0, 0])
    }

    pub fn u32(mut self, n: u32) -> Self {
        self.0.extend_from_slice(&n.to_be_bytes());
        self
    }

    pub fn u64(mut self, n: u64) -> Self {
        self.0.extend_from_slice(&n.to_be_bytes());
        self
    }

    pub fn string(self, bytes: &[u8]) -> Self {
        let mut out = self.u32(bytes.len() as u32);
        out.0.extend_from_slice(bytes);
        out
    }

    /// Fills in the length and the request's id.
    pub fn finish(mut self, id: u32) -> Vec<u8> {
        let len = (self.0.len() - 4) as u32;
        self.0[..4].copy_from_slice(&len.to_be_bytes());
        self.0[5..9].copy_from_slice(&id.to_be_bytes());
        self.0
    }
}

pub(super) struct PacketReader<'a>(pub &'a [u8]);

const CUT: SftpError = SftpError::Nonsense("a packet ended early");

impl<'a> PacketReader<'a> {
    pub fn u8(&mut self) -> Result<u8, SftpError> {
        let (n, rest) = self.0.split_first().ok_or(CUT)?;
        self.0 = rest;
        Ok(*n)
    }

    pub fn u32(&mut self) -> Result<u32, SftpError> {
        let (n, rest) = self.0.split_first_chunk::<4>().ok_or(CUT)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*n))
    }

    pub fn u64(&mut self) -> Result<u64, SftpError> {
        let (n, rest) = self.0.split_first_chunk::<8>().ok_or(CUT)?;
        self.0 = rest;
        Ok(u64::from_be_bytes(*n))
    }

    pub fn string(&mut self) -> Result<&'a [u8], SftpError> {
        let len = self.u32()? as usize;
        let (text, rest) = self.0.split_at_checked(len).ok_or(CUT)?;
        self.0 = rest;
        Ok(text)
    }

    pub fn attrs(&mut self) -> Result<Attrs, SftpError> {
        let flags = self.u32()?;
        let mut out = Attrs::default();
        if flags & 1 != 0 {
            out.len = self.u64()?;
        }
        if flags & 2 != 0 {
            out.owner = (self.u32()?, self.u32()?);
        }
        if flags & 4 != 0 {
            out.mode = self.u32()?;
        }
        if flags & 8 != 0 {
            (_, out.modified) = (self.u32()?, self.u32()?);
        }
        if flags & 0x8000_0000 != 0 {
            for _ in 0..self.u32()? {
                self.string()?;
                self.string()?;
            }
        }
        Ok(out)
    }
}
