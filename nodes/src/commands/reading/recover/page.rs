//! The page that shows a recovery while it runs. Nothing here can fail the recovery.

use std::sync::Arc;
use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_console::RecoveryServer;
use zoneward_http::api::{self, Listener};
use zoneward_http::console_auth::link;
use zoneward_ops::errors::Failure;
use zoneward_ops::restore::CheckedRestore;
use zoneward_ops::zone::recover::progress::RecoveryProgress;
use zoneward_sectors::restore::RestoreReport;
use zoneward_zone::Zone;

use crate::cli::GlobalArgs;
use crate::commands::cluster::console::may_show_link;
use crate::commands::reading::restore;
use crate::output;

/// Restores the files of a recovery, and prints the result. The page is served only where its link can be shown: nobody
/// could sign in otherwise.
pub fn run(
    g: &GlobalArgs,
    place: Option<&str>,
    zone: &Zone,
    plan: &CheckedRestore,
    course: Arc<RecoveryProgress>,
) -> Result<RestoreReport, Failure> {
    let started = Instant::now();
    let served = if may_show_link(g.out()) { serve(g, place, zone, &course) } else { Ok(None) };
    let server = served.unwrap_or_else(|why| {
        g.out().warn(t!("the recovery continues without its progress page: {why}"));
        None
    });
    let reached = &mut |sources: &[_], stage| course.reached(sources, stage);
    let done = restore::run_by_source(g, zone, plan, course.progress.clone(), reached);
    course.end(done.as_ref().is_ok_and(|report| report.failed_count == 0));
    drop(server);
    done.map(|report| restore::report_after_loss(g.out(), zone, plan, report, started))
}

fn serve(
    g: &GlobalArgs,
    place: Option<&str>,
    zone: &Zone,
    course: &Arc<RecoveryProgress>,
) -> Result<Option<RecoveryServer>, Text> {
    let Some(listener) = listen(place).map_err(|failure| failure.what)? else { return Ok(None) };
    let url = format!("http://{}/", listener.address);
    let out = g.out();
    let invite = move |code: &str| {
        // The progress line may be there.
        output::put("\r\x1b[K");
        out.say(t!("watch the progress in a browser: {} (this link works once)", link(&url, code)));
    };
    RecoveryServer::start(listener, zone, course.clone(), Box::new(invite)).map(Some).map_err(|e| Text::of(&e))
}

/// Takes the console's address, or any free port if another program has that.
fn listen(place: Option<&str>) -> Result<Option<Listener>, Failure> {
    match api::bind(place)? {
        (listener, None) => Ok(listener),
        _ => Ok(api::bind(Some("127.0.0.1:0"))?.0),
    }
}
