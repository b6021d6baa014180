//! Reads the state from a file that another process uses, or that lies on a disk that cannot be written.

use std::path::Path;

use redb::StorageBackend;
use redb::backends::InMemoryBackend;
use zoneward_base::fsx;

use super::{Store, StoreError};
use crate::model::State;

/// Bytes at the beginning of the file. Every commit changes them.
const HEADER_LEN: usize = 320;
/// How often the file may be copied again, because a commit changed it meanwhile.
const TRIES: usize = 50;
const PIECE_LEN: usize = 128 << 10;

/// Copies the file as the last commit left it. A commit does not change the pages of the one before, so the copy is
/// whole if no further commit came meanwhile.
fn copy(path: &Path) -> std::io::Result<Option<InMemoryBackend>> {
    let file = fsx::open_read(path)?;
    let memory = InMemoryBackend::new();
    let mut piece = vec![0; PIECE_LEN];
    for _ in 0..TRIES {
        let mut before = [0; HEADER_LEN];
        fsx::read_exact_at(&file, &mut before, 0)?;
        let len = file.metadata()?.len();
        memory.set_len(len)?;
        for offset in (0..len).step_by(PIECE_LEN) {
            piece.resize((len - offset).min(PIECE_LEN as u64) as usize, 0);
            fsx::read_exact_at(&file, &mut piece, offset)?;
            memory.write(offset, &piece)?;
        }
        let mut after = [0; HEADER_LEN];
        fsx::read_exact_at(&file, &mut after, 0)?;
        let mut copied = [0; HEADER_LEN];
        memory.read(0, &mut copied)?;
        if before == after && before == copied {
            return Ok(Some(memory));
        }
    }
    Ok(None)
}

impl Store {
    /// The state of the last commit. This neither locks nor writes anything.
    pub fn read_only(path: &Path) -> Result<State, StoreError> {
        let memory = copy(path).map_err(|source| StoreError::Open { path: path.to_owned(), source })?;
        let memory = memory.ok_or(StoreError::Busy)?;
        let Self { state, .. } = Self::open_on(memory)?;
        Ok(std::sync::Arc::unwrap_or_clone(state))
    }
}

#[cfg(test)]
mod tests {
    use zoneward_base::ids::{Digest, NodeId, ZoneId};

    use super::*;
    use crate::command::Command;

    #[test]
    fn a_glance_shows_the_last_commit_while_another_writes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zone.redb");
        assert!(matches!(Store::read_only(&path), Err(StoreError::Open { .. })));
        let mut store = Store::create(&path).unwrap();
        let node = NodeId([1; 16]);
        let create = Command::CreateZone {
            zone: ZoneId([1; 16]),
            name: "home".into(),
            owner_fingerprint: Digest([0; 32]),
            owner_public: String::new(),
            owner_sign_public: String::new(),
            sector_min_log2: 20,
            sector_max_log2: 36,
            zstd_level: 3,
            secret_epoch: 1,
        };
        store.propose(1, node, create).unwrap();
        for n in 0..20 {
            let command = Command::MapName { name: "media".into(), node: None, path: Some(format!("/place/{n}")) };
            store.propose(2 + n, node, command).unwrap();
            let seen = Store::read_only(&path).unwrap();
            assert_eq!(serde_json::to_value(&seen).unwrap(), serde_json::to_value(store.state()).unwrap());
        }
        std::fs::write(&path, "no state").unwrap();
        assert!(Store::read_only(&path).is_err());
    }
}
