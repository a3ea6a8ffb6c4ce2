//! The host, as one command sees it.

use std::io::{self, Read};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use quorate_backup::{Access, Bucket, Fault, Repository, S3Store, Shell, StoreError, Transfer};
use quorate_contracts::Snapshottable;
use quorate_namespace::Namespace;
use quorate_storage::pages::Store;

use crate::server::Server;
use crate::world::{State, World};

pub(crate) fn bucket_at(url: &str) -> Bucket {
    let variables = |name: &str| Some(if name.contains("URL") { url } else { "x" }.into());
    Bucket::new("s3://bucket", &variables).unwrap()
}

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) world: Arc<World>,
    has_crashed: Arc<AtomicBool>,
    /// Whether this is the checker's own process. It gets no faults, never yields to other threads, and is
    /// not checked.
    pub(crate) is_observer: bool,
}

impl Process {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self { world: world.clone(), has_crashed: Arc::default(), is_observer: false }
    }

    pub(crate) fn observer(world: &Arc<World>) -> Self {
        Self { is_observer: true, ..Self::new(world) }
    }

    pub(crate) fn open(&self, access: Access) -> Result<Repository, Fault> {
        let server = Box::new(Server::new(self.clone()));
        let store =
            S3Store::new(bucket_at("http://simulated.invalid"), server, Box::new(self.clone()));
        Repository::open(Box::new(store), Box::new(self.clone()), None, access)
            .map_err(Fault::Unreadable)
    }

    pub(crate) fn has_crashed(&self) -> bool {
        self.has_crashed.load(Relaxed)
    }

    pub(crate) fn check(&self, state: &mut State) {
        if !self.is_observer {
            state.check();
        }
    }

    /// Waits until a request takes effect. After a crash, none does.
    pub(crate) fn request(&self) -> io::Result<MutexGuard<'_, State>> {
        if self.is_observer {
            return Ok(self.world.state());
        }
        self.world.delay();
        let mut state = self.world.state();
        let crash_ppm = state.faults.crash_ppm;
        if self.has_crashed() || state.random.chance_ppm(crash_ppm) {
            self.has_crashed.store(true, Relaxed);
            let error = StoreError { cause: "crashed".into(), help: "".into(), is_transient: true };
            return Err(error.into());
        }
        Ok(state)
    }
}

impl Shell for Process {
    fn now(&self) -> Duration {
        Duration::from_millis(self.unix_ms())
    }

    fn unix_ms(&self) -> u64 {
        self.world.state().now_ms
    }

    fn sleep(&self, time: Duration) {
        self.world.state().now_ms += time.as_millis() as u64;
    }

    fn fill_random(&self, bytes: &mut [u8]) -> io::Result<()> {
        bytes.fill_with(|| self.world.state().random.next_u64() as u8);
        Ok(())
    }

    fn print_message(&self, _: &str) {}

    fn for_each(&self, _: &str, sizes: &[u64], work: Transfer<'_>) -> Result<(), Fault> {
        (0..sizes.len()).try_for_each(|at| work(at, &|_| {}))
    }

    fn with_timer(
        &self,
        period: Duration,
        tick: &(dyn Fn() + Sync),
        work: &mut dyn FnMut() -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let has_ended = AtomicBool::new(false);
        let timer = || {
            let mut due = self.now() + period;
            while !has_ended.load(Relaxed) {
                if self.now() >= due {
                    due = self.now() + period;
                    tick();
                }
                self.world.pause(20);
            }
        };
        let id = self.world.add_thread();
        std::thread::scope(|scope| {
            scope.spawn(|| self.world.enter(id, &timer));
            let result = work();
            has_ended.store(true, Relaxed);
            self.world.join(id);
            result
        })
    }

    fn load_namespace(&self, snapshot: &mut dyn Read) -> Result<Namespace, Fault> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes).map_err(Fault::Unreadable)?;
        Ok(Namespace::restore(&mut &bytes[..]).expect("the snapshot is whole"))
    }

    fn temporary_table(&self) -> io::Result<Store> {
        Ok(Store::new(1, None))
    }
}
