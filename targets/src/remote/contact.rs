//! What a login reveals of a server besides its files, and why one got no answer.

use zoneward_base::message::Text;

use super::Remote;
use crate::remote_client::reach::{CONNECT_TIME, ConnectFailure, reach};
use crate::remote_client::{RemoteFault, ServerQuirks};

impl Remote {
    pub fn caveats(&self) -> Result<ServerQuirks, RemoteFault> {
        Ok(self.client(None)?.caveats())
    }

    /// Whether something that no listing shows is there, and this account may not read it.
    pub fn is_closed(&self, path: &[u8]) -> Result<bool, RemoteFault> {
        self.with(|client| client.is_closed(path))
    }

    /// Finds the step at which an unanswered login failed. `None` for a drive.
    pub fn diagnose(&self, silence: Text) -> Option<ConnectFailure> {
        let (host, port) = self.address.computer()?;
        Some(reach(host, port, CONNECT_TIME).err().unwrap_or(ConnectFailure::Mute(port, silence)))
    }
}
