//! The limits on the memory that all clients of a node hold together.

use crate::script::{run, run_with};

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

/// Runs a script with room for eight requests of 1 MB.
fn run_crowd(script: &str) {
    run_crowd_within(8_500_000, script);
}

/// A line with `*` stands for twenty clients.
fn run_crowd_within(buffer_bytes: usize, script: &str) {
    let lines = script.lines().flat_map(|line| {
        let clients = ('0'..='9').chain('a'..='j').take(if line.contains('*') { 20 } else { 1 });
        clients.map(|client| line.replace('*', &client.to_string()) + "\n")
    });
    run_with(|config| config.limits.buffer_bytes = buffer_bytes, &lines.collect::<String>());
}

#[test]
fn a_turn_lasts_until_the_chain_accepts_the_request() {
    for node in [1, 3] {
        run_crowd(&format!(
            "{node}* streams 1 1000000
             wait 20
             delay
             wait 7000
             commit
             wait 3000
             {node}*< +OK"
        ));
    }
}

#[test]
fn a_request_that_does_not_fit_waits_for_those_that_needed_no_turn() {
    run_crowd(
        "1a> SET j 1
         delay
         1a streams 1 3000000
         wait 1000
         1b streams 1 3000000
         wait 1000
         1c streams 1 6000000
         wait 2000
         commit
         wait 2000
         1b< +OK
         1c< +OK",
    );
}

#[test]
fn senders_pause_when_new_clients_take_their_room() {
    run_crowd(
        "1x streams 1 2400000
         1y streams 1 2400000
         1z streams 1 2400000
         wait 350
         1* streams 1 1000000
         1k streams 1 1000000
         1l streams 1 1000000
         1m streams 1 1000000
         1n streams 1 1000000
         1o streams 1 1000000
         1p streams 1 1000000
         1q streams 1 1000000
         1t streams 1 1000000
         1u streams 1 1000000
         1v streams 1 1000000
         wait 5000
         1x< +OK
         1y< +OK
         1z< +OK
         1*< +OK",
    );
}

#[test]
fn late_clients_of_a_gateway_do_not_push_admitted_requests_over_the_limit() {
    let value = "x".repeat(15_000);
    run_crowd_within(
        1_000_000,
        &format!(
            "delay
             3x streams 1 280000
             3y streams 1 280000
             3z streams 1 280000
             wait 500
             3*> SET k {value}
             commit
             wait 3000
             3x< +OK
             3y< +OK
             3z< +OK
             3*< +OK"
        ),
    );
}

#[test]
fn the_clients_of_a_gateway_hold_at_most_twice_the_limit() {
    let value = "x".repeat(3_000);
    run_crowd_within(
        60_000,
        &format!(
            "3*> MULTI; SET k {value}
             3i< +OK +QUEUED
             3j< +OK +QUEUED -OOM the requests of all clients exceed 60000 bytes..."
        ),
    );
}

#[test]
fn requests_of_many_small_values_take_turns() {
    run_crowd(
        "1* streams 1000 1000
         wait 5000
         1*< +OK",
    );
}

#[test]
fn a_pipeline_does_not_keep_its_last_request_while_it_waits_for_a_turn() {
    run_crowd(
        "1* streams 1 1000000
         1* streams 1 1000000
         wait 9000
         1*< +OK +OK",
    );
}

#[test]
fn a_pause_of_the_server_is_no_stall_of_its_senders() {
    run_crowd(
        "1* streams 1 1000000
         wait 100
         freeze 6000
         wait 5000
         1*< +OK",
    );
}

#[test]
fn large_reads_wait_for_room_and_small_ones_do_not() {
    run("1a> SETRANGE k 1048576 x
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
         1c< (1 MiB) (must read)");
}

#[test]
fn large_reads_wait_for_room_at_their_gateway() {
    run("1a> SETRANGE k 1048576 x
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
         3c< (1 MiB) (must read)");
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
