//! The ways in which a guest ends. Each failure is one line that names the cause.

use quorate_contracts::Malformed;
use thiserror::Error;
use wasmtime::{Trap, WasmBacktrace};

/// The functions through which C and Rust report a failure.
const RUNTIME: [&str; 4] = ["abort", "core::", "std::", "__rust"];

/// How a guest ended without a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Exit {
    /// The guest exited, or returned from `main`.
    #[error("the guest exited with code {0}")]
    Code(u32),
    /// The hypervisor halted the guest.
    #[error("the guest was halted")]
    Halted,
}

impl Exit {
    /// The reason that the registry records.
    pub fn reason(self) -> String {
        match self {
            Self::Code(0) | Self::Halted => quorate_guests::EXITED_WELL.into(),
            Self::Code(code) => format!("it exited with code {code}"),
        }
    }
}

/// Why a guest could not start or continue.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Failure {
    /// The module cannot run as a guest.
    #[error(
        "the module cannot run as a guest: {0}. Build a command for wasm32-wasip1 or wasm32-wasip2, without threads"
    )]
    Module(String),
    /// The guest trapped.
    #[error("the guest crashed: {0}")]
    Trap(String),
    /// The guest's memory would exceed its limit.
    #[error("the guest asked for {} MiB of memory, and its limit is {} MiB. Raise --memory if it needs more", wanted.div_ceil(1 << 20), limit >> 20)]
    Memory {
        /// The requested size, in bytes.
        wanted: u64,
        /// The memory limit, in bytes.
        limit: u64,
    },
    /// The guest's execution diverged from the log.
    #[error(
        "replay diverged: the log continues at host call {logged}, but the guest is at {reached}"
    )]
    Diverged {
        /// The host call at which the log's next turn begins.
        logged: u64,
        /// The host call at which the guest paused.
        reached: u64,
    },
    /// A captured state or a recording cannot be used.
    #[error("cannot load the saved guest: {}", .0.0)]
    Unreadable(#[from] Malformed),
    /// The host lacks a resource.
    #[error("this host cannot run the guest: {0}")]
    Host(String),
}

impl From<wasmtime::Error> for Failure {
    fn from(error: wasmtime::Error) -> Self {
        if let Some(failure) = error.downcast_ref::<Self>() {
            return failure.clone();
        }
        let Some(trap) = error.downcast_ref::<Trap>() else { return Self::Host(one_line(&error)) };
        let cause = match trap {
            Trap::UnreachableCodeReached => "it aborted or panicked".to_owned(),
            other => other.to_string().replace("wasm trap: ", ""),
        };
        Self::Trap(cause + &error.downcast_ref().map(functions).unwrap_or_default())
    }
}

/// The innermost functions on the stack, excluding those that only report a panic. Their names come
/// from the module, so they are shortened and escaped.
fn functions(backtrace: &WasmBacktrace) -> String {
    let names = backtrace.frames().iter().map(|frame| match frame.func_name() {
        Some(name) => {
            format!("{:#}", rustc_demangle::demangle(name)).escape_debug().take(80).collect()
        }
        None => format!("function {}", frame.func_index()),
    });
    let mut names: Vec<String> = names.collect();
    let is_own = |name: &String| !RUNTIME.iter().any(|prefix| name.starts_with(prefix));
    names.drain(..names.iter().position(is_own).unwrap_or(0));
    names.dedup();
    names.truncate(4);
    format!(", in {}", names.join(" < "))
}

pub(crate) fn one_line(error: &dyn std::fmt::Display) -> String {
    let text = format!("{error:#}").split_whitespace().collect::<Vec<_>>().join(" ");
    text.chars().filter(|character| !character.is_control()).take(400).collect()
}
