//! Runs random commands and compares the results with the model. `SEEDS=1000` runs more seeds.

use quorate_contracts::{Progress, Random, Snapshottable, StateMachine};
use quorate_namespace::{Change, Done, Inode, Namespace, Outcome, RenameMode};

use crate::model::{Model, Tree, leaf};
use crate::support::{DONE, Files, PURGE, TRASH};

struct Run {
    seed: u64,
    random: Random,
    files: Files,
    model: Model,
}

impl Run {
    fn all() -> impl Iterator<Item = Self> {
        let seeds = std::env::var("SEEDS").map_or(10, |seeds| seeds.parse().unwrap());
        (0..seeds).map(|seed| Self {
            seed,
            random: Random::new(seed),
            files: Files::default(),
            model: Model::new(),
        })
    }

    fn path(&mut self) -> String {
        let depth = self.random.between(1, 3);
        (0..depth).map(|_| ["/a", "/ab", "/a", "/c"][self.random.below(4) as usize]).collect()
    }

    fn step(&mut self) {
        let mut model = self.model.clone();
        let (outcome, expected) = self.change_both(&mut model);
        let done = !matches!(outcome, Err(_) | Ok(Done::Bool(false)));
        assert_eq!(
            done,
            expected.is_some(),
            "seed {}: {:?}: {outcome:?}",
            self.seed,
            self.files.log.last()
        );
        if done {
            self.model = model;
        }
    }

    fn change_both(&mut self, model: &mut Model) -> (Outcome, Option<()>) {
        let path = &self.path();
        let other = &self.path();
        let (parent, name) = path.rsplit_once('/').unwrap();
        let text = &format!("<{}>", self.files.log.len());
        let destination = other.clone();
        let files = &mut self.files;
        let (change, expected) = match self.random.below(28) {
            0..4 => return (files.put(path, text), model.put(path, text)),
            4..7 => return (files.append(path, text), model.file(path).map(|file| *file += text)),
            7..9 => {
                return (files.snapshot(&format!("{parent}/"), name), model.snapshot(parent, name));
            }
            9..13 => {
                let outcome = files
                    .change(&format!("{parent}/"), Change::DeleteSnapshot { name: name.into() });
                return (outcome, model.cut(&format!("{parent}/.snapshot/{name}")).map(drop));
            }
            // Create enough files that garbage collecting them overlaps with later commands.
            13 => {
                let paths = || (0..20).map(|number| format!("{path}/{number}"));
                let outcome = paths().map(|path| files.put(&path, text)).fold(DONE, Result::and);
                return (outcome, paths().try_for_each(|path| model.put(&path, text)));
            }
            14 => {
                files.compact();
                if model.file(path).is_some() {
                    files.merge(path);
                }
                return (DONE, Some(()));
            }
            15 => (Change::MakeDirectory { mode: 0o755.into() }, model.make_directory(path)),
            16..19 => (
                Change::Rename { destination, mode: RenameMode::Overwrite },
                model.rename(path, other),
            ),
            19..21 => (PURGE, model.delete(path, false)),
            21 => (TRASH, model.delete(path, true)),
            22 => (
                Change::Undelete { id: None, destination: Some(destination) },
                model.undelete(path, other),
            ),
            23 => (Change::Expunge, model.expunge(path)),
            24 => (Change::Truncate { length: 2 }, model.file(path).map(|file| file.truncate(2))),
            25 => {
                let copy = model.file(path).map(|file| leaf(Some(file)));
                (Change::Clone { destination }, copy.and_then(|copy| model.paste(other, copy)))
            }
            _ => (Change::Concat { sources: vec![destination] }, model.concat(path, other)),
        };
        (files.change(path, change), expected)
    }

    fn compare(&self) {
        let mut tree = Tree::new();
        let usage = self.files.namespace.usage();
        assert_eq!(self.read_directory("", &mut tree), (usage.names(), usage.length));
        assert_eq!(tree, self.model.tree, "seed {}", self.seed);
    }

    /// Reads a directory recursively into `tree`. Returns the number of names and bytes found,
    /// excluding snapshots.
    fn read_directory(&self, path: &str, tree: &mut Tree) -> (u64, u64) {
        tree.insert(path.to_owned(), None);
        for (name, inode) in self.files.list(&format!("{path}/.snapshot")) {
            self.read_entry(format!("{path}/.snapshot/{name}"), &inode, tree);
        }
        let entries = self.files.list(&format!("{path}/"));
        assert!(entries.is_sorted_by(|a, b| a.0 < b.0));
        let totals = entries
            .iter()
            .map(|(name, inode)| self.read_entry(format!("{path}/{name}"), inode, tree));
        totals.fold((1, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1))
    }

    fn read_entry(&self, path: String, inode: &Inode, tree: &mut Tree) -> (u64, u64) {
        let totals = (inode.usage().names(), inode.usage().length);
        if let Some(directory) = inode.directory() {
            assert_eq!(directory.children, self.files.list(&path).len() as u64, "{path}");
            assert_eq!(self.read_directory(&path, tree), totals, "{path}");
        } else {
            tree.insert(path.clone(), Some(self.files.read(&path)));
        }
        totals
    }

    fn delete_everything(&mut self) {
        let snapshots = self.model.tree.keys().filter_map(|path| path.split_once(".snapshot/"));
        for (path, name) in snapshots.filter(|(_, name)| !name.contains('/')) {
            assert_eq!(self.files.change(path, Change::DeleteSnapshot { name: name.into() }), DONE);
        }
        for (name, _) in self.files.list("/") {
            assert_eq!(self.files.change(&format!("/{name}"), TRASH), DONE);
        }
        self.files.seal();
        self.files.collect(i64::MAX);
    }
}

/// GFS-8: snapshots and clones keep their content under any later change. No chunk is freed early, and nothing leaks.
#[test]
fn the_namespace_agrees_with_the_model_and_frees_everything() {
    for mut run in Run::all() {
        for _ in 0..25 {
            (0..12).for_each(|_| run.step());
            run.compare();
        }
        run.delete_everything();
        assert_eq!(run.files.chunks.len(), 0, "seed {}", run.seed);
        // Only the root is left. Its timestamp and its epoch may each have grown by up to two
        // bytes.
        let bytes_max = Namespace::default().snapshot_bytes_estimate() + 4;
        assert!(run.files.namespace.snapshot_bytes_estimate() <= bytes_max, "seed {}", run.seed);
    }
}

#[test]
fn a_snapshot_written_during_changes_and_the_rest_of_the_log_give_the_same_state() {
    for mut run in Run::all() {
        (0..150).for_each(|_| run.step());
        let digest = run.files.namespace.digest();
        let mut bytes = Vec::new();
        run.files.log.clear();
        run.files.namespace.begin_snapshot();
        while run.files.namespace.snapshot_slice(1, &mut bytes) == Progress::More {
            (0..10).for_each(|_| run.step());
        }
        let mut copy = Namespace::default();
        let mut reader = &bytes[..];
        while copy.restore_slice(&mut reader, 1).unwrap() == Progress::More {}
        assert_eq!(copy.digest(), digest);
        run.files.log.iter().for_each(|command| _ = copy.execute(command));
        assert_eq!(copy.digest(), run.files.namespace.digest());
        assert_ne!(copy.digest(), digest);
        run.files.namespace = copy;
        run.compare();
    }
}
