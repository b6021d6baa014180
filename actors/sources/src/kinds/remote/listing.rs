//! A profile has tens of thousands of folders, and listing them can take much of a short uptime.
//!
//! So a survey writes its listings to a file in the state directory, a line for each folder, in the order of the walk.
//! Each round of the backup replays them. After an interruption, the next survey takes the programs' folders from
//! there, and lists only the personal ones. A backup never counts as complete by an earlier listing: it lists all again
//! before it ends.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_model::health::safety_rating::WEEK_MS;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_targets::remote::{RemoteFault, RemoteItem};

const NAME: &str = "listing";
const NEW_NAME: &str = "listing.new";
/// An entry costs about 200 bytes of traffic. Once 50 times as much was fetched, a new listing hardly counts.
const FETCHED_LEN_FOR_AN_ENTRY: u64 = 50 * 200;

const PROGRAM_FOLDERS: [&[u8]; 7] =
    [b"AppData", b"Library", b"node_modules", b"ProgramData", b"Program Files", b"Program Files (x86)", b"Windows"];

/// Whether a folder is, or is in, one where programs keep their files.
pub(super) fn is_of_programs(folder: &[u8]) -> bool {
    folder.split(|byte| *byte == b'/').any(|name| name.starts_with(b".") || PROGRAM_FOLDERS.contains(&name))
}

type Listed = Result<Vec<RemoteItem>, RemoteFault>;
type Records = Peekable<Box<dyn Iterator<Item = Record<'static>> + Send>>;

#[derive(Serialize, Deserialize)]
struct Record<'a> {
    folder: Cow<'a, [u8]>,
    listed: Cow<'a, Listed>,
}

/// A saved listing is used again only while these stay the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListingKey {
    pub address: String,
    /// The last backup that read all of the source.
    pub after: Option<CheckpointId>,
}

/// The ledger's record of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedListing {
    pub key: ListingKey,
    pub listed_ms: u64,
    /// The entries in programs' folders, and the bytes of files that were fetched since they were listed.
    pub entries: u64,
    pub fetched_len: u64,
}

impl SavedListing {
    pub fn is_worth_using(&self, key: &ListingKey, now_ms: u64) -> bool {
        self.key == *key
            && self.listed_ms.abs_diff(now_ms) < WEEK_MS
            && self.fetched_len / FETCHED_LEN_FOR_AN_ENTRY < self.entries
    }
}

/// A damaged line ends them.
fn records(folder: &Path) -> Records {
    let lines = fsx::open_read(&folder.join(NAME)).into_iter().flat_map(|file| BufReader::new(file).lines());
    let all: Box<dyn Iterator<Item = Record<'static>> + Send> =
        Box::new(lines.map_while(|line| serde_json::from_str::<Record<'static>>(&line.ok()?).ok()));
    all.peekable()
}

fn create(path: &Path) -> io::Result<BufWriter<File>> {
    fsx::remove_file(path)?;
    Ok(BufWriter::with_capacity(64 << 10, fsx::create_new(path, 0o600)?))
}

pub(super) fn remove(folder: &Path) -> io::Result<()> {
    fsx::remove_file(&folder.join(NAME))
}

/// The saved listings that one walk reads and writes. The default has none, and saves none.
#[derive(Default)]
pub(super) struct Listings {
    saved: Option<Records>,
    /// Only saved listings count, failures too, so that each round finds the same.
    is_replay: bool,
    /// The source's folder in the state directory, and the new file in it.
    copy: Option<(PathBuf, io::Result<BufWriter<File>>)>,
    /// Whether a listing of an earlier backup was taken.
    pub is_stale: bool,
    /// The entries in programs' folders.
    pub entries: u64,
}

impl Listings {
    /// Saves all listings. With `resumes`, those of programs' folders come from the last survey.
    pub fn for_survey(folder: &Path, resumes: bool) -> Self {
        let saved = if resumes { Some(records(folder)) } else { None };
        let file = fsx::create_dir_all(folder, 0o700).and_then(|()| create(&folder.join(NEW_NAME)));
        Self { saved, copy: Some((folder.to_owned(), file)), ..Self::default() }
    }

    pub fn for_replay(folder: &Path) -> Self {
        Self { saved: Some(records(folder)), is_replay: true, ..Self::default() }
    }

    pub fn is_replay(&self) -> bool {
        self.is_replay
    }

    pub fn may_have(&self, folder: &[u8]) -> bool {
        self.is_replay || (self.saved.is_some() && is_of_programs(folder))
    }

    /// Folders must be asked for in path order.
    pub fn take(&mut self, folder: &[u8]) -> Option<Listed> {
        let saved = self.saved.as_mut()?;
        while saved.next_if(|record| path_cmp(&record.folder, folder).is_lt()).is_some() {}
        let listed = saved.next_if(|record| *record.folder == *folder)?.listed.into_owned();
        if !self.is_replay && listed.is_err() {
            return None;
        }
        self.is_stale = true;
        Some(listed)
    }

    pub fn save(&mut self, folder: &[u8], listed: &Listed) {
        let Some((_, copy)) = &mut self.copy else { return };
        let Ok(file) = copy else { return };
        if let Ok(items) = listed
            && is_of_programs(folder)
        {
            self.entries += items.len() as u64;
        }
        let record = Record { folder: Cow::Borrowed(folder), listed: Cow::Borrowed(listed) };
        let written = serde_json::to_writer(&mut *file, &record).map_err(io::Error::from);
        if let Err(e) = written.and_then(|()| file.write_all(b"\n")) {
            *copy = Err(e);
        }
    }

    /// Puts the new file in the place of the old one.
    pub fn commit(&mut self) -> io::Result<()> {
        let Some((folder, file)) = self.copy.take() else { return Ok(()) };
        let new = folder.join(NEW_NAME);
        let done = file.and_then(|mut file| file.flush()).and_then(|()| fsx::rename(&new, &folder.join(NAME)));
        // A full disk needs the space back. The first error is more informative.
        done.inspect_err(|_| _ = fsx::remove_file(&new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_repeats_all_and_a_later_survey_takes_only_what_programs_folders_held() {
        let home = tempfile::tempdir().unwrap();
        let one = Ok(vec![RemoteItem { name: b"\xff".into(), size: 7, ..RemoteItem::default() }]);
        let all: [(&[u8], Listed); 4] = [
            (b"", one.clone()),
            (b"AppData", one.clone()),
            (b"AppData/a", Err(RemoteFault::Denied)),
            (b"Music", one.clone()),
        ];
        let mut first = Listings::for_survey(home.path(), false);
        for (folder, listed) in &all {
            assert!(!first.may_have(folder));
            first.save(folder, listed);
        }
        first.commit().unwrap();
        assert_eq!((first.is_stale, first.entries), (false, 1));

        let mut replay = Listings::for_replay(home.path());
        for (folder, listed) in &all {
            assert_eq!(replay.take(folder).as_ref(), Some(listed));
        }
        let mut next = Listings::for_survey(home.path(), true);
        assert_eq!(all.each_ref().map(|(folder, _)| next.may_have(folder)), [false, true, true, false]);
        assert_eq!([next.take(b"AppData"), next.take(b"AppData/a")], [Some(one), None]);
        assert!(next.is_stale);
    }
}
