//! Sends the state, without sending a command what it has already.
//!
//! Each state that is sent gets a ticket. The command sends that with its next request, and gets the changed rows. A
//! revision would not do: another daemon may have another state under the same one.

use std::convert::Infallible;
use std::io::{self, BufWriter, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::body::{BodySize, MessageBody};
use actix_web::rt::task::JoinHandle;
use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use zoneward_consensus::store::transfer;
use zoneward_model::records::State;
use zoneward_ops::process::request_id::request_id;
use zoneward_zone::util::log::dropped;

/// The header with the ticket of the command's state, or of the answer. A request without it gets one JSON object.
pub const TICKET: &str = "zoneward-ticket";
/// The ticket of a command that has no state yet.
pub const NO_TICKET: &str = "none";
/// An answer with this header has only the changes since the ticket that was shown.
pub const CHANGES: &str = "zoneward-changes";

/// States that are kept, and for how long. Each holds on to the records that have changed since.
const KEPT_MAX: usize = 32;
const KEPT: Duration = Duration::from_secs(600);
/// Once a command has a newer state, only its requests in flight can still carry the old ticket.
const KEPT_REPLACED: Duration = Duration::from_secs(5);
/// Bytes per piece, and how many pieces may wait for the socket.
const PIECE_LEN: usize = 64 << 10;
const PIECES_MAX: usize = 8;

struct Sent {
    ticket: String,
    state: Arc<State>,
    /// Its command has got a newer one.
    is_replaced: bool,
    expiry: JoinHandle<()>,
}

/// Oldest first.
#[derive(Clone, Default)]
pub struct SentStates(Arc<Mutex<Vec<Sent>>>);

impl SentStates {
    pub fn answer(&self, request: &HttpRequest, state: Arc<State>) -> HttpResponse {
        let mut answer = HttpResponse::Ok();
        let Some(shown) = request.headers().get(TICKET) else {
            answer.content_type("application/json");
            return answer.body(stream(move |out| Ok(serde_json::to_writer(out, &*state)?)));
        };
        let known = self.redeem(shown.to_str().unwrap_or(NO_TICKET));
        if known.is_some() {
            answer.insert_header((CHANGES, "true"));
        }
        answer.insert_header((TICKET, self.keep(state.clone())));
        answer.body(stream(move |out| transfer::send(&known.unwrap_or_default(), &state, out)))
    }

    fn redeem(&self, ticket: &str) -> Option<Arc<State>> {
        let mut all = self.0.lock();
        let sent = all.iter_mut().find(|sent| sent.ticket == ticket)?;
        sent.is_replaced = true;
        sent.expiry.abort();
        sent.expiry = actix_web::rt::spawn(self.clone().expire(ticket.to_owned(), KEPT_REPLACED));
        Some(sent.state.clone())
    }

    fn keep(&self, state: Arc<State>) -> String {
        let ticket = request_id();
        let expiry = actix_web::rt::spawn(self.clone().expire(ticket.clone(), KEPT));
        let mut all = self.0.lock();
        if all.len() == KEPT_MAX {
            let least_needed = all.iter().position(|sent| sent.is_replaced).unwrap_or(0);
            all.remove(least_needed).expiry.abort();
        }
        all.push(Sent { ticket: ticket.clone(), state, is_replaced: false, expiry });
        ticket
    }

    async fn expire(self, ticket: String, after: Duration) {
        tokio::time::sleep(after).await;
        self.0.lock().retain(|sent| sent.ticket != ticket);
    }
}

/// A body that another thread writes while it is sent, so that it is never in memory as a whole.
fn stream(write: impl FnOnce(&mut BufWriter<PieceWriter>) -> io::Result<()> + Send + 'static) -> Pieces {
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    tokio::task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(PIECE_LEN, PieceWriter(sender));
        // The command detects truncation.
        dropped("send the state", write(&mut out).and_then(|()| out.flush()));
    });
    Pieces(receiver)
}

struct PieceWriter(mpsc::Sender<Bytes>);

impl Write for PieceWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(piece)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Pieces(mpsc::Receiver<Bytes>);

impl MessageBody for Pieces {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        self.0.poll_recv(cx).map(|piece| piece.map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn a_busy_command_does_not_push_out_the_state_of_a_quiet_one() {
        actix_web::rt::System::new().block_on(async {
            let sent = SentStates::default();
            let ask = |ticket: &str| {
                sent.answer(&TestRequest::default().insert_header((TICKET, ticket)).to_http_request(), Arc::default())
            };
            let ticket_of = |answer: HttpResponse| answer.headers().get(TICKET).unwrap().to_str().unwrap().to_owned();
            let quiet = ticket_of(ask(NO_TICKET));
            let first = ticket_of(ask(NO_TICKET));
            let mut busy = first.clone();
            for _ in 0..2 * KEPT_MAX {
                busy = ticket_of(ask(&busy));
            }
            assert!(ask(&quiet).headers().contains_key(CHANGES));
            assert!(!ask(&first).headers().contains_key(CHANGES));
            assert_eq!(sent.0.lock().len(), KEPT_MAX);
        });
    }
}
