//! Assembles the instrumented module. Everything new is appended, so existing indexes stay valid.

use wasm_encoder::{
    CodeSection, ConstExpr, Encode, ExportKind, GlobalType, MemoryType, RawSection, SectionId,
    ValType,
};
use wasmparser::BinaryReader;

use crate::module::{Module, STACK_MEMORY};
use crate::{ACTIVE, Error, GLOBAL_PREFIX, STACK, TOP};

/// The size of the memory for saved stacks. At 64 MiB, it is far more than the engine's native
/// stack can fill. Untouched pages cost nothing.
const STACK_PAGES: u64 = 1024;

const MEMORY: u8 = SectionId::Memory as u8;
const GLOBAL: u8 = SectionId::Global as u8;
const EXPORT: u8 = SectionId::Export as u8;
const CODE: u8 = SectionId::Code as u8;

pub(crate) fn assemble(module: &Module<'_>, code: &CodeSection) -> Result<Vec<u8>, Error> {
    let mut out = wasm_encoder::Module::new();
    for &(id, data) in &module.sections {
        match id {
            // The memory, global and export sections are adjacent, and only the memory section is
            // guaranteed to exist.
            MEMORY => {
                for (id, items) in
                    [(MEMORY, memory()), (GLOBAL, globals()), (EXPORT, exports(module))]
                {
                    out.section(&RawSection { id, data: &extended(module, id, &items)? });
                }
            }
            GLOBAL | EXPORT => {}
            CODE => _ = out.section(code),
            _ => _ = out.section(&RawSection { id, data }),
        }
    }
    Ok(out.finish())
}

/// Returns a section's content with `items` appended.
fn extended(module: &Module<'_>, id: u8, items: &[Vec<u8>]) -> Result<Vec<u8>, Error> {
    let old = module
        .sections
        .iter()
        .find(|section| section.0 == id)
        .map_or(&[0][..], |section| section.1);
    let mut reader = BinaryReader::new(old, 0);
    let count = reader.read_var_u32()? + items.len() as u32;
    Ok([&encoded(&[&count]), &old[reader.current_position()..], &items.concat()].concat())
}

fn encoded(fields: &[&dyn Encode]) -> Vec<u8> {
    let mut bytes = Vec::new();
    fields.iter().for_each(|field| field.encode(&mut bytes));
    bytes
}

fn memory() -> Vec<Vec<u8>> {
    let minimum = STACK_PAGES;
    let maximum = Some(STACK_PAGES);
    let ty = MemoryType { minimum, maximum, memory64: false, shared: false, page_size_log2: None };
    vec![encoded(&[&ty])]
}

/// Encodes the added globals, in the field order of `AddedGlobals`.
fn globals() -> Vec<Vec<u8>> {
    let ty = GlobalType { val_type: ValType::I32, mutable: true, shared: false };
    [0, (STACK_PAGES << 16) as i32, 0]
        .map(|value| encoded(&[&ty, &ConstExpr::i32_const(value)]))
        .into()
}

fn exports(module: &Module<'_>) -> Vec<Vec<u8>> {
    let export = |name: &str, kind: ExportKind, index: u32| encoded(&[&name, &kind, &index]);
    let added = module.added_globals();
    let mut exports = vec![
        export(STACK, ExportKind::Memory, STACK_MEMORY),
        export(ACTIVE, ExportKind::Global, added.active),
        export(TOP, ExportKind::Global, added.top),
    ];
    for (index, _) in (0..).zip(&module.globals).filter(|(_, global)| global.mutable) {
        exports.push(export(&format!("{GLOBAL_PREFIX}{index}"), ExportKind::Global, index));
    }
    exports
}
