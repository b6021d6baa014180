//! Appends that are in flight together.

use parking_lot::Condvar;

use super::*;
use crate::protocol::{AHEAD, PARTIAL_UPLOAD, UPLOAD_COMPLETE, UPLOAD_OFFSET};

const HANG: Duration = Duration::from_secs(120);

/// Uploads 12 MiB to a server that acknowledges only the first append before all bytes have come. Returns the length of
/// each append, and whether it was sent ahead.
fn appends(fields_of_begin: &'static str) -> Vec<(usize, bool)> {
    const LEN: usize = 12 * PIECE;
    let seen = Arc::new((Mutex::new(Vec::new()), Condvar::new()));
    let shared = seen.clone();
    let liar = Liar::start(move |asked| match asked.method.as_str() {
        "PUT" => vec![ok("201 Created", fields_of_begin, b"")],
        "PATCH" => {
            let at = asked.head.lines().find_map(|line| line.strip_prefix("upload-offset: "));
            let at: usize = at.unwrap().parse().unwrap();
            let mut all = shared.0.lock();
            all.push((asked.body_len, asked.head.contains(AHEAD)));
            shared.1.notify_all();
            let waits = |all: &mut Vec<(usize, bool)>| at > 0 && all.iter().map(|a| a.0).sum::<usize>() < LEN;
            assert!(!shared.1.wait_while_for(&mut all, waits, HANG).timed_out());
            vec![ok("204 No Content", &format!("upload-offset: {}\r\n", at + asked.body_len), b"")]
        }
        _ => liar::document(),
    });
    let timing = Timing { request: 10 * HANG, ..Timing::default() };
    let target = ServerTarget::open_with(&liar.url, None, Some(&credentials("t")), timing).unwrap();
    let writer = target.open(ZoneAlias::random(), CopyId::random()).unwrap();
    write(&*writer, &vec![7; LEN], 0);
    writer.seal(LEN as u64).unwrap();
    let mut all = seen.0.lock().clone();
    all.pop();
    all.sort_by_key(|(_, ahead)| *ahead);
    all
}

#[test]
fn appends_overlap_only_if_the_server_offers_it() {
    let overlapping = [false, false, true, true, true, true].map(|ahead| (2 * PIECE, ahead));
    assert_eq!(appends("upload-offset: 0\r\nzoneward-ahead: ?1\r\n"), overlapping);
    assert_eq!(appends("upload-offset: 0\r\n"), [(8 * PIECE, false), (4 * PIECE, false)]);
}

#[test]
fn the_server_puts_appends_in_order_and_refuses_those_of_a_writer_that_begins_again() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, copy, writer) = (ZoneAlias::random(), CopyId::random(), writer_id());
    let ask = |method| LinkRequest::new(method, format!("{ROOT}/zones/{alias}/incoming/{copy}")).field(WRITER, &writer);
    let send = |ask: LinkRequest| target.shared.ask(Op::Write, "", ask.field(UPLOAD_COMPLETE, "?0")).map(drop);
    let append = |at: u8| {
        let ask = ask(Method::PATCH).field("content-type", PARTIAL_UPLOAD).field(AHEAD, "?1");
        send(ask.field(UPLOAD_OFFSET, at.to_string()).body(vec![at].into()))
    };
    send(ask(Method::PUT)).unwrap();
    std::thread::scope(|scope| {
        let [behind_a_gap, third, second] = [9, 2, 1].map(|at| scope.spawn(move || append(at)));
        let begun = Instant::now();
        while home.server.waiting_appends() < 3 {
            assert!(begun.elapsed() < HANG);
            std::thread::sleep(Duration::from_millis(5));
        }
        append(0).and(second.join().unwrap()).and(third.join().unwrap()).unwrap();
        send(ask(Method::PUT)).unwrap();
        assert_eq!(home.server.waiting_appends(), 0);
        assert!(matches!(err(behind_a_gap.join().unwrap()), TargetError::Busy { .. }));
    });
    assert_eq!(std::fs::read(home.data().join(format!("zones/{alias}/incoming/{copy}"))).unwrap(), [0, 1, 2]);
}

/// Seals five bytes on a server that hangs up on so many of the first appends. Returns the length of each append, and
/// whether it asked for the seal.
fn short_sector(cuts: usize) -> Vec<(usize, bool)> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let shared = seen.clone();
    let liar = Liar::start(move |asked| match asked.method.as_str() {
        "PUT" => vec![ok("201 Created", "upload-offset: 0\r\n", b"")],
        "PATCH" => {
            let mut all = shared.lock();
            all.push((asked.body_len, asked.head.contains("upload-complete: ?1")));
            vec![if all.len() <= cuts {
                Part::Cut(Vec::new())
            } else {
                ok("204 No Content", "upload-offset: 5\r\n", b"")
            }]
        }
        _ => liar::document(),
    });
    let target = ServerTarget::open(&liar.url, None, Some(&credentials("t"))).unwrap();
    let writer = target.open(ZoneAlias::random(), CopyId::random()).unwrap();
    writer.write_at(0, b"short").and_then(|()| writer.seal(5)).unwrap();
    seen.lock().clone()
}

#[test]
fn a_short_sector_is_sent_with_its_seal_and_in_two_steps_if_that_fails() {
    assert_eq!(short_sector(0), [(5, true)]);
    assert_eq!(short_sector(1), [(5, true), (5, false), (0, true)]);
}

#[test]
fn a_short_sector_that_was_sealed_before_may_be_sent_in_two_steps() {
    let home = Home::new();
    let target = home.open(&home.account("ann")).unwrap();
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    let writer = ServerIncoming::begin(&target.shared, alias, copy, None, false).unwrap();
    writer.write_at(0, b"short").unwrap();
    // As if the answer to its own request had been lost.
    writer.seal_unheard(5);
    Box::new(writer).seal(5).unwrap();
    assert_eq!((target.len(alias, copy).unwrap(), target.list_incoming(alias).unwrap()), (Some(5), vec![]));
    assert_eq!(target.document().unwrap().used_bytes, 5);
}
