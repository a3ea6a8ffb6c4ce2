//! The parts of a module that instrumentation needs.

use wasmparser::{
    ConstExpr, Element, ElementItems, FuncToValidate, FuncType, FunctionBody, GlobalType, Import,
    Operator, Parser, Payload, TypeRef, ValidPayload, Validator, ValidatorResources,
};

use crate::{Error, FEATURES};

pub(crate) type BodyValidator = FuncToValidate<ValidatorResources>;

/// The index of the memory for saved stacks. A guest has exactly one memory of its own.
pub(crate) const STACK_MEMORY: u32 = 1;

#[derive(Default)]
pub(crate) struct Module<'a> {
    pub(crate) wasm: &'a [u8],
    /// The id and content of each section that is kept.
    pub(crate) sections: Vec<(u8, &'a [u8])>,
    pub(crate) types: Vec<FuncType>,
    /// The names of the imported functions, which have the lowest indexes.
    pub(crate) imports: Vec<&'a str>,
    /// The type index of each function.
    pub(crate) functions: Vec<u32>,
    /// The functions that appear in a table.
    pub(crate) indirect: Vec<u32>,
    pub(crate) globals: Vec<GlobalType>,
    pub(crate) bodies: Vec<FunctionBody<'a>>,
    memories: u32,
}

/// The indexes of the globals that instrumentation adds.
#[derive(Clone, Copy)]
pub(crate) struct AddedGlobals {
    pub(crate) active: u32,
    pub(crate) top: u32,
    /// The call site that the current function is unwinding from or rewinding to.
    pub(crate) site: u32,
}

impl<'a> Module<'a> {
    pub(crate) fn parse(wasm: &'a [u8]) -> Result<(Self, Vec<BodyValidator>), Error> {
        let mut module = Self { wasm, ..Self::default() };
        let mut validator = Validator::new_with_features(FEATURES);
        let mut validators = Vec::new();
        for payload in Parser::new(0).parse_all(wasm) {
            let payload = payload?;
            if let ValidPayload::Func(function, body) = validator.payload(&payload)? {
                validators.push(function);
                module.bodies.push(body);
            }
            module.add(payload)?;
        }
        if module.memories != 1 {
            return Err(Error::Unsupported("it has no memory"));
        }
        if module.globals.iter().any(|global| global.content_type.is_reference_type()) {
            return Err(Error::Unsupported("a global holds a reference"));
        }
        Ok((module, validators))
    }

    pub(crate) fn signature(&self, function: u32) -> &FuncType {
        &self.types[self.functions[function as usize] as usize]
    }

    pub(crate) fn is_import(&self, function: u32) -> bool {
        (function as usize) < self.imports.len()
    }

    pub(crate) fn added_globals(&self) -> AddedGlobals {
        let first = self.globals.len() as u32;
        AddedGlobals { active: first, top: first + 1, site: first + 2 }
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<(), Error> {
        let section = payload.as_section();
        match payload {
            Payload::TypeSection(types) => {
                self.types = types.into_iter_err_on_gc_types().collect::<Result<_, _>>()?;
            }
            Payload::ImportSection(imports) => {
                imports.into_imports().try_for_each(|import| self.add_import(import?))?;
            }
            Payload::FunctionSection(functions) => {
                functions.into_iter().try_for_each(|ty| ty.map(|ty| self.functions.push(ty)))?;
            }
            Payload::GlobalSection(globals) => {
                for global in globals {
                    self.globals.push(global?.ty);
                }
            }
            Payload::ElementSection(elements) => {
                elements.into_iter().try_for_each(|element| self.add_element(element?))?;
            }
            Payload::MemorySection(memories) => self.memories = memories.count(),
            Payload::StartSection { .. } => {
                return Err(Error::Unsupported("it has a start section"));
            }
            // Drop debug information, because instrumentation changes the code offsets that it
            // refers to.
            Payload::CustomSection(custom) if custom.name() != "name" => return Ok(()),
            _ => {}
        }
        self.sections.extend(section.map(|(id, range)| (id, &self.wasm[range])));
        Ok(())
    }

    fn add_import(&mut self, import: Import<'a>) -> Result<(), Error> {
        let TypeRef::Func(ty) = import.ty else {
            return Err(Error::Unsupported("it imports more than functions"));
        };
        self.imports.push(import.name);
        self.functions.push(ty);
        Ok(())
    }

    fn add_element(&mut self, element: Element<'a>) -> Result<(), Error> {
        match element.items {
            ElementItems::Functions(functions) => {
                for function in functions {
                    self.indirect.push(function?);
                }
            }
            ElementItems::Expressions(_, expressions) => {
                for expression in expressions {
                    self.indirect.extend(referenced_function(&expression?));
                }
            }
        }
        Ok(())
    }
}

fn referenced_function(expression: &ConstExpr<'_>) -> Option<u32> {
    match expression.get_operators_reader().read() {
        Ok(Operator::RefFunc { function_index }) => Some(function_index),
        _ => None,
    }
}
