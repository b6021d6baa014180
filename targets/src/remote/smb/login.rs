//! Logs in to a share, with encryption wherever the server has it.
//!
//! With AES-256 the library's login fails: it derives a signing key as long as the cipher's, but that key always has
//! 128 bits (MS-SMB2 3.2.5.3.1). So for these two ciphers the login is made here, from the library's parts.

use smb2::auth::{NtlmAuthenticator, NtlmCredentials};
use smb2::client::connection::{Connection, NegotiatedParams};
use smb2::crypto::encryption::Cipher;
use smb2::crypto::kdf::derive_session_keys;
use smb2::crypto::signing::{algorithm_for_dialect, verify_signature};
use smb2::msg::session_setup::{SessionSetupRequest, SessionSetupRequestFlags, SessionSetupResponse};
use smb2::msg::tree_connect::{TreeConnectRequest, TreeConnectRequestFlags, TreeConnectResponse};
use smb2::pack::{ReadCursor, Unpack};
use smb2::types::flags::{Capabilities, SecurityMode, ShareFlags};
use smb2::types::status::NtStatus;
use smb2::types::{Command, Dialect, TreeId};
use smb2::{Error, ErrorKind, Frame, Session};
use zoneward_base::message::Text;

use super::offer::{SmbTransport, negotiated};
use super::{block_on, fault, parsed, within};
use crate::Credentials;
use crate::limits::OPEN_TIME;
use crate::remote::address::SmbShare;
use crate::remote_client::RemoteFault;
use crate::remote_client::reach::{CONNECT_TIME, reach};

/// The account may not log in over the network.
const LOGON_TYPE_NOT_GRANTED: NtStatus = NtStatus(0xC000_015B);

const NO_LONGER_ENCRYPTS: &str = "its server no longer offers encryption, so nothing is fetched. Enable SMB \
     encryption on the server. To fetch without it, add \"encryption\": \"optional\" to the credentials";

pub(super) struct ShareConnection {
    pub connection: Connection,
    pub params: NegotiatedParams,
    pub tree: TreeId,
    /// Its listings lack what this account may not read.
    pub hides_closed: bool,
}

fn missing() -> Error {
    Error::invalid_data("a response is missing")
}

/// Sends a token of NTLM. The answer must have this status.
async fn exchange(
    connection: &Connection,
    token: Vec<u8>,
    wanted: NtStatus,
) -> Result<(Frame, SessionSetupResponse), Error> {
    let request = SessionSetupRequest {
        flags: SessionSetupRequestFlags::default(),
        security_mode: SecurityMode::new(SecurityMode::SIGNING_ENABLED),
        capabilities: Capabilities::default(),
        channel: 0,
        previous_session_id: 0,
        security_buffer: token,
    };
    let frame = connection.execute(Command::SessionSetup, &request, None).await?;
    if frame.header.status != wanted {
        return Err(Error::Protocol { status: frame.header.status, command: Command::SessionSetup });
    }
    let answer = SessionSetupResponse::unpack(&mut ReadCursor::new(&frame.body))?;
    Ok((frame, answer))
}

/// Only SMB 3.1.1 has these ciphers. Its keys depend on all messages before the last answer, whose signature proves
/// them.
async fn log_in_with_aes_256(
    connection: &mut Connection,
    line: &SmbTransport,
    params: &NegotiatedParams,
    cipher: Cipher,
    account: NtlmCredentials,
) -> Result<(), Error> {
    let mut ntlm = NtlmAuthenticator::new(account);
    let mut transcript = connection.preauth_hasher();

    let (first, challenge) = exchange(connection, ntlm.negotiate(), NtStatus::MORE_PROCESSING_REQUIRED).await?;
    transcript.update(&line.take_login_request().ok_or_else(missing)?);
    transcript.update(&first.raw);
    connection.set_session_id(first.header.session_id);

    let proof = ntlm.authenticate(&challenge.security_buffer)?;
    let (last, granted) = exchange(connection, proof, NtStatus::SUCCESS).await?;
    transcript.update(&line.take_login_request().ok_or_else(missing)?);
    // Samba may let a stranger in as a guest, who has no key.
    if granted.session_flags.is_guest() || granted.session_flags.is_null() {
        return Err(Error::Protocol { status: NtStatus::LOGON_FAILURE, command: Command::SessionSetup });
    }

    let secret = ntlm.session_key().ok_or_else(missing)?;
    let keys_of = |bits| derive_session_keys(secret, Dialect::Smb3_1_1, Some(transcript.value()), bits);
    let signing_key = keys_of(128).signing_key;
    let algorithm = algorithm_for_dialect(Dialect::Smb3_1_1, params.gmac_negotiated);
    verify_signature(&last.raw, &signing_key, algorithm, last.header.message_id.0, false)?;
    connection.activate_signing(signing_key, algorithm);
    let keys = keys_of(256);
    connection.activate_encryption(keys.encryption_key, keys.decryption_key, cipher);
    Ok(())
}

/// The cipher that the server has. SMB 3.0 has only one, and signals it by a capability.
fn cipher_of(params: &NegotiatedParams) -> Option<Cipher> {
    match params.dialect {
        Dialect::Smb3_1_1 => params.cipher,
        Dialect::Smb3_0 | Dialect::Smb3_0_2 if params.capabilities.contains(Capabilities::ENCRYPTION) => {
            Some(Cipher::Aes128Ccm)
        }
        _ => None,
    }
}

async fn log_in(
    connection: &mut Connection,
    line: &SmbTransport,
    params: &NegotiatedParams,
    account: NtlmCredentials,
) -> Result<(), Error> {
    let cipher = cipher_of(params);
    if let Some(cipher @ (Cipher::Aes256Ccm | Cipher::Aes256Gcm)) = cipher {
        return log_in_with_aes_256(connection, line, params, cipher, account).await;
    }
    // For a named account it refuses a guest's session, and signs every other one.
    let session = Session::setup(connection, &account.username, &account.password, &account.domain).await?;
    if let Some(cipher) = cipher
        && let Some((sending, receiving)) = session.encryption_key.zip(session.decryption_key)
        && !connection.should_encrypt()
    {
        connection.activate_encryption(sending, receiving, cipher);
    }
    Ok(())
}

/// Why a login failed, worded to suggest the remedy.
fn refusal(e: Error) -> RemoteFault {
    // Samba gives this for an unknown user, if it takes them for a guest and insists on encryption.
    let is_denied = matches!(e, Error::Protocol { status: NtStatus::ACCESS_DENIED, command: Command::SessionSetup });
    let why = match e.status() {
        Some(NtStatus::PASSWORD_EXPIRED | NtStatus::PASSWORD_MUST_CHANGE) => {
            "this account's password has expired. On that computer, set a password that never expires"
        }
        Some(NtStatus::ACCOUNT_LOCKED_OUT) => "it has locked this account after too many wrong passwords",
        Some(NtStatus::ACCOUNT_DISABLED | NtStatus::ACCOUNT_EXPIRED) => "this account is disabled on that computer",
        Some(LOGON_TYPE_NOT_GRANTED) => "this account may not log in over the network",
        _ if is_denied || matches!(e.kind(), ErrorKind::AuthRequired | ErrorKind::GuestSessionRefused) => {
            "it does not accept this user name and password"
        }
        _ => match fault(e) {
            silent @ RemoteFault::Silent(_) => return silent,
            RemoteFault::Gone => "it has no share with this name",
            other => return RemoteFault::Refused(Text::of(&other)),
        },
    };
    RemoteFault::Refused(why.into())
}

fn account(credentials: &Credentials) -> Result<NtlmCredentials, RemoteFault> {
    let given = |name| credentials.get(name).filter(|value| !value.is_empty());
    let needs = || RemoteFault::Refused(t!("it needs credentials with user and password"));
    let (user, password) = given("user").zip(given("password")).ok_or_else(needs)?;
    let (domain, user) = user.split_once('\\').unwrap_or(("", user));
    // Anybody could answer a guest.
    if user.is_empty() || user.eq_ignore_ascii_case("guest") {
        return Err(RemoteFault::Refused(t!("guest access cannot verify the computer's identity: use an account")));
    }
    Ok(NtlmCredentials { username: user.into(), password: password.into(), domain: domain.into() })
}

pub(super) fn connect(
    share: &SmbShare,
    credentials: &Credentials,
    must_encrypt: bool,
) -> Result<ShareConnection, RemoteFault> {
    let account = account(credentials)?;
    let address = reach(&share.host, share.port, CONNECT_TIME).map_err(|why| RemoteFault::Silent(Text::of(&why)))?;
    let server = share.host.trim_matches(['[', ']']);
    let steps = async {
        let (mut connection, line) = negotiated(address, server).await?;
        let params = connection.params().ok_or_else(missing)?;
        // Such a server gets no proof of the password either.
        if must_encrypt && cipher_of(&params).is_none() {
            return Ok(None);
        }
        log_in(&mut connection, &line, &params, account).await?;
        if must_encrypt && !connection.should_encrypt() {
            return Ok(None);
        }
        // The library's own call drops the share's flags.
        let path = format!(r"\\{server}\{}", share.name);
        let request = TreeConnectRequest { flags: TreeConnectRequestFlags::default(), path };
        let frame = connection.execute(Command::TreeConnect, &request, None).await?;
        let tree = frame.header.tree_id;
        let answer: TreeConnectResponse = parsed(Some(Ok(frame)))?;
        let hides_closed = answer.share_flags.contains(ShareFlags::ACCESS_BASED_DIRECTORY_ENUM);
        Ok(Some(ShareConnection { connection, params, tree: tree.ok_or_else(missing)?, hides_closed }))
    };
    block_on(within(OPEN_TIME, steps)).map_err(refusal)?.ok_or_else(|| RemoteFault::Refused(NO_LONGER_ENCRYPTS.into()))
}
