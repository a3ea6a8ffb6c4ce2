//! Checks, instruments and compiles a module.

use std::borrow::Cow;
use std::path::Path;

use bytes::Bytes;
use quorate_guests::Abi;
use quorate_machine::{Hypervisor, Output};
use wasmtime::{Config, Engine, ExternType, InstancePre, Memory, Module, Store, WasmFeatures};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::failure::{Exit, Failure, one_line};
use crate::host::Host;
use crate::recorder::Recorder;
use crate::recording::Start;
use crate::{cache, component, guest, imports};

/// The native stack that a guest may use. The calling thread needs a little more.
const STACK_BYTES: usize = 1 << 20;

/// A compiled module.
pub struct Program {
    source: Bytes,
    linked: InstancePre<Host>,
    /// Identifies the instrumented module. A captured state can only be restored into the same
    /// module.
    layout: u64,
    obstacle: Option<&'static str>,
}

/// A guest that has ended.
pub struct Ending {
    /// The guest's outputs since the last pause.
    pub outputs: Vec<Output>,
    /// Why the guest ended.
    pub result: Result<Exit, Failure>,
    pub(crate) store: Option<Store<Host>>,
    pub(crate) memory: Option<Memory>,
}

impl Ending {
    /// The guest's memory as it was at the end.
    pub fn memory(&self) -> &[u8] {
        self.memory.zip(self.store.as_ref()).map_or(&[], |(memory, store)| memory.data(store))
    }
}

impl Program {
    /// Compiles a module in the binary or the text format, instrumented for capture if possible.
    pub fn compile(module: &[u8], abi: Abi, cache: Option<&Path>) -> Result<Self, Failure> {
        let source = binary(module)?;
        let calls = imports::capture_calls(&source, abi);
        match quorate_unwind::instrument(&source, &|call| calls.contains(&call)) {
            Ok(wasm) => Self::build(&source, &wasm, Ok(&calls), cache),
            Err(quorate_unwind::Error::Unsupported(why)) => {
                Self::build(&source, &source, Err(why), cache)
            }
            Err(invalid) => Err(rejected(&invalid)),
        }
    }

    /// Compiles a module without instrumentation. The resulting guest cannot be captured.
    pub fn compile_plain(module: &[u8], cache: Option<&Path>) -> Result<Self, Failure> {
        let source = binary(module)?;
        quorate_unwind::validate(&source).map_err(|error| rejected(&error))?;
        Self::build(&source, &source, Err("it is not instrumented"), cache)
    }

    fn build(
        source: &[u8],
        wasm: &[u8],
        capture_calls: Result<&[&str], &'static str>,
        cache: Option<&Path>,
    ) -> Result<Self, Failure> {
        let module = cache::compile(&engine()?, wasm, cache)?;
        let obstacle = capture_calls.err();
        let linked = imports::link(&module, capture_calls.unwrap_or_default())
            .map_err(|error| rejected(&error))?;
        check_exports(&module)?;
        Ok(Self { source: Bytes::copy_from_slice(source), linked, layout: xxh3_64(wasm), obstacle })
    }

    /// Hashes the module and its machine code. Replicas must agree on this hash, or their NaN bits
    /// and stack limits may differ.
    pub fn code_hash(&self) -> u64 {
        xxh3_64_with_seed(self.linked.module().text(), self.layout)
    }

    /// Whether a running guest can be captured while it waits.
    pub fn can_capture(&self) -> bool {
        self.obstacle.is_none()
    }

    /// The reason why the guest cannot be captured, if any.
    pub fn capture_obstacle(&self) -> Option<&'static str> {
        self.obstacle
    }

    /// Runs a guest on this thread until it ends, and records it to the given file.
    pub fn run(
        &self,
        start: Start,
        record: Option<&Path>,
        hypervisor: Box<dyn Hypervisor>,
    ) -> Ending {
        let recorder = record.map(|path| Recorder::start(path, self.source.clone(), start.clone()));
        let layout = self.can_capture().then_some(self.layout);
        guest::run(&self.linked, layout, start, recorder, hypervisor).unwrap_or_else(|failure| {
            Ending { outputs: Vec::new(), result: Err(failure), store: None, memory: None }
        })
    }
}

fn engine() -> wasmtime::Result<Engine> {
    let mut config = Config::new();
    // An explicit target turns off the detection of CPU features, so all hosts of one architecture get the same code.
    config.target(&format!("{}-unknown-linux-gnu", std::env::consts::ARCH))?;
    config.wasm_features(WasmFeatures::all(), false);
    config.wasm_features(quorate_unwind::FEATURES | WasmFeatures::MULTI_MEMORY, true);
    config.max_wasm_stack(STACK_BYTES).native_unwind_info(false).generate_address_map(false);
    Engine::new(&config)
}

fn binary(module: &[u8]) -> Result<Cow<'_, [u8]>, Failure> {
    let module = module.strip_prefix("\u{feff}".as_bytes()).unwrap_or(module);
    match module.trim_ascii_start() {
        [0, b'a', b's', b'm', _, _, 1, 0, ..] => {
            match component::main_modules(module).map_err(|error| rejected(&error))?[..] {
                [main] => Ok(main.into()),
                _ => Err(rejected(
                    &"it is a component that does not consist of one program; composed components are not supported",
                )),
            }
        }
        [0, b'a', b's', b'm', ..] | [b'(' | b';', ..] => {
            wat::parse_bytes(module).map_err(|error| rejected(&error))
        }
        [0x7f, b'E', b'L', b'F', ..] => Err(rejected(&"it is a native program")),
        _ => Err(rejected(&"it is not WebAssembly")),
    }
}

fn check_exports(module: &Module) -> Result<(), Failure> {
    match (component::entry_point(module), module.get_export("memory")) {
        (Some(_), Some(ExternType::Memory(_))) => Ok(()),
        _ => Err(rejected(&"it must export `memory`, and a function `_start` or `wasi:cli/run`")),
    }
}

fn rejected(reason: &dyn std::fmt::Display) -> Failure {
    Failure::Module(one_line(reason))
}
