//! Failures as a visitor reads them.

use actix_web::http::StatusCode;
use maud::{Markup, html};

use super::parts::{Tone, callout, english};
use super::{Entry, Page, Visit};
use crate::api::Problem;
use crate::words::{Lang, capital, translated};

pub fn no_page() -> Problem {
    Problem::not_found("no page has this address")
}

/// The failure in one line. The API's own texts have no Chinese: there the status gives the line.
fn title(v: &Visit, problem: &Problem) -> (String, Option<Markup>) {
    let what = &problem.failure.what;
    let local = translated(v.lang, what);
    if v.lang == Lang::En || local != **what {
        return (capital(&local), None);
    }
    let by_status = match problem.status {
        StatusCode::NOT_FOUND | StatusCode::GONE => "找不到所要的内容",
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "此操作未获允许",
        StatusCode::CONFLICT => "现在不能这样做",
        StatusCode::PRECONDITION_FAILED => "其间已有人做了更改",
        StatusCode::TOO_MANY_REQUESTS => "请求太多，请稍后再试",
        StatusCode::SERVICE_UNAVAILABLE => "区域暂时无法处理，请稍后再试",
        status if status.is_client_error() => "输入的内容有误",
        _ => "操作没有成功",
    };
    (by_status.to_owned(), Some(english(v, what)))
}

fn details(v: &Visit, problem: &Problem, what: Option<Markup>) -> Markup {
    let failure = &problem.failure;
    let lines = failure.why.iter().chain(problem.errors.iter().map(|e| &e.detail)).chain(&failure.help);
    html! {
        @if let Some(what) = what { p { (what) } }
        @for line in lines { p { (english(v, line)) } }
        p.hush translate="no" { "ZW-" (failure.code) }
    }
}

/// The failure of a form, above its fields.
pub fn notice(v: &Visit, problem: &Problem) -> Markup {
    let (title, what) = title(v, problem);
    html! { div role="alert" { (callout(Tone::Bad, html! { p { strong { (title) } } (details(v, problem, what)) })) } }
}

pub fn page(v: &Visit, problem: &Problem) -> Page {
    let (title, what) = title(v, problem);
    let body = html! {
        div.heading { h1 { (title) } (details(v, problem, what)) }
        p { a.button.quiet href=(v.to("")) { (say!(v, "Go to Home", "回到首页")) } }
    };
    Page::new(Entry::Home, title, body).status(problem.status)
}

#[cfg(test)]
pub fn examples() -> Vec<super::Example> {
    vec![
        super::Example { name: "failed-missing", draw: |v| page(v, &no_page()) },
        super::Example { name: "failed-busy", draw: |v| page(v, &Problem::conflict("checkpoint 12 is being made")) },
    ]
}
