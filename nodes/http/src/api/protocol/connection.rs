//! Time limits for clients that stop sending or reading. The HTTP server limits only a connection's first head and its
//! idle time.

use std::any::Any;
use std::net::Shutdown;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{Extensions, ServiceRequest};
use actix_web::web::Bytes;
use socket2::{SockRef, Socket};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::debug;
use zoneward_zone::util::log::dropped;

use crate::api::Problem;

/// The time in which a client must send a body, or read from a full connection. Its next request has twice as long.
pub const TIMEOUT: Duration = Duration::from_secs(20);

struct Connection {
    timeouts: Duration,
    serving: watch::Sender<usize>,
}

/// Puts the limits on a new connection. One that cannot be limited is closed.
pub fn limit(stream: &dyn Any, data: &mut Extensions, timeouts: Duration) {
    let Some(socket) = stream.downcast_ref::<tokio::net::TcpStream>().map(SockRef::from) else { return };
    // Only the kernel sees that a reader's window stays shut: our writes succeed until megabytes are queued.
    match socket.set_tcp_user_timeout(Some(timeouts)).and_then(|()| socket.try_clone()) {
        Ok(socket) => {
            let (serving, count) = watch::channel(0);
            data.insert(Connection { timeouts, serving });
            actix_web::rt::spawn(close_when_unused(socket, count, timeouts * 2));
        }
        Err(e) => {
            debug!(error = %e, "a connection cannot be given its time limits");
            dropped("close a connection", socket.shutdown(Shutdown::Both));
        }
    }
}

/// Closes a connection on which nothing is served for this long. Ends with the connection.
async fn close_when_unused(socket: Socket, mut serving: watch::Receiver<usize>, after: Duration) {
    loop {
        match timeout(after, serving.changed()).await {
            Ok(Err(_)) => return,
            Err(_) if *serving.borrow() == 0 => return dropped("close a connection", socket.shutdown(Shutdown::Both)),
            _ => {}
        }
    }
}

/// Keeps a connection open while the node works on an answer.
pub struct ServingGuard(watch::Sender<usize>);

impl ServingGuard {
    pub fn begin(req: &HttpRequest) -> Option<Self> {
        let serving = req.conn_data::<Connection>()?.serving.clone();
        serving.send_modify(|n| *n += 1);
        Some(Self(serving))
    }
}

impl Drop for ServingGuard {
    fn drop(&mut self) {
        self.0.send_modify(|n| *n -= 1);
    }
}

/// The body of an answer, which keeps its connection open for as long as the client reads it.
pub struct ServedBody {
    pub body: BoxBody,
    pub _serving: Option<ServingGuard>,
}

impl MessageBody for ServedBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Pin::new(&mut self.body).poll_next(cx)
    }
}

/// Reads a request's whole body within the time limit.
pub async fn body(req: &mut ServiceRequest) -> Result<Bytes, Problem> {
    let timeouts = req.conn_data::<Connection>().map_or(TIMEOUT, |c| c.timeouts);
    let read = timeout(timeouts, req.extract::<Bytes>()).await.map_err(|_| Problem::late(timeouts.as_secs()))?;
    read.map_err(|e| Problem::of(&e))
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use actix_web::{App, HttpResponse, HttpServer};
    use futures_util::FutureExt;

    use super::*;

    const SHORT: Duration = Duration::from_millis(400);

    async fn answer(mut req: ServiceRequest) -> actix_web::Result<actix_web::dev::ServiceResponse> {
        let serving = ServingGuard::begin(req.request());
        let mut len = 1;
        match req.path() {
            "/body" => len = body(&mut req).await?.len(),
            "/slow" => tokio::time::sleep(SHORT * 3).await,
            "/stream" => {
                std::mem::forget(serving);
                len = 64 << 20;
            }
            "/trickle" => {
                let late =
                    tokio::time::sleep(SHORT * 3).map(|()| Ok::<_, std::io::Error>(Bytes::from_static(b"the end")));
                let answer = HttpResponse::Ok().force_close().streaming(late.into_stream());
                let answer = answer.map_body(|_, body| BoxBody::new(ServedBody { body, _serving: serving }));
                return Ok(req.into_response(answer));
            }
            _ => {}
        }
        Ok(req.into_response(HttpResponse::Ok().body(vec![0; len])))
    }

    /// A server with one place, and no limits but ours.
    fn server() -> SocketAddr {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        std::thread::spawn(move || {
            actix_web::rt::System::new().block_on(async {
                HttpServer::new(|| App::new().default_service(actix_web::dev::fn_service(answer)))
                    .on_connect(|stream, data| limit(stream, data, SHORT))
                    .workers(1)
                    .max_connections(1)
                    .keep_alive(Duration::from_secs(3600))
                    .disable_signals()
                    .listen(socket)?
                    .run()
                    .await
            })
        });
        address
    }

    /// Sends a text, and reads only the status of the answer. Tries again if this thread was too slow for the limit.
    fn send(to: SocketAddr, text: &str) -> (TcpStream, String) {
        let once = |_| {
            let (mut client, mut line) = (TcpStream::connect(to).unwrap(), [0; 12]);
            client.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
            let read = client.write_all(text.as_bytes()).and_then(|()| client.read_exact(&mut line));
            assert!(!read.as_ref().is_err_and(|e| e.kind() == ErrorKind::WouldBlock), "the place is still taken");
            read.ok().map(|()| (client, String::from_utf8_lossy(&line[9..]).into_owned()))
        };
        (0..5).find_map(once).expect(text)
    }

    #[test]
    fn a_long_answer_keeps_its_connection_after_its_handler_has_returned() {
        let (mut client, _) = send(server(), "GET /trickle HTTP/1.1\r\nHost: localhost\r\n\r\n");
        assert!(std::io::read_to_string(&mut client).unwrap().contains("the end"));
    }

    #[ignore = "slow"]
    #[test]
    fn a_client_that_stops_anywhere_loses_its_place_and_a_slow_answer_does_not() {
        let (server, mut silent) = (server(), Vec::new());
        for (request, rest, expected) in [
            ("POST /body", "Content-Length: 9\r\n\r\n{", "408"),
            ("POST /body", "Transfer-Encoding: chunked\r\n\r\n9\r\n{", "408"),
            ("POST /unread", "Transfer-Encoding: chunked\r\n\r\n9\r\n{", "200"),
            ("GET /", "\r\nGET /second HT", "200"),
            ("GET /stream", "\r\n", "200"),
            ("GET /slow", "\r\n", "200"),
        ] {
            // Each is answered only after the one before it has lost the place.
            let (client, status) = send(server, &format!("{request} HTTP/1.1\r\nHost: localhost\r\n{rest}"));
            assert_eq!(status, expected, "{request} {rest:?}");
            silent.push(client);
        }
    }
}
