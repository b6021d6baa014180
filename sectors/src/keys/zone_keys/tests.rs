use aes_gcm::aead::{Aead, KeyInit, Payload};

use super::*;
use crate::ids::hex;

const ZONE: ZoneId = ZoneId([0x11; 16]);
const COPY: CopyId = CopyId([0x22; 16]);

fn secret(epoch: u32) -> ZoneSecret {
    ZoneSecret { epoch, secret: Secret32([0x33; 32]) }
}

fn keys(epoch: u32) -> ZoneKeys {
    ZoneKeys::derive(ZONE, secret(epoch), epoch)
}

/// The first 32-byte blocks of RFC 5869, from SHA-256 alone.
fn reference_hkdf(ikm: &[u8], salt: &[u8], info: &[u8], len: usize) -> Vec<u8> {
    fn hmac(key: &[u8], message: &[u8]) -> Vec<u8> {
        let mut block = [0u8; 64];
        block[..key.len()].copy_from_slice(key);
        let pad = |x: u8| block.map(|b| b ^ x);
        let inner = crate::crypto::sha256(&[&pad(0x36), message]);
        crate::crypto::sha256(&[&pad(0x5c), &inner.0]).0.to_vec()
    }
    let prk = hmac(salt, ikm);
    let (mut out, mut last) = (Vec::new(), Vec::new());
    for n in 1..=len.div_ceil(32) {
        last = hmac(&prk, &[&last[..], info, &[n as u8]].concat());
        out.extend_from_slice(&last);
    }
    out.truncate(len);
    out
}

#[test]
fn keys_equal_an_independent_derivation() {
    let (k, hkdf) = (keys(1), |info: &[u8], len| reference_hkdf(&[0x33; 32], &[0x11; 16], info, len));
    assert_eq!(k.fingerprint_key()[..], hkdf(b"zoneward/1 fingerprint", 32));
    let target = TargetId([0x44; 16]);
    let info = [b"zoneward/1 alias".as_slice(), &target.0].concat();
    assert_eq!(k.alias(target).to_string(), hex(&hkdf(&info, 16)));
    let table: Vec<u8> = k.gear().iter().flat_map(|e| e.to_le_bytes()).collect();
    assert_eq!(table, hkdf(b"zoneward/1 gear", 2048));
    for (a, b) in k.gear().iter().zip(k.gear_shifted()) {
        assert_eq!(a.wrapping_mul(2), *b);
    }
    // The seal, opened by the other library.
    let other = aes_gcm::Aes256Gcm::new_from_slice(&hkdf(b"zoneward/1 seal", 32)).unwrap();
    let sealed = k.seal_dek(COPY, &Secret32([0x55; 32]));
    let aad = [&COPY.0[..], &1u32.to_be_bytes()].concat();
    let nonce: [u8; 12] = sealed[..12].try_into().unwrap();
    let open = other.decrypt((&nonce).into(), Payload { msg: &sealed[12..], aad: &aad }).unwrap();
    assert_eq!(open, [0x55; 32]);
}

#[test]
fn aliases_differ_by_target_and_zone() {
    let k = keys(1);
    assert_ne!(k.alias(TargetId([1; 16])), k.alias(TargetId([2; 16])));
    let other = ZoneKeys::derive(ZoneId([0x12; 16]), secret(1), 1);
    assert_ne!(k.alias(TargetId([1; 16])), other.alias(TargetId([1; 16])));
}

#[test]
fn a_sealed_key_opens_only_for_its_copy_epoch_and_bytes() {
    let (k, dek) = (keys(7), Secret32::random());
    let sealed = k.seal_dek(COPY, &dek);
    assert_eq!(k.open_dek(COPY, &sealed).unwrap(), dek);
    assert_ne!(sealed, k.seal_dek(COPY, &dek), "a fresh nonce each time");
    let refused = Err(OpenDekError { copy: COPY, epoch: 7 });
    for i in 0..SEALED_DEK_LEN {
        let mut bent = sealed;
        bent[i] ^= 1;
        assert_eq!(k.open_dek(COPY, &bent), refused);
        assert_eq!(k.open_dek(COPY, &sealed[..i]), refused);
    }
    assert_eq!(k.open_dek(COPY, &[&sealed[..], &[0]].concat()), refused);
    assert!(k.open_dek(CopyId([0x23; 16]), &sealed).is_err());
    assert_eq!(keys(8).open_dek(COPY, &sealed), Err(OpenDekError { copy: COPY, epoch: 8 }));
}

#[test]
fn the_file_form_is_fixed_and_strict() {
    let s = ZoneSecrets::from(secret(3));
    let text = r#"{"format":1,"epoch":3,"secret":"MzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzM="}"#;
    assert_eq!(s.to_json().as_slice(), text.as_bytes());
    assert_eq!(ZoneSecrets::from_json(text.as_bytes()), Ok(s));
    let damaged = |from: &str, to: &str| {
        assert!(text.contains(from));
        let e = ZoneSecrets::from_json(text.replace(from, to).as_bytes()).unwrap_err();
        assert!(matches!(e, ZoneSecretError::Damaged(_)), "{to}: {e}");
        assert!(!e.to_string().contains("MzMz"));
    };
    damaged(r#""epoch":3"#, r#""epoch":0"#);
    damaged(r#""epoch":3"#, r#""epoch":4294967296"#);
    damaged(r#""epoch":3"#, r#""epoch":3,"epoch":3"#);
    damaged(r#""epoch":3"#, r#""epoch":3,"more":1"#);
    damaged(r#""epoch":3,"#, "");
    damaged("MzM=", "MzM");
    damaged("MzM=", "MzN=");
    damaged("MzMzMzM=", "MzM=");
    damaged(r#""MzMz"#, r#""Mz Mz"#);
    damaged("}", "} x");
    let newer = ZoneSecrets::from_json(br#"{"format":3,"more":[]}"#);
    assert_eq!(newer, Err(ZoneSecretError::Version(3)));
    let long = vec![b' '; FILE_LEN_MAX + 1];
    assert_eq!(ZoneSecrets::from_json(&long), Err(ZoneSecretError::TooLong { len: FILE_LEN_MAX + 1 }));
    assert!(ZoneSecrets::from_json(b"").is_err());
}

#[test]
fn several_epochs_have_a_file_form_of_their_own() {
    let mut s = ZoneSecrets::from(secret(1));
    s.put(ZoneSecret { epoch: 2, secret: Secret32([0x34; 32]) }).unwrap();
    let a = r#"{"epoch":1,"secret":"MzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzMzM="}"#;
    let b = r#"{"epoch":2,"secret":"NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ="}"#;
    let text = format!(r#"{{"format":2,"epochs":[{a},{b}]}}"#);
    assert_eq!(String::from_utf8_lossy(&s.to_json()), text);
    assert_eq!(ZoneSecrets::from_json(text.as_bytes()), Ok(s.clone()));
    for bad in [
        format!(r#"{{"format":2,"epochs":[{a}]}}"#),
        r#"{"format":2,"epochs":[]}"#.to_owned(),
        format!(r#"{{"format":2,"epochs":[{b},{a}]}}"#),
        format!(r#"{{"format":2,"epochs":[{a},{a}]}}"#),
        format!(r#"{{"format":2,"epochs":[{a},{b}],"more":1}}"#),
    ] {
        assert!(matches!(ZoneSecrets::from_json(bad.as_bytes()), Err(ZoneSecretError::Damaged(_))), "{bad}");
    }
    // The first one never changes; a later one does until the zone uses it.
    assert!(s.put(ZoneSecret::generate(1)).is_err());
    s.put(ZoneSecret { epoch: 2, secret: Secret32([0x35; 32]) }).unwrap();
    assert_eq!(s.get(2).unwrap().secret.0, [0x35; 32]);
    for epoch in 3..=EPOCHS_MAX as u32 {
        s.put(ZoneSecret::generate(epoch)).unwrap();
    }
    assert_eq!(s.put(ZoneSecret::generate(9_999)), Err(ZoneSecretError::Full));
    assert!(s.to_json().len() <= FILE_LEN_MAX);
    assert_eq!(ZoneSecrets::from_json(&s.to_json()), Ok(s));
}

#[test]
fn old_seals_open_after_a_new_secret_and_new_seals_need_it() {
    let (k, dek, target) = (keys(1), Secret32::random(), TargetId([0x44; 16]));
    let (before, login) = (k.seal_dek(COPY, &dek), k.seal_credentials(target, b"secret"));
    let (alias, print, gear) = (k.alias(target), *k.fingerprint_key(), *k.gear());
    let mut ring = k.secrets();
    ring.put(ZoneSecret::generate(2)).unwrap();
    k.learn(ring.clone());
    // The others may not have it yet.
    assert_eq!(k.epoch(), 1);
    assert_eq!(keys(1).open_dek(COPY, &k.seal_dek(COPY, &dek)).unwrap(), dek);
    k.activate(2);
    assert_eq!(k.epoch(), 2);
    let after = k.seal_dek(COPY, &dek);
    assert_eq!((k.open_dek(COPY, &before).unwrap(), k.open_dek(COPY, &after).unwrap()), (dek.clone(), dek.clone()));
    assert_eq!(k.open_credentials(target, &login).unwrap().as_slice(), b"secret");
    let removed = keys(1);
    assert!(removed.open_dek(COPY, &after).is_err());
    assert!(removed.open_credentials(target, &k.seal_credentials(target, b"new")).is_err());
    assert_eq!((k.alias(target), *k.fingerprint_key(), *k.gear()), (alias, print, gear));
    // The zone is ahead of what this node knows: it seals as it can.
    k.activate(3);
    assert_eq!(k.epoch(), 2);
    let again = ZoneKeys::derive(ZONE, ring, 2);
    assert_eq!(again.open_dek(COPY, &after).unwrap(), dek);
}

#[test]
fn the_check_of_a_secret_tells_zone_epoch_and_secret_apart() {
    let check = secret(2).check(ZONE);
    assert_eq!(check, secret(2).check(ZONE));
    assert_ne!(check, secret(3).check(ZONE));
    assert_ne!(check, secret(2).check(ZoneId([9; 16])));
    assert_ne!(check, ZoneSecret { epoch: 2, secret: Secret32([0x34; 32]) }.check(ZONE));
}

#[test]
fn nothing_secret_is_printed() {
    let all = format!("{:?} {:?} {:?}", secret(1), ZoneSecrets::from(secret(1)), keys(1));
    assert!(!all.contains("33, 33") && !all.contains("3333") && !all.contains("51"));
}

#[test]
fn credentials_open_only_for_their_target_and_epoch() {
    let (k, target) = (keys(1), TargetId([0x44; 16]));
    let sealed = k.seal_credentials(target, b"secret");
    assert_eq!(k.open_credentials(target, &sealed).unwrap().as_slice(), b"secret");
    assert_ne!(k.seal_credentials(target, b"secret"), sealed);
    assert!(k.open_credentials(TargetId([0x45; 16]), &sealed).is_err());
    assert!(keys(2).open_credentials(target, &sealed).is_err());
    for i in 0..sealed.len() {
        let mut bad = sealed.clone();
        bad[i] ^= 1;
        assert!(k.open_credentials(target, &bad).is_err(), "byte {i}");
        assert!(k.open_credentials(target, &sealed[..i]).is_err(), "{i} bytes");
    }
}
