//! `recovery`: the repairs under way, the steps after a loss, and going back to a moment. It never has the kit's words.

#[cfg(test)]
mod examples;
pub mod running;
pub mod server;
pub mod sheet;

use actix_web::get;
use actix_web::web::Data;
use maud::{Markup, html};
use zoneward_consensus::levels::LevelCause;
use zoneward_http::api::Api;
use zoneward_http::api::queries::recovery::{self as queries, RecoveryView};
use zoneward_ops::troubles::TroubleKind;

#[cfg(test)]
pub use self::examples::examples;
use super::parts::{Icon, Tone, by_assistant, callout, command, hero, name, state};
use super::{MenuEntry, Page, PageResult, Visit, to_do, work};

const PRINT_AGAIN: &str = "zoneward key show-recovery --same-words";

#[get("/recovery")]
pub async fn show(api: Data<Api>, v: Visit) -> PageResult {
    v.show(&api, page(&v, &queries::recovery(&api).await?)).await
}

fn page(v: &Visit, r: &RecoveryView) -> Page {
    let (tone, first, second) = summary(v, r);
    // The button fits the first line.
    let action = html! {
        @if !r.targets.is_empty() && !is_damaged(r) {
            @if r.kit.is_some() { a.button.quiet href="#kit" { (say!(v, "Show me how", "查看方法")) } }
            @else { a.button.quiet href=(v.to("recovery/sheet")) { (say!(v, "Print the steps", "打印恢复步骤")) } }
        }
    };
    let body = html! {
        (hero(tone, if tone == Tone::Good { Icon::ShieldTick } else { tone.icon() }, first, second, action))
        section #repairs data-live { @if !r.targets.is_empty() || is_damaged(r) { (repairs(v, r)) } }
        section #kit data-live { (kit(v, r)) }
        section #loss data-live { (loss(v, r)) }
        section #rollback data-live { (rollback(v, r)) }
    };
    Page::new(MenuEntry::Recovery, say!(v, "Recovery", "恢复"), body)
        .busy(!r.repairs.is_empty() || !r.rollbacks.is_empty())
}

fn causes(r: &RecoveryView) -> impl Iterator<Item = &LevelCause> {
    r.damage.iter().filter_map(|t| if let TroubleKind::Level(cause) = &t.trouble.kind { Some(cause) } else { None })
}

/// A copy that is still to be made is no damage.
fn is_damaged(r: &RecoveryView) -> bool {
    causes(r).any(|cause| !matches!(cause, LevelCause::CopiesMissing { .. }))
}

/// The worst thing first.
fn summary(v: &Visit, r: &RecoveryView) -> (Tone, String, String) {
    let is_lost =
        causes(r).any(|cause| !matches!(cause, LevelCause::CopiesDamaged { .. } | LevelCause::CopiesMissing { .. }));
    let (tone, first) = match (is_damaged(r), r.kit) {
        _ if is_lost => (Tone::Bad, say!(v, "Some stored data has no whole copy left", "部分已存数据没有完好的副本了")),
        (true, _) if r.repairs.is_empty() => (Tone::Warn, say!(v, "Some copies are damaged", "部分副本已损坏")),
        (true, _) => (Tone::Warn, say!(v, "Damaged copies are being replaced", "正在重建损坏的副本")),
        _ if r.targets.is_empty() => (Tone::Plain, say!(v, "There is nothing to recover yet", "还没有可以恢复的内容")),
        (_, Some("on_device")) => {
            (Tone::Warn, say!(v, "The recovery kit is still on this device", "恢复套件还留在本设备上"))
        }
        (_, Some(_)) => (Tone::Warn, say!(v, "Check your recovery kit", "请核对您的恢复套件")),
        (_, None) => (Tone::Good, say!(v, "Nothing needs repair", "没有需要修复的内容")),
    };
    let second = match is_damaged(r) {
        true => say!(v, "Zoneward repairs what it can by itself.", "能修复的部分，Zoneward 会自动修复。"),
        false => say!(
            v,
            "If all devices are lost, you need the printed recovery kit and a target that is left.",
            "如果所有设备都丢失了，您需要打印好的恢复套件和一个还在的备份目标。"
        ),
    };
    (tone, first, second)
}

fn repairs(v: &Visit, r: &RecoveryView) -> Markup {
    html! {
        h2 { (say!(v, "Repairs", "自动修复")) }
        @for trouble in &r.damage { @match &trouble.trouble.kind {
            TroubleKind::Level(LevelCause::CopiesDamaged { copies, targets }) => (callout(Tone::Warn, html! {
                p { (say!(v, "Damaged or gone: {n} on ", "已损坏或丢失：{n}，位于 ", n = v.many(*copies, "copy", "copies", "个副本"))) strong { (name(targets.join(", "))) } }
                p.hush { (say!(v, "They are rebuilt from a good copy as soon as a target is available.", "只要有备份目标可用，就会根据其他副本重建。")) }
            })),
            _ => (to_do::full(v, trouble)),
        } }
        @for step in &r.repairs { (work::step(v, step)) }
        @if !is_damaged(r) { div.card {
            p { (state(Tone::Good, say!(v, "No copy is known to be damaged.", "没有发现损坏的副本。"))) }
            @match &r.all_read {
                Some(at) => p { (state(Tone::Good, say!(v, "Every stored byte has been read back and found whole since {day}.",
                    "自{day}以来，所有已存数据都已读回并确认完好。", day = v.day(at)))) },
                None if r.targets.is_empty() => {},
                None => {
                    p { (state(Tone::Plain, say!(v, "Not every stored byte has been read back yet.", "尚未读回全部已存数据。"))) }
                },
            }
            @if !r.targets.is_empty() { p { a href=(v.to("checks")) { (say!(v, "Check the backups", "检查备份")) } } }
        } }
    }
}

fn kit(v: &Visit, r: &RecoveryView) -> Markup {
    let on_device = html! { (say!(v, "On ", "在 ")) (name(&r.device)) };
    let what = say!(
        v,
        "Its 24 words open your backups when all devices are gone. Nobody can replace them. This page never shows them.",
        "所有设备都丢失时，要靠套件上的 24 个单词打开备份；这些单词丢了，谁也无法补发。此页面绝不会显示这些单词。"
    );
    let assistant = by_assistant(v, &r.device, &say!(v, "The recovery kit", "恢复套件"));
    html! {
        h2 { (say!(v, "The recovery kit", "恢复套件")) }
        @match r.kit {
            Some("on_device") => (callout(Tone::Warn, html! {
                p { strong { (say!(v, "Print it, and keep it away from your computers", "请把它打印出来，存放在远离电脑的地方")) } }
                p { (what) }
                (assistant)
                p { (say!(v, "Or in a terminal:", "或在终端中操作：")) }
                ol.steps {
                    li {
                        p { (on_device) (say!(v, ", this command names the kit’s file:", " 上运行此命令，它会给出套件文件的位置：")) }
                        (command(v, "zoneward status"))
                    }
                    li { (say!(v, "Open the file in a browser, and print all its sheets.", "用浏览器打开该文件，打印所有页面。")) }
                    li { (say!(v, "Delete the file. This page notices that by itself.", "删除该文件。此页面会自动更新。")) }
                }
            })),
            Some(flaw) => (callout(Tone::Warn, html! {
                p { strong { @if flaw == "outdated" {
                    (say!(v, "Your targets have changed since it was printed", "打印套件之后，备份目标有了变化"))
                } @else {
                    (say!(v, "Make sure that your printed kit works", "请确认打印的套件确实可用"))
                } } }
                p { (what) }
                (assistant)
                p { (say!(v, "Or type this there. Both ask for the words, and write the kit again with today’s targets:",
                    "或在那里运行此命令。两种方式都会询问这些单词，并按现在的备份目标重新生成套件：")) }
                (command(v, PRINT_AGAIN))
            })),
            None => div.card {
                p { (what) }
                p.hush { (say!(v, "To test the paper, or to print it again:", "如需验证纸上的单词，或重新打印：")) }
                (assistant)
                (command(v, PRINT_AGAIN))
            },
        }
    }
}

fn loss(v: &Visit, r: &RecoveryView) -> Markup {
    html! {
        h2 { (say!(v, "After a loss", "发生损失之后")) }
        div.card { dl.facts {
            dt { (say!(v, "A file is gone", "丢了文件")) }
            dd { a href=(v.to("files")) { (say!(v, "Find it under Files", "在“文件”中找回")) } }
            dt { (say!(v, "Ransomware has encrypted files", "勒索软件加密了文件")) }
            dd {
                p { (say!(v, "Undo it: each encrypted file gets its newest good version, and later work stays. This lists the files, and changes nothing:",
                    "撤销即可：每个被加密的文件都会恢复为最新的完好版本，之后的工作不受影响。下面的命令只列出这些文件，不做任何更改：")) }
                (command(v, "zoneward undo"))
            }
            dt { (say!(v, "A table or a database is damaged", "表或数据库损坏了")) }
            dd { a href=(v.to("files")) { (say!(v, "Open its server under Files", "在“文件”中打开它的服务器")) } }
            dt { (say!(v, "A disk with your files is gone", "坏了一块存放文件的磁盘")) }
            dd { a href=(v.to("files")) { (say!(v, "Restore its folders to another disk", "把其中的文件夹恢复到另一块磁盘")) } }
            dt { (say!(v, "A device is gone", "丢了一台设备")) }
            dd { a href=(v.to("devices/new")) { (say!(v, "Add a new one to replace it", "添加新设备，让它接替旧设备")) } }
            dt { (say!(v, "A backup disk is gone", "坏了一块备份磁盘")) }
            dd { a href=(v.to("targets/new")) { (say!(v, "Add a new target", "添加新的备份目标")) } }
        } }
        @if !r.targets.is_empty() {
            div.card {
                h3 { (say!(v, "All devices are gone", "所有设备都丢了")) }
                p { (say!(v, "Install Zoneward on any Linux computer, and begin with a target that is left. You are asked for the 24 words.",
                    "在任意一台 Linux 电脑上安装 Zoneward，从任何一个还在的备份目标开始。程序会询问那 24 个单词。")) }
                (sheet::starts(v, r))
                p { a href=(v.to("recovery/sheet")) { (say!(v, "Print the steps", "打印恢复步骤")) } }
            }
        }
    }
}

fn rollback(v: &Visit, r: &RecoveryView) -> Markup {
    html! {
        @if let Some(seq) = r.last_checkpoint {
            h2 { (say!(v, "Going back to a moment", "回滚到某个时刻")) }
            @for trouble in &r.rollbacks { (to_do::full(v, trouble)) }
            @if r.rollbacks.is_empty() {
                div.card {
                    p { (say!(v, "After a bad mistake, a device can put all its files back as they were at an earlier backup. The present files are kept, so it can be undone.",
                        "发生严重误操作后，可以让一台设备的全部文件回到某次备份时的样子。现有文件会被保留，因此可以撤销。")) }
                    ol.steps {
                        li { p { (say!(v, "Find the number of the last good backup.", "找到最后一次完好备份的编号。")) } (command(v, "zoneward checkpoints")) }
                        li {
                            p { (say!(v, "Put that number in place of {seq} to see what would go back. This changes nothing, and names the next command.", "把 {seq} 换成该编号，查看哪些内容会被回滚。这一步不做任何更改，并会给出下一条命令。")) }
                            (command(v, &format!("zoneward rollback {seq}")))
                        }
                    }
                }
            }
        }
    }
}
