use std::io::Read;
use std::net::TcpListener;
use std::sync::atomic::AtomicU64;

use http::{HeaderMap, Method};
use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

use super::*;
use crate::transfer::net::{RetryPolicy, Wire, WireRequest, wait};
use crate::{ExistingTargetPolicy, Target, Url};

/// A limit on both directions that a test can change. Zero is none.
fn limited(rate: u64) -> (Arc<AtomicU64>, Arc<Bandwidth>) {
    let rate = Arc::new(AtomicU64::new(rate));
    let shared = rate.clone();
    let rates = move || match shared.load(Ordering::SeqCst) {
        0 => TransferRates::default(),
        rate => TransferRates { upload: Some(rate), download: Some(rate) },
    };
    (rate, Arc::new(Bandwidth::new(rates)))
}

#[test]
fn pieces_take_turns_and_a_pause_saves_up_little() {
    let (rate, bandwidth) = limited(1000);
    let waits = |now| {
        [(); 8].map(|()| {
            let slot = bandwidth.reserve(TransferDirection::Up, 8 << 20, now).unwrap();
            assert_eq!(slot.len, 50);
            bandwidth.time_until(&slot, now).unwrap_or_default().as_millis()
        })
    };
    let now = Instant::now();
    assert_eq!(waits(now), [0, 50, 100, 150, 200, 250, 300, 350]);
    assert_eq!(waits(now + Duration::from_secs(60)), [0, 0, 0, 0, 0, 0, 50, 100]);
    let [first, second] = [(); 2].map(|()| bandwidth.reserve(TransferDirection::Down, 5000, now).unwrap());
    assert_eq!(bandwidth.time_until(&first, now), None, "uploads hold up no download");
    assert_eq!(bandwidth.time_until(&second, now), Some(Duration::from_secs(5)));
    rate.store(2000, Ordering::SeqCst);
    assert_eq!(bandwidth.time_until(&second, now), None);
}

#[test]
fn a_running_download_is_repeated_in_pieces_when_a_limit_comes() {
    let (rate, bandwidth) = limited(0);
    let flow = Flow::new(bandwidth);
    let asked = Mutex::new(Vec::new());
    let read = |piece: &mut [u8], at| {
        asked.lock().push((at, piece.len()));
        rate.store(200_000, Ordering::SeqCst);
        if Flow::current().is_interrupted() { Err(FlowStopped.named(Op::Read, "x")) } else { Ok(()) }
    };
    read_paced(&flow, &mut vec![0; 150_000], 7, read).unwrap();
    assert_eq!(*asked.lock(), [(7, 150_000), (7, 100_000), (100_007, 50_000)]);
    assert!(!flow.was_cut());
}

#[test]
fn a_request_in_flight_follows_a_new_limit_and_its_connection_closes_after_a_stop() {
    const LEN: usize = 64 << 20;
    let (rate, bandwidth) = limited(1);
    let flow = Flow::new(bandwidth);
    let stop = Arc::new(AtomicBool::new(false));
    flow.stop_on(stop.clone());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/x", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let mut stream = listener.accept().unwrap().0;
        stream.read_exact(&mut [0]).unwrap();
        rate.store(100_000, Ordering::SeqCst);
        stream.read_exact(&mut [0; 10_000]).unwrap();
        stop.store(true, Ordering::SeqCst);
        stream.read_to_end(&mut Vec::new()).unwrap()
    });
    let wire = Wire::new(None, "s3+http://x", |_, answer| Ok(answer)).unwrap();
    let ask =
        WireRequest { method: Method::PUT, url, headers: HeaderMap::new(), body: vec![0; LEN].into(), answer_max: 0 };
    let sent = flow.enter(|| wait(RetryPolicy::Long, async move { wire.ask(&ask).await.map(drop) })).unwrap();
    assert_eq!(sent.unwrap_err().to_string(), FlowStopped.to_string());
    assert!(flow.was_cut() && server.join().unwrap() < LEN / 2);
}

#[test]
fn a_stopped_write_to_a_folder_is_resumed_by_another_flow() {
    let dir = tempfile::tempdir().unwrap();
    let url = Url::from_path(dir.path()).unwrap();
    let folder: Arc<dyn Target> =
        crate::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, None).unwrap().into();
    let alias = ZoneAlias::random();
    let copy = CopyId::random();
    let data = vec![7; 300_000];
    let stopped = Flow::new(limited(20).1);
    stopped.stop_on(Arc::new(AtomicBool::new(true)));
    let slow = stopped.govern(folder);
    let failed = slow.open(alias, copy).unwrap().write_at(0, &data).unwrap_err();
    assert!(matches!(failed, TargetError::Unreachable { .. }), "{failed}");
    let quick = Flow::new(limited(2_000_000).1).govern(slow);
    let incoming = quick.open(alias, copy).unwrap();
    incoming.write_at(incoming.offset(), &data[incoming.offset() as usize..]).unwrap();
    incoming.seal(data.len() as u64).unwrap();
    let mut read = vec![0; data.len()];
    quick.reader(alias, copy).unwrap().read_at(&mut read, 0).unwrap();
    assert!(read == data && !quick.upkeep().lacks_parity(alias, copy).unwrap());
}
