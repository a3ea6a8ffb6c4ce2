//! A Lua 5.1 sandbox in which code produces the same result on every replica. It has two jobs:
//!
//! - Every replica compiles the script of `SCRIPT LOAD` here, and runs the body of a function library
//!   here, for `FUNCTION LOAD` and when it loads a snapshot.
//! - It replays the scripts in log entries of version 1. The head runs new scripts in `../sliced/`.
//!
//! **This executor is frozen.** Old logs hold scripts in place of their effects, and must replay
//! with their old results, down to the instruction at which the step budget stops a script. Even a
//! comment in the `.lua` files must stay as it is.
//!
//! Every replica runs such a script, but their interpreters differ. For example, a replica restored
//! from a snapshot starts with a new one. A script must therefore be unable to observe memory
//! addresses, the clock, the garbage collector or any state left by earlier scripts:
//!
//! | Source of difference | Remedy |
//! | --- | --- |
//! | globals and libraries | read-only proxies (`sandbox.lua`) |
//! | a function library's variables | the library's body is rerun before each call |
//! | `cjson` settings, `math.random` | reset and seeded for each run (`../run.rs`) |
//! | addresses in `tostring` | objects are numbered in each run |
//! | iteration order | depends only on the set of keys (`order.rs`) |
//! | garbage collection, weak tables | the collector runs at the same instructions everywhere (`limits.rs`) |
//! | the platform's `libm` | the `libm` crate (`../math.rs`) |
//! | time limit | a step budget; `pcall` cannot catch the resulting error (`../run.rs`) |
//! | memory limit | enforced in a new interpreter (`Engine::attempt`) |
//!
//! Known limitations:
//!
//! - If a script exceeds a limit, its earlier writes are not rolled back. The same is true of any
//!   other error.
//! - Garbage counts towards the memory limit until it is collected.
//! - Each call to `next(t)` scans the whole table, so using it to empty a large table exhausts the
//!   budget. Iterating with `pairs` takes linear time.
//! - A table that has tables, functions or coroutines as keys can be indexed but not iterated. If
//!   such a table also has holes in its array part, `#` may return a different length on each
//!   replica.
//! - The `^` operator and the sign of a NaN are platform-dependent. The point at which a script
//!   exceeds a limit depends on the build. Replicas on different platforms or versions may disagree
//!   on such scripts.
//! - Comparing, concatenating or converting long strings counts as one instruction, and a command
//!   is charged only for its arguments and its reply. A loop that performs these operations can
//!   take much longer than the budget suggests. A script can also be slow if it holds many similar
//!   strings, because they collide in Lua 5.1's hash function.

mod interpreter;
mod journal;
pub(super) mod limits;
pub(super) mod order;
mod session;

use super::Deadline;
use std::panic::{AssertUnwindSafe, catch_unwind};

use interpreter::Interpreter;
use journal::Journal;
use limits::SHARED_BYTES_MAX;
pub(crate) use limits::{SCRIPT_BYTES_MAX, load_bytes_max};
use session::Session;

use super::{Failure, Source};
use crate::{Args, Bounds, Dialect, Reply};

/// One call of a script or function.
struct Job<'a> {
    source: Source<'a>,
    /// The function to call, if the source is a library.
    function: Option<&'a str>,
    keys: Args<'a>,
    arguments: Args<'a>,
    seed: u64,
    steps_max: i64,
}

/// The arguments that a library passed to `redis.register_function`.
pub(crate) struct Registration {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: Vec<String>,
}

/// Runs scripts. The engine holds only cached state, so replacing it with a new one never affects a
/// result.
#[derive(Default)]
pub(crate) struct Engine {
    shared: Option<Box<Interpreter>>,
    deadline: Option<Deadline>,
}

impl Engine {
    /// Creates an engine for a trial run, whose result is not replicated.
    pub(crate) fn until(deadline: Deadline) -> Self {
        Self { shared: None, deadline: Some(deadline) }
    }

    /// Checks that a script compiles.
    pub(crate) fn compile(&mut self, source: Source, bounds: Bounds) -> Result<(), Failure> {
        self.attempt(Dialect::Redis72, load_bytes_max(bounds), |interpreter| {
            interpreter.check(source)
        })
    }

    /// Runs the body of a library and returns the functions that it registers.
    pub(crate) fn register(
        &mut self,
        source: Source,
        dialect: Dialect,
        bounds: Bounds,
    ) -> Result<Vec<Registration>, Failure> {
        self.attempt(dialect, load_bytes_max(bounds), |it| {
            it.register(source, bounds.definition_bytes())
        })
    }

    /// Runs a job and appends its result to `reply`. After a failure `reply` is unchanged.
    fn run(&mut self, job: &Job, session: &mut Session, reply: &mut Reply) -> Result<(), Failure> {
        let start = reply.bytes.len();
        let mut journal = Journal::new(session);
        self.attempt(Dialect::Redis72, SCRIPT_BYTES_MAX, |interpreter| {
            reply.bytes.truncate(start);
            journal.rewind();
            interpreter.run(job, &mut journal, reply)
        })
        .inspect_err(|_| reply.bytes.truncate(start))
    }

    /// The size of the interpreter's heap on this replica.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.shared.as_ref().map_or(0, |shared| shared.heap_bytes())
    }

    /// Runs `work` in the shared interpreter, and retries in a new interpreter if the shared one
    /// runs out of memory.
    ///
    /// The point at which the shared interpreter runs out of memory depends on earlier scripts, so
    /// that failure must have no visible effect. A new interpreter fails at the same allocation on
    /// every replica. Its limit, `bytes_max`, is much higher, so it always gets further than the
    /// shared one.
    fn attempt<T>(
        &mut self,
        dialect: Dialect,
        bytes_max: usize,
        mut work: impl FnMut(&Interpreter) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        // Treat a panic as an out-of-memory error, because mlua sometimes panics when it cannot
        // grow a stack.
        let mut work = |interpreter: &Interpreter| {
            interpreter.set_deadline(self.deadline);
            catch_unwind(AssertUnwindSafe(|| work(interpreter)))
                .unwrap_or(Err(Failure::OutOfMemory))
        };
        let mut shared = match self.shared.take().filter(|it| it.dialect == dialect) {
            Some(shared) => shared,
            None => Box::new(Interpreter::new(dialect, true, SHARED_BYTES_MAX)?),
        };
        let result = work(&shared);
        if matches!(result, Err(Failure::OutOfMemory)) {
            drop(shared);
            return work(&Interpreter::new(dialect, false, bytes_max)?);
        }
        if shared.collect_garbage().is_ok() && shared.heap_bytes() < SHARED_BYTES_MAX / 4 {
            self.shared = Some(shared);
        }
        result
    }
}
