//! The adapter against OpenSSH's server.

mod distance;
mod sshd;

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

use self::sshd::Sshd;
use super::SftpTarget;
use crate::adapters::directory::DirectoryTarget;
use crate::adapters::directory::tests::Mount;
use crate::conformance::{self, CheckOutcome};
use crate::credentials::Credentials;
use crate::errors::{TargetError, TargetRetry};
use crate::marker::ExistingTargetPolicy;
use crate::server::tests::{err, held};
use crate::target::{ObjectName, Target};
use crate::url::{SftpUrl, Url};

fn credentials(server: &Sshd, key: &str, host_key: &str) -> Credentials {
    let user = rustix::process::geteuid().is_root().then(|| "root".to_owned());
    let user = user.or_else(|| std::env::var("USER").ok()).unwrap();
    let (key, host_key) = (server.read(key), server.read(host_key));
    Credentials::of([("user", user.as_str()), ("private_key", &key), ("host_key", host_key.trim())])
}

fn right(server: &Sshd) -> Credentials {
    credentials(server, "user", "host.pub")
}

fn url(server: &Sshd) -> SftpUrl {
    match server.url("a%20b/target").parse().unwrap() {
        Url::Sftp(url) => url,
        other => panic!("{other}"),
    }
}

fn made(server: &Sshd) -> SftpTarget {
    SftpTarget::create(&url(server), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&right(server))).unwrap()
}

/// `None` where its server is not installed.
pub(crate) fn conformance_results() -> Option<Vec<conformance::CheckResult>> {
    Some(results(&Sshd::start()?))
}

pub(crate) fn over_rclone() -> Option<Vec<conformance::CheckResult>> {
    Some(results(&Sshd::rclone()?))
}

fn results(server: &Sshd) -> Vec<conformance::CheckResult> {
    let id = TargetId::random();
    SftpTarget::create(&url(server), id, ExistingTargetPolicy::Refuse, Some(&right(server))).unwrap();
    conformance::run(&|| Box::new(SftpTarget::open(&url(server), Some(id), Some(&right(server))).unwrap()))
}

#[ignore = "slow"]
#[test]
fn sftp_passes_the_conformance_suite() {
    let Some(results) = conformance_results() else { return };
    assert!(results.iter().all(|r| r.outcome == CheckOutcome::Passed), "{}", conformance::report(&results));
}

#[test]
fn an_undone_setup_leaves_neither_files_nor_folders() {
    let Some(server) = Sshd::start() else { return };
    let survey = crate::survey(&Url::Sftp(url(&server)), Some(&right(&server))).unwrap().unwrap();
    let target = made(&server);
    let alias = ZoneAlias::random();
    target.put_object(alias, ObjectName::OwnerKey, b"key").unwrap();
    assert!(server.dir.path().join("a b/target/zones").exists());
    survey.undo(target.id(), alias, true).unwrap();
    assert!(!server.dir.path().join("a b").exists());
}

#[test]
fn a_directory_target_reads_what_sftp_wrote() {
    let Some(server) = Sshd::start() else { return };
    let target = made(&server);
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    let data: Vec<u8> = (0..3_000_000u64).map(|i| (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as u8).collect();
    let writer = target.open(alias, copy).unwrap();
    writer.write_at(0, &data[..1_000_001]).unwrap();
    drop(writer);
    // Another process goes on, over a line that breaks in the middle.
    let other = SftpTarget::open(&url(&server), None, Some(&right(&server))).unwrap();
    let writer = other.open(alias, copy).unwrap();
    assert_eq!(writer.offset(), 1_000_001);
    writer.write_at(1_000_001, &data[1_000_001..2_000_000]).unwrap();
    other.place.line.break_now();
    writer.write_at(2_000_000, &data[2_000_000..]).unwrap();
    writer.seal(data.len() as u64).unwrap();
    target.put_object(alias, ObjectName::Pointer, b"head").unwrap();
    let path = server.dir.path().join("a b/target");
    let dir = DirectoryTarget::open(&path, Some(target.id())).unwrap();
    assert_eq!(dir.list(alias).unwrap(), target.list(alias).unwrap());
    assert_eq!(dir.get_object(alias, ObjectName::Pointer, 100).unwrap(), b"head");
    let reader = target.reader(alias, copy).unwrap();
    let mut all = vec![0; data.len()];
    dir.read_at(alias, copy, 0, &mut all).unwrap();
    assert_eq!(all, data);
    all.fill(0);
    reader.read_at(&mut all, 0).unwrap();
    assert_eq!(all, data);
    other.place.line.break_now();
    assert!(target.capabilities().free_bytes.is_some_and(|n| n > 0));
}

#[test]
fn a_wrong_key_a_wrong_host_key_and_a_missing_server_are_errors() {
    let Some(server) = Sshd::start() else { return };
    let target = made(&server);
    for (key, host_key, says) in [("stranger", "host.pub", "accept the key"), ("user", "stranger.pub", "host key")] {
        let e = err(SftpTarget::open(&url(&server), None, Some(&credentials(&server, key, host_key))));
        assert!(matches!(&e, TargetError::Auth { reason, .. } if reason.english().contains(says)), "{e:?}");
    }
    assert!(matches!(err(SftpTarget::open(&url(&server), None, None)), TargetError::Auth { .. }));
    let other = SftpUrl { path: "/nowhere/at/all".into(), ..url(&server) };
    assert!(matches!(err(SftpTarget::open(&other, None, Some(&right(&server)))), TargetError::Unplugged { .. }));
    let gone = url(&server);
    let key = right(&server);
    drop(server);
    let _held = held(gone.port);
    target.place.line.break_now();
    for e in [err(target.list_zones()), err(SftpTarget::open(&gone, None, Some(&key)))] {
        assert!(matches!(e, TargetError::Unreachable { .. }) && e.retry() == TargetRetry::Later, "{e:?}");
    }
    // A transfer waits for the line to come back.
    let waited = target.place.line.pauses.skipped();
    assert!(matches!(err(target.len(ZoneAlias::random(), CopyId::random())), TargetError::Unreachable { .. }));
    assert!(target.place.line.pauses.skipped() - waited > std::time::Duration::from_secs(240));
}

#[test]
fn a_target_may_lie_behind_links_and_none_is_followed_below_it() {
    let Some(server) = Sshd::start() else { return };
    let (root, key) = (server.dir.path(), right(&server));
    std::fs::create_dir(root.join("real")).unwrap();
    std::os::unix::fs::symlink("real", root.join("link")).unwrap();
    let Url::Sftp(url) = server.url("link/new").parse().unwrap() else { panic!() };
    let target = SftpTarget::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&key)).unwrap();
    assert!(root.join("real/new/zoneward-target.json").exists());
    // Somebody else plants one where ours belong.
    std::fs::create_dir(root.join("elsewhere")).unwrap();
    std::os::unix::fs::symlink(root.join("elsewhere"), root.join("real/new/zones")).unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    for e in [err(target.open(alias, copy)), err(target.put_object(alias, ObjectName::Pointer, b"x"))] {
        assert!(matches!(&e, TargetError::Foreign { .. }) && e.to_string().contains("zones"), "{e:?}");
    }
    assert_eq!(std::fs::read_dir(root.join("elsewhere")).unwrap().count(), 0);
}

#[test]
fn no_file_is_written_or_removed_through_a_link() {
    let Some(server) = Sshd::start() else { return };
    let target = made(&server);
    let (root, alias, copy) = (server.dir.path(), ZoneAlias::random(), CopyId([1; 16]));
    target.open(alias, copy).unwrap().seal(0).unwrap();
    let (zone, outside) = (root.join(format!("a b/target/zones/{alias}")), root.join(format!("moved/01/{copy}.zws")));
    std::fs::rename(zone.join("sectors"), root.join("moved")).unwrap();
    std::os::unix::fs::symlink(root.join("moved"), zone.join("sectors")).unwrap();
    std::os::unix::fs::symlink(&outside, zone.join(format!("incoming/{copy}"))).unwrap();
    for e in [err(target.open(alias, copy)), err(target.remove(alias, copy))] {
        assert!(matches!(e, TargetError::Foreign { .. }), "{e:?}");
    }
    assert!(outside.exists());
}

#[test]
fn a_server_that_cannot_sync_is_used_and_named_and_one_that_cannot_replace_is_refused_and_left_as_it_was() {
    let Some(server) = Sshd::without("fsync") else { return };
    let (place, key) = (url(&server), right(&server));
    let target = SftpTarget::create(&place, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&key)).unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    let writer = target.open(alias, copy).unwrap();
    writer.write_at(0, b"bytes").unwrap();
    writer.seal(5).unwrap();
    assert_eq!(target.list(alias).unwrap().sectors, [(copy, 5)]);
    assert!(crate::caveat(&Url::Sftp(place), Some(&key)).unwrap().contains("fsync"));
    let usual = Sshd::start().unwrap();
    assert_eq!(crate::caveat(&Url::Sftp(url(&usual)), Some(&right(&usual))), None);
    let server = Sshd::without("posix-rename").unwrap();
    let e =
        err(SftpTarget::create(&url(&server), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&right(&server))));
    assert!(e.to_string().contains("posix-rename"), "{e}");
    assert!(!server.dir.path().join("a b").exists());
}

/// Files that processes have open, by their paths.
fn open_files() -> Vec<String> {
    let below = |dir: &std::path::Path| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path());
    let handles = below("/proc".as_ref()).flat_map(|process| below(&process.join("fd")).collect::<Vec<_>>());
    handles.filter_map(|fd| Some(std::fs::read_link(fd).ok()?.to_string_lossy().into_owned())).collect()
}

#[test]
fn an_object_that_there_is_no_space_for_leaves_no_file_and_no_open_handle() {
    let Some(server) = Sshd::start() else { return };
    let disk = server.dir.path().join("disk");
    let Some(_mount) = Mount::tmpfs(disk.clone(), "1m") else { return };
    let Url::Sftp(url) = server.url("disk/target").parse().unwrap() else { panic!() };
    let target =
        SftpTarget::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&right(&server))).unwrap();
    let alias = ZoneAlias::random();
    target.put_object(alias, ObjectName::Pointer, b"old").unwrap();
    let photos = &mut std::fs::File::create(disk.join("photos")).unwrap();
    assert!(std::io::copy(&mut std::io::repeat(1), photos).is_err());
    assert!(matches!(err(target.put_object(alias, ObjectName::Pointer, &[1; 100_000])), TargetError::Full { .. }));
    let incoming = disk.join(format!("target/zones/{alias}/incoming"));
    assert_eq!(std::fs::read_dir(incoming).unwrap().count(), 0);
    let is_open =
        || open_files().iter().any(|file| file.starts_with(disk.to_str().unwrap()) && file.contains("pointer.json"));
    // The server may take a moment to do as it was told.
    let begun = std::time::Instant::now();
    while is_open() {
        assert!(begun.elapsed() < std::time::Duration::from_secs(120), "a handle stays open");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    assert_eq!(target.get_object(alias, ObjectName::Pointer, 100).unwrap(), b"old");
}

#[ignore = "slow"]
#[test]
fn a_host_key_is_taken_as_ssh_keyscan_prints_it() {
    let Some(server) = Sshd::start() else { return };
    let port = server.port.to_string();
    let said = std::process::Command::new("ssh-keyscan").args(["-p", &port, "127.0.0.1"]).output().unwrap();
    let said = String::from_utf8(said.stdout).unwrap();
    let user = right(&server);
    let given = |host_key: &str| {
        let pairs = ["user", "private_key"].map(|n| (n, user.get(n).unwrap()));
        Credentials::of(pairs.into_iter().chain([("host_key", host_key)]))
    };
    SftpTarget::create(&url(&server), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&given(&said))).unwrap();
    let hashed = std::process::Command::new("ssh-keyscan").args(["-H", "-p", &port, "127.0.0.1"]).output().unwrap();
    let hashed = String::from_utf8(hashed.stdout).unwrap();
    let (host, stranger) = (server.read("host.pub"), server.read("stranger.pub"));
    for (text, trusted) in [
        (hashed.clone(), true),
        (format!("other {stranger}{hashed}"), true),
        (format!("{stranger}{host}"), true),
        (format!("other {stranger}third {stranger}{host}"), true),
        (format!("other {host}third {stranger}"), false),
        (format!("@revoked * {host}{said}"), false),
    ] {
        let opened = SftpTarget::open(&url(&server), None, Some(&given(&text)));
        assert_eq!(opened.is_ok(), trusted, "{text}");
    }
    let e = err(SftpTarget::open(&url(&server), None, Some(&given("127.0.0.1"))));
    assert!(e.to_string().contains("host_key") && e.to_string().contains("ssh-keyscan 127.0.0.1"), "{e}");
}
