//! Gives libFuzzer's inputs to the target of `quorate-fuzz` that `FUZZ_TARGET` names. With
//! `FUZZ_TRACE`, it prints every step.

#![no_main]

use std::env::var;
use std::sync::LazyLock;

use quorate_fuzz::{Report, TARGETS, Target, target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let target = var("FUZZ_TARGET").ok().and_then(|name| target(&name));
    target.unwrap_or_else(|| panic!("FUZZ_TARGET must be one of {:?}", TARGETS.map(|it| it.0)))
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut print = |line| eprintln!("{line}");
    let trace = var("FUZZ_TRACE").is_ok().then_some(&mut print as &mut dyn FnMut(String));
    TARGET(input, &mut Report { trace, ..Report::default() });
});
