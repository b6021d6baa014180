//! Running commands too old for the zone's feature level.
//!
//! A waiting command of any release takes a refused state for "nothing new", and would wait for ever. It does end when
//! its next status request is refused. So the daemon remembers the process.

use std::any::Any;
use std::collections::VecDeque;

use actix_web::HttpRequest;
use actix_web::dev::Extensions;
use parking_lot::Mutex;

const REMEMBERED_MAX: usize = 64;

/// The process at the other end of a connection to the socket.
#[derive(Clone, Copy, PartialEq)]
struct Process(i32);

/// Records who has connected. A process in another PID namespace has no PID here.
pub fn note_process(stream: &dyn Any, data: &mut Extensions) {
    let peer = stream.downcast_ref::<tokio::net::UnixStream>().and_then(|stream| stream.peer_cred().ok());
    if let Some(pid) = peer.and_then(|peer| peer.pid()) {
        data.insert(Process(pid));
    }
}

/// The processes whose last request for the state was refused.
#[derive(Default)]
pub struct OutdatedClients(Mutex<VecDeque<Process>>);

impl OutdatedClients {
    pub fn add(&self, request: &HttpRequest) {
        self.take(request);
        let mut all = self.0.lock();
        all.truncate(REMEMBERED_MAX - 1);
        if let Some(process) = request.conn_data::<Process>() {
            all.push_front(*process);
        }
    }

    /// Forgets the asking process. True if it was among them.
    pub fn take(&self, request: &HttpRequest) -> bool {
        let mut all = self.0.lock();
        let at = all.iter().position(|process| Some(process) == request.conn_data());
        at.and_then(|at| all.remove(at)).is_some()
    }
}
