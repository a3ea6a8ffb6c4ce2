//! `wasi:cli`, `wasi:clocks` and `wasi:random`.

use super::handles::{Handle, Pollable};
use super::{Value, allocate, datetime, put_list, put_text};
use crate::abi::{Memory, Outcome};
use crate::descriptors::{Descriptor, Object};
use crate::kernel::Kernel;
use crate::random::fill;

/// Writes a list of `count` items, which consist of these strings.
fn put_texts(
    kernel: &mut Kernel,
    memory: &mut Memory,
    out: u64,
    texts: &[String],
    count: usize,
) -> Outcome {
    let list = allocate(kernel, 4, 8 * texts.len() as u64)?;
    for (text, at) in texts.iter().zip((list..).step_by(8)) {
        put_text(kernel, memory, at, text.as_bytes())?;
    }
    memory.put_u32s(out, [list, count as u64])
}

pub(super) fn arguments(kernel: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    let texts = kernel.setup.args.clone();
    put_texts(kernel, memory, out, &texts, texts.len())
}

pub(super) fn environment(kernel: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    let pairs = kernel.setup.env.iter().filter_map(|variable| variable.split_once('='));
    let texts: Vec<String> = pairs.flat_map(|(name, value)| [name.into(), value.into()]).collect();
    put_texts(kernel, memory, out, &texts, texts.len() / 2)
}

pub(super) fn initial_directory(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [out]: [u64; 1],
) -> Outcome {
    put_text(kernel, memory, out + 4, b"/")?;
    memory.put(out, &[1])
}

pub(super) fn console(kernel: &mut Kernel, _: &mut Memory, []: [u64; 0]) -> Value {
    Ok(kernel.handles.add(Handle::Stream(Descriptor::stream(Object::Console, 0)))?)
}

pub(super) fn capability(kernel: &mut Kernel, _: &mut Memory, []: [u64; 0]) -> Value {
    Ok(kernel.handles.add(Handle::Capability)?)
}

/// The console counts as a terminal, so that libc flushes each line.
pub(super) fn terminal(kernel: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    memory.put_u32s(out, [1, kernel.handles.add(Handle::Capability)?])
}

pub(super) fn monotonic_time(kernel: &mut Kernel, _: &mut Memory, []: [u64; 0]) -> Value {
    Ok(kernel.read_clock())
}

pub(super) fn monotonic_resolution(_: &mut Kernel, _: &mut Memory, []: [u64; 0]) -> Value {
    Ok(1)
}

pub(super) fn timer_at(kernel: &mut Kernel, _: &mut Memory, [due_ns]: [u64; 1]) -> Value {
    Ok(kernel.handles.add(Handle::Pollable(Pollable::Timer(due_ns)))?)
}

pub(super) fn timer_after(kernel: &mut Kernel, memory: &mut Memory, [ns]: [u64; 1]) -> Value {
    timer_at(kernel, memory, [kernel.now_ns.saturating_add(ns)])
}

pub(super) fn wall_time(kernel: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    kernel.read_clock();
    memory.put_u64s(out, datetime(kernel.unix_ns()))
}

pub(super) fn wall_resolution(_: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    memory.put_u64s(out, datetime(1))
}

pub(super) fn random_bytes(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [length, out]: [u64; 2],
) -> Outcome {
    put_list(kernel, memory, out, length)
        .map(|list| fill(&kernel.setup.origin.seed, &mut kernel.random_blocks, list))
}

pub(super) fn random_number(kernel: &mut Kernel, _: &mut Memory, []: [u64; 0]) -> Value {
    let mut bytes = [0; 8];
    fill(&kernel.setup.origin.seed, &mut kernel.random_blocks, &mut bytes);
    Ok(u64::from_le_bytes(bytes))
}

pub(super) fn random_seed(kernel: &mut Kernel, memory: &mut Memory, [out]: [u64; 1]) -> Outcome {
    crate::calls::process::random(kernel, memory, [out, 16])
}
