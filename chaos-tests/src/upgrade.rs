//! A zone of three nodes that an older program made is upgraded node by node. Then one node goes back.
//!
//! After each step, every computer backs up new files and restores those of all.
//!
//! Beside an old node, a backup of all devices takes them in turn. Without one it raises the feature level, and the old
//! program refuses the zone from then on.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use chaos_tests::site::remove;
use chaos_tests::tree::{Tree, noise};
use rustix::process::Signal;

use crate::household::{Computer, FILES, Program, apart};

pub fn run(old: &Path) -> Result<bool> {
    apart(|| {
        let (old, new) = (Program::copy(old, "old")?, Program::this()?);
        let mut all =
            [Computer::new("nas", 1, &old)?, Computer::new("desktop", 2, &old)?, Computer::new("laptop", 3, &old)?];
        all.iter().try_for_each(Computer::plug_disk)?;
        let [nas, others @ ..] = &mut all;
        nas.found()?;
        others.iter_mut().try_for_each(|other| other.join(nas))?;
        nas.wait_for_zone(3)?;
        round(&all, 0)?;
        println!("three old nodes: all files came back on all of them");
        let steps = [(2, &new, "new"), (0, &new, "new"), (1, &new, "new"), (2, &old, "old again")];
        for (number, (i, program, word)) in (1..).zip(steps) {
            all[i].stop(Signal::TERM)?;
            all[i].program = program.clone();
            all[i].boot()?;
            all.iter().try_for_each(|c| c.wait_for_zone(3))?;
            round(&all, number)?;
            all.iter_mut().try_for_each(Computer::check)?;
            println!("{} is {word}: all files came back on all nodes", all[i].name);
        }
        all[0].run(&["backup"])?;
        round(&all, 5)?;
        println!("beside an old node, the devices took turns");
        all[2].stop(Signal::TERM)?;
        all[2].program = new;
        all[2].boot()?;
        all.iter().try_for_each(|c| c.wait_for_zone(3))?;
        all[2].run(&["backup"])?;
        round(&all, 6)?;
        all[0].run(&["check", "--read-data"])?;
        all[2].stop(Signal::TERM)?;
        all[2].program = old;
        let refusal = all[2].run(&["checkpoints"]).err().map(|e| e.to_string());
        ensure!(refusal.as_ref().is_some_and(|said| said.contains("newer")), "the old program said {refusal:?}");
        println!("after the devices backed up at once, the old program asks for a newer one");
        Ok(true)
    })
}

fn round(all: &[Computer], number: u64) -> Result<()> {
    // The first release needs different paths on different devices.
    let source = |c: &Computer| format!("{FILES}/{}", c.name);
    let files = |c: &Computer| c.path("files").join(c.name);
    for (i, c) in (0..).zip(all) {
        fs::create_dir_all(files(c))?;
        fs::write(files(c).join(number.to_string()), noise(number * 10 + i, 300_000))?;
        c.run(&["backup", &source(c)])?;
    }
    for c in all {
        let to = c.path("restored");
        c.run(&["restore", "latest", "--to", &to.display().to_string()])?;
        for of in all {
            let got = Tree::read(&to.join(source(of).trim_start_matches('/')))?;
            let differences = Tree::read(&files(of))?.differences(&got);
            ensure!(differences.is_empty(), "round {number}, files of {} on {}: {differences:?}", of.name, c.name);
        }
        remove(&to)?;
    }
    Ok(())
}
