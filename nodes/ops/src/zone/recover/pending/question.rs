//! Restoring a row may replace files, start programs, open a port, or run code from a backup. The user is asked only
//! once, so that question must name all of it.
//!
//! This file writes one [`ConsentRequest`] for each row. A step must do nothing that its request omits.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;

use zoneward_base::message::Text;
use zoneward_restore::recover::pending_items::{PendingItem, PendingItemKind, was_allowed};
use zoneward_sources::ReadingDevice;
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceRecords, LostItem, PrivateSettings};

use super::{PendingRestorePlan, steps};
use crate::text::escape::one_line;
use crate::text::units::{bytes, show_path};

/// One thing that is to be done, and the commands and addresses that this allows.
#[derive(Clone, Debug)]
pub struct ConsentRequest {
    /// The name of its row.
    pub name: String,
    pub text: Text,
    /// Pairs of an option and its value, or of a role and a person.
    pub details: Vec<(String, String)>,
}

fn detail(option: &str, text: &str) -> (String, String) {
    (option.to_owned(), one_line(text))
}

/// The option that sets a command of this purpose.
fn option_of(purpose: &str) -> String {
    match purpose {
        "snapshot" => "--snapshot-command".into(),
        "stream" => "--command".into(),
        purpose => format!("--{purpose}"),
    }
}

/// Whether restoring a lost node's console opens the port for phones.
pub(super) fn opens_port(private: &PrivateSettings) -> bool {
    private.console.as_ref().is_some_and(|console| console["lets_phones_in"] == true)
}

/// The other nodes that have backed up a row's workload, and so may have put code into it. The state does not say who
/// made the newest backup.
fn other_readers(records: &DeviceRecords, row: &PendingItem) -> Vec<String> {
    let LostItem::Content(id) = &row.item else { return Vec::new() };
    if !matches!(row.part, PendingItemKind::Project | PendingItemKind::Database | PendingItemKind::Machine) {
        return Vec::new();
    }
    let names = records.losses().filter_map(|(_, loss)| loss.other_readers.get(id)).flatten();
    BTreeSet::from_iter(names).into_iter().cloned().collect()
}

pub(super) fn wish(
    zone: &Zone,
    records: &DeviceRecords,
    rest: &PendingRestorePlan,
    row: &PendingItem,
) -> ConsentRequest {
    let state = zone.state();
    let name = one_line(&show_path(&row.name));
    let mut details = Vec::new();
    let private = rest.opened.get(&row.lost);
    match &row.item {
        LostItem::Content(id) | LostItem::Consent(id) => {
            if let Some(source) = state.sources.get(id)
                && was_allowed(ReadingDevice::of(zone), records, source)
            {
                details.extend(source.reading.access().map(|(option, text)| detail(option, text)));
                details.extend(source.reading.commands().map(|(purpose, text)| detail(&option_of(purpose), text)));
            }
        }
        LostItem::Mirror(id) => {
            if let Some(private) = private
                && let Some(settings) = private.mirrors.get(id)
            {
                let commands = [("--start", &settings.start), ("--stop", &settings.stop), ("--check", &settings.check)];
                for (option, command) in commands {
                    if let Some(command) = command {
                        details.push(detail(option, command));
                    }
                }
            }
        }
        _ => {}
    }
    let text = match row.part {
        PendingItemKind::People => {
            let console = private.and_then(|private| private.console.clone()).unwrap_or_default();
            for person in console["people"].as_array().into_iter().flatten() {
                let profile = &person["profile"];
                if let Some(role) = profile["role"].as_str()
                    && let Some(person_name) = profile["name"].as_str()
                {
                    details.push(detail(&one_line(role), person_name));
                }
            }
            if private.is_some_and(opens_port) {
                t!("restore the console accounts and passwords of {name} on this node, and open a network port for \
                     phones")
            } else {
                t!("restore the console accounts and passwords of {name} on this node")
            }
        }
        PendingItemKind::Folder => {
            t!("restore {name} in place, move aside the files that this would replace, and back it up from now on")
        }
        PendingItemKind::Project => {
            // Its own step reports a backup that cannot be read.
            let places = steps::with_application(zone, row, &Default::default(), |application, _| {
                Ok(Vec::from_iter(application.places().iter().map(|path| show_path(path.as_os_str().as_bytes()))))
            });
            let places = places.unwrap_or_default().join(", ");
            if places.is_empty() {
                t!("restore {name} into Docker")
            } else {
                t!(
                    "restore {name} into Docker and to {}, move aside the files that this would replace, and start it",
                    one_line(&places)
                )
            }
        }
        PendingItemKind::Database => {
            t!("load {name} into its server, which will run any code that the backup contains")
        }
        PendingItemKind::Machine => t!("define the virtual machine {name} with new disk image files, and start it"),
        PendingItemKind::StoreDisk => {
            t!("use up to {} in {name} for the store", bytes(steps::size_of_disk(records, row)))
        }
        PendingItemKind::Bucket => t!("restore the contents of the bucket {name}"),
        PendingItemKind::Program => t!("start and stop the program of the mirrored folder {name}"),
        PendingItemKind::Mirror => t!("keep a mirror in {name}, and move aside all other files in that folder"),
        _ => t!("back up {name} from now on"),
    };
    let devices = other_readers(records, row).join(", ");
    let text = if devices.is_empty() {
        text
    } else {
        t!("{text}. Its backup may come from another node: {}", one_line(&devices))
    };
    ConsentRequest { name: show_path(&row.name), text, details }
}
