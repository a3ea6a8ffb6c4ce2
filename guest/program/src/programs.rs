//! Compiles a replica's modules. The module of an upgrade is compiled while the guest keeps running.

use std::env::var_os;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use quorate_engine::{Failure, Program};
use quorate_guests::{Hash, Spec};
use quorate_host::Compiled;

use crate::local::read;

/// How many programs stay in memory: the current one, and that of an upgrade.
const KEPT: usize = 2;
const FETCH_POLL: Duration = Duration::from_millis(50);
const FETCH_POLLS_MAX: usize = 12_000;

type Loaded = Result<Arc<Program>, Failure>;

pub(crate) struct Programs {
    directory: PathBuf,
    spec: Spec,
    /// The most recently used comes first.
    recent: Mutex<Vec<(Hash, Arc<OnceLock<Loaded>>)>>,
}

impl Programs {
    pub(crate) fn new(directory: PathBuf, spec: Spec) -> Self {
        Self { directory, spec, recent: Mutex::default() }
    }

    /// Waits until the node has fetched the module, and compiles it once.
    pub(crate) fn load(&self, module: Hash) -> Loaded {
        let path = self.directory.join(self.spec.file_name(module));
        (0..FETCH_POLLS_MAX)
            .take_while(|_| !path.exists())
            .for_each(|_| std::thread::sleep(FETCH_POLL));
        let wasm = read(&path).map_err(Failure::Host)?;
        let cache = var_os("QUORATE_GUEST_CACHE").filter(|path| !path.is_empty());
        let cache = cache.map_or(self.directory.join("cache"), PathBuf::from);
        let compile = || Program::compile(&wasm, self.spec.abi(), Some(&cache)).map(Arc::new);
        self.slot(module).get_or_init(compile).clone()
    }

    fn slot(&self, module: Hash) -> Arc<OnceLock<Loaded>> {
        let mut recent = self.recent.lock().expect("a panic ends the process");
        let known = recent.extract_if(.., |(hash, _)| *hash == module).next();
        recent.insert(0, known.unwrap_or((module, Arc::default())));
        recent.truncate(KEPT);
        recent[0].1.clone()
    }

    /// A guest that cannot be captured is replayed from its start, so it must keep its first module.
    pub(crate) fn prepare(&self, module: Hash, can_capture: bool) -> Compiled {
        let program = self.load(module).map_err(|failure| failure.to_string())?;
        match program.capture_obstacle() {
            _ if module == self.spec.module => Ok(program.code_hash()),
            Some(why) => Err(format!("the new module's state cannot be captured, because {why}")),
            None if can_capture => Ok(program.code_hash()),
            None => Err("the running module's state cannot be captured".into()),
        }
    }
}
