//! Restores a backup with the library, while requests fail and are retried.

use std::io::Read;
use std::sync::Mutex;

use quorate_backup::{
    Access, FILES, Fault, Manifest, PartWriter, Repository, RestoreError, RestoreTarget, Restored,
    Restorer, WriteRequest,
};
use quorate_contracts::{Random, WireReader};
use quorate_namespace::{Edit, Namespace};

use crate::cluster::{Contents, Disks};
use crate::process::Process;
use crate::world::{Faults, World};

struct Target {
    disks: Mutex<Disks>,
    items: Mutex<Contents>,
    random: Mutex<Random>,
}

/// Takes the next edit and its bytes from a body, unless the body has broken off.
fn next_write<'a>(body: &mut &'a [u8]) -> Option<(Edit, &'a [u8])> {
    let head = body.split_off(..14)?;
    let size = u32::from_be_bytes(*head.first_chunk()?) as usize;
    let length = u64::from_be_bytes(*head.last_chunk()?) as usize;
    let edit = body.split_off(..size)?.to_vec().into();
    let edit = Edit::read_versioned(&mut WireReader::new(&edit)).unwrap();
    Some((edit, body.split_off(..length)?))
}

impl Target {
    fn new(names: Namespace, seed: u64) -> Self {
        let disks = Disks::without_chunks(names).into();
        Self { disks, items: Mutex::default(), random: Random::new(seed).into() }
    }

    fn has_fault(&self) -> bool {
        self.random.lock().unwrap().chance_ppm(100_000)
    }

    fn apply(&self, mut edit: Edit, bytes: &[u8]) -> Result<(), Fault> {
        let mut error = None;
        self.disks.lock().unwrap().upload(bytes.into(), |disks, extent| {
            edit.set_extents(Vec::from_iter((extent.length > 0).then_some(extent)));
            error = disks.names.execute(&edit.into()).err();
        });
        error.map_or(Ok(()), |error| Err(Fault::Refused(409, error.message)))
    }

    /// Retries a command until it succeeds.
    fn run(
        &self,
        repository: &Repository,
        manifest: &Manifest,
        command: fn(&Restorer<'_>) -> Result<Restored, RestoreError>,
    ) -> Result<Restored, String> {
        loop {
            match command(&Restorer { repository, manifest, cluster: self, announce: |_| {} }) {
                Err(RestoreError::Failed(_, Fault::Unavailable(_))) => {}
                result => return result.map_err(|error| format!("Restores succeed: {error:?}")),
            }
        }
    }

    /// The files below a directory that can be read.
    fn files(&self, top: &str) -> Contents {
        let disks = self.disks.lock().unwrap();
        let files = disks.names.subtree(top).into_iter().flatten().filter_map(|(path, inode)| {
            let file = inode.file()?;
            let parts = disks.names.extents(file, 0..file.length).map(|it| disks.read(it));
            Some((path, parts.collect::<Option<Vec<_>>>()?.concat()))
        });
        files.collect()
    }
}

impl RestoreTarget for Target {
    fn namespace(&self) -> Result<Namespace, Fault> {
        Ok(self.disks.lock().unwrap().names.clone())
    }

    fn write_files(&self, request: &WriteRequest<'_>) -> Result<(), Fault> {
        let mut body = Vec::new();
        _ = request.body().read_to_end(&mut body);
        assert!(request.is_abandoned() || body.len() as u64 == request.length());
        let mut rest = &body[..];
        while let Some((edit, bytes)) = next_write(&mut rest) {
            // Inject no fault into the edits that have an id. They publish a path, after which a retried
            // command is refused.
            if edit.id.is_none() && self.has_fault() {
                return Err(Fault::Unavailable("the request broke off".into()));
            }
            self.apply(edit, bytes)?;
        }
        let is_reply_lost = !request.is_abandoned() && self.has_fault();
        if is_reply_lost { self.write_files(request) } else { Ok(()) }
    }

    fn put_item(&self, name: &str, _: &str, body: &[u8]) -> Result<(), Fault> {
        if self.has_item(name) {
            return Err(Fault::Refused(409, "it exists".into()));
        }
        self.items.lock().unwrap().insert(name.into(), body.into());
        Ok(())
    }

    fn has_item(&self, name: &str) -> bool {
        self.items.lock().unwrap().contains_key(name)
    }
}

/// The services and files of a new cluster. Restoring the root to another path must give the same files.
pub(crate) fn restore(repository: &Repository, manifest: &Manifest) -> Result<Contents, String> {
    let mut names = repository.namespace_of(manifest).map_err(|fault| fault.to_string())?;
    let count = names.everything().filter(|(_, inode)| !inode.is_directory()).count();
    names.reset_for_new_cluster(manifest.id);
    let [new, running] = [names, Namespace::default()].map(|it| Target::new(it, manifest.id));
    let refilled = new.run(repository, manifest, |it| it.refill())?;
    let copied = running.run(repository, manifest, |it| it.restore_path("", "/copy"))?;
    let mut contents = new.files("/");
    if contents != running.files("/copy") {
        return Err(format!("Restored bytes: a path's copy differs from {contents:?}"));
    }
    if refilled.left_out != copied.left_out || contents.len() + copied.left_out.len() != count {
        return Err(format!("Missing files are named: {refilled:?} and {copied:?} of {count}"));
    }
    for part in manifest.saved_parts().filter(|part| part.name != FILES) {
        let bytes = repository.joined(&part.pieces).map_err(|error| error.to_string())?;
        contents.insert(part.name.clone(), bytes);
    }
    Ok(contents)
}

#[test]
fn a_damaged_piece_costs_only_its_own_files() {
    for seed in 1..=5 {
        let world = &World::new(seed);
        world.state().faults = Faults::default();
        world.run(&[&|| crate::repeat(world, |it| crate::back_up_in_lists(it, |_| usize::MAX), 8)]);
        let repository = Process::observer(world).open(Access::Read).unwrap();
        let manifest = repository.select(None, |_| {}).unwrap();
        let hash = quorate_contracts::hex(&manifest.chunks[0].piece);
        world.state().objects.retain(|key, _| !key.contains(&hash));
        let restored = restore(&repository, &manifest).unwrap();
        let given = &world.state().cluster.given[&manifest.id];
        let lost = manifest.chunks.iter().filter(|it| it.piece == manifest.chunks[0].piece);
        assert_eq!(restored.len() + lost.count(), given.len());
        assert!(restored.iter().all(|(path, bytes)| given[path] == *bytes));
    }
}

#[test]
fn a_damaged_list_of_ranges_costs_only_its_own_files() {
    let world = &World::new(1);
    world.state().faults = Faults::default();
    world.state().cluster.add_files(4);
    world.run(&[&|| crate::repeat(world, |it| crate::back_up_in_lists(it, |_| 1), 1)]);
    let repository = Process::observer(world).open(Access::Read).unwrap();
    let manifest = repository.select(None, |_| {}).unwrap();
    assert_eq!(manifest.chunks.len(), 1);
    let hash = quorate_contracts::hex(&manifest.part("ranges").unwrap().pieces[0]);
    world.state().objects.retain(|key, _| !key.contains(&hash));
    let restored = restore(&repository, &manifest).unwrap();
    let given = world.state().cluster.given[&manifest.id].clone();
    let lost = Vec::from_iter(given.keys().filter(|path| !restored.contains_key(*path)).cloned());
    assert_eq!(lost.len(), 1);
    assert_eq!(
        quorate_backup::verify(&repository, Default::default()).unwrap().losses[&manifest.id],
        lost
    );
}

#[test]
fn a_repeated_restore_skips_the_guests_that_exist() {
    let repository = Process::observer(&World::new(0)).open(Access::Add).unwrap();
    let backup = repository.begin(1, None).unwrap();
    let part = |name: &str| backup.write_part(name, &mut name.as_bytes()).unwrap();
    let parts = ["etcd", "guests/a", "redis/b"].map(part).into();
    let manifest = Manifest { parts, ..Manifest::default() };
    let target = Target::new(Namespace::default(), 0);
    for count in [1, 0] {
        let done = target.run(&repository, &manifest, |it| Ok(it.restore_guests(""))).unwrap();
        assert_eq!((done.count, done.left_out.len()), (count, 0));
    }
    assert_eq!(target.items.lock().unwrap()["guests/a"], b"guests/a");
}
