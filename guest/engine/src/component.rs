//! Runs a component for WASI preview 2 as its one core module. The rest of a component only connects
//! that module to its imports, which the kernel serves directly.

use quorate_kernel::{FUNCTIONS, Function, Returns};
use wasmparser::{BinaryReader, BinaryReaderError, Parser, Payload};
use wasmtime::{Caller, FuncType, Linker, Module, Result, Val, ValType};

use crate::failure::Failure;
use crate::host::{Host, ImportProperties, host_call};

const HEADER_BYTES: usize = 8;
const CORE_MODULE_SECTION: u8 = 1;

/// The functions in which a guest waits.
pub(crate) const WAITS: [&str; 4] = [
    "poll",
    "[method]pollable.block",
    "[method]input-stream.blocking-read",
    "[method]output-stream.blocking-write-and-flush",
];

/// Returns the core modules that define a memory.
pub(crate) fn main_modules(component: &[u8]) -> Result<Vec<&[u8]>, BinaryReaderError> {
    let mut reader = BinaryReader::new(component, 0);
    let mut modules = Vec::new();
    reader.read_bytes(HEADER_BYTES)?;
    while !reader.eof() {
        let id = reader.read_u8()?;
        let length = reader.read_var_u32()?;
        let section = reader.read_bytes(length as usize)?;
        let mut payloads = Parser::new(0).parse_all(section).map_while(Result::ok);
        if id == CORE_MODULE_SECTION && payloads.any(|it| matches!(it, Payload::MemorySection(_))) {
            modules.push(section);
        }
    }
    Ok(modules)
}

/// The export that runs the program. That of preview 2 returns 0 for success.
pub(crate) fn entry_point(module: &Module) -> Option<&str> {
    let fits = |name: &str, main: &FuncType| match &main.results().collect::<Vec<_>>()[..] {
        [] => name == "_start",
        [ValType::I32] => name.starts_with("wasi:cli/run@0.2.") && name.ends_with("#run"),
        _ => false,
    };
    let mut exports = module.exports();
    exports
        .find(|it| {
            it.ty().func().is_some_and(|main| main.params().len() == 0 && fits(it.name(), main))
        })
        .map(|it| it.name())
}

/// Defines the known imports of any version 0.2.x.
pub(crate) fn define(linker: &mut Linker<Host>, module: &Module) -> Result<()> {
    linker.allow_shadowing(true);
    for import in module.imports() {
        let from = import.module();
        let name = import.name();
        let Some((interface, _)) = from.strip_prefix("wasi:").and_then(|it| it.split_once("@0.2."))
        else {
            continue;
        };
        if let Some(function) =
            FUNCTIONS.iter().find(|it| (it.interface, it.name) == (interface, name))
        {
            define_function(linker, from, function)?;
        } else if let ("sockets/udp", Some(signature)) = (interface, import.ty().func()) {
            // libc imports these functions, but cannot create the UDP socket that they need.
            let refusal = Failure::Trap("it used UDP, which is not supported".into());
            linker.func_new(from, name, signature.clone(), move |_, _, _| {
                Err(refusal.clone().into())
            })?;
        }
    }
    Ok(())
}

fn define_function(
    linker: &mut Linker<Host>,
    from: &str,
    function: &'static Function,
) -> Result<()> {
    let parameters =
        function.parameters.chars().map(|it| if it == 'i' { ValType::I32 } else { ValType::I64 });
    let result = match function.returns {
        Returns::I32 => Some(ValType::I32),
        Returns::I64 => Some(ValType::I64),
        _ => None,
    };
    let signature = FuncType::new(linker.engine(), parameters, result);
    let traits = ImportProperties {
        unwinds: WAITS.contains(&function.name),
        reads_clock: function.name == "now",
    };
    let call = move |mut caller: Caller<'_, Host>, values: &[Val], results: &mut [Val]| {
        let mut arguments = [0; Function::PARAMETERS_MAX];
        for (argument, value) in arguments.iter_mut().zip(values) {
            *argument =
                value.i32().map_or_else(|| value.unwrap_i64() as u64, |it| (it as u32).into());
        }
        let value = host_call(&mut caller, traits, |kernel, memory| {
            function.attempt(kernel, memory, &arguments[..values.len()])
        })?;
        results.fill(if function.returns == Returns::I64 {
            Val::I64(value as i64)
        } else {
            Val::I32(value as i32)
        });
        Ok(())
    };
    linker.func_new(from, function.name, signature, call).map(drop)
}
