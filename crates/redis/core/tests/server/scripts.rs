//! Long-running scripts, and how they are stopped.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::script::{run, run_with};

const ENDLESS: &str =
    "\"redis.call('set', 'k', 'half') redis.call('publish', 'c', 'x') while true do end\" 0";
const BUSY: &str =
    "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

#[test]
fn any_node_kills_a_script_that_has_written_and_nothing_of_it_remains() {
    run(&format!(
        "2c> SUBSCRIBE c
         2c< *3...
         1a> SET k old; EVAL {ENDLESS}; INCR n
         wait 200
         1b> GET k
         2b> GET n; SET j 1
         1b<
         2b< $-1
         wait 5000
         1b< {BUSY}
         2b< {BUSY}
         2b> PING; FUNCTION KILL; SCRIPT KILL; GET k
         wait 20
         2b< {BUSY} {BUSY} +OK...
         1a< +OK -ERR Script killed by user with SCRIPT KILL...
         2b> MGET k n j; SCRIPT KILL
         2b< *3 $3 old $1 1 $-1 -NOTBUSY...
         2c<"
    ));
}

#[test]
fn a_script_is_stopped_at_the_time_limit_and_nobody_is_disconnected() {
    run(&format!(
        "1a> CONFIG SET script-timeout 15000
         1b> BLPOP jobs 0
         2a> MULTI; INCR n; EVAL {ENDLESS}; GET k; EXEC
         2a< +OK +QUEUED +QUEUED +QUEUED
         2b> INCR n
         wait 14900
         2a<
         2b<
         wait 200
         2a< *3 :1 -ERR Script stopped: it ran for longer than 'script-timeout' (15000 ms)...
         2b> GET k
         2b< :2 $-1
         1b<"
    ));
}

#[test]
fn a_script_that_fails_by_itself_keeps_its_writes() {
    run("2a> EVAL \"redis.call('set', 'k', 1) error('no')\" 0
         2a< -ERR user_script:1: no...
         2a> GET k
         2a< $1 1");
}

#[test]
fn a_library_that_loads_too_slowly_on_the_head_is_loaded_nowhere() {
    static NOW_US: AtomicU64 = AtomicU64::new(0);
    let library =
        |body| format!("\"#!lua name=l\\n{body} redis.register_function('f', function() end)\"");
    run_with(
        |config| config.stopwatch_us = || NOW_US.fetch_add(100_000, Ordering::Relaxed),
        &format!(
            "2a> FUNCTION LOAD {}
             2a< -ERR Error registering functions: ERR FUNCTION LOAD timeout
             2a> FUNCTION LOAD {}
             2a< $1 l",
            library("for i = 1, 100000 do end"),
            library(""),
        ),
    );
}

#[test]
fn any_node_shows_and_kills_a_function() {
    run(
        r##"1a> FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() while true do end end)"
         1a> FCALL f 0
         wait 200
         2a> FUNCTION STATS
         2a< *4 $14 running_script *6 $4 name $1 f $7 command *3 $5 FCALL $1 f $1 0 $11 duration_ms...
         2a> FUNCTION KILL
         wait 20
         1a< $1 l -ERR Script killed..."##,
    );
}

#[test]
fn the_head_serves_reads_while_a_script_has_not_written() {
    run("1a> SET k 1
         1a> EVAL \"while true do redis.call('get', 'k') end\" 0
         wait 200
         1b> GET k; SCRIPT KILL
         wait 20
         1b< $1 1 +OK");
}

#[test]
fn a_tagged_script_runs_once() {
    run("1a> QUORATE ONCE me 1 EVAL \"return redis.call('incr', 'n')\" 0
         2a> QUORATE ONCE me 1 EVAL \"return redis.call('incr', 'n')\" 0; GET n
         2a< :1 $1 1");
}

#[test]
fn a_read_only_script_occupies_only_its_node() {
    run(&format!(
        "2a> EVAL_RO \"while true do end\" 0
         wait 5100
         1a> INCR n
         1a< :1
         2b> GET n
         2b< {BUSY}
         2c> SCRIPT KILL
         wait 20
         2c< +OK
         2a< -ERR Script killed...
         2c> GET n
         2c< $1 1"
    ));
}

#[test]
fn a_read_only_script_enters_the_cache_of_all_nodes() {
    run("2a> EVAL_RO \"return 1\" 0
         1a> EVALSHA_RO e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0
         1a< :1");
}

#[test]
fn a_client_admitted_during_a_read_only_script_is_closed_if_its_password_was_revoked() {
    run("1a> ACL SETUSER ann on >old +@all
         2a> EVAL_RO \"while true do end\" 0
         wait 200
         1a> ACL SETUSER ann <old
         2b> AUTH ann old; SCRIPT KILL
         wait 20
         2b< +OK +OK (closed)");
}
