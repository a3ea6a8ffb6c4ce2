//! Tests of `quorate node` on nodes of every role.

use super::cluster::{Cluster, until};
use crate::quorate;

#[test]
fn nodes_of_every_role_are_changed_and_removed() {
    let cluster = Cluster::start_with(3, &["--workers", "1"]);
    let directory = cluster.directory.path.display().to_string();
    let run = |line: &str| {
        let words: Vec<_> = line.split(' ').chain(["--cluster", &directory]).collect();
        quorate(&words)
    };
    // A change is refused while the one before it is under way.
    let change = |line: &str| until(line, || run(line).code == 0);
    let count = |word: &str| run("node list").stdout.matches(word).count();
    assert_eq!(count("voter"), 3);

    change("node add 127.0.0.1:1 --learner");
    change("node move 5 127.0.0.1:3");
    assert_eq!(count("127.0.0.1:3 "), 1);
    assert_eq!(run("node promote 5").code, 1, "the learner has never started");
    change("node remove 5");
    assert_eq!(count("learner"), 0);

    for (line, cause) in [("node remove 9", "no such node"), ("node remove 4", "not drained")] {
        let refused = run(line);
        assert!(refused.code == 1 && refused.stderr.contains(cause), "{refused:?}");
    }
    change("node promote 4");
    until("four nodes vote", || count("voter") == 4);
    change("node demote 4");
    until("three nodes vote", || count("voter") == 3);
    change("node remove 4 --force");
    change("node lead 1");
    change("node remove 3");
    until("two nodes vote", || count("voter") == 2);
}
