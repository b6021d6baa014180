//! The smallest complete target: it keeps everything in memory, and has no optional feature.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_base::limits::CLASS_LOG2_MAX;

use super::{CheckOutcome, report, run};
use crate::errors::{Op, TargetError};
use crate::limits::SECTOR_LEN_MAX;
use crate::target::{
    BeginOptions, Capabilities, IncomingSector, JournalSupport, ObjectName, SectorListing, Target, TargetReader,
    in_range, object_fits,
};

type Key = (ZoneAlias, CopyId);

#[derive(Default)]
struct Store {
    sealed: BTreeMap<Key, Vec<u8>>,
    incoming: BTreeMap<Key, Vec<u8>>,
    /// The sectors that have a writer.
    busy: BTreeSet<Key>,
    objects: BTreeMap<(ZoneAlias, &'static str), Vec<u8>>,
}

#[derive(Clone, Default)]
struct MemoryTarget(Arc<Mutex<Store>>);

impl Target for MemoryTarget {
    fn id(&self) -> TargetId {
        TargetId([1; 16])
    }

    fn describe(&self) -> String {
        "memory://".into()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            fixed_sectors: false,
            max_class_log2: CLASS_LOG2_MAX,
            resume: true,
            direct_write: true,
            ordered_write: true,
            free_bytes: None,
            proves: false,
            journals: JournalSupport::None,
        }
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, _: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        let key = (alias, copy);
        let mut store = self.0.lock();
        if !store.busy.insert(key) {
            return Err(TargetError::Busy { op: Op::Open, what: copy.to_string() });
        }
        let offset = store.incoming.entry(key).or_default().len() as u64;
        Ok(Box::new(Writer { target: self.clone(), key, offset }))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.open(alias, copy)?.abandon()
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        Ok(self.0.lock().incoming.keys().filter(|(zone, _)| *zone == alias).map(|(_, copy)| *copy).collect())
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        match self.0.lock().sealed.get(&(alias, copy)) {
            Some(bytes) => Ok(Box::new(Reader(bytes.clone()))),
            None => Err(TargetError::NotFound { op: Op::Read, what: copy.to_string() }),
        }
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let store = self.0.lock();
        let own = store.sealed.iter().filter(|((zone, _), _)| *zone == alias);
        Ok(SectorListing { sectors: own.map(|((_, copy), bytes)| (*copy, bytes.len() as u64)).collect(), foreign: 0 })
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        let store = self.0.lock();
        let mut zones = BTreeSet::from_iter(store.sealed.keys().map(|(zone, _)| *zone));
        zones.extend(store.objects.keys().map(|(zone, _)| *zone));
        Ok(Vec::from_iter(zones))
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.0.lock().sealed.remove(&(alias, copy));
        Ok(())
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        object_fits(name.file_name(), bytes.len() as u64)?;
        self.0.lock().objects.insert((alias, name.file_name()), bytes.to_vec());
        Ok(())
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        let op = Op::GetObject;
        let what = name.file_name().to_owned();
        match self.0.lock().objects.get(&(alias, name.file_name())) {
            None => Err(TargetError::NotFound { op, what }),
            Some(bytes) if bytes.len() as u64 <= limit => Ok(bytes.clone()),
            Some(bytes) => Err(TargetError::TooLarge { op, what, len: bytes.len() as u64, limit }),
        }
    }
}

struct Writer {
    target: MemoryTarget,
    key: Key,
    offset: u64,
}

impl IncomingSector for Writer {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let len = offset.saturating_add(bytes.len() as u64);
        if len > SECTOR_LEN_MAX {
            return Err(TargetError::TooLarge {
                op: Op::Write,
                what: self.key.1.to_string(),
                len,
                limit: SECTOR_LEN_MAX,
            });
        }
        let mut store = self.target.0.lock();
        let written = store.incoming.entry(self.key).or_default();
        written.resize(written.len().max(len as usize), 0);
        written[offset as usize..len as usize].copy_from_slice(bytes);
        Ok(())
    }

    fn seal(self: Box<Self>, expected: u64) -> Result<(), TargetError> {
        let store = &mut *self.target.0.lock();
        let found = store.sealed.get(&self.key).unwrap_or(&store.incoming[&self.key]).len() as u64;
        if found != expected {
            return Err(TargetError::WrongLength { op: Op::Seal, what: self.key.1.to_string(), expected, found });
        }
        store.sealed.entry(self.key).or_insert(store.incoming.remove(&self.key).unwrap());
        Ok(())
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        self.target.0.lock().incoming.remove(&self.key);
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.target.0.lock().busy.remove(&self.key);
    }
}

struct Reader(Vec<u8>);

impl TargetReader for Reader {
    fn len(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        in_range("a sector", offset, buf.len() as u64, self.len())?;
        buf.copy_from_slice(&self.0[offset as usize..][..buf.len()]);
        Ok(())
    }
}

#[test]
fn the_required_methods_are_enough_to_pass() {
    let target = MemoryTarget::default();
    let results = run(&|| Box::new(target.clone()));
    assert!(!results.iter().any(|result| matches!(result.outcome, CheckOutcome::Failed(_))), "{}", report(&results));
    let skipped = results.iter().filter(|result| result.outcome != CheckOutcome::Passed);
    assert_eq!(skipped.count(), super::journals::CHECKS.len(), "{}", report(&results));
}
