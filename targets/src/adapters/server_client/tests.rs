//! The adapter against servers that die, and servers that lie.

mod liar;
mod overlap;

use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use zoneward_base::ids::{CopyId, Digest, SectorId, ZoneAlias, unhex};
use zoneward_sectors::format::sector_reader::{ExpectedSector, SectorIn, SectorReadError, read_header};
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::OwnerKeys;

use self::liar::{Asked, Liar, Part, ok};
use super::*;
use crate::limits::{APPEND_LEN_MAX, APPENDS_IN_FLIGHT, SHORT_APPEND_LEN, WRITER_HOLD};
use crate::server::tests::{Home, bytes, credentials, err, held};
use crate::target::BeginOptions;

fn lies(e: &TargetError) -> bool {
    matches!(e, TargetError::Protocol { .. })
}

const PIECE: usize = 1 << 20;

fn write(writer: &dyn IncomingSector, data: &[u8], from: u64) {
    for (i, piece) in data.chunks(PIECE).enumerate().skip((from / PIECE as u64) as usize) {
        writer.write_at((i * PIECE) as u64, piece).unwrap();
    }
}

#[test]
fn a_new_client_resumes_an_upload_after_the_server_was_killed() {
    let mut home = Home::new();
    let token = home.account("ann");
    let (alias, copy, data) = (ZoneAlias::random(), CopyId::random(), bytes(3 * APPEND_LEN_MAX as usize + 5));
    let target = home.open(&token).unwrap();
    let writer = target.open(alias, copy).unwrap();
    // All but the appends in flight is acknowledged; the last piece is only gathered.
    write(writer.as_ref(), &data[..2 * APPEND_LEN_MAX as usize + PIECE], 0);
    home.running = None;
    // The client is gone too, and what it had not sent with it.
    std::mem::forget(writer);
    let home = home.again();
    let target = home.open(&token).unwrap();
    let writer = target.open(alias, copy).unwrap();
    let held = writer.offset();
    let in_flight = APPENDS_IN_FLIGHT as u64 * SHORT_APPEND_LEN;
    assert!((2 * APPEND_LEN_MAX - in_flight..=2 * APPEND_LEN_MAX).contains(&held), "{held}");
    // Whole pieces again, as a node that makes the same bytes sends them.
    write(writer.as_ref(), &data, held);
    writer.seal(data.len() as u64).unwrap();
    let mut back = vec![0u8; data.len()];
    target.read_at(alias, copy, 0, &mut back).unwrap();
    assert!(back == data);
    assert_eq!(target.document().unwrap().used_bytes, data.len() as u64);
}

#[test]
fn blocks_that_a_loss_of_power_took_are_not_sealed_as_a_gap() {
    let home = Home::new();
    let (token, alias) = (home.account("ann"), ZoneAlias::random());
    // The zone's folder becomes the account's.
    home.open(&token).unwrap().open(alias, CopyId::random()).unwrap().abandon().unwrap();
    let mut data = bytes(3 << 20);
    data[1000..4096].fill(0);
    let held = (2 << 20) + 700;
    // Nothing, the header, a block, the rest of a block that was not full, and the file's end.
    for lost in [0..0, 0..4096, 8192..8704, (1 << 20) + 100..(1 << 20) + 512, held - 20..held] {
        let (copy, mut left) = (CopyId::random(), data[..held].to_vec());
        left[lost.clone()].fill(0);
        let folder = home.sealed(alias, copy).ancestors().nth(3).unwrap().join("incoming");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join(copy.to_string()), left).unwrap();
        let target = home.open(&token).unwrap();
        let send = |from: u64| {
            let writer = target.open(alias, copy).unwrap();
            assert_eq!(writer.offset(), from);
            write(writer.as_ref(), &data, from);
            writer.seal(data.len() as u64)
        };
        assert_eq!(send(held as u64).is_ok(), lost.is_empty(), "{lost:?}");
        if !lost.is_empty() {
            send(0).unwrap();
        }
        assert!(std::fs::read(home.sealed(alias, copy)).unwrap() == data, "{lost:?}");
    }
}

#[test]
fn a_writer_continues_after_the_server_restarts() {
    let mut home = Home::new();
    let token = home.account("ann");
    let (alias, copy, data) = (ZoneAlias::random(), CopyId::random(), bytes(4 * APPEND_LEN_MAX as usize + 5));
    let target = home.open(&token).unwrap();
    let writer = target.open(alias, copy).unwrap();
    let half = 2 * APPEND_LEN_MAX as usize + 3 * PIECE;
    write(writer.as_ref(), &data[..half], 0);
    let port = home.running.as_ref().unwrap().address.port();
    home.running = None;
    let home = home.again_at(port);
    write(writer.as_ref(), &data, half as u64);
    writer.seal(data.len() as u64).unwrap();
    let mut back = vec![0u8; data.len()];
    home.open(&token).unwrap().read_at(alias, copy, 0, &mut back).unwrap();
    assert!(back == data);
}

#[ignore = "slow"]
#[test]
fn an_unreachable_server_is_reported_within_the_deadline() {
    let mut home = Home::new();
    let token = home.account("ann");
    let target = home.open(&token).unwrap();
    let url = home.url();
    home.running = None;
    let _held = held(url.port);
    let e = err(target.list_zones());
    assert!(matches!(&e, TargetError::Unreachable { .. }) && e.retry() == crate::TargetRetry::Later, "{e:?}");
    // Known capabilities stay, and unknown ones are not made up.
    target.shared.known.lock().at -= FRESH;
    assert_eq!(target.capabilities().free_bytes, None);
    // One that takes the connection and says nothing.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = ServerUrl { port: silent.local_addr().unwrap().port(), ..url };
    let timing = Timing { connect: Duration::from_millis(300), ..Timing::default() };
    let start = Instant::now();
    let e = err(ServerTarget::open_with(&url, None, Some(&credentials(&token)), timing));
    assert!(matches!(&e, TargetError::Unreachable { reason, .. } if reason.english().contains("0.3 s")), "{e:?}");
    assert!(start.elapsed() < Duration::from_secs(60));
}

#[ignore = "slow"]
#[test]
fn a_silent_writer_loses_its_hold_only_to_another_writer() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    let writer = target.open(alias, copy).unwrap();
    writer.write_at(0, b"first").unwrap();
    assert!(matches!(err(target.open(alias, copy)), TargetError::Busy { .. }));
    // Long silent, and nobody else came: it goes on.
    home.server.forget_signs(WRITER_HOLD * 2);
    writer.write_at(5, b"second").unwrap();
    drop(writer);
    let writer = target.open(alias, copy).unwrap();
    assert_eq!(writer.offset(), 11);
    home.server.forget_signs(WRITER_HOLD * 2);
    let other = target.open(alias, copy).unwrap();
    other.write_at(11, b"other").unwrap();
    // The first one is told, and changes nothing.
    writer.write_at(11, b"late!!").unwrap();
    assert!(matches!(err(writer.seal(17)), TargetError::Busy { .. }));
    other.seal(16).unwrap();
    let mut back = [0u8; 16];
    target.read_at(alias, copy, 0, &mut back).unwrap();
    assert_eq!(&back, b"firstsecondother");
}

#[test]
fn a_higher_epoch_takes_a_sector_over_from_a_dead_writer() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    let writer = target.begin(alias, copy, BeginOptions { epoch: Some(7), ..BeginOptions::default() }).unwrap();
    writer.write_at(0, b"first").unwrap();
    for epoch in [None, Some(0), Some(6), Some(7)] {
        assert!(
            matches!(
                err(target.begin(alias, copy, BeginOptions { epoch, ..BeginOptions::default() })),
                TargetError::Busy { .. }
            ),
            "{epoch:?}"
        );
    }
    // Its process is dead: it neither sends nor lets go.
    std::mem::forget(writer);
    let other = target.begin(alias, copy, BeginOptions { epoch: Some(8), ..BeginOptions::default() }).unwrap();
    let held = other.offset() as usize;
    assert!(held <= 5);
    other.write_at(held as u64, &b"first, second"[held..]).unwrap();
    assert!(matches!(
        err(target.begin(alias, copy, BeginOptions { epoch: Some(7), ..BeginOptions::default() })),
        TargetError::Busy { .. }
    ));
    other.seal(13).unwrap();
    // One that has no number is taken over by nobody.
    let copy = CopyId::random();
    let _plain = target.open(alias, copy).unwrap();
    assert!(matches!(
        err(target.begin(alias, copy, BeginOptions { epoch: Some(9), ..BeginOptions::default() })),
        TargetError::Busy { .. }
    ));
}

/// A reader of 1000 bytes at a liar, who answers ranges as `lie` says.
fn read_from(lie: impl Fn(&Asked) -> Vec<Part> + Send + Sync + 'static, timing: Timing) -> TargetError {
    let liar = Liar::start(move |asked| match (asked.method.as_str(), asked.path.contains("/sectors/")) {
        ("HEAD", true) => vec![ok("204 No Content", "zoneward-length: 1000\r\n", b"")],
        ("GET", true) => lie(asked),
        _ => liar::document(),
    });
    let target = ServerTarget::open_with(&liar.url, None, Some(&credentials("t")), timing).unwrap();
    let reader = target.reader(ZoneAlias::random(), CopyId::random()).unwrap();
    let mut buf = [0u8; 100];
    let start = Instant::now();
    let e = err(reader.read_at(&mut buf, 10));
    assert!(start.elapsed() < Duration::from_secs(60));
    e
}

type MakePart = fn() -> Part;

const RIGHT: &str = "content-range: bytes 10-109/1000\r\n";

#[ignore = "slow"]
#[test]
fn client_rejects_wrong_ranges_and_names_the_fault() {
    let read = |part: MakePart| read_from(move |_| vec![part()], Timing::default());
    let cases: [(&str, MakePart); 6] = [
        ("99 bytes instead of the requested 100", || ok("206 Partial Content", RIGHT, &[7; 99])),
        ("101 bytes instead of the requested 100", || ok("206 Partial Content", RIGHT, &[7; 101])),
        ("bytes 11-110/1000", || ok("206 Partial Content", "content-range: bytes 11-110/1000\r\n", &[7; 100])),
        ("bytes 10-109/900", || ok("206 Partial Content", "content-range: bytes 10-109/900\r\n", &[7; 100])),
        ("status 200", || ok("200 OK", "", &[7; 100])),
        ("fewer", || ok("416 Range Not Satisfiable", "content-range: bytes */5\r\n", b"")),
    ];
    for (word, part) in cases {
        let e = read(part);
        assert!(lies(&e) && e.to_string().contains(word), "{word}: {e}");
    }
    // Cut off in the middle, each time it is asked.
    let e = read(|| Part::Cut(b"HTTP/1.1 206 Partial Content\r\ncontent-length: 100\r\n\r\nabc".to_vec()));
    assert!(matches!(&e, TargetError::Unreachable { .. }), "{e:?}");
}

#[ignore = "slow"]
#[test]
fn an_endless_answer_ends_at_its_limit_and_a_slow_one_at_its_deadline() {
    let head = "HTTP/1.1 206 Partial Content\r\ntransfer-encoding: chunked\r\ncontent-range: bytes 10-109/1000\r\n\r\n";
    let endless =
        move |_: &Asked| vec![Part::Bytes(head.into()), Part::Forever(b"2710\r\n".to_vec(), 10_000, Duration::ZERO)];
    let e = read_from(endless, Timing::default());
    assert!(lies(&e) && e.to_string().contains("more than"), "{e}");
    // A byte at a time, for ever: each byte comes, the answer never.
    let pause = Duration::from_millis(200);
    let slow = move |_: &Asked| vec![Part::Bytes(head.into()), Part::Forever(b"1\r\n".to_vec(), 1, pause)];
    let timing = Timing { request: Duration::from_secs(5), rate_min: 1 << 30, ..Timing::default() };
    let e = read_from(slow, timing);
    assert!(matches!(&e, TargetError::Unreachable { reason, .. } if reason.english().contains("5.0 s")), "{e:?}");
}

#[test]
fn client_rejects_wrong_offsets_and_lists() {
    let offset = |n: &str| format!("upload-offset: {n}\r\nupload-complete: ?0\r\n");
    let with = |begin: &'static str, patch: &'static str| {
        Liar::start(move |asked| match asked.method.as_str() {
            "PUT" => vec![ok("201 Created", &offset(begin), b"")],
            "PATCH" => vec![ok("204 No Content", &offset(patch), b"")],
            "DELETE" | "HEAD" => vec![ok("204 No Content", "", b"")],
            _ => liar::document(),
        })
    };
    let open = |liar: &Liar| ServerTarget::open(&liar.url, None, Some(&credentials("t"))).unwrap();
    let begin = |t: &ServerTarget| t.open(ZoneAlias::random(), CopyId::random());
    // More or less than was sent; a seal at another length; an absurd offset at the beginning.
    for wrong in ["4", "6", "0"] {
        let liar = with("0", wrong);
        let writer = begin(&open(&liar)).unwrap();
        writer.write_at(0, b"bytes").unwrap();
        assert!(lies(&err(writer.seal(5))), "{wrong}");
    }
    let liar = with("7", "8");
    assert!(lies(&err(begin(&open(&liar)).unwrap().seal(7))));
    assert!(lies(&err(begin(&open(&with("99999999999999", "0"))))));
    assert!(lies(&err(begin(&open(&with("x", "0"))))));
    for (list, word) in [
        (
            r#"{"sectors":[["ffffffffffffffffffffffffffffffff",1],["00000000000000000000000000000000",1]],"foreign":0,"more":false}"#,
            "order",
        ),
        (r#"{"sectors":[["ffffffffffffffffffffffffffffffff",1]],"foreign":0,"more":true}"#, "order"),
        (r#"{"sectors":[["ffff",1]],"foreign":0,"more":false}"#, "JSON"),
        ("[[[[", "JSON"),
    ] {
        let liar = Liar::start(move |asked| match asked.path.contains("sectors") {
            true => vec![ok("200 OK", "", list.as_bytes())],
            false => liar::document(),
        });
        let e = err(open(&liar).list(ZoneAlias::random()));
        assert!(lies(&e) && e.to_string().contains(word), "{e}");
    }
}

#[test]
fn a_body_that_comes_byte_by_byte_is_held_in_few_pieces() {
    let answer_of = |len: usize| {
        let chunks = b"1\r\nx\r\n".repeat(len);
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        let body = [head.as_bytes(), &chunks, b"0\r\n\r\n"].concat();
        let liar = Liar::start(move |asked| match asked.path.contains("scrub") {
            true => vec![Part::Bytes(body.clone())],
            false => liar::document(),
        });
        let target = ServerTarget::open(&liar.url, None, Some(&credentials("t"))).unwrap();
        target.shared.link.ask(LinkRequest::new(Method::GET, format!("{ROOT}/scrub")))
    };
    let got = answer_of(60_000).unwrap();
    assert!(got.frames.len() <= 4, "{} pieces", got.frames.len());
    assert!(got.body() == vec![b'x'; 60_000]);
    assert!(matches!(answer_of(100_000), Err(super::link::LinkError::Crumbs)));
}

#[test]
fn client_shortens_and_cleans_server_texts_and_rejects_oversized_pages() {
    let liar = Liar::start(|asked| {
        let long = "A".repeat(1 << 20);
        if asked.path.contains("sectors") {
            let all: Vec<(CopyId, u64)> =
                (0..=crate::limits::PAGE_LEN as u128).map(|n| (CopyId(n.to_be_bytes()), 1)).collect();
            let page = serde_json::json!({"sectors": all, "foreign": 0, "more": false});
            return vec![ok("200 OK", "", page.to_string().as_bytes())];
        }
        if asked.path.contains("scrub") {
            return vec![ok("200 OK", "", format!("{{\"damaged\":[\"\u{7}\u{1b}[2J{long}\"]}}").as_bytes())];
        }
        if asked.path.contains("removed") {
            let title = format!("\u{1b}[2J{long}");
            let p = serde_json::json!({"type": "about:blank", "title": title, "status": 500, "code": "store"});
            return vec![ok("500 Internal Server Error", "", p.to_string().as_bytes())];
        }
        liar::document()
    });
    let target = ServerTarget::open(&liar.url, None, Some(&credentials("t"))).unwrap();
    let alias = ZoneAlias::random();
    let e = err(target.list(alias));
    assert!(lies(&e) && e.to_string().contains("on one page"), "{e}");
    for e in [err(target.scrub_report(alias)), err(target.list_removed(alias))] {
        let text = e.to_string();
        assert!(text.len() < 500 && !text.chars().any(char::is_control), "{} bytes", text.len());
    }
}

#[test]
fn a_failed_request_for_capabilities_is_not_repeated_at_each_call() {
    let asked = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let count = asked.clone();
    let liar = Liar::start(move |_| match count.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
        0 => liar::document(),
        _ => vec![ok("500 Internal Server Error", "", b"")],
    });
    let target = ServerTarget::open(&liar.url, None, Some(&credentials("t"))).unwrap();
    assert_eq!(target.capabilities().free_bytes, Some(1_000_000));
    target.shared.known.lock().at -= FRESH;
    for _ in 0..5 {
        assert_eq!(target.capabilities().free_bytes, None);
    }
    assert_eq!(asked.load(std::sync::atomic::Ordering::SeqCst), 2);
}

/// The keys of the golden sectors, and one of them as its bytes.
fn golden(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../sectors/tests/golden/v1").join(name)
}

struct OnTarget(Box<dyn TargetReader>);

impl SectorIn for OnTarget {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len())
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buf, offset).map_err(io::Error::other)
    }
}

fn open_sector(
    target: &ServerTarget,
    alias: ZoneAlias,
    copy: CopyId,
    owner: &OwnerKeys,
    want: &serde_json::Value,
) -> Result<(), SectorReadError> {
    let array = |v: &serde_json::Value| -> [u8; 32] { unhex(v.as_str().unwrap()).unwrap().try_into().unwrap() };
    let input = Arc::new(OnTarget(target.reader(alias, copy).unwrap()));
    let header = read_header(input.as_ref())?;
    let core = header.core();
    let dek = owner.unwrap(&core.owner_fingerprint, header.wrapped(), &core.label().0);
    let dek = dek.map_err(|_| SectorReadError::Other("its key does not open"))?;
    let sector: SectorId = want["sector"].as_str().unwrap().parse().unwrap();
    let expected = ExpectedSector {
        sector: Some(sector),
        raw_id: Some(Digest(array(&want["raw_id"]))),
        header_hash: Some(Digest(array(&want["header"]["hash"]))),
    };
    let public = owner.public();
    let reader = zoneward_sectors::format::sector_reader::SectorReader::open(
        input,
        &header,
        public.sign_public(),
        &dek,
        &expected,
    )?;
    let (mut scratch, mut out) = (Vec::new(), vec![0u8; zoneward_base::limits::SEGMENT_LEN]);
    (0..reader.layout().segments()).try_for_each(|i| {
        let len = reader.layout().segment_len(i);
        reader.read_segment(i, &mut scratch, &mut out[..len])
    })
}

#[test]
fn sectors_that_a_server_swaps_or_replays_do_not_open() {
    let json =
        |name: &str| -> serde_json::Value { serde_json::from_slice(&std::fs::read(golden(name)).unwrap()).unwrap() };
    let (keys, a, b) = (json("keys.expected.json"), json("basic.expected.json"), json("extents.expected.json"));
    let alias: ZoneAlias = keys["alias"].as_str().unwrap().parse().unwrap();
    let file = std::fs::read(golden(&format!("store/zones/{alias}/owner-key.json"))).unwrap();
    let owner = OwnerKeyFile::from_bytes(&file).unwrap();
    let owner = owner.open_with_words(&Words::parse(keys["words"].as_str().unwrap()).unwrap()).unwrap();
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let put = |want: &serde_json::Value| {
        let bytes = std::fs::read(golden(want["file"].as_str().unwrap())).unwrap();
        let copy = CopyId::random();
        let writer = target.open(alias, copy).unwrap();
        writer.write_at(0, &bytes).unwrap();
        writer.seal(bytes.len() as u64).unwrap();
        (copy, bytes)
    };
    let ((first, _), (second, bytes)) = (put(&a), put(&b));
    open_sector(&target, alias, first, &owner, &a).unwrap();
    open_sector(&target, alias, second, &owner, &b).unwrap();
    // Another sector in its place: its header is not the one that the zone knows.
    std::fs::rename(home.sealed(alias, first), home.data().join("first")).unwrap();
    std::fs::copy(home.sealed(alias, second), home.sealed(alias, first)).unwrap();
    assert!(open_sector(&target, alias, first, &owner, &a).unwrap_err().is_damage());
    // Bytes of itself, at another place.
    let mut replayed = bytes.clone();
    replayed.copy_within(8192..12_288, 100_000);
    home.drop_parity(alias, second);
    std::fs::write(home.sealed(alias, second), &replayed).unwrap();
    assert!(open_sector(&target, alias, second, &owner, &b).unwrap_err().is_damage());
    // The server's own scrub, were it honest, names both.
    home.server.scrub_now();
    let mut damaged = target.scrub_report(alias).unwrap().damaged;
    damaged.sort_unstable();
    let mut want = [first, second];
    want.sort_unstable();
    assert_eq!(damaged, want);
}

#[test]
fn a_server_before_0_5_0_is_read_but_not_changed() {
    let document = r#"{"protocol":1,"target":"00112233445566778899aabbccddeeff","fixed_sectors":false,
        "max_class_log2":36,"resume":true,"proofs":[],"lock_days":7,"writer_hold_s":30,"append_len_max":8388608,
        "free_bytes":1000000,"used_bytes":0,"roles":["writer","auditor","marker"]}"#;
    let server = Liar::start(move |asked: &Asked| {
        let body = if asked.path.contains("/objects/") { "the head" } else { document };
        vec![ok("200 OK", "", body.as_bytes())]
    });
    let target = ServerTarget::open(&server.url, None, Some(&credentials("zts_token"))).unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    assert_eq!(target.get_object(alias, ObjectName::Pointer, 100).unwrap(), b"the head");
    assert!(target.connection().is_outdated());
    for change in [
        target.open(alias, copy).map(drop),
        target.put_object(alias, ObjectName::Pointer, b"another"),
        target.journals().append(alias, copy, 0, b"a record"),
        target.remove(alias, copy),
        target.journals().delete(alias, copy),
    ] {
        assert!(matches!(change, Err(TargetError::Outdated { .. })), "{change:?}");
    }
}

#[test]
fn a_replaced_object_is_kept_until_its_lock_ends() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, name) = (ZoneAlias::random(), ObjectName::OwnerKey);
    assert!(!target.connection().is_outdated());
    assert!(target.versioning().replaced_objects(alias, name, 100).unwrap().is_empty());
    for bytes in [&b"the owner's"[..], b"a thief's", b"another"] {
        target.put_object(alias, name, bytes).unwrap();
    }
    assert_eq!(target.versioning().replaced_objects(alias, name, 100).unwrap(), [&b"a thief's"[..], b"the owner's"]);
    assert_eq!(target.versioning().replaced_objects(alias, name, 10).unwrap(), [b"a thief's"]);
    assert_eq!(target.document().unwrap().used_bytes, 20);
    let stranger = home.open(&home.account("eve")).unwrap();
    assert!(matches!(err(stranger.versioning().replaced_objects(alias, name, 100)), TargetError::Auth { .. }));
    home.server.let_time_pass(Duration::from_secs(8 * 86_400));
    assert!(target.versioning().replaced_objects(alias, name, 100).unwrap().is_empty());
    assert_eq!(
        (target.document().unwrap().used_bytes, target.get_object(alias, name, 100).unwrap()),
        (0, b"another".to_vec())
    );
}
