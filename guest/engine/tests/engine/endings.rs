//! A bad module or a faulty guest ends with one line that names the cause (VM-8).

use quorate_engine::{Exit, Program};
use quorate_guests::Abi;
use quorate_kernel::CALLS;

use crate::harness::Treatment::Undisturbed;
use crate::harness::{compile, module, run};

const RUST_PANIC: &str = r#"
    (func $abort unreachable)
    (func $_ZN3std9panicking11begin_panicE (call $abort))
    (func $_ZN4chat4main17h0123456789abcdefE (export "_start") (call $_ZN3std9panicking11begin_panicE))"#;

fn main_of(code: &str) -> String {
    module(&format!(r#"(func $main (export "_start") {code})"#))
}

#[test]
fn each_failure_has_its_message() {
    for (text, expected) in [
        (main_of("unreachable"), "the guest crashed: it aborted or panicked, in main"),
        (module(RUST_PANIC), "panicked, in chat::main"),
        (main_of("(call $main)"), "the guest crashed: call stack exhausted, in main"),
        (main_of("(drop (i32.load (i32.const 65536)))"), "out of bounds memory access"),
        (main_of("(drop (i32.div_u (i32.const 1) (i32.const 0)))"), "divide by zero"),
        (
            main_of("(drop (memory.grow (i32.const 64)))"),
            "asked for 5 MiB of memory, and its limit is 4 MiB",
        ),
        (main_of("").replace(") 1))", ") 1024))"), "asked for 64 MiB"),
        (module(r#"(import "env" "system" (func))"#), "env::system"),
        (
            module(r#"(import "wasi_snapshot_preview1" "fd_read" (func))"#),
            "incompatible import type",
        ),
        (module(""), "a function `_start`"),
        (module("(memory 1)"), "multiple memories"),
        ("(module (memory 1 1 shared))".into(), "threads must be enabled"),
        ("(module (memory i64 1))".into(), "memory64"),
        ("(module (func".into(), "expected `)`"),
        ("\0asm\r\0\x01\0".into(), "a component"),
        ("\x7fELF".into(), "a native program"),
        (String::new(), "not WebAssembly"),
    ] {
        let result = Program::compile(text.as_bytes(), Abi::V1, None)
            .and_then(|it| run(&it, Undisturbed).result.unwrap());
        let message = result.unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains('\n'), "{text}\n{message}");
    }
}

#[test]
fn a_module_may_import_all_of_wasi() {
    let imports = CALLS.iter().filter(|call| call.name != "proc_exit").map(|call| {
        let parameters = call.parameters.replace('i', " i32").replace('I', " i64");
        format!(
            r#"(import "wasi_snapshot_preview1" "{}" (func (param{parameters}) (result i32)))"#,
            call.name
        )
    });
    let text = module(&(imports.collect::<String>() + r#"(func (export "_start"))"#));
    assert_eq!(run(&compile(&text), Undisturbed).result, Some(Ok(Exit::Code(0))));
}

#[test]
fn a_damaged_cache_entry_is_compiled_again() {
    let cache = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("cache");
    _ = std::fs::remove_dir_all(&cache);
    let hash =
        || Program::compile(main_of("").as_bytes(), Abi::V1, Some(&cache)).unwrap().code_hash();
    let first = hash();
    assert_eq!(hash(), first);

    let entry = cache.read_dir().unwrap().next().unwrap().unwrap().path();
    let whole = std::fs::read(&entry).unwrap();
    std::fs::write(&entry, &whole[..whole.len() / 2]).unwrap();
    assert_eq!(hash(), first);
    assert!(std::fs::read(&entry).unwrap() == whole);
}
