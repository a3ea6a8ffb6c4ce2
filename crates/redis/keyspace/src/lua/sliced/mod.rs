//! Runs a script in slices, with no limit on its steps.
//!
//! Lua 5.1 cannot yield from a hook or from a native function. The interpreter therefore lives on a
//! stack of its own, and switches to the caller's stack whenever it needs something: the reply to a
//! command, or permission to continue. To stop a script, the caller answers [`Answer::Stop`]. From
//! then on the hook, every native function and every `pcall` raise an error.

mod interpreter;
mod slices;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

pub(super) use slices::Slices;

use super::{Failure, Words};
use crate::scripts::Script;
use crate::{Protocol, ScriptLimits};

/// Enough for Lua's 200 nested C calls and for values of the greatest depth. Only the pages in use
/// take memory.
const STACK_BYTES: usize = if cfg!(dev_profile) { 16 << 20 } else { 4 << 20 };

/// One call of a script or function.
pub(crate) struct Task {
    pub script: Arc<Script>,
    /// The function to call, if the script is a library.
    pub function: Option<String>,
    pub keys: Words,
    pub arguments: Words,
    pub protocol: Protocol,
    pub seed: u64,
    pub limits: ScriptLimits,
}

/// Why the interpreter has switched to the caller.
pub(crate) enum Request {
    /// The task's text is valid. Nothing has run yet.
    Compiled,
    Pause,
    Call(Words, Protocol),
    MayCall(Words),
    /// The task's reply, or why it has none.
    Ended(Result<Vec<u8>, Failure>),
}

/// The caller's answer when it switches back to the interpreter.
pub(crate) enum Answer {
    /// The first answer, and the answer to `Ended`.
    Start(Task),
    Continue,
    Reply(Vec<u8>),
    Allowed(Option<bool>),
    Stop,
}

type Channel = Yielder<Answer, Request>;

/// An interpreter and its stack. It runs one task after another.
pub(crate) struct Worker {
    coroutine: Coroutine<Answer, Request, Result<Vec<u8>, Failure>>,
    heap_bytes: Rc<Cell<usize>>,
}

impl Worker {
    pub(crate) fn new(stopwatch_us: fn() -> u64) -> Result<Self, Failure> {
        let stack = DefaultStack::new(STACK_BYTES).map_err(|_| Failure::OutOfMemory)?;
        let heap_bytes = Rc::new(Cell::new(0));
        let reported = Rc::clone(&heap_bytes);
        let coroutine = Coroutine::with_stack(stack, move |channel: &Channel, first| {
            let serve = || interpreter::serve(channel, first, stopwatch_us, &reported);
            // mlua sometimes panics when it cannot grow a stack.
            catch_unwind(AssertUnwindSafe(serve)).unwrap_or(Err(Failure::OutOfMemory))
        });
        Ok(Self { coroutine, heap_bytes })
    }

    /// Runs the interpreter until its next request.
    pub(crate) fn answer(&mut self, answer: Answer) -> Request {
        match self.coroutine.resume(answer) {
            CoroutineResult::Yield(request) => request,
            CoroutineResult::Return(result) => Request::Ended(result),
        }
    }

    /// Whether the interpreter has been closed, as it is after a script was stopped.
    pub(crate) fn is_closed(&self) -> bool {
        self.coroutine.done()
    }

    /// The size of the heap when the last task ended.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap_bytes.get()
    }
}

impl Drop for Worker {
    /// Lets the interpreter return by itself, because a panic cannot unwind Lua's frames.
    fn drop(&mut self) {
        while self.coroutine.started() && !self.is_closed() {
            self.answer(Answer::Stop);
        }
    }
}
