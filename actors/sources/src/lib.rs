//! The one seam between backups and the kinds of sources.
//!
//! Every kind yields named members in path order, and then a verdict. A backup takes these steps:
//!
//! 1. [`admit`] refuses a source before anything is fetched or started for it.
//! 2. [`prepare`] runs commands and makes snapshots. Its `ReadySource` has the members in one of a few shapes.
//! 3. `SourceShape::survey` compares the members with the last backup, and [`check_scan`] judges the result.
//! 4. The packer reads `SourceShape::task`, and `SourceShape::finish` cleans up and gives the verdict.
//! 5. [`sanity::judge`] compares what was packed with the last backup.
//!
//! The same seam has the rest of a kind's life: [`clean_up`] and [`release`], and its [`workload_restore`]. A new kind
//! is a module beside `folder`, a variant of `Workload`, an arm and an entry in `dispatch`, and arms in `revival`.
//! Consent and the sanity checks are in the steps, and a kind only supplies the facts.
//!
//! A module uses only those above it in this table. A test reads the table and checks that. One kind uses another only
//! for the reason that its row gives.
//!
//! | module | content |
//! | --- | --- |
//! | `lookup`, `link` | a source's name, path and devices; following links safely |
//! | `context`, `excludes` | the context of work on a source; the paths that it leaves out |
//! | `companions` | the sources that are backed up together with a folder |
//! | `consent::allowed`, `consent::admission` | this device's consent; the proof that a source has it |
//! | `facts`, `survey`, `ready` | the results of a kind: its identity and sizes, its changes, its members |
//! | `kinds::shared` | other programs, temporary folders, disk images, copies of SQLite databases |
//! | `kinds::qemu` | talks to a running machine, and undoes what a backup has left in it |
//! | `preparation` | the commands before and after a backup, snapshots, and the records that outlast a kill |
//! | `kinds::shapes` | the shapes that several kinds share: dumps and images |
//! | `kind`, `restore_request` | the interface of a kind; a request to load, start or drill a backup |
//! | `kinds::folder`, `kinds::stream`, `kinds::disk`, `kinds::vm`, `kinds::bucket` | kinds that use no other kind |
//! | `kinds::import` | a kind. It uses `folder`, because an old backup is a folder |
//! | `kinds::docker` | a kind. It uses `folder`, because it scans volumes as folders |
//! | `kinds::database` | a kind. It uses `docker`, because a server may run in a container |
//! | `kinds::remote` | a kind. It uses `bucket`, because both seal their credentials and match patterns alike |
//! | `dispatch` | finds the kind of a source; admits, probes and prepares it |
//! | `leftovers`, `sanity`, `workload_restore` | for all kinds: cleaning up; the sanity checks; loading, starting and drilling |
//! | `standby` | stops, starts and fences a disk or a machine that has mirrors |
//! | `partial_survey` | partial scans of a continuous folder, with admission and sanity checks |
//! | `discovery` | finds servers, projects and machines that no source covers |
//! | `found_databases` | makes a source for a database server that runs inside a folder source |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod companions;
pub mod consent;
mod context;
pub mod discovery;
mod dispatch;
pub mod excludes;
pub mod facts;
pub mod found_databases;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod kind;
pub mod kinds;
mod leftovers;
pub mod link;
mod lookup;
pub mod partial_survey;
pub mod preparation;
pub mod ready;
mod restore_request;
pub mod sanity;
pub mod standby;
pub mod survey;
pub mod workload_restore;

pub use self::context::{Pass, PassPurpose, ReadingDevice};
pub use self::dispatch::{admit, check, prepare, probe};
pub use self::kind::{Cleaning, CleaningDepth};
pub use self::leftovers::{clean_up, own_workloads, release, release_all};
pub use self::lookup::{devices_of, files_of, live_path, source_path};
pub use self::sanity::check_scan;
pub use crate::consent::admission::{Admitted, require_allowed};

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;
    use std::path::PathBuf;

    use zoneward_model::records::{Source, State};
    use zoneward_model::sources::names::NameMapping;
    use zoneward_sectors::ids::{NodeId, SourceId};
    use zoneward_zone::errors::ZoneError;

    use super::*;
    use zoneward_zone::home::allowlist::{Consent, begin_with};

    const ME: NodeId = NodeId([1; 16]);

    fn source(path: impl Into<OsString>, node: NodeId) -> Source {
        Source::new(SourceId([2; 16]), path.into().into_vec(), vec![node])
    }

    #[test]
    fn a_home_is_refused_by_its_path_and_by_a_dfs_name() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("home");
        std::fs::create_dir_all(home.join("secrets")).unwrap();
        ["home.lock", "zone.redb"].iter().for_each(|mark| std::fs::write(home.join(mark), "").unwrap());
        let mut state = State::default();
        let mapped = NameMapping { everywhere: dir.path().to_str().map(str::to_owned), ..NameMapping::default() };
        state.policy.names.insert("top".into(), mapped);
        let checked = |path: PathBuf| check(ReadingDevice { home: &home, state: &state, node: ME }, &source(path, ME));
        for own in [home.join("secrets"), "dfs://top/home".into()] {
            assert!(matches!(checked(own), Err(ZoneError::OwnSource { .. })));
        }
        assert!(matches!(checked("dfs://other".into()), Err(ZoneError::Unmapped { .. })));
        checked("dfs://top".into()).unwrap();
        assert_eq!(live_path(&state, ME, b"dfs://top/home"), Some(home));
    }

    #[test]
    fn only_an_allowed_source_of_this_device_is_admitted() {
        let (home, data, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), State::default());
        let (here, mine) = (ReadingDevice { home: home.path(), state: &state, node: ME }, source(data.path(), ME));
        begin_with(here.home, &[]).unwrap();
        check(here, &mine).unwrap();
        assert!(matches!(admit(here, &mine), Err(ZoneError::PathNotAllowed { .. })));
        Consent { home: here.home, state: &state, me: ME }.allow(data.path()).unwrap();
        admit(here, &mine).unwrap();
        assert!(matches!(admit(here, &source(data.path(), NodeId([9; 16]))), Err(ZoneError::Elsewhere { .. })));
    }
}

#[cfg(test)]
mod ladder_tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
