//! Reserves memory for a capture. Page faults would dominate the guest's pause, so another thread
//! prefaults the memory.

use std::thread::{Builder, JoinHandle};

/// A process below this size is captured immediately, without prefaulting.
const WORTHWHILE_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct Reserve(Option<JoinHandle<Vec<u8>>>);

impl Reserve {
    /// Starts prefaulting if necessary, and returns whether it is done.
    pub(crate) fn prepare(&mut self) -> bool {
        if self.0.is_none() {
            let bytes = private_bytes().filter(|bytes| *bytes >= WORTHWHILE_BYTES);
            self.0 = bytes.and_then(|bytes| Builder::new().spawn(move || vec![1; bytes]).ok());
        }
        self.0.as_ref().is_none_or(JoinHandle::is_finished)
    }

    pub(crate) fn take(&mut self) -> Vec<u8> {
        let mut buffer = self.0.take().and_then(|thread| thread.join().ok()).unwrap_or_default();
        buffer.clear();
        buffer
    }
}

/// The memory that this process has written to, which includes all of the guest's state.
fn private_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.split_once("RssAnon:")?.1.split_whitespace().next()?;
    Some(kib.parse::<usize>().ok()? << 10)
}
