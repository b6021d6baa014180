//! A directory as a zone uses it: open only during a call, so that its disk can be unmounted whenever no work runs.
//!
//! On a file system that may hang, each call goes through a [`DiskLane`].

mod blocking_calls;

use std::path::Path;
use std::sync::Arc;

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

use self::blocking_calls::{DiskLane, LanedSector};
use crate::adapters::directory::{ClosedDirectory, DirectoryTarget};
use crate::errors::{Op, TargetError};
use crate::target::{
    BeginOptions, Capabilities, IncomingSector, JournalSupport, Journals, ObjectName, ParityWork, RepairedFile,
    SectorListing, Target, TargetReader, Upkeep, Versioning,
};
use crate::transfer::rate_limit::{Flow, PacedFile};

pub(crate) struct DiskTarget {
    directory: Arc<ClosedDirectory>,
    lane: Option<Arc<DiskLane>>,
}

impl From<DirectoryTarget> for DiskTarget {
    fn from(open: DirectoryTarget) -> Self {
        Self { directory: Arc::new(open.close()), lane: None }
    }
}

impl DiskTarget {
    /// Opens a directory on a file system that may stop answering.
    pub fn on_share(path: &Path, id: TargetId) -> Result<Self, TargetError> {
        let directory = Arc::new(DirectoryTarget::open(path, Some(id))?.close());
        let asked = directory.clone();
        // No client caches the free space, so this probe reaches the server.
        let ask = move || drop(asked.open(Op::OpenTarget).map(|open| open.capabilities()));
        Ok(Self { lane: Some(Arc::new(DiskLane::new(&directory.url, ask))), directory })
    }

    fn call<T: Send + 'static>(
        &self,
        op: Op,
        call: impl FnOnce(&DirectoryTarget) -> Result<T, TargetError> + Send + 'static,
    ) -> Result<T, TargetError> {
        let directory = self.directory.clone();
        let call = move || call(&directory.open(op)?);
        match &self.lane {
            Some(lane) => lane.call(op, call),
            None => call(),
        }
    }
}

impl Target for DiskTarget {
    fn id(&self) -> TargetId {
        self.directory.id
    }

    fn describe(&self) -> String {
        self.directory.url.clone()
    }

    fn capabilities(&self) -> Capabilities {
        self.call(Op::OpenTarget, |d| Ok(d.capabilities())).unwrap_or_else(|_| self.directory.capabilities())
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        let incoming = self.call(Op::Open, move |d| d.begin(alias, copy, how))?;
        Ok(match &self.lane {
            Some(lane) => Box::new(PacedFile(Box::new(LanedSector::new(lane, incoming)))),
            None => Box::new(PacedFile(incoming)),
        })
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.call(Op::Discard, move |d| d.discard_incoming(alias, copy))
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        self.call(Op::List, move |d| d.list_incoming(alias))
    }

    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        self.call(Op::Read, move |d| d.len(alias, copy))
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let reader = self.call(Op::Read, move |d| d.reader(alias, copy))?;
        Ok(match &self.lane {
            Some(lane) => Box::new(LanedSector::new(lane, reader)),
            None => reader,
        })
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        self.call(Op::List, move |d| d.list(alias))
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        self.call(Op::List, DirectoryTarget::list_zones)
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.call(Op::Remove, move |d| d.remove(alias, copy))
    }

    fn remove_all(&self, alias: ZoneAlias, copies: &[CopyId]) -> Result<(), TargetError> {
        // A lane's deadline is meant for one file.
        if self.lane.is_some() {
            for copy in copies {
                self.remove(alias, *copy)?;
            }
            return Ok(());
        }
        let copies = copies.to_vec();
        self.call(Op::Remove, move |d| d.remove_all(alias, &copies))
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let bytes = bytes.to_vec();
        self.call(Op::PutObject, move |d| d.put_object(alias, name, &bytes))
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        self.call(Op::GetObject, move |d| d.get_object(alias, name, limit))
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
}

impl Journals for DiskTarget {
    fn support(&self) -> JournalSupport {
        JournalSupport::Appends
    }

    fn append(&self, alias: ZoneAlias, id: CopyId, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        Flow::current().wait_to_send(bytes.len()).map_err(|e| e.named(Op::Write, &crate::journal::subject(id)))?;
        let bytes = bytes.to_vec();
        self.call(Op::Write, move |d| d.journals().append(alias, id, offset, &bytes))
    }

    fn lengths(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
        self.call(Op::List, move |d| d.journals().lengths(alias))
    }

    fn read(&self, alias: ZoneAlias, id: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        let mut read = vec![0; buf.len()];
        buf.copy_from_slice(
            &self.call(Op::Read, move |d| d.journals().read(alias, id, offset, &mut read).map(|()| read))?,
        );
        Ok(())
    }

    fn delete(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError> {
        self.call(Op::Remove, move |d| d.journals().delete(alias, id))
    }
}

impl Upkeep for DiskTarget {
    fn lacks_parity(&self, alias: ZoneAlias, copy: CopyId) -> Result<bool, TargetError> {
        self.call(Op::Read, move |d| d.lacks_parity(alias, copy))
    }

    fn parity(&self, alias: ZoneAlias, work: ParityWork) -> Result<Vec<RepairedFile>, TargetError> {
        self.call(Op::Read, move |d| d.parity(alias, work))
    }

    fn reserve_for(&self, alias: ZoneAlias, system_len: u64) -> Result<(), TargetError> {
        self.call(Op::Write, move |d| d.reserve_for(alias, system_len))
    }

    fn reserve_is_whole(&self) -> Result<bool, TargetError> {
        self.call(Op::Read, |d| d.reserve_is_whole())
    }
}

impl Versioning for DiskTarget {
    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        self.call(Op::GetObject, move |d| d.replaced_objects(alias, name, limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ExistingTargetPolicy;

    const ID: TargetId = TargetId([1; 16]);

    /// True if this process has a file at or below the path open.
    fn is_open(path: &Path) -> bool {
        let links = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fd.ok()?.path().read_link().ok());
        links.into_iter().any(|link| link.starts_with(path))
    }

    #[test]
    fn a_disk_is_open_only_while_a_sector_is() {
        let dir = tempfile::tempdir().unwrap();
        let (path, alias) = (dir.path().canonicalize().unwrap(), ZoneAlias([2; 16]));
        let plain = DiskTarget::from(DirectoryTarget::create(&path, ID, ExistingTargetPolicy::Refuse).unwrap());
        for (disk, copy) in [(plain, CopyId([3; 16])), (DiskTarget::on_share(&path, ID).unwrap(), CopyId([4; 16]))] {
            let incoming = Target::open(&disk, alias, copy).unwrap();
            incoming.write_at(0, b"content").unwrap();
            drop(incoming);
            assert!(!is_open(&path));
            let incoming = Target::open(&disk, alias, copy).unwrap();
            assert_eq!((incoming.offset(), is_open(&path)), (7, true));
            incoming.seal(7).unwrap();
            let mut read = [0; 4];
            disk.read_at(alias, copy, 3, &mut read).unwrap();
            assert_eq!((&read, disk.capabilities().free_bytes.is_some(), is_open(&path)), (b"tent", true, false));
        }
    }

    #[test]
    fn nothing_is_written_to_another_target_at_the_same_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("usb");
        let disk = DiskTarget::from(DirectoryTarget::create(&path, ID, ExistingTargetPolicy::Refuse).unwrap());
        let put = || disk.put_object(ZoneAlias([2; 16]), ObjectName::Pointer, b"head");
        std::fs::rename(&path, dir.path().join("away")).unwrap();
        assert!(matches!(put(), Err(TargetError::Unplugged { .. })) && disk.capabilities().free_bytes.is_none());
        DirectoryTarget::create(&path, TargetId([9; 16]), ExistingTargetPolicy::Refuse).unwrap();
        assert!(matches!(put(), Err(TargetError::Unplugged { .. })));
        std::fs::remove_dir_all(&path).unwrap();
        std::fs::rename(dir.path().join("away"), &path).unwrap();
        put().unwrap();
    }
}
