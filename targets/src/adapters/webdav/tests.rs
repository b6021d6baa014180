//! The adapter against real servers.

mod servers;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

use self::servers::{NGINX, PASSWORD, PLAIN_PASSWORD, USER};
use super::WebDavTarget;
use crate::conformance::program::Program;
use crate::conformance::{self, CheckOutcome, relayed};
use crate::credentials::Credentials;
use crate::errors::{TargetError, TargetRetry};
use crate::limits::{PART_LEN, TRIES};
use crate::marker::ExistingTargetPolicy;
use crate::server::tests::{err, held};
use crate::target::{ObjectName, Target};
use crate::transfer::net::served::{Fault, Relay, Served, answer};
use crate::url::{Url, WebDavUrl};

fn credentials() -> Credentials {
    Credentials::of([("user", USER), ("password", PASSWORD)])
}

fn url(server: &Program) -> WebDavUrl {
    folder(server.port)
}

fn folder(port: u16) -> WebDavUrl {
    match format!("webdav+http://127.0.0.1:{port}/my%20dav/backups").parse().unwrap() {
        Url::WebDav(url) => url,
        other => panic!("{other}"),
    }
}

fn bytes(len: usize) -> Vec<u8> {
    (0..len as u64).map(|i| (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as u8).collect()
}

/// Some server, and the folder that it shows.
struct Dav {
    port: u16,
    files: PathBuf,
    credentials: Credentials,
    _server: Program,
}

impl Dav {
    fn of(server: Program, password: &str) -> Dav {
        let files = server.dir.path().join("files/my dav/backups");
        let credentials = Credentials::of([("user", USER), ("password", password)]);
        Dav { port: server.port, files, credentials, _server: server }
    }

    fn apache() -> Option<Dav> {
        Some(Dav::of(servers::apache()?, PASSWORD))
    }

    fn nginx() -> Option<Dav> {
        Dav::nginx_with(NGINX)
    }

    fn nginx_with(settings: &str) -> Option<Dav> {
        Some(Dav::of(servers::nginx(settings)?, PLAIN_PASSWORD))
    }

    /// A new target, reached through this port.
    fn create(&self, port: u16) -> WebDavTarget {
        WebDavTarget::create(&folder(port), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&self.credentials))
            .unwrap()
    }

    fn open(&self, port: u16) -> WebDavTarget {
        WebDavTarget::open(&folder(port), None, Some(&self.credentials)).unwrap()
    }

    fn results(&self) -> Vec<conformance::CheckResult> {
        self.create(self.port);
        conformance::run(&|| Box::new(self.open(self.port)) as Box<dyn Target>)
    }

    fn survives(&self) {
        self.create(self.port);
        let relay = Relay::before(self.port);
        relayed::survives(&relay, &|| Box::new(self.open(relay.port())) as Box<dyn Target>);
    }
}

/// `None` where its server is not installed.
pub(crate) fn over_apache() -> Option<Vec<conformance::CheckResult>> {
    Dav::apache().map(|dav| dav.results())
}

pub(crate) fn over_lighttpd() -> Option<Vec<conformance::CheckResult>> {
    Some(Dav::of(servers::lighttpd()?, PLAIN_PASSWORD).results())
}

pub(crate) fn over_rclone() -> Option<Vec<conformance::CheckResult>> {
    Some(Dav::of(servers::rclone()?, PASSWORD).results())
}

/// A target `rclone://`, whose rclone is our own child.
pub(crate) fn through_rclone() -> Option<Vec<conformance::CheckResult>> {
    drop(servers::rclone()?);
    let dir = tempfile::tempdir().unwrap();
    let url = Url::Rclone(crate::RcloneUrl::local(&dir.path().join("my drive/backups")));
    let _kept = crate::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, None).unwrap();
    Some(conformance::run(&|| crate::open(&url, None, None).unwrap()))
}

pub(crate) fn over_sabre() -> Option<Vec<conformance::CheckResult>> {
    Some(Dav::of(servers::sabre()?, PASSWORD).results())
}

pub(crate) fn over_nginx() -> Option<Vec<conformance::CheckResult>> {
    Dav::nginx().map(|dav| dav.results())
}

/// All files below a folder, by their paths in it; none if it is not there.
fn files(folder: &Path) -> Vec<String> {
    let mut out = Vec::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        match entry.path().is_dir() {
            true => out.extend(files(&entry.path()).into_iter().map(|below| format!("{name}/{below}"))),
            false => out.push(name),
        }
    }
    out.sort();
    out
}

#[ignore = "slow"]
#[test]
fn transient_faults_change_nothing_over_apache() {
    Dav::apache().iter().for_each(Dav::survives);
}

#[ignore = "slow"]
#[test]
fn transient_faults_change_nothing_over_nginx() {
    Dav::nginx().iter().for_each(Dav::survives);
}

#[ignore = "slow"]
#[test]
fn every_request_survives_each_passing_answer() {
    let Some(dav) = Dav::nginx() else { return };
    dav.create(dav.port);
    let relay = Relay::before(dav.port);
    relayed::survives_everywhere(&relay, &|| Box::new(dav.open(relay.port())) as Box<dyn Target>);
}

#[test]
fn a_put_that_is_throttled_for_long_is_the_only_request_sent_again() {
    let Some(dav) = Dav::nginx() else { return };
    let (relay, alias) = (Relay::before(dav.port), ZoneAlias::random());
    let target = dav.create(relay.port());
    target.put_object(alias, ObjectName::Pointer, b"old").unwrap();
    relay.breaks(2, &[Fault::Says(429, ""); 7]);
    target.put_object(alias, ObjectName::Pointer, b"new").unwrap();
    let methods: Vec<String> = relay.seen().0.into_iter().map(|(method, ..)| method).collect();
    assert_eq!(methods, [&["PROPFIND"][..], &["PUT"; 8]].concat());
    // nginx answers 500 where a folder is gone. Waiting would not help.
    std::fs::remove_dir_all(dav.files.join("zones")).unwrap();
    target.put_object(alias, ObjectName::Pointer, b"again").unwrap();
}

#[test]
fn a_server_that_cannot_list_is_refused_by_name_and_left_as_it_was() {
    let Some(dav) = Dav::nginx_with("dav_methods PUT DELETE MKCOL;") else { return };
    let e = err(WebDavTarget::create(
        &folder(dav.port),
        TargetId::random(),
        ExistingTargetPolicy::Refuse,
        Some(&dav.credentials),
    ));
    assert!(e.to_string().contains("dav_ext_methods PROPFIND"), "{e}");
    assert!(!dav.files.parent().unwrap().exists());
}

#[test]
fn a_listing_that_broke_off_in_good_form_is_asked_for_again() {
    let Some(dav) = Dav::nginx() else { return };
    let (port, alias, listings) = (dav.port, ZoneAlias::random(), AtomicU32::new(0));
    dav.create(port).put_object(alias, ObjectName::Pointer, b"head").unwrap();
    let server = Served::start(move |r| match r.method == "PROPFIND" && listings.fetch_add(1, Ordering::SeqCst) == 0 {
        true => answer(207, &[], r#"<D:multistatus xmlns:D="DAV:"></D:multistatus>Internal Server Error"#),
        false => r.pass_on(port),
    });
    assert_eq!(dav.open(server.port).list_zones().unwrap(), [alias]);
}

#[test]
fn a_file_that_nextcloud_got_only_in_part_is_sent_once_more() {
    let Some(dav) = Dav::nginx() else { return };
    let (port, alias, refusals) = (dav.port, ZoneAlias::random(), Arc::new(AtomicU32::new(1)));
    dav.create(port);
    let left = refusals.clone();
    let server = Served::start(move |r| {
        match r.method == "PUT" && left.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)).is_ok() {
            true => answer(400, &[], r"<d:error><s:exception>Sabre\DAV\Exception\BadRequest</s:exception></d:error>"),
            false => r.pass_on(port),
        }
    });
    let target = dav.open(server.port);
    target.put_object(alias, ObjectName::Pointer, b"head").unwrap();
    refusals.store(3, Ordering::SeqCst);
    assert!(target.put_object(alias, ObjectName::Pointer, b"next").is_err());
    assert_eq!(refusals.load(Ordering::SeqCst), 1);
}

/// A sector of two parts.
fn put(target: &WebDavTarget, alias: ZoneAlias, copy: CopyId) {
    let data = bytes(PART_LEN as usize + 5);
    let writer = target.open(alias, copy).unwrap();
    writer.write_at(0, &data).unwrap();
    writer.seal(data.len() as u64).unwrap();
}

#[ignore = "slow"]
#[test]
fn whichever_request_of_a_removal_fails_the_next_one_leaves_living_sectors_alone() {
    for dav in [Dav::apache(), Dav::nginx()].into_iter().flatten() {
        dav.create(dav.port);
        let (relay, alias) = (Relay::before(dav.port), ZoneAlias::random());
        let ids: Vec<CopyId> = (0..3).map(|i| CopyId([i; 16])).collect();
        put(&dav.open(dav.port), alias, ids[0]);
        let begun = dav.open(dav.port).open(alias, CopyId([0x77; 16])).unwrap();
        begun.write_at(0, &bytes(PART_LEN as usize)).unwrap();
        let part_is_there =
            || files(&dav.files.join(format!("zones/{alias}/sectors/77"))).iter().any(|f| f.ends_with("/00000"));
        while !part_is_there() {
            std::thread::yield_now();
        }
        let living = files(&dav.files);
        for forgotten in [false, true] {
            for n in 1.. {
                put(&dav.open(dav.port), alias, ids[1]);
                let target = dav.open(relay.port());
                relay.breaks(n, &[Fault::Says(403, "")]);
                let removed = target.remove(alias, ids[1]);
                let ended = relay.seen().1.is_empty();
                relay.breaks(0, &[]);
                // The zone plans it again, unless it takes what it sees no more for removed.
                if !forgotten || target.len(alias, ids[1]).unwrap().is_some() {
                    target.remove(alias, ids[1]).unwrap();
                }
                if forgotten {
                    let next = dav.open(dav.port);
                    put(&next, alias, ids[2]);
                    next.remove(alias, ids[2]).unwrap();
                }
                assert_eq!(files(&dav.files), living, "request {n}: {removed:?}");
                if ended {
                    assert!(removed.is_ok() && n > 3, "{n}");
                    break;
                }
            }
        }
        drop(begun);
    }
}

#[test]
fn parts_that_a_writer_lost_are_deleted_by_the_next_removal() {
    let Some(dav) = Dav::nginx().or_else(Dav::apache) else { return };
    let (target, alias) = (dav.create(dav.port), ZoneAlias::random());
    let (kept, gone) = (CopyId([1; 16]), CopyId([2; 16]));
    put(&target, alias, kept);
    put(&target, alias, gone);
    let living: Vec<String> = files(&dav.files).into_iter().filter(|f| !f.contains(&gone.to_string())).collect();
    // As after the first half of a removal of which nobody knows any more.
    let shard = dav.files.join(format!("zones/{alias}/sectors/02"));
    let seal = files(&shard).into_iter().find(|f| f.ends_with(".zws")).unwrap();
    std::fs::remove_file(shard.join(seal)).unwrap();
    assert_eq!(target.list(alias).unwrap().sectors.len(), 1);
    dav.open(dav.port).remove(alias, CopyId([3; 16])).unwrap();
    assert_eq!(files(&dav.files), living);
}

#[test]
fn locked_leftovers_of_another_writer_do_not_block_a_removal() {
    let Some(dav) = Dav::nginx().or_else(Dav::apache) else { return };
    let (target, alias, stuck) = (dav.create(dav.port), ZoneAlias::random(), CopyId([2; 16]));
    let others = [CopyId([1; 16]), CopyId([3; 16])];
    others.iter().chain([&stuck]).for_each(|copy| put(&target, alias, *copy));
    let shard = dav.files.join(format!("zones/{alias}/sectors/02"));
    let seal = files(&shard).into_iter().find(|f| f.ends_with(".zws")).unwrap();
    std::fs::remove_file(shard.join(seal)).unwrap();
    let (port, asked) = (dav.port, Arc::new(AtomicU32::new(0)));
    let count = asked.clone();
    let server = Served::start(move |request| {
        if request.method != "DELETE" || !request.path.contains(&stuck.to_string()) {
            return request.pass_on(port);
        }
        count.fetch_add(1, Ordering::SeqCst);
        answer(423, &[], "")
    });
    let target = dav.open(server.port);
    others.iter().for_each(|copy| target.remove(alias, *copy).unwrap());
    assert_eq!((target.list(alias).unwrap().sectors.len(), asked.load(Ordering::SeqCst)), (0, TRIES));
    // Who wants to remove the sector itself hears of it.
    assert!(target.remove(alias, stuck).is_err());
}

#[test]
fn a_server_that_takes_no_part_is_named_with_its_setting() {
    let Some(dav) = Dav::nginx_with(&NGINX.replace("16m", "1m")) else { return };
    let target = dav.create(dav.port);
    let writer = target.open(ZoneAlias::random(), CopyId::random()).unwrap();
    let data = bytes(PART_LEN as usize);
    let e = writer.write_at(0, &data).and_then(|()| writer.seal(PART_LEN)).unwrap_err();
    assert!(matches!(e, TargetError::TakesLess { .. }) && e.to_string().contains("client_max_body_size"), "{e:?}");
    assert_eq!(e.retry(), TargetRetry::Operator);
}

#[ignore = "slow"]
#[test]
fn webdav_passes_the_conformance_suite() {
    for results in [over_apache(), over_nginx()].into_iter().flatten() {
        assert!(results.iter().all(|r| r.outcome == CheckOutcome::Passed), "{}", conformance::report(&results));
    }
}

#[test]
fn a_long_sector_is_a_run_of_parts_and_another_process_goes_on_with_it() {
    let Some(server) = servers::apache() else { return };
    let target =
        WebDavTarget::create(&url(&server), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&credentials()))
            .unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    let data = bytes((2 * PART_LEN + 333_333) as usize);
    let cut = (PART_LEN + 4321) as usize;
    let writer = target.open(alias, copy).unwrap();
    writer.write_at(0, &data[..cut]).unwrap();
    drop(writer);
    let other = WebDavTarget::open(&url(&server), None, Some(&credentials())).unwrap();
    assert_eq!(other.list_incoming(alias).unwrap(), [copy]);
    let writer = other.open(alias, copy).unwrap();
    assert_eq!(writer.offset(), cut as u64);
    writer.write_at(cut as u64, &data[cut..]).unwrap();
    assert_eq!(other.list(alias).unwrap().sectors, []);
    writer.seal(data.len() as u64).unwrap();
    let list = other.list(alias).unwrap();
    assert_eq!((list.sectors, list.foreign), (vec![(copy, data.len() as u64)], 0));
    // Across the edge of two parts.
    let mut buf = vec![0; 200_000];
    target.read_at(alias, copy, PART_LEN - 100_000, &mut buf).unwrap();
    assert_eq!(buf, data[PART_LEN as usize - 100_000..PART_LEN as usize + 100_000]);
    // Begun again and thrown away: what is sealed stays.
    let writer = other.open(alias, copy).unwrap();
    writer.write_at(0, &data).unwrap();
    writer.seal(data.len() as u64).unwrap();
    let reader = target.reader(alias, copy).unwrap();
    let mut all = vec![0; data.len()];
    reader.read_at(&mut all, 0).unwrap();
    assert_eq!(all, data);
    // A part that went missing is no short sector.
    let folder = std::fs::read_dir(
        server.dir.path().join(format!("files/my dav/backups/zones/{alias}/sectors/{}", &copy.to_string()[..2])),
    );
    let folders: Vec<_> = folder.unwrap().map(|e| e.unwrap().path()).filter(|p| p.is_dir()).collect();
    assert_eq!(folders.len(), 1, "{folders:?}");
    std::fs::remove_file(folders[0].join("00001")).unwrap();
    assert!(err(reader.read_at(&mut all, 0)).is_not_found());
    other.remove(alias, copy).unwrap();
    assert!(!folders[0].exists());
}

#[test]
fn wrong_credentials_and_a_missing_server_are_errors() {
    let Some(server) = servers::apache() else { return };
    let target =
        WebDavTarget::create(&url(&server), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&credentials()))
            .unwrap();
    let wrong = Credentials::of([("user", USER), ("password", "hunter2-hunter3")]);
    for given in [Some(&wrong), None] {
        let e = err(WebDavTarget::open(&url(&server), None, given));
        assert!(matches!(e, TargetError::Auth { .. }) && !format!("{e:?}").contains("hunter2-hunter3"), "{e:?}");
    }
    let half = Credentials::of([("user", USER)]);
    assert!(matches!(err(WebDavTarget::open(&url(&server), None, Some(&half))), TargetError::Auth { .. }));
    let other = WebDavUrl { folder: "elsewhere".into(), ..url(&server) };
    assert!(matches!(err(WebDavTarget::open(&other, None, Some(&credentials()))), TargetError::Unplugged { .. }));
    let port = server.port;
    drop(server);
    let _held = held(port);
    let e = err(target.put_object(ZoneAlias::random(), ObjectName::Pointer, b"x"));
    assert!(matches!(e, TargetError::Unreachable { .. }) && e.retry() == TargetRetry::Later, "{e:?}");
}

#[test]
fn a_listing_in_pages_is_read_to_its_end_and_only_on_its_own_server() {
    let listed = |last_link: &'static str| {
        let server = Served::start(move |request| {
            let (name, link) = match request.path.split_once('?') {
                None => ("one", r#"<https://other.invalid/a,b/?mk=one>; rel="next""#),
                Some(_) => ("two", last_link),
            };
            let body = format!("<multistatus><response><href>/zones/{name}</href></response></multistatus>");
            answer(207, &[("link", link)], &body)
        });
        let client = Arc::new(super::DavClient::new(&folder(server.port), None).unwrap());
        let all = super::run(&client, super::Op::List, "", |c| async move { c.list(super::Op::List, "zones").await });
        all.map(|all| Vec::from_iter(all.into_iter().map(|entry| entry.name)))
    };
    assert_eq!(listed("</zones/>; rel=first").unwrap(), ["one", "two"]);
    for endless in ["</zones/?mk=one>; rel=next", "</elsewhere>; rel=next"] {
        assert!(matches!(listed(endless), Err(TargetError::Protocol { .. })), "{endless}");
    }
}
