//! Runs the program's command line in this process, and takes what it prints.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::stdio::{dup2_stderr, dup2_stdout};

/// The first lines of each script.
pub const PREAMBLE: [&str; 3] = [
    "D=$(mktemp -d) && cd $D && mkdir targets",
    "export TZ=UTC ZONEWARD_HOME=$D/state/nas ZONEWARD_PASSPHRASE='walnut ferry cobalt meadow trumpet'",
    r#"write() { mkdir -p "$(dirname "$1")" && od -An -tx8 /dev/urandom | head -c "$2" >"$1"; }"#,
];

/// The exit code of a Rust program that panics.
const PANIC: i32 = 101;

pub struct Terminal {
    printed: File,
    /// A recovered zone has no passphrase, and takes the recovery words in its place.
    pub passphrase_file: Option<PathBuf>,
}

impl Terminal {
    /// Takes over this process's standard output and standard error.
    pub fn capture() -> Result<Self> {
        let printed = File::from(memfd_create("printed", MemfdFlags::empty())?);
        dup2_stdout(&printed)?;
        dup2_stderr(&printed)?;
        Ok(Self { printed, passphrase_file: None })
    }

    /// Returns the exit code and the output.
    pub fn run(&mut self, home: &Path, args: &[String]) -> Result<(i32, String)> {
        let mut all = vec![OsString::from("zoneward"), "--no-progress".into(), "--home".into(), home.into()];
        if let Some(file) = &self.passphrase_file
            && !args.iter().any(|arg| arg == "--passphrase-file")
        {
            all.extend(["--passphrase-file".into(), file.into()]);
        }
        all.extend(args.iter().map(OsString::from));
        let code = catch_unwind(|| zoneward::run(all)).unwrap_or(PANIC);
        io::stdout().flush()?;
        let mut output = String::new();
        self.printed.rewind()?;
        self.printed.read_to_string(&mut output)?;
        self.printed.set_len(0)?;
        self.printed.rewind()?;
        Ok((code, output))
    }
}
