//! `speed`: how much bandwidth backups may use, and when.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::html;
use zoneward_http::api::{Api, Problem, actions, queries};
use zoneward_model::records::policy::WorkLimit;
use zoneward_ops::text::window::show_window;
use zoneward_targets::TransferRates;

use super::target_form::with_point;
use super::up;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, heading, name};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// Bytes a second in 1 Mbit/s, the unit that providers use.
const MBIT: f64 = 125_000.0;

#[get("/speed")]
pub async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, page(&v, &queries::setup::setup(&api).await?.limits, &FormRetry::default())).await
}

#[post("/speed")]
pub async fn save(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let saved = async {
        let (window, rates) =
            if fields.has("remove") { (fields.text("remove"), TransferRates::default()) } else { typed(&fields)? };
        actions::schedules::limit_speed(&api, window, rates).await
    };
    match saved.await {
        Ok(()) => Ok(v.redirect("speed")),
        Err(problem) => {
            v.show(&api, page(&v, &queries::setup::setup(&api).await?.limits, &FormRetry::of(fields, problem))).await
        }
    }
}

fn typed(fields: &Fields) -> Result<(String, TransferRates), Problem> {
    let time = |field: &str| {
        let time =
            fields.text(field).parse::<jiff::civil::Time>().map_err(|_| Problem::value(&format!("/{field}"), ""))?;
        Ok::<_, Problem>(time.strftime("%H:%M").to_string())
    };
    let from = time("from")?;
    let to = time("to")?;
    let window =
        if from == to { "00:00-24:00".into() } else { format!("{from}-{}", if to == "00:00" { "24:00" } else { &to }) };
    let rates = TransferRates { upload: typed_rate(fields, "rate")?, download: typed_rate(fields, "download")? };
    if rates == TransferRates::default() {
        return Err(Problem::value("/rate", ""));
    }
    Ok((window, rates))
}

fn typed_rate(fields: &Fields, field: &str) -> Result<Option<u64>, Problem> {
    let text = fields.text(field);
    if text.is_empty() {
        return Ok(None);
    }
    match with_point(&text).parse::<f64>() {
        Ok(mbit) if (0.01..=1e6).contains(&mbit) => Ok(Some((mbit * MBIT) as u64)),
        _ => Err(Problem::value(&format!("/{field}"), "")),
    }
}

fn limits_speed(limit: &WorkLimit) -> bool {
    limit.upload_bytes_s.is_some() || limit.download_bytes_s.is_some()
}

fn in_mbit(rate: u64) -> String {
    format!("{} Mbit/s", (rate as f64 / MBIT * 100.0).round() / 100.0)
}

pub fn summary(v: &PageRequest, limits: &[WorkLimit]) -> String {
    match limits.iter().any(limits_speed) {
        true => say!(v, "Backup speed is limited at certain times"),
        false => say!(v, "Backups run at full speed"),
    }
}

pub fn page(v: &PageRequest, limits: &[WorkLimit], retry: &FormRetry) -> Page {
    let second = say!(
        v,
        "A limit keeps your internet connection usable while backups run. It applies to each computer and to all \
         targets, including disks."
    );
    let rows: Vec<_> = limits.iter().filter(|l| limits_speed(l)).map(|l| (show_window(l.window), l)).collect();
    let time = |field, label, usual| {
        Field::new(field, label)
            .fault(retry.plain_fault(field, say!(v, "Enter a time, such as 01:30.")))
            .input("time", &retry.value(field, usual))
    };
    let body = html! {
        (up(v))
        (heading(summary(v, limits), second))
        (retry.notice(v, &["from", "to", "rate", "download"]))
        section #limits data-live {
            @if !rows.is_empty() { table { tbody { @for (window, limit) in &rows { tr {
                th scope="row" {
                    strong { (window) }
                    @if let Some(rate) = limit.upload_bytes_s { span.hush { (say!(v, "Upload: at most ")) (name(in_mbit(rate))) } }
                    @if let Some(rate) = limit.download_bytes_s { span.hush { (say!(v, "Download: at most ")) (name(in_mbit(rate))) } }
                }
                td { (parts::post(v, "speed", html! { (say!(v, "Remove")) span.unseen { " " (window) } }, true, &[("remove", window)])) }
            } } } } }
            @if rows.len() > 1 { p.hush { (say!(v, "If time ranges overlap, the one listed first applies.")) } }
        }
        form.card method="post" action=(v.to("speed")) {
            (Field::new("rate", say!(v, "Upload limit (megabits per second)"))
                .hint(say!(v, "Half of your connection's upload speed is a good starting point."))
                .fault(retry.plain_fault("rate", say!(v, "Enter a number, such as 5.")))
                .input("text", &retry.value("rate", "")))
            (Field::new("download", say!(v, "Download limit (megabits per second)"))
                .hint(say!(v, "This also slows down restores. Leave it empty for no limit."))
                .fault(retry.plain_fault("download", say!(v, "Enter a number, such as 5.")))
                .input("text", &retry.value("download", "")))
            div.fields { (time("from", say!(v, "From"), "08:00")) (time("to", say!(v, "Until"), "22:00")) }
            p.hush { (say!(v, "Use the same start and end time to apply the limit all day.")) }
            div { button { (say!(v, "Set the limit")) } }
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, say!(v, "Speed limit"), body))
}
