//! The limits on what all clients of a node hold together.

use crate::script::run_with;

#[test]
fn a_reply_beyond_the_limit_is_refused_wherever_it_is_built() {
    run_with(
        |config| config.limits.reply_bytes = 100_000,
        "1a> SETRANGE k 60000 x
         2a> MGET k k
         2a< -ERR the reply would exceed 100000 bytes...
         2a> MULTI; MGET k k; EXEC
         2a< +OK +QUEUED *1 -ERR the reply would exceed 100000 bytes...
         2a> EVAL \"return #redis.call('mget', 'k', 'k')\" 0
         2a< -ERR Script stopped and undone: the reply would exceed 100000 bytes...",
    );
}

#[test]
fn large_reads_after_a_write_do_not_count_as_one_reply() {
    run_with(
        |config| config.limits.reply_bytes = 3 << 20,
        "1a> SETRANGE k 2097152 x
         2a> SET j 1; GET k; GET k; GET k; GET k
         2a reads
         wait 10
         2a reads
         wait 10
         2a reads
         wait 10
         2a< +OK (2 MiB) (must read) (2 MiB) (must read) (2 MiB) (must read) (2 MiB) (must read)",
    );
}

#[test]
fn the_client_with_the_most_input_is_disconnected_at_the_limit() {
    let value = "x".repeat(20_000);
    run_with(
        |config| config.limits.buffer_bytes = 100_000,
        &format!(
            "1a> MULTI; SET a {value}; SET b {value}
             1b> MULTI; SET c {value}; SET d 1
             1a< +OK +QUEUED +QUEUED -OOM the requests of all clients exceed 100000 bytes...
             1b> EXEC
             1b< (throttle true) +OK +QUEUED +QUEUED (throttle false) *2 +OK +OK"
        ),
    );
}

#[test]
fn slow_senders_take_turns_and_only_a_stalled_one_is_disconnected() {
    run_with(
        |config| config.limits.buffer_bytes = 100_000,
        "1d> SET j 1
         1d< +OK
         1a begins 50000
         1b begins 50000
         1c begins 50000
         1a sends 20000
         1b sends 20000
         1c sends 20000
         1c sends 1000
         1c< (throttle true) (throttle false)
         1a sends 1000
         1b sends 1000
         1d> PING
         1d< +PONG
         wait 4000
         1c sends 4000
         wait 4000
         1a< (throttle true)
         1c sends 25002
         1c< +OK
         1a< (throttle false)
         1b< (throttle true)
         wait 7000
         1a< -OOM the requests of all clients exceed 100000 bytes...
         1b sends 29002
         1b< (throttle false) +OK",
    );
}

#[test]
fn large_reads_wait_for_room_and_small_ones_do_not() {
    run_with(
        |_| {},
        "1a> SETRANGE k 1048576 x
         room 1500000
         1b> GET k
         1c> GET k; PING
         1d> STRLEN k
         1b< (1 MiB) (must read)
         1c<
         1d< :1048577
         wait 10
         room 500000
         1c<
         wait 10
         room 1500000
         1c< (1 MiB) (must read)",
    );
}

#[test]
fn large_reads_wait_for_room_at_their_gateway() {
    run_with(
        |_| {},
        "1a> SETRANGE k 1048576 x
         gateway-room 1500000
         3b> GET k
         3c> GET k; PING
         3d> STRLEN k
         3b< (1 MiB) (must read)
         3c<
         3d< :1048577
         gateway-room 500000
         3c<
         gateway-room 1500000
         3c< (1 MiB) (must read)",
    );
}

#[test]
fn watches_and_subscriptions_are_refused_until_others_end() {
    run_with(
        |config| config.limits.memory_bytes = 16_000,
        "1a> WATCH a b c
         2a> WATCH d; SUBSCRIBE d
         2a< -OOM watches and subscriptions would exceed 2000 bytes...
         1a> UNWATCH
         2a> SUBSCRIBE d
         2a< *3 $9 subscribe $1 d :1",
    );
}

#[test]
fn the_node_limits_maxclients() {
    run_with(
        |config| config.limits.clients = 1,
        "1a> PING
         1b> PING
         1b< -ERR max number of clients reached (closed)",
    );
}
