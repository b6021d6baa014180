//! `ls`, `cat` and `restore` for the files in a stored image.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Instant;

use zoneward_model::sources::names::SourceName;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::paths::stored_names::absolute;
use zoneward_ops::text::units::{kind_name, show_path};
use zoneward_restore::from_image;
use zoneward_restore::history::HistoryItem;
use zoneward_restore::safeguards::destination::{self, DestinationKind};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::ReadingDevice;
use zoneward_sources::kinds::shared::image::inside::{ImageBrowser, ImageEntry, InnerPath};
use zoneward_zone::Zone;
use zoneward_zone::util::paths::absolute as joined;

use crate::cli::{GlobalArgs, RestoreArgs};
use crate::commands::reading::browse::{entry_json, long_line};
use crate::commands::reading::restore;
use crate::commands::reading::stored_names::CheckpointPath;
use crate::commands::reading::workloads::watched;
use crate::output::Out;

fn name_of(spot: &CheckpointPath) -> Vec<u8> {
    SourceName::parse(spot.path.as_deref().map_or(&[], |path| path.as_os_str().as_bytes())).normalised()
}

/// Whether a path is an image, or is in one.
pub(crate) fn is_at(spot: &CheckpointPath) -> bool {
    InnerPath::parse(&name_of(spot)).is_some()
}

pub(crate) fn is_below(path: &std::path::Path) -> bool {
    InnerPath::below_image(path.as_os_str().as_bytes()).is_some()
}

fn find(zone: &Zone, spot: &CheckpointPath) -> Result<(ImageBrowser, ImageEntry), Failure> {
    let name = name_of(spot);
    let lacks = |around: &[u8]| {
        Failure::new(table::NO_SUCH_PATH, t!("checkpoint {} does not contain {}", spot.text, show_path(&name)))
            .help(t!("to see what is there: zoneward ls -l {}:{}", spot.text, next_commands::path(around)))
    };
    let path = InnerPath::parse(&name).ok_or_else(|| lacks(b"/"))?;
    let mut inside = ImageBrowser::open(zone, spot.checkpoint, path, &zoneward_ops::process::interrupt::stop())?
        .ok_or_else(|| lacks(path.source))?;
    let mut rest = path.rest;
    loop {
        match inside.find(rest)? {
            Some(found) if rest == path.rest => return Ok((inside, found)),
            Some(_) => return Err(lacks(&name[..name.len() - path.rest.len() + rest.len()])),
            None => rest = &rest[..rest.iter().rposition(|b| *b == b'/').unwrap_or(0)],
        }
    }
}

/// Lists one folder. All below it would take long to read from a target.
pub(crate) fn ls(out: Out, zone: &Zone, spot: &CheckpointPath, is_long: bool) -> Result<i32, Failure> {
    let (mut inside, top) = find(zone, spot)?;
    let top_name = name_of(spot);
    let mut count = 0u64;
    let mut show = |name: Vec<u8>, ImageEntry { meta, link, content, .. }: ImageEntry| {
        let item = HistoryItem { name, meta, link, xattrs: Vec::new(), holder: None, content: 0, unsteady: false };
        count += 1;
        match (out.json, is_long) {
            (true, _) => out.json(&entry_json(&item)),
            (_, true) => out.answer(long_line(&item) + &content.map(|kind| format!(" ({kind})")).unwrap_or_default()),
            _ => out.answer(show_path(&item.name)),
        }
    };
    if top.meta.kind == EntryKind::Dir {
        for child in inside.names(&top)? {
            if let Some(found) = inside.listed(child)? {
                show(joined(&top_name, &found.child.name), found);
            }
        }
    } else {
        show(top_name, top);
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.ls/1", "entries": count}));
    Ok(exit::OK)
}

pub(crate) fn cat(zone: &Zone, spot: &CheckpointPath) -> Result<i32, Failure> {
    let (mut inside, file) = find(zone, spot)?;
    if file.meta.kind != EntryKind::File {
        let text = t!("{} is a {:t}, not a file", show_path(&name_of(spot)), kind_name(file.meta.kind));
        return Err(Failure::new(table::NOT_A_FILE, text).help("cat shows files; zoneward ls lists directories"));
    }
    let mut output = Output(Ok(()));
    let read = inside.read(&file, &mut output);
    if crate::commands::reading::browse::is_taken(output.0)? {
        read?;
    }
    Ok(exit::OK)
}

/// Standard output, and the result of its last write.
struct Output(io::Result<()>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = io::stdout().write_all(bytes).and_then(|()| self.flush());
        self.0.as_ref().map(|()| bytes.len()).map_err(|e| e.kind().into())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

pub(crate) fn restore(
    g: &GlobalArgs,
    out: Out,
    zone: &Zone,
    spot: &CheckpointPath,
    a: &RestoreArgs,
) -> Result<i32, Failure> {
    let has_more = a.delete
        || a.verify
        || a.dry_run
        || a.as_stored
        || a.owners_by_name
        || a.numeric_owners
        || a.paths.len() + a.include.len() + a.exclude.len() > 0;
    let to = if has_more { None } else { a.to.as_deref() };
    let to = to.ok_or_else(|| {
        Failure::new(
            table::WORKLOAD_UNFIT,
            "restoring from a disk image accepts only one CP:PATH, --to and --overwrite",
        )
        .help("for example: zoneward restore latest:vm://web/vda.raw/2/etc/hosts --to DIR")
    })?;
    let to = absolute(to)?;
    let started = Instant::now();
    let rule = a.overwrite.map(restore::rule).unwrap_or_default();
    destination::check(ReadingDevice::of(zone), &to, DestinationKind::Folder)?;
    let report = watched(g, &show_path(&name_of(spot)), |watch| {
        let (mut inside, top) = find(zone, spot)?;
        let name = name_of(spot);
        let path = InnerPath::parse(&name).map(|path| path.rest).unwrap_or_default();
        Ok::<_, Failure>(from_image::restore(zone, &mut inside, (path, top), &to, rule, &watch.files)?)
    })?;
    Ok(restore::tell(out, &report, Some(&to), started.elapsed().as_secs_f64()))
}
