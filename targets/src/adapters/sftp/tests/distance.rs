//! What decides the speed on a long line: round trips, bytes in flight, and sessions.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::*;
use crate::adapters::sftp::folder::RemoteDisk;
use crate::adapters::sftp::incoming::IN_FLIGHT;
use crate::adapters::sftp::packet::SftpError;
use crate::errors::Op;
use crate::limits::SSH_SESSIONS_MAX;
use crate::server::tests::bytes;
use crate::target::IncomingSector;
use crate::transfer::net::parts::SectorKey;

const MIB: usize = 1 << 20;

fn begin(server: &Sshd) -> (SftpTarget, ZoneAlias, CopyId) {
    (made(server), ZoneAlias::random(), CopyId::random())
}

#[track_caller]
fn within<T>(target: &SftpTarget, round_trips: u64, work: impl FnOnce() -> Result<T, TargetError>) -> T {
    let count = || target.place.line.with(Op::Ask, "", |s| Ok(s.round_trips())).unwrap();
    let (before, done) = (count(), work().unwrap());
    let taken = count() - before;
    assert!((1..=round_trips).contains(&taken), "{taken} round trips");
    done
}

#[ignore = "slow"]
#[test]
fn each_call_takes_few_round_trips() {
    let Some(server) = Sshd::start() else { return };
    // Its folder is none of those below.
    let ((t, alias, _), copy, data) = (begin(&server), CopyId([0xff; 16]), bytes(12 * MIB));
    for shard in 0..64 {
        t.open(alias, CopyId([shard; 16])).unwrap().seal(0).unwrap();
    }
    assert_eq!(within(&t, 6, || t.list(alias)).sectors.len(), 64);
    within(&t, 4, || t.put_object(alias, ObjectName::Pointer, b"head"));
    within(&t, 2, || t.get_object(alias, ObjectName::Pointer, 1 << 20));
    let writer = within(&t, 2, || t.open(alias, copy));
    within(&t, data.len() as u64 / IN_FLIGHT, || writer.write_at(0, &data));
    within(&t, 2, || writer.seal(data.len() as u64));
    let mut back = vec![0; data.len()];
    within(&t, 5, || t.read_at(alias, copy, 0, &mut back));
    assert!(back == data);
}

#[test]
fn a_seal_brings_the_space_that_is_left() {
    let Some(server) = Sshd::start() else { return };
    let (target, alias, copy) = begin(&server);
    target.place.note(RemoteDisk::default());
    target.open(alias, copy).unwrap().seal(0).unwrap();
    assert!(target.capabilities().free_bytes.is_some());
}

#[test]
#[ignore = "slow"]
fn a_large_sector_logs_in_before_its_first_byte_and_opens_its_file_in_all_sessions_together() {
    let Some(server) = Sshd::start() else { return };
    let (target, alias, copy) = begin(&server);
    let (line, begun) = (&target.place.line, Instant::now());
    target.connection().prepare_for(8 * MIB as u64);
    assert!(!line.has_widened());
    target.connection().prepare_for(100 * MIB as u64);
    while line.extra_sessions().len() < SSH_SESSIONS_MAX - 1 {
        assert!(begun.elapsed() < Duration::from_secs(120));
        std::thread::sleep(Duration::from_millis(5));
    }
    let writer = target.open(alias, copy).unwrap();
    writer.never_resumed();
    let is_spread = || line.extra_sessions().iter().any(|s| s.total() > 0);
    (0..8).for_each(|_| writer.write_at(0, &bytes(2 * MIB)).unwrap());
    assert!(!is_spread(), "a small sector stays in one session");
    // Only its last chunk may go to an extra session.
    write_until(&*writer, &bytes(5 * MIB / 2), is_spread);
    // The greeting, and the file.
    assert!(line.extra_sessions().iter().all(|s| s.round_trips() == 2));
}

#[test]
fn a_server_that_cannot_sync_gets_no_extra_logins_for_writes() {
    let Some(server) = Sshd::without("fsync") else { return };
    let (target, ..) = begin(&server);
    target.connection().prepare_for(u64::MAX);
    assert!(!target.place.line.has_widened());
}

#[test]
fn a_write_that_is_refused_while_the_seal_is_asked_for_seals_nothing() {
    let Some(server) = Sshd::start() else { return };
    let Some(_mount) = Mount::tmpfs(server.dir.path().join("a b"), "1300k") else { return };
    let ((target, alias, copy), data) = (begin(&server), bytes(2 * MIB));
    let writer = target.open(alias, copy).unwrap();
    writer.write_at(0, &data).unwrap();
    assert!(matches!(err(writer.seal(data.len() as u64)), TargetError::Full { .. }));
    assert_eq!(target.len(alias, copy).unwrap(), None);
}

/// Writes the same bytes again and again, until something holds.
fn write_until(writer: &dyn IncomingSector, data: &[u8], holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(120));
        writer.write_at(0, data).unwrap();
    }
}

#[ignore = "slow"]
#[test]
fn only_a_sector_that_is_never_resumed_uses_extra_sessions_and_any_of_them_may_break() {
    let Some(server) = Sshd::start() else { return };
    let ((target, alias, copy), data) = (begin(&server), bytes(24 * MIB));
    let (line, writer) = (&target.place.line, target.open(alias, copy).unwrap());
    writer.never_resumed();
    let used = || line.extra_sessions().iter().filter(|s| s.total() > 0).count();
    write_until(&*writer, &data[..8 * MIB], || used() == SSH_SESSIONS_MAX - 1);
    let extra_bytes = || line.extra_sessions().iter().map(|s| s.total()).sum::<u64>();
    let (before, resumable) = (extra_bytes(), CopyId::random());
    target.open(alias, resumable).unwrap().write_at(0, &data).unwrap();
    assert_eq!((extra_bytes(), target.open(alias, resumable).unwrap().offset()), (before, data.len() as u64));
    writer.write_at(8 * MIB as u64, &data[8 * MIB..16 * MIB]).unwrap();
    line.extra_sessions()[0].end(SftpError::Line(std::io::ErrorKind::ConnectionReset));
    writer.write_at(16 * MIB as u64, &data[16 * MIB..]).unwrap();
    line.break_now();
    writer.seal(data.len() as u64).unwrap();
    let (reader, mut back) = (target.reader(alias, copy).unwrap(), vec![0; data.len()]);
    std::thread::scope(|scope| {
        for (space, at) in back.chunks_mut(3 * MIB).zip((0..).step_by(3 * MIB)) {
            let reader = &reader;
            scope.spawn(move || reader.read_at(space, at).unwrap());
        }
    });
    assert!(back == data);
}

#[test]
#[ignore = "slow"]
fn a_server_that_refuses_further_logins_gets_all_through_one_session() {
    let Some(server) = Sshd::start() else { return };
    let ((target, alias, copy), data) = (begin(&server), bytes(8 * MIB));
    fs::write(server.dir.path().join("authorized"), "").unwrap();
    let writer = target.open(alias, copy).unwrap();
    writer.never_resumed();
    write_until(&*writer, &data, || server.read("log").contains("authenticating user"));
    writer.seal(data.len() as u64).unwrap();
    assert!(fs::read(target.place.sector(SectorKey { alias, copy })).unwrap() == data);
}

#[test]
fn bytes_that_the_server_lost_during_a_break_are_not_sealed_as_a_gap() {
    let Some(server) = Sshd::start() else { return };
    let (target, alias, copy) = begin(&server);
    target.open(alias, copy).unwrap().write_at(0, b"first").unwrap();
    let writer = target.open(alias, copy).unwrap();
    target.place.line.break_now();
    fs::write(target.place.incoming(SectorKey { alias, copy }), "fi").unwrap();
    assert!(err(writer.write_at(5, b"second")).to_string().contains("lost bytes"));
    assert!(matches!(err(writer.seal(11)), TargetError::Poisoned { .. }));
    assert_eq!(target.open(alias, copy).unwrap().offset(), 2);
}

#[test]
fn a_disk_that_fills_under_writes_in_flight_is_named_and_keeps_a_true_beginning() {
    let Some(server) = Sshd::start() else { return };
    let Some(_mount) = Mount::tmpfs(server.dir.path().join("a b"), "1300k") else { return };
    let ((target, alias, copy), data) = (begin(&server), bytes(3 * MIB));
    let writer = target.open(alias, copy).unwrap();
    let e = err(writer.write_at(0, &data).and_then(|()| writer.seal(data.len() as u64)));
    assert!(matches!(e, TargetError::Full { .. }), "{e:?}");
    assert!(fs::read(target.place.incoming(SectorKey { alias, copy })).unwrap() == data[..MIB]);
}

fn make_gap(path: &str, at: usize) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(&[0; 100], at as u64).unwrap();
}

#[ignore = "slow"]
#[test]
fn a_gap_that_several_sessions_left_before_a_break_is_not_sealed() {
    let Some(server) = Sshd::start() else { return };
    let ((target, alias, copy), data) = (begin(&server), bytes(24 * MIB));
    let (line, writer) = (&target.place.line, target.open(alias, copy).unwrap());
    writer.never_resumed();
    write_until(&*writer, &data, || line.extra_sessions().iter().any(|s| s.total() > 0));
    line.break_now();
    make_gap(&target.place.incoming(SectorKey { alias, copy }), MIB);
    assert!(err(writer.seal(data.len() as u64)).to_string().contains("lost bytes"));
    assert_eq!((target.len(alias, copy).unwrap(), target.open(alias, copy).unwrap().offset()), (None, 0));
}

#[test]
#[ignore = "slow"]
fn a_writer_resumes_before_the_gap_of_a_refused_write() {
    let Some(server) = Sshd::start() else { return };
    let ((target, alias, copy), data) = (begin(&server), vec![7; 5 * MIB]);
    target.open(alias, copy).unwrap().write_at(0, &data).unwrap();
    let (path, gap) = (target.place.incoming(SectorKey { alias, copy }), 3 * MIB / 2);
    make_gap(&path, gap);
    assert_eq!(target.open(alias, copy).unwrap().offset(), gap as u64);
    assert!(fs::read(path).unwrap() == data[..gap]);
}
