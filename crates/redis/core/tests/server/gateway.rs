//! Clients at a gateway, which is node 3. It asks node 2 first, and the other node after each `cut`.

use super::script::{run, run_with};

/// CR-11.
#[test]
fn writes_whose_replies_were_lost_run_once_and_get_those_replies() {
    run("3a> INCR n
         3a< :1
         mute
         3a> INCR n; GET n; EVAL \"return redis.call('INCR', 'n')\" 0; QUORATE ONCE me 1 INCR n
         3a<
         cut
         3a> GET n
         3a< :2 $1 2 :3 :4 $1 4");
}

/// CR-11.
#[test]
fn a_late_write_of_the_old_replica_is_skipped() {
    run("3a> INCR n
         hold
         3a> INCR n
         lose
         release
         cut
         3a< :1 :2
         wait 1000
         1a> GET n
         1a< $1 2");
}

#[test]
fn a_repeated_read_does_not_see_the_write_that_followed_it() {
    run("3a> SET k 1
         mute
         3a> GET k; SET k 2
         cut
         3a< +OK $1 1 +OK");
}

#[test]
fn a_connection_keeps_its_user_database_protocol_and_name() {
    run("1a> ACL SETUSER ann on >pw +@all ~*
         3a> HELLO 3 AUTH ann pw SETNAME me; SELECT 2; SET k 1
         3a< %7...
         cut
         3a> ACL WHOAMI; CLIENT GETNAME; GET k; GET other
         3a< $3 ann $2 me $1 1 _");
}

#[test]
fn a_queued_transaction_survives_and_runs_once() {
    run("3a> SET n 0; MULTI; INCR n; MULTI; ECHO x
         cut
         3a> SELECT 1
         3a< +OK +OK +QUEUED -ERR MULTI calls can not be nested +QUEUED +QUEUED
         mute
         3a> EXEC
         cut
         3a> GET n; SELECT 0; GET n
         3a< *3 :1 $1 x +OK $-1 +OK $1 1");
}

#[test]
fn a_transaction_may_follow_an_empty_request() {
    run("3a> PING; *0
         3a> MULTI; INCR n
         cut
         3a> EXEC
         3a< +PONG +OK +QUEUED *1 :1");
}

#[test]
fn a_watch_that_is_lost_fails_the_transaction_unless_that_has_run() {
    run("3a> WATCH k; MULTI; INCR k
         cut
         3a> EXEC; WATCH k; MULTI; INCR k
         3a< +OK +OK +QUEUED *-1 +OK +OK +QUEUED
         mute
         3a> EXEC
         cut
         3a> MULTI; INCR k; EXEC
         3a< *1 :1 +OK +QUEUED *1 :2");
}

#[test]
fn a_subscriber_misses_no_message_and_gets_none_twice() {
    run("3a> SUBSCRIBE c; PSUBSCRIBE d*
         3a< *3...
         1a> PUBLISH c 1
         mute
         1a> PUBLISH c 2; PUBLISH other 3; PUBLISH dd 4
         cut
         1a> PUBLISH c 5
         3a< *3 $7 message $1 c $1 1 *3 $7 message $1 c $1 2 *4 $8 pmessage $2 d* $2 dd $1 4 *3 $7 message $1 c $1 5");
}

#[test]
fn a_first_subscription_begins_at_once_and_survives_a_move() {
    run("3a> PING
         3a< +PONG
         1a> PING
         hold
         1a> PUBLISH b 1
         3a> SUBSCRIBE a; UNSUBSCRIBE a; SUBSCRIBE b
         release
         cut
         1a> PUBLISH b 2
         3a< *3 $9 subscribe $1 a :1 *3 $11 unsubscribe $1 a :0 *3 $9 subscribe $1 b :1 *3 $7 message $1 b $1 1 *3 $7 message $1 b $1 2");
}

#[test]
fn a_blocked_client_gets_one_element_after_any_number_of_moves() {
    run("3a> BLPOP l 0
         cut
         cut
         cut
         mute
         1a> RPUSH l a b
         cut
         3a> LLEN l
         3a< *2 $1 l $1 a :1");
}

#[test]
fn clients_move_when_their_replica_leaves_the_chain() {
    run("3a> WATCH k
         3s> SUBSCRIBE +switch-master
         3s< *3...
         view 1
         wait 300
         3a> INCR n
         3a< +OK :1
         3s<");
}

#[test]
fn a_reply_that_was_too_large_to_keep_closes_the_connection() {
    run("3a> SETRANGE k 2097152 x
         3a< :2097153
         mute
         3a> GETDEL k
         cut
         3a< (closed)");
}

#[test]
fn a_request_is_sent_to_only_two_replicas_that_fail() {
    run("3a> PING
         hold
         3a> GET k
         cut
         pass
         cut
         pass
         3a< +PONG (closed)");
}

#[test]
fn without_a_replica_a_request_is_refused_only_if_it_was_never_sent() {
    run("3a> SET k 1
         3b> PING
         3c> PING
         hold
         3a> SET k 2
         view 9
         3b> SET k 3
         wait 10500
         3a< +OK (closed)
         3b< +PONG -MASTERDOWN...
         3c< +PONG");
}

#[test]
fn a_relayed_client_is_judged_by_its_own_address_password_and_certificate() {
    run("3r> GET k
         3r< -DENIED the default user has no password...");
    run_with(
        |config| config.password = Some(b"secret".to_vec()),
        "3a> PING
         cut
         3a> GET k
         3a< -NOAUTH Authentication required. -NOAUTH Authentication required.",
    );
    run_with(|config| config.needs_tls = true, "3a> PING\n3a< -DENIED the replicas require TLS...");
    run_with(
        |config| config.needs_certificate = true,
        "3a> PING\n3a< -DENIED the replicas require a client certificate...",
    );
}

#[test]
fn a_relayed_client_that_does_not_read_gets_no_more_replies() {
    run("1a> SETRANGE k 2097152 x
         3a> GET k; PING
         3a< (2 MiB) (must read)
         3a reads
         3a ends
         3a< +PONG (closed)");
}
