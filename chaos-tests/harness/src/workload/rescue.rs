//! The rescue script, on the disk of a folder target.

use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::history::What;
use crate::util::lock;
use crate::world::disk::Disk;
use crate::world::host::Typed;
use crate::world::{WORK, World};

const SCRIPT: &str = include_str!("../../../../docs/rescue/rescue.py");

pub fn run(world: &World, disk: &Disk, options: &[&str]) -> Result<Typed> {
    let script = format!("{WORK}/rescue-{}.py", disk.name);
    std::fs::write(&script, SCRIPT)?;
    // It runs outside the hosts, which hide /home and with it many a Python.
    let mut python = Command::new("python3");
    python.args(["-B", &script, "--target", &format!("{}/zone", disk.path), "--words"]).args(options);
    python.env("ZONEWARD_WORDS", &*lock(&world.words));
    let done = python.stdin(Stdio::null()).output()?;
    let said = format!("{}: {}", done.status, String::from_utf8_lossy(&done.stderr));
    // The script may meet a damaged copy beside its replacement. The checker compares the files all the same.
    let code = done.status.code().map(|code| if code == 5 && is_harmed(world, disk) { 0 } else { code });
    Ok(Typed { code, json: Value::Null, said })
}

fn is_harmed(world: &World, disk: &Disk) -> bool {
    world.history.look(|h| h.events.iter().any(|e| e.host == disk.name && matches!(e.what, What::Harmed)))
}

/// A fire may follow a power cut, before any daemon has mended the disk. Its head must lead to whole system data.
pub fn opens_after_cut(world: &World, disk: &Disk) -> Result<()> {
    let has_head = disk.state().image.walk().iter().any(|entry| entry.name == "pointer.json");
    if is_harmed(world, disk) || !has_head {
        return Ok(());
    }
    world.demand_now("fire", &disk.name, "rescue.py lists the backups on a disk that lost its power", || {
        let typed = run(world, disk, &["--list"])?;
        ensure!(typed.code == Some(0), "{}", typed.said);
        Ok(())
    })
}
