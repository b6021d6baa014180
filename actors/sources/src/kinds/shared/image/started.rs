//! Serves a stored disk, or runs a stored machine, straight from the targets. All writes stay in a folder of its own.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::overlay::{GUEST_WAIT, ImageOverlay};
use super::stored::StoredImages;
use super::{Result, nbd};
use crate::kinds::shared::scratch::in_new_folder;
use crate::kinds::shared::tool::{LOOK, Tool, WaitLimits};

/// The time that QEMU gets to start.
const START: Duration = Duration::from_secs(300);

/// Dropping it ends QEMU.
pub struct StartedImages {
    /// NBD for a disk, and QMP for a machine.
    pub socket: PathBuf,
    pub folder: PathBuf,
    /// The socket of a machine's screen, and the file with its serial output.
    pub screen: Option<PathBuf>,
    pub console: Option<PathBuf>,
    pub warnings: Vec<Text>,
    /// QEMU comes first. It ends before its helpers and its disks do.
    programs: Vec<Tool>,
    pub(crate) overlays: Vec<ImageOverlay>,
    pub(crate) stored: StoredImages,
    _served: Option<File>,
}

impl StartedImages {
    pub fn disk(stored: StoredImages, name: &str, dir: &Path, stop: &Arc<AtomicBool>) -> Result<Self> {
        // A backup that cannot be read fails here, and not at a client's first read.
        stored.about::<serde_json::Value>()?;
        Self::start(stored, &[name.to_owned()], dir, stop, |copy, timeouts| {
            copy.socket = copy.folder.join("nbd.sock");
            let options = ["--format=qcow2", "--discard=unmap"];
            copy.overlays.iter().map(|overlay| nbd::export(&overlay.path, &options, &copy.socket, timeouts)).collect()
        })
    }

    /// Starts in a new or empty folder, or goes on in one that holds a copy of the same backup.
    pub(crate) fn start(
        stored: StoredImages,
        names: &[String],
        dir: &Path,
        stop: &Arc<AtomicBool>,
        run: impl FnOnce(&mut Self, &WaitLimits) -> Result<Vec<Tool>>,
    ) -> Result<Self> {
        let dir = &zoneward_zone::home::real(dir);
        let timeouts = &WaitLimits { silence: START, stop: stop.clone() };
        let path = |name: &String| dir.join(name).with_extension("qcow2");
        let me = rustix::process::geteuid().as_raw();
        let goes_on = dir.metadata().is_ok_and(|m| m.uid() == me && m.mode() & 0o777 == 0o700)
            && names.iter().all(|name| path(name).exists());
        let start = || {
            std::os::unix::fs::lchown(dir, Some(me), None)
                .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o700)))
                .map_err(WorkloadError::at(dir))?;
            let open = |name| {
                let overlay = ImageOverlay::serve(stored.image(String::as_str(name))?, path(name), GUEST_WAIT)?;
                match goes_on {
                    true if overlay.needs_backup(timeouts)? => Ok(overlay),
                    _ => overlay.create(timeouts).map(|()| overlay),
                }
            };
            let overlays = names.iter().map(open).collect::<Result<_>>()?;
            let _served = stored.mark_served();
            let (socket, screen, console, warnings, programs) = Default::default();
            let mut copy =
                Self { socket, folder: dir.clone(), screen, console, warnings, programs, overlays, stored, _served };
            copy.programs = run(&mut copy, timeouts).map_err(|e| copy.stored.cause_of(e))?;
            Ok(copy)
        };
        if !goes_on {
            return in_new_folder(dir, |_| start());
        }
        start().map_err(|e| match e {
WorkloadError::Exists(_) => WorkloadError::Unfit(t!("{} contains a different test instance, or one that is running. An instance can be resumed only in its original \
     folder and with its original checkpoint number", dir.display())),
e => e,
})
    }

    /// Fails if QEMU has failed. A guest may also switch itself off.
    pub(crate) fn runs(&mut self) -> Result<bool> {
        self.programs.first_mut().map_or(Ok(false), Tool::runs)
    }

    /// Waits for the stop flag, or until the guest is off. `warn` is called for reads that fail.
    pub fn serve(mut self, stop: &AtomicBool, warn: impl Fn(&Text)) -> Result<()> {
        let mut reported = None;
        while !stop.load(Ordering::Relaxed) && self.runs()? {
            if let Some(failure) = self.stored.take_failure().filter(|failure| reported.as_ref() != Some(failure)) {
                warn(&reported.insert(failure).why);
            }
            std::thread::sleep(5 * LOOK);
        }
        Ok(())
    }
}
