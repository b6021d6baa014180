//! Changes of the program, in either direction.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use super::{Act, Kind};
use crate::schedule::Client;
use crate::util::{each, text};
use crate::workload::backups;
use crate::world::{Host, Role};

const fn to_release(kind: Kind) -> Kind {
    Kind { with: &["new"], claims: true, ..kind }
}

pub const KINDS: &[Kind] = &[
    to_release(Kind::action(
        "upgrade",
        |act| upgrade(act, false),
        "SIGTERM, and a start of another release: `new`, `first` or its name",
    )),
    to_release(Kind::action("upgrade-by-cut", |act| upgrade(act, true), "the same, with a power cut")),
    Kind {
        claims: true,
        ..Kind::action(
            "returns-updated",
            returns_updated,
            "the device is off and marked faulty during the inner steps, and returns with the new program",
        )
    },
    Kind {
        with: &["5"],
        ..Kind::action("raise-level", raise_level, "`zone upgrade`, until the zone has this feature level")
    },
    Kind {
        with: &["7"],
        claims: true,
        ..Kind::action("level-rises", level_rises, "the zone reaches this feature level by itself")
    },
    Kind {
        claims: true,
        ..Kind::action(
            "level",
            level,
            "the zone has this feature level: older releases must refuse it, and the others open it",
        )
    },
];

fn upgrade(act: &Act, by_cut: bool) -> Result<String> {
    let (world, hosts) = (act.world, act.hosts());
    let to = world.job.program(act.with)?;
    let from = act.host()?.program();
    // A package replaces the program first, so its commands meet the other release's daemon.
    for host in hosts.iter().filter(|host| host.is(Role::Device)) {
        for line in ["status", "node ls"].into_iter().chain((to.rank > from.rank).then_some("up --check")) {
            world.demand(
                "healing",
                &host.name,
                &format!("`{line}` of {} works beside {}", to.name, from.name),
                || {
                    let typed = host.finish(&mut host.command(&to, line, false))?;
                    ensure!(typed.code == Some(0), "{}", typed.said);
                    Ok(())
                },
            )?;
        }
    }
    let goes_back = |host: &&Host| to.rank < from.rank && host.is(Role::Device);
    let back: Vec<_> = hosts.iter().copied().filter(goes_back).collect();
    let before = each(&back, |host| world.until(|| starts(host)))?;
    let install = || {
        hosts.iter().for_each(|host| host.state().program = to.clone());
        act.hold();
    };
    act.gap("seconds without a commit in an upgrade", || {
        if by_cut {
            super::power::cut(act, install)?;
        } else {
            each(&hosts, |host| host.stop(Signal::TERM))?;
            install();
        }
        each(&hosts, |host| host.start())
    })?;
    // The zone cannot know that a device has gone back until it has noted this start.
    for (host, before) in back.iter().zip(before) {
        world.demand("healing", &host.name, "the zone notes its start", || {
            ensure!(starts(host)? > before, "its last start is still number {before}");
            Ok(())
        })?;
    }
    let daemon = act.host()?.state().daemon.context("no daemon runs")?;
    ensure!(std::fs::read_link(format!("/proc/{daemon}/exe"))?.ends_with(&to.name), "another program runs");
    if to.rank > from.rank && act.host()?.is(Role::Device) && world.zone().clients.contains(&Client::Backups) {
        // A backup of all devices would use a newer command, if the new program overlooked the old ones.
        backups::back_up(act.host()?, true);
    }
    Ok(format!("{} runs in place of {}", to.name, from.name))
}

fn returns_updated(act: &Act) -> Result<String> {
    let world = act.world;
    let host = act.host()?;
    host.state().role = Role::Outsider;
    let end = host.stop(Signal::TERM)?;
    let mark = |option: &str| {
        let line = format!("node mark-faulty {} {option}", host.name);
        world.demand("healing", "", &line, || world.any_device()?.run(&line))
    };
    mark("")?;
    act.hold();
    host.state().program = world.job.program("new")?;
    host.start()?;
    mark("--undo")?;
    host.state().role = Role::Device;
    Ok(end)
}

/// The number of a device's last start, by its own state.
fn starts(host: &Host) -> Result<u64> {
    let state = host.zone_state()?;
    let greeting = host.start()?;
    state["nodes"][text(&greeting["node"])]["incarnation"].as_u64().context("its state does not have it")
}

/// The zone must first have heard each device with its new program.
fn raise_level(act: &Act) -> Result<String> {
    let host = act.host()?;
    let level = act.amount()?;
    act.world.demand("healing", &host.name, "the zone rises to the level of its programs", || {
        let answer = host.run("zone upgrade")?;
        ensure!(answer["feature_level"] == level, "{answer}");
        Ok(format!("level {level}"))
    })
}

fn level_rises(act: &Act) -> Result<String> {
    let host = act.host()?;
    let level = act.amount()?;
    act.world.demand("healing", &host.name, "the zone rises by itself", || {
        let found = &host.zone_state()?["zone"]["feature_level"];
        ensure!(*found == level, "its level is {found}");
        Ok(format!("level {level}"))
    })
}

fn level(act: &Act) -> Result<String> {
    let (world, host, level) = (act.world, act.host()?, act.amount()?);
    host.stop(Signal::TERM)?;
    for program in &world.job.programs {
        let is_old = usize::from(program.level) < level;
        let that = format!("{} {}", program.name, if is_old { "asks for a newer program" } else { "opens the zone" });
        for line in std::iter::once("checkpoints").chain(is_old.then_some("up")) {
            world.demand_now("honesty", &host.name, &that, || {
                let typed = host.finish(&mut host.command(program, line, false))?;
                ensure!(
                    (typed.code != Some(0)) == is_old && (!is_old || typed.said.contains("newer")),
                    "{}",
                    typed.said
                );
                Ok(())
            })?;
        }
    }
    host.start().map(|_| format!("{} programs were tried", world.job.programs.len()))
}
