//! The mirrors of a source, and its moves. Commands change them, on the device whose folder is meant.

use maud::{Markup, html};
use zoneward_ops::mirrors::{FolderState, MirrorView, MoveView};

use crate::api::views::SourceView;
use crate::web::Visit;
use crate::web::parts::{english, name};

fn state(v: &Visit, folder: &MirrorView) -> String {
    match folder.state {
        FolderState::Filling => say!(v, "Being filled", "正在填充"),
        FolderState::Current => say!(v, "Up to date", "已是最新"),
        FolderState::Updating => say!(v, "Being updated", "正在更新"),
        FolderState::Behind => say!(v, "Behind", "已落后"),
        FolderState::Live => say!(v, "Live", "在用"),
        FolderState::Apart => say!(v, "Apart since a takeover", "接管后已隔离"),
    }
}

fn how(v: &Visit, moved: &MoveView) -> String {
    match moved.how.as_str() {
        "switch" => say!(v, "Switch", "切换"),
        "check" => say!(v, "Switch after failed checks", "检查失败后切换"),
        "auto" => say!(v, "Takeover by itself", "自动接管"),
        _ => say!(v, "Takeover", "接管"),
    }
}

pub(super) fn folders(v: &Visit, s: &SourceView) -> Markup {
    html! {
        @if !s.mirrors.is_empty() {
            h2 { (say!(v, "Mirrors", "镜像")) }
            div.card { dl.facts {
                @for folder in &s.mirrors {
                    dt { (name(&folder.device)) }
                    dd {
                        (state(v, folder)) " · " (name(&folder.path))
                        @if let Some(at) = folder.as_of.as_ref().filter(|_| folder.state != FolderState::Live) { " · " (v.moment(at)) }
                        @if let Some(why) = &folder.why { br; (english(v, why)) }
                    }
                }
                @for moved in &s.moves {
                    dt { (v.moment(&moved.at)) }
                    dd { (how(v, moved)) " · " (name(&moved.from)) " → " (name(&moved.to)) }
                }
            } }
        }
    }
}
