//! Prints a long linearizable key-value history as JSON lines. `tests/checker/test_million.py` uses it to benchmark
//! the checker.
//!
//! Usage: `well_behaved OPERATIONS CLIENTS KEYS unique|few`. With `few`, values repeat, so a read does not identify the
//! write it saw.
#![allow(clippy::print_stdout, reason = "its output is its purpose")]

#[path = "../tests/suite/generate.rs"]
#[allow(dead_code, reason = "the suite uses the rest")]
mod generate;

use std::error::Error;

use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [operations, clients, keys, values] = &arguments[..] else {
        return Err("well_behaved OPERATIONS CLIENTS KEYS unique|few".into());
    };
    let operations = operations.parse()?;
    let clients = clients.parse()?;
    let keys = keys.parse()?;
    let history = generate::well_behaved(operations, clients, keys, values == "unique");
    print!("{}", json_lines::write(&Kv::default(), &history));
    Ok(())
}
