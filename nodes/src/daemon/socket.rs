//! The socket in the state directory: whoever may read the state directory may use it.

use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_web::middleware::from_fn;
use actix_web::{App, web};
use zoneward_actors::node::RunningNode;
use zoneward_http::console_auth::ConsoleAuth;
use zoneward_http::server::{self, ListeningSocket, RunningServer, ServerLimits};
use zoneward_zone::home::{StateDir, files};

use super::local;
use super::outdated::{self, OutdatedClients};

/// Bytes of one request: a command, and space around it.
const BODY_LEN_MAX: usize = zoneward_model::limits::COMMAND_LEN_MAX + (64 << 10);
/// A request has no deadline: actix counts it from a clock of its own, which is late after the daemon has hung.
const LIMITS: ServerLimits = ServerLimits {
    workers: 1,
    blocking: 256,
    connections: 25_600,
    head_wait: Duration::ZERO,
    idle: Duration::from_secs(5),
};

/// Serves the state directory's socket on a thread of its own.
pub fn serve(dir: &Path, node: &Arc<RunningNode>, console_auth: Arc<ConsoleAuth>) -> std::io::Result<RunningServer> {
    let listener = listen(dir)?;
    let shared = web::Data::new(local::LocalContext {
        node: node.clone(),
        console_auth,
        outdated: OutdatedClients::default(),
        sent_states: Default::default(),
    });
    let app = move || {
        App::new()
            .app_data(shared.clone())
            .app_data(web::PayloadConfig::new(BODY_LEN_MAX))
            .app_data(web::JsonConfig::default().limit(BODY_LEN_MAX))
            .configure(local::routes)
            .configure(super::borrowed_targets::routes)
            .wrap(from_fn(local::known))
    };
    server::serve("socket", ListeningSocket::Unix(listener), LIMITS, app, outdated::note_process)
}

/// Binds the socket. The state directory's lock is held, so a socket that is there is a leftover.
fn listen(dir: &Path) -> std::io::Result<UnixListener> {
    let path = StateDir::socket(dir);
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    // A socket's path has at most 107 bytes; through the opened folder it is short, wherever the state directory is.
    let folder = std::fs::File::open(dir)?;
    let listener = UnixListener::bind(short(&folder))?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    zoneward_sectors::fsx::file_owner::take_socket(&folder, files::SOCKET.name());
    Ok(listener)
}

/// The socket's path through its opened folder.
pub fn short(folder: &std::fs::File) -> String {
    format!("/proc/self/fd/{}/zoneward.sock", folder.as_raw_fd())
}
