//! Sends QMP commands through libvirt. A backup has some thirty, and a start of `virsh` costs far more than a command.
//! So one `virsh` stays, and reads the commands as its interactive shell does.
//!
//! That shell is made for people: it echoes its input, edits lines and keeps a history. So it gets only printable
//! ASCII, each answer is between two markers, and the history has no file.
//!
//! Linking libvirt's C library would keep the program from starting without it.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::time::Instant;

use serde_json::Value;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;

use super::libvirt::LibvirtDomain;
use crate::kinds::shared::image::Result;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, Tool, WaitLimits, cause, unexpected};

const VERB: &str = "qemu-monitor-command";
/// Bytes of a line for the shell. A `virsh` without readline truncates longer ones, and a write of this size never
/// blocks.
const LINE_LEN_MAX: usize = 1000;
/// The shell reports this as an error after libvirt has restarted, and then runs the command.
const RECONNECTED: &str = r"Reconnected to the hypervisor";

pub(crate) struct QmpPassthrough {
    /// Its name is the UUID, so no command reaches another machine that takes its name.
    pub domain: LibvirtDomain,
    timeouts: WaitLimits,
    /// `None` before the first command, and after a failure.
    shell: Option<BufReader<Tool>>,
}

impl QmpPassthrough {
    /// `None` if the machine is off.
    pub fn open(domain: &LibvirtDomain, timeouts: &WaitLimits) -> Result<Option<Self>> {
        let Some(uuid) = domain.running_uuid(timeouts)? else { return Ok(None) };
        let domain = LibvirtDomain { is_session: domain.is_session, name: uuid };
        Ok(Some(Self { domain, timeouts: timeouts.clone(), shell: None }))
    }

    /// Returns QEMU's answer, which may be a refusal. A command is never sent twice.
    pub fn ask(&mut self, request: &Value) -> Result<String> {
        let request = printable(request);
        let marker = SourceId::random().to_string();
        let uuid = &self.domain.name;
        // The quotes distinguish the echo of a typed marker from the printed one.
        let line = format!(r"echo {marker} '<'; {VERB} --domain {uuid} '{request}'; echo {marker} '>'") + "\n";
        // A user's own libvirt has its files in the folder of the history, so that folder cannot be taken away.
        if self.domain.is_session || line.len() > LINE_LEN_MAX {
            return self.domain.ask(VERB, &[&request], &self.timeouts);
        }
        self.timeouts.check("virsh", Instant::now())?;
        let answer = exchange(self.running_shell()?, &line, &marker);
        if answer.is_err() {
            // The command may still be under way, and the next one must not wait behind it.
            self.end_shell();
        }
        answer
    }

    /// Starts the shell, also if it has died while the disks were read.
    fn running_shell(&mut self) -> Result<&mut BufReader<Tool>> {
        if let Some(mut shell) = self.shell.take()
            && !shell.get_mut().has_ended()
        {
            return Ok(self.shell.insert(shell));
        }
        let mut virsh = self.domain.command(&[])?;
        // No key bindings, and no folder for the history.
        virsh.env("INPUTRC", "/dev/null").env("XDG_CACHE_HOME", "/dev/null");
        Ok(self.shell.insert(BufReader::new(Tool::start("virsh", &mut virsh, &self.timeouts)?)))
    }

    fn end_shell(&mut self) {
        if let Some(shell) = self.shell.take() {
            // readline can miss SIGTERM until its input wakes it.
            drop(shell.into_inner().close_input());
        }
    }
}

impl Drop for QmpPassthrough {
    fn drop(&mut self) {
        self.end_shell();
    }
}

/// Types a line, and returns the output between its markers.
fn exchange(shell: &mut BufReader<Tool>, line: &str, marker: &str) -> Result<String> {
    // Earlier errors are not this command's.
    shell.get_mut().take_errors()?;
    // If the shell has ended, the read below says why.
    if let Err(e) = shell.get_mut().send(line)
        && e.kind() != ErrorKind::BrokenPipe
    {
        return Err(e.into());
    }
    read_through(shell, marker, b'<')?;
    let answer = read_through(shell, marker, b'>')?;
    if !answer.trim().is_empty() {
        return Ok(answer);
    }
    let errors = shell.get_mut().take_errors()?;
    match cause(errors.rsplit(RECONNECTED).next().unwrap_or_default()) {
        "" => Err(unexpected("virsh")),
        why => Err(WorkloadError::Failed(t!("virsh: {why}"))),
    }
}

/// Reads up to a marker with this sign, and returns the output before it.
fn read_through(shell: &mut BufReader<Tool>, marker: &str, sign: u8) -> Result<String> {
    let end = [marker.as_bytes(), &[b' ', sign]].concat();
    let mut limited = shell.take(ANSWER_LEN_MAX);
    let mut output = Vec::new();
    while limited.read_until(sign, &mut output)? > 0 {
        if let Some(before) = output.strip_suffix(end.as_slice()) {
            return Ok(String::from_utf8_lossy(before).into_owned());
        }
    }
    Err(unexpected("virsh"))
}

/// JSON in printable ASCII, without a single quote. The characters that need an escape occur only in its strings.
fn printable(request: &Value) -> String {
    let mut text = String::new();
    for unit in request.to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') if byte != b'\'' => text.push(char::from(byte)),
            _ => text.push_str(&format!("\\u{unit:04x}")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_keeps_its_meaning_without_quotes_or_keys_that_edit_a_line() {
        let request = serde_json::json!({"path": "/o'neil; quit\n\t\u{7f}\u{1b}\\'\"/büro 🖥"});
        let text = printable(&request);
        assert!(text.chars().all(|c| (' '..='~').contains(&c) && c != '\''), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), request);
    }
}
