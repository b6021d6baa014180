//! Moves of the mirrored folder or disk.

use anyhow::{Context, Result};

use super::{Act, Kind};
use crate::history::{Answer, Op};
use crate::workload::mirror;
use crate::world::Host;

pub const KINDS: &[Kind] = &[
    Kind { on: &["live"], ..Kind::action("switch", switch, "`mirror switch` to the other side, until it succeeds") },
    Kind {
        on: &["live"],
        is_drawn: false,
        ..Kind::lone_fault(
            "takeover",
            takeover,
            "the live device is cut off, or that of a disk loses its power, until the mirror runs the program, and then rejoins",
        )
    },
];

fn other_side(act: &Act) -> Result<&'static Host> {
    mirror::sides(act.world).into_iter().find(|side| side.name != act.victims[0]).context("the zone has no mirror")
}

fn switch(act: &Act) -> Result<String> {
    let (world, from, to) = (act.world, act.host()?, other_side(act)?);
    world.demand("healing", &from.name, "the folder moves to its mirror", || {
        let line = format!("mirror switch {} --to {}", mirror::source(from), to.name);
        let answer = world
            .history
            .call(&from.name, Op::Switch { to: to.name.clone() }, || from.run(&line).map(|_| Answer::default()));
        mirror::serves(to).context(answer.text)
    })?;
    mirror::mend(world)?;
    Ok(format!("the program writes on {}", to.name))
}

fn takeover(act: &Act) -> Result<String> {
    let (world, to) = (act.world, other_side(act)?);
    mirror::mend(world)?;
    world.demand("healing", &to.name, "the mirror is filled", || to.run("mirror update"))?;
    let serves = || world.demand("healing", &to.name, "the mirror takes over", || mirror::serves(to));
    let proof = if world.zone().mirror_disk {
        let take_over = || to.run(&format!("mirror takeover {} --apply", mirror::source(to)));
        let mut taken = Ok(());
        let lost = super::power::cut(act, || {
            // The answer of a takeover that has worked may be lost.
            let is_live = || mirror::serves(to).or_else(|_| take_over().map(drop));
            taken = world.demand("healing", &to.name, "a takeover is accepted", is_live).and_then(|()| serves());
        })?;
        taken.map(|()| lost)?
    } else {
        super::network::part(act, &act.hosts(), &act.other_devices(), serves)?
    };
    world.demand("healing", "", "the old folder is apart", || mirror::side_that_is(world, "apart"))?;
    mirror::mend(world).map(|()| proof)
}
