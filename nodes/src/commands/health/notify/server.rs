//! The channels of a target server.

use std::path::Path;

use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::notifications::alerts::ServerNotifier;
use zoneward_ops::notifications::channels::delivery_state::DeliveryFile;
use zoneward_ops::process::machine::host_name;
use zoneward_sectors::fsx;

use crate::cli::ServeArgs;
use crate::daemon::day;
use crate::output::Out;

/// A weekend without a backup is no reason to worry.
const SILENT_DAYS: u32 = 3;

pub(super) fn shelf(data: &Path) -> Result<DeliveryFile, Failure> {
    let shelf = DeliveryFile::of_server(data);
    if matches!(shelf.folder().try_exists(), Ok(false)) {
        return Err(Failure::new(table::NO_SERVER_DATA, t!("no target server keeps its data in {}", data.display()))
            .help("specify the folder that zoneward target serve uses as --data, and start the server once"));
    }
    // The server's user must be able to read what root adds.
    fsx::file_owner::follow(data, ".");
    Ok(shelf)
}

/// Prepares the rounds of `target serve`.
pub fn watch(out: Out, a: &ServeArgs) -> Result<ServerNotifier, Failure> {
    let shelf = DeliveryFile::of_server(&a.data);
    if a.silent_days.is_some() && shelf.read().is_ok_and(|book| book.live().next().is_none()) {
        let data = typed(&a.data.to_string_lossy());
        out.warn(t!(
            "no notifications about inactive accounts are set up yet: zoneward notify --data {data} add --help"
        ));
    }
    Ok(ServerNotifier::new(shelf, host_name(), a.silent_days.unwrap_or(SILENT_DAYS), day::length_ms(day::OF_NOTICES)?))
}
