//! Runs independent blocking calls in parallel, so that together they take only as long as the slowest one.

use std::panic::resume_unwind;
use std::thread::{Builder, Scope};

/// Starts a call on a thread, and returns a function that waits for its result. If no thread can be spawned, that
/// function makes the call itself.
fn start<'scope, R: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    ask: impl Fn() -> R + Copy + Send + 'scope,
) -> impl FnOnce() -> R {
    let thread = Builder::new().name("ask".into()).spawn_scoped(scope, ask);
    move || match thread {
        Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
        Err(_) => ask(),
    }
}

/// Runs `a` on this thread and `b` on another.
pub fn both<A, B: Send>(a: impl FnOnce() -> A, b: impl Fn() -> B + Sync) -> (A, B) {
    std::thread::scope(|scope| {
        let b = start(scope, &b);
        (a(), b())
    })
}

/// Calls `ask` for each of a few things, with one thread for each. The results keep their order.
pub fn each<T: Copy + Send, R: Send>(things: impl IntoIterator<Item = T>, ask: impl Fn(T) -> R + Sync) -> Vec<R> {
    let mut things = things.into_iter();
    let ask = &ask;
    let Some(first) = things.next() else { return Vec::new() };
    std::thread::scope(|scope| {
        let others: Vec<_> = things.map(|thing| start(scope, move || ask(thing))).collect();
        let mut answers = vec![ask(first)];
        for wait in others {
            answers.push(wait());
        }
        answers
    })
}

#[cfg(test)]
mod tests {
    use parking_lot::{Condvar, Mutex};
    use std::time::Duration;

    use super::*;

    #[test]
    fn all_questions_are_open_together_and_answers_keep_their_order() {
        let (open, changed) = (Mutex::new(0), Condvar::new());
        let ask = |n: u32| {
            *open.lock() += 1;
            changed.notify_all();
            let all = changed.wait_while_for(&mut open.lock(), |open| *open < 4, Duration::from_secs(60));
            assert!(!all.timed_out());
            n * 10
        };
        assert_eq!(both(|| ask(1), || each([2, 3, 4], ask)), (10, vec![20, 30, 40]));
    }
}
