//! Keeps sectors on a WebDAV server as a folder of part files, and a seal file that names the folder. Only a sector
//! with a seal exists.
//!
//! An interrupted upload or removal leaves parts without a seal, so each removal also collects such garbage. The parts
//! of a running upload have no seal either, and must never be deleted: [`dead`] tells the two apart.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use zoneward_base::crypto::fill_random;
use zoneward_base::ids::{CopyId, ZoneAlias, hex};

use super::client::{DavClient, DavEntry};
use crate::errors::{Op, TargetError};
use crate::limits::PART_LEN;
use crate::target::SectorListing;
use crate::transfer::net::RetryPolicy;
use crate::transfer::net::object_names::{self, exact};
use crate::transfer::net::parts::{AssemblyError, PartStore, SectorKey, UploadedPart};

const SUFFIX: &str = ".zws";
/// Folders that are scanned at once.
const SHARDS_AT_ONCE: usize = 8;

/// A sealed sector: how long it is, and which parts make it.
pub(super) struct DavSeal {
    pub len: u64,
    pub upload: String,
}

/// The folder that holds what begins with the same two digits.
fn shard(which: SectorKey) -> String {
    let name = which.copy.to_string();
    format!("{}/{}", object_names::sectors(which.alias), name.get(..2).unwrap_or_default())
}

pub(super) fn parts_folder(which: SectorKey, upload: &str) -> String {
    format!("{}/{}.{upload}", shard(which), which.copy)
}

pub(super) fn part_name(index: u64) -> String {
    format!("{index:05}")
}

fn note(which: SectorKey) -> String {
    format!("{}/{}", object_names::incoming(which.alias), which.copy)
}

fn read_seal(name: &str) -> Option<(CopyId, DavSeal)> {
    let mut parts = name.strip_suffix(SUFFIX)?.split('.');
    let copy = parts.next()?;
    let len = parts.next()?;
    let upload = parts.next()?;
    let len: u64 = len.parse().ok().filter(|n: &u64| n.to_string() == len)?;
    (parts.next().is_none() && is_upload(upload)).then_some((exact(copy)?, DavSeal { len, upload: upload.to_owned() }))
}

fn is_upload(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

/// Sorts one of the 256 folders into a listing. Parts without a seal are still uploading.
pub(super) fn sort(shard: &str, entries: Vec<DavEntry>, out: &mut SectorListing) {
    for e in entries {
        let ours = e.name.starts_with(shard);
        match read_seal(&e.name) {
            Some((copy, sealed)) if ours && !e.folder => out.sectors.push((copy, sealed.len)),
            _ if ours && e.folder && read_parts_folder(&e.name).is_some() => {}
            _ => out.foreign += 1,
        }
    }
}

/// The seal of a sector; if two writers sealed it, one of the two.
pub(super) async fn sealed(client: &DavClient, op: Op, which: SectorKey) -> Result<Option<DavSeal>, TargetError> {
    let entries = client.list(op, &shard(which)).await?;
    let mut seals = entries.iter().filter(|e| !e.folder).filter_map(|e| read_seal(&e.name));
    Ok(seals.find(|(copy, _)| *copy == which.copy).map(|(_, sealed)| sealed))
}

/// A folder of parts: its copy and name.
type Parts = (CopyId, String);

/// The folders of parts in a shard that no seal names.
fn loose(entries: &[DavEntry]) -> Vec<Parts> {
    let mut seals: BTreeSet<(CopyId, String)> = BTreeSet::new();
    for entry in entries {
        if !entry.folder
            && let Some((copy, sealed)) = read_seal(&entry.name)
        {
            seals.insert((copy, sealed.upload));
        }
    }
    let mut loose = Vec::new();
    for entry in entries {
        if entry.folder
            && let Some((copy, upload)) = read_parts_folder(&entry.name)
            && !seals.contains(&(copy, upload.to_owned()))
        {
            loose.push((copy, entry.name.clone()));
        }
    }
    loose
}

/// The sector and the upload that a folder of this name belongs to, if it is one of ours.
fn read_parts_folder(name: &str) -> Option<(CopyId, &str)> {
    let (copy, upload) = name.split_once('.')?;
    if !is_upload(upload) {
        return None;
    }
    Some((exact(copy)?, upload))
}

/// Removes a sealed sector. Each seal goes before its parts, so that a half removed sector is not listed. Parts that an
/// earlier removal left go too. Other garbage is collected with few retries, and a failure there is not reported.
pub(super) async fn remove(client: &DavClient, which: SectorKey) -> Result<(), TargetError> {
    let op = Op::Remove;
    let what = which.sector();
    let shard = shard(which);
    let mut entries = client.list(op, &shard).await?;
    let ours = |name: &str| read_seal(name).filter(|(copy, _)| *copy == which.copy).map(|(_, sealed)| sealed.upload);
    let seals: Vec<(String, String)> =
        entries.iter().filter(|e| !e.folder).filter_map(|e| Some((e.name.clone(), ours(&e.name)?))).collect();
    for (seal, upload) in &seals {
        client.delete(op, &what, &format!("{shard}/{seal}")).await?;
        client.delete_folder(op, &what, &parts_folder(which, upload)).await?;
    }
    entries.retain(|e| !seals.iter().any(|(seal, upload)| e.name == *seal || e.name.ends_with(upload)));
    let (own, others): (Vec<Parts>, Vec<Parts>) =
        loose(&entries).into_iter().partition(|(copy, _)| *copy == which.copy);
    for (_, name) in dead(client, which.alias, &shard, own).await? {
        client.delete_folder(op, &what, &format!("{shard}/{name}")).await?;
    }
    let tidy = async {
        // After a failure the next removal tries again, in any process.
        let _ = sweep(client, which.alias, &shard, others).await;
        if !client.swept.load(Ordering::Relaxed) {
            // Once for each handle. If one of its own removals fails later, the caller repeats that.
            client.swept.store(sweep_some(client, which.alias, &shard).await.is_ok(), Ordering::Relaxed);
        }
    };
    RetryPolicy::Short.with(tidy).await;
    Ok(())
}

/// Scans a few other shards of a zone, from a random one on. All 256 would exhaust some providers' request limits.
async fn sweep_some(client: &DavClient, alias: ZoneAlias, but: &str) -> Result<(), TargetError> {
    let folder = object_names::sectors(alias);
    let all = client.list(Op::Remove, &folder).await?.into_iter();
    let shards = all.filter(|e| e.folder && e.name.len() == 2).map(|e| format!("{folder}/{}", e.name));
    let one = |shard: String| async move {
        let entries = client.list(Op::Remove, &shard).await?;
        sweep(client, alias, &shard, loose(&entries)).await
    };
    let mut shards = Vec::from_iter(shards.filter(|s| s != but));
    let mut random = [0];
    fill_random(&mut random);
    let first = usize::from(random[0]) % shards.len().max(1);
    shards.rotate_left(first);
    stream::iter(shards).take(SHARDS_AT_ONCE).map(one).buffer_unordered(SHARDS_AT_ONCE).try_collect().await
}

/// Removes the orphaned parts in a shard. Each that cannot be removed is tried once per handle.
async fn sweep(client: &DavClient, alias: ZoneAlias, shard: &str, loose: Vec<Parts>) -> Result<(), TargetError> {
    let new = loose.into_iter().filter(|(_, name)| !client.stuck().contains(name)).collect();
    for (copy, name) in dead(client, alias, shard, new).await? {
        let what = SectorKey { alias, copy }.sector();
        if client.delete_folder(Op::Remove, &what, &format!("{shard}/{name}")).await.is_err() {
            client.stuck().insert(name);
        }
    }
    Ok(())
}

/// Those of these parts that belong to no live sector, whether sealed or still uploading.
///
/// A writer creates its note, then the parts, then the seal, and only then removes the note. So the order here matters:
/// the parts were listed first, then no note is found, and then still no seal.
async fn dead(client: &DavClient, alias: ZoneAlias, shard: &str, parts: Vec<Parts>) -> Result<Vec<Parts>, TargetError> {
    let op = Op::Remove;
    let mut dead: BTreeSet<Parts> = parts.into_iter().collect();
    if dead.is_empty() {
        return Ok(Vec::new());
    }
    let notes = client.list(op, &object_names::incoming(alias)).await?;
    dead.retain(|(copy, _)| !notes.iter().any(|note| note.name == copy.to_string()));
    Ok(loose(&client.list(op, shard).await?).into_iter().filter(|parts| dead.contains(parts)).collect())
}

#[async_trait]
impl PartStore for DavClient {
    fn url(&self) -> &str {
        DavClient::url(self)
    }

    async fn sealed_len(&self, op: Op, which: SectorKey) -> Result<Option<u64>, TargetError> {
        Ok(sealed(self, op, which).await?.map(|s| s.len))
    }

    async fn get_note(&self, op: Op, which: SectorKey, limit: u64) -> Result<Option<Bytes>, TargetError> {
        match self.get(op, &which.incoming(), &note(which), limit).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(e) if e.is_not_found() => Ok(None),
            Err(e) => Err(e),
        }
    }

    async fn put_note(&self, op: Op, which: SectorKey, bytes: Bytes) -> Result<(), TargetError> {
        self.put(op, &which.incoming(), &note(which), bytes).await
    }

    async fn remove_note(&self, op: Op, which: SectorKey) -> Result<(), TargetError> {
        self.delete(op, &which.incoming(), &note(which)).await
    }

    async fn begin(&self, _: SectorKey) -> Result<String, TargetError> {
        // Each attempt has its own name, so its parts never mix with those of another attempt or a sealed sector.
        let mut random = [0; 8];
        fill_random(&mut random);
        Ok(hex(&random))
    }

    async fn list_parts(
        &self,
        op: Op,
        which: SectorKey,
        upload: &str,
    ) -> Result<Option<Vec<UploadedPart>>, TargetError> {
        if !is_upload(upload) {
            return Ok(None);
        }
        let entries = self.try_list(op, &parts_folder(which, upload)).await?;
        let part = |e: DavEntry| {
            let index = e.name.parse::<u64>().ok().filter(|i| part_name(*i) == e.name)?;
            Some(UploadedPart { index, len: e.len, tag: String::new() })
        };
        Ok(entries.map(|all| all.into_iter().filter(|e| !e.folder).filter_map(part).collect()))
    }

    async fn put_part(
        &self,
        which: SectorKey,
        upload: &str,
        index: u64,
        bytes: Bytes,
    ) -> Result<UploadedPart, TargetError> {
        let len = bytes.len() as u64;
        let path = format!("{}/{}", parts_folder(which, upload), part_name(index));
        self.put(Op::Write, &which.incoming(), &path, bytes).await?;
        Ok(UploadedPart { index, len, tag: String::new() })
    }

    async fn finish(
        &self,
        which: SectorKey,
        upload: &str,
        parts: Vec<UploadedPart>,
        len: u64,
    ) -> Result<(), AssemblyError> {
        let op = Op::Seal;
        let what = which.incoming();
        // The seal says that all is there: so it is looked at first.
        let mut held = self.list_parts(op, which, upload).await?.unwrap_or_default();
        held.sort_by_key(|p| p.index);
        let lens = |all: &[UploadedPart]| all.iter().map(|p| (p.index, p.len)).collect::<Vec<_>>();
        let sum: u64 = held.iter().map(|p| p.len).sum();
        if lens(&held) != lens(&parts) || sum != len || parts.iter().rev().skip(1).any(|p| p.len != PART_LEN) {
            let reason = t!("it holds {} parts of {sum} bytes, but acknowledged {} of {len}", held.len(), parts.len());
            // Missing parts can be sent again. Surplus parts stay in the way.
            let never = held.iter().any(|p| p.index >= parts.len() as u64);
            return Err(AssemblyError { why: TargetError::Protocol { op, what, reason }, never });
        }
        Ok(self.put(op, &what, &seal_path(which, upload, len), Bytes::new()).await?)
    }

    async fn put_whole(&self, which: SectorKey, bytes: Bytes) -> Result<(), TargetError> {
        let upload = self.begin(which).await?;
        let len = bytes.len() as u64;
        if len > 0 {
            self.put_part(which, &upload, 0, bytes).await?;
        }
        let what = which.incoming();
        let seal = seal_path(which, &upload, len);
        self.put(Op::Seal, &what, &seal, Bytes::new()).await?;
        if len > 0 {
            self.await_listed(Op::Seal, &what, &format!("{}/{}", parts_folder(which, &upload), part_name(0))).await?;
        }
        self.await_listed(Op::Seal, &what, &seal).await
    }

    async fn throw_away(&self, op: Op, which: SectorKey, upload: &str) -> Result<(), TargetError> {
        if !is_upload(upload) {
            return Ok(());
        }
        // A writer may have sealed the sector and lost the answer. Then it is no longer incoming.
        match sealed(self, op, which).await? {
            Some(sealed) if sealed.upload == upload => Ok(()),
            _ => self.delete_folder(op, &which.incoming(), &parts_folder(which, upload)).await,
        }
    }

    async fn clear(&self, op: Op, which: SectorKey, _: Option<&str>) -> Result<(), TargetError> {
        // Also what no note names: parts of which the answer, or the seal, was lost.
        let shard = shard(which);
        for (_, name) in loose(&self.list(op, &shard).await?).into_iter().filter(|(copy, _)| *copy == which.copy) {
            self.delete_folder(op, &which.incoming(), &format!("{shard}/{name}")).await?;
        }
        Ok(())
    }
}

fn seal_path(which: SectorKey, upload: &str, len: u64) -> String {
    format!("{}/{}.{len}.{upload}{SUFFIX}", shard(which), which.copy)
}

#[cfg(test)]
mod checks {
    use super::*;

    #[test]
    fn seals_are_read_strictly() {
        let copy = CopyId([0xab; 16]);
        let name = format!("{copy}.42.0123456789abcdef.zws");
        let (found, sealed) = read_seal(&name).unwrap();
        assert_eq!((found, sealed.len, sealed.upload.as_str()), (copy, 42, "0123456789abcdef"));
        for bad in [
            format!("{copy}.042.0123456789abcdef.zws"),
            format!("{copy}.42.0123456789ABCDEF.zws"),
            format!("{copy}.42.zws"),
            format!("{copy}.42.0123456789abcdef.x.zws"),
            format!("{copy}.-1.0123456789abcdef.zws"),
            "x.42.0123456789abcdef.zws".into(),
        ] {
            assert!(read_seal(&bad).is_none(), "{bad}");
        }
    }
}
