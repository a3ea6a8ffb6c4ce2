//! Limits a guest's memory and tables. A failure that depends on the host terminates the guest, so
//! the guest can never observe it.

use quorate_guests::Abi;
use wasmtime::{ResourceLimiter, Result};

use crate::failure::{Failure, one_line};

const TABLE_ENTRIES_MAX: usize = 1 << 20;

pub(crate) struct Limits {
    pub(crate) memory_bytes: u64,
    pub(crate) abi: Abi,
    pub(crate) is_instantiated: bool,
    /// Defers the memory check while an instrumented module is being instantiated, because its
    /// memory for saved stacks does not count towards the limit. Such a module has no start
    /// section, so none of its code runs before the check.
    pub(crate) deferred: bool,
}

impl Limits {
    pub(crate) fn check_memory(&self, bytes: usize) -> Result<(), Failure> {
        let wanted = bytes as u64;
        let limit = self.memory_bytes;
        if self.deferred || wanted <= limit {
            Ok(())
        } else {
            Err(Failure::Memory { wanted, limit })
        }
    }
}

impl ResourceLimiter for Limits {
    fn memory_growing(&mut self, _: usize, wanted: usize, maximum: Option<usize>) -> Result<bool> {
        match self.check_memory(wanted) {
            Ok(()) => Ok(maximum.is_none_or(|maximum| wanted <= maximum)),
            Err(_) if self.is_instantiated && self.abi == Abi::V2 => Ok(false),
            Err(failure) => Err(failure.into()),
        }
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> Result<()> {
        Err(Failure::Host(one_line(&error)).into())
    }

    fn table_growing(&mut self, _: usize, wanted: usize, _: Option<usize>) -> Result<bool> {
        Ok(wanted <= TABLE_ENTRIES_MAX)
    }

    fn tables(&self) -> usize {
        4
    }
}
