//! The upgrade of the dialect, the modes of connections, and the information that nodes report about
//! themselves.

use quorate_redis::SentinelAccess;

use crate::script::{run, run_with};

#[test]
fn a_chain_takes_the_dialect_of_7_4_before_its_first_write() {
    run("old
         1a> HSETEX h FIELDS 1 f v; ZINCRBY z 0.1 m
         1a< :1 $3 0.1");
}

/// An older build refuses the library, and so must every replica that replays the same entry.
#[test]
fn a_library_with_valkeys_name_waits_for_the_upgrade() {
    let load = r##"FUNCTION LOAD "#!lua name=a\nserver.register_function('f', function() return server.call('INCR', 'n') end)""##;
    run(&format!(
        "old
         1a> {load}
         1a< -ERR Error registering functions: ...
         1a> EVAL \"return server.call('INCR', 'n')\" 0
         1a< :1
         upgrade
         1a> {load}
         1a< $1 a
         2a> FCALL f 0
         2a< :2"
    ));
}

#[test]
fn the_head_deletes_expired_fields() {
    run("2a> HSETEX h PX 50 FIELDS 1 f v; DBSIZE
         wait 100
         2a> DBSIZE
         2a< :1 :1 :0");
}

#[test]
fn replies_can_be_skipped_or_switched_off() {
    run("2a> CLIENT REPLY SKIP; INCR n; INCR n; CLIENT REPLY OFF; INCR n; GET n; NONSENSE; BLPOP l 0.01
         2a> CLIENT REPLY ON; GET n
         2a< :2
         wait 20
         2a< +OK $1 3");
}

#[test]
fn a_pause_holds_writes_until_it_ends() {
    run("1a> CLIENT PAUSE 100 WRITE LOCAL
         1b> GET k; SET k 1
         1b< $-1
         wait 100
         1b< +OK
         1a> CLIENT PAUSE 100000 WRITE LOCAL
         1b> MULTI; DEL k; EXEC
         1b< +OK
         1a> CLIENT UNPAUSE
         1b< +QUEUED *1 :1");
}

#[test]
fn a_command_on_all_clients_is_refused_while_other_replicas_serve_some() {
    run("1b> PING
         1a> CLIENT PAUSE 100 WRITE
         1a< -ERR CLIENT PAUSE would miss the clients of the other replicas; add LOCAL...
         1a> CLIENT KILL USER default
         1a< -ERR CLIENT KILL would miss...
         1b> SET k 1
         1b< +PONG +OK
         1a> CLIENT KILL ID 999; CLIENT KILL USER default LOCAL
         1a< :0 :1
         1b< (closed)
         view 1
         1a> CLIENT KILL TYPE pubsub; CLIENT PAUSE 100
         1a< :0 +OK");
}

#[test]
fn blocked_clients_are_served_before_the_rest_of_a_pipeline() {
    for (reader, writer) in [(2, 2), (1, 2), (2, 1), (3, 1), (3, 2), (1, 3), (2, 3)] {
        run(&format!(
            "{reader}a> XREAD BLOCK 0 STREAMS s $
             {writer}b> XADD s MAXLEN 1 1-1 n 1; XADD s MAXLEN 1 2-1 n 2
             {reader}a< *1 *2 $1 s *1 *2 $3 1-1 *2 $1 n $1 1
             {writer}b< $3 1-1 $3 2-1
             {reader}a> BLPOP l 0
             {reader}c> BLPOP l 0
             {writer}b> RPUSH l x; LLEN l; RPUSH l y; DEL l
             {reader}a< *2 $1 l $1 x
             {reader}c< *2 $1 l $1 y
             {writer}b< :1 :0 :1 :0
             {reader}a> BLPOP l 0
             {writer}b> MULTI; RPUSH l z; EXEC; FLUSHALL
             {reader}a< *2 $1 l $1 z"
        ));
    }
}

#[test]
fn a_client_that_is_not_blocked_any_more_delays_other_nodes_at_most_once() {
    run("2a> BLPOP l 0
         2b> BLPOP l 0.1
         2a closes
         wait 100
         1a> RPUSH l x; DEL l
         1a< :1 :1
         2c> BLPOP l 0
         2d> CLIENT UNBLOCK 84
         2c< *-1
         1a> RPUSH l x; DEL l; RPUSH l x; DEL l
         1a< :1
         wait 500
         1a< :1 :1 :1");
}

#[test]
fn a_request_beyond_the_limit_gets_an_error_and_the_connection_continues() {
    let value = "x".repeat(2_000);
    run_with(
        |config| config.limits.buffer_bytes = 1_600,
        &format!(
            "1a> MULTI
             1a> *3; $3; SET; $1; k; $2000; {value}
             1a< +OK -ERR a request is limited to 1400 bytes...
             1a> EXEC
             1a< -EXECABORT..."
        ),
    );
}

#[test]
fn denials_are_logged() {
    run("1a> ACL SETUSER u on nopass +get ~a
         1b> AUTH u x; GET b; GET b
         1a> ACL LOG
         1a< +OK *1 *20 $5 count :2 $6 reason $3 key $7 context $8 toplevel $6 object $1 b...");
}

#[test]
fn sentinel_has_its_own_name_and_password() {
    run_with(
        |config| {
            config.sentinel.master_name = "cache".into();
            config.sentinel.access = SentinelAccess::Password(b"own".into());
        },
        "2s> SENTINEL CKQUORUM cache; AUTH other
         2s< -NOAUTH Authentication required. -WRONGPASS...
         2s> AUTH own; SENTINEL GET-MASTER-ADDR-BY-NAME mymaster; SENTINEL GET-MASTER-ADDR-BY-NAME cache
         2s< +OK *-1 *2 $2 n1 $4 6379
         1a> ROLE
         1a< *3 $6 master...
         2a> ROLE
         2a< *5 $5 slave $2 n1 :6379 $9 connected...",
    );
}

#[test]
fn an_open_sentinel_port_shows_nothing_of_the_data() {
    run_with(
        |config| config.sentinel.access = SentinelAccess::Anonymous,
        "1s> HELLO 3; CLIENT TRACKING ON BCAST
         1s< %7...
         1a> SET k 1; CONFIG SET requirepass secret
         1s> INFO keyspace; GET k
         1s< =4 txt: -ERR unknown command: this is the Sentinel port
         1b> GET k
         1b< -NOAUTH Authentication required.",
    );
}
