//! The bucket and the host, as one command sees them.

use std::io::{self, ErrorKind, Read};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use quorate_backup::{
    Access, Fault, ObjectInfo, Repository, RepositoryStore, SharedBucket, Shell, StoreError,
    StoreKind, Work,
};
use quorate_contracts::Snapshottable;
use quorate_namespace::Namespace;

use crate::world::{State, World};

/// Other commands can run between the pages of a listing.
const KEYS_PER_PAGE: usize = 8;

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) world: Arc<World>,
    has_crashed: Arc<AtomicBool>,
    /// An observer meets no faults, lets no other thread run, and is not checked.
    is_observer: bool,
}

impl Process {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self { world: world.clone(), has_crashed: Arc::default(), is_observer: false }
    }

    pub(crate) fn observer(world: &Arc<World>) -> Self {
        Self { is_observer: true, ..Self::new(world) }
    }

    pub(crate) fn open(&self, access: Access) -> Result<Repository, Fault> {
        Repository::open(Box::new(self.clone()), Box::new(self.clone()), None, access)
            .map_err(Fault::Unreadable)
    }

    pub(crate) fn has_crashed(&self) -> bool {
        self.has_crashed.load(Relaxed)
    }

    fn check(&self, state: &mut State) {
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

impl RepositoryStore for Process {
    fn address(&self) -> String {
        "bucket".into()
    }

    fn get(&self, key: &str) -> io::Result<Vec<u8>> {
        let state = self.request()?;
        Ok(state.objects.get(key).ok_or(ErrorKind::NotFound)?.0.clone())
    }

    fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.request()?;
        let object = (bytes.into(), state.now_ms);
        state.objects.insert(key.into(), object);
        self.check(&mut state);
        Ok(())
    }

    fn delete(&self, key: &str) -> io::Result<()> {
        let mut state = self.request()?;
        state.objects.remove(key);
        let late_ppm = state.faults.late_ppm;
        if state.random.chance_ppm(late_ppm) {
            state.late_deletions.push(key.into());
        }
        self.check(&mut state);
        Ok(())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>> {
        let prefix = format!("{folder}/");
        let mut found: Vec<ObjectInfo> = Vec::new();
        loop {
            let start = found.last().map_or(prefix.clone(), |it| format!("{}\0", it.key));
            let state = self.request()?;
            let page = state.objects.range(start..).take_while(|it| it.0.starts_with(&prefix));
            let before = found.len();
            found.extend(page.take(KEYS_PER_PAGE).map(|(key, (bytes, modified_ms))| ObjectInfo {
                key: key.clone(),
                bytes: bytes.len() as u64,
                modified_ms: *modified_ms,
            }));
            if found.len() - before < KEYS_PER_PAGE {
                return Ok(found);
            }
        }
    }

    fn any_name(&self) -> io::Result<Option<String>> {
        Ok(self.request()?.objects.keys().next().cloned())
    }

    fn kind(&self) -> StoreKind<'_> {
        StoreKind::Bucket(self)
    }
}

impl SharedBucket for Process {
    fn put_new(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        self.request()?.objects.entry(key.into()).or_insert((bytes.into(), 0));
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.world.state().now_ms
    }
}

impl Shell for Process {
    fn now(&self) -> Duration {
        Duration::from_millis(self.now_ms())
    }

    fn sleep(&self, time: Duration) {
        self.world.state().now_ms += time.as_millis() as u64;
    }

    fn fill_random(&self, bytes: &mut [u8]) -> io::Result<()> {
        bytes.fill_with(|| self.world.state().random.next_u64() as u8);
        Ok(())
    }

    fn print_message(&self, _: &str) {}

    fn for_each_piece(&self, sizes: &[u64], work: Work<'_>) -> Result<(), Fault> {
        (0..sizes.len()).try_for_each(work)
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
}
