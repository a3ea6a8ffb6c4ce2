//! Deterministic replacements for the `math` functions that could differ between replicas: the
//! random number generator and functions with inexact results.

use mlua::{Error, Result};

use super::native::{Call, Library};

type Unary = fn(f64) -> f64;

const UNARY: [(&str, Unary); 12] = [
    ("acos", libm::acos),
    ("asin", libm::asin),
    ("atan", libm::atan),
    ("cos", libm::cos),
    ("cosh", libm::cosh),
    ("exp", libm::exp),
    ("log", libm::log),
    ("log10", libm::log10),
    ("sin", libm::sin),
    ("sinh", libm::sinh),
    ("tan", libm::tan),
    ("tanh", libm::tanh),
];

pub(super) fn install(library: &Library) -> Result<()> {
    for (name, function) in UNARY {
        library.define(name, move |call| call.number(0).map(function))?;
    }
    library.define("atan2", |call| Ok(libm::atan2(call.number(0)?, call.number(1)?)))?;
    library.define("pow", |call| Ok(libm::pow(call.number(0)?, call.number(1)?)))?;
    library.define("random", random)?;
    library.define("randomseed", |call| {
        call.integer(0).map(|seed| call.run.random.set((seed as u64) << 16 | 0x330e))
    })
}

fn random(call: &Call) -> Result<f64> {
    let fraction = draw(call);
    let (low, high) = match call.values.len() {
        0 => return Ok(fraction),
        1 => (1.0, call.integer(0)? as f64),
        2 => (call.integer(0)? as f64, call.integer(1)? as f64),
        _ => return Err(Error::runtime("wrong number of arguments")),
    };
    if low > high {
        return Err(call.bad_argument(call.values.len() - 1, "interval is empty"));
    }
    Ok(low + (fraction * (high - low + 1.0)).floor())
}

/// Implements POSIX `lrand48`, so that a given seed produces the same numbers as in Redis.
fn draw(call: &Call) -> f64 {
    call.run.random.update(|state| state.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48));
    f64::from((call.run.random.get() >> 17) as i32 % i32::MAX) / f64::from(i32::MAX)
}
