//! Runs the real disk out of descriptors. This needs a process of its own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the real world")]

use std::fs::{self, File};
use std::sync::mpsc::channel;
use std::time::Duration;

use quorate_runtime::disk::RealDisk;
use quorate_storage::{Disk, Operation, Ticket};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[test]
fn operations_wait_for_a_descriptor_instead_of_failing() {
    let scratch = tempfile::tempdir().unwrap();
    let directory = scratch.path();
    let (sender, completions) = channel();
    let mut disk = RealDisk::new(directory, move |done| drop(sender.send(done))).unwrap();
    let limit = Rlimit { current: Some(64), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).unwrap();
    for operation in [
        Operation::Create { name: "1.prepared".into(), bytes: 4 },
        Operation::Rename { from: "1.prepared".into(), to: "1.log".into() },
        Operation::Write { name: "1.log".into(), offset: 0, data: "data".into(), sync: true },
    ] {
        let all: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
        disk.submit(Ticket(1), operation.clone());
        let early = completions.recv_timeout(Duration::from_millis(100));
        drop(all);
        assert!(early.is_err(), "{operation:?}: {early:?}");
        completions.recv().unwrap().result.unwrap();
    }
    assert_eq!(fs::read(directory.join("1.log")).unwrap(), b"data");
}
