//! The address of a target as a user gives it, and where a target must not be.

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;
use zoneward_sources::kinds::bucket;
use zoneward_targets::{S3Url, Url};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{real, target_around};
use zoneward_zone::mounts::probe::refuse_silent;

use crate::OpContext;
use crate::errors::{Failure, table};
use crate::text::units::show_path;
use crate::zone::feature_level::require_level;

pub fn parse_url(text: &str) -> Result<Url, Failure> {
    if zoneward_targets::code::is_code(text) {
        // The message does not quote the code, which may carry credentials.
        return Err(Failure::new(table::TARGET_CODE_MISPLACED, "a target code cannot be used here")
            .help("specify the target's URL here. A target code works only with zoneward target add -"));
    }
    Url::parse_or_path(text).map(Url::worked_out).map_err(|e| {
        // A URL that is refused may hold a password: standard error often ends in a log.
        let secret = text.contains("://") && text.contains(['@', '?', '#']);
        let what = if secret { t!("this is not a target") } else { t!("{text:?} is not a target") };
        Failure::new(table::BAD_TARGET_URL, what)
            .why(Text::of(&e))
            .help("specify a folder as /mnt/backup or file:///mnt/backup; see docs/targets/targets.md for server URLs")
    })
}

/// Refuses a location that overlaps the state directory, another target, a disk of the store or a bucket that is a
/// source. `moved` is the target that is to be there, if the zone has it.
pub(super) fn check_place(cx: &OpContext, url: &Url, moved: Option<TargetId>) -> Result<(), Failure> {
    check_answers(cx, url)?;
    let state = cx.state();
    if let Url::S3(url) = url {
        check_level(&state, url)?;
    }
    if let Some(source) = state
        .sources
        .values()
        .find(|s| bucket::overlaps(&state, &s.path, url) || zoneward_sources::kinds::remote::overlaps(s, url))
    {
        let text = t!("the target overlaps the source {}", show_path(&source.path));
        return Err(Failure::new(table::TARGETS_NESTED, text)
            .help("choose another folder for one of them")
            .in_field("/address"));
    }
    let folder = if let Url::File(folder) = url { Some(real(folder)) } else { None };
    let meets = |disk: &&str| folder.as_ref().is_some_and(|f| f.starts_with(disk) || Path::new(disk).starts_with(f));
    if let Some(disk) = state.store_folders(cx.me()).find(meets) {
        return Err(Failure::new(table::TARGETS_NESTED, t!("the target overlaps the store's disk {disk}"))
            .help("choose another folder for one of them")
            .in_field("/address"));
    }
    let others = state.targets.values().filter(|t| Some(t.id) != moved);
    let others: Vec<Url> = others.filter_map(|t| t.url.parse().ok()).collect();
    apart(cx.home(), std::slice::from_ref(url))
        .and_then(|()| separate(url, &others))
        .map_err(|f| f.in_field("/address"))
}

/// Refuses a URL that nodes of an earlier release could not parse.
pub(crate) fn check_level(state: &State, url: &S3Url) -> Result<(), Failure> {
    if url.has_own_domain { require_level(state, 7) } else { Ok(()) }
}

/// Refuses a folder on an unresponsive share: any access would hang forever.
pub(super) fn check_answers(cx: &OpContext, url: &Url) -> Result<(), Failure> {
    let Url::File(folder) = url else { return Ok(()) };
    refuse_silent(folder, &|_| true, true, &cx.stop())
        .map_err(|e| Failure::from(ZoneError::from(e)).in_field("/address"))
}

/// Refuses a state directory in a target, because a state directory keeps keys in the clear. Refuses a target in a
/// state directory, because both would be lost together.
pub fn apart(home: &Path, targets: &[Url]) -> Result<(), Failure> {
    for url in targets {
        if let Url::File(folder) = url
            && real(folder).starts_with(real(home))
        {
            return Err(Failure::new(
                table::HOME_OVERLAPS_TARGET,
                t!("the target {} is inside the state directory", folder.display()),
            )
            .why("if the state directory were lost, the backups would be lost with it")
            .help("choose another folder for one of them"));
        }
    }
    match target_around(home, targets) {
        None => Ok(()),
        Some(target) => Err(Failure::new(
            table::HOME_OVERLAPS_TARGET,
            t!("the state directory {} is inside a target", home.display()),
        )
        .why(t!("anyone with access to {} would have both the zone's keys and its backups", target.display()))
        .help("choose another folder for one of them")),
    }
}

/// Refuses nested targets.
pub fn separate(new: &Url, others: &[Url]) -> Result<(), Failure> {
    let folder = |url: &Url| match url {
        Url::File(folder) => Some(real(folder)),
        _ => None,
    };
    let Some(at) = folder(new) else { return Ok(()) };
    let nested = |o: &PathBuf| *o != at && (o.starts_with(&at) || at.starts_with(o));
    match others.iter().filter_map(folder).find(nested) {
        None => Ok(()),
        Some(other) => {
            let text = t!("the targets {} and {} overlap: one is inside the other", at.display(), other.display());
            Err(Failure::new(table::TARGETS_NESTED, text)
                .why("copies on both would be lost together")
                .help("choose another folder for one of them"))
        }
    }
}
