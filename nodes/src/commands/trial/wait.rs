//! The waits of `try --zone`. Each ends on timeout or Ctrl-C.

use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::duration;

use super::failed;

const LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);

/// Polls until `look` finds something. `missed` is the error if it never does.
pub(super) fn wait_for<T>(missed: &Text, mut look: impl FnMut() -> Result<Option<T>, Failure>) -> Result<T, Failure> {
    let begun = Instant::now();
    loop {
        if zoneward_ops::process::interrupt::is_set() {
            return Err(Failure::new(table::INTERRUPTED, "interrupted"));
        }
        if let Some(found) = look()? {
            return Ok(found);
        }
        if begun.elapsed() > LIMIT {
            return Err(failed(missed, t!("the trial waited for {}", duration(LIMIT.as_secs_f64()))));
        }
        std::thread::sleep(PAUSE);
    }
}
