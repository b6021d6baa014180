//! Receivers that refuse in part or between the lines, and tests that must not calm anybody.

use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::sync::{Arc, Mutex};

use zoneward_ops::notifications::channels::delivery_state::{ChannelDeliveries, DeliveryFile};

use super::channels::{add, bench, fail_backup, names};
use super::servers::{Recorder, listen};

#[test]
fn a_refusal_with_status_200_is_no_arrival() {
    let (b, server) = (bench(), Recorder::start());
    for (kind, path, body, told) in [
        ("ping", "/planted", "OK (not found)", "not found"),
        ("webhook", "/robot/send?access_token=planted", r#"{"errcode":1}"#, "zoneward notify add dingtalk"),
        ("ntfy", "/planted", "<!DOCTYPE html>Sign in", "web page"),
    ] {
        server.say(body);
        let said = add(&b, 7, &format!("{kind} {}", server.url(path)));
        assert!(said.contains(told), "{said}");
    }
    assert!(names(&b).is_empty());
}

#[test]
fn a_test_never_calms_a_monitor_that_is_right_to_worry() {
    let (b, monitor) = (bench(), Recorder::start());
    let line = format!("ping {}", monitor.url("/check"));
    let tested = || {
        b.expect(0, &["notify", "test"]);
        monitor.last().line
    };
    add(&b, 0, &line);
    fail_backup(&b);
    assert_eq!(tested(), "POST /check/fail");
    add(&b, 0, &line);
    assert_eq!(monitor.last().line, "POST /check/fail");
    b.write("src/file", "back");
    b.expect(0, &["backup"]);
    assert_eq!(tested(), "POST /check");
    // The last backup, and with it the last ping, was long ago.
    let forget = |book: &mut zoneward_ops::notifications::channels::delivery_state::DeliveryState| {
        let id = book.live().next().unwrap().0.to_owned();
        book.posts.put(&id, ChannelDeliveries { sent_ms: vec![1], ..book.post(&id) }, 0);
    };
    DeliveryFile::of_home(&b.path("zone")).edit(forget).unwrap();
    assert_eq!(tested(), "POST /check/fail");
}

#[test]
fn a_reader_whose_address_is_gone_is_named_and_the_other_gets_each_mail_once() {
    let (gone, mails) = (Arc::new(Mutex::new("nobody")), Arc::new(Mutex::new(Vec::new())));
    let (unknown, kept) = (gone.clone(), mails.clone());
    let server = listen(move |stream| {
        let say = |text: &str| _ = write!(&stream, "{text}\r\n");
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        say("220 ready");
        while let Some(line) = lines.next() {
            if line == "DATA" {
                say("354 send it");
                kept.lock().unwrap().push(lines.by_ref().take_while(|line| line != ".").collect::<Vec<_>>());
            }
            say(if line.starts_with("RCPT") && line.contains(*unknown.lock().unwrap()) {
                "550 unknown"
            } else {
                "250 ok"
            });
        }
    });
    let (b, count) = (bench(), || mails.lock().unwrap().len());
    add(&b, 0, &format!("mail bo@home.example li@home.example --server {server} --tls none"));
    assert!(mails.lock().unwrap()[0].contains(&"MIME-Version: 1.0".to_owned()));

    *gone.lock().unwrap() = "bo@";
    fail_backup(&b);
    assert_eq!(count(), 2);
    b.says(0, &["status"], "zoneward notify test mail");
    b.says(7, &["notify", "test"], "rejected the address bo@home.example");
    let book = DeliveryFile::of_home(&b.path("zone")).read().unwrap();
    assert!(book.told.iter().any(|(key, _)| key.ends_with("backup-failed")), "it would be sent again");

    *gone.lock().unwrap() = "@";
    b.expect(7, &["notify", "test"]);
    assert_eq!(count(), 3);
    *gone.lock().unwrap() = "nobody";
    b.expect(0, &["notify", "test"]);
    assert!(!b.expect(0, &["notify", "ls"]).contains("FAILING"));
}

#[test]
fn the_advice_on_a_certificate_that_is_its_own_authority_makes_one_that_works() {
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};

    let b = bench();
    let (cert, key) = (b.path("cert.pem"), b.path("key.pem"));
    let server = listen(move |stream| {
        let (cert, key) = (CertificateDer::from_pem_file(&cert).unwrap(), PrivateKeyDer::from_pem_file(&key).unwrap());
        let config =
            rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![cert], key)
            .unwrap();
        let mut tls = rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::new(config)).unwrap(), stream);
        let _ = write!(tls, "HTTP/1.1 204 X\r\n\r\n").and_then(|()| tls.flush());
        let _ = std::io::copy(&mut tls, &mut std::io::sink());
    });
    let openssl = |args: &str| {
        let made = Command::new("openssl").args(args.split(' ')).current_dir(b.path("")).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    };
    openssl("req -x509 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1");
    let line = format!("ping https://{server}/check --ca-file cert.pem");
    let said = add(&b, 7, &line);
    openssl(said.lines().find_map(|line| line.split_once("openssl ")).unwrap_or_else(|| panic!("{said}")).1);
    add(&b, 0, &line);
}
