//! Damage may make a store fail, but never changes a result.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_contracts::Random;
use quorate_raft::panic_message;
use quorate_sim::Damage;
use quorate_storage::pages::{Options, Store};

use super::model::{Model, TABLES};
use super::volume::SimVolume;
use super::{open_pool, require};
use crate::Failure;

const NO_WRONG_RESULT: &str = "damage is never a wrong result";

/// A disposable copy of a volume, with its checkpoint.
pub(super) struct VolumeCopy<'a> {
    pub(super) volume: SimVolume,
    pub(super) options: Options,
    pub(super) manifest: &'a [u8],
    pub(super) model: &'a Model,
}

/// Whether `is_right` has hit an unreadable page. If it has not, it must return true.
fn meets_damage(is_right: impl FnOnce() -> bool) -> Result<bool, Failure> {
    match catch_unwind(AssertUnwindSafe(is_right)) {
        Ok(is_right) => require(is_right, NO_WRONG_RESULT, "rows differ").map(|()| false),
        Err(panic) => {
            let message = panic_message(&*panic);
            require(message.contains("cannot be read"), NO_WRONG_RESULT, message).map(|()| true)
        }
    }
}

impl VolumeCopy<'_> {
    fn open(&self) -> Option<Store> {
        Store::open(open_pool(&self.volume, self.options), TABLES, self.manifest).ok()
    }

    /// Damages stored segments. Returns whether a read has noticed that.
    pub(super) fn rot(&self, random: &mut Random) -> Result<bool, Failure> {
        self.volume.lock().damage(Damage::draw(random), 200_000);
        let Some(store) = self.open() else { return Ok(false) };
        if !meets_damage(|| self.model.matches(&store))? {
            return Ok(false);
        }
        let again = store.pool().and_then(|it| Store::open(it.clone(), TABLES, self.manifest).ok());
        require(again.is_none(), "known damage is not reopened", "the checkpoint opens")?;
        let mut idle = self.open().expect("it has opened before");
        let is_found = meets_damage(|| {
            (0..self.model.rows() / 8 + 2).for_each(|_| idle.maintain());
            true
        })?;
        require(is_found, "the scrub finds damage", "a scan fails, and a scrub does not")?;
        Ok(true)
    }

    /// Changes rows while writes are lost. Returns whether a read has noticed that.
    pub(super) fn lose_writes(&self, random: &mut Random) -> Result<bool, Failure> {
        self.volume.lock().faults.lost_write_ppm = 100_000;
        let mut store = self.open().expect("the checkpoint is intact");
        let mut model = self.model.clone();
        meets_damage(|| {
            (0..20).for_each(|_| model.change(&mut store, random, 500_000));
            model.matches(&store)
        })
    }
}
