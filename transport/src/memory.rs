//! A network in memory, for tests. It has the same [`RpcCaller`] and [`Handler`](crate::RpcHandler) as real links, with
//! delay, loss, duplication and cuts from a seed. With tokio's paused clock on one thread, a seed always gives the same
//! history.
//!
//! It carries calls, but no bulk streams.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};
use zoneward_base::ids::NodeId;

use crate::error::{CallError, CallRefusal, DialError};
use crate::limits::MEMORY_IN_FLIGHT_MAX;
use crate::rpc::{BoxFuture, RpcCaller, RpcServices, check_call, run_handler};
use crate::wire::{CallRetry, CallStatus};

/// Faults of the network, the same in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Faults {
    pub delay_min: Duration,
    /// Longest delay of a message. If it differs from the shortest, messages can overtake each other.
    pub delay_max: Duration,
    pub lost_per_mille: u16,
    /// Calls of each thousand that reach the handler twice.
    pub doubled_per_mille: u16,
}

impl Default for Faults {
    fn default() -> Self {
        let ms = Duration::from_millis(1);
        Self { delay_min: ms, delay_max: ms, lost_per_mille: 0, doubled_per_mille: 0 }
    }
}

struct MemoryNetworkState {
    random: Seeded,
    faults: Faults,
    nodes: BTreeMap<NodeId, RpcServices>,
    /// Cut connections, with their direction.
    cut: BTreeSet<(NodeId, NodeId)>,
    under_way: usize,
}

/// The network. Clones share it.
#[derive(Clone)]
pub struct MemoryNet(Arc<Mutex<MemoryNetworkState>>);

impl MemoryNet {
    /// A network with a delay of 1 ms and no faults. `seed` determines all random choices.
    pub fn new(seed: u64) -> Self {
        let nodes = BTreeMap::new();
        let cut = BTreeSet::new();
        let state = MemoryNetworkState { random: Seeded(seed), faults: Faults::default(), nodes, cut, under_way: 0 };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Connects a node to the network, also after a restart. Returns its way to call others.
    pub fn join(&self, node: NodeId, services: RpcServices) -> MemoryLink {
        self.lock().nodes.insert(node, services);
        MemoryLink { net: self.clone(), node }
    }

    /// Disconnects a node. It receives nothing, and its messages are lost.
    pub fn leave(&self, node: NodeId) {
        self.lock().nodes.remove(&node);
    }

    pub fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Cuts the direction from `from` to `to`. Messages in flight are lost too. The other direction stays open.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.lock().cut.insert((from, to));
    }

    /// Cuts all connections between the two groups.
    pub fn partition(&self, left: &[NodeId], right: &[NodeId]) {
        for (l, r) in left.iter().flat_map(|l| right.iter().map(move |r| (*l, *r))) {
            self.cut(l, r);
            self.cut(r, l);
        }
    }

    /// Restores all connections.
    pub fn heal(&self) {
        self.lock().cut.clear();
    }

    /// Chooses the fate of one message: its delay, or `None` if it is lost.
    fn draw(&self) -> Option<Duration> {
        let mut state = self.lock();
        let faults = state.faults;
        let lost = state.random.per_mille(faults.lost_per_mille);
        let range = faults.delay_max.saturating_sub(faults.delay_min).as_micros();
        let range = u64::try_from(range).unwrap_or(u64::MAX).saturating_add(1);
        let delay = faults.delay_min + Duration::from_micros(state.random.next() % range);
        (!lost).then_some(delay)
    }

    /// Carries one message. A lost one never arrives.
    async fn carry(&self, from: NodeId, to: NodeId) {
        let arrives = match self.draw() {
            Some(delay) => {
                sleep(delay).await;
                let state = self.lock();
                !state.cut.contains(&(from, to)) && [from, to].iter().all(|n| state.nodes.contains_key(n))
            }
            None => false,
        };
        if !arrives {
            std::future::pending::<()>().await;
        }
    }

    async fn call(&self, from: NodeId, to: NodeId, kind: u16, body: Vec<u8>) -> Result<Vec<u8>, CallRefusal> {
        self.carry(from, to).await;
        let services = self.lock().nodes.get(&to).cloned().unwrap_or_default();
        let answer = match services.handler(kind) {
            Ok(handler) => run_handler(handler, from, body).await,
            Err(refusal) => Err(refusal),
        };
        self.carry(to, from).await;
        answer
    }

    fn enter(&self) -> Option<UnderWay> {
        let mut state = self.lock();
        if state.under_way >= MEMORY_IN_FLIGHT_MAX {
            return None;
        }
        state.under_way += 1;
        Some(UnderWay(self.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, MemoryNetworkState> {
        self.0.lock()
    }
}

struct UnderWay(MemoryNet);

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.lock().under_way -= 1;
    }
}

#[derive(Clone)]
pub struct MemoryLink {
    net: MemoryNet,
    node: NodeId,
}

impl RpcCaller for MemoryLink {
    fn send(
        &self,
        to: NodeId,
        kind: u16,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            check_call(to, body.len(), deadline)?;
            let net = self.net.clone();
            let from = self.node;
            if !net.lock().nodes.contains_key(&to) {
                return Err(CallError::Unreachable { node: to, source: DialError::NoAddress });
            }
            let refused = |source| CallError::Refused { node: to, source };
            let crowded = || refused(CallRefusal::with(CallStatus::Busy, CallRetry::Later, "the network is full"));
            let _one = net.enter().ok_or_else(crowded)?;
            let doubled = {
                let mut state = net.lock();
                let chance = state.faults.doubled_per_mille;
                state.random.per_mille(chance)
            };
            if doubled && let Some(other) = net.enter() {
                let net = net.clone();
                let body = body.clone();
                // The second call runs by itself, and nobody gets its answer.
                tokio::spawn(async move {
                    let _ = timeout(deadline, net.call(from, to, kind, body)).await;
                    drop(other);
                });
            }
            match timeout(deadline, net.call(from, to, kind, body)).await {
                Ok(answer) => answer.map_err(refused),
                Err(_) => Err(CallError::Deadline { node: to, after: deadline }),
            }
        })
    }
}

/// SplitMix64: small, and the same on every platform. Not for keys.
pub(crate) struct Seeded(pub u64);

impl Seeded {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ z >> 31
    }

    fn per_mille(&mut self, chance: u16) -> bool {
        self.next() % 1000 < u64::from(chance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RpcHandler;

    const KIND: u16 = 1;
    const MS: Duration = Duration::from_millis(1);

    #[derive(Default)]
    struct Log(Mutex<Vec<(NodeId, Vec<u8>)>>);

    impl RpcHandler for Log {
        fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
            self.0.lock().push((from, body.clone()));
            Box::pin(async move { Ok(body) })
        }
    }

    fn id(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    fn two(seed: u64) -> (MemoryNet, MemoryLink, Arc<Log>) {
        let (net, log) = (MemoryNet::new(seed), Arc::new(Log::default()));
        let services = RpcServices::new();
        services.serve(KIND, log.clone());
        net.join(id(2), services);
        let link = net.join(id(1), RpcServices::new());
        (net, link, log)
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_takes_the_delay_of_both_directions() {
        let (net, link, log) = two(1);
        net.set_faults(Faults { delay_min: 20 * MS, delay_max: 20 * MS, ..Faults::default() });
        let start = tokio::time::Instant::now();
        assert_eq!(link.send(id(2), KIND, vec![5], 1000 * MS).await.unwrap(), [5]);
        assert_eq!(start.elapsed(), 40 * MS);
        assert_eq!(*log.0.lock(), [(id(1), vec![5])]);
        let e = link.send(id(2), 9, vec![], 1000 * MS).await.unwrap_err();
        assert!(matches!(&e, CallError::Refused { source, .. } if source.status == CallStatus::UnknownKind), "{e}");
        let e = link.send(id(3), KIND, vec![], 1000 * MS).await.unwrap_err();
        assert!(matches!(e, CallError::Unreachable { .. }), "{e}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_direction_loses_the_request_or_only_the_answer() {
        let (net, link, log) = two(1);
        net.cut(id(1), id(2));
        let e = link.send(id(2), KIND, vec![1], 100 * MS).await.unwrap_err();
        assert_eq!(e, CallError::Deadline { node: id(2), after: 100 * MS });
        assert!(log.0.lock().is_empty());
        net.heal();
        net.cut(id(2), id(1));
        assert!(link.send(id(2), KIND, vec![2], 100 * MS).await.unwrap_err().outcome_unknown());
        assert_eq!(*log.0.lock(), [(id(1), vec![2])]);
        net.partition(&[id(1)], &[id(2)]);
        assert!(link.send(id(2), KIND, vec![3], 100 * MS).await.is_err());
        net.heal();
        assert!(link.send(id(2), KIND, vec![4], 100 * MS).await.is_ok());
        net.leave(id(2));
        assert!(link.send(id(2), KIND, vec![4], 100 * MS).await.is_err());
    }

    async fn history(seed: u64) -> (Vec<bool>, Vec<(NodeId, Vec<u8>)>) {
        let (net, link, log) = two(seed);
        let (delay_min, delay_max) = (MS, 50 * MS);
        net.set_faults(Faults { delay_min, delay_max, lost_per_mille: 200, doubled_per_mille: 200 });
        let mut ended = Vec::new();
        for n in 0..200u8 {
            ended.push(link.send(id(2), KIND, vec![n], 200 * MS).await.is_ok());
        }
        sleep(1000 * MS).await; // On the paused clock, so that the doubled calls end.
        assert_eq!(net.lock().under_way, 0);
        let seen = log.0.lock().clone();
        (ended, seen)
    }

    #[tokio::test(start_paused = true)]
    async fn one_seed_gives_one_history_with_all_its_faults() {
        let (ended, seen) = history(7).await;
        assert_eq!((ended.clone(), seen.clone()), history(7).await);
        assert_ne!(ended, history(8).await.0);
        let ok = ended.iter().filter(|ok| **ok).count();
        // 0.8 × 0.8 of the calls succeed. Some reach the handler twice, some never.
        assert!((100..160).contains(&ok), "{ok}");
        let doubled = seen.iter().zip(seen.iter().skip(1)).filter(|(a, b)| a == b).count();
        let missing = (0..200u8).filter(|n| !seen.contains(&(id(1), vec![*n]))).count();
        assert!(doubled > 0 && missing > 0, "{doubled} {missing}");
    }
}
