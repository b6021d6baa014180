//! `speed`: how much of the line backups may take, and when.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::html;
use zoneward_consensus::policy::Limit;
use zoneward_ops::window::show_window;

use super::target_form::with_point;
use super::up;
use crate::api::{Api, Problem, actions, queries};
use crate::web::form::{Field, Fields};
use crate::web::parts::{self, heading, name};
use crate::web::retry::Retry;
use crate::web::{Answer, Entry, Page, Visit};

/// Bytes a second in 1 Mbit/s, the unit in which lines are sold.
const MBIT: f64 = 125_000.0;

#[get("/speed")]
pub async fn show(api: Data<Api>, v: Visit) -> Answer {
    v.show(&api, page(&v, &queries::setup::setup(&api).await?.limits, &Retry::default())).await
}

#[post("/speed")]
pub async fn save(api: Data<Api>, v: Visit, fields: Fields) -> Answer {
    let saved = async {
        let (window, rate) = if fields.has("remove") { (fields.text("remove"), None) } else { typed(&fields)? };
        actions::schedules::limit_speed(&api, window, rate).await
    };
    match saved.await {
        Ok(()) => Ok(v.redirect("speed")),
        Err(problem) => {
            v.show(&api, page(&v, &queries::setup::setup(&api).await?.limits, &Retry::of(fields, problem))).await
        }
    }
}

fn typed(fields: &Fields) -> Result<(String, Option<u64>), Problem> {
    let time = |field: &str| {
        let time =
            fields.text(field).parse::<jiff::civil::Time>().map_err(|_| Problem::value(&format!("/{field}"), ""))?;
        Ok::<_, Problem>(time.strftime("%H:%M").to_string())
    };
    let (from, to) = (time("from")?, time("to")?);
    let window =
        if from == to { "00:00-24:00".into() } else { format!("{from}-{}", if to == "00:00" { "24:00" } else { &to }) };
    let rate: Option<f64> = with_point(&fields.text("rate")).parse().ok().filter(|mbit| (0.01..=1e6).contains(mbit));
    Ok((window, Some((rate.ok_or_else(|| Problem::value("/rate", ""))? * MBIT) as u64)))
}

pub fn summary(v: &Visit, limits: &[Limit]) -> String {
    match limits.iter().any(|limit| limit.upload_bytes_s.is_some()) {
        true => say!(v, "Backups are slowed down in some hours", "备份在某些时段会限速"),
        false => say!(v, "Backups run at full speed", "备份全速运行"),
    }
}

pub fn page(v: &Visit, limits: &[Limit], retry: &Retry) -> Page {
    let second = say!(
        v,
        "A limit keeps the internet usable while backups run. It holds for each computer and all targets, disks too.",
        "限速可以让备份期间的网络保持畅通。它对每台电脑和所有备份目标都有效，包括磁盘。"
    );
    let rows: Vec<_> = limits.iter().filter_map(|l| Some((show_window(l.window), l.upload_bytes_s?))).collect();
    let time = |field, label, usual| {
        Field::new(field, label)
            .fault(retry.plain_fault(field, say!(v, "Give a time, such as 01:30.", "请填写时间，例如 01:30。")))
            .input("time", &retry.value(field, usual))
    };
    let body = html! {
        (up(v))
        (heading(summary(v, limits), second))
        (retry.notice(v, &["from", "to", "rate"]))
        section #limits data-live {
            @if !rows.is_empty() { table { tbody { @for (window, rate) in &rows { tr {
                th scope="row" { strong { (window) } span.hush { (say!(v, "At most ", "最高 ")) (name(format!("{} Mbit/s", (*rate as f64 / MBIT * 100.0).round() / 100.0))) } }
                td { (parts::post(v, "speed", html! { (say!(v, "Remove", "移除")) span.unseen { " " (window) } }, true, &[("remove", window)])) }
            } } } } }
            @if rows.len() > 1 { p.hush { (say!(v, "Where hours overlap, the upper line counts.", "时段重叠时，以靠上的一行为准。")) } }
        }
        form.card method="post" action=(v.to("speed")) {
            (Field::new("rate", say!(v, "Megabits a second at most", "每秒最多多少兆比特"))
                .hint(say!(v, "Half of your line's upload speed is a good start.", "可以先设为您的上传带宽的一半。"))
                .fault(retry.plain_fault("rate", say!(v, "Give a number, such as 5.", "请填写数字，例如 5。")))
                .input("text", &retry.value("rate", "")))
            div.fields { (time("from", say!(v, "From", "从"), "08:00")) (time("to", say!(v, "Until", "到"), "22:00")) }
            p.hush { (say!(v, "The same time twice means the whole day.", "两个时间相同表示全天。")) }
            div { button { (say!(v, "Set the limit", "设置限速")) } }
        }
    };
    retry.finish(Page::new(Entry::Setup, say!(v, "Speed limit", "限速"), body))
}
