//! Buckets that want to be asked in other ways: a server with a switch for each. URL and keys alone are given.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_support::noise;
use zoneward_support::s3_server::{BUCKET, Server};

use super::{S3Target, credentials, err, parsed};
use crate::conformance::{self, CheckOutcome};
use crate::errors::TargetError;
use crate::marker::ExistingTargetPolicy;
use crate::target::{ObjectName, Target};
use crate::transfer::net::served::{Request, Served, answer};
use crate::url::{S3Url, Url};

/// The bucket's requirements.
#[derive(Clone, Copy, Debug)]
struct Ways {
    /// Its name in the host.
    named_host: bool,
    /// Signatures for its region.
    region: bool,
    /// No conditions.
    plain_puts: bool,
    /// A checksum with each PUT.
    sums: bool,
    /// Object lock is on.
    locks: bool,
}

fn no(status: u16, code: &str) -> Option<Vec<u8>> {
    let region = if code == "AuthorizationHeaderMalformed" { "<Region>home-2</Region>" } else { "" };
    Some(answer(status, &[], &format!("<Error><Code>{code}</Code>{region}</Error>")))
}

impl Ways {
    /// All combinations.
    fn all() -> impl Iterator<Item = Ways> {
        (0..32).map(|n| {
            let on = |bit: u32| n & (1 << bit) != 0;
            Ways { named_host: on(0), region: on(1), plain_puts: on(2), sums: on(3), locks: on(4) }
        })
    }

    /// The answer to a request that the bucket does not take so, or that only it knows.
    fn refuse(self, r: &Request) -> Option<Vec<u8>> {
        let in_host = r.header("host").unwrap().starts_with(&format!("{BUCKET}."));
        if self.named_host && !in_host {
            return no(403, "SecondLevelDomainForbidden");
        }
        if self.region && !r.header("authorization").unwrap().contains("/home-2/s3/") {
            return no(400, "AuthorizationHeaderMalformed");
        }
        if self.plain_puts && r.header("if-none-match").is_some() {
            return no(501, "NotImplemented");
        }
        if (self.sums || self.locks) && r.method == "PUT" && r.header("content-md5").is_none() {
            return no(400, "InvalidRequest");
        }
        let query = r.path.split_once('?').map_or("", |(_, query)| query);
        match (r.method.as_str(), query.trim_end_matches('=')) {
            ("GET", "object-lock") if self.locks => {
                Some(answer(200, &[], "<x><ObjectLockEnabled>Enabled</ObjectLockEnabled></x>"))
            }
            ("GET", versions) if self.locks && versions.starts_with("versions") => {
                Some(answer(200, &[], "<ListVersionsResult><IsTruncated>false</IsTruncated></ListVersionsResult>"))
            }
            ("PUT", "retention") if self.locks => Some(answer(200, &[], "")),
            _ => None,
        }
    }

    fn before(self, server: &Server) -> Served {
        let port = server.port;
        Served::start(move |r| self.refuse(&r).unwrap_or_else(|| r.pass_on(port)))
    }
}

fn url(served: &Served, folder: &str) -> S3Url {
    parsed(&format!("s3+http://127.0.0.1:{}/{BUCKET}/{folder}", served.port))
}

#[ignore = "slow"]
#[test]
fn every_style_of_bucket_passes_the_suite_with_url_and_keys_alone() {
    let server = Arc::new(Server::start());
    // A sample in the ordinary run, in which each switch is on and off.
    let all = conformance::program::all_servers();
    for (i, ways) in Ways::all().enumerate().filter(|(i, _)| all || [0b00000, 0b11111, 0b01011, 0b10100].contains(i)) {
        let served = ways.before(&server);
        let url = url(&served, &format!("zone-{i}"));
        S3Target::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&credentials())).unwrap();
        let results = conformance::run(&|| {
            let target = S3Target::open(&url, None, Some(&credentials())).unwrap();
            target.versioning().lock_for(60);
            Box::new(target) as Box<dyn Target>
        });
        assert!(
            results.iter().all(|r| r.outcome == CheckOutcome::Passed),
            "{ways:?}: {}",
            conformance::report(&results)
        );
    }
}

#[ignore = "slow"]
#[test]
fn in_all_32_settings_each_way_costs_one_refusal_and_is_then_kept() {
    let server = Server::start();
    for (i, ways) in Ways::all().enumerate() {
        let (port, refusals) = (server.port, Arc::new(AtomicU32::new(0)));
        let count = refusals.clone();
        let served = Served::start(move |r| {
            let Some(own) = ways.refuse(&r) else { return r.pass_on(port) };
            count.fetch_add((!own.starts_with(b"HTTP/1.1 200")).into(), Ordering::SeqCst);
            own
        });
        let url = url(&served, &format!("zone-{i}"));
        let target =
            S3Target::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&credentials())).unwrap();
        target.versioning().lock_for(60);
        let (alias, copy) = (ZoneAlias::random(), CopyId::random());
        super::put(&target, alias, copy, b"bytes").unwrap();
        target.put_object(alias, ObjectName::Pointer, b"head").unwrap();
        assert_eq!(super::read(&target, alias, copy), b"bytes");
        target.remove(alias, copy).unwrap();
        let corrections: u32 = [ways.named_host, ways.region, ways.plain_puts].map(u32::from).iter().sum();
        assert_eq!(refusals.load(Ordering::SeqCst), corrections, "{ways:?}");
        // Another process is refused no more.
        let told = target.connection().dialect();
        let again = crate::open_knowing(&Url::S3(url), None, Some(&credentials()), told.as_deref()).unwrap();
        assert_eq!(again.get_object(alias, ObjectName::Pointer, 10).unwrap(), b"head");
        assert_eq!((refusals.load(Ordering::SeqCst), told.is_some()), (corrections, corrections > 0), "{ways:?}");
        assert_eq!(again.connection().dialect(), told);
    }
}

#[test]
fn lessons_that_are_outdated_foreign_or_damaged_are_dropped() {
    let server = Server::start();
    let (port, named) = (server.port, Arc::new(AtomicU32::new(1)));
    let wanted = named.clone();
    let served =
        Served::start(move |r| match (wanted.load(Ordering::SeqCst), r.header("host").unwrap().starts_with(BUCKET)) {
            (1, false) => no(403, "SecondLevelDomainForbidden").unwrap(),
            (0, true) => no(404, "NoSuchBucket").unwrap(),
            _ => r.pass_on(port),
        });
    let (place, keys) = (url(&served, "x"), credentials());
    let told = S3Target::create(&place, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&keys))
        .unwrap()
        .connection()
        .dialect()
        .unwrap();
    let open =
        |dialect: &str| S3Target::open_knowing(&place, None, Some(&keys), dialect).unwrap().connection().dialect();
    // The server takes both forms.
    named.store(2, Ordering::SeqCst);
    assert_eq!(open(&told).as_ref(), Some(&told));
    let host = format!("\"127.0.0.1:{}\"", served.port);
    for bad in
        [told.replace("/x", "/y"), told.replace(&host, &host.replace("127.0.0.1", "localhost")), told[..9].into()]
    {
        assert_eq!(open(&bad), None, "{bad}");
    }
    named.store(0, Ordering::SeqCst);
    assert_eq!(open(&told), None);
}

#[test]
fn a_bucket_that_does_not_let_us_ask_about_its_lock_gets_a_checksum_all_the_same() {
    let server = Server::start();
    let port = server.port;
    let served = Served::start(move |r| match r.path.contains("object-lock") {
        true => no(403, "AccessDenied").unwrap(),
        false if r.method == "PUT" && r.header("content-md5").is_none() => no(400, "InvalidRequest").unwrap(),
        false => r.pass_on(port),
    });
    let target =
        S3Target::create(&url(&served, "x"), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&credentials()))
            .unwrap();
    super::put(&target, ZoneAlias::random(), CopyId::random(), &noise(1, 9_000_000)).unwrap();
}

#[test]
fn a_bucket_that_always_names_another_region_is_not_asked_without_end() {
    let served = Served::start(|r| {
        let region = if r.header("authorization").unwrap().contains("/a-b-1/") { "a-b-2" } else { "a-b-1" };
        answer(400, &[("x-amz-bucket-region", region)], "<Error><Code>AuthorizationHeaderMalformed</Code></Error>")
    });
    let e = err(S3Target::open(&url(&served, "x"), None, Some(&credentials())));
    assert!(matches!(&e, TargetError::Protocol { reason, .. } if reason.english().contains("region")), "{e:?}");
}
