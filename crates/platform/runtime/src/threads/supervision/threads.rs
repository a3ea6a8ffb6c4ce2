//! Starts threads that run blocking code. The choice of function decides what a panic does.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{self, Builder, JoinHandle};
use std::time::Instant;

use super::{Backoff, Downtime, Restarts, panic_message, restart_node};

/// Starts a thread for one connection or request. A panic is logged and counted, and ends only
/// this thread.
pub fn spawn_temporary_thread<T: Send + 'static>(
    name: &'static str,
    main: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.into()).spawn(main)
}

/// Starts a thread whose panic restarts the node. The thread may return.
pub fn spawn_essential_thread(
    name: &'static str,
    main: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    spawn_essential_thread_with(Builder::new(), name, main)
}

/// Like [`spawn_essential_thread`], with a stack of this size.
pub fn spawn_small_essential_thread(
    name: &'static str,
    stack_bytes: usize,
    main: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    spawn_essential_thread_with(Builder::new().stack_size(stack_bytes), name, main)
}

fn spawn_essential_thread_with(
    builder: Builder,
    name: &'static str,
    main: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    builder.name(name.into()).spawn(move || {
        if let Err(payload) = catch_unwind(AssertUnwindSafe(main)) {
            restart_node(name, panic_message(&*payload));
        }
    })
}

/// Starts a thread that calls `main` again, with backoff, after each panic. The thread may return.
pub fn keep_thread_running(
    name: &'static str,
    mut main: impl FnMut() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    spawn_essential_thread(name, move || {
        let mut backoff = Backoff::default();
        loop {
            let began = Instant::now();
            let Err(payload) = catch_unwind(AssertUnwindSafe(&mut main)) else { return };
            let delay = backoff.after(began.elapsed());
            let _down = Downtime::begin(name, &panic_message(&*payload), Restarts::Thread, delay);
            thread::sleep(delay);
        }
    })
}
