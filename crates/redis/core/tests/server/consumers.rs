//! The blocked consumers of a stream, and pipelines that share a sync.

use super::script::run;

/// Runs a script while the clients `a` to `q` of node 1, which make three waves, wait in the group `g`.
fn with_consumers(script: &str) {
    let wait =
        |client| format!("1{client}> XREADGROUP GROUP g {client} COUNT 1 BLOCK 0 STREAMS s >\n");
    let waiting = String::from_iter(('a'..='q').map(wait));
    run(&format!("2a> XGROUP CREATE s g $ MKSTREAM\n 2a< +OK\n {waiting} {script}"));
}

#[test]
fn one_entry_costs_one_wave_and_reaches_every_group() {
    with_consumers(
        "2a> XGROUP CREATE s other $
         1x> XREADGROUP GROUP other x BLOCK 0 STREAMS s >
         1y> XREAD BLOCK 0 STREAMS s $
         count
         2a> XADD s 1-1 k v
         logged 2
         1a< *1...
         1b<
         1x< *1...
         1y< *1...",
    );
}

#[test]
fn many_entries_reach_as_many_consumers() {
    let adds = String::from_iter((1..=16).map(|id| format!("XADD s {id} k v; ")));
    with_consumers(&format!("2a> MULTI; {adds}EXEC\n 1p< *1...\n 1q<"));
}

#[test]
fn a_producer_does_not_wait_for_the_consumers_that_were_not_woken() {
    with_consumers("2a> XADD s 1-1 k v; XLEN s\n 2a< $3 1-1 :1");
}

#[test]
fn every_consumer_learns_that_its_stream_is_gone() {
    with_consumers("2a> DEL s\n 1q< -...");
}

#[test]
fn a_pipeline_of_watches_or_of_group_reads_is_one_batch() {
    let read = "XREADGROUP GROUP g c STREAMS s >";
    run(&format!(
        "1a> XGROUP CREATE s g $ MKSTREAM
         count
         1a> WATCH a; WATCH b; WATCH c
         logged 1
         count
         1a> {read}; {read}; {read}
         logged 1
         1a< +OK +OK +OK +OK *-1 *-1 *-1"
    ));
}
