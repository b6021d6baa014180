//! `rclone` writes objects into the store's bucket and reads them. Meanwhile `status` is held against a count of the blocks.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::history::{Answer, Folder, Op, Outcome, What};
use crate::util::{digest, lock, text};
use crate::world::store::{BUCKET, Object};
use crate::world::{Host, World};
use zoneward_support::dice::Dice;

/// A key is this and a number.
pub const PREFIX: &str = "object-";
pub const KEY_LEN: usize = PREFIX.len() + DIGITS;
const DIGITS: usize = 7;
/// Garage keeps an object below 3 KiB in its tables, without a block.
const LEN_MIN: usize = 4096;
/// The objects of one `rclone`, and how many the whole zone sends in a second.
const BATCH: usize = 12;
const RATE: f64 = 3.0;

/// It tries nothing twice, so each answer of the store is seen.
fn rclone(host: &Host, line: &str) -> Result<Command> {
    let keys = host.world.store.keys.get().context("the zone has no store")?;
    let mut rclone = host.tool("rclone");
    rclone.args(line.split(' ')).args("--config /dev/null --retries 1 --low-level-retries 1 --timeout 60s".split(' '));
    rclone.args("--s3-provider Other --s3-endpoint http://127.0.0.1:7444 --s3-no-check-bucket".split(' '));
    rclone.env("RCLONE_S3_ACCESS_KEY_ID", text(&keys["access_key_id"]));
    rclone.env("RCLONE_S3_SECRET_ACCESS_KEY", text(&keys["secret_access_key"]));
    Ok(rclone)
}

/// Sends new objects, one after another. Each is recorded as soon as it is acknowledged.
pub fn put(host: &Host, dice: &mut Dice) -> Result<()> {
    let (world, outbox) = (host.world, host.path("outbox"));
    if world.store.disks_of(&host.name).is_empty() {
        return Ok(());
    }
    fs::create_dir(&outbox)?;
    for _ in 0..BATCH {
        let (mut all, len) = (lock(&world.store.objects), LEN_MIN + dice.below(LEN_MIN));
        let key = format!("{PREFIX}{:0DIGITS$}", all.len());
        let content = [key.as_bytes(), &dice.noise(len)].concat();
        fs::write(format!("{outbox}/{key}"), &content)?;
        all.insert(key, Object { content, stored_ms: None });
    }
    let rate = RATE / world.devices().len().max(1) as f64;
    let line = format!(
        "copy {outbox} :s3:{BUCKET} --no-check-dest --s3-no-head --transfers 1 --tpslimit {rate} --use-json-log -v --stats 0"
    );
    let mut command = rclone(host, &line)?;
    world.history.call(&host.name, Op::Command { line: "rclone copy".into() }, || {
        let (mut child, mut complaint) = (host.spawn(&mut command)?, None);
        for line in BufReader::new(child.stderr.take().context("no pipe")?).lines() {
            let said: Value = serde_json::from_str(&line?).unwrap_or_default();
            if text(&said["msg"]).starts_with("Copied") {
                acknowledge(host, text(&said["object"]))?;
            } else if said["level"] == "error" {
                complaint.get_or_insert(said["msg"].to_string());
            }
        }
        let status = child.wait()?;
        ensure!(status.success(), "{status}: {}", complaint.unwrap_or_default());
        Ok(Answer::default())
    });
    Ok(fs::remove_dir_all(outbox)?)
}

fn acknowledge(host: &Host, key: &str) -> Result<()> {
    let mut all = lock(&host.world.store.objects);
    let object = all.get_mut(key).with_context(|| format!("`{key}` was not sent"))?;
    host.world.history.note(&host.name, What::Stored { key: key.into(), version: digest(&object.content) });
    object.stored_ms = Some(host.world.history.ms());
    Ok(())
}

/// Reads the whole bucket through this device.
pub fn fetch(host: &Host) -> Answer {
    let to = host.path(&format!("fetched-{}", host.world.workload.restores.fetch_add(1, SeqCst)));
    host.world.history.call(&host.name, Op::Fetch, || {
        fs::create_dir(&to)?;
        let line = format!("copy :s3:{BUCKET} {to} --use-server-modtime --s3-no-head-object --transfers 8");
        let typed = host.finish(&mut rclone(host, &line)?)?;
        let (mut objects, mut bytes) = (Folder::new(), 0);
        for entry in fs::read_dir(&to)? {
            let (name, content) = entry.and_then(|entry| Ok((entry.file_name(), fs::read(entry.path())?)))?;
            objects.insert(name.to_string_lossy().into_owned(), digest(&content));
            bytes += content.len() as u64;
        }
        fs::remove_dir_all(&to)?;
        Ok(match typed.code {
            Some(0) => Answer { folders: [(BUCKET.into(), objects)].into(), bytes, ..Answer::default() },
            _ => Answer::new(Outcome::Refused, typed.said),
        })
    })
}

/// A store's `checked`, as a time of the history.
pub fn checked_ms(world: &World, store: &Value) -> Result<u64> {
    let checked: jiff::Timestamp = text(&store["checked"]).parse().with_context(|| format!("`checked` of {store}"))?;
    let (now, ago) = (world.history.ms(), jiff::Timestamp::now().duration_since(checked));
    Ok(now.saturating_sub(ago.as_millis().max(0) as u64))
}

/// Returns the store's part of `status`. If that claims copies, the claim is recorded with a count of the blocks.
pub fn claim(host: &Host) -> Result<Value> {
    let (world, asked_ms) = (host.world, host.world.history.ms());
    let typed = host.attempt("status")?;
    let store = &typed.json["store"];
    let copies =
        store["copies_checked"].as_u64().with_context(|| format!("`status` lacks the store: {}", typed.said))?;
    if copies > 0 {
        let checked_ms = checked_ms(world, store).inspect_err(|e| world.give_up(e))?;
        let (owed, blocks) = (world.store.stored_before(checked_ms), world.store.blocks());
        let holders = |key: &String| -> BTreeSet<String> {
            blocks.iter().filter(|(.., keys)| keys.contains(key)).map(|(host, ..)| host.name.clone()).collect()
        };
        if let Some((holders, key)) = owed.into_iter().map(|key| (holders(&key), key)).min_by_key(|(all, _)| all.len())
        {
            world.history.note(&host.name, What::Claimed { copies, asked_ms, checked_ms, key, holders });
        }
    }
    Ok(store.clone())
}

/// Asks one device after another for its claim.
pub fn watch(world: &'static World) {
    let mut dice = world.dice("claims");
    world.keep_doing(2.0, move || {
        // A device that does not answer claims nothing.
        let _ = dice.pick(&world.devices()).filter(|host| host.is_up()).map(claim);
        Ok(())
    });
}

/// Records that work destroys blocks of a device behind the zone's back.
pub fn lose(host: &Host, work: impl FnOnce() -> Result<()>) -> Result<()> {
    host.world.history.call(&host.name, Op::LoseBlocks, || work().map(|()| Answer::default())).need_ok().map(drop)
}
