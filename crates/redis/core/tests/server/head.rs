//! The head executes a write before it commits, but no client sees it until then.

use crate::script::run;

#[test]
fn the_head_holds_replies_reads_and_messages_until_the_commit() {
    run("1c> SUBSCRIBE c
         1c< *3...
         delay
         1a> SET k 1; PUBLISH c x
         1b> GET k; QUIT
         2a> GET k
         1a<
         1b<
         1c<
         2a< $-1
         commit
         1a< +OK :1
         1b< $1 1 +OK (closed)
         1c< *3 $7 message $1 c $1 x");
}

#[test]
fn a_head_that_leaves_never_shows_its_uncommitted_writes() {
    run("delay
         1a> SET k 1
         1b> GET k
         1c> EVAL_RO \"return redis.call('get', 'k')\" 0
         view 2
         commit
         1a< (closed)
         1b< (closed)
         1c< (closed)");
}

#[test]
fn a_command_that_has_killed_a_head_fails_alone() {
    run("2a> PING
         2a< +PONG
         hold
         2a> INCR a; INCR b
         fatal
         release
         2a< :1 -ERR the Redis process of the chain's head ended...
         2a> MGET a b
         2a< *2 $1 1 $-1");
}
