//! An unbroken log in the state directory, kept until a checkpoint has it. After a break, a buffer with another id
//! replaces it.
//!
//! Files only grow, so they are read without a lock.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::home::{HomeFile, files};

use super::Result;
use super::layout::{BASE, BaseName, LOG, LogLayout, LogPiece, MARKS, hole, marks_path};
use super::mark::{FileName, LogMark, LogPosition};
use crate::kinds::shapes::dump::DumpMember;
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::workload;
use crate::ready::SourceChanges;

pub(super) const BUFFER: &str = "shelf";
const LABEL: &str = "label.json";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    id: LayerId,
    pub identity: String,
    /// Why the buffer before it ended.
    pub why: Option<Text>,
}

#[derive(Clone, PartialEq, Eq)]
pub struct LogBuffer {
    dir: PathBuf,
    pub label: Label,
}

/// A stored history that a buffer continues.
pub struct StoredLogEnd {
    /// Its newest base, with the mark of that base's end.
    pub base: BaseName,
    pub whole: LogMark,
    pub end: LogPosition,
}

/// The files of a log in a folder, with their lengths.
pub(in crate::kinds::database) fn files_in(dir: &Path) -> Result<BTreeMap<FileName, u64>> {
    let all = fs::read_dir(dir).map_err(WorkloadError::at(dir))?.flatten();
    Ok(all
        .filter_map(|entry| Some((FileName::new(entry.file_name().to_str()?)?, entry.metadata().ok()?.len())))
        .collect())
}

/// Another address may be another server, and so has another folder.
pub(super) fn folder_of(home: &Path, source: &Source) -> PathBuf {
    let from = sha256(&[source.reading.from.as_deref().unwrap_or_default().as_bytes()]);
    files::DATABASE_LOGS.path(home).join(format!("{}-{:.8}", source.id, from.to_string()))
}

pub(super) fn remove(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(WorkloadError::at(dir)(e)),
        _ => Ok(()),
    }
}

fn appending(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}

impl LogBuffer {
    fn label_in(top: &Path) -> HomeFile<Label> {
        HomeFile::at(&files::DATABASE_LOGS, top.join(BUFFER).join(LABEL))
    }

    fn of(top: &Path, label: Label) -> Self {
        Self { dir: top.join(BUFFER).join(label.id.to_string()), label }
    }

    pub(super) fn find(top: &Path) -> Option<Self> {
        Some(Self::of(top, Self::label_in(top).load_if_readable()?))
    }

    /// Replaces the buffer by one that begins with this file.
    pub(super) fn begin(top: &Path, identity: &str, first: &FileName, why: Option<Text>) -> Result<()> {
        Self::label_in(top).remove().map_err(io::Error::from)?;
        remove(&top.join(BUFFER))?;
        let buffer = Self::of(top, Label { id: LayerId::random(), identity: identity.into(), why });
        for name in [BASE, LOG, MARKS] {
            fsx::create_dir_all(&buffer.dir.join(name), 0o700).map_err(WorkloadError::at(top))?;
        }
        buffer.append(&first.at(0), io::empty())?;
        Ok(Self::label_in(top).store(&buffer.label).map_err(io::Error::from)?)
    }

    pub fn path(&self, file: &FileName) -> PathBuf {
        self.dir.join(LOG).join(file.as_str())
    }

    pub(super) fn files(&self) -> BTreeMap<FileName, u64> {
        // A buffer that has been replaced has none.
        files_in(&self.dir.join(LOG)).unwrap_or_default()
    }

    pub(super) fn end(&self) -> Option<LogPosition> {
        self.files().pop_last().map(|(file, len)| file.at(len))
    }

    /// Adds bytes at the end. A new file appears with its first bytes, by which the server's log is known again.
    pub(super) fn append(&self, at: &LogPosition, mut bytes: impl Read) -> Result<()> {
        let path = self.path(&at.file);
        let new = self.dir.join("new");
        let mut write = || {
            let mut file = appending(if at.offset == 0 { &new } else { &path })?;
            file.set_len(at.offset)?;
            io::copy(&mut io::BufReader::with_capacity(256 << 10, &mut bytes), &mut file)?;
            fsx::sync(&file)?;
            if at.offset == 0 {
                fsx::rename(&new, &path).and_then(|()| fsx::sync_dir(&self.dir.join(LOG)))
            } else {
                Ok(())
            }
        };
        write().map_err(WorkloadError::at(&path))
    }

    /// Keeps a mark for the next backup.
    pub fn note(&self, mark: &LogMark) -> Result<()> {
        let path = self.dir.join(MARKS).join(mark.end.file.as_str());
        appending(&path).and_then(|mut file| file.write_all(mark.line().as_bytes())).map_err(WorkloadError::at(&path))
    }

    /// The noted marks from a position on, and then `last`.
    pub fn marks(&self, from: &LogPosition, last: &LogMark) -> Result<Vec<LogMark>> {
        let dir = self.dir.join(MARKS);
        let mut all = Vec::new();
        for file in files_in(&dir)?.into_keys().filter(|file| *file >= from.file) {
            let text = fs::read(dir.join(file.as_str())).map_err(WorkloadError::at(&dir))?;
            // A power cut may have torn a line.
            let lines = text.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
            let marks = lines.filter_map(|line| LogMark::parse(str::from_utf8(line).ok()?));
            all.extend(marks.filter(|mark| mark.end >= *from && mark < last));
        }
        all.push(last.clone());
        Ok(all)
    }

    /// Remembers that a base was made on this log.
    pub(super) fn note_base(&self, base: &BaseName, whole: &LogMark) -> Result<()> {
        let path = self.dir.join(BASE).join(base.to_string());
        fsx::write_durably(&path, whole.line().as_bytes(), 0o600).map_err(WorkloadError::at(&path))
    }

    /// `None` unless this buffer continues where a stored history ends.
    pub fn joint(&self, stored: &LogLayout) -> Option<StoredLogEnd> {
        let base = stored.bases.last_key_value()?.0.clone();
        let end = stored.end.clone()?;
        let whole = LogMark::parse(&fs::read_to_string(self.dir.join(BASE).join(base.to_string())).ok()?)?;
        (*self.files().get(&end.file)? >= end.offset).then_some(StoredLogEnd { base, whole, end })
    }

    /// Why it continues no stored history.
    pub fn why_apart(&self) -> Text {
        self.label.why.clone().unwrap_or_else(|| t!("this node does not have the log written since the last backup"))
    }

    /// Deletes the files that a stored history has made needless.
    pub fn trim_to(home: &Path, source: &Source, stored: &LogLayout) {
        let Some(buffer) = Self::find(&folder_of(home, source)) else { return };
        let Some(joint) = buffer.joint(stored) else { return };
        for (folder, first) in [(LOG, &joint.end.file), (MARKS, &joint.end.file), (BASE, &joint.base.file)] {
            for entry in fs::read_dir(buffer.dir.join(folder)).into_iter().flatten().flatten() {
                let file = entry.file_name().to_str().and_then(|name| FileName::new(name.split('+').next()?));
                if file.is_some_and(|file| file < *first) {
                    zoneward_zone::util::log::dropped("delete a stored log", fsx::remove_file(&entry.path()));
                }
            }
        }
    }

    pub fn pieces(&self, Range { start, end }: Range<&LogPosition>) -> Result<Vec<LogPiece>> {
        let files = self.files();
        if start > end || [start, end].iter().any(|at| files.get(&at.file).is_none_or(|len| *len < at.offset)) {
            return Err(hole(start));
        }
        let piece = |(file, len): (&FileName, &u64)| {
            let start = file.at(0).max(start.clone());
            let is_last = *file < end.file;
            LogPiece { len: if is_last { *len } else { end.offset } - start.offset, start, is_last }
        };
        Ok(files.range(&start.file..=&end.file).map(piece).filter(|piece| piece.len > 0 || piece.is_last).collect())
    }

    /// The path and the content of each file that stores these pieces and marks.
    fn contents(&self, pieces: &[LogPiece], marks: &[LogMark]) -> BTreeMap<String, workload::ContentStream> {
        let content = |piece: &LogPiece| -> workload::ContentStream {
            let path = self.path(&piece.start.file);
            let start = piece.start.offset;
            let len = piece.len;
            let open = move || {
                let opened = File::open(&path).and_then(|mut file| file.seek(SeekFrom::Start(start)).map(|_| file));
                Ok(opened.map_err(WorkloadError::at(&path))?.take(len))
            };
            Box::new(JoinedReader::new(std::iter::once_with(open)))
        };
        let lines: workload::ContentStream =
            Box::new(io::Cursor::new(String::from_iter(marks.iter().map(LogMark::line))));
        pieces
            .iter()
            .map(|piece| (piece.path(), content(piece)))
            .chain(marks.last().map(|last| (marks_path(last), lines)))
            .collect()
    }

    pub(super) fn members(&self, pieces: &[LogPiece], marks: &[LogMark]) -> Vec<DumpMember> {
        self.contents(pieces, marks)
            .into_iter()
            .map(|(path, content)| DumpMember::file(&path, || Ok(content)))
            .collect()
    }

    /// The same files, for a recovery point.
    pub fn changes(&self, source: &Source, pieces: &[LogPiece], marks: &[LogMark]) -> (PackTask, SourceChanges) {
        let made =
            self.contents(pieces, marks).into_iter().map(|(path, content)| Ok(workload::made(&path, Some(content))));
        (workload::task(source, LayerId::random(), pieces.iter().map(|piece| piece.len).sum()), Box::new(made))
    }
}
