//! Several zones share one server, and none may touch another's data or fill the disk.
//!
//! Each zone alias belongs to the account that first wrote to it, or to which the operator gave it. That is stored in
//! `account.json`. Usage is counted from the disk at startup, and kept in memory; the trash counts until it is purged.
//! A zone at its quota must still be able to write its metadata, or it could not delete anything.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_base::fsx;
use zoneward_base::ids::ZoneAlias;

use super::refusal::ServerRefusal;
use super::tokens::TokenBearer;
use crate::adapters::directory::DirectoryTarget;
use crate::errors::TargetError;
use crate::journal::JournalPieces;
use crate::limits::{RESERVE_SYSTEMS, RESERVED_SYSTEM_LEN_MAX, SYSTEM_BEYOND_QUOTA};
use crate::protocol::ProblemCode;
use crate::target::Target;

/// Bytes of the file that names an alias's account.
const CLAIM_LEN_MAX: u64 = 4096;

#[derive(Serialize, Deserialize)]
struct Claim {
    format: u32,
    account: String,
    /// The announced length of the zone metadata.
    #[serde(default)]
    system_bytes: u64,
}

#[derive(Default)]
struct Inner {
    owners: BTreeMap<ZoneAlias, String>,
    used: BTreeMap<String, u64>,
    system_lens: BTreeMap<ZoneAlias, u64>,
}

impl Inner {
    /// Whether this account has claimed the zone. Another account's zone is refused.
    fn has_claimed(&self, who: &TokenBearer, alias: ZoneAlias) -> Result<bool, ServerRefusal> {
        match self.owners.get(&alias) {
            Some(owner) if *owner == who.name => Ok(true),
            Some(_) => Err(ServerRefusal::new(ProblemCode::Forbidden, "the zone belongs to another account")),
            None => Ok(false),
        }
    }
}

/// The zones and the used space of a server's accounts.
pub(crate) struct ServerAccounts {
    dir: PathBuf,
    inner: Mutex<Inner>,
}

/// Space that is reserved before the bytes arrive, and released if they do not.
pub(crate) struct Reservation<'a> {
    accounts: &'a ServerAccounts,
    account: String,
    left: u64,
}

impl Reservation<'_> {
    /// These bytes came and stay.
    pub fn keep(&mut self, bytes: u64) {
        self.left = self.left.saturating_sub(bytes);
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.accounts.give_back(&self.account, self.left);
    }
}

/// The bytes that an account keeps in a server's folder. Changes nothing, so the server may run.
pub fn used_by(data: &std::path::Path, account: &str) -> std::io::Result<u64> {
    let target = DirectoryTarget::open(data, None).map_err(std::io::Error::other)?;
    Ok(ServerAccounts::read(super::own_folder(data).join("zones"), &target)?.used(account))
}

impl ServerAccounts {
    /// Reads the zones' owners, and counts each account's usage.
    pub fn open(own: &std::path::Path, target: &DirectoryTarget) -> std::io::Result<Self> {
        let dir = own.join("zones");
        fsx::create_dir_all(&dir, 0o700)?;
        let accounts = Self::read(dir, target)?;
        for (alias, len) in &accounts.inner.lock().system_lens {
            target.upkeep().reserve_for(*alias, *len).map_err(std::io::Error::other)?;
        }
        Ok(accounts)
    }

    fn read(dir: PathBuf, target: &DirectoryTarget) -> std::io::Result<Self> {
        let mut inner = Inner::default();
        for name in fsx::list(&dir)? {
            let Some(alias) = name.to_str().and_then(|n| n.parse::<ZoneAlias>().ok()) else { continue };
            let path = dir.join(&name).join("account.json");
            if fsx::size(&path)?.is_none() {
                continue;
            }
            let claim: Claim = serde_json::from_slice(&fsx::read_limited(&path, CLAIM_LEN_MAX)?)?;
            let used = kept(target, alias).map_err(std::io::Error::other)?;
            *inner.used.entry(claim.account.clone()).or_default() += used;
            inner.system_lens.insert(alias, claim.system_bytes.min(RESERVED_SYSTEM_LEN_MAX));
            inner.owners.insert(alias, claim.account);
        }
        Ok(Self { dir, inner: Mutex::new(inner) })
    }

    /// Whether the zone is this account's. Another account's zone is refused. One without an owner counts only if the
    /// operator gave it to this account.
    pub fn mine(&self, who: &TokenBearer, alias: ZoneAlias) -> Result<bool, ServerRefusal> {
        let has_claimed = self.inner.lock().has_claimed(who, alias)?;
        Ok(has_claimed || who.account.zones.contains(&alias))
    }

    /// Makes the zone this account's, if it is nobody's.
    pub fn claim(&self, target: &DirectoryTarget, who: &TokenBearer, alias: ZoneAlias) -> Result<(), ServerRefusal> {
        // One lock covers the check and the claim: several first requests for a zone may arrive at once.
        let mut inner = self.inner.lock();
        if inner.has_claimed(who, alias)? {
            return Ok(());
        }
        let given = who.account.zones.contains(&alias);
        let begun = inner.owners.values().filter(|owner| **owner == who.name).count();
        if !given && begun >= who.account.zones_max as usize {
            return Err(ServerRefusal::new(
                ProblemCode::Forbidden,
                "the account has reached its maximum number of zones",
            ));
        }
        // An existing zone folder has an owner. Only the operator may give it to an account.
        if !given && target.list_zones()?.contains(&alias) {
            return Err(ServerRefusal::new(
                ProblemCode::Forbidden,
                "the zone exists on this server but belongs to no account: the server's operator can assign it",
            ));
        }
        let used = kept(target, alias)?;
        self.write_claim(who, alias, 0).map_err(|e| ServerRefusal::from_io(&e))?;
        *inner.used.entry(who.name.clone()).or_default() += used;
        inner.owners.insert(alias, who.name.clone());
        Ok(())
    }

    fn write_claim(&self, who: &TokenBearer, alias: ZoneAlias, system_bytes: u64) -> std::io::Result<()> {
        let bytes = serde_json::to_vec(&Claim { format: 1, account: who.name.clone(), system_bytes })?;
        let dir = self.dir.join(alias.to_string());
        fsx::create_dir_all(&dir, 0o700)?;
        fsx::write_durably(&dir.join("account.json"), &bytes, 0o600)?;
        fsx::sync_dir(&self.dir)
    }

    /// Reserves space for zone metadata, on the disk and in the quota.
    pub fn set_system_len(
        &self,
        target: &DirectoryTarget,
        who: &TokenBearer,
        alias: ZoneAlias,
        len: u64,
    ) -> Result<(), ServerRefusal> {
        self.claim(target, who, alias)?;
        // An account must not block more of the disk than it may fill.
        let len = len.min(RESERVED_SYSTEM_LEN_MAX).min(who.account.quota_bytes.unwrap_or(u64::MAX) / RESERVE_SYSTEMS);
        let mut inner = self.inner.lock();
        if inner.system_lens.get(&alias) != Some(&len) {
            target.urgently(|| self.write_claim(who, alias, len)).map_err(|e| ServerRefusal::from_io(&e))?;
            inner.system_lens.insert(alias, len);
        }
        drop(inner);
        Ok(target.upkeep().reserve_for(alias, len)?)
    }

    /// The announced metadata bytes of all zones of an account.
    pub fn system_len(&self, account: &str) -> u64 {
        let zones = self.zones_of(account);
        let inner = self.inner.lock();
        zones.iter().filter_map(|alias| inner.system_lens.get(alias)).sum()
    }

    /// The bytes of an account's quota reserved for zone metadata.
    pub fn held_back(&self, account: &str) -> u64 {
        (self.system_len(account) * RESERVE_SYSTEMS).saturating_sub(SYSTEM_BEYOND_QUOTA)
    }

    pub fn zones_of(&self, account: &str) -> Vec<ZoneAlias> {
        self.inner.lock().owners.iter().filter(|(_, owner)| *owner == account).map(|(alias, _)| *alias).collect()
    }

    pub fn zones(&self) -> Vec<(ZoneAlias, String)> {
        self.inner.lock().owners.iter().map(|(alias, owner)| (*alias, owner.clone())).collect()
    }

    pub fn used(&self, account: &str) -> u64 {
        self.inner.lock().used.get(account).copied().unwrap_or(0)
    }

    /// Reserves `bytes` within the account's quota. Zone metadata may exceed it.
    pub fn reserve(&self, who: &TokenBearer, bytes: u64, is_system: bool) -> Result<Reservation<'_>, ServerRefusal> {
        let held_back = self.held_back(&who.name);
        let limit = |quota: u64| {
            if is_system { quota.saturating_add(SYSTEM_BEYOND_QUOTA) } else { quota.saturating_sub(held_back) }
        };
        let mut inner = self.inner.lock();
        let used = inner.used.entry(who.name.clone()).or_default();
        let wanted = used.saturating_add(bytes);
        if let Some(quota) = who.account.quota_bytes
            && wanted > limit(quota)
        {
            let mut refusal = ServerRefusal::new(ProblemCode::Quota, "the account's quota is used up");
            refusal.limit = Some(quota);
            return Err(refusal);
        }
        *used = wanted;
        Ok(Reservation { accounts: self, account: who.name.clone(), left: bytes })
    }

    /// Adds to an account's usage, even beyond its quota.
    pub fn charge(&self, account: &str, bytes: u64) {
        *self.inner.lock().used.entry(account.to_owned()).or_default() += bytes;
    }

    pub fn give_back(&self, account: &str, bytes: u64) {
        if let Some(used) = self.inner.lock().used.get_mut(account) {
            *used = used.saturating_sub(bytes);
        }
    }
}

/// Bytes of a zone's sectors and journals, also begun or removed ones, and of the objects that were replaced.
fn kept(target: &DirectoryTarget, alias: ZoneAlias) -> Result<u64, TargetError> {
    let mut sum: u64 = target.list(alias)?.sectors.iter().map(|(_, len)| len).sum();
    sum += target.list_aside(alias)?.iter().map(|a| a.len).sum::<u64>();
    sum += target.list_replaced(alias)?.iter().map(|r| r.len).sum::<u64>();
    sum += JournalPieces::all(target, alias, "")?.values().flat_map(|pieces| pieces.0.values()).sum::<u64>();
    for copy in target.list_incoming(alias)? {
        sum += target.incoming_len(alias, copy)?.unwrap_or(0);
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Barrier;

    use zoneward_base::ids::TargetId;

    use super::*;
    use crate::marker::ExistingTargetPolicy;
    use crate::server::tokens::Account;

    fn bearer(name: &str) -> TokenBearer {
        let account = Account { quota_bytes: None, zones_max: 1, zones: BTreeSet::new() };
        TokenBearer { name: name.to_owned(), account, roles: BTreeSet::new(), expires_ms: None }
    }

    #[test]
    fn of_first_requests_at_once_only_those_of_one_account_get_the_zone() {
        let data = tempfile::tempdir().unwrap();
        let own = tempfile::tempdir().unwrap();
        let target = DirectoryTarget::create(data.path(), TargetId::random(), ExistingTargetPolicy::Refuse).unwrap();
        let accounts = ServerAccounts::open(own.path(), &target).unwrap();
        for round in 0..16 {
            let alias = ZoneAlias::random();
            let names = ["ann", "bob", "ann", "bob"].map(|name| format!("{name}-{round}"));
            let start = Barrier::new(names.len());
            let claim = |name: &str| {
                let who = bearer(name);
                start.wait();
                accounts.claim(&target, &who, alias).is_ok()
            };
            let claim = &claim;
            let granted: Vec<bool> = std::thread::scope(|scope| {
                let threads: Vec<_> = names.iter().map(|name| scope.spawn(move || claim(name))).collect();
                threads.into_iter().map(|thread| thread.join().unwrap()).collect()
            });
            let owner = accounts.inner.lock().owners[&alias].clone();
            assert_eq!(granted, names.map(|name| name == owner));
        }
    }
}
