//! Offers encryption to the server. The library names its ciphers, but lacks the bit without which Samba ignores them.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use parking_lot::Mutex;
use smb2::Error;
use smb2::client::connection::Connection;
use smb2::crypto::kdf::PreauthHasher;
use smb2::transport::{ReceiveProgress, TcpTransport, TransportReceive, TransportSend};

use crate::limits::OPEN_TIME;

/// The offset of the capabilities in a NEGOTIATE, and their encryption bit.
const CAPABILITIES_AT: usize = 72;
const ENCRYPTION: u8 = 0x40;

/// A cleartext message's prefix, and the offset and bytes of the command SESSION_SETUP in it.
const IN_CLEAR: &[u8] = b"\xfeSMB";
const COMMAND_AT: usize = 12;
const SESSION_SETUP: &[u8] = &[1, 0];

/// A connection, with the messages that a session's keys depend on, as sent on the wire.
pub(super) struct SmbTransport {
    tcp: TcpTransport,
    request: OnceLock<Vec<u8>>,
    answer: OnceLock<Vec<u8>>,
    login_request: Mutex<Option<Vec<u8>>>,
}

impl SmbTransport {
    /// The last request of the login. The library does not give out what it sends.
    pub fn take_login_request(&self) -> Option<Vec<u8>> {
        self.login_request.lock().take()
    }
}

#[async_trait]
impl TransportSend for SmbTransport {
    async fn send(&self, data: &[u8]) -> Result<(), Error> {
        if data.starts_with(IN_CLEAR) && data.get(COMMAND_AT..COMMAND_AT + 2) == Some(SESSION_SETUP) {
            *self.login_request.lock() = Some(data.to_vec());
        }
        if self.request.get().is_some() {
            return self.tcp.send(data).await;
        }
        let mut request = data.to_vec();
        *request.get_mut(CAPABILITIES_AT).ok_or(Error::Disconnected)? |= ENCRYPTION;
        self.tcp.send(self.request.get_or_init(|| request)).await
    }
}

#[async_trait]
impl TransportReceive for SmbTransport {
    async fn receive(&self) -> Result<Vec<u8>, Error> {
        self.tcp.receive().await.inspect(|frame| _ = self.answer.get_or_init(|| frame.clone()))
    }

    fn receive_progress(&self) -> Option<Arc<ReceiveProgress>> {
        self.tcp.receive_progress()
    }
}

pub(super) async fn negotiated(address: SocketAddr, name: &str) -> Result<(Connection, Arc<SmbTransport>), Error> {
    let tcp = TcpTransport::connect(address, OPEN_TIME).await?;
    let line = Arc::new(SmbTransport {
        tcp,
        request: OnceLock::new(),
        answer: OnceLock::new(),
        login_request: Mutex::default(),
    });
    let mut connection = Connection::from_transport(Box::new(line.clone()), Box::new(line.clone()), name);
    connection.set_compression_requested(false);
    connection.negotiate().await?;
    // The session's keys depend on both messages. The response must be the one that the library accepted.
    let (request, answer) = line.request.get().zip(line.answer.get()).ok_or(Error::Disconnected)?;
    let hash_with = |request: &[u8]| {
        let mut hasher = PreauthHasher::new();
        hasher.update(request);
        hasher.update(answer);
        hasher
    };
    let mut own = request.clone();
    own[CAPABILITIES_AT] &= !ENCRYPTION;
    if hash_with(&own).value() != connection.preauth_hasher().value() {
        return Err(Error::invalid_data("a response is missing"));
    }
    connection.with_preauth_hasher_mut(|hasher| *hasher = hash_with(request));
    Ok((connection, line))
}
