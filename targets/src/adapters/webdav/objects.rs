//! Atomic replacement of objects on a server that may not replace files atomically.
//!
//! Each version is a separate file, `<name>.<number>.<SHA-256>`: a reader takes the highest one whose content matches
//! its name, so a partial one is ignored. The last two are kept.

use bytes::Bytes;
use zoneward_base::crypto::sha256;
use zoneward_base::ids::ZoneAlias;

use super::client::DavClient;
use crate::errors::{Op, TargetError};
use crate::limits::REPLACED_MAX;
use crate::target::ObjectName;
use crate::transfer::net::object_names;

/// How often a reader retries because what it found was replaced meanwhile.
const LOOKS_MAX: usize = 16;

/// Its number, and its whole name: in the order of versions.
type Version = (u64, String);

fn read_name(name: &str, file: &str) -> Option<Version> {
    let (number, hash) = name.strip_prefix(file)?.strip_prefix('.')?.split_once('.')?;
    let fits = number.len() == 20 && hash.len() == 64 && number.bytes().all(|b| b.is_ascii_digit());
    if !fits {
        return None;
    }
    Some((number.parse().ok()?, name.to_owned()))
}

/// All versions, the newest first.
async fn versions(client: &DavClient, op: Op, alias: ZoneAlias, name: ObjectName) -> Result<Vec<Version>, TargetError> {
    let entries = client.list(op, &object_names::zone(alias)).await?;
    let names = entries.iter().filter(|e| !e.folder).filter_map(|e| read_name(&e.name, name.file_name()));
    let mut all: Vec<Version> = names.collect();
    all.sort_unstable_by(|a, b| b.cmp(a));
    Ok(all)
}

pub(super) async fn put(
    client: &DavClient,
    alias: ZoneAlias,
    name: ObjectName,
    bytes: Bytes,
) -> Result<(), TargetError> {
    let op = Op::PutObject;
    let what = object_names::object(alias, name);
    let folder = object_names::zone(alias);
    let before = versions(client, op, alias, name).await?;
    let number = before.first().map_or(1, |(n, _)| n.saturating_add(1));
    let path = format!("{folder}/{}.{number:020}.{}", name.file_name(), sha256(&[&bytes]));
    client.put(op, &what, &path, bytes).await?;
    // Another writer may have replaced it already.
    if let Err(e) = client.await_listed(op, &what, &path).await
        && versions(client, op, alias, name).await?.iter().all(|(listed, _)| *listed <= number)
    {
        return Err(e);
    }
    for (_, old) in before.iter().skip(1) {
        // One that cannot be removed now is removed after the next put.
        let _ = client.delete(op, &what, &format!("{folder}/{old}")).await;
    }
    Ok(())
}

pub(super) async fn get(
    client: &DavClient,
    alias: ZoneAlias,
    name: ObjectName,
    limit: u64,
) -> Result<Bytes, TargetError> {
    let op = Op::GetObject;
    let what = object_names::object(alias, name);
    let folder = object_names::zone(alias);
    let mut torn = false;
    let mut denied = None;
    for _ in 0..LOOKS_MAX {
        let all = versions(client, op, alias, name).await?;
        if all.is_empty() {
            return Err(TargetError::NotFound { op, what });
        }
        for (_, version) in all {
            match client.get(op, &what, &format!("{folder}/{version}"), limit).await {
                Ok(bytes) if version.ends_with(&sha256(&[&bytes]).to_string()) => return Ok(bytes),
                // Uploading, or damaged: use the previous one.
                Ok(_) => torn = true,
                Err(e) if e.is_not_found() => {}
                // Apache says so too of a file that went away after it had looked: it counts if it is still there.
                Err(TargetError::Denied { .. }) if denied.as_ref() != Some(&version) => {
                    denied = Some(version);
                    break;
                }
                Err(e) => return Err(e),
            }
        }
    }
    let reason = if torn { "no version of it is intact" } else { "its versions keep changing" };
    Err(TargetError::Protocol { op, what, reason: reason.into() })
}

/// The versions behind the highest one that are still there, the newest first.
pub(super) async fn replaced(
    client: &DavClient,
    alias: ZoneAlias,
    name: ObjectName,
    limit: u64,
) -> Result<Vec<Vec<u8>>, TargetError> {
    let op = Op::GetObject;
    let what = object_names::object(alias, name);
    let folder = object_names::zone(alias);
    let mut out = Vec::new();
    for (_, version) in versions(client, op, alias, name).await?.iter().skip(1).take(REPLACED_MAX) {
        match client.get(op, &what, &format!("{folder}/{version}"), limit).await {
            Ok(bytes) => out.push(bytes.to_vec()),
            // It went meanwhile, or is none of ours.
            Err(TargetError::NotFound { .. } | TargetError::TooLarge { .. } | TargetError::Denied { .. }) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(out)
}
