//! Scripted conversations with the server. `script` explains the notation.

mod consumers;
mod gateway;
mod head;
mod limits;
mod modes;
mod script;
mod scripts;
mod shards;
mod staging;
mod tracking;
mod undoing;

use script::{run, run_with};

/// CR-8.
#[test]
fn a_pipeline_runs_in_order_and_is_answered_after_the_commit() {
    run("1a> GET k
         1a< $-1
         hold
         1a> SET k 1; GET k; INCR k; ECHO x; SELECT 1; GET k
         1a ends
         1a<
         release
         1a< +OK $1 1 :2 $1 x +OK $-1 (closed)");
}

#[test]
fn lost_and_repeated_batches_apply_once_and_in_order() {
    run("2a> PING
         hold
         2a> RPUSH l a
         lose
         2a> RPUSH l b
         wait 600
         view 2 1
         release
         2a> LRANGE l 0 -1
         2a< +PONG :1 :2 *2 $1 a $1 b");
}

/// CR-9.
#[test]
fn a_tagged_retry_at_another_node_gets_the_first_reply() {
    run("1a> QUORATE ONCE me 1 INCR n
         2a> QUORATE ONCE me 1 INCR n; QUORATE ONCE me 2 INCR n; QUORATE ONCE me 1 INCR n
         2a< :1 :2 -ERR this client has already sent a higher sequence number");
}

#[test]
fn a_write_at_another_node_aborts_a_watching_transaction() {
    run("1a> WATCH k; MULTI; SET k 1
         2a> SET k 2
         1a> EXEC
         1a< +OK +OK +QUEUED *-1
         1a> WATCH k; MULTI; INCR k; ECHO x; SELECT 1; EXEC; GET k
         1a< +OK +OK +QUEUED +QUEUED +QUEUED *3 :3 $1 x +OK $-1");
}

#[test]
fn a_rejected_command_discards_its_transaction() {
    run("1a> MULTI; SET k 1; GET
         1a< +OK +QUEUED -ERR wrong number...
         1a> EXEC; GET k
         1a< -EXECABORT Transaction discarded because of previous errors. $-1");
}

#[test]
fn the_oldest_connected_waiter_gets_the_element() {
    run("1a> BLPOP l 0
         1b> BLPOP l 0; PING
         1c> BLPOP l 1
         1a closes
         2a> RPUSH l x
         1b< *2 $1 l $1 x +PONG
         1c<
         wait 1000
         1c< *-1");
}

#[test]
fn one_push_of_many_elements_wakes_as_many_blocked_clients() {
    run("1a> BLPOP l 0
         1b> BLPOP l 0
         1c> BLPOP l 0
         1d> BLPOP l 0
         1e> BLPOP l 0
         1f> BLPOP l 0
         1g> BLPOP l 0
         1h> BLPOP l 0
         1i> BLPOP l 0
         2a> RPUSH l a b c d e f g h i
         1i< *2 $1 l $1 i");
}

#[test]
fn a_subscription_is_confirmed_once_all_nodes_know_it() {
    run("1a> PING
         hold
         1a> SUBSCRIBE c
         1a< +PONG
         release
         2a> PUBLISH c x
         1a< *3 $9 subscribe $1 c :1 *3 $7 message $1 c $1 x
         1a closes
         2a> PUBLISH c y
         2a< :1 :0");
}

/// Celery subscribes, and reads its result on another connection without waiting for the confirmation.
#[test]
fn a_subscription_begins_while_an_earlier_change_is_unconfirmed() {
    run("1a> SUBSCRIBE a
         1a< *3 $9 subscribe $1 a :1
         2a> PING
         hold
         2a> PUBLISH b x
         1a> UNSUBSCRIBE a; SUBSCRIBE b
         release
         1a< *3 $11 unsubscribe $1 a :0 *3 $9 subscribe $1 b :1 *3 $7 message $1 b $1 x");
}

#[test]
fn a_removed_node_disconnects_subscribed_blocked_and_watching_clients() {
    run("2a> SUBSCRIBE c
         2a< *3...
         2b> BLPOP l 0
         2c> WATCH k
         2d> PING
         view 1
         2a< (closed)
         2b< (closed)
         2c< +OK (closed)
         2d< +PONG
         1a> PUBLISH c x
         1a< :0");
}

#[test]
fn a_password_guards_commands_extensions_and_sentinel() {
    run_with(
        |config| config.password = Some(b"secret".to_vec()),
        "1r> GET k
         1r< -NOAUTH...
         1r> QUORATE ONCE me 1 SET k 1
         1r< -NOAUTH...
         1s> SENTINEL MASTERS
         1s< -NOAUTH...
         1r> AUTH wrong
         1r< -WRONGPASS...
         1r> AUTH secret; GET k; RESET; GET k
         1r< +OK $-1 +RESET -NOAUTH...",
    );
}

#[test]
fn an_open_instance_refuses_a_password_that_may_be_meant_for_a_neighbour() {
    run("1a> HELLO 2 AUTH default typo
         1a< *14...");
    for node in [1, 3] {
        run_with(
            |config| config.instance.has_neighbours = true,
            &format!(
                "{node}a> HELLO 3 AUTH default typo; SET k 1
                 {node}a< -WRONGPASS...
                 {node}b> PING; AUTH late; SET k 1
                 {node}b< +PONG -WRONGPASS...
                 {node}c> AUTH shop typo; SET k 1
                 {node}c< -WRONGPASS...
                 {node}d> EXISTS k; ACL SETUSER ann on >pw +@all; AUTH ann pw; ACL SETUSER default >own
                 {node}d< :0 +OK +OK +OK
                 {node}e> AUTH typo; AUTH own
                 {node}e< -WRONGPASS invalid username-password pair or user is disabled. +OK"
            ),
        );
    }
}

#[test]
fn a_later_login_that_means_another_instance_is_refused() {
    let configure = |config: &mut quorate_redis::Config| {
        let sha256 = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
        let accounts = config.accounts.insert(Default::default());
        accounts.add("ann", "1", sha256, None);
        accounts.require_instance_name(sha256);
        config.instance.name = "shop".into();
    };
    run_with(
        configure,
        "1a> AUTH ann.shop secret; AUTH secret
         1a< +OK -WRONGPASS...",
    );
}

#[test]
fn an_instance_in_memory_does_not_promise_persistence() {
    run("1a> CONFIG SET appendonly yes save '60 1'
         1a< +OK");
    run_with(
        |config| config.is_memory_only = true,
        "1a> CONFIG SET timeout 0 appendonly yes
         1a< -ERR the durability of this instance is `memory`...
         1a> CONFIG SET save '60 1'
         1a< -ERR the durability...
         1a> CONFIG SET appendonly no save ''
         1a< +OK",
    );
}

#[test]
fn without_a_password_only_local_clients_are_served() {
    run("1r> SET k 1
         1r< -DENIED...
         1a> GET k
         1a< $-1");
}

#[test]
fn removing_the_password_does_not_admit_a_waiting_remote_client() {
    run("1a> ACL SETUSER default >secret
         2r> GET k
         2r< -NOAUTH...
         1a> ACL SETUSER default nopass
         2r> GET k
         2r< -DENIED...");
}

#[test]
fn auth_rejects_a_revoked_password_even_if_stale_reads_are_allowed() {
    run("1a> ACL SETUSER ann on >old +@all
         2a> QUORATE STALENESS ANY
         hold
         1a> ACL SETUSER ann <old
         2a> GET k; AUTH ann old
         release
         2a< +OK $-1 -WRONGPASS...");
}

#[test]
fn a_client_that_does_not_read_gets_no_more_replies() {
    run("1a> SETRANGE k 2097152 x
         1b> GET k; GET k; PING
         1b< (2 MiB) (must read)
         1b reads
         1b< (2 MiB) (must read)
         1b reads
         1b< +PONG");
}

#[test]
fn sentinel_reports_the_head_as_master_and_announces_a_failover() {
    run("2s> SENTINEL GET-MASTER-ADDR-BY-NAME mymaster; GET k
         2s< *2 $2 n1 $4 6379 -ERR unknown command...
         2s> SUBSCRIBE +switch-master
         2s< *3...
         view 2
         2s< *3 $7 message $14 +switch-master $24 mymaster n1 6379 n2 6379");
}

#[test]
fn noreplicas_means_that_the_write_never_happens() {
    run_with(
        |config| config.replicas_min = 2,
        "view 1
         1a> INCR n
         wait 10000
         1a< -NOREPLICAS...
         1a> INCR n
         1a<
         view 1 2
         1a< :1",
    );
}

#[test]
fn a_write_with_an_unknown_outcome_closes_the_connection() {
    run("1a> PING
         hold
         1a> INCR n
         wait 10000
         1a< +PONG (closed)
         release
         2a> GET n
         2a< $1 1");
}

#[test]
fn only_a_client_that_allows_staleness_reads_without_a_barrier() {
    run("1a> SET k 1
         hold
         1a> QUORATE STALENESS ANY; GET k; QUORATE STALENESS 0; GET k
         1a< +OK +OK $1 1 +OK
         refuse
         1a< -MASTERDOWN...");
}

#[test]
fn a_waiting_client_that_sends_too_much_is_throttled() {
    let backlog = vec![format!("EXISTS {}", "k".repeat(60_000)); 20].join("; ");
    let replies = ":0 ".repeat(20);
    run(&format!(
        "hold
         1a> {backlog}
         1a< (throttle true)
         release
         1a< {replies}(throttle false)"
    ));
}

#[test]
fn commands_on_whole_databases_keep_to_the_scope() {
    run("scopes
         2a> MSET a:1 1 b:1 1
         1a> AUTH secret
         1a< +OK
         1a> DBSIZE; MULTI; FLUSHDB; DBSIZE; EXEC
         1a< :1 +OK +QUEUED +QUEUED *2 +OK :0
         2a> KEYS *
         2a< +OK *1 $3 b:1");
}

#[test]
fn a_deleted_user_is_disconnected_on_every_node() {
    run("1a> ACL SETUSER ann on nopass +@all
         2b> AUTH ann x
         2b< +OK
         1a> ACL DELUSER ann; ACL SETUSER ann on nopass +@all
         1a< +OK :1 +OK
         2b< (closed)");
}

#[test]
fn a_node_that_is_cut_off_disconnects_its_blocked_clients() {
    run("1a> BLPOP jobs 0
         hold
         wait 1500
         refuse
         1a< (closed)");
}
