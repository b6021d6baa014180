//! A computer without Zoneward, whose files the first device fetches. OpenSSH serves them, as on a Mac.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::Result;
use serde_json::json;

use super::image::Image;
use super::{Host, Role, WORK, World};
use crate::history::Op;
use crate::util::sh;
use crate::workload::{files, life};

/// The name of the host, and of its folder.
pub const NAME: &str = "mac";
pub const SOURCE: &str = "sftp://mac";

pub(super) fn server(host: &Host) -> Command {
    let options = format!(
        "-f /dev/null -h {} -o AuthorizedKeysFile={} -o StrictModes=no -o PidFile=none -o LogLevel=ERROR",
        host.path("host-key"),
        host.path("authorized")
    );
    let mut command = host.tool("sh");
    let serve = format!("exec /usr/sbin/sshd -D -e {options} -o 'Subsystem=sftp internal-sftp'");
    command.args(["-ec", &format!("mkdir -p /run/sshd; echo; {serve}")]);
    command
}

/// The steps of `docs/sources/other-computers.md`.
pub fn set_up(world: &'static World) -> Result<()> {
    let first = life::first(world)?;
    let host = world.add_host(NAME, Role::Computer, first.program(), Image::default())?;
    files::fill(world, NAME)?;
    sh(&format!(
        r#"cd {}; ssh-keygen -q -t ed25519 -N '' -f host-key; ssh-keygen -q -t ed25519 -N '' -f key
        echo "restrict,command=\"internal-sftp -R\" $(cat key.pub)" >authorized"#,
        host.path("")
    ))?;
    let read = |name| fs::read_to_string(host.path(name));
    let credentials = json!({"user": "root", "host_key": read("host-key.pub")?, "private_key": read("key")?});
    let file = host.path("credentials");
    fs::write(&file, credentials.to_string())?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
    host.start()?;
    let line = format!("source add {SOURCE} --from {}{} --credentials-file {file}", host.address(0), host.source());
    world.demand("healing", &first.name, "a computer is added", || first.run(&line))?;
    back_up(first)
}

pub fn back_up(first: &Host) -> Result<()> {
    first
        .world
        .demand("healing", &first.name, "it fetches the computer", || first.run(&format!("backup {SOURCE}")).map(drop))
}

/// The computer has burnt with the house. A new one has its address and its keys, and gets its files.
pub fn bring_back(first: &Host) -> Result<()> {
    let world = first.world;
    let folder = format!("{WORK}/files/{NAME}");
    files::destroy(NAME)?;
    world.demand("fire", &first.name, "the files of a fetched computer come back", || {
        let restored = world.history.call(&first.name, Op::Latest { folder: NAME.into() }, || {
            first.run(&format!("restore latest:{SOURCE} --to {folder}"))?;
            files::read(folder.as_ref())
        });
        restored.need_ok()
    })?;
    let line = format!("recover --rest {SOURCE} --yes");
    world.demand("fire", &first.name, "the computer is fetched again", || first.run(&line))?;
    back_up(first)
}
