//! Turns objects into entries of a catalog, and back. `docs/dev/format.md` has the rules.

use zoneward_sectors::crypto::sha256;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, Stamp};
use zoneward_targets::objects::Object;

use crate::kinds::shared::names::escaped;

/// The prefix of each attribute's name. A header's name follows, or [`KEY`].
const ATTRIBUTE: &str = "user.s3.";
const KEY: &str = "key";

/// The path of an object, and whether it only marks a folder. `is_displaced`: a folder has its name.
pub(super) fn path_of(object: &Object, is_displaced: bool) -> (String, bool) {
    let is_folder = object.size == 0 && (object.key.is_empty() || object.key.ends_with('/'));
    let mut names: Vec<&str> = object.key.split('/').collect();
    let last = names.pop();
    let file = if is_folder { None } else { last.map(|name| escaped(name, b'f', is_displaced)) };
    let folders = names.into_iter().map(|name| escaped(name, b'd', false));
    (folders.chain(file).collect::<Vec<_>>().join("/"), is_folder)
}

/// The number that stands for an object's ETag, in the place of an inode.
fn version(object: &Object) -> u64 {
    u64::from_be_bytes(sha256(&[object.etag.as_bytes()]).0.first_chunk().copied().unwrap_or_default()) >> 11
}

/// A folder that only keys imply has no object.
pub(super) fn meta_of(object: Option<&Object>, is_folder: bool) -> Meta {
    let (kind, mode) = if is_folder { (EntryKind::Dir, 0o700) } else { (EntryKind::File, 0o600) };
    let (size, ino, ms) = object.map_or((0, 0, 0), |o| (if is_folder { 0 } else { o.size }, version(o), o.modified_ms));
    let mtime = Stamp { secs: ms.div_euclid(1000), nanos: ms.rem_euclid(1000) as u32 * 1_000_000 };
    let uid = rustix::process::geteuid().as_raw();
    let gid = rustix::process::getegid().as_raw();
    Meta { kind, mode, uid, gid, mtime, ctime: mtime, ino, nlink: 1, size, rdev: (0, 0) }
}

pub(super) fn entry_of(path: Vec<u8>, object: Option<&Object>, is_folder: bool) -> Entry {
    let key = object.filter(|o| is_folder || o.key.as_bytes() != path).map(|o| (KEY, o.key.as_bytes()));
    let headers = object.into_iter().flat_map(|o| &o.headers).map(|(name, value)| (&**name, &**value));
    let mut xattrs: Vec<_> =
        headers.chain(key).map(|(name, value)| ([ATTRIBUTE, name].concat().into_bytes(), value.to_vec())).collect();
    xattrs.sort();
    Entry {
        path,
        meta: meta_of(object, is_folder),
        xattrs,
        link: Vec::new(),
        extents: Default::default(),
        unsteady: false,
        form: Default::default(),
    }
}

/// The object that an entry stands for, without its ETag.
pub fn object_of(entry: &Entry) -> Option<Object> {
    let header = |(name, value): &(Vec<u8>, Vec<u8>)| {
        Some((str::from_utf8(name).ok()?.strip_prefix(ATTRIBUTE)?.to_owned(), value.clone()))
    };
    let mut headers: Vec<_> = entry.xattrs.iter().filter_map(header).collect();
    let key = headers.extract_if(.., |(name, _)| name == KEY).next().map(|(_, key)| key);
    let key =
        String::from_utf8(key.or_else(|| (entry.meta.kind == EntryKind::File).then(|| entry.path.clone()))?).ok()?;
    let modified_ms =
        entry.meta.mtime.secs.saturating_mul(1000).saturating_add(i64::from(entry.meta.mtime.nanos / 1_000_000));
    Some(Object { key, size: entry.meta.size, etag: String::new(), modified_ms, headers })
}

/// Whether an object has the ETag that an entry was stored with.
pub fn has_etag_of(object: &Object, entry: &Entry) -> bool {
    !object.etag.is_empty() && version(object) == entry.meta.ino
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_key_has_a_sound_path_of_its_own_and_comes_back(
            keys in proptest::collection::btree_set("(/|\\.|a|\\x00|ä{130}|%%0{32}){0,5}", 1..20),
            size in 0..2u64,
            is_displaced: bool,
        ) {
            let mut paths = std::collections::BTreeSet::new();
            for key in keys {
                let object = Object { key, size, headers: vec![("x-amz-meta-key".into(), b"v".into())], ..Object::default() };
                let (path, is_folder) = path_of(&object, is_displaced);
                let is_sound = |name: &str| !matches!(name, "" | "." | "..") && name.len() <= 255 && !name.contains('\0');
                prop_assert!((is_folder && path.is_empty()) || path.split('/').all(is_sound), "{path:?}");
                prop_assert!(paths.insert((path.clone(), is_folder)));
                prop_assert_eq!(object_of(&entry_of(path.into(), Some(&object), is_folder)), Some(object));
            }
        }
    }
}
