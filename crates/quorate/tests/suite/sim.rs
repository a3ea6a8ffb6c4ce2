//! Tests the output of `quorate sim`.

use crate::exits_with;

#[test]
fn the_logs_of_simulated_nodes_are_not_printed() {
    let ran = exits_with(0, &["sim", "replacement", "--seed", "1"]);
    assert!(ran.stdout.starts_with("seed 1: passed\n"), "{ran:?}");
    assert_eq!(ran.stderr, "");
}
