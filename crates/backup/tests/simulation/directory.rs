//! Tests of damage and passwords, in a directory.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{fs, io};

use quorate_backup::{
    Access, BACKUPS, COPIES, Directory, Fault, Manifest, ObjectInfo, PartWriter, Repository,
    RepositoryStore, Retention, StoreKind, VerifyOptions, prune, verify,
};

use crate::process::Process;
use crate::world::World;

static SHELL: LazyLock<Process> = LazyLock::new(|| Process::observer(&World::new(0)));

fn open(root: &Path, password: Option<&[u8]>, access: Access) -> io::Result<Repository> {
    quorate_backup::open(root, SHELL.clone(), password, access)
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let below =
        fs::read_dir(path).into_iter().flatten().flat_map(|it| files_below(&it.unwrap().path()));
    below.chain(path.is_file().then(|| path.to_owned())).collect()
}

/// Adds a backup with one part for each text. Those with higher ids are older.
fn add(repository: &Repository, id: u64, texts: &[&str]) -> Manifest {
    let backup = repository.begin(id, None).unwrap();
    let parts = texts.iter().map(|it| backup.write_part("part", &mut it.as_bytes()).unwrap());
    let mut manifest =
        Manifest { id, begun_ms: 10 - id, parts: parts.collect(), ..Manifest::default() };
    backup.commit(&mut manifest).unwrap();
    manifest
}

#[test]
fn a_flipped_bit_in_any_byte_and_every_missing_file_is_noticed() {
    for password in [None, Some(&b"sesame"[..])] {
        let scratch = tempfile::tempdir().unwrap();
        let repository = open(scratch.path(), password, Access::Add).unwrap();
        let manifest = add(&repository, 7, &["secret", &"secret".repeat(50)]);
        let is_sound = || {
            let found = verify(&repository, VerifyOptions::default()).unwrap();
            found.bad_copies.is_empty() && found.bad_pieces.is_empty()
        };
        for path in files_below(scratch.path()).iter().filter(|path| !path.ends_with("lock")) {
            let whole = fs::read(path).unwrap();
            assert!(password.is_none() || !whole.windows(6).any(|it| it == b"secret"));
            for at in 0..whole.len() {
                let mut bytes = whole.clone();
                bytes[at] ^= 1 << (at % 8);
                fs::remove_file(path).and_then(|()| fs::write(path, bytes)).unwrap();
                assert!(!is_sound(), "byte {at} of {path:?}");
            }
            fs::remove_file(path).unwrap();
            assert!(!is_sound(), "{path:?}");
            let reopened = open(scratch.path(), password, Access::Read).unwrap();
            assert_eq!(reopened.manifest(7).unwrap(), manifest, "the other copy serves");
            fs::write(path, whole).unwrap();
            assert!(is_sound());
        }
    }
}

#[test]
fn an_empty_folder_or_a_damaged_manifest_hides_no_other_backup() {
    let scratch = tempfile::tempdir().unwrap();
    let repository = open(scratch.path(), None, Access::Add).unwrap();
    for id in 1..=4 {
        add(&repository, id, &[]);
    }
    let folder_of = |id: u64| scratch.path().join(BACKUPS).join(format!("{id:016x}"));
    for copy in COPIES {
        fs::remove_file(folder_of(2).join(copy)).unwrap();
        fs::write(folder_of(3).join(copy), "garbled").unwrap();
    }
    fs::create_dir(scratch.path().join(BACKUPS).join("00000000000000AB")).unwrap();
    let survey = repository.summarize(|it| it.id).unwrap();
    assert_eq!((survey.readable, survey.empty, survey.damaged.len()), (vec![4, 1], vec![2], 1));
}

#[test]
fn a_password_that_does_not_fit_is_refused() {
    for (first, second, cause) in [
        (Some("a"), Some("b"), "the password is wrong"),
        (Some("a"), None, "it is encrypted"),
        (None, Some("a"), "it is not encrypted"),
    ] {
        let scratch = tempfile::tempdir().unwrap();
        let open_with =
            |it: Option<&str>| open(scratch.path(), it.map(str::as_bytes), Access::Add).map(drop);
        open_with(first).unwrap();
        assert!(open_with(second).unwrap_err().to_string().starts_with(cause));
    }
}

#[test]
fn a_reader_joins_pieces_and_fails_at_a_missing_one() {
    let scratch = tempfile::tempdir().unwrap();
    let repository = open(scratch.path(), None, Access::Add).unwrap();
    let pieces = Vec::from_iter(add(&repository, 1, &["one", "", "two"]).pieces());
    assert_eq!(io::read_to_string(repository.reader(&pieces)).unwrap(), "onetwo");
    fs::remove_file(&files_below(&scratch.path().join("pieces"))[0]).unwrap();
    assert!(io::read_to_string(repository.reader(&pieces)).is_err());
}

#[test]
fn the_next_backup_replaces_a_piece_that_was_found_damaged() {
    let scratch = tempfile::tempdir().unwrap();
    let repository = open(scratch.path(), None, Access::Add).unwrap();
    let pieces = Vec::from_iter(add(&repository, 2, &["one"]).pieces());
    let files = files_below(&scratch.path().join("pieces"));
    fs::write(&files[0], "garbled").unwrap();
    verify(&repository, VerifyOptions::default()).unwrap();
    add(&repository, 1, &["one"]);
    assert_eq!(repository.joined(&pieces).unwrap(), b"one");
    assert_eq!(files_below(&scratch.path().join("pieces")), files);
}

#[test]
fn a_prune_spares_a_backup_whose_listed_manifest_is_not_delivered() {
    struct Withholding(Directory);

    impl RepositoryStore for Withholding {
        fn address(&self) -> String {
            self.0.address()
        }

        fn get(&self, key: &str) -> io::Result<Vec<u8>> {
            if key.starts_with(BACKUPS) {
                Err(io::ErrorKind::NotFound.into())
            } else {
                self.0.get(key)
            }
        }

        fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
            self.0.put(key, bytes)
        }

        fn delete(&self, key: &str) -> io::Result<()> {
            self.0.delete(key)
        }

        fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>> {
            self.0.list(folder)
        }

        fn any_name(&self) -> io::Result<Option<String>> {
            self.0.any_name()
        }

        fn kind(&self) -> StoreKind<'_> {
            self.0.kind()
        }
    }

    let scratch = tempfile::tempdir().unwrap();
    add(&open(scratch.path(), None, Access::Add).unwrap(), 1, &["one"]);
    let store = Box::new(Withholding(Directory::new(scratch.path(), Box::new(SHELL.clone()))));
    let repository = Repository::open(store, Box::new(SHELL.clone()), None, Access::Prune).unwrap();
    let rules = Retention { last: 1, ..Retention::default() };
    let pruned = prune(&repository, rules, &|_| true, false);
    assert!(matches!(pruned, Err(Fault::DamagedManifest(_))), "{pruned:?}");
}
