//! State transfer: a guest cannot tell that it was instrumented, captured or moved (VM-1, VM-6).

use quorate_engine::{Exit, Program};

use crate::generator;
use crate::harness::Treatment::{Captured, Moved, Undisturbed};
use crate::harness::{compile, module, run};

#[test]
fn random_programs_do_the_same_when_moved_at_every_pause() {
    let seeds = std::env::var("SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    let mut pauses = 0;
    for seed in 0..seeds {
        let text = generator::program(seed);
        let plain = Program::compile_plain(text.as_bytes(), None);
        let instrumented = compile(&text);
        let expected = run(&plain.unwrap(), Undisturbed);
        for treatment in [Undisturbed, Captured, Moved] {
            assert_eq!(run(&instrumented, treatment), expected, "seed {seed}, {treatment:?}");
        }
        pauses += expected.pauses.len() as u64;
    }
    assert!(pauses > 10 * seeds, "only {pauses} pauses");
}

fn exit_when_moved(fields: &str) -> Exit {
    run(&compile(&module(fields)), Moved).result.unwrap().unwrap()
}

#[test]
fn a_deep_stack_is_moved() {
    let sum = r#"
        (func $sum (param i32) (result i32)
          (if (result i32) (local.get 0)
            (then (i32.add (local.get 0) (call $sum (i32.sub (local.get 0) (i32.const 1)))))
            (else (call $yield))))
        (func (export "_start") (call $exit (call $sum (i32.const 5000))))"#;
    assert_eq!(exit_when_moved(sum), Exit::Code(5000 * 5001 / 2));
}

#[test]
fn grown_and_cleared_memory_is_moved() {
    let program = r#"
        (data (i32.const 0) "\01")
        (func (export "_start")
          (drop (memory.grow (i32.const 9)))
          (i32.store (i32.const 0) (i32.const 0))
          (i32.store (i32.const 300000) (i32.const 500))
          (drop (call $yield))
          (call $exit (i32.add (memory.size) (i32.add (i32.load (i32.const 0)) (i32.load (i32.const 300000))))))"#;
    assert_eq!(exit_when_moved(program), Exit::Code(510));
}

#[test]
fn an_import_in_a_table_is_found() {
    let program = r#"
        (table 2 funcref) (elem (i32.const 1) $yield)
        (func (export "_start") (call $exit (i32.add (i32.const 4) (call_indirect (result i32) (i32.const 1)))))"#;
    assert_eq!(exit_when_moved(program), Exit::Code(4));
}

#[test]
fn a_module_with_state_that_cannot_be_saved_still_runs() {
    for (field, obstacle) in [
        ("(table 1 funcref) (func (table.set (i32.const 0) (ref.null func)))", "changes a table"),
        ("(func (result i32) (return_call $yield))", "tail call"),
        ("(func $init (drop (call $yield))) (start $init)", "start section"),
        ("(func (local funcref) (drop (call $yield)))", "reference"),
    ] {
        let program =
            compile(&module(&format!(r#"{field} (func (export "_start") (drop (call $yield)))"#)));
        assert!(program.capture_obstacle().unwrap().contains(obstacle), "{field}");
        assert_eq!(run(&program, Undisturbed).result, Some(Ok(Exit::Code(0))));
    }
}

/// VM-7: digests differ even if the only difference is in memory.
#[test]
fn digests_differ_if_memory_does() {
    let pauses = |data| {
        let text = format!(
            r#"(data (i32.const 9) "{data}") (func (export "_start") (drop (call $yield)))"#
        );
        run(&compile(&module(&text)), Undisturbed).pauses
    };
    assert_ne!(pauses("a"), pauses("b"));
}
