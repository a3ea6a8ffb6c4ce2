//! Arguments, environment, clocks, random numbers and exit.

use crate::abi::{Errno, Memory, Outcome, Stop};
use crate::kernel::Kernel;

pub(super) fn args(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [pointers, text]: [u64; 2],
) -> Outcome {
    put_strings(&kernel.setup.args, memory, pointers, text)
}

pub(super) fn args_sizes(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [count, bytes]: [u64; 2],
) -> Outcome {
    put_sizes(&kernel.setup.args, memory, count, bytes)
}

pub(super) fn environment(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [pointers, text]: [u64; 2],
) -> Outcome {
    put_strings(&kernel.setup.env, memory, pointers, text)
}

pub(super) fn environment_sizes(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [count, bytes]: [u64; 2],
) -> Outcome {
    put_sizes(&kernel.setup.env, memory, count, bytes)
}

fn put_strings(strings: &[String], memory: &mut Memory, pointers: u64, mut text: u64) -> Outcome {
    for (string, pointer) in strings.iter().zip((pointers..).step_by(4)) {
        memory.put_u32(pointer, text)?;
        memory.put(text, &[string.as_bytes(), &[0]].concat())?;
        text += string.len() as u64 + 1;
    }
    Ok(())
}

fn put_sizes(strings: &[String], memory: &mut Memory, count: u64, bytes: u64) -> Outcome {
    memory.put_u32(count, strings.len() as u64)?;
    memory.put_u32(bytes, strings.iter().map(|string| string.len() as u64 + 1).sum())
}

/// Returns the value that a clock had when the guest started. The CPU clocks track the monotonic
/// clock.
pub(super) fn clock_origin(kernel: &Kernel, clock: u64) -> Result<u64, Errno> {
    match clock {
        0 => Ok(kernel.setup.origin.unix_ns),
        1..=3 => Ok(0),
        _ => Err(Errno::Invalid),
    }
}

pub(super) fn clock_resolution(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [clock, out]: [u64; 2],
) -> Outcome {
    clock_origin(kernel, clock)?;
    memory.put_u64s(out, [1])
}

pub(super) fn clock_time(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [clock, _, out]: [u64; 3],
) -> Outcome {
    memory.put_u64s(out, [clock_origin(kernel, clock)?.saturating_add(kernel.read_clock())])
}

pub(crate) fn random(kernel: &mut Kernel, memory: &mut Memory, [at, length]: [u64; 2]) -> Outcome {
    let out = memory.slice_mut(at, length)?;
    crate::random::fill(&kernel.setup.origin.seed, &mut kernel.random_blocks, out);
    Ok(())
}

pub(super) fn yield_turn(kernel: &mut Kernel, _: &mut Memory, []: [u64; 0]) -> Outcome {
    if kernel.attempt.waiting_since_ns.is_some() { Ok(()) } else { Err(Stop::Wait(0)) }
}

pub(crate) fn exit(_: &mut Kernel, _: &mut Memory, [code]: [u64; 1]) -> Outcome {
    Err(Stop::Exit(code as u32))
}
