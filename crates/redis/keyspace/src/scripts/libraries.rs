//! Function libraries. Function names are unique across all libraries and are case-insensitive.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Flags, Script, header, not_loaded};
use crate::error::{Error, Result};
use crate::lua::Failure;
use crate::lua::deterministic::{Engine, Registration};
use crate::{Bounds, Dialect};

/// The name of the limit on libraries in error messages.
const LIMIT_NAME: &str = "function libraries";

/// The loaded libraries. Cloning is cheap, so a command can stage its changes on a copy.
#[derive(Clone, Default)]
pub(crate) struct Libraries(BTreeMap<String, Arc<Library>>);

pub(crate) struct Library {
    pub(crate) name: String,
    pub(crate) script: Arc<Script>,
    /// The functions, keyed by lower-case name.
    pub(crate) functions: BTreeMap<Vec<u8>, Function>,
}

pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) description: Option<Vec<u8>>,
    pub(crate) flags: Flags,
}

impl Libraries {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Library>> {
        self.0.values()
    }

    pub(crate) fn function_count(&self) -> usize {
        self.iter().map(|library| library.functions.len()).sum()
    }

    /// Finds a function and its library.
    pub(crate) fn function(&self, name: &[u8]) -> Option<(&Arc<Library>, &Function)> {
        let name = name.to_ascii_lowercase();
        self.owner(&name).map(|library| (library, &library.functions[&name]))
    }

    /// Finds the library that defines a function. The function name must be in lower case.
    fn owner(&self, function: &[u8]) -> Option<&Arc<Library>> {
        self.iter().find(|library| library.functions.contains_key(function))
    }

    pub(crate) fn insert(&mut self, library: Library) -> Result {
        if self.0.contains_key(&library.name) {
            return Err(format!("ERR Library {} already exists", library.name).into());
        }
        if let Some((_, taken)) =
            library.functions.iter().find(|(name, _)| self.owner(name).is_some())
        {
            return Err(format!("ERR Function {} already exists", taken.name).into());
        }
        self.0.insert(library.name.clone(), Arc::new(library));
        Ok(())
    }

    /// Takes over the staged libraries, unless they take more memory than before and exceed the limit.
    pub(crate) fn replace(&mut self, staged: Self, bounds: Bounds) -> Result {
        if staged.bytes() > self.bytes() {
            bounds.check_definitions(LIMIT_NAME, staged.bytes())?;
        }
        *self = staged;
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.iter().map(|library| library.bytes()).sum()
    }

    /// Removes a library, and returns whether it existed.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        self.0.remove(name).is_some()
    }
}

impl Library {
    /// Runs the library's body to find out which functions it registers.
    pub(crate) fn load(
        text: &[u8],
        engine: &mut Engine,
        dialect: Dialect,
        bounds: Bounds,
    ) -> Result<Self> {
        let name = header::library_name(text)?;
        let script = Arc::new(Script::new(text));
        check_name(&name)?;
        let registered = engine.register(script.source(), dialect, bounds);
        if matches!(registered, Err(Failure::OutputTooLarge)) {
            bounds.check_definitions(LIMIT_NAME, usize::MAX)?;
        }
        let registered = registered.map_err(|failure| load_failed(failure, &name, bounds))?;
        if registered.is_empty() {
            return Err("ERR No functions registered".into());
        }
        let mut library = Self { name, script, functions: BTreeMap::new() };
        registered
            .into_iter()
            .try_for_each(|function| library.add(function))
            .map_err(not_registered)?;
        Ok(library)
    }

    /// Loads several libraries, and gives up as soon as they cannot fit together.
    pub(crate) fn load_all(
        texts: &[impl AsRef<[u8]>],
        engine: &mut Engine,
        dialect: Dialect,
        bounds: Bounds,
    ) -> Result<Vec<Self>> {
        let mut bytes = 0;
        let libraries = texts.iter().map(|text| {
            let library = Self::load(text.as_ref(), engine, dialect, bounds)?;
            bytes += library.bytes();
            bounds.check_definitions(LIMIT_NAME, bytes).map(|()| library)
        });
        libraries.collect()
    }

    fn bytes(&self) -> usize {
        let described =
            |it: &Function| 256 + 2 * it.name.len() + it.description.as_ref().map_or(0, Vec::len);
        1024 + self.script.bytes() + self.functions.values().map(described).sum::<usize>()
    }

    fn add(
        &mut self,
        Registration { name, description, flags }: Registration,
    ) -> Result<(), &'static str> {
        check_name(&name)?;
        let flags =
            Flags::parse(flags.iter().map(String::as_str)).map_err(|_| "ERR unknown flag given")?;
        match self
            .functions
            .insert(name.as_bytes().to_ascii_lowercase(), Function { name, description, flags })
        {
            Some(_) => Err("ERR Function already exists in the library"),
            None => Ok(()),
        }
    }
}

fn check_name(name: &str) -> Result<(), &'static str> {
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err("ERR Library names can only contain letters, numbers, or underscores(_) \
                    and must be at least one character long");
    }
    Ok(())
}

fn load_failed(failure: Failure, library: &str, bounds: Bounds) -> Error {
    match failure {
        Failure::Syntax(message) => format!("ERR Error compiling function: {message}").into(),
        Failure::Raised { message, .. } => not_registered(&message),
        Failure::OutOfSteps => not_registered("ERR FUNCTION LOAD timeout"),
        _ => not_loaded(failure, library, bounds),
    }
}

fn not_registered(reason: &str) -> Error {
    format!("ERR Error registering functions: {reason}").into()
}
