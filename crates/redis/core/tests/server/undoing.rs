//! Writes and transactions that exceed a limit. A reply may have 100,000 bytes. Each script ends with a
//! comparison of the replicas.

use crate::script::run_with;

const TOO_LARGE: &str = "-ERR the reply would exceed 100000 bytes (max_reply_bytes in [redis])";
const REST: &str = "this command and the rest of the transaction have had no effect";

/// The list `q` has two elements that do not fit into one reply.
fn run(script: &str) {
    let script = format!("1z> RPUSH q HALF; RPUSH q HALF\n1z< :1 :2\n{script}")
        .replace("HALF", &"x".repeat(60_000))
        .replace("REFUSED", &format!("{TOO_LARGE}; the command has had no effect"))
        .replace("UNDONE", &format!("{TOO_LARGE}; {REST}"));
    run_with(|config| config.limits.reply_bytes = 100_000, &script);
}

#[test]
fn a_write_whose_reply_is_too_large_changes_nothing() {
    let writes = "LPOP q 2; LMPOP 1 q LEFT COUNT 2; BLMPOP 0 1 q RIGHT COUNT 2; GETDEL k; GETSET k 1; \
        SET k 1 GET; GETEX k EX 1; SPOP s 2; ZPOPMIN z 2; HGETDEL h FIELDS 2 a b; \
        XREADGROUP GROUP g c STREAMS x >; QUORATE ONCE me 1 RPOP q 2";
    for node in 1..=3 {
        let attempts = writes.split("; ").map(|it| format!("{node}a> {it}\n{node}a< REFUSED\n"));
        run(&format!(
            "1b> SETRANGE k 100000 x; SADD s aHALF; SADD s bHALF; ZADD z 1 aHALF; ZADD z 2 bHALF
             1b> HSET h a HALF; HSET h b HALF; XADD x 1 f HALF; XADD x 2 f HALF; XGROUP CREATE x g 0
             {}2c> LLEN q; STRLEN k; TTL k; SCARD s; ZCARD z; HLEN h; XPENDING x g
             2c< :2 :100001 :-1 :2 :2 :2 *4 :0...",
            String::from_iter(attempts)
        ));
    }
}

#[test]
fn a_write_whose_reply_fits_returns_the_data() {
    run("2a> LPOP q 1
         2a< *1 $60000 HALF
         2a> MULTI; LRANGE q 0 -1; DEL q; EXEC; EXISTS q
         wait 10
         2a< +OK +QUEUED +QUEUED *2 *1 $60000 HALF :1 :0");
}

#[test]
fn a_pop_keeps_its_element_if_earlier_replies_of_the_batch_have_taken_the_room() {
    run("1a> RPUSH q HALF; RPUSH q HALF
         2a> LPOP q; LPOP q; LPOP q; LPOP q
         2b> LLEN q
         wait 10
         2b< :1");
}

#[test]
fn a_transaction_whose_reply_is_too_large_changes_nothing() {
    for node in 1..=3 {
        run(&format!(
            "1b> SUBSCRIBE c
             1b< *3...
             {node}a> WATCH w; MULTI; INCR n; PING; PUBLISH c x; LRANGE q 0 -1; DEL q; EXEC
             {node}a< +OK +OK +QUEUED +QUEUED +QUEUED +QUEUED +QUEUED *5 UNDONE UNDONE UNDONE UNDONE UNDONE
             1b<
             1c> SET w 1
             {node}a> MULTI; SELECT 1; SWAPDB 0 1; LPOP q; LPOP q; EXEC
             {node}a< +OK +QUEUED +QUEUED +QUEUED +QUEUED *4 UNDONE UNDONE UNDONE UNDONE
             {node}a> LLEN q; EXISTS n
             {node}a< :2 :0"
        ));
    }
}

#[test]
fn a_transaction_is_undone_as_far_as_its_last_script() {
    run(&format!(
        "2a> MULTI; INCR a; EVAL return(redis.call([[incr]],[[a]])) 0; INCR a; LRANGE q 0 -1; DEL q; EXEC
         2a< +OK +QUEUED +QUEUED +QUEUED +QUEUED +QUEUED *5 :1 :2 UNDONE UNDONE UNDONE
         2a> MULTI; LRANGE q 0 -1; EVAL return(redis.call([[del]],[[q]])) 0; EXEC
         2a< +OK +QUEUED +QUEUED *2 UNDONE UNDONE
         2a> MULTI; EVAL return(redis.call([[lrange]],[[q]],0,-1)) 0; DEL q; EXEC
         2a< +OK +QUEUED +QUEUED *2 -ERR Script stopped and undone...
         2a> GET a; LLEN q
         2a< $1 2 :2
         2a> MULTI; LRANGE q 0 -1{}; EXEC
         2b> LLEN q
         2b< :2",
        "; DEL q".repeat(200)
    ));
}

#[test]
fn a_script_cannot_make_the_reply_of_its_transaction_too_large() {
    let pop = "redis.call([[lpop]],[[q]])";
    run(&format!(
        "2a> EVAL return({pop}..{pop}) 0
         2a< -ERR Script stopped and undone...
         2a> MULTI; LPOP q 2; EVAL return(1) 0; EXEC
         2a< +OK +QUEUED +QUEUED *2 UNDONE UNDONE
         2a> MULTI; LPOP q; EVAL return({pop}) 0; DEL q; EXEC
         2a< +OK +QUEUED +QUEUED +QUEUED *3 $60000 HALF -ERR Script stopped and undone...
         2a> MULTI; LLEN q; EVAL return({pop}) 0; EXEC
         2a< +OK +QUEUED +QUEUED *2 :1 $60000 HALF"
    ));
}

#[test]
fn a_transaction_keeps_the_source_of_a_copy_that_does_not_fit() {
    run_with(
        |config| config.limits.memory_bytes = 1_000_000,
        "2a> SETRANGE k 700000 x; MULTI; COPY k j; DEL k; EXEC
         2a< :700001 +OK +QUEUED +QUEUED *2 -OOM command not allowed when it would take...
         2a> EXISTS k
         2a< :1",
    );
}

#[test]
fn a_request_in_pieces_is_undone_too() {
    let configure = |config: &mut quorate_redis::Config| {
        config.entry_bytes = 960;
        config.limits.reply_bytes = 100_000;
    };
    let long = "x".repeat(1_000);
    let script = format!(
        "2a> SETRANGE k 100000 x; GETSET k {long}
         2a< :100001 {TOO_LARGE}; the command has had no effect
         2a> MULTI; GET k; SET k {long}; EXEC; STRLEN k
         2a< +OK +QUEUED +QUEUED *2 {TOO_LARGE}; {REST} {TOO_LARGE}; {REST} :100001"
    );
    run_with(configure, &script);
}
