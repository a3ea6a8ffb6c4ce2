//! Requests that are larger than a log entry. Here an entry has 960 bytes, and a piece 20.

use crate::script::run_with;

/// In the script, `LONG` stands for a value of 1,000 bytes whose pieces differ.
fn run(script: &str) {
    let value: String = (1_000..1_250).map(|number| number.to_string()).collect();
    run_with(|config| config.entry_bytes = 960, &script.replace("LONG", &value));
}

#[test]
fn a_large_write_takes_effect_at_once_while_other_writes_pass() {
    run("2a> PING
         2b> PING
         hold
         2a> MSET a LONG b short c LONG; STRLEN c
         2b> SET c first
         2c> RPUSH l LONG
         release
         2a< +PONG +OK :1000
         2b< +PONG +OK
         2c< :1
         1a> MGET a b c; LPOP l
         1a< *3 $1000 LONG $5 short $1000 LONG $1000 LONG");
}

#[test]
fn a_transaction_can_be_large() {
    run("2a> MULTI; SET a LONG; ECHO x; EVAL return(1) 0; APPEND a LONG; EXEC; GETRANGE a 996 1003
         2a< +OK +QUEUED +QUEUED +QUEUED +QUEUED *4 +OK $1 x :1 :2000 $8 12491000
         2a> WATCH a; MULTI; SET b LONG
         1a> DEL a
         2a> EXEC; SET c LONG; EXISTS b c
         2a< +OK +OK +QUEUED *-1 +OK :1");
}

#[test]
fn a_client_that_leaves_frees_the_stage_and_writes_nothing() {
    run("2a> PING
         2b> PING
         hold
         2a> SET a LONG
         2b> SET b LONG
         2a closes
         release
         2b> EXISTS a b
         2b< +PONG +OK :1");
}

#[test]
fn lost_pieces_are_sent_again_and_a_gateway_starts_over() {
    run("2a> PING
         hold
         2a> APPEND a LONG
         lose
         wait 600
         release
         2a< +PONG :1000
         3a> INCR n
         hold
         3a> APPEND a LONG
         cut
         release
         wait 2000
         3a< :1 :2000");
}

#[test]
fn what_cannot_be_sent_in_pieces_is_refused() {
    run("1a> EVAL return(1) 0 LONG
         1a< -ERR a request or transaction is limited to 960 bytes...
         1a> QUORATE ONCE me 1 SET a LONG
         1a< -ERR QUORATE ONCE is limited to 960 bytes");
}
