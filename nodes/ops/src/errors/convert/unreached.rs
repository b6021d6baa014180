//! The next step for a person whose PC or Mac cannot be reached by the first command.

use zoneward_model::sources::workloads::Protocol;
use zoneward_targets::remote::ConnectFailure;

pub(super) fn advice(protocol: Protocol, why: &ConnectFailure) -> &'static str {
    let is_smb = protocol == Protocol::Smb;
    match why {
        ConnectFailure::Failed(_) => "check the address, and this node's network and firewall",
        ConnectFailure::NoName => {
            "check the host name. On a home network, try adding .local to it, or use the IP address"
        }
        ConnectFailure::NoLocalName if is_smb => {
            "check the host name, or use the IP address. A Windows computer can be found by name only if it is on \
             the same network as this node, and that network is set to Private"
        }
        ConnectFailure::NoLocalName => {
            "check the host name, or use the IP address. A Mac shows its name under Sharing, and can be found by \
             name only if it is on the same network as this node"
        }
        ConnectFailure::NoRoute => "check the address, and that the computer is awake and connected to that network",
        ConnectFailure::Dropped(_) if is_smb => {
            "if the computer is on, a firewall is dropping the connection, as Windows does on a Public network. In \
             Windows Settings, set the network to Private, and turn on file and printer sharing"
        }
        ConnectFailure::Dropped(_) => {
            "if the computer is on, a firewall is dropping the connection. Allow SSH in that firewall"
        }
        ConnectFailure::Closed(_) if is_smb => {
            "a computer responds at this address, but does not share files. Check the address, and turn on file and \
             printer sharing"
        }
        ConnectFailure::Closed(_) => {
            "a computer responds at this address, but does not accept SSH connections. Check the address, and turn \
             on Remote Login"
        }
        ConnectFailure::Mute(..) if is_smb => {
            "check the port, and that the server offers SMB 2 or 3. SMB 1 is not supported"
        }
        ConnectFailure::Mute(..) => "check the port, and that an SSH server listens there",
    }
}
