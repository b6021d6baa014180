//! The web console, and the pages of the assistant and of a recovery. The console is served on the port of the REST
//! API, and its pages are thin around [`zoneward_http::api::queries`] and [`zoneward_http::api::actions`].
//!
//! A page is a pure function of a [`PageRequest`] and a struct that REST answers with too. Its handler only asks for the
//! struct and hands the [`Page`] to [`PageRequest::show`]. Each page has `examples()`, which tests draw without a zone.
//! `docs/everyday/console.md` is the manual.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | holds |
//! | --- | --- |
//! | `access::rights`, `access::signed_in` | which role may take which route; the browser behind a request |
//! | `visit`, `widgets::time`, `widgets::addresses` | a request's language and time; the addresses of pages |
//! | `widgets::parts`, `widgets::form`, `widgets::assets`, `widgets::frame` | the pieces of pages, their style and scripts, and the frame around them |
//! | `widgets::failures`, `widgets::retry` | a failure as a page, or in a form that is shown again |
//! | `widgets::work`, `widgets::days`, `widgets::disks` | parts that several pages show |
//! | `alarm`, `moments` | suspect backups; the covered times of a continuous source |
//! | `files` + `restores` | finding and restoring files. They share the parts that list paths and put them back |
//! | `history` | the versions of one source |
//! | `plain_language`, `to_do`, `pause` | problems in plain words, and the buttons that repair them |
//! | `jobs`, `checks`, `activity` | work that runs or has run |
//! | `home`, `safety`, `stats`, `setup` | how the zone does, what takes its space, and its settings |
//! | `language`, `live`, `access::login`, `access::audit_log`, `middleware` | the way of a request to its handler, and who did what |
//! | `access::account`, `access::browsers`, `access::people`, `access::phones` | managing sign-ins |
//! | `recovery`, `assistant` | the pages that are also served without a daemon |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

/// A message in the visitor's language, as a `String`. After the visit come the arguments of `t!`.
macro_rules! say {
    ($visit:expr, $($arguments:tt)+) => { zoneward_ops::i18n::shown($visit.lang, t!($($arguments)+)) };
}

mod access;
mod activity;
mod alarm;
pub mod assistant;
mod checks;
mod files;
mod history;
mod home;
mod jobs;
mod language;
mod live;
mod middleware;
mod moments;
mod pause;
mod plain_language;
mod recovery;
mod restores;
mod safety;
mod setup;
mod stats;
#[cfg(test)]
mod tests;
mod to_do;
mod visit;
mod widgets;

use actix_web::middleware::from_fn;
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpResponse, guard};
use zoneward_http::api::{ForPage, Problem};

pub use self::recovery::server::RecoveryServer;
use self::visit::PageRequest;
use crate::widgets::frame::{MenuEntry, Page};

/// A handler's response. A failure becomes a page of its own.
type PageResult = Result<HttpResponse, Problem>;

/// Takes all requests for pages, and no other. However a path is spelled, a cookie reaches no handler of the API.
pub fn mount(config: &mut ServiceConfig) {
    let pages = web::scope("").guard(guard::fn_guard(|request| request.req_data().contains::<ForPage>()));
    config.service(
        pages.configure(configure).default_service(web::to(middleware::nothing)).wrap(from_fn(middleware::front)),
    );
}

fn configure(config: &mut ServiceConfig) {
    config.service(crate::widgets::assets::asset);
    config.service((
        crate::access::login::show,
        crate::access::login::enter,
        language::chosen,
        live::listen,
        live::in_use,
    ));
    config.service((
        crate::access::browsers::show,
        crate::access::browsers::set_password,
        crate::access::browsers::remove_password,
    ));
    config.service((crate::access::browsers::lock, crate::access::browsers::sign_out));
    config
        .service((
            crate::access::account::show,
            crate::access::account::change,
            crate::access::account::sign_out,
            crate::access::audit_log::show,
        ))
        .configure(crate::access::people::configure);
    setup::configure(config);
    config.service((stats::show, history::show, history::undelete));
    config.service((alarm::show, alarm::archive, alarm::that_was_me));
    config.service((moments::show, jobs::begin, jobs::show, jobs::stop));
    config.service((
        checks::show,
        checks::act,
        checks::set_audits,
        crate::access::phones::show,
        crate::access::phones::let_in,
        crate::access::phones::close,
    ));
    config.service(home::home).service(home::later).service(safety::safety).configure(activity::configure);
    config.service((files::files, files::content, files::versions::versions, recovery::show, recovery::sheet::show));
    config.service((
        files::archive::send,
        files::archive::show,
        files::content_preview::show,
        files::content_preview::picture,
        files::content_preview::thumbnail,
        restores::new::put_back,
    ));
    config.service((restores::new::show, restores::new::start, restores::show, restores::stop, restores::retry));
}

/// One page in one state, drawn from made-up data.
#[cfg(test)]
struct Example {
    /// The page and the state, as in `home-busy`. It names the screenshot. One that ends in `-member` or `-viewer` is
    /// drawn for that role.
    name: &'static str,
    draw: fn(&PageRequest) -> Page,
}

/// Every page in every state.
#[cfg(test)]
fn examples() -> Vec<Example> {
    let all: [Vec<Example>; _] = [
        // One line for each page.
        crate::access::account::examples(),
        alarm::examples::all(),
        crate::access::browsers::examples(),
        assistant::examples(),
        checks::examples(),
        crate::access::phones::examples(),
        crate::access::audit_log::examples(),
        crate::access::people::examples(),
        home::examples::all(),
        safety::examples(),
        activity::examples::all(),
        crate::widgets::failures::examples(),
        crate::access::login::examples(),
        setup::examples(),
        stats::examples(),
        files::examples(),
        history::examples(),
        moments::examples(),
        jobs::examples(),
        restores::examples(),
        recovery::examples(),
    ];
    all.into_iter().flatten().collect()
}
