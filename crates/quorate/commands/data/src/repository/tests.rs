//! Tests of damage, passwords and the index.

use quorate_contracts::Random;
use quorate_namespace::{ChunkId, Extent};

use super::*;

struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("quorate-repository-{name}-{}", std::process::id())))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let below = disk::names(path).unwrap().into_iter().flat_map(|it| files_below(&path.join(it)));
    below.chain(path.is_file().then(|| path.to_owned())).collect()
}

#[test]
fn every_flipped_bit_and_every_missing_file_is_noticed() {
    for password in [None, Some(&b"sesame"[..])] {
        let scratch = Scratch::new("bits");
        let repository = Repository::open(&scratch.0, password, Access::Add).unwrap();
        let pieces = ["secret".to_owned(), "secret".repeat(50)]
            .map(|it| repository.add(it.into()).unwrap().0);
        let manifest = Manifest { id: 7, ..Manifest::default() };
        repository.commit(&manifest).unwrap();
        let is_sound = || {
            repository.damaged_copies().unwrap().is_empty() && repository.joined(&pieces).is_ok()
        };
        for path in files_below(&scratch.0).iter().filter(|path| !path.ends_with(LOCK)) {
            let whole = fs::read(path).unwrap();
            assert!(password.is_none() || !whole.windows(6).any(|it| it == b"secret"));
            for bit in 0..8 * whole.len() {
                let mut bytes = whole.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                fs::remove_file(path).and_then(|()| fs::write(path, bytes)).unwrap();
                assert!(!is_sound(), "bit {bit} of {path:?}");
            }
            fs::remove_file(path).unwrap();
            assert!(!is_sound(), "{path:?}");
            let reopened = Repository::open(&scratch.0, password, Access::Read).unwrap();
            assert_eq!(reopened.manifest(7).unwrap(), manifest, "the other copy serves");
            fs::write(path, whole).unwrap();
            assert!(is_sound());
        }
    }
}

#[test]
fn an_empty_folder_or_a_damaged_manifest_hides_no_other_backup() {
    let scratch = Scratch::new("survey");
    let repository = Repository::open(&scratch.0, None, Access::Add).unwrap();
    for id in 1..=4 {
        repository.commit(&Manifest { id, begun_ms: 10 - id, ..Manifest::default() }).unwrap();
    }
    for copy in COPIES {
        fs::remove_file(repository.folder_of(2).join(copy)).unwrap();
        fs::write(repository.folder_of(3).join(copy), "garbled").unwrap();
    }
    fs::create_dir(scratch.0.join(BACKUPS).join("00000000000000AB")).unwrap();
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
        let scratch = Scratch::new("password");
        let open = |it: Option<&str>| {
            Repository::open(&scratch.0, it.map(str::as_bytes), Access::Add).map(drop)
        };
        open(first).unwrap();
        assert!(open(second).unwrap_err().to_string().starts_with(cause));
    }
}

#[test]
fn the_index_finds_what_a_table_of_single_bytes_finds() {
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let mut range = || {
            let [chunk, offset, length] = [2, 30, 15].map(|end| random.next_u64() % end);
            Extent { chunk: ChunkId(chunk), offset: offset as u32, length: length as u32 }
        };
        let all =
            [1, 2, 3, 4, 5, 6].map(|it| Stored { range: range(), piece: [it; 32], offset: 100 });
        let (index, wanted) = (Index::from_iter(&all), range());
        let expected = (wanted.offset..wanted.end()).map(|at| {
            let has = |it: Extent| it.chunk == wanted.chunk && (it.offset..it.end()).contains(&at);
            let first = all.iter().filter(|it| has(it.range)).min_by_key(|it| it.range.offset);
            first.map(|it| (it.piece, 100 + at - it.range.offset))
        });
        let found = index.find(wanted).flat_map(|part| {
            let length = part.map_or_else(|gap| gap.length, |it| it.range.length);
            (0..length).map(move |at| part.ok().map(|it| (it.piece, it.offset + at)))
        });
        assert!(found.eq(expected), "seed {seed}");
    }
}

#[test]
fn a_reader_joins_pieces_and_fails_at_a_missing_one() {
    let scratch = Scratch::new("reader");
    let repository = Repository::open(&scratch.0, None, Access::Add).unwrap();
    let pieces = ["one", "", "two"].map(|it| repository.add(it.into()).unwrap().0);
    assert_eq!(io::read_to_string(repository.reader(&pieces)).unwrap(), "onetwo");
    repository.remove_piece(&pieces[2]).unwrap();
    assert!(io::read_to_string(repository.reader(&pieces)).is_err());
}
