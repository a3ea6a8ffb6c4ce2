//! Implements `poll_oneoff`. It is level-triggered, and reports events in subscription order. A bad
//! subscription gets an event with an error, because Go aborts if the call itself fails.

use super::process::clock_origin;
use crate::abi::{Errno, Memory, Outcome, Stop, require};
use crate::descriptors::{DESCRIPTORS_MAX, Object};
use crate::kernel::Kernel;
use crate::network::Ready;

const SUBSCRIPTION_BYTES: u64 = 48;
const EVENT_BYTES: u64 = 32;
pub(crate) const SUBSCRIPTIONS_MAX: u64 = 4 * DESCRIPTORS_MAX as u64;

const CLOCK: u64 = 0;
pub(crate) const READ: u64 = 1;
pub(crate) const WRITE: u64 = 2;

/// After this many polls, the next one ends the turn even if an event is ready. This lets a busy
/// event loop see new input. One round of Go's scheduler makes up to three polls.
pub(crate) const POLLS_PER_TURN: u64 = 3;

pub(super) fn poll(
    kernel: &mut Kernel,
    memory: &mut Memory,
    [subscriptions, events, count, out]: [u64; 4],
) -> Outcome {
    require((1..=SUBSCRIPTIONS_MAX).contains(&count), Errno::Invalid)?;
    memory.range(subscriptions, count * SUBSCRIPTION_BYTES)?;
    let mut found = 0;
    let mut deadline_ns = u64::MAX;
    for at in (0..count).map(|index| subscriptions + index * SUBSCRIPTION_BYTES) {
        let kind = memory.get::<1>(at + 8)?;
        let state = match kind {
            CLOCK => timer(kernel, memory, at).map(|due_ns| {
                deadline_ns = deadline_ns.min(due_ns);
                (due_ns <= kernel.now_ns).then(Ready::default)
            }),
            READ | WRITE => {
                let object = kernel.descriptors.get(memory.get::<4>(at + 16)?).map(|it| it.object);
                object.and_then(|object| readiness(kernel, object, kind))
            }
            _ => Err(Errno::Invalid),
        };
        let Some(state) = state.transpose() else { continue };
        if kernel.polls >= POLLS_PER_TURN {
            return Err(Stop::Wait(0));
        }
        memory.put_u64s(events + found * EVENT_BYTES, event(memory.get::<8>(at)?, kind, state))?;
        found += 1;
    }
    if found == 0 {
        return Err(Stop::Wait(deadline_ns));
    }
    kernel.polls += 1;
    memory.put_u32(out, found)
}

fn event(user_data: u64, kind: u64, state: Result<Ready, Errno>) -> [u64; 4] {
    match state {
        Ok(ready) => [user_data, kind << 16, ready.bytes, ready.hung_up.into()],
        Err(errno) => [user_data, kind << 16 | errno as u64, 0, 0],
    }
}

/// When the clock subscription at this address is due.
fn timer(kernel: &Kernel, memory: &Memory, at: u64) -> Result<u64, Errno> {
    let origin_ns = clock_origin(kernel, memory.get::<4>(at + 16)?)?;
    let timeout_ns = memory.get::<8>(at + 24)?;
    let absolute = memory.get::<2>(at + 40)? & 1 == 1;
    let called_ns = kernel.attempt.waiting_since_ns.unwrap_or(kernel.now_ns);
    Ok(if absolute {
        timeout_ns.saturating_sub(origin_ns)
    } else {
        timeout_ns.saturating_add(called_ns)
    })
}

pub(crate) fn readiness(
    kernel: &mut Kernel,
    object: Object,
    kind: u64,
) -> Result<Option<Ready>, Errno> {
    Ok(match (object, kind) {
        (Object::Connection(id), READ) => kernel.network.get(id)?.readable(),
        (Object::Connection(id), _) => kernel.network.get(id)?.writable(),
        (Object::Listener, READ) => kernel.network.look_for_client().then(Ready::default),
        // Without an upstream server, `accept` fails at once.
        (Object::Upstream, READ) => {
            (!kernel.setup.upstream || kernel.network.dial()).then(Ready::default)
        }
        (Object::Listener | Object::Upstream, _) => None,
        (Object::Console | Object::Inode(_), _) => Some(Ready::default()),
    })
}
