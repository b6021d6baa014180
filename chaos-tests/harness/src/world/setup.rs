//! Makes the zone, with the commands that a person types.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::image::Image;
use super::{BUCKET_KEY, Host, PASSPHRASE, Role, WORK, World, cloud, place};
use crate::history::What;
use crate::schedule::{BUCKET, DEVICES, SERVERS, Sources};
use crate::util::{lock, text};
use crate::workload::{files, life, mirror, nights, probes, register};

pub fn found(world: &'static World) -> Result<()> {
    let zone = world.zone();
    let program = world.job.program(&zone.release)?;
    let secret =
        |name: &str, value: &str| world.history.note("", What::Secret { name: name.into(), value: value.into() });
    secret("the passphrase", PASSPHRASE);
    let nas = world.add_host(DEVICES[0], Role::Device, program.clone(), Image::default())?;
    world.disks().into_iter().try_for_each(|disk| nas.plug(disk))?;
    let option = if zone.house { "--retention standard" } else { "--sector-min 1MiB" };
    nas.run(&format!("init --target /media/red/zone {option} --kit {WORK}/kit.html"))?;
    read_kit(world, &format!("{WORK}/kit.html"))?;
    nas.run("target set first --name red")?;
    if !zone.house {
        nas.run("schedule remove daily")?;
    }
    for name in zone.targets().into_iter().filter(|name| *name != "red") {
        if name == BUCKET || SERVERS.contains(&name) {
            let role = if name == BUCKET { Role::Bucket } else { Role::Server };
            let host = world.add_host(name, role, program.clone(), Image::default())?;
            let credentials = if zone.house {
                secret("the bucket's key", cloud::SECRET);
                cloud::set_up(host)?;
                json!({"access_key_id": cloud::KEY_ID, "secret_access_key": cloud::SECRET})
            } else if name == BUCKET {
                secret("the bucket's key", BUCKET_KEY);
                json!({"access_key_id": "ann", "secret_access_key": BUCKET_KEY})
            } else {
                let made = host.run(&format!("target token add --data {} --account home", host.home()))?;
                secret("a server's token", text(&made["token"]));
                json!({"token": made["token"]})
            };
            fs::write(host.path("credentials"), credentials.to_string())?;
            fs::set_permissions(host.path("credentials"), fs::Permissions::from_mode(0o600))?;
            host.start()?;
        }
        let domain = if zone.house { "--domain cloud" } else { "" };
        world.until(|| nas.run(&format!("target add {} --name {name} {domain}", way_to(world, name)?)))?;
    }
    make_token(nas)?;
    nas.start()?;
    for name in &DEVICES[1..zone.devices] {
        join(nas, name)?;
    }
    all_vote(world)?;
    world
        .devices()
        .into_iter()
        .take(if zone.sources == Sources::Shared { 1 } else { zone.devices })
        .try_for_each(add_source)?;
    register::create(nas)?;
    if zone.mirror {
        mirror::set_up(world)?;
    }
    if zone.store {
        super::store::set_up(nas)?;
    }
    if zone.life {
        life::set_up(nas)?;
    }
    if zone.house {
        nights::set_up(nas)?;
    }
    if zone.outage {
        probes::set_up(world)?;
    }
    // The zone has stood for a while when the first fault comes.
    world
        .disks()
        .into_iter()
        .chain(world.hosts().iter().map(|host| &host.disk))
        .for_each(|disk| disk.state().image.sync_all());
    for (bug, role) in [("NodeSyncsLie", Role::Device), ("ServerSyncsLie", Role::Server)] {
        world.all(role).iter().for_each(|host| host.disk.state().lies = world.job.plants(bug));
    }
    Ok(())
}

pub fn read_kit(world: &World, file: &str) -> Result<()> {
    let kit = fs::read_to_string(file)?;
    let words =
        kit.split("<li><span>").skip(1).take(24).filter_map(|item| item.split_once("</span>")?.1.split('<').next());
    let value = words.collect::<Vec<_>>().join(" ");
    lock(&world.words).clone_from(&value);
    world.history.note("", What::Secret { name: "the 24 words".into(), value });
    // A kit that stays on a device lowers the safety rating.
    Ok(fs::remove_file(file)?)
}

pub fn make_token(host: &Host) -> Result<()> {
    let value = text(&host.run("token create --label chaos --scope admin")?["token"]).to_owned();
    lock(&host.world.token).clone_from(&value);
    host.world.history.note("", What::Secret { name: "the API's token".into(), value });
    Ok(())
}

/// Waits until as many devices vote as can.
pub fn all_vote(world: &World) -> Result<()> {
    let wanted = (world.devices().len() - 1) | 1;
    world.demand("healing", "", "the devices get their votes", || {
        let voters = world.any_device()?.list("nodes")?.iter().filter(|node| node["voter"] == true).count();
        ensure!(voters >= wanted, "{voters} of {wanted} vote");
        Ok(())
    })
}

/// The address of a target, with the option for its credentials.
pub fn way_to(world: &World, target: &str) -> Result<String> {
    let Ok(host) = world.host(target) else { return Ok(format!("/media/{target}/zone")) };
    let url = match target {
        BUCKET => format!("s3+http://{}:9000/bucket/zone", host.address(0)),
        _ => text(&host.state().greeting.as_ref().context("the server is off")?["url"]).into(),
    };
    Ok(format!("{url} --credentials-file {}", host.path("credentials")))
}

pub fn join(inviter: &'static Host, name: &str) -> Result<&'static Host> {
    join_as(inviter, name, None)
}

/// With `lost`, the new device gets the name and the sources of one that has left the zone.
pub fn join_as(inviter: &'static Host, name: &str, lost: Option<&str>) -> Result<&'static Host> {
    let world = inviter.world;
    let host = world.add_host(name, Role::Outsider, inviter.program(), Image::default())?;
    world.disks().into_iter().filter(|_| world.zone().disks_on.is_none()).try_for_each(|disk| host.plug(disk))?;
    world.demand("healing", &host.name, "a new device joins", || {
        let option = lost.map_or_else(|| format!("--name {}", host.name), |lost| format!("--as {lost}"));
        let mut invite = inviter.command(&inviter.program(), &format!("node invite {option}"), false).spawn()?;
        let mut line = String::new();
        BufReader::new(invite.stdout.as_mut().context("no pipe")?).read_line(&mut line)?;
        let said: Value = serde_json::from_str(&line)?;
        ensure!(said["type"] != "error", "{line}");
        host.run(&format!("join {}", text(&said["code"])))?;
        Ok(invite.wait_with_output()?)
    })?;
    host.start()?;
    host.state().role = Role::Device;
    Ok(host)
}

/// Each target gets a copy, so each must restore alone.
pub fn add_source(host: &Host) -> Result<()> {
    let world = host.world;
    files::fill(world, world.folder_of(&host.name))?;
    let is_shared = world.zone().sources == Sources::Shared;
    let line = format!("source add {} --copies {}", host.source(), world.zone().targets().len());
    let is_continuous = world.zone().life && (!world.zone().house || place(&host.name) == DEVICES[1]);
    let line = format!("{line} {}", if is_continuous { "--continuous" } else { "" });
    world.demand("healing", &host.name, "a source is added", || {
        host.run(&format!("{line} {}", if is_shared { "--shared" } else { "" }))
    })?;
    for other in world.devices().iter().filter(|other| is_shared && other.program().level > 1) {
        world.until(|| other.run(&format!("source allow {}", host.source())))?;
    }
    Ok(())
}
