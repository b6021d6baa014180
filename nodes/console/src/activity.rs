//! Activity: what runs now, what comes next, and what happened.

mod backup;
#[cfg(test)]
pub mod examples;
mod keeping;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Path, ServiceConfig};
use actix_web::{get, post};
use maud::{Markup, html};
use zoneward_http::api::actions::backups::NewCheckpoint;
use zoneward_http::api::queries::activity::{ActivityView, DAYS, PastView};
use zoneward_http::api::schedules::ScheduleView;
use zoneward_http::api::{Api, actions, queries};
use zoneward_ops::Asker;
use zoneward_ops::activity_log::{ActivityEvent, Outcome};
use zoneward_ops::troubles::{Headline, sentences};
use zoneward_ops::units::bytes;
use zoneward_sectors::ids::CheckpointId;

use super::form::Fields;
use super::parts::{Tone, english, heading, name, on_devices, post, state};
use super::work::ReasonDetail;
use super::{MenuEntry, Page, PageResult, Visit, days, pause, work};

/// Cards for steps outside backups.
const STEPS_MAX: usize = 8;

pub fn configure(config: &mut ServiceConfig) {
    config.service(list).service(one).service(begin).service(stop).service(keeping::change);
    config.service(pause::pause).service(pause::resume);
}

#[get("/activity")]
async fn list(api: Data<Api>, v: Visit, fields: Fields) -> PageResult {
    let activity = queries::activity::activity(&api, DAYS, fields.text("skip").parse().unwrap_or(0)).await?;
    v.show(&api, page(&v, &activity)).await
}

#[get("/activity/{id}")]
async fn one(api: Data<Api>, v: Visit, id: Path<String>) -> PageResult {
    v.show(&api, backup::page(&v, &queries::activity::backup(&api, &id).await?)).await
}

#[post("/backups")]
async fn begin(api: Data<Api>, v: Visit, fields: Fields) -> PageResult {
    let sources: Vec<_> = Some(fields.text("source")).into_iter().filter(|id| !id.is_empty()).collect();
    let back = if sources.is_empty() { "" } else { "activity" };
    match actions::backups::begin(
        &api,
        Asker::Browser,
        CheckpointId::random(),
        &NewCheckpoint { sources, ..NewCheckpoint::default() },
    )
    .await
    {
        Ok(_) => Ok(v.redirect(back)),
        // A second click, or a schedule that came first: the page shows the backup that is in the way.
        Err(problem) if problem.status == StatusCode::CONFLICT && api.node.cluster.view().running().is_some() => {
            Ok(v.redirect("activity"))
        }
        Err(problem) => Err(problem),
    }
}

#[post("/activity/{id}/stop")]
async fn stop(api: Data<Api>, v: Visit, id: Path<String>) -> PageResult {
    match actions::backups::stop(&api, Asker::Browser, &id).await {
        // It ended before the click arrived, and the list says how.
        Err(problem) if problem.status != StatusCode::CONFLICT => Err(problem),
        _ => Ok(v.redirect("activity")),
    }
}

fn stop_button(v: &Visit, id: &str) -> Markup {
    html! { form method="post" action=(v.to(format!("activity/{id}/stop"))) { button.quiet.small { (say!(v, "Stop", "停止")) } } }
}

fn page(v: &Visit, a: &ActivityView) -> Page {
    let has_job = a.jobs.iter().any(|job| !job.state.is_over());
    let busy = has_job || !(a.running.is_empty() && a.restoring.is_empty() && a.other_steps.is_empty());
    let first = match (a.running.len(), a.restoring.len()) {
        (0, 0) if has_job => say!(v, "A job is running", "有任务正在运行"),
        (0, 0) if busy => say!(v, "Copies are being looked after", "正在维护副本"),
        (0, 0) => say!(v, "Nothing is running", "现在没有任务在运行"),
        (0, _) => say!(v, "Files are being restored", "正在恢复文件"),
        (1, _) if a.running.iter().all(work::is_waiting) => say!(v, "A backup is waiting", "备份正在等待"),
        (1, _) if a.running.iter().all(work::is_stalled) => say!(v, "A backup is not moving", "备份没有进展"),
        (1, _) => say!(v, "A backup is running", "正在备份"),
        (n, _) => say!(v, "{n} backups are running", "正在进行 {n} 个备份"),
    };
    let body = html! {
        (heading(first, next(v, &a.schedules)))
        section #now data-live {
            (pause::notes(v, &a.holds, "activity"))
            @for b in &a.running {
                (work::backup(v, b, ReasonDetail::Whole, html! { div.row { (work::details(v, &format!("activity/{}", b.id))) (stop_button(v, &b.id)) } }))
            }
            @for restore in &a.restoring { (work::restore(v, restore)) }
            (super::jobs::list(v, &a.jobs, None))
            @for step in a.other_steps.iter().take(STEPS_MAX) { (work::step(v, step)) }
            div.row {
                @if a.running.is_empty() {
                    (post(v, "backups", say!(v, "Back up now", "立即备份"), true, &[]))
                    a.button.quiet href=(v.to("checks")) { (say!(v, "Check the backups", "检查备份")) }
                }
                (pause::button(v, &a.holds, "activity"))
            }
        }
        section #days .days data-live { @if !a.past.is_empty() { (days::strip(v, &a.days, false)) } }
        section #past data-live {
            h2 { (say!(v, "What happened", "过往记录")) }
            @if a.past.is_empty() {
                p.hush { (say!(v, "Each backup, restore and repair gets a line here, for 400 days.", "每次备份、恢复和修复都会在这里留下一行记录，保留 400 天。")) }
            } @else {
                table {
                    thead { tr {
                        th scope="col" { (say!(v, "What", "事件")) }
                        th.wide scope="col" { (say!(v, "Result", "结果")) }
                        th scope="col" { (say!(v, "When", "时间")) }
                    } }
                    tbody { @for line in &a.past { (row(v, line)) } }
                }
            }
            @if let Some(skip) = a.older { p { a href=(v.to(format!("activity?skip={skip}#past"))) { (say!(v, "Older", "更早的记录")) } } }
        }
    };
    Page::new(MenuEntry::Activity, say!(v, "Activity", "动态"), body).busy(busy)
}

/// When the next backup comes, or what it waits for.
fn next(v: &Visit, schedules: &[ScheduleView]) -> Markup {
    let first = |state: &str| schedules.iter().filter(|s| s.state == state && s.drill.is_none()).min_by_key(|s| &s.at);
    let when = |s: &ScheduleView| s.at.as_ref().map(|at| v.when(at)).unwrap_or_default();
    html! {
        @if let Some(s) = first("unreadable") {
            (say!(v, "A schedule cannot be read: ", "有计划无法读取：")) (english(v, s.why.as_deref().unwrap_or_default()))
        } @else if let Some(s) = first("waits") {
            (say!(v, "The next backup was due {at}. It waits {why}.", "下一次备份原定{at} 开始，正在等待{why}。", at = when(s), why = waits_for(v, s)))
        } @else if first("begins").is_some() {
            (say!(v, "The next backup begins now.", "下一次备份即将开始。"))
        } @else if let Some(s) = first("next") {
            (say!(v, "The next planned backup begins {at}.", "下一次定时备份：{at}。", at = when(s)))
        } @else {
            (say!(v, "No backup is planned. ", "没有安排备份。")) a href=(v.to("setup")) { (say!(v, "Set a time", "设定时间")) }
        }
    }
}

fn waits_for(v: &Visit, s: &ScheduleView) -> String {
    match s.why.as_deref().unwrap_or_default() {
        "running" => say!(v, "for the one that is running", "当前的备份结束"),
        "maintenance" => say!(v, "for a rollback to end", "回滚结束"),
        "window" => say!(v, "for the hours in which it may run", "允许运行的时段"),
        "sources" => say!(v, "for a folder to back up", "添加要备份的文件夹"),
        "pause" => say!(v, "for the end of the pause", "暂停结束"),
        "idle" => say!(v, "for the devices to be idle", "设备空闲下来"),
        _ => say!(
            v,
            "for a device that is on, reaches a target, and is neither on battery nor on a metered line",
            "一台开着、能连上备份目标、未使用电池或按流量计费网络的设备"
        ),
    }
}

fn outcome(v: &Visit, outcome: Outcome) -> Markup {
    match outcome {
        Outcome::Done => state(Tone::Good, say!(v, "Done", "已完成")),
        Outcome::Partial => state(Tone::Warn, say!(v, "Incomplete", "不完整")),
        Outcome::Stopped => state(Tone::Plain, say!(v, "Stopped", "已停止")),
        Outcome::Failed => state(Tone::Bad, say!(v, "Failed", "失败")),
    }
}

fn row(v: &Visit, line: &PastView) -> Markup {
    let files = |n: u64| v.many(n, "file", "files", "个文件");
    let (what, note, result, page) = match &line.event {
        ActivityEvent::Backup {
            id,
            outcome: ended,
            sources,
            others,
            devices,
            files: n,
            bytes: len,
            unread,
            refused,
            ..
        } => {
            let note = match (ended, unread, refused) {
                (Outcome::Stopped, ..) => String::new(),
                (_, 0, 0) if *n == 0 && *len > 0 => {
                    say!(v, "no new files, {len} stored again", "没有新文件，重新存储了 {len}", len = bytes(*len))
                }
                (_, 0, 0) if *n == 0 => say!(v, "no new files", "没有新文件"),
                (_, 0, 0) => {
                    let n = v.many(*n, "file or folder", "files and folders", "个文件或文件夹");
                    say!(v, "{n} new or changed, {len}", "{n}新增或有改动，{len}", n = n, len = bytes(*len))
                }
                (_, _, 0) => say!(v, "{n} could not be read", "{n}无法读取", n = files(*unread)),
                _ => say!(v, "{n} left out", "{n}未能备份", n = v.many(*refused, "source", "sources", "个备份源")),
            };
            let what = html! { (say!(v, "Backup of ", "备份 ")) (work::names(v, sources.iter(), *others)) (on_devices(v, devices)) };
            let result = match line.encrypted_files {
                true => state(Tone::Bad, say!(v, "Has encrypted files", "含有被加密的文件")),
                false => outcome(v, *ended),
            };
            (what, html! { (note) }, result, Some(format!("activity/{id}")))
        }
        ActivityEvent::Restore { id, outcome: ended, files: n, bytes: len } => {
            let note = say!(v, "{n}, {len}", "{n}，{len}", n = files(*n), len = bytes(*len));
            (
                html! { (say!(v, "Restore", "恢复文件")) },
                html! { (note) },
                outcome(v, *ended),
                Some(format!("restores/{id}")),
            )
        }
        ActivityEvent::Repair { target, target_name, copies } => {
            let what = html! { (say!(v, "Damage on ", "修复 ")) (name(target_name)) (say!(v, "", " 上的损坏")) };
            let note = say!(v, "{n} made again", "已重建 {n}", n = v.many(*copies, "copy", "copies", "个副本"));
            (
                what,
                html! { (note) },
                state(Tone::Good, say!(v, "Repaired", "已修复")),
                Some(format!("targets/{target}")),
            )
        }
        ActivityEvent::Level { to, .. } => {
            let what = html! { (say!(v, "Safety changed", "安全状况有变")) };
            let result = state(Tone::of_level(*to), say!(v, "Level {to}", "第 {to} 级"));
            (what, html! { (sentences::headline(v.lang, Headline::Level(*to))) }, result, None)
        }
        ActivityEvent::SignIn { browser } => {
            (html! { (say!(v, "A browser signed in", "有浏览器登录")) }, name(browser), html! {}, None)
        }
        ActivityEvent::Lock { browser } => {
            (html! { (say!(v, "A browser was locked", "有浏览器被锁定")) }, name(browser), html! {}, None)
        }
    };
    let page = if line.kept { page } else { None };
    html! {
        tr {
            th scope="row" {
                @match page { Some(page) => a href=(v.to(page)) { (what) }, None => (what) }
                span.hush { (note) }
                span.narrow { (result) }
            }
            td.wide { (result) }
            td { (v.moment(&line.at)) }
        }
    }
}
