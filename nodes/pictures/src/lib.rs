//! Creates JPEG thumbnails of stored pictures. Their bytes are untrusted, so the daemon never decodes one: it starts
//! itself as a [`child`], which drops its privileges before it reads its input.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

mod confinement;
mod decode;
mod format;
mod raster;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

pub use self::format::{Converter, PictureFormat};

/// Bytes of a file that gets a picture.
pub const INPUT_LEN_MAX: u64 = 128 << 20;
/// The first argument of the child.
const CHILD: &str = "--zoneward-picture";
/// Its last one for [`PictureJob::DecodeConverted`].
const CONVERTED: &str = "converted";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PictureSize {
    /// For a grid. The thumbnail that a camera has put into the file will do.
    Tile,
    Screen,
}

impl PictureSize {
    /// The most pixels of the longer side.
    pub fn side(self) -> u16 {
        match self {
            Self::Tile => 400,
            Self::Screen => 1600,
        }
    }
}

/// What a [`child`] does with its input.
#[derive(Clone, Debug)]
pub enum PictureJob<'a> {
    /// It prints a JPEG.
    Decode,
    /// The same, for the PNG of a converter.
    DecodeConverted,
    /// It prints the PNG that the program at this path makes. The input lacks the bytes of the file that are in the
    /// `gap`.
    Convert { converter: Converter, program: &'a Path, gap: Range<u64> },
}

/// A command that reads a picture and does a job. Root passes an otherwise unused `user`.
pub fn child(size: PictureSize, user: Option<u32>, job: PictureJob<'_>) -> Command {
    let side = size.side().to_string();
    let mut call = Command::new("/proc/self/exe");
    call.args([CHILD, &side, &user.map(|id| id.to_string()).unwrap_or_default()]);
    match job {
        PictureJob::Decode => {}
        PictureJob::DecodeConverted => {
            call.arg(CONVERTED);
        }
        PictureJob::Convert { converter, program, gap } => {
            call.args([gap.start.to_string(), gap.end.to_string()]).arg(program);
            call.args(converter.arguments.iter().map(|argument| argument.replace(format::SIDE, &side)));
        }
    }
    // Each further arena would take 64 MiB of the bounded address space.
    call.env_clear().env("MALLOC_ARENA_MAX", "1");
    call
}

/// Does the work of a [`child`], if these are its arguments. Returns the exit code.
pub fn as_child(args: &[OsString]) -> Option<i32> {
    let [_, what, side, user, job @ ..] = args else { return None };
    let size = [PictureSize::Tile, PictureSize::Screen]
        .into_iter()
        .find(|size| what == CHILD && *side == *size.side().to_string())?;
    let user = user.to_str()?.parse().ok();
    let number = |text: &OsString| text.to_str()?.parse::<u64>().ok();
    let done = match job {
        [] => print_jpeg(size, user, decode::decode),
        [what] if what == CONVERTED => print_jpeg(size, user, decode::decode_converted),
        [start, end, program, arguments @ ..] => {
            become_converter(program.as_ref(), arguments, user, number(start)?..number(end)?)
        }
        _ => return None,
    };
    Some(done.inspect_err(|e| eprintln!("{e}")).map_or(1, |()| 0))
}

fn print_jpeg(
    size: PictureSize,
    user: Option<u32>,
    decode: fn(&mut dyn Read, PictureSize) -> Result<raster::Raster>,
) -> Result<()> {
    confinement::of_decoder(user)?;
    let jpeg = decode(&mut io::stdin().lock().take(INPUT_LEN_MAX), size)?.to_jpeg()?;
    let mut output = io::stdout().lock();
    output.write_all(&jpeg)?;
    Ok(output.flush()?)
}

fn become_converter(program: &Path, arguments: &[OsString], user: Option<u32>, gap: Range<u64>) -> Result<()> {
    // Converters seek in their input, and open it and their output by name.
    let mut input = zoneward_base::kernel::memory_file("picture")?;
    let mut given = io::stdin().lock().take(INPUT_LEN_MAX);
    io::copy(&mut given.by_ref().take(gap.start), &mut input)?;
    // The gap is a hole, which takes no memory.
    input.seek(SeekFrom::Start(gap.end))?;
    io::copy(&mut given, &mut input)?;
    input.rewind()?;
    rustix::fs::fchmod(&input, 0o444.into())?;
    rustix::fs::fchmod(io::stdout(), 0o622.into())?;
    confinement::of_converter(user, program)?;
    Err(Command::new(program).args(arguments).stdin(input).exec().into())
}
