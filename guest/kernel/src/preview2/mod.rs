//! WASI 0.2 (preview 2), as a component's core module imports it through the canonical ABI.
//!
//! The kernel serves these imports itself, so no adapter lies between it and the module, and a guest
//! is captured as in preview 1. A function whose result needs more than one value writes it to the
//! address in its last argument.

mod filesystem;
mod handles;
mod io;
mod process;
mod sockets;
mod table;

use crate::abi::{Errno, Memory, Outcome, Stop};
use crate::kernel::{Kernel, Step};
use handles::Handle;
pub(crate) use handles::Handles;
pub use table::FUNCTIONS;

/// The outcome of a function that returns one value.
type Value = Result<u64, Stop>;

/// What a function returns. For a `result`, the number is the offset of its payload, and the handler
/// gets the payload's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Returns {
    /// Nothing, or only what it writes to memory.
    Nothing,
    /// A 32-bit value.
    I32,
    /// A 64-bit value.
    I64,
    /// A result with the `error-code` of `wasi:filesystem`.
    File(u64),
    /// A result with the `error-code` of `wasi:sockets`.
    Socket(u64),
    /// A result with a `stream-error`.
    Stream(u64),
}

/// A function of WASI 0.2.
pub struct Function {
    /// The interface, without `wasi:` and the version.
    pub interface: &'static str,
    /// The function's name.
    pub name: &'static str,
    /// The parameter types: `i` for 32 bits, `I` for 64.
    pub parameters: &'static str,
    /// The result type.
    pub returns: Returns,
    handler: fn(&mut Kernel, &mut Memory<'_>, &[u64]) -> Value,
}

impl Function {
    /// The maximum number of parameters.
    pub const PARAMETERS_MAX: usize = 16;

    /// Attempts the call, with one zero-extended argument for each parameter.
    pub fn attempt(&self, kernel: &mut Kernel, memory: &mut [u8], arguments: &[u64]) -> Step {
        let mut value = 0;
        kernel.attempt.allocations_used = 0;
        match kernel
            .step(|kernel| self.call(kernel, &mut Memory(memory), arguments).map(|it| value = it))
        {
            Step::Return(0) => Step::Value(value),
            Step::Return(_) => Step::Trap(self.name),
            other => other,
        }
    }

    fn call(&self, kernel: &mut Kernel, memory: &mut Memory, arguments: &[u64]) -> Value {
        let (Returns::File(offset) | Returns::Socket(offset) | Returns::Stream(offset)) =
            self.returns
        else {
            return (self.handler)(kernel, memory, arguments);
        };
        let mut shifted = [0; Self::PARAMETERS_MAX];
        let last = arguments.len() - 1;
        shifted[..=last].copy_from_slice(arguments);
        shifted[last] += offset;
        let has_failed = match (self.handler)(kernel, memory, &shifted[..=last]) {
            Err(Stop::Failed(errno)) if errno != Errno::Fault => {
                self.put_error(kernel, memory, shifted[last], errno).map(|()| true)?
            }
            other => other.map(|_| false)?,
        };
        memory.put(arguments[last], &[has_failed.into()]).map(|()| 0)
    }

    fn put_error(
        &self,
        kernel: &mut Kernel,
        memory: &mut Memory,
        out: u64,
        errno: Errno,
    ) -> Outcome {
        const CLOSED: u8 = 1;
        match self.returns {
            Returns::File(_) => memory.put(out, &[filesystem::error_code(errno)]),
            Returns::Socket(_) => memory.put(out, &[sockets::error_code(errno)]),
            _ if errno == Errno::BrokenPipe => memory.put(out, &[CLOSED]),
            _ => memory.put_u32s(
                out,
                [0, kernel.handles.add(Handle::Error(filesystem::error_code(errno)))?],
            ),
        }
    }
}

/// Returns guest memory for a list. The call starts again after each allocation, so it must allocate
/// before it changes anything in the kernel.
fn allocate(kernel: &mut Kernel, align: u32, bytes: u64) -> Value {
    if bytes == 0 {
        return Ok(align.into());
    }
    let attempt = &mut kernel.attempt;
    let bytes = u32::try_from(bytes).map_err(|_| Errno::Fault)?;
    attempt.allocations_used += 1;
    attempt
        .allocations
        .get(attempt.allocations_used - 1)
        .copied()
        .ok_or(Stop::Allocate(align, bytes))
}

/// Allocates a byte list, writes its address and length to `out`, and returns its bytes.
fn put_list<'m>(
    kernel: &mut Kernel,
    memory: &'m mut Memory,
    out: u64,
    length: u64,
) -> Result<&'m mut [u8], Stop> {
    let at = allocate(kernel, 1, length)?;
    memory.put_u32s(out, [at, length])?;
    Ok(memory.slice_mut(at, length)?)
}

fn put_text(kernel: &mut Kernel, memory: &mut Memory, out: u64, text: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(text);
    put_list(kernel, memory, out, text.len() as u64)
        .map(|list| list.copy_from_slice(text.as_bytes()))
}

/// The fields of a `datetime`.
fn datetime(ns: u64) -> [u64; 2] {
    [ns / SECOND_NS, ns % SECOND_NS]
}

const SECOND_NS: u64 = 1_000_000_000;
