//! Stored sectors that change or vanish.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};

use super::{Act, Kind, TARGET};
use crate::history::What;
use crate::util::{items, lock, text};
use crate::world::disk::Disk;
use crate::world::image::Entry;

pub const KINDS: &[Kind] = &[
    Kind {
        on: &[TARGET],
        with: &["flip", "truncate", "extend"],
        ..Kind::fault(
            "corrupt",
            harm,
            "a sector loses its parity, and its bytes change: `flip`, `truncate` or `extend`",
        )
    },
    Kind {
        on: &[TARGET],
        with: &["one", "sectors"],
        ..Kind::fault("lose", harm, "`one` sector vanishes, all `sectors`, or `everything` on the target")
    },
];

pub fn sectors(disk: &Disk) -> Vec<Entry> {
    disk.state().image.walk().into_iter().filter(|entry| entry.path.extension().is_some_and(|e| e == "zws")).collect()
}

/// The sectors with content on this disk that have a good copy elsewhere.
fn spare(act: &Act, disk: &Disk) -> Result<Vec<Entry>> {
    let (mut names, harmed) = (BTreeSet::new(), lock(&act.world.harmed).clone());
    for sector in act.world.any_device()?.list("sectors")?.iter().filter(|sector| sector["system"] == false) {
        let stored = items(&sector["copies"]).iter().filter(|copy| copy["state"] == "stored");
        let good: Vec<_> =
            stored.map(|copy| format!("{}.zws", text(&copy["id"]))).filter(|n| !harmed.contains(n)).collect();
        if good.len() > 1 {
            names.extend(good);
        }
    }
    Ok(sectors(disk).into_iter().filter(|entry| names.contains(&*entry.name.to_string_lossy())).collect())
}

fn harm(act: &Act) -> Result<String> {
    let (world, mut dice) = (act.world, act.dice());
    let disk = world.disk(&act.victims[0])?;
    let mut hit =
        world.until(|| Some(spare(act, disk)?).filter(|all| !all.is_empty()).context("no sector has two copies"))?;
    world.history.note(&disk.name, What::Harmed);
    let mut state = disk.state();
    let image = &mut state.image;
    match act.with {
        "sectors" => {}
        "everything" => hit = image.walk().into_iter().filter(|e| image.inodes[&e.inode].content.len > 0).collect(),
        _ => hit = dice.pick(&hit).into_iter().collect(),
    }
    for entry in &hit {
        let content = &mut image.inodes.get_mut(&entry.inode).context("the sector is gone")?.content;
        let at = dice.below(content.len);
        match (act.step.kind.as_str(), act.with) {
            ("corrupt", "flip") => content.write(at, &[content.read(at, 1)[0] ^ 1]),
            ("corrupt", "truncate") => content.resize(at),
            ("corrupt", "extend") => content.write(content.len, &dice.noise(100)),
            ("lose", "one" | "sectors" | "everything") => image.name(vec![(entry.folder, entry.name.clone(), None)]),
            (_, other) => bail!("`with` cannot be `{other}`"),
        }
        image.sync(entry.inode);
        image.sync(entry.folder);
    }
    if act.step.kind == "corrupt" {
        let is_its =
            |parity: &Entry| hit.iter().any(|entry| entry.path.with_extension("zwp").file_name() == Some(&parity.name));
        for parity in image.walk().into_iter().filter(is_its) {
            image.name(vec![(parity.folder, parity.name, None)]);
            image.sync(parity.folder);
        }
    }
    drop(state);
    lock(&world.harmed).extend(hit.iter().map(|entry| entry.name.to_string_lossy().into_owned()));
    Ok(format!("{} files that the zone counts on were hit, first {}", hit.len(), hit[0].name.display()))
}
