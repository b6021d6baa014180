use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use parking_lot::{Condvar, Mutex};
use zoneward_base::ids::NodeId;

use super::incoming::{BATCH_LEN, UNDER_WAY_MAX};
use super::lender::WRITERS_MAX;
use super::*;
use crate::conformance::{self, CheckOutcome};
use crate::target::BeginOptions;
use crate::{DirectoryTarget, ExistingTargetPolicy};

type Answer = Result<Vec<u8>, LenderError>;

/// A folder and its lender.
struct Device {
    disk: DirectoryTarget,
    lender: Lender,
    calls: AtomicUsize,
    _dir: tempfile::TempDir,
}

/// A line on which a test decides the fate of each call. It gets the call's number.
struct Wire<F>(Arc<Device>, F);

impl<F: Fn(&Device, usize, &[u8]) -> Answer + Send + Sync> LenderConnection for Wire<F> {
    fn call(&self, call: &[bytes::Bytes]) -> Answer {
        self.1(&self.0, self.0.calls.fetch_add(1, SeqCst), &call.concat())
    }
}

fn serve(device: &Device, _: usize, call: &[u8]) -> Answer {
    let done = LenderCall::parse(call).and_then(|call| device.lender.answer(&device.disk, NodeId::default(), call));
    Ok(done.unwrap_or_else(|e| e.to_answer()))
}

fn lent(line: impl Fn(&Device, usize, &[u8]) -> Answer + Send + Sync + 'static) -> (Arc<Device>, LentTarget) {
    let dir = tempfile::tempdir().unwrap();
    let disk =
        DirectoryTarget::create(&dir.path().join("usb"), TargetId::random(), ExistingTargetPolicy::Adopt).unwrap();
    let (id, url, can) = (disk.id(), disk.describe(), disk.capabilities());
    let device = Arc::new(Device { disk, lender: Lender::default(), calls: AtomicUsize::new(0), _dir: dir });
    let target = LentTarget::new(id, &url, "nas", can, Arc::new(Wire(device.clone(), line)));
    // Tests count calls, so their length must not follow the clock.
    let fixed = |len| Arc::new(CallLen::new(len, len, Duration::from_secs(3600)));
    (device, LentTarget { read_len: fixed(READ_LEN_MAX), write_len: fixed(BATCH_LEN), ..target })
}

fn content(len: usize) -> Vec<u8> {
    (0..len).map(|i| (i % 251) as u8).collect()
}

const ALIAS: ZoneAlias = ZoneAlias([1; 16]);
const COPY: CopyId = CopyId([2; 16]);

/// Writes what the sector lacks, in small pieces and under lease 1.
fn put(target: &dyn Target, data: &[u8]) -> Result<(), TargetError> {
    let incoming = target.begin(ALIAS, COPY, BeginOptions { epoch: Some(1), ..BeginOptions::default() })?;
    let from = incoming.offset() as usize;
    data[from..].chunks(1000).enumerate().try_for_each(|(i, p)| incoming.write_at((from + i * 1000) as u64, p))?;
    incoming.seal(data.len() as u64)
}

fn get(target: &dyn Target) -> Result<Vec<u8>, TargetError> {
    let reader = target.reader(ALIAS, COPY)?;
    let mut bytes = vec![0; reader.len() as usize];
    reader.read_at(&mut bytes, 0).map(|()| bytes)
}

#[test]
fn a_lent_folder_conforms() {
    let (_, target) = lent(serve);
    assert_eq!(conformance::report(&conformance::run(&|| Box::new(target.clone()))), "");
}

#[test]
#[ignore = "slow"]
fn a_lent_target_that_only_appends_conforms_when_each_call_arrives_twice() {
    let (_, mut target) = lent(|device, i, call| {
        if let LenderRequest::Write { pieces, .. } = LenderCall::parse(call)?.ask {
            assert!(pieces.len() <= 1, "out of order: {pieces:?}");
        }
        serve(device, i, call).and_then(|_| serve(device, i, call))
    });
    target.can.direct_write = false;
    let results = conformance::run(&|| Box::new(target.clone()));
    let others: Vec<_> = results.iter().filter(|r| r.outcome != CheckOutcome::Passed).map(|r| r.name).collect();
    assert_eq!(others, ["parallel writes at many offsets"], "{}", conformance::report(&results));
}

#[test]
fn small_writes_share_calls_and_batches_do_not_wait_for_answers() {
    let (arrived, more) = (Mutex::new(0), Condvar::new());
    let (device, target) = lent(move |device, i, call| {
        if let LenderRequest::Write { n, .. } = LenderCall::parse(call)?.ask {
            let mut count = arrived.lock();
            *count += 1;
            more.notify_all();
            // The first batch is deferred until the others have set out.
            let held = |count: &mut usize| n == 0 && *count < UNDER_WAY_MAX;
            assert!(!more.wait_while_for(&mut count, held, Duration::from_secs(300)).timed_out());
        }
        serve(device, i, call)
    });
    let data = content(6 * BATCH_LEN + 5);
    put(&target, &data).unwrap();
    assert_eq!(device.calls.load(SeqCst), 9, "open, seven batches, close");
    assert!(get(&device.disk).unwrap() == data);
}

#[test]
fn announced_reads_overlap_but_only_so_many_share_the_line() {
    let arrived = Mutex::new(0);
    let more = Condvar::new();
    let under_way = AtomicUsize::new(0);
    let most = Arc::new(AtomicUsize::new(0));
    let seen = most.clone();
    let (device, target) = lent(move |device, i, call| {
        seen.fetch_max(under_way.fetch_add(1, SeqCst) + 1, SeqCst);
        if let LenderRequest::Read { .. } = LenderCall::parse(call)?.ask {
            let mut count = arrived.lock();
            *count += 1;
            more.notify_all();
            let held = |count: &mut usize| *count < READS_MAX;
            assert!(!more.wait_while_for(&mut count, held, Duration::from_secs(300)).timed_out());
        }
        serve(device, i, call).inspect(|_| _ = under_way.fetch_sub(1, SeqCst))
    });
    let data = content(400 << 16);
    put(&device.disk, &data).unwrap();
    let reader = crate::ReadAhead::new(target.reader(ALIAS, COPY).unwrap());
    let _ahead = reader.announce(&mut (0..400).map(|i| i << 16..(i + 1) << 16), 64).unwrap();
    let mut read = vec![0; data.len()];
    read.chunks_mut(1 << 16).zip(0..).for_each(|(piece, i)| reader.read_at(piece, i << 16).unwrap());
    assert!(read == data);
    assert_eq!(most.load(SeqCst), READS_MAX);
}

/// Calls that write two batches and read them back.
const CALLS: usize = 6;

#[test]
fn a_lender_that_dies_at_any_call_leaves_no_wrong_byte() {
    let data = content(BATCH_LEN + 5);
    for (at, worked) in (0..CALLS).flat_map(|at| [(at, false), (at, true)]) {
        let (device, target) = lent(move |device, i, call| {
            // Batches may overtake each other.
            let i = if let LenderRequest::Write { n, .. } = LenderCall::parse(call)?.ask { n as usize + 1 } else { i };
            let answer = (i < at + usize::from(worked)).then(|| serve(device, i, call));
            answer.filter(|_| i < at).unwrap_or_else(|| Err(LenderError::Lost("nas is off".into())))
        });
        let stored = put(&target, &data);
        assert_eq!(stored.is_ok(), at > 2, "{at}");
        let e = stored.and_then(|()| get(&target)).unwrap_err();
        assert!(matches!(e, TargetError::Unreachable { .. }), "{at}: {e}");
        // Batches that are still under way hold the device.
        drop(target);
        while Arc::strong_count(&device) > 1 {
            std::thread::yield_now();
        }
        device.lender.sweep(|_| true);
        if at <= 2 {
            put(&device.disk, &data).unwrap();
        }
        assert!(get(&device.disk).unwrap() == data, "{at}");
    }
}

#[test]
fn a_late_answer_to_any_call_changes_nothing() {
    let data = content(BATCH_LEN + 5);
    for at in 0..CALLS {
        let (device, target) = lent(move |device, i, call| {
            serve(device, i, call).and_then(|a| if i == at { Err(LenderError::Late) } else { Ok(a) })
        });
        put(&target, &data).unwrap();
        assert!(get(&target).unwrap() == data);
        assert_eq!(device.calls.load(SeqCst), CALLS + 1);
    }
}

#[test]
fn a_writer_ends_with_its_lease_and_a_node_has_only_so_many() {
    let (device, target) = lent(serve);
    let [ended, living] = [1, 2].map(|epoch| {
        target.begin(ALIAS, CopyId::random(), BeginOptions { epoch: Some(epoch), ..BeginOptions::default() }).unwrap()
    });
    let mut others: Vec<_> = (2..WRITERS_MAX).map(|_| target.open(ALIAS, CopyId::random()).unwrap()).collect();
    assert!(matches!(target.open(ALIAS, COPY), Err(TargetError::Throttled { .. })));
    device.lender.sweep(|epoch| epoch == 1);
    assert!(ended.seal(0).is_err());
    living.seal(0).unwrap();
    others.pop().unwrap().seal(0).unwrap();
}

#[test]
fn the_error_of_a_full_disk_arrives_as_that() {
    // The answer of this release, which later ones must understand.
    let full = concat!(r#"{"Err":{"target":{"Full":{"op":"Write","what":"x","source":[28,""]}}}}"#, "\n");
    let (_, target) = lent(move |device, i, call| if i == 0 { serve(device, i, call) } else { Ok(full.into()) });
    let e = put(&target, &content(6 * BATCH_LEN)).unwrap_err();
    assert!(matches!(&e, TargetError::Full { source, .. } if source.raw_os_error() == Some(28)), "{e}");
    assert!(e.to_string().starts_with("cannot write x on nas: the target is full"), "{e}");
}

#[test]
fn calls_that_make_no_sense_are_refused() {
    let (device, target) = lent(serve);
    target
        .ask::<u64>(Op::Open, ALIAS, LenderRequest::Open { writer: 1, copy: COPY, epoch: None, urgent: false })
        .unwrap();
    let asks = [
        LenderRequest::Read { copy: COPY, offset: 0, len: usize::MAX },
        LenderRequest::Write { writer: 1, n: 0, pieces: vec![(0, 3)], seal: None },
        LenderRequest::Write { writer: 2, n: 0, pieces: Vec::new(), seal: Some(0) },
    ];
    let calls = asks.map(|ask| LenderCall { alias: ALIAS, ask, bytes: b"ab" }.to_bytes());
    for call in calls.into_iter().chain([Vec::new(), b"{}\n".to_vec()]) {
        assert!(matches!(serve(&device, 0, &call).and_then(wire::read_answer::<()>), Err(LenderError::Lost(_))));
    }
}

#[test]
fn late_batches_are_repeated_one_after_another() {
    let tried = Mutex::new(BTreeSet::new());
    let stored = AtomicUsize::new(0);
    let (device, target) = lent(move |device, i, call| {
        if let LenderRequest::Write { n, .. } = LenderCall::parse(call)?.ask {
            if tried.lock().insert(n) {
                return Err(LenderError::Late);
            }
            assert_eq!(stored.load(SeqCst), n as usize);
            return serve(device, i, call).inspect(|_| _ = stored.fetch_add(1, SeqCst));
        }
        serve(device, i, call)
    });
    let data = content(6 * BATCH_LEN);
    put(&target, &data).unwrap();
    assert!(get(&device.disk).unwrap() == data);
}

#[test]
fn under_a_limit_no_call_carries_much_of_a_second() {
    let (_, target) = lent(|device, i, call| {
        let answer = serve(device, i, call)?;
        assert!(call.len() < 21_000 && answer.len() < 101_000);
        Ok(answer)
    });
    let rates = crate::TransferRates { upload: Some(200_000), download: Some(200_000) };
    let target = Flow::new(Arc::new(crate::Bandwidth::new(move || rates))).govern(Arc::new(target));
    let data = content(110_000);
    put(&*target, &data).unwrap();
    assert!(get(&*target).unwrap() == data && target.connection().through() == Some("nas"));
}
