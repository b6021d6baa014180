//! All work that outlasts its request, each job on a thread of its own.
//!
//! The registry bounds how many jobs of a kind run and are remembered, turns a panic into a failure, and stops all jobs
//! with the daemon. Nothing here survives a restart. Restores must, so they are the work of an actor.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use zoneward_base::message::Text;
use zoneward_sectors::ids::CopyId;
use zoneward_zone::util::clock::now_ms;

use super::Problem;

/// A kind of job. Its value holds the request, and the progress that the work reports.
pub trait JobKind: Send + Sync + 'static {
    type Output: Clone + Send + Sync;

    const RUNNING_MAX: usize = 4;
    /// Why a further job is refused.
    const BUSY: &str;
    /// Beyond this many jobs, the least recently used one that has ended is forgotten.
    const KEPT_MAX: usize = 32;
    /// A job that has ended is forgotten when nobody has asked for it for so long.
    const KEPT: Duration = Duration::MAX;
    /// How long a daemon that stops waits for the job.
    const END_WAIT: Duration = Duration::ZERO;

    /// Asks the work to end soon.
    fn stop(&self) {}

    fn spawn(work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        std::thread::Builder::new().name("job".into()).spawn(work).map(drop)
    }
}

pub struct Job<K: JobKind> {
    pub id: String,
    pub started_ms: u64,
    pub kind: K,
    pub asked: Mutex<Instant>,
    /// Nobody finds it any more, but it counts as running until its thread ends.
    is_forgotten: AtomicBool,
    result: watch::Sender<Option<Result<K::Output, Problem>>>,
}

impl<K: JobKind> Job<K> {
    /// `None` while it runs.
    pub fn result(&self) -> Option<Result<K::Output, Problem>> {
        self.result.borrow().clone()
    }

    pub async fn ended(&self) {
        // This fails only without a sender, and the job holds one.
        drop(self.result.subscribe().wait_for(Option::is_some).await);
    }

    /// Whether a request is in [`Self::ended`].
    pub fn has_waiters(&self) -> bool {
        self.result.receiver_count() > 0
    }

    pub fn is_running(&self) -> bool {
        self.result.borrow().is_none()
    }

    pub fn forget(&self) {
        self.is_forgotten.store(true, Ordering::SeqCst);
        if self.is_running() {
            self.kind.stop();
        }
    }
}

trait AnyJob: Any + Send + Sync {
    fn stop(&self);
    fn is_expired(&self) -> bool;
    fn is_awaited(&self, since: Instant) -> bool;
}

impl<K: JobKind> AnyJob for Job<K> {
    fn stop(&self) {
        self.kind.stop();
    }

    fn is_expired(&self) -> bool {
        !self.is_running() && (self.is_forgotten.load(Ordering::SeqCst) || self.asked.lock().elapsed() > K::KEPT)
    }

    fn is_awaited(&self, since: Instant) -> bool {
        self.is_running() && since.elapsed() < K::END_WAIT
    }
}

#[derive(Default)]
pub struct JobRegistry(Mutex<JobList>);

/// The newest first.
#[derive(Default)]
pub struct JobList(VecDeque<Arc<dyn AnyJob>>);

impl JobRegistry {
    /// Hold the lock from the search for a conflicting job to the start of the new one.
    pub fn lock(&self) -> MutexGuard<'_, JobList> {
        let mut list = self.0.lock();
        list.0.retain(|job| !job.is_expired());
        list
    }

    pub fn stop_all(&self) {
        for job in &self.lock().0 {
            job.stop();
        }
    }

    /// Stops all jobs, and waits for those that have to clean up.
    pub fn end(&self) {
        self.stop_all();
        let since = Instant::now();
        while self.lock().0.iter().any(|job| job.is_awaited(since)) {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl JobList {
    fn with_forgotten<K: JobKind>(&self) -> impl Iterator<Item = Arc<Job<K>>> {
        self.0.iter().filter_map(|job| (job.clone() as Arc<dyn Any + Send + Sync>).downcast().ok())
    }

    /// The jobs of one kind, the newest first.
    pub fn all<K: JobKind>(&self) -> impl Iterator<Item = Arc<Job<K>>> {
        self.with_forgotten().filter(|job| !job.is_forgotten.load(Ordering::SeqCst))
    }

    pub fn running<K: JobKind>(&self) -> impl Iterator<Item = Arc<Job<K>>> {
        self.all().filter(|job| job.is_running())
    }

    /// The newest job that fits. It then counts as asked for.
    pub fn find<K: JobKind>(&self, fits: impl Fn(&Job<K>) -> bool) -> Option<Arc<Job<K>>> {
        self.all().find(|job| fits(job)).inspect(|job| *job.asked.lock() = Instant::now())
    }

    pub fn start<K: JobKind>(
        &mut self,
        kind: K,
        work: impl FnOnce(&Job<K>) -> Result<K::Output, Problem> + Send + 'static,
    ) -> Result<Arc<Job<K>>, Problem> {
        if self.with_forgotten::<K>().filter(|job| job.is_running()).count() >= K::RUNNING_MAX {
            return Err(Problem::too_many(&K::BUSY.into(), 5));
        }
        let job = Arc::new(Job {
            id: CopyId::random().to_string(),
            started_ms: now_ms(),
            kind,
            asked: Mutex::new(Instant::now()),
            is_forgotten: AtomicBool::new(false),
            result: watch::Sender::new(None),
        });
        let own = job.clone();
        let run = move || {
            let done = catch_unwind(AssertUnwindSafe(|| work(&own)));
            let done = done.unwrap_or_else(|_| Err(Problem::internal("the job ended without a result")));
            own.result.send_replace(Some(done));
        };
        K::spawn(run).map_err(|e| Problem::internal(Text::of(&e)))?;
        if self.all::<K>().count() >= K::KEPT_MAX
            && let Some(oldest) = self.all::<K>().filter(|job| !job.is_running()).min_by_key(|job| *job.asked.lock())
        {
            oldest.forget();
        }
        self.0.push_front(job.clone());
        Ok(job)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    struct Single;

    impl JobKind for Single {
        type Output = u8;
        const RUNNING_MAX: usize = 1;
        const BUSY: &str = "busy";
        const KEPT_MAX: usize = 2;
    }

    #[test]
    fn jobs_are_bounded_and_a_panic_is_a_failure_that_frees_its_place() {
        actix_web::rt::System::new().block_on(async {
            let jobs = JobRegistry::default();
            let (go, wait) = channel::<()>();
            let stuck = jobs.lock().start(Single, move |_| Ok(wait.recv().map_or(0, |()| 1))).unwrap();
            stuck.forget();
            assert!(jobs.lock().find::<Single>(|_| true).is_none());
            assert_eq!(jobs.lock().start(Single, |_| Ok(2)).err().unwrap().status, 429);
            go.send(()).unwrap();
            stuck.ended().await;

            let panicked = jobs.lock().start(Single, |_| panic!("planted")).unwrap();
            panicked.ended().await;
            assert_eq!(panicked.result().unwrap().unwrap_err().status, 500);
            for n in [3, 4] {
                let job = jobs.lock().start(Single, move |_| Ok(n)).unwrap();
                job.ended().await;
            }
            assert_eq!(Vec::from_iter(jobs.lock().all::<Single>().map(|job| job.result().unwrap().unwrap())), [4, 3]);
        });
    }
}
