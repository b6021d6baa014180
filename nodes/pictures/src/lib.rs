//! Makes small JPEG files of stored pictures. Anybody may have chosen their bytes, so the daemon never decodes one: it starts
//! itself as a [`child`], which gives up its rights before it reads its input (decision 0360).
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod confinement;
mod decode;
mod format;
mod raster;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

pub use self::format::{Converter, Format};

/// Bytes of a file that gets a picture.
pub const INPUT_LEN_MAX: u64 = 128 << 20;
/// The first argument of the child.
const CHILD: &str = "--zoneward-picture";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Size {
    /// For a grid. The thumbnail that a camera has put into the file will do.
    Tile,
    Screen,
}

impl Size {
    /// The most pixels of the longer side.
    pub fn side(self) -> u16 {
        match self {
            Self::Tile => 400,
            Self::Screen => 1600,
        }
    }
}

/// A call that reads a picture and prints it as JPEG. With the path of a [`Converter`], it prints that program's PNG.
/// Root names a `user` that nobody else is.
pub fn child(size: Size, user: Option<u32>, converter: Option<(Converter, &Path)>) -> Command {
    let side = size.side().to_string();
    let mut call = Command::new("/proc/self/exe");
    call.args([CHILD, &side, &user.map(|id| id.to_string()).unwrap_or_default()]);
    if let Some((converter, program)) = converter {
        call.arg(program).args(converter.options).arg(side).args(converter.files);
    }
    // Each further arena would take 64 MiB of the bounded address space.
    call.env_clear().env("MALLOC_ARENA_MAX", "1");
    call
}

/// Does the work of a [`child`], if these are its arguments. Returns the exit code.
pub fn as_child(args: &[OsString]) -> Option<i32> {
    let [_, what, side, user, converter @ ..] = args else { return None };
    let size =
        [Size::Tile, Size::Screen].into_iter().find(|size| what == CHILD && *side == *size.side().to_string())?;
    let user = user.to_str()?.parse().ok();
    let done = match converter {
        [] => print_jpeg(size, user),
        [program, arguments @ ..] => become_converter(program.as_ref(), arguments, user),
    };
    Some(done.inspect_err(|e| eprintln!("{e}")).map_or(1, |()| 0))
}

fn print_jpeg(size: Size, user: Option<u32>) -> Result<()> {
    confinement::of_decoder(user)?;
    let jpeg = decode::decode(&mut io::stdin().lock().take(INPUT_LEN_MAX), size)?.to_jpeg()?;
    let mut output = io::stdout().lock();
    output.write_all(&jpeg)?;
    Ok(output.flush()?)
}

fn become_converter(program: &Path, arguments: &[OsString], user: Option<u32>) -> Result<()> {
    // Converters seek in their input, and open it and their output by name.
    let mut input = zoneward_base::kernel::memory_file("picture")?;
    io::copy(&mut io::stdin().lock().take(INPUT_LEN_MAX), &mut input)?;
    input.rewind()?;
    rustix::fs::fchmod(&input, 0o444.into())?;
    rustix::fs::fchmod(io::stdout(), 0o622.into())?;
    confinement::of_converter(user, program)?;
    Err(Command::new(program).args(arguments).stdin(input).exec().into())
}
