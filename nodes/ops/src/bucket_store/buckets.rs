//! The store's buckets and their keys, and the steps that need a backup of all their objects.

use std::path::Path;

use zoneward_actors::services::garage::engine::buckets::{BucketContent, key_of, new_key};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::{StoreChange, is_bucket_name};
use zoneward_model::sources::names::dfs_path;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_targets::Credentials;

use super::{StoreObserver, change, has_buckets, known, refused, wait};
use crate::errors::{Failure, table};
use crate::sources::{self, AddSource, IfKnown, SharedPath, SourceReaders, SourceSettings};
use crate::text::units::{count, shown};
use crate::{OpContext, OpOutcome};

fn require_bucket(state: &State, name: &str) -> Result<(), Failure> {
    match known(state)?.buckets.contains_key(name) {
        true => Ok(()),
        false => Err(refused(t!("the store has no bucket {name:?}")).help("zoneward store ls shows it")),
    }
}

/// Writes a key into a new file, which goes again if `then` fails. Another file there may hold the only copy of a key.
fn with_key_file(path: &Path, key: &Credentials, then: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    let unwritten = |e: std::io::Error| {
        Failure::new(table::STORE_FAILED, t!("cannot write the key to {}", shown(path)))
            .why(Text::of(&e))
            .help("choose a file that does not exist yet; nothing was changed")
    };
    let file = fsx::create_new(path, 0o600).map_err(unwritten)?;
    let written = fsx::write_all_at(&file, &key.to_json(), 0).and_then(|()| fsx::sync(&file));
    written.map_err(unwritten).and_then(|()| then()).inspect_err(|_| {
        zoneward_zone::util::log::dropped("remove the file of an unused key", fsx::remove_file(path));
    })
}

/// Waits until the engines have followed a change of buckets. Returns a warning if they cannot yet.
fn await_engines(cx: &OpContext, watch: &StoreObserver) -> Result<Vec<Text>, Failure> {
    match wait(cx, watch, has_buckets) {
        Ok(()) => Ok(Vec::new()),
        Err(e) if e.is(table::INTERRUPTED) => Err(e),
        Err(_) => Ok(vec![t!("this takes effect once the store is running: zoneward store ls")]),
    }
}

/// Makes a bucket with a key of its own, and a source that backs it up. With `key_file`, it returns once that key
/// works.
pub fn add_bucket(
    cx: &OpContext,
    name: &str,
    key_file: Option<&Path>,
    watch: &StoreObserver,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.confirmed_state()?;
    let path = dfs_path(name);
    if !is_bucket_name(name) {
        return Err(Failure::new(table::BAD_DFS_NAME, t!("{name:?} is not a valid bucket name")).why(
            "it must have 3 to 63 lowercase letters, digits and hyphens, and must not start or end with a hyphen",
        ));
    }
    if known(&state)?.buckets.contains_key(name) {
        return Err(refused(t!("the store already has a bucket {name}"))
            .help(t!("zoneward store bucket key {name} --credentials-file FILE writes its key")));
    }
    if state.policy.names.contains_key(name) {
        return Err(refused(t!("{path} already refers to something else"))
            .help("choose another name; zoneward dfs ls lists those in use"));
    }
    let (key, credentials) = cx.read_zone(|zone| Ok(new_key(zone, name)))?;
    let put = || change(cx, StoreChange::PutBucket { name: name.to_owned(), credentials }).map(drop);
    match key_file {
        Some(file) => with_key_file(file, &key, put)?,
        None => put()?,
    }
    let OpOutcome { value: added, mut warnings } = sources::add(
        cx,
        AddSource {
            id: SourceId::random(),
            path: path.clone().into(),
            readers: SourceReaders::Default,
            settings: SourceSettings::default(),
            if_known: IfKnown::Change,
            shared_path: SharedPath::Literal,
            dry_run: false,
        },
    )?;
    if !state.policy.schedules.values().any(|schedule| schedule.backs_up(&added.source)) {
        warnings.push(t!("no schedule backs up {path}: zoneward schedule ls"));
    }
    if key_file.is_some() {
        warnings.extend(await_engines(cx, watch)?);
    }
    Ok(OpOutcome::with_warnings((), warnings))
}

/// Writes a bucket's key. With `renew` it is a new one, and the old one stops working.
pub fn write_key(
    cx: &OpContext,
    name: &str,
    key_file: &Path,
    renew: bool,
    watch: &StoreObserver,
) -> Result<OpOutcome<()>, Failure> {
    let state = if renew { cx.confirmed_state()? } else { cx.state() };
    require_bucket(&state, name)?;
    if !renew {
        let key = cx.read_zone(|zone| Ok(key_of(&state, zone.keys(), name)?))?;
        return with_key_file(key_file, &key, || Ok(())).map(OpOutcome::new);
    }
    let (key, credentials) = cx.read_zone(|zone| Ok(new_key(zone, name)))?;
    with_key_file(key_file, &key, || {
        change(cx, StoreChange::PutBucket { name: name.to_owned(), credentials }).map(drop)
    })?;
    Ok(OpOutcome::with_warnings((), await_engines(cx, watch)?))
}

/// The objects of a bucket, if the newest backup has them all.
fn saved(cx: &OpContext, name: &str, watch: &StoreObserver) -> Result<BucketContent, Failure> {
    let content = cx.read_zone(|zone| Ok(BucketContent::of(zone, name, watch.stop.clone())?))?;
    if content.unsaved > 0 {
        let path = dfs_path(name);
        let failure = refused(t!("objects in {path} that are not backed up: {}", count(content.unsaved)))
            .help(t!("stop the programs that use it, then: zoneward backup {path}"));
        return Err(match cx.state().source_of_bucket(name).is_some_and(|source| !source.excludes.is_empty()) {
            true => failure.why("its source excludes some objects, so those are never backed up"),
            false => failure,
        });
    }
    Ok(content)
}

/// Deletes a bucket with its objects and its source. Its backups stay. Returns the number of objects.
pub fn remove_bucket(
    cx: &OpContext,
    name: &str,
    apply: bool,
    watch: &StoreObserver,
) -> Result<OpOutcome<u64>, Failure> {
    let state = cx.confirmed_state()?;
    require_bucket(&state, name)?;
    let is_made = known(&state)?.buckets.get(name).is_some_and(Option::is_some);
    let content = if is_made { Some(saved(cx, name, watch)?) } else { None };
    let objects = content.as_ref().map_or(0, |content| content.objects);
    if !apply {
        return Ok(OpOutcome::new(objects));
    }
    let is_emptied = match content {
        Some(content) => content.delete()?,
        None => true,
    };
    if !is_emptied {
        let path = dfs_path(name);
        return Err(refused(t!("a program is still writing to {path}, so the bucket was not removed")).help(t!(
            "stop that program. To restore the objects that were deleted: zoneward restore latest {path} --in-place"
        )));
    }
    let mut warnings = Vec::new();
    for source in state.sources.values().filter(|source| source.name().dfs_name() == Some(name)) {
        warnings.extend(sources::remove(cx, source.id, None)?.warnings);
    }
    change(cx, StoreChange::RemoveBucket { name: name.to_owned() })?;
    Ok(OpOutcome::with_warnings(objects, warnings))
}

/// Begins a new store with another number of copies, because Garage cannot change it. `lose`: also without a backup.
pub fn set_copies(
    cx: &OpContext,
    copies: u8,
    apply: bool,
    lose: bool,
    watch: &StoreObserver,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.confirmed_state()?;
    let store = known(&state)?;
    if store.copies == copies {
        return Err(refused("the store already has this number of copies").help("zoneward store ls shows it"));
    }
    for (name, _) in store.buckets.iter().filter(|(_, id)| id.is_some() && !lose) {
        saved(cx, name, watch).map_err(|e| match e.help {
            None => e.help("if the store is permanently lost, --lose-copies skips this check"),
            Some(_) => e,
        })?;
    }
    if apply {
        change(cx, StoreChange::Anew { copies })?;
    }
    Ok(OpOutcome::new(()))
}
