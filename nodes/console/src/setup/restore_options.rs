//! The part of a source's page that restores its data. Each kind has its own method.

use maud::{Markup, html};
use zoneward_http::api::views::SourceView;
use zoneward_model::sources::workloads::Workload;
use zoneward_ops::errors::typed;

use crate::visit::encoded;
use crate::widgets::addresses;
use crate::widgets::parts::{self, command};
use crate::{PageRequest, alarm};

pub fn section(v: &PageRequest, s: &SourceView) -> Markup {
    let link = |to: String, label: String| html! { a.button.quiet href=(v.to(to)) { (label) } };
    let files = |label: String| link(format!("files?at={}", encoded(&s.name)), label);
    let drill = parts::post(v, &addresses::new_job(&s.id), say!(v, "Run a drill now"), true, &[("action", "drill")]);
    let path = typed(&s.path);
    let restore = |text: String, into: &str| html! { p.hush { (text) } (command(v, t!("zoneward restore latest:{path} --into {into}"))) };
    let in_image = say!(v, "Find a file on its disk");
    html! { @if s.last_success.is_some() && !s.write_only {
        h2 { (say!(v, "Restore options")) }
        @match s.workload() {
            Some(Workload::Database(_)) => div.row {
                (link(format!("sources/{}/load", s.id), say!(v, "Restore a table or database")))
                (parts::post(v, &addresses::new_job(&s.id), say!(v, "Start a test instance"), true, &[("action", "start")]))
                (drill)
            },
            Some(Workload::Vm) => {
                div.row { (files(in_image)) (drill) }
                (restore(say!(v, "This command restores it as a new virtual machine and starts it immediately:"), &format!("{path}2")))
            },
            Some(Workload::Disk) => {
                p { (files(in_image)) }
                (restore(say!(v, "This command restores all of it to an empty disk:"), "DEVICE"))
            },
            Some(Workload::Docker) => {
                p { (files(say!(v, "Find a file in its volumes"))) }
                (restore(say!(v, "This command restores all its volumes under a new name:"), &format!("{path}2")))
            },
            Some(Workload::Stream) => (command(v, t!("zoneward cat latest {path}"))),
            Some(Workload::Remote(_)) | None => div.row {
                (files(say!(v, "Browse its files")))
                (alarm::search_button(v, &s.id))
            },
        }
        @if let Some(Workload::Database(_) | Workload::Vm) = s.workload() {
            p.hush { (say!(v, "A drill starts a separate test instance from the newest checkpoint, to verify that it works.")) }
        }
    } }
}
