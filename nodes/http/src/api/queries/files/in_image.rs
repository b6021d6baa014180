//! A folder in a stored image.

use zoneward_ops::text::units::show_path;
use zoneward_restore::history::{History, HistoryItem};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::kinds::shared::image::inside::image_cache::with_image;
use zoneward_sources::kinds::shared::image::inside::{ImageBrowser, ImageEntry, InnerPath};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::absolute;

use super::{FileView, FilesView, FolderQuery};

fn view(name: Vec<u8>, ImageEntry { meta, link, .. }: ImageEntry) -> FileView {
    let item = HistoryItem { name, meta, link, xattrs: Vec::new(), holder: None, content: 0, unsteady: false };
    let view = FileView::of(&item.name, Some(&item));
    // Partitions are told apart by their size.
    FileView { size: view.size.or(Some(meta.size).filter(|size| *size > 0)), ..view }
}

pub(super) fn list(zone: &Zone, _: &History, q: FolderQuery) -> Result<FilesView, ZoneError> {
    let Some(path) = InnerPath::parse(&q.at) else { return Ok(FilesView::default()) };
    let page = |inside: &mut ImageBrowser| {
        let Some(this) = inside.find(path.rest)? else { return Ok(FilesView::default()) };
        let children = if this.meta.kind == EntryKind::Dir { inside.names(&this)? } else { Vec::new() };
        let named = children.into_iter().map(|child| (absolute(&q.at, &child.name), child));
        let mut rest = named.filter(|(name, _)| q.after.as_ref().is_none_or(|after| name > after));
        let mut items = Vec::new();
        let mut last = None;
        for (name, child) in rest.by_ref().take(q.limit) {
            last = Some(show_path(&name));
            items.extend(inside.listed(child)?.map(|found| view(name, found)));
        }
        Ok(FilesView {
            this: Some(view(q.at.clone(), this)),
            items,
            next: rest.next().and(last),
            ..FilesView::default()
        })
    };
    Ok(with_image(zone, q.checkpoint, path, page)?.unwrap_or_default())
}
