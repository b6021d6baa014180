//! The erasures that are not finished, with their stage on each target.

use maud::{Html, html};
use zoneward_http::api::queries::erasures::ErasureView;

use crate::PageRequest;
use crate::widgets::parts::{StatusColor, english, name, sentence, state};

pub fn section(v: &PageRequest, open: &[ErasureView]) -> Html {
    html! { section #erasures data-live {
        @if !open.is_empty() { h2 { (say!(v, "Erasures in progress")) } }
        @for erasure in open {
            p { (sentence(v, &erasure.summary, erasure.names.first().map_or("", String::as_str))) }
            @if !erasure.targets.is_empty() { table { tbody { @for target in &erasure.targets { tr { th scope="row" {
                strong { (name(&target.name)) } br;
                (state(if target.state == "erased" { StatusColor::Good } else { StatusColor::Plain }, english(v, &target.summary)))
            } } } } } }
        }
    } }
}
