//! Opens the targets of a zone, directly or through another node.
//!
//! Disks get unplugged and servers go down, and most work can continue without them. So such a target is listed with
//! its error, and does not keep the zone from opening. A share is probed first, because a call to a dead one never
//! returns.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::records::{self, State};
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_targets::{Credentials, Op, Target, TargetError, Url};

use super::Zone;
use crate::errors::ZoneError;
use crate::home::StateDir;
use crate::mounts::probe;
use crate::state::simulated;
use crate::storage::borrowed_targets::{LenderSearch, device_name};
use crate::storage::copy_reader::Targets;
use crate::storage::s3_dialect_cache;
use crate::util::parallel;

#[derive(Debug)]
pub struct UnreachableTarget {
    pub target: TargetId,
    pub name: String,
    pub error: TargetError,
}

/// Opens the targets of a state in parallel.
pub(super) fn open_targets(
    state: &State,
    keys: &ZoneKeys,
    home: &StateDir,
) -> Result<(Targets, Vec<UnreachableTarget>), ZoneError> {
    let mut targets = Targets::new();
    let mut unreachable = Vec::new();
    let results = parallel::each(state.targets.values(), |record| (record, open_target(record, keys, Some(home))));
    for (record, opened) in results {
        match opened {
            Ok(target) => {
                targets.insert(record.id, simulated::wrap(target));
            }
            Err(ZoneError::Target(error)) => {
                unreachable.push(UnreachableTarget { target: record.id, name: record.name.clone(), error });
            }
            Err(e) => return Err(e),
        }
    }
    Ok((targets, unreachable))
}

/// Opens a target, and checks that the store at its address is that target.
pub fn open_target(
    record: &records::TargetRecord,
    keys: &ZoneKeys,
    home: Option<&StateDir>,
) -> Result<Arc<dyn Target>, ZoneError> {
    let url = Url::parse_or_path(&record.url).map_err(|e| ZoneError::TargetUrl(Text::of(&e)))?;
    if let Url::File(dir) = &url {
        if probe::is_silent(dir) {
            let what = record.url.clone();
            let reason = t!("its file system returns no data");
            return Err(TargetError::Unreachable { op: Op::OpenTarget, what, reason }.into());
        }
        if probe::may_hang(dir) {
            return Ok(zoneward_targets::open_share(dir, record.id)?.into());
        }
    }
    let credentials = match &record.credentials {
        Some(sealed) => Some(open_credentials(keys, record.id, sealed)?),
        None => None,
    };
    Ok(Arc::from(match home {
        Some(home) => s3_dialect_cache::open(home, &url, record.id, credentials.as_ref())?,
        None => zoneward_targets::open(&url, Some(record.id), credentials.as_ref())?,
    }))
}

pub fn seal_credentials(keys: &ZoneKeys, target: TargetId, credentials: &Credentials) -> String {
    STANDARD.encode(keys.seal_credentials(target, &credentials.to_json()))
}

pub fn open_credentials(keys: &ZoneKeys, target: TargetId, sealed: &str) -> Result<Credentials, ZoneError> {
    let bad = ZoneError::State { what: "the credentials of a target" };
    let Ok(sealed) = STANDARD.decode(sealed) else { return Err(bad) };
    match keys.open_credentials(target, &sealed) {
        Ok(plain) => Credentials::from_json(&plain).map_err(|_| bad),
        Err(_) => Err(bad),
    }
}

impl Zone {
    /// Opens these targets through other nodes, and lists the rest as unreachable.
    pub(super) fn borrow_targets(&mut self, missing: Vec<UnreachableTarget>) {
        let lenders = self.authority.ways();
        let mut unreachable = Vec::new();
        let mut borrowed = Vec::new();
        for mut failed in missing {
            let id = failed.target;
            let search = match &lenders {
                Some(lenders) => lenders.find(id),
                None => LenderSearch::Closed { hint: self.daemon_hint(id) },
            };
            if let Some(lenders) = &lenders
                && let Some(target) = search.open(&self.state, id, lenders.line(id))
            {
                self.add_target(target);
                borrowed.push(failed);
                continue;
            }
            if let LenderSearch::Closed { hint: Some(hint) } = search
                && let TargetError::Unplugged { reason, .. } = &mut failed.error
            {
                *reason = t!("{reason}; {hint}");
            }
            unreachable.push(failed);
        }
        self.unreachable = Arc::new(unreachable);
        self.borrowed = borrowed;
    }

    /// Says that a daemon would help, if only other nodes reached this target last.
    fn daemon_hint(&self, target: TargetId) -> Option<Text> {
        let reached_by = &self.state.targets.get(&target)?.reached_by;
        if reached_by.contains(&self.node()) {
            return None;
        }
        let name = device_name(&self.state, *reached_by.first()?);
        Some(t!("it was last reachable from {name}, and this node can use it through {name} while zoneward up is \
             running on both"))
    }

    /// The targets that this node could not open directly, including those that it uses through another one.
    pub fn unavailable_targets(&self) -> impl Iterator<Item = &UnreachableTarget> {
        self.unreachable.iter().chain(&self.borrowed)
    }

    /// One sentence for each target that is used through another node.
    pub fn borrowed_lines(&self) -> Vec<Text> {
        let line = |borrowed: &UnreachableTarget| {
            let name = &borrowed.name;
            let device = self.target(borrowed.target)?.connection().through()?;
            let is_folder = self.state.targets.get(&borrowed.target)?.url.starts_with("file:");
            if is_folder {
                Some(t!("target {name} is attached to {device}; this node uses it through {device}"))
            } else {
                Some(t!("this node uses target {name} through {device}, because it {}", borrowed.error))
            }
        };
        self.borrowed.iter().filter_map(line).collect()
    }
}
