//! The first Ctrl-C stops a job and removes its temporary files. A second Ctrl-C terminates this
//! process immediately.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::{register, register_conditional_default};

static IS_PENDING: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

pub(super) fn catch() {
    for signal in [SIGINT, SIGTERM] {
        // If the handler cannot be installed, the signal ends this process and the job keeps
        // running.
        let _ = register_conditional_default(signal, IS_PENDING.clone())
            .and_then(|_| register(signal, IS_PENDING.clone()));
    }
}

/// Returns an error if a signal has arrived.
pub(super) fn check() -> io::Result<()> {
    if IS_PENDING.load(Ordering::Relaxed) {
        Err(io::Error::other("the command was interrupted"))
    } else {
        Ok(())
    }
}
