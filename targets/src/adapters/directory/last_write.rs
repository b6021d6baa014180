//! The time of a zone's last backup, as far as a target can tell without keys.

use zoneward_base::ids::ZoneAlias;

use super::dir::TargetDir;
use super::{DirectoryTarget, INCOMING, OpSubject, names};
use crate::errors::{Op, TargetError};
use crate::target::ObjectName;

impl DirectoryTarget {
    /// When the zone last wrote its head or a part of a sector, in ms since 1970. Reads and addresses do not count: a
    /// zone whose backups fail goes on with those.
    pub(crate) fn written_ms(&self, alias: ZoneAlias) -> Result<Option<u64>, TargetError> {
        let op = Op::Read;
        self.shared.check(op)?;
        let Some(zone) = self.shared.find(op, alias, None)? else { return Ok(None) };
        let time = |dir: &TargetDir, name: &str| -> Result<Option<u64>, TargetError> {
            let found = dir.stat(name).map_err(|e| TargetError::from_io(op, OpSubject::Zone(alias), e))?;
            Ok(found.and_then(|st| u64::try_from(st.st_mtime).ok()).map(|s| s.saturating_mul(1000)))
        };
        let mut last = time(&zone, ObjectName::Pointer.file_name())?.max(time(&zone, INCOMING)?);
        if let Some(incoming) = self.shared.find(op, alias, Some(INCOMING))? {
            for name in names(op, &OpSubject::Dir(INCOMING, alias), &incoming)?.into_iter().flatten() {
                last = last.max(time(&incoming, &name)?);
            }
        }
        Ok(last)
    }
}
