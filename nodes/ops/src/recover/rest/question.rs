//! All that a person agrees to, before the rest comes back.

use std::os::unix::ffi::OsStrExt;

use zoneward_restore::recover::not_back::{Part, Row, was_allowed};
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceRecords, Item};

use super::{Rest, steps};
use crate::escape::one_line;
use crate::units::{bytes, show_path};

/// One thing that is to be done, and the commands and addresses that this allows.
#[derive(Clone, Debug)]
pub struct Wish {
    /// Of its row.
    pub name: String,
    pub text: String,
    /// Each with its option.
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

pub(super) fn wish(zone: &Zone, records: &DeviceRecords, rest: &Rest, row: &Row) -> Wish {
    let (state, name, mut details) = (zone.state(), one_line(&show_path(&row.name)), Vec::new());
    let private = rest.opened.get(&row.lost);
    let mut is_allowed = false;
    match &row.item {
        Item::Content(id) | Item::Consent(id) => {
            for source in state.sources.get(id).filter(|source| was_allowed(state, records, row, source)).iter() {
                is_allowed = true;
                details.extend(source.reading.access().map(|(option, text)| detail(option, text)));
                details.extend(source.reading.commands().map(|(purpose, text)| detail(&option_of(purpose), text)));
            }
        }
        Item::Mirror(id) => {
            for it in private.and_then(|private| private.mirrors.get(id)).iter() {
                let all = [("--start", &it.start), ("--stop", &it.stop), ("--check", &it.check)];
                details.extend(all.into_iter().filter_map(|(option, text)| Some(detail(option, text.as_ref()?))));
            }
        }
        _ => {}
    }
    let text = match row.part {
        Part::People => {
            let console = private.and_then(|private| private.console.clone()).unwrap_or_default();
            let people = console["people"].as_array().into_iter().flatten().map(|person| &person["profile"]);
            details.extend(people.filter_map(|it| Some(detail(&one_line(it["role"].as_str()?), it["name"].as_str()?))));
            format!("let the people and passwords of {name} sign in here")
        }
        Part::Folder if is_allowed || row.lost == zone.node() => {
            format!("restore {name} in place, and back it up from now on")
        }
        Part::Folder => format!("restore {name} in place"),
        Part::Project => {
            // Its own step reports a backup that cannot be read.
            let places = steps::with_application(zone, row, &Default::default(), |application, _| {
                Ok(Vec::from_iter(application.places().iter().map(|path| show_path(path.as_os_str().as_bytes()))))
            });
            match places.unwrap_or_default().join(", ") {
                places if places.is_empty() => format!("restore {name} into Docker"),
                places => format!("restore {name} into Docker and to {}, and start it", one_line(&places)),
            }
        }
        Part::Database => format!("load {name} into its server"),
        Part::Machine => format!("define the machine {name} with new files for its disks, and start it"),
        Part::StoreDisk => format!("use up to {} in {name} for the store", bytes(steps::size_of_disk(records, row))),
        Part::Bucket => format!("fill the bucket {name}"),
        Part::Program => format!("start and stop the program of the mirrored folder {name}"),
        Part::Mirror => format!("keep a mirror in {name}"),
        _ => format!("back up {name} from now on"),
    };
    Wish { name: show_path(&row.name), text, details }
}
