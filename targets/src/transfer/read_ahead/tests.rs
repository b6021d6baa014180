//! Read-ahead over a store that records its requests.

use std::time::Duration;

use zoneward_base::message::Text;

use super::*;
use crate::target::RangeStream;

/// Each piece is one byte, which holds its offset.
#[derive(Clone)]
struct Store {
    access: ReadAccess,
    unreadable: Option<u64>,
    log: Arc<(Mutex<Log>, Condvar)>,
}

#[derive(Default)]
struct Log {
    requests: Vec<Range<u64>>,
    furthest: u64,
    /// The next request gets no answer.
    away: bool,
    /// Nothing is answered before so many requests came.
    hold_until: usize,
}

impl Store {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.0.lock()
    }

    fn request(&self, range: Range<u64>) {
        self.log().requests.push(range);
        self.log.1.notify_all();
        let hang = Duration::from_secs(120);
        let mut log = self.log();
        if self.log.1.wait_while_for(&mut log, |l| l.requests.len() < l.hold_until, hang).timed_out() {
            log.hold_until = 0;
        }
    }

    fn byte(&self, at: u64) -> Result<u8, TargetError> {
        let mut log = self.log();
        if std::mem::take(&mut log.away) {
            return Err(TargetError::Unreachable { op: Op::Read, what: String::new(), reason: Text::default() });
        }
        log.furthest = log.furthest.max(at);
        let failed = TargetError::Io { op: Op::Read, what: String::new(), source: std::io::ErrorKind::Other.into() };
        if self.unreadable == Some(at) { Err(failed) } else { Ok(at as u8) }
    }
}

impl TargetReader for Store {
    fn len(&self) -> u64 {
        256
    }

    fn access(&self) -> ReadAccess {
        self.access
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        self.request(offset..offset + buf.len() as u64);
        buf.iter_mut().zip(offset..).try_for_each(|(space, at)| self.byte(at).map(|byte| *space = byte))
    }

    fn stream(&self, mut range: Range<u64>) -> Result<Option<RangeStream>, TargetError> {
        self.request(range.clone());
        let store = self.clone();
        Ok(Some(Box::new(move |len| range.by_ref().take(len).map(|at| store.byte(at)).collect())))
    }
}

const WINDOW: usize = 8;

fn open(access: ReadAccess, unreadable: Option<u64>) -> (Store, ReadAhead) {
    let store = Store { access, unreadable, log: Arc::default() };
    (store.clone(), ReadAhead::new(Box::new(store)))
}

fn announce(reader: &ReadAhead, pieces: impl Iterator<Item = u64>) -> Option<ReadAheadGuard> {
    reader.announce(&mut pieces.map(|at| at..at + 1), WINDOW)
}

fn reads(reader: &ReadAhead, at: u64) -> bool {
    let mut byte = [0];
    reader.read_at(&mut byte, at).inspect(|()| assert_eq!(byte, [at as u8])).is_ok()
}

#[test]
fn neighbours_share_a_request_and_nothing_beyond_the_window_is_fetched() {
    for (access, requests) in [(ReadAccess::Streams, 1), (ReadAccess::Ranges, 240 / BATCH), (ReadAccess::Direct, 480)] {
        let (store, reader) = open(access, None);
        let twice = (0..240).flat_map(|at| [at; 2]);
        let _ahead = announce(&reader, twice.clone());
        for at in twice {
            assert!(reads(&reader, at) && store.log().furthest < at + (WINDOW + BATCH) as u64, "{access:?} at {at}");
        }
        assert_eq!(store.log().requests.len(), requests, "{access:?}");
    }
}

#[test]
fn scattered_pieces_are_fetched_side_by_side_and_nothing_between_them() {
    let (store, reader) = open(ReadAccess::Streams, None);
    store.log().hold_until = WINDOW / 2;
    let pieces = (0..200).step_by(2);
    let _ahead = announce(&reader, pieces.clone());
    assert!(pieces.clone().all(|at| reads(&reader, at)));
    let mut log = store.log();
    assert_eq!(log.hold_until, WINDOW / 2, "the requests came one by one");
    log.requests.sort_by_key(|range| range.start);
    assert!(log.requests.iter().cloned().eq(pieces.map(|at| at..at + 1)));
}

#[test]
fn an_unreadable_piece_fails_alone_and_the_rest_is_still_read_ahead() {
    for access in [ReadAccess::Streams, ReadAccess::Ranges] {
        let (store, reader) = open(access, Some(40));
        let _ahead = announce(&reader, 0..240);
        assert_eq!((0..240).filter(|at| !reads(&reader, *at)).collect::<Vec<_>>(), [40]);
        assert!(store.log().requests.len() <= 240 / BATCH + BATCH, "{access:?}");
    }
}

#[test]
fn reads_may_depart_from_the_plan_and_skipped_pieces_are_not_kept() {
    let (_, reader) = open(ReadAccess::Streams, None);
    let ahead = announce(&reader, 0..200).unwrap();
    assert!([199, 250].into_iter().chain((0..200).step_by(7)).chain([0, 1]).all(|at| reads(&reader, at)));
    let kept = ahead.0.state.lock().pieces.iter().filter(|p| matches!(p.content, Content::Here(_))).count();
    assert!(kept <= DISORDER + WINDOW, "{kept}");
    drop(ahead);
    assert!(reads(&reader, 198));
}

#[test]
fn a_read_waits_only_once_for_an_unreachable_target() {
    let (store, reader) = open(ReadAccess::Ranges, None);
    *store.log() = Log { away: true, hold_until: 2, ..Log::default() };
    let ahead = announce(&reader, [0, 0, 1].into_iter()).unwrap();
    std::thread::scope(|scope| {
        let read = scope.spawn(|| reads(&reader, 0));
        drop(ahead.0.wait_until(|s| s.pieces[0].waiting > 0));
        store.request(0..0);
        assert!(!read.join().unwrap());
    });
    assert!(reads(&reader, 0) && reads(&reader, 1));
}
