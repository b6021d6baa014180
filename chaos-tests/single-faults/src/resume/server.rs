//! The target server that takes the uploads.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result};

use super::fleet::Fleet;

/// The process of a target server.
pub struct Serving(Child);

impl Drop for Serving {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a target server. Returns its process, its URL, and a token for it.
pub fn serve(fleet: &Fleet, data: &Path) -> Result<(Serving, String, String)> {
    let folder = data.display().to_string();
    let said = fleet.expect(0, 0, &["--json", "target", "token", "add", "--data", &folder, "--account", "home"])?;
    let token: serde_json::Value = serde_json::from_str(said.lines().next().unwrap_or_default())?;
    let mut child = fleet
        .command(
            0,
            &["--json", "target", "serve", "--data", &folder, "--listen", "127.0.0.1:0", "--host", "127.0.0.1"],
        )?
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut line = String::new();
    BufReader::new(child.stdout.take().context("no output")?).read_line(&mut line)?;
    let said: serde_json::Value = serde_json::from_str(&line).with_context(|| format!("the server said {line:?}"))?;
    let text =
        |v: &serde_json::Value, key: &str| v[key].as_str().map(str::to_owned).with_context(|| format!("no {key}"));
    Ok((Serving(child), text(&said, "url")?, text(&token, "token")?))
}

pub fn add(fleet: &Fleet, name: &str, url: &str, credentials: &serde_json::Value) -> Result<()> {
    let file = fleet.dir.join(format!("{name}.json"));
    fs::write(&file, credentials.to_string())?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
    let file = file.display().to_string();
    fleet.expect(0, 0, &["target", "add", url, "--name", name, "--credentials-file", &file])?;
    Ok(())
}
