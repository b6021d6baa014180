//! tokio as openraft's runtime, with random numbers that a test can seed: the same seed gives the same elections.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioInstant, TokioRuntime};
use rand::RngCore;
use zoneward_model::limits::{ELECTION_MS, RAFT_IDLE_MS, WRITE_MS_MAX};

use super::IdleTimer;

/// tokio, except for the random numbers, the wait for votes, and the pauses of an idle node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RaftRuntime;

tokio::task_local! {
    /// The idle timer of the node that an openraft task belongs to. The tasks that it spawns inherit it.
    pub(crate) static IDLE: Arc<IdleTimer>;
}

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// From now on, all random numbers of this thread come from this seed. `None` gives real ones again.
pub fn load_dice(seed: Option<u64>) {
    SEED.set(seed);
}

#[derive(Debug)]
pub struct ThreadRandom;

impl RngCore for ThreadRandom {
    fn next_u32(&mut self) -> u32 {
        (self.next_u64() >> 32) as u32
    }

    fn next_u64(&mut self) -> u64 {
        match SEED.get() {
            None => rand::thread_rng().next_u64(),
            Some(seed) => {
                let seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
                SEED.set(Some(seed));
                splitmix(seed)
            }
        }
    }

    fn fill_bytes(&mut self, out: &mut [u8]) {
        for chunk in out.chunks_mut(8) {
            for (byte, random) in chunk.iter_mut().zip(self.next_u64().to_le_bytes()) {
                *byte = random;
            }
        }
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), rand::Error> {
        self.fill_bytes(out);
        Ok(())
    }
}

/// The mixing step of splitmix64 (Steele, Lea, Flood 2014).
fn splitmix(seed: u64) -> u64 {
    let z = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl AsyncRuntime for RaftRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = ThreadRandom;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T: OptionalSend> = tokio::sync::oneshot::Receiver<T>;
    type OneshotReceiverError = tokio::sync::oneshot::error::RecvError;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(IDLE.scope(IDLE.try_with(Arc::clone).unwrap_or_default(), future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Self::sleep_until(TokioInstant::now() + duration)
    }

    /// openraft sleeps between its ticks, before it retries an offline node, and between the chunks of a snapshot.
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        match IDLE.try_with(Arc::clone) {
            Ok(doze) => Box::pin(async move { doze.nap_until(deadline, RAFT_IDLE_MS).await }),
            Err(_) => Box::pin(TokioRuntime::sleep_until(deadline)),
        }
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        // openraft waits for a vote as long as its shortest election timeout, and for nothing else that long. A slow
        // disk needs more. `Link::vote` ends the wait for a node that does not write.
        let for_vote = duration == Duration::from_millis(ELECTION_MS.0);
        TokioRuntime::timeout(if for_vote { Duration::from_millis(WRITE_MS_MAX) } else { duration }, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        ThreadRandom
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>)
    where
        T: OptionalSend,
    {
        TokioRuntime::oneshot()
    }
}
