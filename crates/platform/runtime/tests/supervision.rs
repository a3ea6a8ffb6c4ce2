//! Tests with tasks and threads that panic. The record of failures belongs to the process, so each
//! test uses its own names.

use std::cell::Cell;
use std::future::{pending, ready};
use std::io;
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use quorate_runtime::threads::event_loop::{RestartableThread, local_runtime, spawn_thread};
use quorate_runtime::threads::supervision::{
    Restarts, failures, keep_thread_running, restart_node, restart_requested,
    spawn_essential_thread, spawn_temporary_thread,
};
use quorate_runtime::threads::tasks::{keep_running, spawn_blocking, spawn_essential, spawn_local};
use tokio::task::yield_now;

fn block_on(test: impl Future<Output = ()>) {
    local_runtime("test").unwrap().block_on(test);
}

/// The cause, the count, whether it is down, and what restarts.
fn failure(name: &str) -> Option<(String, u64, bool, Restarts)> {
    let found = failures().into_iter().find(|it| it.name == name)?;
    Some((found.cause, found.count, found.is_down, found.restarts))
}

#[test]
fn a_panic_of_an_essential_task_restarts_the_node() {
    block_on(async {
        spawn_essential("essential", async { panic!("bug {}", 1) }).await.unwrap();
        assert_eq!(failure("essential"), Some(("panic: bug 1".into(), 1, true, Restarts::Node)));
        assert!(!restart_requested().await.is_empty());
    });
}

#[test]
fn a_task_that_returns_or_is_aborted_has_not_failed() {
    block_on(async {
        spawn_essential("quiet", ready(())).await.unwrap();
        keep_running("quiet", || ready(())).await.unwrap();
        for task in [spawn_essential("quiet", pending()), keep_running("quiet", pending)] {
            yield_now().await;
            task.abort();
            assert!(task.await.unwrap_err().is_cancelled());
        }
        assert_eq!(failure("quiet"), None);
    });
}

#[test]
fn a_permanent_task_is_down_until_it_starts_again() {
    block_on(async {
        let starts = Rc::new(Cell::new(0));
        let counted = starts.clone();
        let task = keep_running("permanent", move || {
            counted.update(|it| it + 1);
            let is_late = counted.get() > 2;
            async move { assert!(is_late, "bug") }
        });
        while starts.get() == 0 {
            yield_now().await;
        }
        assert_eq!(failure("permanent"), Some(("panic: bug".into(), 1, true, Restarts::Task)));
        task.await.unwrap();
        assert_eq!(starts.get(), 3);
        assert_eq!(failure("permanent"), Some(("panic: bug".into(), 2, false, Restarts::Task)));
    });
}

#[test]
fn a_panic_of_an_essential_thread_restarts_the_node() {
    let threads = [
        ("async thread", spawn_thread("async thread", async || panic!("bug"))),
        ("blocking thread", spawn_essential_thread("blocking thread", || panic!("bug"))),
    ];
    for (name, thread) in threads {
        thread.unwrap().join().unwrap();
        assert_eq!(failure(name), Some(("panic: bug".into(), 1, true, Restarts::Node)));
    }
    spawn_thread("quiet thread", async || {}).unwrap().join().unwrap();
    assert!(spawn_temporary_thread("quiet thread", || panic!("bug")).unwrap().join().is_err());
    assert_eq!(failure("quiet thread"), None);
}

#[test]
fn a_blocking_thread_continues_with_its_queue_after_a_panic() {
    let (sender, numbers) = mpsc::channel();
    let (done, results) = mpsc::channel();
    let divide = move || numbers.iter().for_each(|it: u32| done.send(12 / it).unwrap());
    let thread = keep_thread_running("divider", divide).unwrap();
    [3, 0, 4].into_iter().for_each(|it| sender.send(it).unwrap());
    drop(sender);
    thread.join().unwrap();
    assert_eq!(Vec::from_iter(results), [4, 3]);
    assert!(matches!(failure("divider"), Some((_, 1, false, Restarts::Thread))));
}

#[test]
fn a_restartable_thread_fails_alone() {
    block_on(async {
        let mut thread = RestartableThread::new("service");
        let down = |cause: &str, count| Some((cause.into(), count, true, Restarts::Thread));

        let failed = thread.run(async || panic!("bug")).await.unwrap_err();
        assert_eq!(failure("service"), down("panic: bug", 1));
        failed.wait().await;

        let failed = thread.run(async || Err(io::Error::other("no disk"))).await.unwrap_err();
        assert_eq!(failure("service"), down("no disk", 2));
        failed.wait().await;

        let with_helper = async || {
            spawn_essential("helper", async { panic!("bug") });
            pending().await
        };
        let failed = thread.run(with_helper).await.unwrap_err();
        assert_eq!((failure("service"), failure("helper")), (down("helper: panic: bug", 3), None));
        failed.wait().await;

        let with_request = async || {
            assert!(spawn_local(async { panic!("bug") }).await.is_err());
            Ok(())
        };
        assert!(thread.run(with_request).await.is_ok());
        assert!(matches!(failure("service"), Some((_, 3, false, _))));
    });
}

/// A disk write of the failed run must not complete after the next run has read the disk.
#[test]
fn a_restart_waits_for_the_blocking_calls_of_the_failed_run() {
    block_on(async {
        let (release, released) = mpsc::channel::<()>();
        let main = async || {
            let (begin, begun) = tokio::sync::oneshot::channel();
            spawn_blocking(move || (begin.send(()), released.recv()));
            begun.await.unwrap();
            Err(io::Error::other("no disk"))
        };
        let failed = RestartableThread::new("writer").run(main).await.unwrap_err();
        let mut waiting = spawn_local(failed.wait());
        assert!(tokio::time::timeout(Duration::from_millis(300), &mut waiting).await.is_err());
        assert!(matches!(failure("writer"), Some((_, 1, true, _))));
        drop(release);
        waiting.await.unwrap();
        assert!(matches!(failure("writer"), Some((_, 1, false, _))));
    });
}

#[test]
fn a_cause_is_one_short_line() {
    restart_node("wordy", format!("a\n{}", "é".repeat(1_000)));
    let (cause, ..) = failure("wordy").unwrap();
    assert_eq!(cause, format!("a {}", "é".repeat(149)));
}
