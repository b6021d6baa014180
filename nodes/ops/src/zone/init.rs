//! `init`: creates a zone, with its first targets, its recovery kit and its retention policy.
//!
//! Without the 24 words of the kit, the backups may be unreadable after the loss of this node. So the kit is written
//! before the zone counts as created, and it must not be on a target. The policy comes last: if it fails, the zone
//! stays, and the caller must still tell the user where the kit is.

use std::path::{Path, PathBuf};

use zoneward_sectors::fsx;
use zoneward_sectors::keys::owner::RsaSize;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::init::{NewZone, TargetAccess, init_prepared};

use crate::access::kit::file::refuse_foreign;
use crate::access::kit::printing::{kit_is_apart, write_kit};
use crate::errors::Failure;
use crate::process::machine::host_name;
use crate::retention::{self, SET_STANDARD, SetRetention, standard};
use crate::targets::place::{apart, separate};
use crate::targets::{caveat, folder, missing_disk};
use crate::{OpContext, Reporter};

pub struct InitRequest<'a> {
    pub zone: NewZone,
    pub passphrase: &'a str,
    /// `None` puts the kit into the state directory.
    pub kit: Option<&'a Path>,
    /// Whether the zone gets the standard retention policy. This is asked only after the other checks have passed.
    pub has_rules: &'a dyn Fn() -> bool,
    /// Gets the zone before anything is written to its targets. If this fails, nothing is created.
    pub prepare: &'a dyn Fn(&mut Zone) -> Result<(), Failure>,
}

pub struct CreatedZone {
    pub zone: Zone,
    pub kit: PathBuf,
    /// Whether the retention policy could be set. The zone stays if not, so its kit must be named in any case.
    pub ruled: Result<(), Failure>,
}

pub const NAME: &str = "home";
pub const SECTOR_MIN: &str = "2GiB";
const SECTOR_MIN_LOG2: u8 = 31;
pub const COMPRESSION: i32 = 2;

pub fn usual(targets: Vec<TargetAccess>) -> NewZone {
    NewZone {
        name: NAME.into(),
        node_name: host_name(),
        targets,
        sector_min_log2: SECTOR_MIN_LOG2,
        zstd_level: COMPRESSION,
        rsa: RsaSize::Rsa3072,
        passphrase_on_targets: false,
    }
}

pub fn init(home: &Path, request: &InitRequest<'_>, reporter: &dyn Reporter) -> Result<CreatedZone, Failure> {
    let urls: Vec<Url> = request.zone.targets.iter().map(|t| t.url.clone()).collect();
    apart(home, &urls)?;
    for url in &urls {
        separate(url, &urls)?;
    }
    if let Some(kit) = request.kit {
        kit_is_apart(kit, &urls)?;
        refuse_foreign(kit, None)?;
    }
    for url in &urls {
        if let Url::File(at) = url {
            missing_disk::refuse_unmounted(at)?;
            folder::warn_of_doubts(reporter, url, &folder::of_place(at));
        }
    }
    let has_rules = (request.has_rules)();
    let kit = |zone: &Zone| match request.kit {
        Some(path) => path.to_owned(),
        None => zone.home.recovery_kit(),
    };
    // A file that was there before is never removed.
    let new_kit = request.kit.filter(|kit| kit.symlink_metadata().is_err());
    let made = init_prepared(home, &request.zone, request.passphrase, request.prepare, |zone, words| {
        write_kit(zone, words, &kit(zone))
    });
    // The words in the kit of a failed zone would open nothing. If the file cannot be removed, it was not written
    // either.
    if made.is_err()
        && let Some(kit) = new_kit
    {
        drop(fsx::remove_file(kit));
    }
    let mut zone = made?;
    for warning in request.zone.targets.iter().filter_map(caveat) {
        reporter.warn(&warning);
    }
    let ruled = if has_rules { set_rules(&mut zone, reporter) } else { Ok(()) };
    Ok(CreatedZone { kit: kit(&zone), zone, ruled })
}

fn set_rules(zone: &mut Zone, reporter: &dyn Reporter) -> Result<(), Failure> {
    let request = SetRetention { rules: Some(Some(standard())), auto_prune: Some(true), ..SetRetention::default() };
    let done = retention::set(&OpContext::of_zone(zone, || None), request);
    let done =
        done.map_err(|f| f.help(t!("the zone was created, but its retention policy was not set: {SET_STANDARD:t}")))?;
    for warning in &done.warnings {
        reporter.warn(warning);
    }
    Ok(())
}
