//! The table of what answers mean, and requests to servers that refuse, send on, or speak something else.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use parking_lot::Mutex;

use super::*;
use crate::limits::{TIMEOUT, TRIES};
use crate::transfer::net::served::{Request, Served, answer};
use crate::transfer::net::wait;

fn wire(url: &str) -> Arc<Wire> {
    Arc::new(Wire::new(None, url, |_, answer| Ok(answer)).unwrap())
}

fn ask(
    wire: &Arc<Wire>,
    timeouts: RetryPolicy,
    method: Method,
    url: String,
    body: &'static str,
) -> Result<HttpAnswer, WireError> {
    let headers = HeaderMap::from_iter([
        (header::AUTHORIZATION, "secret".parse().unwrap()),
        (header::RANGE, "bytes=0-3".parse().unwrap()),
    ]);
    let (wire, ask) = (wire.clone(), WireRequest { method, url, headers, body: body.into(), answer_max: 100 });
    wait(timeouts, async move { wire.ask(&ask).await }).unwrap()
}

fn get(wire: &Arc<Wire>, timeouts: RetryPolicy, served: &Served) -> Result<HttpAnswer, WireError> {
    ask(wire, timeouts, Method::GET, format!("http://127.0.0.1:{}/x", served.port), "")
}

#[test]
fn every_answer_has_one_meaning_whatever_store_gives_it() {
    use RefusalKind::*;
    for (status, code, wanted) in [
        (408, "", Passes),
        (423, "", Passes),
        (425, "", Passes),
        (500, "", Passes),
        (502, "", Passes),
        (504, "", Passes),
        (522, "", Passes),
        (400, "RequestTimeout", Passes),
        (200, "InternalError", Passes),
        (429, "", Throttled),
        (503, "", Throttled),
        (400, "SlowDown", Throttled),
        (402, "", Full),
        (507, "", Full),
        (403, "QuotaExceeded", Full),
        (413, "", TooLong),
        (302, "", Elsewhere),
        (401, "", Unknown),
        (403, "", Refused),
        (405, "", Refused),
        (404, "", Missing),
        (403, "InvalidObjectState", Archived),
        (501, "", Failed),
        (400, "", Nonsense),
    ] {
        assert_eq!(meaning(StatusCode::from_u16(status).unwrap(), code, ""), wanted, "{status} {code}");
    }
}

#[test]
fn retry_after_is_read_as_seconds_or_as_a_date_on_the_servers_clock() {
    let of = |pairs: &[(header::HeaderName, &str)]| {
        let all = pairs.iter().map(|(n, v)| (n.clone(), v.parse().unwrap())).collect();
        wait_of(&all, SystemTime::UNIX_EPOCH).map(|w| w.as_secs())
    };
    let at = "Sun, 06 Nov 1994 08:49:37 GMT";
    assert_eq!(of(&[]), None);
    assert_eq!(of(&[(header::RETRY_AFTER, " 17 ")]), Some(17));
    assert_eq!(of(&[(header::RETRY_AFTER, "soon")]), None);
    assert_eq!(of(&[(header::RETRY_AFTER, at), (header::DATE, "Sun, 06 Nov 1994 08:48:37 GMT")]), Some(60));
    assert_eq!(of(&[(header::RETRY_AFTER, at), (header::DATE, "Sun, 06 Nov 1994 09:48:37 GMT")]), Some(0));
    assert_eq!(of(&[(header::RETRY_AFTER, at)]), Some(784_111_777));
}

#[test]
fn a_transfer_waits_five_minutes_and_opening_a_target_a_few_seconds() {
    let count = Arc::new(AtomicU32::new(0));
    let (counted, heals_after) = (count.clone(), Arc::new(AtomicU32::new(12)));
    let heals = heals_after.clone();
    let served = Served::start(move |_| {
        let n = counted.fetch_add(1, Ordering::SeqCst);
        if n < heals.load(Ordering::SeqCst) {
            answer(503, &[("Retry-After", "1")], "")
        } else {
            answer(200, &[], "yes")
        }
    });
    let one = wire("s3+http://x");
    assert_eq!(get(&one, RetryPolicy::Long, &served).unwrap().body, "yes");
    assert!((Duration::from_secs(100)..TIMEOUT).contains(&one.pauses.skipped()), "{:?}", one.pauses.skipped());
    // It never heals: the first request has all the patience, the next ones need not have it again.
    heals_after.store(u32::MAX, Ordering::SeqCst);
    let before = one.pauses.skipped();
    assert!(get(&one, RetryPolicy::Long, &served).is_err());
    let waited = one.pauses.skipped() - before;
    // Real time that passes on a busy machine counts as well.
    assert!((TIMEOUT - Duration::from_secs(90)..=TIMEOUT).contains(&waited), "{waited:?}");
    assert!(get(&one, RetryPolicy::Long, &served).is_err());
    assert!(one.pauses.skipped() - before - waited < Duration::from_secs(10));
    let other = wire("s3+http://x");
    count.store(0, Ordering::SeqCst);
    assert!(get(&other, RetryPolicy::Short, &served).is_err());
    assert_eq!(count.load(Ordering::SeqCst), TRIES);
    assert!(other.pauses.skipped() < Duration::from_secs(10), "{:?}", other.pauses.skipped());
}

#[test]
fn every_put_and_post_sends_its_length_even_if_empty() {
    let lens = Arc::new(Mutex::new(Vec::new()));
    let all = lens.clone();
    let served = Served::start(move |r| {
        all.lock().push((r.method.clone(), r.header("content-length").map(str::to_owned)));
        answer(200, &[], "")
    });
    let wire = wire("webdav+http://x");
    for (method, body, len) in [
        (Method::PUT, "", Some("0")),
        (Method::PUT, "abc", Some("3")),
        (Method::POST, "", Some("0")),
        (Method::GET, "", None),
    ] {
        let url = format!("http://127.0.0.1:{}/x", served.port);
        ask(&wire, RetryPolicy::Short, method.clone(), url, body).unwrap();
        assert_eq!(lens.lock().pop(), Some((method.to_string(), len.map(str::to_owned))));
    }
}

#[test]
fn reads_follow_a_redirect_to_another_server_without_credentials_and_writes_do_not() {
    let heard = Arc::new(Mutex::new(Vec::new()));
    let note = |who: &'static str, heard: &Arc<Mutex<Vec<String>>>| {
        let heard = heard.clone();
        move |r: &Request| {
            let text = format!("{who} {} {:?} {:?}", r.path, r.header("authorization"), r.header("range"));
            heard.lock().push(text);
        }
    };
    let hears = note("cloud", &heard);
    let cloud = Served::start(move |r| {
        hears(&r);
        answer(206, &[], "data")
    });
    let (port, hears) = (cloud.port, note("front", &heard));
    let front = Served::start(move |r| {
        hears(&r);
        match r.path.as_str() {
            "/x" => answer(302, &[("Location", "/y")], ""),
            "/round" => answer(302, &[("Location", "/round")], ""),
            _ => answer(307, &[("Location", &format!("http://127.0.0.1:{port}/z?signed"))], ""),
        }
    });
    let wire = wire("webdav+http://x");
    let url = |path: &str| format!("http://127.0.0.1:{}{path}", front.port);
    assert_eq!(get(&wire, RetryPolicy::Short, &front).unwrap().body, "data");
    let said = std::mem::take(&mut *heard.lock());
    let wanted = [
        r#"front /x Some("secret") Some("bytes=0-3")"#,
        r#"front /y Some("secret") Some("bytes=0-3")"#,
        r#"cloud /z?signed None Some("bytes=0-3")"#,
    ];
    assert_eq!(said, wanted);
    let e = ask(&wire, RetryPolicy::Short, Method::PUT, url("/y"), "a").err().unwrap();
    let said = e.to_target(Op::Write, "x").to_string();
    assert!(said.contains(&format!("http://127.0.0.1:{port}")) && !said.contains("signed"), "{said}");
    assert_eq!(heard.lock().len(), 1, "nothing went on");
    assert!(matches!(ask(&wire, RetryPolicy::Short, Method::GET, url("/round"), ""), Err(WireError::Nonsense(_))));
}

#[test]
fn a_server_without_tls_is_told_apart_and_the_right_url_is_named() {
    // A web server that is asked for TLS answers in its own words.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let count = Arc::new(AtomicU32::new(0));
    let counted = count.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            counted.fetch_add(1, Ordering::SeqCst);
            let _ = std::io::Read::read(&mut stream, &mut [0; 4096]);
            let _ = std::io::Write::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let wire = wire("s3://127.0.0.1:9/b");
    let e = ask(&wire, RetryPolicy::Short, Method::GET, format!("https://127.0.0.1:{port}/x"), "").err().unwrap();
    assert!(e.to_string().contains("s3+http://127.0.0.1:9/b"), "{e}");
    assert_eq!(count.load(Ordering::SeqCst), 1, "to ask again is of no use");
}

#[test]
fn a_certificate_of_ones_own_is_trusted_as_ca_and_its_refusal_says_so() {
    use std::io::{BufRead, BufReader, Write};
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(crate::transfer::tls::provider());
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![own.cert.der().clone()], key).unwrap());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            let mut stream = rustls::StreamOwned::new(rustls::ServerConnection::new(tls.clone()).unwrap(), stream);
            if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                stream.write_all(&answer(200, &[], "yes")).unwrap();
            }
        }
    });
    let get = |host: &str, credentials| {
        let wire = Arc::new(Wire::new(credentials, "webdav://x", |_, answer| Ok(answer)).unwrap());
        let got = ask(&wire, RetryPolicy::Short, Method::GET, format!("https://{host}:{port}/x"), "");
        got.map(|answer| answer.body).map_err(|e| e.to_string())
    };
    let ca = Credentials::of([("ca", own.cert.pem().as_str())]);
    assert_eq!(get("127.0.0.1", Some(&ca)).unwrap(), "yes");
    assert!(get("127.0.0.1", None).unwrap_err().contains("in the credentials as ca"));
    assert!(get("localhost", Some(&ca)).unwrap_err().contains("must match the certificate"));
}

#[test]
fn a_refusal_brings_the_stores_words_and_they_can_mean_that_it_is_full() {
    let told = |status, body: &'static str| {
        let served = Served::start(move |_| answer(status, &[], body));
        let failed = get(&wire("webdav+http://x"), RetryPolicy::Long, &served).err().unwrap();
        (failed.to_string(), matches!(failed.to_target(Op::Write, "x"), TargetError::Full { .. }))
    };
    let unpaid = told(403, "<Error><Code>AccessDenied</Code><Message>Unpaid: secret</Message></Error>");
    assert_eq!(unpaid, ("it returned 403 Forbidden AccessDenied: Unpaid: …".into(), false));
    assert_eq!(told(403, "Forbidden\n").0, "it returned 403 Forbidden");
    assert!(told(500, "write /data/x: no space left on device").1);
}

#[test]
fn a_server_that_takes_the_call_and_stays_silent_is_soon_given_up_when_it_is_opened() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let open_time = Duration::from_millis(1);
    let wire = Arc::new(Wire { open_time, ..Wire::new(None, "s3+http://x", |_, answer| Ok(answer)).unwrap() });
    let url = format!("http://{}/x", silent.local_addr().unwrap());
    let failed = ask(&wire, RetryPolicy::of(Op::OpenTarget), Method::GET, url, "").err().unwrap();
    assert!(matches!(failed, WireError::TimedOut(time) if time == open_time), "{failed}");
}

#[test]
fn silence_counts_against_the_patience() {
    for (timeouts, silence, again) in [
        (RetryPolicy::Long, TIMEOUT / 5, true),
        (RetryPolicy::Long, TIMEOUT, false),
        (RetryPolicy::Short, TIMEOUT / 5, false),
    ] {
        let pauses = Backoff::default();
        let mut trial = pauses.begin(timeouts);
        trial.was_silent(silence);
        assert_eq!(trial.again(None).is_some(), again);
    }
}
