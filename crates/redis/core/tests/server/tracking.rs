//! Client-side caching.

use crate::script::{run, run_with};

#[test]
fn a_write_at_any_node_invalidates_a_key_once() {
    run("2a> HELLO 3; CLIENT TRACKING ON; GET k
         2a< %7...
         1a> SET other 1; SET k 1
         2a< >2 $10 invalidate *1 $1 k
         1a> SET k 2 PX 50
         2a> GET k
         2a< $1 2
         wait 100
         2a< >2 $10 invalidate *1 $1 k
         1a> FLUSHALL
         2a< >2 $10 invalidate _");
}

#[test]
fn a_logged_read_is_tracked_from_its_reply_on() {
    run("2a> HELLO 3; CLIENT TRACKING ON OPTIN
         2a< %7...
         1a> PING
         hold
         1a> SET k 1
         2a> GET unchosen; CLIENT CACHING YES; MULTI; PTTL k; GET k; EXEC
         release
         2a< _ +OK +OK +QUEUED +QUEUED *2 :-1 $1 1
         1a> SET unchosen 1; SET k 2
         2a< >2 $10 invalidate *1 $1 k");
}

#[test]
fn broadcasts_are_redirected_and_omit_own_writes() {
    run("2b> SUBSCRIBE __redis__:invalidate
         2b< *3...
         2a> CLIENT TRACKING ON BCAST PREFIX a PREFIX ab
         2a< -ERR Prefix 'ab' overlaps...
         2a> CLIENT TRACKING ON BCAST PREFIX a NOLOOP REDIRECT 83; SET a0 1
         2a< +OK +OK
         1a> MSET a1 1 b 1 a2 1
         2b< *3 $7 message $20 __redis__:invalidate *2 $2 a1 $2 a2");
}

#[test]
fn a_client_that_could_miss_a_message_is_disconnected() {
    run("2a> CLIENT TRACKING ON
         3a> CLIENT TRACKING ON
         cut
         wait 1000
         3a< +OK (closed)
         hold
         wait 1100
         refuse
         release
         2a< +OK (closed)");
}

#[test]
fn keys_beyond_the_limit_are_invalidated() {
    run_with(
        |config| config.limits.buffer_bytes = 600,
        "1a> HELLO 3; CLIENT TRACKING ON
         1a< %7...
         1a> MGET a b c
         1a< *3 _ _ _ >2 $10 invalidate *1 $1 a",
    );
}
