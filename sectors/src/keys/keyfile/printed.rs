//! Every copy of the owner key file may be lost or withheld. So the recovery kit has the keys on paper
//! (`docs/dev/format.md` §7), and with the recovery words no key file is needed at all.
//!
//! Each key, current or retired, is a text for a QR code: the signing seed and the two RSA primes, sealed under the
//! words. The same text comes in lines for typing, each with check letters, so that a typo is traced to its line. Paper
//! cannot be upgraded, so every printed format must stay readable.

use data_encoding::BASE32_NOPAD;
use rsa::BoxedUint;
use rsa::pkcs8::{DecodePrivateKey, EncodePrivateKey};
use rsa::traits::PrivateKeyParts;
use zeroize::Zeroizing;
use zoneward_base::message::messages;

use super::Words;
use crate::crypto::{GcmKey, Secret32, fill_random, hkdf32, sha256};
use crate::keys::owner::{EXPONENT, OwnerKeyError, OwnerKeys, PREVIOUS_MAX, RsaSize};

/// The prefix of each text. No other character of the text is a `1`.
const MARK: &str = "ZWK1";
const VERSION: u8 = 1;
/// Letters of a line for typing, without its two check letters.
const LINE: usize = 48;
const CHECK: usize = 2;
const SALT: usize = 16;
const TAG: usize = 16;
const SUM: usize = 4;
/// Bytes of a text with printed keys at most: all of them, typed with a space after each letter.
pub const PRINTED_LEN_MAX: usize = 1 << 14;

/// Why a printed key was not read. Never holds any of its letters.
#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum PrintedError {
    #[error("line {0} of the printed key is mistyped: compare it with the paper, letter by letter")]
    Line(usize),
    #[error("this is not a printed key, or part of it is missing")]
    NotOne,
    #[error("the printed key is mistyped, or was misread")]
    Sum,
    #[error("the printed key has a newer format: use a newer zoneward")]
    Version,
    #[error(
        "the recovery words do not unlock the printed key: they belong to another recovery kit, or the printed key \
         does"
    )]
    WrongWords,
    #[error("the printed keys belong to different owners")]
    Mixed,
    #[error("the printed key contains no owner key")]
    Key(#[from] OwnerKeyError),
}

fn size_code(size: RsaSize) -> u8 {
    match size {
        RsaSize::Rsa3072 => 1,
        RsaSize::Rsa4096 => 2,
    }
}

/// Bytes of one of the two primes.
fn prime_len(code: u8) -> Option<usize> {
    [RsaSize::Rsa3072, RsaSize::Rsa4096].into_iter().find(|s| size_code(*s) == code).map(|s| s.bits() / 16)
}

fn key(words: &Words, salt: &[u8]) -> GcmKey {
    GcmKey::new(&hkdf32(words.text().as_bytes(), salt, &[b"zoneward/1 printed key"]))
}

/// The texts: the current key's first, then the retired ones, the newest first. Each call uses fresh salts, and earlier
/// texts stay valid.
pub fn texts(keys: &OwnerKeys, words: &Words) -> Result<Vec<Zeroizing<String>>, OwnerKeyError> {
    let retired: Vec<&[u8]> = keys.previous_pkcs8().map(|(_, der)| der).collect();
    std::iter::once(keys.rsa_pkcs8()).chain(retired.into_iter().rev()).map(|der| text(der, keys, words)).collect()
}

fn text(pkcs8: &[u8], keys: &OwnerKeys, words: &Words) -> Result<Zeroizing<String>, OwnerKeyError> {
    let pair = rsa::PrivateKey::from_pkcs8_der(pkcs8).map_err(|_| OwnerKeyError::Private)?;
    let size = RsaSize::from_bits(pkcs8_bits(&pair))?;
    let [p, q] = pair.primes() else { return Err(OwnerKeyError::Private) };
    let len = size.bits() / 16;
    let mut plain = Zeroizing::new(Vec::with_capacity(32 + 2 * len));
    plain.extend_from_slice(&keys.sign_seed().0);
    for prime in [p, q] {
        let bytes = Zeroizing::new(prime.to_be_bytes());
        let from = bytes.len().checked_sub(len).ok_or(OwnerKeyError::Private)?;
        plain.extend_from_slice(bytes.get(from..).unwrap_or_default());
    }
    let head = [VERSION, size_code(size)];
    let mut salt = [0u8; SALT];
    fill_random(&mut salt);
    let mut out = [&head[..], &salt, &key(words, &salt).seal_vec([0; 12], &head, &plain)].concat();
    let sum = sha256(&[&out]);
    out.extend_from_slice(&sum.0[..SUM]);
    Ok(Zeroizing::new(format!("{MARK}-{}", *Zeroizing::new(BASE32_NOPAD.encode(&out)))))
}

fn pkcs8_bits(pair: &rsa::PrivateKey) -> usize {
    use rsa::traits::PublicKeyParts;
    usize::try_from(pair.n().bit_width()).unwrap_or(0)
}

/// A text in lines for typing: number, letters in groups of eight, check letters.
pub fn lines(text: &str) -> Vec<Zeroizing<String>> {
    let letters = text.strip_prefix(MARK).unwrap_or(text).trim_start_matches('-');
    let lines = letters.as_bytes().chunks(LINE).enumerate();
    let line = |(i, line): (usize, &[u8])| {
        let mut out = Zeroizing::new(String::with_capacity(2 * LINE));
        out.push_str(&format!("{:>2} ", i + 1));
        for group in line.chunks(8) {
            out.push(' ');
            out.extend(group.iter().map(|b| char::from(*b)));
        }
        out.push_str("  ");
        out.push_str(&check(i, line));
        out
    };
    lines.map(line).collect()
}

/// The check letters of a line: the first ten bits of SHA-256 over its number, one byte from 1 on, and its letters.
fn check(index: usize, letters: &[u8]) -> String {
    let number = u8::try_from(index + 1).unwrap_or(u8::MAX);
    BASE32_NOPAD.encode(&sha256(&[&[number], letters]).0[..2]).chars().take(CHECK).collect()
}

/// Whether bytes are a printed key rather than a key file. JSON has many quotes, and one wrong bit cannot remove them
/// all.
pub fn is_printed(bytes: &[u8]) -> bool {
    bytes.len() <= PRINTED_LEN_MAX && !bytes.is_empty() && bytes.iter().filter(|b| **b == b'"').count() < 3
}

/// Reads printed keys, scanned or typed: the current one first, then as many retired ones as there are. Each scanned
/// text begins with `ZWK1`, and so does each typed one but the first.
pub fn read(text: &str, words: &Words) -> Result<OwnerKeys, PrintedError> {
    if text.len() > PRINTED_LEN_MAX {
        return Err(PrintedError::NotOne);
    }
    let upper = Zeroizing::new(text.to_ascii_uppercase());
    let parts = upper.split(MARK).filter(|part| part.chars().any(|c| c.is_ascii_alphanumeric()));
    let mut all = Vec::new();
    for part in parts {
        if all.len() > PREVIOUS_MAX {
            return Err(PrintedError::NotOne);
        }
        all.push(open(&bytes_of(part)?, words)?);
    }
    let (seed, current) = all.first().ok_or(PrintedError::NotOne)?;
    if all.iter().any(|(other, _)| other.0 != seed.0) {
        return Err(PrintedError::Mixed);
    }
    // On paper the newest retired key comes first, in memory the oldest.
    let retired: Vec<&[u8]> = all.iter().skip(1).rev().map(|(_, der)| der.as_slice()).collect();
    Ok(OwnerKeys::from_parts(current, Secret32(seed.0), &retired)?)
}

/// Decodes one text, either as scanned or as typed lines with check letters.
fn bytes_of(part: &str) -> Result<Zeroizing<Vec<u8>>, PrintedError> {
    let decode = |letters: &[u8]| BASE32_NOPAD.decode(letters).ok().map(Zeroizing::new);
    let plain =
        |line: &str| -> Zeroizing<Vec<u8>> { Zeroizing::new(line.bytes().filter(u8::is_ascii_alphanumeric).collect()) };
    if let Some(bytes) = decode(&plain(part))
        && is_whole(&bytes)
    {
        return Ok(bytes);
    }
    let mut letters = Zeroizing::new(Vec::with_capacity(part.len()));
    let typed = part.lines().map(unnumbered).map(plain).filter(|line| !line.is_empty());
    for (i, line) in typed.enumerate() {
        let (own, end) = line.split_at_checked(line.len().saturating_sub(CHECK)).ok_or(PrintedError::NotOne)?;
        if own.len() > LINE || check(i, own).as_bytes() != end {
            return Err(PrintedError::Line(i + 1));
        }
        letters.extend_from_slice(own);
    }
    let bytes = decode(&letters).ok_or(PrintedError::NotOne)?;
    match bytes.first() {
        Some(&VERSION) if is_whole(&bytes) => Ok(bytes),
        Some(&VERSION) | None => Err(PrintedError::NotOne),
        Some(_) => Err(PrintedError::Version),
    }
}

/// A line without the number that it may begin with.
fn unnumbered(line: &str) -> &str {
    let line = line.trim_start();
    let rest = line.trim_start_matches(|c: char| c.is_ascii_digit());
    let number = line.len() - rest.len();
    let is_number = (1..=2).contains(&number) && rest.starts_with([' ', '\t', '.', ')', ':']);
    if is_number { rest } else { line }
}

/// Whether the bytes have the length that their size code implies, and the right checksum.
fn is_whole(bytes: &[u8]) -> bool {
    let Some(code) = bytes.get(1) else { return false };
    let Some(prime) = prime_len(*code) else { return false };
    let len = 2 + SALT + 32 + 2 * prime + TAG;
    let Some((all, sum)) = bytes.split_at_checked(len) else { return false };
    sha256(&[all]).0.get(..SUM) == Some(sum)
}

/// The signing key's seed, and PKCS#8 of the RSA key.
fn open(bytes: &[u8], words: &Words) -> Result<(Secret32, Zeroizing<Vec<u8>>), PrintedError> {
    let cut = |at: usize, bytes: &'_ [u8]| bytes.split_at_checked(at).map(|(a, b)| (a.to_vec(), b.to_vec()));
    let (head, rest) = cut(2, bytes).ok_or(PrintedError::NotOne)?;
    if head.first() != Some(&VERSION) {
        return Err(PrintedError::Version);
    }
    let (salt, rest) = cut(SALT, &rest).ok_or(PrintedError::NotOne)?;
    let (sealed, _) = cut(rest.len().saturating_sub(SUM), &rest).ok_or(PrintedError::NotOne)?;
    let plain = key(words, &salt).open([0; 12], &head, &sealed).map_err(|_| PrintedError::WrongWords)?;
    let plain = Zeroizing::new(plain);
    let (seed, primes) = plain.split_at_checked(32).ok_or(PrintedError::NotOne)?;
    let (p, q) = primes.split_at(primes.len() / 2);
    let prime = |bytes: &[u8]| BoxedUint::from_be_slice_vartime(bytes);
    let pair = rsa::PrivateKey::from_p_q(prime(p), prime(q), BoxedUint::from(EXPONENT));
    let der = pair.ok().and_then(|pair| pair.to_pkcs8_der().ok()).ok_or(OwnerKeyError::Private)?;
    let mut out = Secret32([0; 32]);
    out.0.copy_from_slice(seed);
    Ok((out, Zeroizing::new(der.as_bytes().to_vec())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::owner::tests::test_keys;

    fn rotated() -> OwnerKeys {
        let mut keys = test_keys();
        keys.rotate(RsaSize::Rsa4096).unwrap();
        keys
    }

    #[test]
    fn the_printed_keys_and_the_words_give_all_keys_scanned_or_typed() {
        let (keys, words) = (rotated(), Words::generate());
        let texts = texts(&keys, &words).unwrap();
        // As the sizes of the codes are planned.
        assert_eq!(texts.iter().map(|t| t.len()).collect::<Vec<_>>(), [937, 732]);
        assert!(texts.iter().all(|t| t.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'-')));
        let scanned = texts.iter().map(|t| t.to_string()).collect::<Vec<_>>().join("\n");
        let mut wrapped = scanned.to_lowercase();
        (1..9).rev().for_each(|line| wrapped.insert(line * 70, '\n'));
        let typed = texts
            .iter()
            .map(|t| format!("ZWK1\n{}", lines(t).iter().map(|l| format!("{}\n", **l)).collect::<String>()));
        let typed: String = typed.collect();
        let bare: String = lines(&texts[0]).iter().map(|l| format!("{}\r\n", l[3..].to_lowercase())).collect();
        for text in [scanned, wrapped, typed] {
            let read = read(&text, &words).unwrap();
            assert_eq!(read.public(), keys.public());
            assert!(read.previous().eq(keys.previous()), "{text}");
        }
        assert_eq!(read(&bare, &words).unwrap().public(), keys.public());
    }

    #[test]
    fn a_mistyped_line_is_named() {
        let (keys, words) = (test_keys(), Words::generate());
        let text = texts(&keys, &words).unwrap().remove(0);
        let good: Vec<String> = lines(&text).iter().map(|l| l.to_string()).collect();
        assert_eq!(good.len(), 16);
        // Fixed letters: with random ones, one slip in 1,024 passes the check of its line.
        let fixed = lines(&"THEQUICKBROWNFOXJUMPS234567".repeat(27));
        let wrong = |change: &dyn Fn(&mut Vec<String>)| {
            let mut all = fixed.iter().map(|l| l.to_string()).collect();
            change(&mut all);
            read(&all.join("\n"), &words).unwrap_err()
        };
        let other = |c: char| if c == 'A' { "B" } else { "A" };
        assert_eq!(
            wrong(&|all| {
                let c = all[6].chars().nth(10).unwrap();
                all[6].replace_range(10..11, other(c));
            }),
            PrintedError::Line(7)
        );
        assert_eq!(wrong(&|all| all.swap(2, 3)), PrintedError::Line(3));
        assert_eq!(wrong(&|all| drop(all.remove(8))), PrintedError::Line(9));
        assert_eq!(read(&good[..15].join("\n"), &words).unwrap_err(), PrintedError::NotOne);
        assert_eq!(read(&text, &Words::generate()).unwrap_err(), PrintedError::WrongWords);
        for nothing in ["", "ZWK1", "zwk1-AAAA", "{}"] {
            assert!(read(nothing, &words).is_err(), "{nothing}");
        }
        assert!(is_printed(text.as_bytes()) && !is_printed(b"{\"format\":1}".repeat(2).as_slice()));
    }

    #[test]
    fn keys_of_two_owners_are_not_taken_for_one() {
        let words = Words::generate();
        let other = OwnerKeys::generate(RsaSize::Rsa3072).unwrap();
        let both = format!("{}{}", *texts(&test_keys(), &words).unwrap()[0], *texts(&other, &words).unwrap()[0]);
        assert_eq!(read(&both, &words).unwrap_err(), PrintedError::Mixed);
    }
}
