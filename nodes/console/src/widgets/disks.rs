//! The list from which a plugged-in disk is picked.

use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_ops::targets::disks::{AttachedDisk, MountState};
use zoneward_ops::text::units::bytes;

use crate::PageRequest;
use crate::widgets::parts::{StatusColor, english, name, state};

/// A live section. `pick` draws the control of a disk that is mounted.
pub fn list(v: &PageRequest, disks: &Result<Vec<AttachedDisk>, Text>, pick: impl Fn(&AttachedDisk) -> Html) -> Html {
    html! {
        section #disks data-live {
            h2 { (say!(v, "Disks on this computer")) }
            @match disks {
                Err(why) => p.card { (say!(v, "The disks cannot be listed: ")) (english(v, why)) },
                Ok(all) if all.is_empty() => p.card { (say!(v, "Plug in a disk and it will appear here.")) },
                Ok(all) => @for disk in all { div.card.last {
                    div { p { strong { (name(&disk.name)) } } (about(v, disk)) }
                    @if disk.point().is_some() { (pick(disk)) }
                } },
            }
        }
    }
}

fn about(v: &PageRequest, disk: &AttachedDisk) -> Html {
    let size = bytes(disk.size_bytes);
    html! {
        @match disk.state {
            MountState::Mounted { free_bytes: Some(free), .. } => p.hush { (say!(v, "{free} of {size} free", free = bytes(free))) },
            MountState::Mounted { .. } => p.hush { (size) },
            MountState::NotMounted => p { (state(StatusColor::Warn, say!(v,
                "This disk ({size}) is plugged in, but not mounted. Click it in your file manager to mount it."))) },
            MountState::Blank => p { (state(StatusColor::Warn, say!(v,
                "This disk ({size}) is not formatted. Format it with your system's disk utility."))) },
        }
    }
}

#[cfg(test)]
pub fn examples() -> Vec<AttachedDisk> {
    let disk = |name: &str, state| AttachedDisk { name: name.into(), size_bytes: 2 << 40, state };
    let mounted = MountState::Mounted { point: "/media/ann/Elements".into(), free_bytes: Some(1800 << 30) };
    vec![disk("Elements", mounted), disk("Portable", MountState::NotMounted), disk("/dev/sdc", MountState::Blank)]
}
