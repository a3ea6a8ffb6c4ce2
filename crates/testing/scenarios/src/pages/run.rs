//! The store grows and shrinks under faults. Then copies of it are damaged, and its rows are deleted.

use std::sync::Arc;

use quorate_contracts::Random;
use quorate_sim::TraceHash;
use quorate_storage::pages::{Checkpoint, Options, Pool, Store};

use super::damage::VolumeCopy;
use super::model::{Model, TABLES};
use super::volume::{Faults, SimVolume};
use super::{draw_options, open_pool, require};
use crate::{Failure, guarded};

const MATCHES: &str = "results match the model";
const SURVIVES: &str = "a checkpoint survives a crash";
const SPACE_RETURNS: &str = "space comes back";

struct Saved {
    manifest: Vec<u8>,
    model: Model,
}

enum Stage {
    Idle,
    Syncing(Checkpoint, Model),
    /// The owner is writing the manifest.
    Writing(Checkpoint),
}

pub(super) struct Run {
    pub(super) volume: SimVolume,
    pub(super) options: Options,
    pub(super) hash: TraceHash,
    random: Random,
    pool: Arc<Pool>,
    store: Store,
    model: Model,
    stage: Stage,
    /// The states that a restart may find: the last published checkpoint, and the later manifests.
    saved: Vec<Saved>,
    clone: Option<(Store, Model)>,
    /// Whether a write may have failed, and has not been repeated.
    was_full: bool,
}

fn draw_sizes(random: &mut Random) -> Options {
    let page_bytes = 128 << random.below(3);
    let cache_pages = [4, 4, 40, 150, 1_000][random.below(5) as usize];
    draw_options(random, page_bytes, cache_pages)
}

impl Saved {
    fn open(&self, pool: Arc<Pool>) -> Result<Store, Failure> {
        let store = Store::open(pool, TABLES, &self.manifest);
        store.map_err(|error| Failure::safety(SURVIVES, error.to_string()))
    }

    fn check(&self, image: &SimVolume) -> Result<(), Failure> {
        let store = self.open(open_pool(image, Options::default()))?.for_streaming();
        guarded(|| require(self.model.has_rows_of(&store), SURVIVES, "rows differ"))
            .map_err(|failure| Failure::safety(SURVIVES, failure.what))
    }
}

impl Run {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed).derive("pages");
        let options = draw_sizes(&mut random);
        let volume = SimVolume::new(seed);
        volume.lock().images = Some(Vec::new());
        let pool = open_pool(&volume, options);
        Self {
            store: Store::new(TABLES, Some(pool.clone())),
            volume,
            options,
            hash: TraceHash::default(),
            random,
            pool,
            model: Model::default(),
            stage: Stage::Idle,
            saved: Vec::new(),
            clone: None,
            was_full: false,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), Failure> {
        self.volume.lock().faults.sync_failure_ppm = 100_000;
        for put_ppm in [900_000, 150_000, 600_000] {
            for _ in 0..self.random.between(100, 250) {
                self.step(put_ppm)?;
                self.disturb()?;
                self.check_images()?;
            }
        }
        self.volume.lock().faults = Faults::default();
        self.crash()?;
        while self.model.rows() < 150 {
            self.step(1_000_000)?;
        }
        self.final_checkpoint()?;
        self.damage_copies()?;
        self.delete()
    }

    fn step(&mut self, put_ppm: u32) -> Result<(), Failure> {
        if self.store.blocked_by().is_none() {
            self.model.change(&mut self.store, &mut self.random, put_ppm);
        }
        require(self.model.probe(&self.store, &mut self.random), MATCHES, "a lookup differs")?;
        self.check_memory()?;
        if self.random.below(10) == 0 {
            self.maintain();
        }
        self.advance_checkpoint()
    }

    fn maintain(&mut self) {
        self.store.maintain();
        self.was_full = self.volume.lock().faults.capacity.is_some();
        if self.store.wants_checkpoint() {
            self.begin_checkpoint();
        }
    }

    /// Checks the bound on memory. It allows some slack, because the cache is not trimmed while dirty pages
    /// grow in place. On a full volume, the pages of the last change are added to that.
    fn check_memory(&mut self) -> Result<(), Failure> {
        let statistics = self.pool.statistics();
        self.hash.mix(statistics.written_bytes ^ statistics.reads << 32);
        let used = statistics.cached_bytes as usize + self.store.dirty_bytes();
        let slack = if self.was_full { 16 << 10 } else { 2 << 10 };
        let allowed = self.options.cache_bytes * 5 / 4 + slack;
        require(used <= allowed, "memory is bounded", &format!("pages take {used} bytes"))
    }

    fn check_images(&mut self) -> Result<(), Failure> {
        let images = self.volume.lock().images.replace(Vec::new());
        if self.saved.is_empty() {
            return Ok(());
        }
        for image in images.iter().flatten() {
            self.saved[self.random.below(self.saved.len() as u64) as usize].check(image)?;
        }
        Ok(())
    }

    fn begin_checkpoint(&mut self) {
        if matches!(self.stage, Stage::Idle)
            && let Ok(checkpoint) = self.store.begin_checkpoint()
        {
            self.stage = Stage::Syncing(checkpoint, self.model.clone());
        }
    }

    fn advance_checkpoint(&mut self) -> Result<(), Failure> {
        self.check_images()?;
        match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Syncing(mut checkpoint, model) => match checkpoint.poll() {
                Ok(None) => self.stage = Stage::Syncing(checkpoint, model),
                Ok(Some(manifest)) => {
                    self.saved.push(Saved { manifest, model });
                    self.stage = Stage::Writing(checkpoint);
                }
                Err(_) => self.reopen()?,
            },
            Stage::Writing(checkpoint) if self.random.below(3) == 0 => {
                self.saved.drain(..self.saved.len() - 1);
                checkpoint.publish();
            }
            stage => self.stage = stage,
        }
        self.check_images()
    }

    fn disturb(&mut self) -> Result<(), Failure> {
        match self.random.below(200) {
            0 => self.crash()?,
            1 => self.reopen()?,
            2..4 => {
                self.volume.lock().fill(self.random.below(2_000), 0);
                self.was_full = true;
            }
            4..16 => self.volume.lock().faults.capacity = None,
            16..24 => self.begin_checkpoint(),
            24..28 => self.stage = Stage::Idle,
            28..34 => self.replace_clone()?,
            _ => {}
        }
        Ok(())
    }

    /// The new clone changes too, which the original must not see.
    fn replace_clone(&mut self) -> Result<(), Failure> {
        let is_intact = self.clone.take().is_none_or(|(store, model)| model.matches(&store));
        require(is_intact, MATCHES, "a clone has changed")?;
        let (store, model) = self.clone.insert((self.store.clone(), self.model.clone()));
        model.change(store, &mut self.random, 500_000);
        require(self.model.matches(&self.store), MATCHES, "a scan or a digest differs")?;
        self.maintain();
        Ok(())
    }

    fn crash(&mut self) -> Result<(), Failure> {
        self.clone = None;
        self.volume.lock().crash();
        self.options = draw_sizes(&mut self.random);
        self.pool = open_pool(&self.volume, self.options);
        self.reopen()
    }

    /// Replaces the store by a saved one, as a replica does after a failure.
    fn reopen(&mut self) -> Result<(), Failure> {
        self.stage = Stage::Idle;
        self.store = Store::new(TABLES, Some(self.pool.clone()));
        self.model = Model::default();
        if !self.saved.is_empty() {
            let found = self.saved.remove(self.random.below(self.saved.len() as u64) as usize);
            self.store = found.open(self.pool.clone())?;
            self.model = found.model.clone();
            self.saved = vec![found];
        }
        require(self.model.matches(&self.store), SURVIVES, "rows or digests differ")
    }

    /// Leaves the store idle, and takes only the checkpoints that it asks for.
    fn rest(&mut self) -> Result<(), Failure> {
        for _ in 0..20 {
            self.maintain();
            while !matches!(self.stage, Stage::Idle) {
                self.advance_checkpoint()?;
            }
        }
        self.check_images()
    }

    /// Ends with a checkpoint of all rows.
    fn final_checkpoint(&mut self) -> Result<(), Failure> {
        self.rest()?;
        self.begin_checkpoint();
        self.rest()
    }

    fn damage_copies(&mut self) -> Result<(), Failure> {
        let Saved { manifest, model } = &self.saved[0];
        let options = Options { cache_bytes: 4 * self.options.page_bytes, ..self.options };
        let copy = || VolumeCopy { volume: self.volume.lock().image(), options, manifest, model };
        for inject_fault in [VolumeCopy::rot, VolumeCopy::lose_writes] {
            let attempts = (0..1_000).map(|_| inject_fault(&copy(), &mut self.random));
            let noticed: Result<Vec<_>, _> =
                attempts.filter(|it| *it != Ok(false)).take(4).collect();
            require(!noticed?.is_empty(), "damage is noticed", "no read has failed")?;
        }
        Ok(())
    }

    /// Deletes all rows. In half of the runs, only the volume's reserve is free.
    fn delete(&mut self) -> Result<(), Failure> {
        if self.random.below(2) == 0 {
            self.volume.lock().fill(0, 64 << 10);
        }
        for rows in [100, 30, 0] {
            while self.model.rows() > rows {
                self.step(0)?;
                require(self.store.blocked_by().is_none(), SPACE_RETURNS, "deletion is blocked")?;
            }
            self.rest()?;
            let used = self.volume.lock().used_bytes();
            let allowed = 4 * self.compact_bytes() + u64::from(self.options.segment_bytes);
            require(used <= allowed, SPACE_RETURNS, &format!("{rows} rows take {used} bytes"))?;
        }
        Ok(())
    }

    /// The size of the rows in the smallest pages, without garbage.
    fn compact_bytes(&self) -> u64 {
        let pool = open_pool(&SimVolume::new(0), Options { page_bytes: 128, ..Options::default() });
        let mut store = Store::new(TABLES, Some(pool.clone()));
        self.model.copy_to(&mut store);
        store.begin_checkpoint().expect("the volume has room");
        pool.statistics().disk_bytes
    }
}
