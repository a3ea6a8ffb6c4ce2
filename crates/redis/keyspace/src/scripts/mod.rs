//! The replicated scripting state, which consists of the script cache and the function libraries.
//! `engine.rs` starts a script, `running.rs` runs its commands, and `effects.rs` replicates their
//! changes. The interpreters are in `lua/`.

mod effects;
mod engine;
mod header;
mod libraries;
mod permissions;
mod running;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(crate) use effects::decode_command;
pub use engine::{ScriptEngine, ScriptLimits};
pub(crate) use header::Flags;
pub(crate) use libraries::{Libraries, Library};
pub(crate) use permissions::{Invocation, Permissions, may_call};
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};
pub use running::{RunningScript, ScriptOutput};

use crate::error::{Error, Result};
use crate::lua::deterministic::{Engine, SCRIPT_BYTES_MAX, load_bytes_max};
use crate::lua::{Failure, Source, sha1_hex};
use crate::{Bounds, Dialect};

/// How many scripts EVAL keeps in the cache. As in Redis 7.4, scripts from SCRIPT LOAD are never evicted.
const EVICTABLE_MAX: usize = 10_000;

pub(crate) const NOT_CACHED: &str = "NOSCRIPT No matching script. Please use EVAL.";
pub(crate) const NO_FUNCTION: &str = "ERR Function not found";

#[derive(Default)]
pub(crate) struct Scripts {
    cache: BTreeMap<String, Arc<Script>>,
    /// The scripts that were cached only through EVAL, oldest first.
    evictable: VecDeque<String>,
    /// The estimated memory of the cache.
    cache_bytes: usize,
    pub(crate) libraries: Libraries,
    /// The deterministic executor, which is local to this replica.
    pub(crate) engine: Engine,
}

/// The text of a script or library, with its header line if it has one.
pub(crate) struct Script {
    pub(crate) sha: String,
    pub(crate) text: Vec<u8>,
}

impl Script {
    fn new(text: &[u8]) -> Self {
        Self { sha: sha1_hex(text), text: text.to_vec() }
    }

    /// Returns the flags declared in the script's header, or `None` if there is no header.
    pub(crate) fn flags(&self) -> Result<Option<Flags>> {
        header::script_flags(&self.text)
    }

    /// Estimates the memory of the script in the cache.
    fn bytes(&self) -> usize {
        320 + self.text.len()
    }

    pub(crate) fn source(&self) -> Source<'_> {
        Source { sha: &self.sha, code: header::body(&self.text) }
    }
}

impl Scripts {
    pub(crate) fn get(&self, sha: &[u8]) -> Option<&Arc<Script>> {
        self.cache.get(&str::from_utf8(sha).ok()?.to_ascii_lowercase())
    }

    /// Caches a script if it compiles and fits. The script may later be evicted, unless it is pinned.
    pub(crate) fn add(&mut self, text: &[u8], bounds: Bounds) -> Result<Arc<Script>> {
        let script = Arc::new(Script::new(text));
        if !self.cache.contains_key(&script.sha) {
            script.flags()?;
            let compiled = self.engine.compile(script.source(), bounds);
            compiled.map_err(|failure| not_loaded(failure, &script.sha, bounds))?;
            self.insert(Arc::clone(&script), bounds);
        }
        Ok(script)
    }

    fn insert(&mut self, script: Arc<Script>, bounds: Bounds) {
        if !self.cache.contains_key(&script.sha) && self.make_room(script.bytes(), bounds) {
            self.cache_bytes += script.bytes();
            self.evictable.push_back(script.sha.clone());
            self.cache.insert(script.sha.clone(), script);
        }
    }

    /// Protects a script that has been added from eviction. Fails if it did not fit.
    pub(crate) fn pin(&mut self, script: &Script, bounds: Bounds) -> Result {
        if !self.cache.contains_key(&script.sha) {
            bounds.check_definitions("cached scripts", self.cache_bytes + script.bytes())?;
        }
        self.evictable.retain(|sha| *sha != script.sha);
        Ok(())
    }

    /// Adds the cached scripts of another shard. Returns false if its libraries differ.
    pub(crate) fn merge(&mut self, other: &Self, bounds: Bounds) -> bool {
        let evictable = BTreeSet::from_iter(&other.evictable);
        for script in other.cache.values() {
            self.insert(script.clone(), bounds);
            if !evictable.contains(&script.sha) {
                self.evictable.retain(|sha| *sha != script.sha);
            }
        }
        let [own, theirs] = [&*self, other].map(|it| it.libraries.iter().map(|it| &it.script.sha));
        own.eq(theirs)
    }

    pub(crate) fn flush(&mut self) {
        *self = Self { libraries: std::mem::take(&mut self.libraries), ..Self::default() };
    }

    pub(crate) fn cached(&self) -> usize {
        self.cache.len()
    }

    /// Evicts the oldest scripts until one more of this size fits, and returns whether it does.
    fn make_room(&mut self, bytes: usize, bounds: Bounds) -> bool {
        let Some(others_max) = bounds.definition_bytes().checked_sub(bytes) else { return false };
        while (self.evictable.len() >= EVICTABLE_MAX || self.cache_bytes > others_max)
            && let Some(oldest) = self.evictable.pop_front()
        {
            self.cache_bytes -= self.cache.remove(&oldest).map_or(0, |script| script.bytes());
        }
        self.cache_bytes <= others_max
    }
}

impl WireFormat for Scripts {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.cache.len() as u32);
        self.cache.values().for_each(|script| out.bytes(&script.text));
        out.u32(self.evictable.len() as u32);
        self.evictable.iter().for_each(|sha| out.bytes(sha.as_bytes()));
        out.u32(self.libraries.iter().len() as u32);
        self.libraries.iter().for_each(|library| out.bytes(&library.script.text));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut scripts = Self::default();
        for _ in 0..input.u32()? {
            let script = Script::new(input.bytes()?);
            scripts.cache_bytes += script.bytes();
            scripts.cache.insert(script.sha.clone(), Arc::new(script));
        }
        for _ in 0..input.u32()? {
            scripts.evictable.push_back(input.str()?.to_owned());
        }
        // A library's body cannot catch an error, so a library that has loaded once loads in the same way in
        // a newer dialect.
        for _ in 0..input.u32()? {
            Library::load(input.bytes()?, &mut scripts.engine, Dialect::NEWEST, Bounds::default())
                .and_then(|library| scripts.libraries.insert(library))
                .map_err(|_| Malformed("a function library does not load"))?;
        }
        Ok(scripts)
    }
}

/// The error reply for a script or library that cannot be loaded.
fn not_loaded(failure: Failure, name: &str, bounds: Bounds) -> Error {
    match (failure, load_bytes_max(bounds)) {
        (Failure::OutOfMemory, limit @ ..SCRIPT_BYTES_MAX) => format!(
            "OOM loading would take more than {limit} bytes (it follows from maxmemory in [redis])"
        )
        .into(),
        (failure, _) => failed(failure, name),
    }
}

/// The error reply for the script or function `name`, unless it was stopped and undone.
pub(crate) fn failed(failure: Failure, name: &str) -> Error {
    let stopped = |limit: &str| {
        format!("ERR Script stopped: it {limit}. Its earlier writes remain. script: {name}")
    };
    Error::from(match failure {
        Failure::Syntax(message) => format!("ERR Error compiling script (new function): {message}"),
        Failure::Raised { message, position: Some(at) } => {
            format!("{message} script: {name}, on @{at}.")
        }
        Failure::Raised { message, position: None } => format!("{message} script: {name}"),
        Failure::OutOfSteps => stopped("took more steps than 'script-max-steps' allows"),
        _ => stopped(&format!("allocated more than {} MiB", SCRIPT_BYTES_MAX >> 20)),
    })
}
