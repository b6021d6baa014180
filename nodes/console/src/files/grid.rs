//! Photos as a grid of thumbnails, and the viewer in which one swipes through them. `assets/photos.js` drives that.

use maud::{Html, html};
use zoneward_http::api::queries::files::{FileView, FilesView};
use zoneward_pictures::{PictureFormat, PictureSize};

use super::{FilesQuery, parted, rows};
use crate::PageRequest;
use crate::widgets::addresses::of_version;
use crate::widgets::assets;
use crate::widgets::parts::{Icon, icon, named};

fn format(file: &FileView) -> Option<PictureFormat> {
    if file.kind != "file" || file.owner_only {
        return None;
    }
    PictureFormat::of_name(&file.path)
}

/// A phone puts a film and a note beside each photo, so a quarter of photos is enough.
pub fn is_wanted(a: &FilesQuery, f: &FilesView) -> bool {
    let photos = f
        .items
        .iter()
        .filter_map(format)
        .filter(|format| !matches!(format, PictureFormat::Pdf | PictureFormat::Film))
        .count();
    let is_album = photos >= 3 && photos * 4 >= f.items.len() || photos == f.items.len() && a.q.is_empty();
    !a.is_in_image() && a.is_grid.unwrap_or(is_album)
}

pub fn other_view(v: &PageRequest, a: &FilesQuery, f: &FilesView) -> Html {
    let is_grid = is_wanted(a, f);
    let other = FilesQuery { is_grid: Some(!is_grid), ..a.clone() };
    html! {
        @if is_grid && !f.items.is_empty() {
            p.hush { a href=(v.to(other.address())) { (say!(v, "List view")) } }
        } @else if !a.is_in_image() && f.items.iter().any(|file| format(file).is_some()) {
            p.hush { a href=(v.to(other.address())) { (say!(v, "Thumbnail view")) } }
        }
    }
}

/// The reason for tiles without a picture.
pub fn lacking(v: &PageRequest, f: &FilesView) -> Html {
    let packages = Vec::from_iter(f.lacking.iter().map(|converter| converter.package)).join(", ");
    let text = match f.lacking.len() {
        0 => return html! {},
        1 => say!(v, "Some thumbnails require the package @ on this node."),
        _ => say!(v, "Some thumbnails require these packages on this node: @."),
    };
    html! { p.hush { (named(text, &[&packages])) } }
}

/// Its name is shown beside it, so it has no alt text.
pub fn thumbnail(v: &PageRequest, file: &FileView, on: &str) -> Option<Html> {
    format(file).map(|_| html! { img loading="lazy" alt="" src=(v.to(of_version("thumbnail", &file.path, on))); })
}

/// `is_one_loss`: the page has only deleted files, and one state holds them all.
pub fn tile(v: &PageRequest, a: &FilesQuery, f: &FilesView, file: &FileView, seq: u64, is_one_loss: bool) -> Html {
    let inside = file.path.strip_prefix(&a.prefix()).unwrap_or(&file.path);
    let on = rows::version(a, file, seq);
    let format = format(file);
    let address = if format.is_some() { of_version("preview", &file.path, &on) } else { rows::address(a, file, seq) };
    let converter = format.and_then(|format| format.converter(PictureSize::Tile));
    let is_lacking = converter.is_some_and(|converter| f.lacking.contains(&converter));
    let picture = if is_lacking { None } else { thumbnail(v, file, &on) };
    let shape = match format {
        _ if file.is_folder() => Icon::Folder,
        None | Some(PictureFormat::Pdf) => Icon::File,
        Some(PictureFormat::Film) => Icon::Film,
        Some(_) => Icon::Photo,
    };
    let is_still = picture.is_some() && format == Some(PictureFormat::Film);
    html! {
        li {
            a href=(v.to(address)) translate="no" {
                (picture.unwrap_or_else(|| icon(shape)))
                @if is_still { (icon(Icon::Film)) }
                (if a.q.is_empty() { inside } else { parted(&file.path).1 })
            }
            @let is_gone = file.last_seen.is_some();
            @if is_gone && file.left_out {
                strong { (say!(v, "Not backed up")) }
            } @else if is_gone && !is_one_loss {
                strong { (say!(v, "Deleted")) }
            } @else if !file.owner_only {
                input type="checkbox" name="path" value=(inside) aria-label=(inside) translate="no";
            }
        }
    }
}

/// Without the script, a tile leads to its preview.
pub fn viewer(v: &PageRequest) -> Html {
    html! {
        dialog #viewer aria-label=(say!(v, "Photo")) {
            form.row method="dialog" { p.name translate="no" aria-live="polite" {} button.quiet.small { (say!(v, "Close")) } }
            div.stage {
                img alt="" draggable="false";
                p hidden { (say!(v, "This picture cannot be shown. Click “Restore options” to see why.")) }
            }
            div.row {
                button.quiet type="button" value="-1" aria-label=(say!(v, "Previous photo")) { "‹" }
                a.button href=(v.to("files")) { (say!(v, "Restore options")) }
                button.quiet type="button" value="1" aria-label=(say!(v, "Next photo")) { "›" }
            }
        }
        script defer src=(v.to(assets::PHOTOS.address())) {}
    }
}
