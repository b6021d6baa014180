//! The wrapper around any target. It adds the target's name to its errors, because a zone has several targets, or it
//! puts the calls that move content under a [`Flow`].

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_base::ids::{CopyId, Digest, TargetId, ZoneAlias};

use crate::errors::TargetError;
use crate::target::{
    BeginOptions, Capabilities, Challenge, Connection, IncomingSector, JournalSupport, Journals, ObjectName,
    ParityWork, Protection, ProtectionReport, RepairedFile, SectorListing, Target, TargetReader, Upkeep, Versioning,
};
use crate::transfer::rate_limit::{Flow, GovernedIncoming, GovernedReader, read_paced};

struct Wrapped {
    /// Added to errors that lack it.
    url: String,
    flow: Flow,
    inner: Arc<dyn Target>,
}

impl Wrapped {
    fn say<V>(&self, result: Result<V, TargetError>) -> Result<V, TargetError> {
        result.map_err(|e| e.on(&self.url))
    }
}

/// A writer or a reader, with the URL that is added to its errors.
struct Named<T: ?Sized> {
    url: String,
    inner: Box<T>,
}

impl<T: ?Sized> Named<T> {
    fn say<V>(&self, result: Result<V, TargetError>) -> Result<V, TargetError> {
        result.map_err(|e| e.on(&self.url))
    }
}

/// Names a target in all its errors, and in those of its writers and readers.
pub fn named(target: impl Target + 'static) -> Box<dyn Target> {
    Box::new(Wrapped { url: target.describe(), flow: Flow::default(), inner: Arc::new(target) })
}

impl Flow {
    /// The same target, with its sectors and journals under this flow. Of two flows around a target, the outer one
    /// counts. Its errors stay as they are.
    pub fn govern(&self, target: Arc<dyn Target>) -> Arc<dyn Target> {
        Arc::new(Wrapped { url: String::new(), flow: self.clone(), inner: target })
    }
}

impl Target for Wrapped {
    fn id(&self) -> TargetId {
        self.inner.id()
    }

    fn describe(&self) -> String {
        self.inner.describe()
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        let begun = self.say(self.flow.enter(|| self.inner.begin(alias, copy, how)))?;
        let inner = Box::new(GovernedIncoming::new(self.flow.clone(), begun));
        Ok(Box::new(Named::<dyn IncomingSector> { url: self.url.clone(), inner }))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.say(self.inner.discard_incoming(alias, copy))
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        self.say(self.inner.list_incoming(alias))
    }

    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        self.say(self.inner.len(alias, copy))
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let reader = self.say(self.flow.enter(|| self.inner.reader(alias, copy)))?;
        let inner = Box::new(GovernedReader { flow: self.flow.clone(), inner: reader });
        Ok(Box::new(Named::<dyn TargetReader> { url: self.url.clone(), inner }))
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        self.say(self.inner.list(alias))
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        self.say(self.inner.list_zones())
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.say(self.inner.remove(alias, copy))
    }

    fn remove_all(&self, alias: ZoneAlias, copies: &[CopyId]) -> Result<(), TargetError> {
        self.say(self.inner.remove_all(alias, copies))
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        self.say(self.inner.put_object(alias, name, bytes))
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        self.say(self.inner.get_object(alias, name, limit))
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self
    }

    fn versioning(&self) -> &dyn Versioning {
        self
    }

    fn connection(&self) -> &dyn Connection {
        self.inner.connection()
    }
}

impl Journals for Wrapped {
    fn support(&self) -> JournalSupport {
        self.inner.journals().support()
    }

    fn append(&self, alias: ZoneAlias, id: CopyId, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        self.say(self.flow.enter(|| self.inner.journals().append(alias, id, offset, bytes)))
    }

    fn lengths(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
        self.say(self.inner.journals().lengths(alias))
    }

    fn read(&self, alias: ZoneAlias, id: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        self.say(read_paced(&self.flow, buf, offset, |piece, at| self.inner.journals().read(alias, id, at, piece)))
    }

    fn delete(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError> {
        self.say(self.inner.journals().delete(alias, id))
    }
}

impl Upkeep for Wrapped {
    fn lacks_parity(&self, alias: ZoneAlias, copy: CopyId) -> Result<bool, TargetError> {
        self.say(self.inner.upkeep().lacks_parity(alias, copy))
    }

    fn parity(&self, alias: ZoneAlias, work: ParityWork) -> Result<Vec<RepairedFile>, TargetError> {
        self.say(self.inner.upkeep().parity(alias, work))
    }

    fn reserve_for(&self, alias: ZoneAlias, system_len: u64) -> Result<(), TargetError> {
        self.say(self.inner.upkeep().reserve_for(alias, system_len))
    }

    fn reserve_is_whole(&self) -> Result<bool, TargetError> {
        self.say(self.inner.upkeep().reserve_is_whole())
    }

    fn repair(&self) -> Result<bool, TargetError> {
        self.say(self.inner.upkeep().repair())
    }

    fn prove(&self, alias: ZoneAlias, copy: CopyId, challenge: &Challenge) -> Result<Option<Digest>, TargetError> {
        self.say(self.inner.upkeep().prove(alias, copy, challenge))
    }
}

impl Versioning for Wrapped {
    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        self.say(self.inner.versioning().replaced_objects(alias, name, limit))
    }

    fn protection(&self) -> Result<Protection, TargetError> {
        self.say(self.inner.versioning().protection())
    }

    fn lock_for(&self, seconds: u64) {
        self.inner.versioning().lock_for(seconds);
    }

    fn protect(
        &self,
        alias: ZoneAlias,
        living: &BTreeSet<CopyId>,
        purge: bool,
    ) -> Result<ProtectionReport, TargetError> {
        self.say(self.inner.versioning().protect(alias, living, purge))
    }
}

impl IncomingSector for Named<dyn IncomingSector> {
    fn offset(&self) -> u64 {
        self.inner.offset()
    }

    fn never_resumed(&self) {
        self.inner.never_resumed();
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        self.say(self.inner.write_at(offset, bytes))
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        self.inner.seal(len).map_err(|e| e.on(&self.url))
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        self.inner.abandon().map_err(|e| e.on(&self.url))
    }
}

impl TargetReader for Named<dyn TargetReader> {
    fn len(&self) -> u64 {
        self.inner.len()
    }

    fn stream(&self, range: std::ops::Range<u64>) -> Result<Option<crate::RangeStream>, TargetError> {
        self.say(self.inner.stream(range))
    }

    fn access(&self) -> crate::ReadAccess {
        self.inner.access()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        self.say(self.inner.read_at(buf, offset))
    }
}
