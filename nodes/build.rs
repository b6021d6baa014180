//! Has the linker put the code of a backup in one place, so that a cold start reads less (decision 0120).

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

const SCRIPT: &str = "link/backup.ld";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SCRIPT}");
    // A program for another system cannot be tried here, and a linker of its own is mostly for one.
    let is_native = env::var("HOST")? == env::var("TARGET")? && env::var_os("RUSTC_LINKER").is_none();
    if !is_native || env::var("PROFILE")? != "release" {
        return Ok(());
    }
    // Cargo remembers the argument. If the checkout is moved, it corrects only paths in this folder.
    let script = Path::new(&env::var("OUT_DIR")?).join("backup.ld");
    std::fs::write(&script, std::fs::read(SCRIPT)?)?;
    let argument = format!("-T{}", script.display());
    if works_with(&argument)? {
        println!("cargo::rustc-link-arg-bins={argument}");
    } else {
        println!("cargo::warning=the linker does not take {SCRIPT}: the program works, but starts a little slower");
    }
    Ok(())
}

/// Whether an empty program links with this argument, and then runs. Not every linker knows such scripts.
fn works_with(argument: &str) -> Result<bool, Box<dyn Error>> {
    let program = Path::new(&env::var("OUT_DIR")?).join("empty");
    let source = program.with_extension("rs");
    std::fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(source).arg("-o").arg(&program).arg(format!("-Clink-arg={argument}"));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    Ok(rustc.output()?.status.success() && Command::new(program).status()?.success())
}
