//! Handles to values on other threads, and the threads that serve client connections. Those handle
//! socket I/O, TLS and framing, which reduces the load on the thread of the service's group.
//!
//! Threads share only limits and counters. They exchange batches of requests and replies over
//! ordered channels, and each connection stays on one thread. A connection thread waits while its
//! group is behind, so services do not share them.

pub mod bulk;
pub mod event_loop;
mod permits;
pub mod supervision;
pub mod sync;
pub mod tasks;

use std::collections::VecDeque;
use std::rc::Rc;

use tokio::sync::{mpsc, oneshot};

use crate::threads::event_loop::{RequestQueue, spawn_thread};
use crate::threads::permits::Permits;
use crate::threads::tasks::{spawn_essential, spawn_local};

/// A connection thread blocks once it has queued this many batches for its group.
const BATCHES_MAX: usize = 8;
/// The upper limit on the default number of threads. A group could not keep more threads busy.
const DEFAULT_THREADS_MAX: usize = 8;

type Job<T> = Box<dyn FnOnce(&Rc<T>) + Send>;

/// A handle to a value that is owned by one thread. Jobs sent through the handle run on that
/// thread, in the order in which they were sent.
pub struct Remote<T>(mpsc::UnboundedSender<Job<T>>);

/// The receiving end of a [`Remote`].
pub struct Jobs<T>(mpsc::UnboundedReceiver<Job<T>>);

impl<T> Clone for Remote<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: 'static> Remote<T> {
    /// Creates a handle to a value that will be passed to [`Jobs::serve`].
    pub fn channel() -> (Self, Jobs<T>) {
        let (sender, jobs) = mpsc::unbounded_channel();
        (Self(sender), Jobs(jobs))
    }

    /// Creates a handle to a value on the current thread.
    pub fn new(value: Rc<T>) -> Self {
        let (remote, jobs) = Self::channel();
        spawn_essential("jobs from other threads", jobs.serve(value));
        remote
    }

    /// Queues a job. The job is dropped if the owning thread has exited.
    pub fn run(&self, job: impl FnOnce(&Rc<T>) + Send + 'static) {
        _ = self.0.send(Box::new(job));
    }

    /// Starts a task on the thread that owns the value. The task runs to completion even if the
    /// caller stops waiting for its result.
    pub fn ask<F>(
        &self,
        task: impl FnOnce(Rc<T>) -> F + Send + 'static,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + 'static,
    {
        let (answer, answered) = oneshot::channel();
        self.run(move |value| {
            let task = task(value.clone());
            spawn_local(async move { _ = answer.send(task.await) });
        });
        answered
    }

    /// Returns a local queue whose items are delivered to the owning thread in batches. Adding an
    /// item never blocks.
    pub fn reply_queue<R: Send + 'static>(self, deliver: fn(&Rc<T>, R)) -> RequestQueue<R> {
        RequestQueue::with_handler(move |batch| {
            self.run(move |value| batch.into_iter().for_each(|reply| deliver(value, reply)));
        })
    }

    /// Returns a function that sends a batch to the owning thread. The function applies
    /// backpressure by blocking when that thread falls behind. This cannot deadlock, because a
    /// group's thread never waits for another thread.
    pub fn request_sender<R: Send + 'static>(self, deliver: fn(&Rc<T>, R)) -> impl Fn(VecDeque<R>) {
        let permits = Permits::new(BATCHES_MAX);
        move |batch| {
            // The permit is also returned if the job is dropped without running.
            let permit = permits.acquire();
            self.run(move |value| {
                drop(permit);
                batch.into_iter().for_each(|request| deliver(value, request));
            });
        }
    }
}

/// Runs a task on the owning thread of each value, and collects the results.
pub async fn ask_all<T: 'static, F, C>(remotes: &[Remote<T>], task: fn(Rc<T>) -> F) -> C
where
    F: Future<Output: Send> + 'static,
    C: Default + Extend<F::Output>,
{
    let answers: Vec<_> = remotes.iter().map(|remote| remote.ask(task)).collect();
    let mut results = C::default();
    for answer in answers {
        results.extend(answer.await);
    }
    results
}

impl<T: 'static> Jobs<T> {
    /// Starts a thread that creates the value and runs the jobs.
    pub fn serve_on_thread(
        self,
        name: &'static str,
        create: impl FnOnce() -> Rc<T> + Send + 'static,
    ) {
        if let Err(error) = spawn_thread(name, || self.serve(create())) {
            crate::threads::supervision::restart_node(name, error);
        }
    }

    /// Runs jobs until the last handle is dropped.
    pub async fn serve(mut self, value: Rc<T>) {
        while let Some(job) = self.0.recv().await {
            job(&value);
        }
    }
}

/// The number of connection threads of each service that has them. If none is configured, it is
/// derived from the number of cores.
pub fn connection_threads(configured: Option<u8>) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    configured.map_or(default_count(cores), usize::from)
}

/// Returns the default number of connection threads. A machine with fewer than four cores gets
/// none, because passing work between threads would cost more time than it saves.
fn default_count(cores: usize) -> usize {
    if cores < 4 { 0 } else { (cores / 2).min(DEFAULT_THREADS_MAX) }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    type Numbers = RefCell<Vec<usize>>;

    #[test]
    fn the_default_thread_count_depends_on_the_core_count() {
        assert_eq!([1, 2, 3, 4, 8, 64].map(default_count), [0, 0, 0, 2, 4, 8]);
    }

    /// Sends a thousand batches from a new thread.
    fn flood(remote: Remote<Numbers>) -> std::thread::JoinHandle<()> {
        std::thread::spawn(|| {
            let send = remote.request_sender(|seen, number| seen.borrow_mut().push(number));
            (0..1_000).for_each(|batch| send([2 * batch, 2 * batch + 1].into()));
        })
    }

    #[test]
    fn requests_keep_their_order_and_their_backlog_is_bounded() {
        let (remote, Jobs(mut jobs)) = Remote::channel();
        let seen = Rc::new(Numbers::default());
        flood(remote);
        while let Some(job) = jobs.blocking_recv() {
            std::thread::yield_now();
            assert!(jobs.len() <= BATCHES_MAX);
            job(&seen);
        }
        assert!(seen.take().into_iter().eq(0..2_000));
    }

    #[test]
    fn a_blocked_sender_continues_when_the_receiver_ends() {
        let (remote, jobs) = Remote::channel();
        let sender = flood(remote);
        while jobs.0.len() < BATCHES_MAX {
            std::thread::yield_now();
        }
        drop(jobs);
        assert!(sender.join().is_ok());
    }
}
