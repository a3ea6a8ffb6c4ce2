//! Instruments a WebAssembly module so that its call stack can be saved to memory and rebuilt in another instance.
//!
//! The technique is the same as in Binaryen's Asyncify. To **unwind**, a host function sets
//! [`ACTIVE`] and returns. Each function on the stack then pushes its live values and the number of
//! its call site to [`STACK`], and returns too. To **rewind**, the host calls the entry point with
//! [`ACTIVE`] still set. Each function jumps to its call site, pops its values and repeats the
//! call, until the same host function runs and clears the flag.
//!
//! Only functions that can reach a blocking import are rewritten (`reach.rs`). They test the flag
//! on entry, after each call that may block, and at the top of each loop around such a call.

mod body;
mod liveness;
mod module;
mod reach;
mod rewrite;
mod sections;

use thiserror::Error;
use wasmparser::{BinaryReaderError, WasmFeatures};

/// The exported `i32` global that is 1 during unwinding and rewinding.
pub const ACTIVE: &str = "quorate:active";
/// The exported memory that holds the saved stack, from [`TOP`] to its end.
pub const STACK: &str = "quorate:stack";
/// The exported `i32` global with the address of the outermost saved frame.
pub const TOP: &str = "quorate:top";
/// The prefix under which the module's own mutable globals are exported.
pub const GLOBAL_PREFIX: &str = "quorate:global:";

/// The features that a module may use. All are deterministic on the same machine code.
pub const FEATURES: WasmFeatures = WasmFeatures::WASM2
    .difference(WasmFeatures::GC_TYPES)
    .union(WasmFeatures::TAIL_CALL)
    .union(WasmFeatures::EXTENDED_CONST);

/// Why a module was not instrumented.
#[derive(Debug, Error)]
pub enum Error {
    /// The module is malformed, or uses more than [`FEATURES`].
    #[error("{0}")]
    Invalid(#[from] BinaryReaderError),
    /// The module can run as it is, but has state that cannot be saved.
    #[error("{0}")]
    Unsupported(&'static str),
}

/// Validates a module against [`FEATURES`].
pub fn validate(wasm: &[u8]) -> Result<(), BinaryReaderError> {
    wasmparser::Validator::new_with_features(FEATURES).validate_all(wasm).map(drop)
}

/// Whether a module imports something of this name.
pub fn imports(wasm: &[u8], name: &str) -> bool {
    wasmparser::Parser::new(0).parse_all(wasm).map_while(Result::ok).any(|payload| {
        let wasmparser::Payload::ImportSection(section) = payload else { return false };
        section.into_imports().map_while(Result::ok).any(|import| import.name == name)
    })
}

/// Returns a module that can unwind from every imported function whose name satisfies `blocks`.
pub fn instrument(wasm: &[u8], blocks: &dyn Fn(&str) -> bool) -> Result<Vec<u8>, Error> {
    validate(wasm)?;
    let (module, validators) = module::Module::parse(wasm)?;
    let reach = reach::Reach::find(&module, blocks)?;
    let mut code = wasm_encoder::CodeSection::new();
    for (source, validator) in module.bodies.iter().zip(validators) {
        if reach.function_blocks(validator.index) {
            let body = body::Body::parse(&module, &reach, source, validator)?;
            code.function(&rewrite::rewrite(&body, module.added_globals()));
        } else {
            code.raw(source.as_bytes());
        }
    }
    sections::assemble(&module, &code)
}
