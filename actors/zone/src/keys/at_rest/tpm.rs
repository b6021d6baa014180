//! Seals a key to this machine's TPM, through `systemd-creds`.
//!
//! The key travels to that program and back in pipes. A credential that does not open would lock the state directory,
//! so each new one is opened once before it is used.
//!
//! The shipped units do not use `LoadCredentialEncrypted=`: with a dead TPM, systemd would end the unit before it could
//! name the cause or send an alert.

use std::fmt::Display;
use std::io::{self, PipeReader, Write};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::fs::{OFlags, fcntl_setfl};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_sectors::child::{self, ChildRole, RunError};
use zoneward_sectors::crypto::{Secret32, same_secret};
use zoneward_sectors::fsx;

/// The credential's name, also in `$CREDENTIALS_DIRECTORY`.
const NAME: &str = "zoneward-home";
/// The TPM's register (PCR) for debugging. It holds zeros after each boot.
const IDLE_PCR: &str = "16";
/// The timeout of one call. A slow TPM may need minutes to derive an RSA key.
const LIMIT: Duration = Duration::from_secs(300);
/// For a user other than root, newer versions of `systemd-creds` have polkit ask for a password, unless they get this.
/// Nobody could answer: the program is not in the terminal's foreground, so it would hang until its timeout.
const NO_PROMPT: &str = "--no-ask-password";

/// False for root, who is never asked, and for older versions, which never ask and refuse [`NO_PROMPT`].
fn may_prompt() -> bool {
    if rustix::process::geteuid().is_root() {
        return false;
    }
    let mut probe = Command::new("systemd-creds");
    child::run(ChildRole::Tool, probe.args([NO_PROMPT, "--version"]), LIMIT, None).is_ok()
}

/// Runs `systemd-creds`. Returns its output, or the last line of its error message.
fn creds(verb: &str, more: &[&str], input: &[u8]) -> Result<Zeroizing<Vec<u8>>, Text> {
    let failed = |why: &dyn Display| t!("systemd-creds: {why}");
    let input = filled_pipe(input).map_err(|e| failed(&e))?;
    let mut command = Command::new("systemd-creds");
    if may_prompt() {
        command.arg(NO_PROMPT);
    }
    command.arg(verb).arg(format!("--name={NAME}")).args(more).args(["-", "-"]);
    let done = match child::output(&mut command, input.into(), LIMIT, None) {
        Ok(done) => done,
        Err(RunError::Start { source, .. }) => return Err(failed(&source)),
        Err(e) => return Err(failed(&e)),
    };
    let output = Zeroizing::new(done.stdout);
    if done.status.success() {
        return Ok(output);
    }
    let said = String::from_utf8_lossy(&done.stderr);
    Err(t!("systemd-creds: {}", said.lines().last().map_or_else(|| done.status.to_string(), str::to_owned)))
}

/// A pipe that holds these bytes, and then ends. Fails if they do not fit, because nobody reads it yet.
fn filled_pipe(bytes: &[u8]) -> io::Result<PipeReader> {
    let (reader, mut writer) = io::pipe()?;
    fcntl_setfl(&writer, OFlags::NONBLOCK)?;
    writer.write_all(bytes)?;
    Ok(reader)
}

fn key_of(bytes: &[u8]) -> Option<Secret32> {
    bytes.try_into().ok().map(Secret32)
}

/// The key that systemd has opened for a unit that may not use the TPM itself.
pub fn given() -> Option<Secret32> {
    let dir = std::env::var_os("CREDENTIALS_DIRECTORY")?;
    key_of(&Zeroizing::new(fsx::read_limited(&Path::new(&dir).join(NAME), 64).ok()?))
}

pub fn open(credential: &[u8]) -> Result<Secret32, Text> {
    key_of(&creds("decrypt", &[], credential)?).ok_or_else(|| t!("the credential contains no key"))
}

/// Makes a credential, and proves that it opens. It depends on no measurement of the boot, which an update would
/// change.
pub fn seal(key: &Secret32) -> Result<Vec<u8>, Text> {
    let make = |pcrs: &str| creds("encrypt", &["--with-key=tpm2", &format!("--tpm2-pcrs={pcrs}")], &key.0);
    let prove = |credential: Zeroizing<Vec<u8>>| -> Result<Vec<u8>, Text> {
        if lacks_tpm(&credential) {
            return Err(t!(
                "systemd-creds created a credential that can be decrypted without the TPM: seal the state \
                 directory as root"
            ));
        }
        if !same_secret(&open(&credential)?.0, &key.0) {
            return Err(t!("the credential contains no key"));
        }
        Ok(credential.to_vec())
    };
    match prove(make("")?) {
        // systemd 252 cannot open a credential that is bound to no register.
        Err(_) if is_idle() => prove(make(IDLE_PCR)?),
        proved => proved,
    }
}

/// For a user other than root, newer versions of `systemd-creds` let a service choose the key, whatever was asked for.
fn lacks_tpm(credential: &[u8]) -> bool {
    // A credential is Base64, and begins with the id of its kind of key: the host's file, that for one user, or none.
    const KEYS_ON_DISK: [&[u8]; 3] = [b"Whxqht+d", b"VbntHThZ", b"BYRp2vb1"];
    KEYS_ON_DISK.iter().any(|id| credential.starts_with(id))
}

/// False if the kernel shows that somebody uses the register: it would have another value after a boot.
fn is_idle() -> bool {
    match std::fs::read_to_string(format!("/sys/class/tpm/tpm0/pcr-sha256/{IDLE_PCR}")) {
        Ok(hex) => hex.trim().bytes().all(|digit| digit == b'0'),
        Err(_) => true,
    }
}
