//! The server over real TLS, seen through its adapter.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use tempfile::TempDir;
use zoneward_base::crypto::Secret32;
use zoneward_base::stripes::{StripeDigest, StripeSpan, block_of, tag_of};

use super::*;
use crate::conformance::{self, CheckOutcome};
use crate::credentials::Credentials;
use crate::errors::{Op, TargetRetry};
use crate::limits::{APPEND_LEN_MAX, LEAF_LEN};
use crate::protocol::{Challenge, TokenRole};
use crate::target::{BeginOptions, IncomingSector, ObjectName, Target};
use crate::url::ServerUrl;
use crate::{ServerTarget, Url};

/// A served data directory.
pub(crate) struct Home {
    dir: TempDir,
    pub server: Arc<TargetServer>,
    pub running: Option<RunningServer>,
    pub told: Mutex<Receiver<ServerEvent>>,
}

impl Home {
    pub fn new() -> Home {
        Home::with(TempDir::new().unwrap(), ServerSettings::default())
    }

    fn with(dir: TempDir, settings: ServerSettings) -> Home {
        Home::with_port(dir, settings, 0)
    }

    fn with_port(dir: TempDir, settings: ServerSettings, port: u16) -> Home {
        let (tell, told) = channel();
        let tell = Mutex::new(tell);
        let say = move |e| drop(tell.lock().send(e));
        let server = TargetServer::open(&dir.path().join("data"), settings, Box::new(say)).unwrap();
        let running = Some(server.start(TcpListener::bind(("127.0.0.1", port)).unwrap()).unwrap());
        Home { dir, server, running, told: Mutex::new(told) }
    }

    /// The same data, served anew after the server was killed.
    pub fn again(self) -> Home {
        self.again_at(0)
    }

    pub fn again_at(self, port: u16) -> Home {
        let Home { dir, server, running, .. } = self;
        drop(running);
        let _kept = (port != 0).then(|| held(port));
        // Its threads let go of the data when they end; a process that is killed needs no such care.
        let lock = server.own.join("serving.lock");
        drop(server);
        let until = std::time::Instant::now() + Duration::from_secs(120);
        while fsx::open_read(&lock).and_then(fsx::LockedFile::take).unwrap().is_none() {
            assert!(std::time::Instant::now() < until, "the old server does not end");
            std::thread::sleep(Duration::from_millis(5));
        }
        Home::with_port(dir, ServerSettings::default(), port)
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// A token, known to the server at once.
    pub fn token(&self, new: NewToken) -> String {
        let (text, _) = TokenFile::of(&self.data()).add(&new).unwrap();
        self.server.take_up_tokens();
        text.to_string()
    }

    pub fn account(&self, name: &str) -> String {
        self.token(NewToken { account: name.into(), zones_max: Some(1000), ..NewToken::default() })
    }

    pub fn url(&self) -> ServerUrl {
        let address = self.running.as_ref().unwrap().address;
        ServerUrl { host: address.ip().to_string(), port: address.port(), pin: Some(self.server.fingerprint()) }
    }

    pub fn open(&self, token: &str) -> Result<ServerTarget, TargetError> {
        ServerTarget::open(&self.url(), None, Some(&credentials(token)))
    }

    pub fn sealed(&self, alias: ZoneAlias, copy: CopyId) -> PathBuf {
        self.data().join(format!("zones/{alias}/sectors/{}/{copy}.zws", &copy.to_string()[..2]))
    }

    /// Makes any damage of a sector one that is beyond its parity.
    pub fn drop_parity(&self, alias: ZoneAlias, copy: CopyId) {
        fs::remove_file(self.data().join(format!("zones/{alias}/parity/{}/{copy}.zwp", &copy.to_string()[..2])))
            .unwrap();
    }
}

impl TargetServer {
    /// As if no writer had given a sign for so long.
    pub(crate) fn forget_signs(&self, time: Duration) {
        self.uploads.forget(time);
    }

    /// As if so much trusted time had passed.
    pub(crate) fn let_time_pass(&self, time: Duration) {
        self.clock.lock().credit(time);
        self.purge_due();
    }

    pub(crate) fn scrub_now(&self) {
        self.scrub(&mut |_| false).unwrap();
    }
}

/// As long as this is there, nobody answers at the port, and nobody gets it who asks for any.
pub(crate) fn held(port: u16) -> tokio::net::TcpSocket {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    // Connections of before may still be ending; and who asks for this very port may listen there.
    socket.set_reuseaddr(true).unwrap();
    socket.bind((std::net::Ipv4Addr::LOCALHOST, port).into()).unwrap();
    socket
}

pub(crate) fn credentials(token: &str) -> Credentials {
    Credentials::of([("token", token)])
}

pub(crate) fn bytes(len: usize) -> Vec<u8> {
    let mut x = 0x9e37_79b9_7f4a_7c15u64 ^ len as u64;
    let mut step = || {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        (x >> 24) as u8
    };
    (0..len).map(|_| step()).collect()
}

fn put(target: &dyn Target, alias: ZoneAlias, data: &[u8]) -> CopyId {
    let copy = CopyId::random();
    let writer = target.open(alias, copy).unwrap();
    data.chunks(300_007).enumerate().for_each(|(i, p)| writer.write_at(i as u64 * 300_007, p).unwrap());
    writer.seal(data.len() as u64).unwrap();
    copy
}

fn read(target: &dyn Target, alias: ZoneAlias, copy: CopyId) -> Vec<u8> {
    let reader = target.reader(alias, copy).unwrap();
    let mut buf = vec![0u8; reader.len() as usize];
    reader.read_at(&mut buf, 0).unwrap();
    buf
}

pub(crate) fn err<T>(r: Result<T, TargetError>) -> TargetError {
    r.err().unwrap()
}

pub(crate) fn conformance_results() -> Vec<conformance::CheckResult> {
    let home = Home::new();
    let token = home.account("ann");
    conformance::run(&|| Box::new(home.open(&token).unwrap()) as Box<dyn Target>)
}

#[ignore = "slow"]
#[test]
fn the_server_passes_the_conformance_suite_over_tls() {
    let results = conformance_results();
    let skipped = |o: &CheckOutcome| matches!(o, CheckOutcome::Skipped(why) if why.contains("many offsets"));
    let other: Vec<_> = results.iter().filter(|r| r.outcome != CheckOutcome::Passed && !skipped(&r.outcome)).collect();
    assert!(other.is_empty(), "{}", conformance::report(&results));
    assert_eq!(results.iter().filter(|r| skipped(&r.outcome)).count(), 1);
    assert!(results.len() >= 24);
}

#[test]
fn a_sector_of_many_appends_is_the_same_on_the_disk() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, data) = (ZoneAlias::random(), bytes(2 * APPEND_LEN_MAX as usize + 777_777));
    let copy = put(&target, alias, &data);
    assert!(read(&target, alias, copy) == data);
    assert_eq!(target.document().unwrap().used_bytes, data.len() as u64);
    // The disk alone is a directory target.
    let disk = DirectoryTarget::open(&home.data(), Some(target.id())).unwrap();
    assert!(read(&disk, alias, copy) == data);
    assert_eq!(disk.list(alias).unwrap().foreign, 0);
    // The same disk, served anew, counts the same.
    drop((target, disk));
    let home = home.again();
    assert_eq!(home.open(&home.account("ann")).unwrap().document().unwrap().used_bytes, data.len() as u64);
    assert!(matches!(
        TargetServer::open(&home.data(), ServerSettings::default(), Box::new(|_| {})),
        Err(ServeError::Busy(_))
    ));
}

#[test]
fn tokens_open_their_own_account_and_what_their_role_covers() {
    let home = Home::new();
    let ann = home.open(&home.account("ann")).unwrap();
    let alias = ZoneAlias::random();
    let copy = put(&ann, alias, b"ann's");
    let login = |e: &TargetError| matches!(e, TargetError::Auth { .. }) && e.retry() == TargetRetry::Operator;
    for wrong in ["", "zts_0000000000000000_00", "other"] {
        assert!(login(&err(home.open(wrong))), "{wrong}");
    }
    assert!(login(&err(ServerTarget::open(&home.url(), None, None))));
    let bob = home.open(&home.account("bob")).unwrap();
    assert!(login(&err(bob.reader(alias, copy))));
    assert!(login(&err(bob.list(alias))));
    assert!(login(&err(bob.open(alias, CopyId::random()))));
    assert!(login(&err(bob.remove(alias, copy))));
    assert!(login(&err(bob.put_object(alias, ObjectName::Pointer, b"{}"))));
    assert!(bob.list_zones().unwrap().is_empty());
    assert_eq!(ann.list_zones().unwrap(), [alias]);
    // Three roles of one account.
    let role = |r: TokenRole| {
        home.open(&home.token(NewToken { account: "ann".into(), roles: [r].into(), ..NewToken::default() })).unwrap()
    };
    let (writer, auditor, marker) = (role(TokenRole::Writer), role(TokenRole::Auditor), role(TokenRole::Marker));
    assert_eq!(read(&auditor, alias, copy), b"ann's");
    assert!(login(&err(writer.reader(alias, copy))));
    assert!(login(&err(auditor.remove(alias, copy))));
    assert!(login(&err(auditor.open(alias, CopyId::random()))));
    assert!(login(&err(marker.open(alias, CopyId::random()))));
    writer.open(alias, CopyId::random()).unwrap().abandon().unwrap();
    marker.remove(alias, copy).unwrap();
    // An account may begin so many zones and no more.
    let carl = home.token(NewToken { account: "carl".into(), zones_max: Some(1), ..NewToken::default() });
    let carl = home.open(&carl).unwrap();
    put(&carl, ZoneAlias::random(), b"first");
    assert!(login(&err(carl.open(ZoneAlias::random(), CopyId::random()))));
}

#[test]
fn a_token_that_is_removed_is_refused_without_a_restart() {
    let home = Home::new();
    let (text, record) =
        TokenFile::of(&home.data()).add(&NewToken { account: "ann".into(), ..NewToken::default() }).unwrap();
    home.server.take_up_tokens();
    let target = home.open(&text).unwrap();
    TokenFile::of(&home.data()).remove(&record.id).unwrap();
    home.server.take_up_tokens();
    assert!(matches!(err(target.list_zones()), TargetError::Auth { .. }));
}

#[test]
fn another_server_than_the_pinned_one_gets_no_token() {
    let (home, other) = (Home::new(), Home::new());
    let token = home.account("ann");
    let url = ServerUrl { pin: Some(other.server.fingerprint()), ..home.url() };
    let e = err(ServerTarget::open(&url, None, Some(&credentials(&token))));
    let found = home.server.fingerprint().to_string();
    assert!(matches!(&e, TargetError::Untrusted { reason, .. } if reason.english().contains(&found)), "{e:?}");
    // No fingerprint at all: not even tried. In the credentials it is as good as in the URL.
    let url = ServerUrl { pin: None, ..home.url() };
    assert!(matches!(err(ServerTarget::open(&url, None, Some(&credentials(&token)))), TargetError::Untrusted { .. }));
    let both = Credentials::of([("token", token.as_str()), ("pin", found.as_str())]);
    let text = Url::Server(url).to_string();
    let target = crate::open(&text.parse().unwrap(), None, Some(&both)).unwrap();
    // The id that the zone knows is looked at.
    let wrong = crate::open(&text.parse().unwrap(), Some(TargetId::random()), Some(&both));
    assert!(matches!(err(wrong), TargetError::Unplugged { .. }));
    // A server is never made, only taken as it is.
    let create = |existing| crate::create(&text.parse().unwrap(), TargetId::random(), existing, Some(&both));
    assert!(
        matches!(err(create(ExistingTargetPolicy::Refuse)), TargetError::OtherTarget { found, .. } if found == target.id())
    );
    assert_eq!(create(ExistingTargetPolicy::Adopt).unwrap().id(), target.id());
}

#[test]
fn the_quota_ends_an_upload_and_leaves_what_was_acknowledged() {
    let home = Home::new();
    let quota = APPEND_LEN_MAX + (1 << 20);
    let token = home.token(NewToken { account: "ann".into(), quota_bytes: Some(quota), ..NewToken::default() });
    let target = home.open(&token).unwrap();
    let (alias, copy, data) = (ZoneAlias::random(), CopyId::random(), bytes(3 * APPEND_LEN_MAX as usize));
    assert_eq!(target.capabilities().free_bytes, Some(quota));
    let writer = target.open(alias, copy).unwrap();
    let e = data.chunks(1 << 20).enumerate().find_map(|(i, p)| writer.write_at((i as u64) << 20, p).err());
    let full = |e: &TargetError| matches!(e, TargetError::Full { .. }) && e.retry() == TargetRetry::Operator;
    let e = e.unwrap();
    assert!(full(&e), "{e:?}");
    assert!(matches!(err(writer.write_at(0, b"x")), TargetError::Poisoned { .. }));
    assert!(matches!(err(writer.seal(5)), TargetError::Poisoned { .. }));
    assert_eq!(target.document().unwrap().used_bytes, APPEND_LEN_MAX);
    let writer = target.open(alias, copy).unwrap();
    assert_eq!(writer.offset(), APPEND_LEN_MAX);
    writer.abandon().unwrap();
    assert_eq!(target.document().unwrap().used_bytes, 0);
    // Another account is not touched by it; one with more space goes on.
    put(&home.open(&home.account("bob")).unwrap(), ZoneAlias::random(), &data);
    home.token(NewToken { account: "ann".into(), quota_bytes: Some(4 * APPEND_LEN_MAX), ..NewToken::default() });
    put(&target, alias, &data);
}

#[test]
fn an_account_without_space_can_still_write_what_it_needs_to_forget_something() {
    let home = Home::new();
    let token = home.token(NewToken { account: "ann".into(), quota_bytes: Some(1 << 20), ..NewToken::default() });
    let target = home.open(&token).unwrap();
    let (alias, data) = (ZoneAlias::random(), bytes(1 << 20));
    let old = put(&target, alias, &data);
    let write = |writer: Box<dyn IncomingSector>, data: &[u8]| {
        writer.write_at(0, data).and_then(|()| writer.seal(data.len() as u64))
    };
    let full = |e: &TargetError| matches!(e, TargetError::Full { .. });
    assert!(full(&err(write(target.open(alias, CopyId::random()).unwrap(), b"content"))));
    // System data, the head that leads to it, and the mark on what goes.
    let system = CopyId::random();
    write(target.begin(alias, system, BeginOptions { urgent: true, ..BeginOptions::default() }).unwrap(), &data)
        .unwrap();
    assert!(read(&target, alias, system) == data);
    target.put_object(alias, ObjectName::Pointer, b"{}").unwrap();
    target.remove(alias, old).unwrap();
    // Whoever calls everything system data does not get a disk by it.
    let much = bytes(crate::limits::SYSTEM_LEN_MAX as usize + 1);
    assert!(full(&err(write(
        target.begin(alias, CopyId::random(), BeginOptions { urgent: true, ..BeginOptions::default() }).unwrap(),
        &much
    ))));
}

#[test]
fn announced_system_data_finds_space_in_a_quota_that_is_used_up() {
    let home = Home::new();
    let token = home.token(NewToken { account: "ann".into(), quota_bytes: Some(80 << 20), ..NewToken::default() });
    let target = home.open(&token).unwrap();
    let alias = ZoneAlias::random();
    target.upkeep().reserve_for(alias, 1 << 40).unwrap();
    let document = target.document().unwrap();
    assert_eq!((document.system_bytes, document.free_bytes), (Some(20 << 20), 64 << 20));
    home.server.accounts.charge("ann", 64 << 20);
    let write = |writer: Box<dyn IncomingSector>, data: &[u8]| {
        writer.write_at(0, data).and_then(|()| writer.seal(data.len() as u64))
    };
    assert!(matches!(err(write(target.open(alias, CopyId::random()).unwrap(), b"content")), TargetError::Full { .. }));
    write(
        target.begin(alias, CopyId::random(), BeginOptions { urgent: true, ..BeginOptions::default() }).unwrap(),
        &vec![7; 20 << 20],
    )
    .unwrap();
    target.upkeep().reserve_for(alias, 1000).unwrap();
    assert_eq!(target.document().unwrap().system_bytes, Some(0));
}

#[test]
fn kept_files_are_read_while_they_change_and_only_by_their_account() {
    use crate::deleted_files::{UndeletedTarget, VersionedStore};

    let home = Home::new();
    let token = home.account("ann");
    let target = home.open(&token).unwrap();
    let alias = ZoneAlias::random();
    let copy = put(&target, alias, b"good");
    let journal = CopyId::random();
    target.journals().append(alias, journal, 0, b"some").unwrap();
    let kept = UndeletedTarget::open(&Url::Server(home.url()), Some(&credentials(&token))).unwrap();
    assert_eq!(kept.list(alias).unwrap().sectors, [(copy, 4)]);
    assert!(kept.remove(alias, copy).is_err());

    target.remove(alias, copy).unwrap();
    target.journals().append(alias, journal, 4, b"more").unwrap();
    let mut buf = [0; 4];
    kept.read_at(alias, copy, 0, &mut buf).unwrap();
    assert_eq!(&buf, b"good");
    kept.journals().read(alias, journal, 0, &mut buf).unwrap();
    assert_eq!(&buf, b"some");

    let stranger = home.open(&home.account("bob")).unwrap();
    assert!(matches!(stranger.kept_files(alias), Err(TargetError::Auth { .. })));
    for file in target.kept_files(alias).unwrap() {
        let read = stranger.kept_reader(alias, &file).unwrap().read_at(&mut buf, 0);
        assert!(matches!(read, Err(TargetError::Auth { .. })), "{read:?}");
    }
    let outside = home.server.target.open_version(alias, "../../../server/tokens.json", "present");
    assert!(outside.is_err_and(|e| e.is_not_found()));
}

#[test]
fn a_removed_sector_is_kept_until_its_lock_ends_by_credited_time() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, data) = (ZoneAlias::random(), bytes(5000));
    let (copy, kept) = (put(&target, alias, &data), put(&target, alias, b"kept"));
    target.remove(alias, copy).unwrap();
    assert_eq!(target.len(alias, copy).unwrap(), None);
    let removed = target.list_removed(alias).unwrap();
    assert_eq!((removed.len(), removed[0].copy, removed[0].len), (1, copy, 5000));
    let days = removed[0].locked_s / 86_400;
    assert!((6..=7).contains(&days), "{days}");
    // Nobody's token shortens it; it still counts.
    let e = err(target.purge(alias, copy));
    assert!(matches!(e, TargetError::Locked { left_s, .. } if left_s > 6 * 86_400), "{e:?}");
    home.server.purge_due();
    assert_eq!(target.document().unwrap().used_bytes, 5004);
    // It can be taken back, and is what it was.
    target.take_back(alias, copy).unwrap();
    assert_eq!(read(&target, alias, copy), data);
    assert!(target.take_back(alias, copy).unwrap_err().is_not_found());
    target.remove(alias, copy).unwrap();
    home.server.clock.lock().credit(Duration::from_secs(7 * 86_400 - 3600));
    home.server.purge_due();
    assert_eq!(target.list_removed(alias).unwrap().len(), 1);
    home.server.clock.lock().credit(Duration::from_secs(3601));
    home.server.purge_due();
    assert!(target.list_removed(alias).unwrap().is_empty());
    assert_eq!(home.told.lock().try_recv(), Ok(ServerEvent::Purged(alias, copy)));
    assert_eq!(target.document().unwrap().used_bytes, 4);
    assert_eq!(read(&target, alias, kept), b"kept");
    assert!(target.purge(alias, copy).unwrap_err().is_not_found());
}

#[test]
fn a_scrub_without_keys_finds_what_is_not_as_it_was_received() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, len) = (ZoneAlias::random(), 2 * LEAF_LEN + 9);
    let all: Vec<CopyId> = (0..4).map(|i| put(&target, alias, &bytes(len + i))).collect();
    // One is written in two goes: its hashes are made of both.
    let resumed = CopyId::random();
    let data = bytes(len);
    let writer = target.open(alias, resumed).unwrap();
    writer.write_at(0, &data[..LEAF_LEN + 5]).unwrap();
    drop(writer);
    let writer = target.open(alias, resumed).unwrap();
    writer.write_at(LEAF_LEN as u64 + 5, &data[LEAF_LEN + 5..]).unwrap();
    writer.seal(len as u64).unwrap();
    assert_eq!(target.scrub_report(alias).unwrap().age_s, None);
    home.server.scrub(&mut |_| false).unwrap();
    let report = target.scrub_report(alias).unwrap();
    assert_eq!((report.sectors, report.unknown, report.damaged.len()), (5, 0, 0));
    assert!(report.age_s.is_some_and(|s| s < 600), "{:?}", report.age_s);
    // A flipped bit, a cut end, and one that came past the server.
    home.drop_parity(alias, all[0]);
    let flipped = home.sealed(alias, all[0]);
    let mut bytes = fs::read(&flipped).unwrap();
    bytes[LEAF_LEN + 77] ^= 1;
    fs::write(&flipped, bytes).unwrap();
    fs::File::options().write(true).open(home.sealed(alias, all[1])).unwrap().set_len(5).unwrap();
    let disk = DirectoryTarget::open(&home.data(), None).unwrap();
    put(&disk, alias, b"past the server");
    home.server.scrub(&mut |_| false).unwrap();
    let report = target.scrub_report(alias).unwrap();
    let mut want = vec![all[0], all[1]];
    want.sort_unstable();
    assert_eq!((report.sectors, report.unknown, report.damaged), (6, 1, want.clone()));
    let told: Vec<ServerEvent> = home.told.lock().try_iter().collect();
    assert_eq!(told, want.iter().map(|c| ServerEvent::Damaged(alias, *c)).collect::<Vec<_>>());
}

#[test]
fn a_scrub_gives_an_old_sector_parity_and_has_what_that_repairs_written_anew() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, right) = (ZoneAlias::random(), bytes(LEAF_LEN + 9));
    let copy = put(&target, alias, &right);
    home.drop_parity(alias, copy);
    home.server.scrub_now();
    fs::File::options().write(true).open(home.sealed(alias, copy)).unwrap().write_all(&[0; 5000]).unwrap();
    home.server.scrub_now();
    home.server.rewrite_repaired();
    assert!(fs::read(home.sealed(alias, copy)).unwrap() == right);
    let report = target.scrub_report(alias).unwrap();
    let mended = Vec::from_iter(report.mended.iter().map(|it| (it.copy, it.is_rewritten)));
    assert_eq!((report.damaged, mended), (vec![], vec![(Some(copy), true)]));
}

#[test]
fn a_proof_is_right_only_over_the_right_bytes() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    assert!(target.capabilities().proves);
    let (alias, data) = (ZoneAlias::random(), bytes(3_000_000));
    let copy = put(&target, alias, &data);
    let disk = DirectoryTarget::open(&home.data(), None).unwrap();
    let span = |offset, len, stride| StripeSpan { offset, len, stride };
    let spans = [span(0, 4096, 4096), span(4096, 2_995_904, 1 << 20)];
    let (key, other) = (Secret32([1; 32]), Secret32([2; 32]));
    let ask = |key, first, count| Challenge::new(key, &spans, first, count);
    let truth = |c: &Challenge| c.answer(copy, disk.reader(alias, copy).unwrap().as_ref()).unwrap();
    let prove = |c: &Challenge| target.upkeep().prove(alias, copy, c).unwrap().unwrap();
    let (all, last) = (ask(&key, 0, 4), ask(&key, 3, 1));
    // By hand: header, two whole windows and a rest.
    let mut manual = StripeDigest::new(&key, copy, 0);
    for (at, len) in
        [(0, 4096), (4096, 1 << 20), (4096 + (1 << 20), 1 << 20), (4096 + (2 << 20), 2_995_904 - (2 << 20))]
    {
        let (within, n) = block_of(&key, at, len);
        manual.add(&tag_of(&key, &data[(at + within) as usize..][..n]));
    }
    let right = manual.digest();
    assert_eq!((prove(&all), truth(&all)), (right, right));
    // Another key, other windows: another answer.
    assert_ne!(prove(&ask(&other, 0, 4)), right);
    assert_ne!(prove(&last), prove(&ask(&key, 2, 1)));
    // A flipped bit in a block that the key asks for is seen, one beside it is not.
    home.drop_parity(alias, copy);
    let flip = |at: u64| {
        let path = home.sealed(alias, copy);
        let mut bytes = fs::read(&path).unwrap();
        bytes[at as usize] ^= 4;
        fs::File::options().write(true).open(&path).unwrap().write_all(&bytes).unwrap();
    };
    let (within, n) = block_of(&key, 4096, 1 << 20);
    flip(4096 + (within + n as u64) % (1 << 20));
    assert_eq!(prove(&all), right);
    flip(4096 + within + 100);
    assert_ne!(prove(&all), right);
    let beyond = Challenge::new(&key, &[span(2_999_999, 2, 2)], 0, 1);
    let endless = Challenge::new(&key, &[span(0, u64::MAX, 1)], u64::MAX - 1, 2);
    let too_many = Challenge::new(&key, &[span(0, 3_000_000, 100)], 0, 4097);
    let many_spans = Challenge::new(&key, &[span(0, 1, 1); 9], 0, 1);
    let still = Challenge::new(&key, &[span(0, 100, 0)], 0, 1);
    for bad in [ask(&key, 0, 5), ask(&key, 4, 1), ask(&key, 0, 0), beyond, endless, too_many, many_spans, still] {
        let refused = err(target.upkeep().prove(alias, copy, &bad));
        assert!(matches!(refused, TargetError::Protocol { op: Op::Prove, .. }), "{refused}");
    }
    assert!(target.upkeep().prove(alias, CopyId::random(), &all).unwrap_err().is_not_found());
}

#[test]
fn journals_have_the_roles_the_quota_and_the_lock_of_sectors() {
    let (home, alias, id) = (Home::new(), ZoneAlias::random(), CopyId::random());
    let ann = || NewToken { account: "ann".into(), ..NewToken::default() };
    let token = home.token(NewToken { quota_bytes: Some(10), ..ann() });
    let only = |role| home.open(&home.token(NewToken { roles: [role].into(), ..ann() })).unwrap();
    only(TokenRole::Writer).journals().append(alias, id, 0, b"123456").unwrap();
    for refused in [
        err(only(TokenRole::Writer).journals().delete(alias, id)),
        err(only(TokenRole::Writer).journals().lengths(alias)),
        err(only(TokenRole::Auditor).journals().append(alias, id, 6, b"7")),
        err(home.open(&home.account("bob")).unwrap().journals().append(alias, id, 6, b"7")),
    ] {
        assert!(matches!(refused, TargetError::Auth { .. }), "{refused:?}");
    }
    let home = home.again();
    let target = home.open(&token).unwrap();
    let held = || (target.journals().lengths(alias).unwrap(), target.document().unwrap().used_bytes);
    assert!(matches!(err(target.journals().append(alias, id, 6, b"78901")), TargetError::Full { .. }));
    assert!(matches!(err(target.journals().append(alias, id, 5, b"7")), TargetError::WrongLength { .. }));
    target.journals().append(alias, id, 6, b"7").unwrap();
    target.journals().delete(alias, id).unwrap();
    home.server.purge_due();
    assert_eq!(held(), (vec![], 7));
    target.take_back(alias, id).unwrap();
    assert_eq!(held(), (vec![(id, 7)], 7));
    target.journals().delete(alias, id).unwrap();
    home.server.let_time_pass(Duration::from_secs(8 * 86_400));
    assert_eq!(held(), (vec![], 0));
}

#[test]
fn a_server_of_fixed_sectors_takes_no_journals() {
    let home = Home::with(TempDir::new().unwrap(), ServerSettings { fixed_sectors: true, ..ServerSettings::default() });
    let target = home.open(&home.account("ann")).unwrap();
    assert_eq!(target.journals().support(), crate::JournalSupport::None);
    assert!(err(target.journals().append(ZoneAlias::random(), CopyId::random(), 0, b"1")).is_not_found());
}
