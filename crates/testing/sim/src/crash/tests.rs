//! A crash produces each kind of fault, and spares what was synced.

use std::collections::BTreeSet;

use quorate_contracts::Random;

use super::{CrashFaults, Directory, File};

/// The distinct states that a hundred random crashes leave a directory in.
fn outcomes<T: Ord>(directory: &Directory<char>, read: fn(Directory<char>) -> T) -> BTreeSet<T> {
    let faults = CrashFaults { whole_tail_ppm: 750_000, ..CrashFaults::torn(200_000) };
    let crash = |seed| {
        let mut copy = directory.clone();
        copy.crash(&mut Random::new(seed), faults);
        read(copy)
    };
    (0..100).map(crash).collect()
}

#[test]
fn only_bytes_that_were_appended_after_a_sync_began_are_harmed() {
    let mut file = File::default();
    file.write(0, &[7; 3]);
    file.sync_prefix(1);
    let mut directory = Directory::default();
    directory.create('a', file);
    directory.sync_name(&'a');
    let found = outcomes(&directory, |mut it| it.file_mut(&'a').unwrap().read(0, 9));
    let expected: [&[u8]; 6] = [&[7], &[7, 0, 0], &[7, 7], &[7, 7, 0], &[7, 7, 7], &[7, 8, 8]];
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn any_subset_of_the_unsynced_names_survives() {
    let mut directory = Directory::default();
    "az".chars().for_each(|name| directory.create(name, File::default()));
    directory.sync_names();
    directory.create('b', File::default());
    "abz".chars().for_each(|name| directory.remove(name));
    directory.sync_name(&'z');
    let found = outcomes(&directory, |it| String::from_iter(it.files().map(|(name, _)| name)));
    assert_eq!(Vec::from_iter(found), ["", "a", "ab", "b"]);
}
