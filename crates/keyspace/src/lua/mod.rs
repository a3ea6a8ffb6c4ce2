//! A Lua 5.1 sandbox in which a script has the same result on every replica.
//!
//! Every replica runs every script, and a replica that was restored from a snapshot has a new interpreter. So a script
//! must not observe addresses, time, the garbage collector or anything that an earlier script did:
//!
//! | Source of difference | Remedy |
//! | --- | --- |
//! | globals and libraries | read-only proxies (`sandbox.lua`) |
//! | a function library's variables | its body runs again before each call |
//! | `cjson` settings, `math.random` | reset and seeded for each run (`run.rs`) |
//! | addresses in `tostring` | objects are numbered in each run |
//! | iteration order | depends only on the set of keys (`order.rs`) |
//! | garbage collection, weak tables | the collector runs at the same instructions everywhere (`limits.rs`) |
//! | the platform's `libm` | the `libm` crate (`math.rs`) |
//! | time limit | a budget of steps, which `pcall` cannot catch (`run.rs`) |
//! | memory limit | decided in a new interpreter (`Engine::attempt`) |
//!
//! These limits remain:
//!
//! - A script that exceeds a limit keeps the writes that it has made, as after any other error.
//! - The memory limit counts garbage until it is collected.
//! - `next(t)` reads the whole table, so emptying a large table with it exhausts the budget. `pairs` is linear.
//! - A table that has tables, functions or coroutines as keys can be indexed but not iterated. If such a table also
//!   has holes in its array part, `#` may choose a different border on each replica.
//! - The `^` operator and the sign of a NaN come from the platform, and the point at which a script exceeds a limit
//!   depends on the build. Replicas on different platforms or versions may disagree on such scripts.
//! - Comparing, joining or converting long strings counts as one instruction, and a command is charged only for its
//!   arguments and its reply. A loop of these can take much longer than the budget suggests. So can holding
//!   very many similar strings, which collide in Lua 5.1's hash function.
//! - The interpreter is C code. Deny `@scripting` to users that you do not trust.

mod api;
mod bit;
mod convert;
mod failure;
mod interpreter;
mod json;
mod limits;
mod math;
mod msgpack;
mod native;
mod order;
mod pattern;
mod run;
mod strings;
mod structs;

use std::panic::{AssertUnwindSafe, catch_unwind};

use api::Journal;
pub(crate) use api::{Host, sha1_hex};
pub(crate) use failure::Failure;
use interpreter::Interpreter;
pub(crate) use limits::SCRIPT_BYTES_MAX;
use limits::SHARED_BYTES_MAX;

use crate::{Args, Reply};

/// The text of a script or of a function library.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    /// Identifies `code` among the compiled chunks.
    pub sha: &'a str,
    pub code: &'a [u8],
}

/// One call of a script or function.
pub(crate) struct Job<'a> {
    pub source: Source<'a>,
    /// The function to call, if the source is a library.
    pub function: Option<&'a str>,
    pub keys: Args<'a>,
    pub arguments: Args<'a>,
    pub seed: u64,
    pub steps_max: i64,
}

/// The arguments that a library passed to `redis.register_function`.
pub(crate) struct Registration {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: Vec<String>,
}

/// Runs scripts. It is only a cache: replacing it with a new one changes no result.
#[derive(Default)]
pub(crate) struct Engine {
    shared: Option<Box<Interpreter>>,
}

impl Engine {
    /// Checks that a script compiles.
    pub(crate) fn compile(&mut self, source: Source) -> Result<(), Failure> {
        self.attempt(|interpreter| interpreter.check(source))
    }

    /// Runs the body of a library and returns the functions that it registers.
    pub(crate) fn register(&mut self, source: Source) -> Result<Vec<Registration>, Failure> {
        self.attempt(|interpreter| interpreter.register(source))
    }

    /// Runs a job and appends its result to `reply`. After a failure `reply` is unchanged.
    pub(crate) fn run(
        &mut self,
        job: &Job,
        host: &mut dyn Host,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        let start = reply.bytes.len();
        let mut journal = Journal::new(host);
        self.attempt(|interpreter| {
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

    /// Does `work` in the shared interpreter. If that runs out of memory, repeats the work in a new one.
    ///
    /// The point at which the shared interpreter runs out of memory depends on earlier scripts, so
    /// that failure must have no visible effect. A new interpreter fails at the same allocation on
    /// every replica. Its limit is much higher, so it always gets further than the shared one.
    fn attempt<T>(
        &mut self,
        mut work: impl FnMut(&Interpreter) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        // In some places mlua panics if it cannot grow a stack.
        let mut work = |interpreter: &Interpreter| {
            catch_unwind(AssertUnwindSafe(|| work(interpreter)))
                .unwrap_or(Err(Failure::OutOfMemory))
        };
        let mut shared = match self.shared.take() {
            Some(shared) => shared,
            None => Box::new(Interpreter::new(true)?),
        };
        let result = work(&shared);
        if matches!(result, Err(Failure::OutOfMemory)) {
            drop(shared);
            return work(&Interpreter::new(false)?);
        }
        if shared.collect_garbage().is_ok() && shared.heap_bytes() < SHARED_BYTES_MAX / 4 {
            self.shared = Some(shared);
        }
        result
    }
}
