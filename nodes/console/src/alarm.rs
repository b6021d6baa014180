//! `sources/ID/alarm`: what is suspect, the last good time, and the two answers: undo it, or "that was me".

#[cfg(test)]
pub mod examples;
mod ruined;
pub mod undone;

use actix_web::web::{Data, Path, ReqData};
use actix_web::{get, post};
use maud::{Markup, html};
use zoneward_consensus::alarms::{AlarmCause, AlarmVerdict};
use zoneward_http::api::queries::alarms::AlarmView;
pub use zoneward_http::api::queries::alarms::address;
use zoneward_http::api::queries::alarms::ruin::{AlarmedSource, RuinView, alarmed_source, ruin};
use zoneward_http::api::{Api, Problem, actions, download};
use zoneward_ops::Asker;
use zoneward_ops::errors::typed;

use super::form::{Fields, exact};
use super::parts::{self, Tone, back, callout, command, gap, hero, name, named};
use super::signed_in::SignedIn;
use super::visit::{PATIENCE, encoded};
use super::work::short_name;
use super::{MenuEntry, Page, PageResult, Visit, addresses, failed};

/// The files of each list on one page.
const FILES_MAX: usize = 20;
/// The alarms that another page tells of.
const NOTICES_MAX: usize = 5;

/// The search for ruined files. `None` if the source can only go back as a whole.
type Search = Option<Result<RuinView, Problem>>;

#[get("/sources/{id}/alarm")]
pub async fn show(api: Data<Api>, v: Visit, own: ReqData<SignedIn>, id: Path<String>, fields: Fields) -> PageResult {
    let share = own.share();
    let source = alarmed_source(&api, &share, &id)?;
    let mut search = None;
    let may_be_ruin = source.alarm.as_ref().is_none_or(|alarm| alarm.cause == AlarmCause::Ruined);
    if source.is_judged && (may_be_ruin || fields.has("after")) {
        let cursor = exact(&fields, "after");
        search = Some(ruin((&api, &share), &id, (cursor.as_deref(), FILES_MAX), PATIENCE).await);
    }
    v.show(&api, page(&v, &source, &search)).await
}

#[get("/sources/{id}/alarm/archive")]
pub async fn archive(api: Data<Api>, v: Visit, own: ReqData<SignedIn>, id: Path<String>) -> PageResult {
    download::good_versions((&api, &own.share()), &id, v.lang).await
}

#[post("/sources/{id}/alarm")]
pub async fn that_was_me(api: Data<Api>, v: Visit, id: Path<String>, fields: Fields) -> PageResult {
    actions::keeping::that_was_me(&api, Asker::Browser, &id, fields.text("checkpoint").parse().unwrap_or(0)).await?;
    Ok(v.redirect(""))
}

fn page(v: &Visit, s: &AlarmedSource, search: &Search) -> Page {
    let found = search.as_ref().and_then(|found| found.as_ref().ok());
    let waits = found.is_some_and(|found| found.reading.is_some());
    let (tone, first) = verdict(v, s, search);
    let second = html! { @match &s.alarm {
        Some(alarm) => { (last_good(v, alarm)) (gap(v)) (say!(v, "The backup of {at} raised the alarm.", "警报由{at} 的备份触发。", at = v.second(&alarm.since))) },
        None if s.is_judged => (name(&s.name)),
        None => (say!(v, "Ruined files are told from good ones only in folders.", "只有文件夹才能区分被毁坏的文件和完好的文件。")),
    } };
    let body = html! {
        (back(v, "", say!(v, "Overview", "概览")))
        (hero(tone, tone.icon(), named(first, &[short_name(&s.name)]), second, html! {}))
        section #answers data-live {
            @match search {
                Some(Ok(found)) => (ruined::offer(v, s, found)),
                Some(Err(problem)) => { (failed::notice(v, problem)) (whole(v, s, false)) },
                None => { (whole(v, s, false)) @if s.is_judged { p { (search_button(v, &s.id)) } } },
            }
            (own_doing(v, s))
        }
        section #ruined data-live { @if let Some(found) = found { (ruined::lists(v, s, found)) } }
        section #whole data-live { @if found.is_some() { (whole(v, s, true)) } }
    };
    // Each look reads the source, so the page is live only until it has its answer.
    Page { still: !waits, busy: waits, ..Page::new(MenuEntry::Files, say!(v, "Alarm", "警报"), body) }
}

/// The first line, with `@` for the source.
fn verdict(v: &Visit, s: &AlarmedSource, search: &Search) -> (Tone, String) {
    match (search, &s.alarm) {
        (Some(Ok(found)), _) if found.reading.is_some() => {
            (Tone::Plain, say!(v, "Looking for ruined files in @", "正在 @ 中查找被毁坏的文件"))
        }
        (Some(Ok(found)), _) if found.ruined_count > 0 => {
            let files = v.many(found.ruined_count, "file in @ looks", "files in @ look", "个文件");
            (Tone::Bad, say!(v, "{files} ruined", "@ 中有 {files}看起来已被毁坏"))
        }
        (Some(Ok(found)), _) if found.unjudged_count > 0 || found.more || !found.doubts.is_empty() => {
            (Tone::Warn, say!(v, "Nothing was found to undo in @", "@ 中没有找到可以撤销的内容"))
        }
        (Some(Ok(_)), _) => (Tone::Good, say!(v, "No file in @ looks ruined", "@ 中没有发现被毁坏的文件")),
        (_, Some(alarm)) if alarm.cause == AlarmCause::Unrestored => (Tone::Warn, cause(v, alarm)),
        (_, Some(alarm)) => (Tone::Bad, cause(v, alarm)),
        (_, None) => (Tone::Plain, say!(v, "@ has no alarm", "@ 没有警报")),
    }
}

fn cause(v: &Visit, alarm: &AlarmView) -> String {
    match alarm.cause {
        AlarmCause::Ruined if alarm.answer == Some(AlarmVerdict::Undone) => {
            say!(v, "@ had ruined files at this time", "@ 当时有被毁坏的文件")
        }
        AlarmCause::Ruined => {
            say!(v, "Files in @ look ruined, as by ransomware", "@ 中有文件看起来已被毁坏，像是勒索软件所为")
        }
        AlarmCause::Changed => say!(v, "Most of @ changed at once", "@ 的大部分内容同时发生了改变"),
        AlarmCause::Unrestored => say!(v, "@ may be an older copy", "@ 可能是较旧的副本"),
    }
}

fn last_good(v: &Visit, alarm: &AlarmView) -> String {
    match (&alarm.last_good, alarm.checkpoint) {
        (Some(good), _) => say!(v, "The last good time is {at}.", "最后完好的时间是{at}。", at = v.second(&good.at)),
        (None, Some(_)) => say!(v, "The last good backup was deleted.", "最后一次完好的备份已被删除。"),
        (None, None) => say!(v, "That happened after the last backup.", "这发生在上次备份之后。"),
    }
}

/// The way to all of the source as it was. `is_second`: the page offers an undo first.
fn whole(v: &Visit, s: &AlarmedSource, is_second: bool) -> Markup {
    let Some(alarm) = &s.alarm else { return html! {} };
    let Some(good) = &alarm.last_good else {
        return html! { @if v.is_owner() { div.card {
            p { (say!(v, "A target server or a locked bucket may still keep the deleted backups:", "目标服务器或锁定的存储桶可能还保留着已删除的备份：")) }
            (command(v, "zoneward recover --kept"))
        } } };
    };
    let files = format!("files?at={}", encoded(&s.name));
    let is_loaded = s.is_database && v.is_owner();
    let open = if is_loaded { addresses::load(&s.id, &good.on) } else { format!("{files}&on={}", encoded(&good.on)) };
    html! {
        div.card {
            h2 { @if is_second { (say!(v, "Or go back as a whole", "或者整体回退")) } @else { (say!(v, "If it was not you", "如果不是您本人操作")) } }
            p {
                @if is_second { (say!(v, "Not every kind of ruin can be seen. ", "并非所有毁坏都能被发现。")) }
                (named(say!(v, "The last good backup has all of @ as it was then, without later work.", "最后一次完好的备份里有 @ 当时的全部内容，但不含此后的工作。"), &[&s.name]))
            }
            div.row {
                a.button.quiet[is_second] href=(v.to(open)) { (say!(v, "Open the last good backup", "打开最后一次完好的备份")) }
                @if s.put_back_on.is_some() {
                    a.button.quiet href=(v.to(addresses::new_restore(&good.on, &s.name))) { (say!(v, "Restore the whole folder", "恢复整个文件夹")) }
                }
                @if !is_second && !s.is_database { a.button.quiet href=(v.to(files + "&deleted")) { (say!(v, "See it as it is now", "查看现在的样子")) } }
            }
            @if v.is_owner() { @if let Some(rollback) = &s.rollback_command {
                details open[!is_second && !is_loaded && s.put_back_on.is_none()] { summary.hush { (say!(v, "In a terminal", "在终端中操作")) } (command(v, rollback)) }
            } }
        }
    }
}

/// The answer "that was me".
fn own_doing(v: &Visit, s: &AlarmedSource) -> Markup {
    if s.alarm.is_none() {
        return html! {};
    }
    html! { div.card {
        @if !v.is_owner() {
            p { (say!(v, "Tell the person who set up the backups. Only they can undo it, or end the alarm.", "请告诉设置备份的人。只有他们才能撤销毁坏或解除警报。")) }
        } @else if s.is_open {
            p { (say!(v, "Did you do this yourself, or is all in order again? Then end the alarm. Your files stay as they are, and the earlier backups do not go at once.", "如果是您本人操作，或者一切已恢复正常，请解除警报。文件不会有任何改动，较早的备份也不会立即删除。")) }
            (parts::post(v, &address(&s.id), say!(v, "That was me", "是我本人操作"), true, &[("checkpoint", &s.newest_seq.to_string())]))
        } @else {
            p { (say!(v, "Somebody has answered “That was me”. An intruder could do so too, so the warnings stay for 30 days. This command ends them with the passphrase:",
                "已有人答复“是我本人操作”。入侵者也能这样答复，所以警告会保留 30 天。用下面的命令并输入口令即可结束警告：")) }
            (command(v, &format!("zoneward undo {} --that-was-me", typed(&s.name))))
        }
    } }
}

/// The way to the first page of a source's ruined files, whatever its alarm says.
pub fn search_button(v: &Visit, source: &str) -> Markup {
    html! { a.button.quiet href=(v.to(address(source) + "?after=0")) { (say!(v, "Look for ruined files", "查找被毁坏的文件")) } }
}

/// The words of the link to an alarm's page.
pub fn label(v: &Visit, is_of_ruin: bool) -> String {
    if is_of_ruin {
        say!(v, "See the ruined files", "查看被毁坏的文件")
    } else {
        say!(v, "See what happened", "查看发生了什么")
    }
}

/// An alarm in two sentences.
pub fn sentences(v: &Visit, alarm: &AlarmView) -> Markup {
    html! { p { strong { (named(cause(v, alarm), &[&alarm.name])) (say!(v, ". ", "。")) } (last_good(v, alarm)) } }
}

/// Warns whoever gets suspect files, and leads to the good ones.
pub fn notices(v: &Visit, all: &[AlarmView]) -> Markup {
    let way = |alarm: &AlarmView| match (alarm.answer, &alarm.last_good) {
        // The source is mended, so its page has no files.
        (Some(AlarmVerdict::Undone), Some(good)) => (
            format!("files?at={}&on={}", encoded(&alarm.name), encoded(&good.on)),
            say!(v, "Open the last good backup", "打开最后一次完好的备份"),
        ),
        _ => (address(&alarm.source), label(v, alarm.cause == AlarmCause::Ruined)),
    };
    html! {
        @for alarm in all.iter().take(NOTICES_MAX) {
            @let (page, label) = way(alarm);
            @let tone = if alarm.answer.is_none() { Tone::Bad } else { Tone::Warn };
            (callout(tone, html! { (sentences(v, alarm)) div.row { a.button.quiet href=(v.to(page)) { (label) } } }))
        }
        @if all.len() > NOTICES_MAX { p.hush { (say!(v, "and {n} more", "及另外 {n} 项", n = all.len() - NOTICES_MAX)) } }
    }
}
