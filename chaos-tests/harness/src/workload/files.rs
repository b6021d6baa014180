//! The files that are backed up. All folders use the same names, with different content.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use anyhow::Result;
use jiff::Timestamp;

use super::database;
use crate::history::{Answer, Folder, Op, What};
use crate::util::{digest, lock};
use crate::world::{WORK, World, computer};
use zoneward_support::dice::Dice;

/// The file that holds its folder's name.
const OWNER: &str = "owner";
const CHANGING: usize = 6;
/// The letters in each folder of a house.
pub const LETTERS: usize = 24;
pub const LETTER_BYTES: usize = 9_000;

pub fn fill(world: &World, folder: &str) -> Result<()> {
    let dice = &mut world.dice(folder);
    write(world, folder, OWNER, Some(folder.as_bytes()))?;
    if world.zone().house {
        (0..LETTERS).try_for_each(|number| write_letter(world, folder, number, dice))?;
    }
    // These never change, so the newest backup needs the oldest sector.
    (0..8).try_for_each(|n| write(world, folder, &format!("photo-{n}"), Some(&dice.noise(40_000))))
}

pub fn letter(number: usize) -> String {
    format!("letter-{number}.txt")
}

/// Gives a letter of a house new text. Noise would look like the work of ransomware.
pub fn write_letter(world: &World, folder: &str, number: usize, dice: &mut Dice) -> Result<()> {
    let alphabet = b"etaoinshrdlu  .\n";
    let text: Vec<u8> = dice.noise(LETTER_BYTES).iter().map(|byte| alphabet[usize::from(byte % 16)]).collect();
    write(world, folder, &letter(number), Some(&text))
}

pub fn change(world: &World, folder: &str, dice: &mut Dice) -> Result<()> {
    let (file, len) = (format!("letter-{}", dice.below(CHANGING)), dice.below(30_000));
    write(world, folder, &file, (!dice.one_in(6)).then(|| dice.noise(len)).as_deref())
}

/// Replaces or deletes a file in one step, so that no backup sees half of it.
pub fn write(world: &World, folder: &str, file: &str, bytes: Option<&[u8]>) -> Result<()> {
    let _turn = lock(&world.workload.writing);
    let (draft, path) = (Path::new(WORK).join("draft"), format!("{WORK}/files/{folder}/{file}"));
    let mut version = None;
    if let Some(bytes) = bytes {
        fs::write(&draft, bytes)?;
        fs::set_permissions(&draft, fs::Permissions::from_mode([0o644, 0o600, 0o755][bytes.len() % 3]))?;
        if world.zone().house {
            // SFTP tells only whole seconds.
            let now =
                if folder == computer::NAME { Timestamp::from_second(world.now().as_second())? } else { world.now() };
            fs::File::open(&draft)?.set_modified(now.try_into()?)?;
        }
        version = Some(version_of(&draft)?);
    } else if !fs::exists(&path)? {
        return Ok(());
    }
    let done = world.history.call(folder, Op::Write { file: file.into(), version }, || {
        if bytes.is_some() {
            fs::rename(&draft, &path)?
        } else {
            fs::remove_file(&path)?
        }
        Ok(Answer::default())
    });
    done.need_ok().map(drop)
}

/// Records the files that a restore in place has changed, as if the person had written them.
pub fn adopt(world: &World, folder: &str) -> Result<()> {
    let found = read(format!("{WORK}/files/{folder}").as_ref())?.folders.remove(folder).unwrap_or_default();
    let mut known: BTreeMap<String, Option<String>> = found.keys().map(|file| (file.clone(), None)).collect();
    world.history.look(|history| {
        for o in history.operations.iter().filter(|o| o.host == folder) {
            if let Op::Write { file, version } = o.op {
                known.insert(file.clone(), version.clone());
            }
        }
    });
    for (file, last) in known {
        let version = found.get(&file).cloned();
        if version != last {
            world.history.call(folder, Op::Write { file, version }, || Ok(Answer::default()));
        }
    }
    Ok(())
}

/// Writes on a device that the zone has removed. For the zone, the folder never had this version.
pub fn write_astray(world: &World, folder: &str, file: &str, bytes: &[u8]) -> Result<()> {
    let draft = Path::new(WORK).join("stray");
    fs::write(&draft, bytes)?;
    world.history.note(folder, What::Stray { version: version_of(&draft)? });
    Ok(fs::rename(draft, format!("{WORK}/files/{folder}/{file}"))?)
}

/// Destroys a folder's files with their device, and returns their names. The zone still owes them, so it is no write.
pub fn destroy(folder: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(format!("{WORK}/files/{folder}"))? {
        let entry = entry?;
        fs::remove_file(entry.path())?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

fn version_of(file: &Path) -> Result<String> {
    let meta = file.symlink_metadata()?;
    Ok(format!("{} {:o} {}.{:09}", digest(&fs::read(file)?), meta.mode(), meta.mtime(), meta.mtime_nsec()))
}

/// Reads the folders that a restore has made.
pub fn read(restored: &Path) -> Result<Answer> {
    let (mut folders, mut bytes, mut open) = (BTreeMap::new(), 0, vec![restored.to_owned()]);
    while let Some(dir) = open.pop() {
        let (mut files, mut len) = (Folder::new(), 0);
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else {
                files.insert(entry.file_name().to_string_lossy().into_owned(), version_of(&entry.path())?);
                len += entry.metadata()?.len();
            }
        }
        if files.contains_key(OWNER) {
            // Where the product names a device, as in `laptop:/home/ann`, the files must be that device's.
            let label = dir.iter().find_map(|part| Some(part.to_str()?.strip_suffix(':')?.to_owned()));
            let label = label.filter(|label| label != "sftp");
            folders.insert(label.map_or_else(|| fs::read_to_string(dir.join(OWNER)), Ok)?, files);
            bytes += len;
        }
    }
    folders.extend(database::read_dump(restored)?.map(|rows| (database::FOLDER.into(), rows)));
    Ok(Answer { folders, bytes, ..Answer::default() })
}
