//! After a disaster, the zone's own store must have its disks and buckets again before objects can be restored into it.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use zoneward_actors::services::garage::StoreCensus;
use zoneward_restore::recover::pending_items::PendingItem;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::locations::Locations;
use zoneward_zone::util::clock::now_ms;

use super::{Steps, path_of, size_of_disk, source_of};
use crate::bucket_store::{self, DiskRequest, NewDisk};
use crate::errors::{Failure, table};
use crate::text::units::show_path;

const STORE_WAIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);

impl Steps<'_> {
    pub(super) fn disk(&mut self, row: &PendingItem) -> Result<(), Failure> {
        let home = self.zone.home.dir();
        let new = NewDisk {
            path: path_of(&row.name).to_owned(),
            size: Some(size_of_disk(&DeviceRecords::read(home), row)),
            reserve: None,
        };
        let seen =
            crate::health::observations::seen(self.zone, self.heir.daemon().as_ref(), &Locations::load(home), now_ms());
        let plan = self.operate(|cx| {
            bucket_store::DiskChangePlan::of(cx, &seen, &DiskRequest { new: Some(new), old: None, lose: false })
        })?;
        self.operate(|cx| plan.apply(cx))
    }

    /// Waits until the zone's own store has made a row's bucket. `false` while the store cannot run.
    pub(super) fn await_store(&mut self, row: &PendingItem) -> Result<bool, Failure> {
        let source = source_of(self.zone, row)?;
        let name = show_path(&row.name);
        let since = Instant::now();
        let bucket =
            self.zone.state().bucket_of(&source.path).and_then(|it| it.in_store()).unwrap_or_default().to_owned();
        let lacks_disks = match self.zone.state().bucket_store() {
            Some(store) => store.lacks() > 0,
            None => true,
        };
        if lacks_disks {
            self.heir.warn(&t!("{name} is waiting until enough nodes have a disk of the store"));
            return Ok(false);
        }
        let runs_store = self.heir.daemon().is_some_and(|status| status.services.contains_key("garage"));
        if !runs_store {
            self.heir.warn(&t!("{name} is waiting for the daemon, which runs the store"));
            return Ok(false);
        }
        loop {
            self.zone.refresh();
            let state = self.zone.state();
            let reports = self.heir.daemon().map(|status| status.reports).unwrap_or_default();
            let is_made = match state.bucket_store() {
                Some(store) => matches!(store.buckets.get(&bucket), Some(Some(_))),
                None => false,
            };
            if is_made && StoreCensus::of(state, &reports, now_ms()).buckets.contains_key(&*bucket) {
                return Ok(true);
            }
            if crate::process::interrupt::stop().load(Ordering::Relaxed) {
                return Err(Failure::new(table::INTERRUPTED, "interrupted"));
            }
            if since.elapsed() > STORE_WAIT {
                return Err(Failure::new(table::TOOL_FAILED, t!("the store has not created the bucket {name} yet"))
                    .help("zoneward store ls shows why"));
            }
            std::thread::sleep(POLL);
        }
    }
}
