//! `try`: a demo of Zoneward, in a folder of its own.

mod comparison;
mod devices;
mod folder;
mod remote;
mod wait;
mod zone;

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::access::kit::printing::write_kit;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::text::units::shown;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::ZoneId;
use zoneward_sectors::keys::owner::RsaSize;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::home::real;
use zoneward_zone::init::{NewZone, TargetAccess, init};

use crate::cli::{GlobalArgs, TryArgs};
use crate::output::Out;

pub(crate) use self::devices::end_with_trial;

pub fn trial(g: &GlobalArgs, out: Out, a: &TryArgs) -> Result<i32, Failure> {
    if a.zone {
        return zone::trial(out, a.work.as_deref());
    }
    if let Some(place) = a.path.as_deref().and_then(Path::to_str).and_then(remote::place) {
        return remote::trial(out, place, a.credentials_file.as_deref());
    }
    if a.credentials_file.is_some() {
        return Err(Failure::new(table::BAD_COMMAND_LINE, "--credentials-file is only for smb:// and sftp://"));
    }
    folder::trial(g, out, a.path.as_deref().unwrap_or(Path::new(".")), a.work.as_deref())
}

fn failed(what: &Text, e: impl std::fmt::Display) -> Failure {
    Failure::new(table::TRIAL_FAILED, what.to_owned()).why(Text::of(&e))
}

fn quoted(path: &Path) -> String {
    typed(&path.to_string_lossy())
}

/// The folder that holds all that a trial writes.
struct WorkFolder {
    dir: PathBuf,
    out: Out,
}

impl Drop for WorkFolder {
    /// The folder stays, also after a failure or Ctrl-C.
    fn drop(&mut self) {
        self.out.say(t!("clean up:             rm -r {}", quoted(&self.dir)));
    }
}

impl WorkFolder {
    /// Uses the named folder if it is empty, or else a new one. It must be outside of `source`.
    fn create(out: Out, named: Option<&Path>, source: Option<&Path>) -> Result<Self, Failure> {
        let dir = match named {
            Some(dir) => dir.to_owned(),
            None => {
                let id: String = ZoneId::random().to_string().chars().take(8).collect();
                std::env::temp_dir().join(format!("zoneward-try-{id}"))
            }
        };
        if source.is_some_and(|source| real(&dir).starts_with(source)) {
            return Err(Failure::new(
                table::TRIAL_FOLDER_IN_SOURCE,
                t!("{} is inside the folder to back up", dir.display()),
            )
            .help("choose a different --work DIR"));
        }
        if dir.read_dir().is_ok_and(|mut d| d.next().is_some()) {
            return Err(Failure::new(table::TRIAL_FOLDER_NOT_EMPTY, t!("{} is not empty", dir.display()))
                .help("choose a different --work DIR"));
        }
        fsx::create_dir_all(&dir, 0o700).map_err(|e| {
            failed(&t!("cannot create the work folder {}", dir.display()), e).help("choose a different --work DIR")
        })?;
        let dir = std::fs::canonicalize(&dir).map_err(|e| failed(&t!("the work folder cannot be used"), e))?;
        out.say(t!("working in {}", dir.display()));
        Ok(Self { dir, out })
    }

    fn join(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn passphrase_file(&self) -> PathBuf {
        self.join("passphrase")
    }

    fn restored(&self) -> PathBuf {
        self.join("restored")
    }

    /// Creates a one-node zone with a random passphrase.
    fn new_zone(&self, home: &Path, device: &str, targets: &[PathBuf]) -> Result<Zone, Failure> {
        let access = |dir: &PathBuf| Url::from_path(dir).map(|url| TargetAccess { url, credentials: None });
        let targets = targets.iter().map(access).collect::<Result<_, _>>();
        let new = NewZone {
            name: "try".into(),
            node_name: device.to_owned(),
            targets: targets.map_err(|e| failed(&t!("the target's path"), e))?,
            sector_min_log2: 31,
            zstd_level: 2,
            rsa: RsaSize::Rsa3072,
            passphrase_on_targets: false,
        };
        let passphrase = Zeroizing::new(ZoneId::random().to_string());
        let zone = init(home, &new, &passphrase, |zone, words| write_kit(zone, words, &zone.home.recovery_kit()))?;
        fsx::write_durably(&self.passphrase_file(), format!("{}\n", *passphrase).as_bytes(), 0o600)
            .map_err(|e| failed(&t!("the passphrase cannot be saved"), e))?;
        Ok(zone)
    }

    /// Prints the next steps.
    fn conclude(&self, home: &Path, target: &Path, is_same: bool) {
        let out = self.out;
        out.say(t!("what the target sees: ls -lR {}", quoted(target)));
        out.say("create your own zone: zoneward init --target file:///where/backups/go");
        out.json(&serde_json::json!({
            "type": "summary", "schema": "zoneward.try/1", "work": shown(&self.dir), "home": shown(home),
            "restored": shown(&self.restored()), "same": is_same,
        }));
    }
}
