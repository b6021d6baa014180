//! Photos as a grid of thumbnails, and the viewer in which one swipes through them. `assets/photos.js` drives that.

use maud::{Markup, html};
use zoneward_pictures::Format;

use super::versions::of_version;
use super::{Asked, parted, rows};
use crate::api::queries::files::{FileView, FilesView};
use crate::web::parts::{Icon, icon, named};
use crate::web::{Visit, assets};

fn format(file: &FileView) -> Option<Format> {
    Format::of_name(&file.path).filter(|_| file.kind == "file" && !file.owner_only)
}

/// A phone puts a film and a note beside each photo, so a quarter of photos is enough.
pub fn is_wanted(a: &Asked, f: &FilesView) -> bool {
    let photos = f.items.iter().filter_map(format).filter(|format| *format != Format::Pdf).count();
    let is_album = photos >= 3 && photos * 4 >= f.items.len() || photos == f.items.len() && a.q.is_empty();
    !a.is_in_image() && a.is_grid.unwrap_or(is_album)
}

/// The link to the other view, and the reasons for tiles without a picture.
pub fn above(v: &Visit, a: &Asked, f: &FilesView, is_grid: bool) -> Markup {
    let other = Asked { is_grid: Some(!is_grid), ..a.clone() };
    html! {
        @if is_grid {
            p.hush { a href=(v.to(other.address())) { (say!(v, "Show as a list", "以列表显示")) } }
            @if let Some(converter) = f.lacking {
                p.hush { (named(say!(v, "Some thumbnails need the package @ on this device.", "部分缩略图需要在本设备上安装软件包 @。"), &[converter.package])) }
            }
        } @else if !a.is_in_image() && f.items.iter().any(|file| format(file).is_some()) {
            p.hush { a href=(v.to(other.address())) { (say!(v, "Show as pictures", "以图片显示")) } }
        }
    }
}

/// Its name stands beside it, so it has no text of its own.
pub fn thumbnail(v: &Visit, file: &FileView, on: &str) -> Option<Markup> {
    format(file).map(|_| html! { img loading="lazy" alt="" src=(v.to(of_version("thumbnail", &file.path, on))); })
}

/// `is_one_loss`: the page has only deleted files, and one state holds them all.
pub fn tile(v: &Visit, a: &Asked, file: &FileView, seq: u64, is_one_loss: bool) -> Markup {
    let inside = file.path.strip_prefix(&a.prefix()).unwrap_or(&file.path);
    let on = rows::version(a, file, seq);
    let picture = thumbnail(v, file, &on);
    let address = if picture.is_some() { of_version("preview", &file.path, &on) } else { rows::address(a, file, seq) };
    html! {
        li {
            a href=(v.to(address)) translate="no" {
                (picture.unwrap_or_else(|| icon(if file.is_folder() { Icon::Folder } else { Icon::File })))
                (if a.q.is_empty() { inside } else { parted(&file.path).1 })
            }
            @match file.last_seen.as_ref().filter(|_| !is_one_loss || file.left_out) {
                Some(_) if file.left_out => strong { (say!(v, "Left out", "已排除")) },
                Some(_) => strong { (say!(v, "Deleted", "已删除")) },
                None if file.owner_only => {},
                None => { input type="checkbox" name="path" value=(inside) aria-label=(inside) translate="no"; },
            }
        }
    }
}

/// Without the script, a tile leads to its preview.
pub fn viewer(v: &Visit) -> Markup {
    html! {
        dialog #viewer aria-label=(say!(v, "Photo", "照片")) {
            form.row method="dialog" { p.name translate="no" aria-live="polite" {} button.quiet.small { (say!(v, "Close", "关闭")) } }
            div.stage {
                img alt="" draggable="false";
                p hidden { (say!(v, "This picture cannot be shown. “Get it back” says why.", "无法显示这张图片。点击“找回”可查看原因。")) }
            }
            div.row {
                button.quiet type="button" value="-1" aria-label=(say!(v, "Previous photo", "上一张")) { "‹" }
                a.button href=(v.to("files")) { (say!(v, "Get it back", "找回")) }
                button.quiet type="button" value="1" aria-label=(say!(v, "Next photo", "下一张")) { "›" }
            }
        }
        script defer src=(v.to(assets::PHOTOS.address())) {}
    }
}
