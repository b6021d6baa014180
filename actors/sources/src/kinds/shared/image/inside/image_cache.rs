//! Keeps the image that a daemon opened last for a while, because a person who opens a folder opens the next one soon.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::{ImageBrowser, InnerPath};

const KEPT_FOR: Duration = Duration::from_secs(120);

struct Kept {
    /// The checkpoint, the source and the image.
    key: (CheckpointId, Vec<u8>, String),
    /// `None` while somebody uses it.
    inside: Option<ImageBrowser>,
    used: Instant,
}

/// One thread waits to close the image as long as this is set.
static KEPT: Mutex<Option<Kept>> = Mutex::new(None);

/// Runs work in an image. `None` if the checkpoint has no such image.
pub fn with_image<T>(
    zone: &Zone,
    checkpoint: CheckpointId,
    path: InnerPath<'_>,
    work: impl FnOnce(&mut ImageBrowser) -> Result<T, ZoneError>,
) -> Result<Option<T>, ZoneError> {
    let key = (checkpoint, path.source.to_vec(), path.image.to_owned());
    let kept = KEPT.lock().as_mut().filter(|kept| kept.key == key).and_then(|kept| kept.inside.take());
    let Some(mut inside) =
        kept.map_or_else(|| ImageBrowser::open(zone, checkpoint, path, &Arc::default()), |kept| Ok(Some(kept)))?
    else {
        return Ok(None);
    };
    let done = work(&mut inside)?;
    let former = KEPT.lock().replace(Kept { key, inside: Some(inside), used: Instant::now() });
    if former.is_none() && std::thread::Builder::new().name("image".into()).spawn(close_when_idle).is_err() {
        KEPT.lock().take();
    }
    Ok(Some(done))
}

fn close_when_idle() {
    while KEPT.lock().take_if(|kept| kept.used.elapsed() >= KEPT_FOR).is_none() {
        std::thread::sleep(KEPT_FOR / 8);
    }
}
