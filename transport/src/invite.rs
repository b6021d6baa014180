//! Invites. With one, a new node finds the zone, checks that it is the right one, and proves that the owner invited it.
//! An invite is a text `zw1-…` that fits into a QR code; `docs/dev/transport.md` has its bytes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use zeroize::Zeroizing;
use zoneward_base::base32::{self, Base32Error};
use zoneward_base::crypto::{fill_random, sha256};
use zoneward_base::ids::{Digest, ZoneId};
use zoneward_base::message::messages;

use crate::limits::{INVITE_ADDRESSES_MAX, INVITE_TEXT_MAX};

const PREFIX: &str = "zw1-";
const SECRET_LEN: usize = 16;
const CHECK_LEN: usize = 4;
const V4: u8 = 4;
const V6: u8 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum InviteRole {
    /// A voting node with data.
    Full = 1,
    /// A voting node without data.
    Witness = 2,
}

/// Identifies an invite without revealing its secret. The zone accepts each once.
pub type TokenHash = Digest;

/// An invite. Everybody who reads it can join once. Until it is used or expires, it is as secret as a password.
#[derive(Clone, PartialEq, Eq)]
pub struct InviteCode {
    pub zone: ZoneId,
    /// [`zone_fingerprint`] of the owner's signing key, by which the new node recognises the zone.
    pub fingerprint: Digest,
    /// The addresses of members: 1 to [`INVITE_ADDRESSES_MAX`].
    pub addresses: Vec<SocketAddr>,
    /// When the invite expires, in seconds since 1970, by the clock of the member that is asked.
    pub expires_unix: u64,
    pub role: InviteRole,
    pub(crate) secret: Zeroizing<[u8; SECRET_LEN]>,
}

impl std::fmt::Debug for InviteCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "InviteCode(zone {}, expires {}, {:?})", self.zone, self.expires_unix, self.role)
    }
}

#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InviteError {
    #[error("an invite must begin with {PREFIX}")]
    Prefix,
    #[error("an invite has at most {INVITE_TEXT_MAX} characters, not {0}")]
    TooLong(usize),
    #[error("character {at} of the invite is not one of a–z and 2–7: copy it again")]
    Character { at: usize },
    #[error("the invite was copied wrongly or incompletely: copy it again")]
    Checksum,
    #[error("the invite has a format that this program does not support: use a newer zoneward")]
    Unknown,
    #[error("the invite is damaged: {0}; ask for a new one")]
    Damaged(&'static str),
    #[error("an invite must contain 1 to {INVITE_ADDRESSES_MAX} addresses, not {0}")]
    Addresses(usize),
}

/// The fingerprint of a zone: SHA-256 of its owner's Ed25519 signing key.
pub fn zone_fingerprint(owner_sign_public: &[u8; 32]) -> Digest {
    sha256(&[owner_sign_public])
}

impl InviteCode {
    /// Makes an invite with a random secret.
    pub fn new(
        zone: ZoneId,
        fingerprint: Digest,
        addresses: Vec<SocketAddr>,
        expires_unix: u64,
        role: InviteRole,
    ) -> Result<Self, InviteError> {
        if addresses.is_empty() || addresses.len() > INVITE_ADDRESSES_MAX {
            return Err(InviteError::Addresses(addresses.len()));
        }
        let mut secret = Zeroizing::new([0u8; SECRET_LEN]);
        fill_random(&mut *secret);
        Ok(Self { zone, fingerprint, addresses, expires_unix, role, secret })
    }

    /// The hash that the zone stores.
    pub fn token_hash(&self) -> TokenHash {
        sha256(&[b"zoneward/1 invite", &self.zone.0, &*self.secret])
    }

    /// The text of the invite, which includes the secret.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut b = Zeroizing::new(Vec::with_capacity(256));
        b.extend_from_slice(&[1, self.role as u8, self.addresses.len() as u8]); // At most INVITE_ADDRESSES_MAX.
        b.extend_from_slice(&self.zone.0);
        b.extend_from_slice(&self.fingerprint.0);
        b.extend_from_slice(&*self.secret);
        b.extend_from_slice(&self.expires_unix.to_le_bytes());
        for address in &self.addresses {
            match address.ip() {
                IpAddr::V4(ip) => {
                    b.push(V4);
                    b.extend_from_slice(&ip.octets());
                }
                IpAddr::V6(ip) => {
                    b.push(V6);
                    b.extend_from_slice(&ip.octets());
                }
            }
            b.extend_from_slice(&address.port().to_le_bytes());
        }
        let check = checksum(&b);
        b.extend_from_slice(&check);
        let mut text = Zeroizing::new(String::with_capacity(INVITE_TEXT_MAX));
        text.push_str(PREFIX);
        base32::encode(&b, &mut text);
        text
    }

    /// Reads an invite. Only the case of letters and blanks around the text do not matter.
    pub fn parse(text: &str) -> Result<Self, InviteError> {
        if text.len() > INVITE_TEXT_MAX {
            return Err(InviteError::TooLong(text.len()));
        }
        let text = text.trim();
        let prefix = text.get(..PREFIX.len()).ok_or(InviteError::Prefix)?;
        if !prefix.eq_ignore_ascii_case(PREFIX) {
            return Err(InviteError::Prefix);
        }
        let bytes = base32::decode(&text[PREFIX.len()..]).map_err(|e| match e {
            Base32Error::Character { at } => InviteError::Character { at: at + PREFIX.len() },
            Base32Error::Rest => InviteError::Checksum,
        })?;
        let (body, check) =
            bytes.split_at_checked(bytes.len().saturating_sub(CHECK_LEN)).ok_or(InviteError::Checksum)?;
        if *check != checksum(body) {
            return Err(InviteError::Checksum);
        }
        Self::decode(&mut Bytes(body))
    }

    /// Takes the invite out of a longer text, such as all that `node invite` printed. Of several, the last one counts.
    /// A mail or a chat may have wrapped it: pieces are joined until the checksum is right.
    pub fn find(text: &str) -> Result<Self, InviteError> {
        let mut plain = Zeroizing::new(String::with_capacity(text.len()));
        plain.extend(zoneward_base::text::plain(text).map(|c| c.to_ascii_lowercase()));
        let text = plain;
        let read = |(at, _): (usize, &str)| {
            let mut code = Zeroizing::new(String::with_capacity(INVITE_TEXT_MAX));
            code.push_str(PREFIX);
            let mut pieces = text[at + PREFIX.len()..].split(|c: char| !c.is_ascii_alphanumeric());
            code.push_str(pieces.next().unwrap_or_default());
            let first = Self::parse(&code);
            for piece in pieces.take(INVITE_TEXT_MAX).filter(|piece| first.is_err() && !piece.is_empty()) {
                if code.len() + piece.len() > INVITE_TEXT_MAX {
                    break;
                }
                code.push_str(piece);
                if let Ok(invite) = Self::parse(&code) {
                    return Ok(invite);
                }
            }
            first
        };
        let all = text.match_indices(PREFIX).map(read);
        all.reduce(|best, next| if next.is_ok() { next } else { best }).unwrap_or(Err(InviteError::Prefix))
    }

    fn decode(b: &mut Bytes<'_>) -> Result<Self, InviteError> {
        if b.u8()? != 1 {
            return Err(InviteError::Unknown);
        }
        let role = match b.u8()? {
            1 => InviteRole::Full,
            2 => InviteRole::Witness,
            _ => return Err(InviteError::Unknown),
        };
        let count = usize::from(b.u8()?);
        if count == 0 || count > INVITE_ADDRESSES_MAX {
            return Err(InviteError::Addresses(count));
        }
        let zone = ZoneId(b.take()?);
        let fingerprint = Digest(b.take()?);
        let secret = Zeroizing::new(b.take()?);
        let expires_unix = u64::from_le_bytes(b.take()?);
        let mut addresses = Vec::with_capacity(count);
        for _ in 0..count {
            let ip = match b.u8()? {
                V4 => IpAddr::from(Ipv4Addr::from(b.take::<4>()?)),
                V6 => IpAddr::from(Ipv6Addr::from(b.take::<16>()?)),
                _ => return Err(InviteError::Damaged("an address has an unknown type")),
            };
            addresses.push(SocketAddr::new(ip, u16::from_le_bytes(b.take()?)));
        }
        if !b.0.is_empty() {
            return Err(InviteError::Damaged("unexpected data after the last byte"));
        }
        Ok(Self { zone, fingerprint, addresses, expires_unix, role, secret })
    }
}

fn checksum(body: &[u8]) -> [u8; CHECK_LEN] {
    let d = sha256(&[b"zoneward/1 invite text", body]).0;
    [d[0], d[1], d[2], d[3]]
}

struct Bytes<'a>(&'a [u8]);

impl Bytes<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], InviteError> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(InviteError::Damaged("it is too short"))?;
        self.0 = rest;
        Ok(*head)
    }

    fn u8(&mut self) -> Result<u8, InviteError> {
        self.take::<1>().map(|[b]| b)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn invite() -> InviteCode {
        let addresses = vec!["192.168.7.2:7443".parse().unwrap(), "[fd00::7]:7443".parse().unwrap()];
        InviteCode::new(ZoneId([1; 16]), Digest([2; 32]), addresses, 1_800_000_000, InviteRole::Witness).unwrap()
    }

    #[test]
    fn an_invite_is_found_in_all_that_was_printed_around_it() {
        let at = vec![SocketAddr::from(([127, 0, 0, 1], 1))];
        let [old, new] =
            [1, 2].map(|end| InviteCode::new(ZoneId([1; 16]), Digest([2; 32]), at.clone(), end, InviteRole::Full));
        let (old, code) = (old.unwrap().to_text().to_string(), new.clone().unwrap().to_text().to_string());
        for text in [
            format!("{code}\r\n\n█▀▄\non the new device: zoneward join {code:.16}…\n"),
            format!(r#"{{"code":"{code}","type":"invite"}}"#),
            format!("\u{feff}{old}\n{}.", code.to_uppercase()),
        ] {
            assert_eq!(InviteCode::find(&text), new, "{text}");
        }
        assert_eq!(InviteCode::find(&format!("join {code:.60}…")), Err(InviteError::Checksum));
        for (width, between) in [(76, "\n"), (40, "\r\n> "), (20, " "), (30, "\u{200b}"), (50, "=\n")] {
            let lines: Vec<_> = code.as_bytes().chunks(width).map(String::from_utf8_lossy).collect();
            assert_eq!(InviteCode::find(&format!("type {}\nand greet Ann", lines.join(between))), new, "{between:?}");
        }
        assert_eq!(InviteCode::find("nothing"), Err(InviteError::Prefix));
    }

    #[test]
    fn an_invite_is_read_back_from_its_text_with_capitals_and_blanks() {
        let invite = invite();
        let text = invite.to_text();
        assert!(text.starts_with("zw1-") && text.len() < 180, "{}", text.len());
        assert!(InviteCode::parse(&text).unwrap() == invite);
        assert!(InviteCode::parse(&format!(" {}\n", text.to_uppercase())).unwrap() == invite);
    }

    #[test]
    fn the_largest_invite_fits_the_limit() {
        let addresses = vec!["[fd00::7]:7443".parse().unwrap(); INVITE_ADDRESSES_MAX];
        let invite = InviteCode::new(ZoneId([1; 16]), Digest([2; 32]), addresses, u64::MAX, InviteRole::Full).unwrap();
        assert!(invite.to_text().len() <= INVITE_TEXT_MAX / 2);
    }

    #[test]
    fn an_invite_with_a_wrong_or_missing_letter_is_refused() {
        let text = invite().to_text();
        for at in 0..text.len() {
            let mut bent = text.as_bytes().to_vec();
            bent[at] = if bent[at] == b'b' { b'c' } else { b'b' };
            let e = InviteCode::parse(std::str::from_utf8(&bent).unwrap()).unwrap_err();
            let want = if at < 4 { InviteError::Prefix } else { InviteError::Checksum };
            assert_eq!(e, want, "letter {at}");
            assert!(InviteCode::parse(&text[..at]).is_err());
        }
        assert_eq!(InviteCode::parse(&format!("{}1", *text)), Err(InviteError::Character { at: text.len() }));
        assert_eq!(InviteCode::parse(&"a".repeat(513)), Err(InviteError::TooLong(513)));
    }

    #[test]
    fn an_invite_with_a_valid_checksum_and_invalid_fields_is_refused() {
        let text = |b: &[u8]| {
            let mut t = PREFIX.to_owned();
            base32::encode(&[b, &checksum(b)].concat(), &mut t);
            t
        };
        assert_eq!(InviteCode::parse(&text(&[2])), Err(InviteError::Unknown));
        assert_eq!(InviteCode::parse(&text(&[1, 9])), Err(InviteError::Unknown));
        assert_eq!(InviteCode::parse(&text(&[1, 1, 0])), Err(InviteError::Addresses(0)));
        assert_eq!(InviteCode::parse(&text(&[1, 1, 99])), Err(InviteError::Addresses(99)));
        assert!(matches!(InviteCode::parse(&text(&[1, 1, 1, 5])), Err(InviteError::Damaged(_))));
        let mut long = vec![1, 1, 1];
        long.extend([0; 72]);
        long.extend([4, 1, 2, 3, 4, 5, 6, 7]);
        assert!(matches!(InviteCode::parse(&text(&long)), Err(InviteError::Damaged(_))));
        long.pop();
        assert!(InviteCode::parse(&text(&long)).is_ok());
    }

    #[test]
    fn debug_output_of_an_invite_hides_the_secret() {
        let i = invite();
        let shown = format!("{i:?}");
        assert!(!shown.contains(&zoneward_base::ids::hex(&*i.secret)) && shown.len() < 120);
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused_without_a_panic(text in "(zw1-)?[a-z2-7A-Z ä]{0,600}") {
            let _ = InviteCode::parse(&text);
        }
    }
}
