//! Links a module to the kernel's calls. Nothing else can be imported, so a guest has no other
//! access to the host.

use quorate_guests::Abi;
use quorate_kernel::{CALLS, Call};
use wasmtime::{Caller, InstancePre, Linker, Module, Result};

use crate::component;
use crate::host::{Host, ImportProperties, host_call};

const WASI: &str = "wasi_snapshot_preview1";

/// The calls in which a module can be captured. Nearly every function can reach `fd_write`, through
/// a panic or a log message, and would have to be instrumented. So that call is included only if the
/// module has no way to make a socket non-blocking.
pub(crate) fn capture_calls(wasm: &[u8], abi: Abi) -> Vec<&'static str> {
    let blocks_in_write = abi == Abi::V2 && !quorate_unwind::imports(wasm, "fd_fdstat_set_flags");
    let waits = ["poll_oneoff", "sock_accept", "sock_recv", "sock_send", "fd_read", "sched_yield"];
    waits.into_iter().chain(component::WAITS).chain(blocks_in_write.then_some("fd_write")).collect()
}

pub(crate) fn link(module: &Module, capture_calls: &[&str]) -> Result<InstancePre<Host>> {
    let mut linker = Linker::new(module.engine());
    CALLS
        .iter()
        .try_for_each(|call| define(&mut linker, call, capture_calls.contains(&call.name)))?;
    component::define(&mut linker, module)?;
    linker.instantiate_pre(module)
}

fn serve(
    caller: &mut Caller<'_, Host>,
    call: &Call,
    traits: ImportProperties,
    arguments: &[u64],
) -> Result<u32> {
    Ok(host_call(caller, traits, |kernel, memory| call.attempt(kernel, memory, arguments))? as u32)
}

fn define(linker: &mut Linker<Host>, call: &'static Call, unwinds: bool) -> Result<()> {
    let traits = ImportProperties { unwinds, reads_clock: call.name == "clock_time_get" };
    macro_rules! typed {
        ($($name:ident: $ty:ty),*) => {
            linker.func_wrap(WASI, call.name, move |mut caller: Caller<'_, Host>, $($name: $ty),*| {
                serve(&mut caller, call, traits, &[$($name.into()),*])
            })
        };
    }
    let exit = move |mut caller: Caller<'_, Host>, code: u32| {
        serve(&mut caller, call, traits, &[code.into()]).map(drop)
    };
    match call.parameters {
        _ if call.name == "proc_exit" => linker.func_wrap(WASI, call.name, exit),
        "" => typed!(),
        "i" => typed!(a: u32),
        "iI" => typed!(a: u32, b: u64),
        "ii" => typed!(a: u32, b: u32),
        "iII" => typed!(a: u32, b: u64, c: u64),
        "iIi" => typed!(a: u32, b: u64, c: u32),
        "iii" => typed!(a: u32, b: u32, c: u32),
        "iIIi" => typed!(a: u32, b: u64, c: u64, d: u32),
        "iIii" => typed!(a: u32, b: u64, c: u32, d: u32),
        "iiii" => typed!(a: u32, b: u32, c: u32, d: u32),
        "iiiIi" => typed!(a: u32, b: u32, c: u32, d: u64, e: u32),
        "iiiii" => typed!(a: u32, b: u32, c: u32, d: u32, e: u32),
        "iiiiii" => typed!(a: u32, b: u32, c: u32, d: u32, e: u32, f: u32),
        "iiiiIIi" => typed!(a: u32, b: u32, c: u32, d: u32, e: u64, f: u64, g: u32),
        "iiiiiii" => typed!(a: u32, b: u32, c: u32, d: u32, e: u32, f: u32, g: u32),
        "iiiiiIIii" => {
            typed!(a: u32, b: u32, c: u32, d: u32, e: u32, f: u64, g: u64, h: u32, i: u32)
        }
        other => unreachable!("no call has the parameters {other}"),
    }?;
    Ok(())
}
