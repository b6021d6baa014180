//! The first login at another computer, while the user waits.
//!
//! A backup treats any lack of response as sleep, since even the name of a sleeping laptop does not resolve. But a user
//! who adds a computer has it switched on, and must learn what else is wrong.

use zoneward_base::message::Text;
use zoneward_model::sources::workloads::Protocol;
use zoneward_targets::remote::{RemoteAddress, RemoteFault};
use zoneward_zone::errors::WorkloadError;

use super::connections::RemoteConnections;
use super::hidden::HIDES;
use super::refusal;

const UNENCRYPTED: &str = "its server does not use encryption, so others on the network can read the files in transit";

pub(super) fn protocol_of(address: &RemoteAddress) -> Protocol {
    match address {
        RemoteAddress::Smb(_) => Protocol::Smb,
        RemoteAddress::Sftp(_) => Protocol::Sftp,
        RemoteAddress::Rclone(_) => Protocol::Rclone,
    }
}

/// Logs in, and gives the warnings about that server.
pub(super) fn log_in(line: &RemoteConnections, protocol: Protocol) -> Result<Vec<Text>, WorkloadError> {
    let caveats = match line.wait(&line.begin(0, |remote, _| remote.caveats())) {
        Ok(caveats) => caveats,
        Err(RemoteFault::Silent(silence)) => {
            let reported = silence.clone();
            return Err(match line.wait(&line.begin(0, |remote, _| Ok(remote.diagnose(reported)))) {
                Ok(Some(why)) => WorkloadError::Unreached(protocol, why),
                _ => refusal(line, RemoteFault::Silent(silence)),
            });
        }
        Err(fault) => return Err(refusal(line, fault)),
    };
    let mut warnings = Vec::new();
    if caveats.hides_closed {
        warnings.push(HIDES.into());
    }
    if caveats.is_unencrypted {
        warnings.push(UNENCRYPTED.into());
    }
    Ok(warnings)
}
