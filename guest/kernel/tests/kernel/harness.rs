//! A fake guest, through which a test makes host calls directly.

use quorate_contracts::{WireFormat, WireReader};
use quorate_guests::Abi;
use quorate_kernel::{Call, Kernel, Setup, Step};
use quorate_machine::{Event, Output, Turn};

pub(crate) const OK: Step = Step::Return(0);

/// Addresses in the guest's memory.
pub(crate) const OUT: u64 = 0;
pub(crate) const VECTORS: u64 = 128;
pub(crate) const DATA: u64 = 1024;

pub(crate) struct Guest {
    pub(crate) kernel: Kernel,
    pub(crate) memory: Vec<u8>,
}

impl Guest {
    pub(crate) fn new() -> Self {
        Self::of(Abi::V2)
    }

    pub(crate) fn of(abi: Abi) -> Self {
        Self::with(Setup { abi, memory_bytes: 1 << 20, upstream: true, ..Setup::default() })
    }

    pub(crate) fn with(setup: Setup) -> Self {
        Self { kernel: Kernel::new(setup), memory: vec![0; 1 << 20] }
    }

    pub(crate) fn call(&mut self, name: &str, arguments: &[u64]) -> Step {
        Call::named(name).unwrap().attempt(&mut self.kernel, &mut self.memory, arguments)
    }

    /// Makes a call whose last parameter is the address of its result.
    pub(crate) fn ask(&mut self, name: &str, arguments: &[u64]) -> Result<u64, Step> {
        self.put(OUT, &[0; 8]);
        match self.call(name, &[arguments, &[OUT]].concat()) {
            OK => Ok(self.number(OUT)),
            other => Err(other),
        }
    }

    pub(crate) fn outputs(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.kernel.take_outputs(&mut outputs);
        outputs
    }

    /// Begins a turn on a copy of the kernel, and returns the outputs of the previous turn.
    pub(crate) fn turn(&mut self, time_ns: u64, events: &[Event]) -> Vec<Output> {
        let outputs = self.outputs();
        let mut saved = Vec::new();
        self.kernel.append_to(&mut saved);
        self.kernel = Kernel::decode(&mut WireReader::from_slice(&saved)).unwrap();
        self.kernel.begin(&Turn {
            call: self.kernel.calls(),
            time_ns,
            events: events.to_vec(),
            ..Turn::default()
        });
        outputs
    }

    pub(crate) fn put(&mut self, at: u64, bytes: &[u8]) {
        self.memory[at as usize..][..bytes.len()].copy_from_slice(bytes);
    }

    pub(crate) fn number(&self, at: u64) -> u64 {
        u64::from_le_bytes(*self.memory[at as usize..].first_chunk().unwrap())
    }

    pub(crate) fn text(&self, at: u64, length: u64) -> String {
        String::from_utf8_lossy(&self.memory[at as usize..][..length as usize]).into()
    }

    /// Describes `length` bytes at `DATA` as two `iovec`s.
    pub(crate) fn vectors(&mut self, length: u64) {
        let fields = [DATA, length / 2, DATA + length / 2, length - length / 2];
        self.put(VECTORS, fields.map(|field| (field as u32).to_le_bytes()).as_flattened());
    }

    pub(crate) fn write(&mut self, fd: u64, text: &str) -> Result<u64, Step> {
        self.put(DATA, text.as_bytes());
        self.vectors(text.len() as u64);
        self.ask("fd_write", &[fd, VECTORS, 2])
    }

    pub(crate) fn read(&mut self, fd: u64, length: u64) -> Result<String, Step> {
        self.vectors(length);
        self.ask("fd_read", &[fd, VECTORS, 2]).map(|length| self.text(DATA, length))
    }

    /// Waits for a descriptor to be readable. Returns the events' user data: the descriptor, or 0 for the timeout.
    pub(crate) fn poll(&mut self, fd: u64, timeout_ns: u64) -> Result<Vec<u64>, Step> {
        let subscriptions = [fd, 1, fd, 0, 0, 0, 0, 0, 1, timeout_ns, 0, 0];
        self.put(VECTORS, subscriptions.map(u64::to_le_bytes).as_flattened());
        let count = self.ask("poll_oneoff", &[VECTORS, DATA, 2])?;
        Ok((0..count).map(|index| self.number(DATA + 32 * index)).collect())
    }
}
