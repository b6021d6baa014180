//! The next step for a person whose PC or Mac cannot be reached by the first command.

use zoneward_model::sources::workloads::Protocol;
use zoneward_targets::remote::ConnectFailure;

pub(super) fn advice(protocol: Protocol, why: &ConnectFailure) -> &'static str {
    let is_smb = protocol == Protocol::Smb;
    match why {
        ConnectFailure::Failed(_) => "check this device's network and firewall, and the address",
        ConnectFailure::NoName => {
            "check the name. On a home network, try it with .local at its end, or give the IP address"
        }
        ConnectFailure::NoLocalName if is_smb => {
            "check the name, or give the IP address. Windows answers to its name only on this device's own network, and \
             only if it calls that network private"
        }
        ConnectFailure::NoLocalName => {
            "check the name, or give the IP address. A Mac shows its name under Sharing, and answers to it only on this \
             device's own network"
        }
        ConnectFailure::NoRoute => "check the address, and that the computer is awake and connected to that network",
        ConnectFailure::Dropped(_) if is_smb => {
            "if the computer is on, a firewall drops the connection, as Windows does on a network that it calls public. \
             In its Settings, make the network private, and switch on file and printer sharing"
        }
        ConnectFailure::Dropped(_) => "if the computer is on, a firewall drops the connection. Let SSH through there",
        ConnectFailure::Closed(_) if is_smb => {
            "a computer is on at this address, but shares no files there. Check the address, and switch on file and \
             printer sharing"
        }
        ConnectFailure::Closed(_) => {
            "a computer is on at this address, but takes no SSH there. Check the address, and switch on Remote Login"
        }
        ConnectFailure::Mute(..) if is_smb => {
            "check the port, and that the server offers SMB 2 or 3. SMB 1 is not supported"
        }
        ConnectFailure::Mute(..) => "check the port, and that an SSH server listens there",
    }
}
