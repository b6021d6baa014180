//! Every writer's token may overwrite an object on a target server, also the owner's sealed keys. That must not destroy
//! the old content.
//!
//! So the old version is first copied to `zones/<alias>/removed/<name>.<mark>`, and stays there until its lock ends,
//! like a removed sector. At most [`REPLACED_MAX`] versions of each name are kept. A flood of puts must never push out
//! a key: at the limit the put is refused. Only the head, which changes with each backup, loses its oldest version
//! then.

use zoneward_base::ids::ZoneAlias;

use super::dir::{TakenFile, TargetDir, sync_each};
use super::{DirectoryTarget, INCOMING, OpSubject, REMOVED, names};
use crate::errors::{Op, TargetError};
use crate::limits::{OBJECT_LEN_MAX, REPLACED_MAX};
use crate::target::{ObjectName, Target};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplacedVersion {
    pub name: ObjectName,
    /// When it was replaced, in milliseconds of trusted time.
    pub mark: u64,
    pub len: u64,
}

impl ReplacedVersion {
    fn file(self) -> String {
        format!("{}.{:016x}", self.name.file_name(), self.mark)
    }
}

/// The bytes that a put adds to an account's usage, and those that it frees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageChange {
    pub taken: u64,
    pub freed: u64,
}

/// Whether the old content of an object must be kept when `new` replaces it.
fn must_keep(name: ObjectName, old: &[u8], new: &[u8], lock_ms: u64) -> bool {
    let is_locked = lock_ms > 0 && name.is_protected();
    let would_be_lost = !old.is_empty() && old != new;
    is_locked && would_be_lost
}

impl DirectoryTarget {
    /// Puts an object and keeps the version that it replaces. If too many versions of a key are kept, this is
    /// [`TargetError::Locked`] until the oldest is purged.
    pub(crate) fn put_object_keeping(
        &self,
        alias: ZoneAlias,
        name: ObjectName,
        bytes: &[u8],
        (now_ms, lock_ms): (u64, u64),
    ) -> Result<UsageChange, TargetError> {
        let _alone = self.shared.disk.objects.lock();
        let old = match self.get_object(alias, name, OBJECT_LEN_MAX) {
            Ok(old) => Some(old),
            Err(e) if e.is_not_found() => None,
            // The server never writes such a file, so it need not keep it.
            Err(TargetError::Foreign { .. } | TargetError::TooLarge { .. }) => None,
            Err(e) => return Err(e),
        };
        let mut change = UsageChange::default();
        if let Some(old) = old
            && must_keep(name, &old, bytes, lock_ms)
        {
            change = self.keep_within_limit(alias, name, &old, now_ms, lock_ms)?;
        }
        self.replace_object(alias, name, bytes)?;
        Ok(change)
    }

    fn keep_within_limit(
        &self,
        alias: ZoneAlias,
        name: ObjectName,
        content: &[u8],
        now_ms: u64,
        lock_ms: u64,
    ) -> Result<UsageChange, TargetError> {
        let mut kept = self.list_replaced(alias)?;
        kept.retain(|version| version.name == name);
        let new = ReplacedVersion { name, mark: now_ms, len: content.len() as u64 };
        for &version in &kept {
            // The same content is not kept twice. An unreadable version counts as different.
            if version.len == new.len
                && let Ok(kept_content) = self.replaced(alias, version)
                && kept_content == content
            {
                self.mark_anew(alias, version, now_ms)?;
                return Ok(UsageChange::default());
            }
        }
        let is_at_limit = kept.len() >= REPLACED_MAX;
        match kept.last() {
            Some(&oldest) if is_at_limit && name == ObjectName::Pointer => {
                self.shared.with_space(|| self.keep(alias, new, content))?;
                self.purge_replaced(alias, oldest)?;
                Ok(UsageChange { taken: new.len, freed: oldest.len })
            }
            Some(&oldest) if is_at_limit => {
                let left_ms = (oldest.mark + lock_ms).saturating_sub(now_ms);
                let what = OpSubject::Object(name, alias).to_string();
                Err(TargetError::Locked { op: Op::PutObject, what, left_s: left_ms.div_ceil(1000) })
            }
            _ => {
                self.shared.with_space(|| self.keep(alias, new, content))?;
                Ok(UsageChange { taken: new.len, freed: 0 })
            }
        }
    }

    /// Lists the kept versions of replaced objects, the newest first.
    pub(crate) fn list_replaced(&self, alias: ZoneAlias) -> Result<Vec<ReplacedVersion>, TargetError> {
        let op = Op::List;
        self.shared.check(op)?;
        let Some(dir) = self.shared.find(op, alias, Some(REMOVED))? else { return Ok(Vec::new()) };
        let place = OpSubject::Dir(REMOVED, alias);
        let mut out = Vec::new();
        for file in names(op, &place, &dir)?.into_iter().flatten() {
            let named = |n: &ObjectName| Some((*n, file.strip_prefix(n.file_name())?.strip_prefix('.')?));
            let Some((name, mark)) = ObjectName::ALL.iter().find_map(named) else { continue };
            let Ok(mark) = u64::from_str_radix(mark, 16) else { continue };
            let found = dir.file_len(&file).map_err(|e| TargetError::from_io(op, &place, e))?;
            let Some(Ok(len)) = found else { continue };
            let version = ReplacedVersion { name, mark, len };
            // Another spelling is not ours, and must never be purged.
            if version.file() == file {
                out.push(version);
            }
        }
        out.sort_unstable_by_key(|r| std::cmp::Reverse((r.mark, r.name.file_name())));
        Ok(out)
    }

    pub(crate) fn replaced(&self, alias: ZoneAlias, of: ReplacedVersion) -> Result<Vec<u8>, TargetError> {
        let op = Op::GetObject;
        self.shared.check(op)?;
        let dir = self.shared.find(op, alias, Some(REMOVED))?;
        super::content(op, OpSubject::Object(of.name, alias), dir.as_ref(), &of.file(), OBJECT_LEN_MAX)
    }

    /// Permanently deletes a kept version. The caller decides whether it may.
    pub(crate) fn purge_replaced(&self, alias: ZoneAlias, of: ReplacedVersion) -> Result<(), TargetError> {
        let op = Op::Remove;
        let io = |e| TargetError::from_io(op, OpSubject::Object(of.name, alias), e);
        self.shared.check(op)?;
        let Some(removed) = self.shared.find(op, alias, Some(REMOVED))? else { return Ok(()) };
        removed.remove(&of.file()).and_then(|()| removed.sync()).map_err(io)
    }

    /// Starts a kept version's lock again. The mark never moves back.
    fn mark_anew(&self, alias: ZoneAlias, of: ReplacedVersion, now_ms: u64) -> Result<(), TargetError> {
        let op = Op::PutObject;
        let io = |e| TargetError::from_io(op, OpSubject::Object(of.name, alias), e);
        let now = ReplacedVersion { mark: now_ms.max(of.mark), ..of };
        match self.shared.find(op, alias, Some(REMOVED))? {
            Some(removed) if now != of => into_place(&removed, &of.file(), &removed, now).map_err(io),
            _ => Ok(()),
        }
    }

    /// Writes a kept version, durably. It copies instead of renaming, so that the object exists at all times.
    fn keep(&self, alias: ZoneAlias, new: ReplacedVersion, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::PutObject;
        let what = OpSubject::Object(new.name, alias);
        let io = |e| TargetError::from_io(op, &what, e);
        let zone = self.shared.make_zone(alias).map_err(|(place, e)| TargetError::from_io(op, place, e))?;
        let incoming = zone.make(INCOMING).map_err(io)?;
        let removed = zone.make(REMOVED).map_err(io)?;
        let name = new.name.file_name();
        match incoming.take(name).map_err(io)? {
            TakenFile::Held(file, _) => super::marker::replace_content(&file, bytes).map_err(io)?,
            TakenFile::Busy => return Err(TargetError::Busy { op, what: what.to_string() }),
            TakenFile::Foreign(reason) => return Err(TargetError::Foreign { op, what: what.to_string(), reason }),
        }
        into_place(&incoming, name, &removed, new).map_err(io)?;
        sync_each(&[&removed, &zone]).map_err(io)
    }
}

/// Renames a file to the name of `new`. If that is taken, it tries the next millisecond: nothing is overwritten.
fn into_place(from: &TargetDir, name: &str, removed: &TargetDir, mut new: ReplacedVersion) -> std::io::Result<()> {
    for _ in 0..=REPLACED_MAX {
        match from.rename_new(name, removed, &new.file()) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => new.mark += 1,
            done => return done,
        }
    }
    Err(std::io::ErrorKind::AlreadyExists.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::marker::ExistingTargetPolicy;
    use zoneward_base::ids::TargetId;

    const DAY: u64 = 86_400_000;

    fn target() -> (tempfile::TempDir, DirectoryTarget, ZoneAlias) {
        let dir = tempfile::tempdir().unwrap();
        let target = DirectoryTarget::create(dir.path(), TargetId::random(), ExistingTargetPolicy::Refuse).unwrap();
        (dir, target, ZoneAlias::random())
    }

    #[test]
    fn old_content_is_kept_only_if_it_would_be_lost_and_the_server_locks() {
        for (name, old, new, lock_ms, is_kept) in [
            (ObjectName::OwnerKey, "old", "new", DAY, true),
            (ObjectName::SecondOwnerKey, "old", "", DAY, true),
            (ObjectName::Pointer, "old", "new", 1, true),
            (ObjectName::OwnerKey, "old", "old", DAY, false),
            (ObjectName::OwnerKey, "", "new", DAY, false),
            (ObjectName::OwnerKey, "old", "new", 0, false),
            (ObjectName::Addresses, "old", "new", DAY, false),
        ] {
            assert_eq!(must_keep(name, old.as_bytes(), new.as_bytes(), lock_ms), is_kept, "{name:?} {old} {new}");
        }
    }

    #[test]
    fn replaced_addresses_are_not_kept() {
        let (_dir, target, alias) = target();
        for i in 0..3 {
            let space = target.put_object_keeping(alias, ObjectName::Addresses, &[i], (i.into(), DAY));
            assert_eq!(space.unwrap(), UsageChange::default());
        }
        assert!(target.list_replaced(alias).unwrap().is_empty());
    }

    #[test]
    fn replaced_objects_are_kept_once_and_listed_newest_first() {
        let (_dir, target, alias) = target();
        let put = |bytes: &[u8], at| target.put_object_keeping(alias, ObjectName::OwnerKey, bytes, (at, DAY)).unwrap();
        assert_eq!(put(b"right", 1), UsageChange::default());
        assert_eq!(put(b"right", 2), UsageChange::default(), "the same again replaces nothing");
        assert_eq!(put(b"other", 3), UsageChange { taken: 5, freed: 0 });
        // In the same millisecond, and back: each is kept once, from the last time on.
        assert_eq!(put(b"right", 3), UsageChange { taken: 5, freed: 0 });
        assert_eq!(put(b"other", 9), UsageChange::default());
        let kept = target.versioning().replaced_objects(alias, ObjectName::OwnerKey, 100).unwrap();
        assert_eq!(kept, [b"right", b"other"]);
        assert!(target.versioning().replaced_objects(alias, ObjectName::OwnerKey, 4).unwrap().is_empty());
        assert!(target.versioning().replaced_objects(alias, ObjectName::SecondOwnerKey, 100).unwrap().is_empty());
        assert_eq!(target.list_replaced(alias).unwrap()[0].mark, 9);
        assert!(target.list_aside(alias).unwrap().is_empty(), "they are no sectors");
    }

    #[ignore = "slow"]
    #[test]
    fn many_puts_do_not_push_out_a_replaced_key() {
        let (_dir, target, alias) = target();
        let put = |name, i: usize| {
            target.put_object_keeping(alias, name, format!("{i:08}").as_bytes(), (i as u64 * 1000, DAY))
        };
        for i in 0..=REPLACED_MAX {
            put(ObjectName::OwnerKey, i).unwrap();
            put(ObjectName::Pointer, i).unwrap();
        }
        let e = put(ObjectName::OwnerKey, REPLACED_MAX + 1).unwrap_err();
        // The first was replaced after a second.
        assert!(matches!(e, TargetError::Locked { left_s, .. } if left_s == 86_400 - REPLACED_MAX as u64), "{e}");
        let kept = target.versioning().replaced_objects(alias, ObjectName::OwnerKey, 100).unwrap();
        assert_eq!((kept.len(), kept.last().unwrap().as_slice()), (REPLACED_MAX, &b"00000000"[..]));
        // Heads change all the time: there the oldest goes.
        assert_eq!(put(ObjectName::Pointer, REPLACED_MAX + 1).unwrap(), UsageChange { taken: 8, freed: 8 });
        let kept = target.versioning().replaced_objects(alias, ObjectName::Pointer, 100).unwrap();
        assert_eq!((kept.len(), kept.last().unwrap().as_slice()), (REPLACED_MAX, &b"00000001"[..]));
    }
}
