//! Tests of the in-memory file system.

use quorate_guests::{Abi, Content};
use quorate_kernel::Step::{self, Return};

use crate::harness::{DATA, Guest, OK};

const ROOT: u64 = 5;
const CREATE: u64 = 1;
const READ_WRITE: u64 = 2 | 64;
const EXISTS: Step = Return(20);
const INVALID: Step = Return(28);
const IS_DIRECTORY: Step = Return(31);
const LOOP: Step = Return(32);
const NOT_SUPPORTED: Step = Return(58);
const NOT_PERMITTED: Step = Return(63);
const NO_ENTRY: Step = Return(44);
const NO_SPACE: Step = Return(51);
const NOT_DIRECTORY: Step = Return(54);
const NOT_EMPTY: Step = Return(55);

fn open(guest: &mut Guest, path: &str, how: u64) -> Result<u64, Step> {
    guest.put(DATA, path.as_bytes());
    guest.ask("path_open", &[ROOT, 1, DATA, path.len() as u64, how, READ_WRITE, 0, 0])
}

/// Runs a call whose parameters are all paths, such as `rename a b`.
fn run(guest: &mut Guest, command: &str) -> Step {
    let (call, paths) = command.split_once(' ').unwrap();
    let arguments = paths.split(' ').zip([DATA, 2 * DATA]).flat_map(|(path, at)| {
        guest.put(at, path.as_bytes());
        [ROOT, at, path.len() as u64]
    });
    let arguments: Vec<u64> = arguments.collect();
    guest.call(&format!("path_{call}"), &arguments[usize::from(call == "symlink")..])
}

#[test]
fn names_follow_posix() {
    let mut guest = Guest::new();
    open(&mut guest, "file", CREATE).unwrap();
    for (command, expected) in [
        ("create_directory a/b", NO_ENTRY),
        ("create_directory a", OK),
        ("create_directory a/", EXISTS),
        ("create_directory file/b", NOT_DIRECTORY),
        ("create_directory a//./b", OK),
        ("rename a a/b/c", INVALID),
        ("rename file a", IS_DIRECTORY),
        ("rename a file", NOT_DIRECTORY),
        ("remove_directory a", NOT_EMPTY),
        ("rename a/b b", OK),
        ("remove_directory a/.", INVALID),
        ("remove_directory b/../../a", OK),
        ("unlink_file b", IS_DIRECTORY),
        ("rename file b/file", OK),
        ("unlink_file file", NO_ENTRY),
        ("unlink_file b/file", OK),
    ] {
        assert_eq!(run(&mut guest, command), expected, "{command}");
        guest.turn(0, &[]);
    }
}

#[test]
fn the_files_of_the_host_do_not_exist() {
    for path in [&env!("CARGO_MANIFEST_PATH")[1..], "Cargo.toml", "../Cargo.toml"] {
        assert_eq!(open(&mut Guest::new(), path, 0), Err(NO_ENTRY));
    }
}

#[test]
fn an_unlinked_file_keeps_its_data_and_its_space_until_it_is_closed() {
    let mut guest = Guest::new();
    let [first, second] = ["first", "second"].map(|name| open(&mut guest, name, CREATE).unwrap());
    guest.ask("fd_seek", &[first, 600_000, 0]).unwrap();
    guest.write(first, "end").unwrap();
    assert_eq!(run(&mut guest, "unlink_file first"), OK);
    guest.turn(0, &[]);
    assert_eq!(guest.ask("fd_seek", &[first, -4i64 as u64, 2]), Ok(599_999));
    assert_eq!(guest.read(first, 10).unwrap(), "\0end");
    assert_eq!(guest.call("fd_filestat_set_size", &[second, 600_000]), NO_SPACE);
    guest.call("fd_close", &[first]);
    assert_eq!(guest.call("fd_filestat_set_size", &[second, 600_000]), OK);
}

#[test]
fn a_directory_can_be_emptied_while_it_is_read() {
    let mut guest = Guest::new();
    let mut cookie = 0;
    let mut seen = Vec::new();
    assert_eq!(run(&mut guest, "remove_directory tmp"), OK);
    for name in ["a", "b", "c", "d"] {
        open(&mut guest, name, CREATE).unwrap();
    }
    while guest.ask("fd_readdir", &[ROOT, DATA, 30, cookie]).unwrap() > 0 {
        let name = guest.text(DATA + 24, guest.number(DATA + 16) & 0xff);
        cookie = guest.number(DATA);
        run(&mut guest, &format!("unlink_file {name}"));
        seen.push(name);
    }
    seen.sort();
    assert_eq!(seen, [".", "..", "a", "b", "c", "d"]);
    assert_eq!(guest.kernel.file_bytes(), 0);
}

#[test]
fn symbolic_links_are_followed_except_at_a_name_that_is_removed() {
    let mut guest = Guest::new();
    for (command, expected) in [
        ("symlink tmp short", OK),
        ("create_directory short/a", OK),
        ("symlink ../file tmp/a/link", OK),
        ("symlink other short", EXISTS),
        ("symlink /tmp absolute", NOT_PERMITTED),
        ("symlink tmp new/", NO_ENTRY),
        ("symlink loop loop", OK),
        ("create_directory loop/a", LOOP),
        ("remove_directory short", NOT_DIRECTORY),
        ("unlink_file short", OK),
    ] {
        assert_eq!(run(&mut guest, command), expected, "{command}");
        guest.turn(0, &[]);
    }
    let file = open(&mut guest, "tmp/a/link", CREATE).unwrap();
    guest.write(file, "text").unwrap();
    assert_eq!(
        guest.kernel.copy_files("/tmp/file").unwrap().0[0].content,
        Content::File("text".into())
    );

    let tree = guest.kernel.copy_files("/").unwrap();
    let mut other = Guest::new();
    other.kernel.add_files(&tree).unwrap();
    assert_eq!(other.kernel.copy_files("/"), Some(tree));
}

#[test]
fn a_guest_keeps_the_behaviour_of_its_version() {
    let [mut old, mut new] = [Abi::V1, Abi::V2].map(Guest::of);
    for (command, expected) in [
        ("create_directory tmp", [OK, EXISTS]),
        ("create_directory /a", [OK, NOT_PERMITTED]),
        ("symlink tmp b", [NOT_SUPPORTED, OK]),
    ] {
        assert_eq!([run(&mut old, command), run(&mut new, command)], expected, "{command}");
    }
    assert_eq!([old.ask("fd_tell", &[ROOT]), new.ask("fd_tell", &[ROOT])], [Ok(0), Err(Return(8))]);
}
