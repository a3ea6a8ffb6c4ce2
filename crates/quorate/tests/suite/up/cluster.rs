//! A test cluster of real processes, with its own directory and free ports. Dropping the cluster
//! kills its processes and removes the directory.

use std::collections::BTreeMap;
use std::fs::{DirEntry, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::{Ran, binary, quorate};

/// The timeout is generous, because test machines are shared and can be heavily loaded.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The default ports of node 1; node i adds i - 1.
const FIRST_PORTS: [u16; 9] = [2181, 2281, 2379, 6379, 7400, 7600, 8080, 9000, 9870];

/// A temporary directory, removed on drop.
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// Holds `path` and the output of `up`, which must find only its own files in `path`.
    parent: TempDir,
}

impl Directory {
    pub(crate) fn new() -> Self {
        let parent = TempDir::with_prefix("quorate-up-test-").unwrap();
        let path = parent.path().join("cluster");
        std::fs::create_dir(&path).unwrap();
        Self { path, parent }
    }

    /// Starts `quorate up` in this directory.
    pub(crate) fn up(&self, nodes: u64, offset: u16) -> Up {
        self.up_with(nodes, offset, &[])
    }

    fn up_with(&self, nodes: u64, offset: u16, more: &[&str]) -> Up {
        let stdout = self.parent.path().join("stdout");
        let stderr = self.parent.path().join("stderr");
        let child = binary()
            .args(["up", "--nodes", &nodes.to_string(), "--port-offset", &offset.to_string()])
            .arg("--dir")
            .arg(&self.path)
            .args(more)
            .stdout(File::create(&stdout).unwrap())
            .stderr(File::create(&stderr).unwrap())
            .spawn()
            .unwrap();
        Up { child, stdout, stderr }
    }
}

/// A running `quorate up` process. Dropping it kills the process and its nodes.
pub(crate) struct Up {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Up {
    /// Sends Ctrl-C and returns the exit code.
    pub(crate) fn interrupt(&mut self) -> Option<i32> {
        signal(u64::from(self.child.id()), rustix::process::Signal::INT);
        self.exit_code()
    }

    /// Waits for the process to exit on its own.
    pub(crate) fn wait(mut self) -> Ran {
        Ran {
            code: self.exit_code().unwrap_or(-1),
            stdout: read(&self.stdout),
            stderr: read(&self.stderr),
        }
    }

    fn exit_code(&mut self) -> Option<i32> {
        until("`quorate up` ends", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A running cluster that is ready for requests.
pub(crate) struct Cluster {
    up: Up,
    pub(crate) directory: Directory,
    pub(crate) offset: u16,
    size: u64,
}

impl Cluster {
    /// Starts a cluster and waits until it is ready. Retries with another offset if another test
    /// took a port.
    pub(crate) fn start(size: u64) -> Self {
        Self::start_with(size, &[])
    }

    /// Like `start`, with extra arguments for `up`.
    pub(crate) fn start_with(size: u64, more: &[&str]) -> Self {
        for _ in 0..5 {
            let directory = Directory::new();
            let offset = free_offset(size);
            let up = directory.up_with(size, offset, more);
            let mut cluster = Self { up, directory, offset, size };
            if cluster.comes_up() {
                return cluster;
            }
        }
        panic!("no cluster came up, five times");
    }

    /// Starts a single-node cluster from the existing data in a directory.
    pub(crate) fn start_on(directory: Directory) -> Self {
        Self::start_nodes_on(directory, 1)
    }

    /// Like `start_on`, for several nodes.
    pub(crate) fn start_nodes_on(directory: Directory, size: u64) -> Self {
        Self::start_at(directory, size, free_offset(size))
    }

    /// Starts a cluster at an offset from [`free_offset`].
    pub(crate) fn start_at(directory: Directory, size: u64, offset: u16) -> Self {
        let up = directory.up(size, offset);
        let mut cluster = Self { up, directory, offset, size };
        assert!(cluster.comes_up(), "{}", cluster.stderr());
        cluster
    }

    /// Restarts `up` with the same directory and ports.
    pub(crate) fn start_again(self) -> Self {
        let Self { up, directory, offset, size } = self;
        drop(up);
        Self::start_at(directory, size, offset)
    }

    fn comes_up(&mut self) -> bool {
        let mut came = false;
        until("the cluster serves", || {
            came = self.stdout().contains(" data in ");
            came || self.up.child.try_wait().unwrap().is_some()
        });
        came
    }

    /// The nodes in `cluster.json`.
    pub(crate) fn nodes(&self) -> Vec<Value> {
        let text = std::fs::read(self.directory.path.join("cluster.json")).unwrap();
        let file: Value = serde_json::from_slice(&text).unwrap();
        file["nodes"].as_array().unwrap().clone()
    }

    /// The address of a node's port, such as `etcd`. The first node is 1.
    pub(crate) fn address(&self, node: usize, port: &str) -> String {
        self.nodes()[node - 1][port].as_str().unwrap().to_owned()
    }

    /// Each node's address of a port.
    pub(crate) fn addresses(&self, port: &str) -> Vec<String> {
        self.nodes().iter().map(|node| node[port].as_str().unwrap().to_owned()).collect()
    }

    /// The nodes in `quorate status --json`.
    pub(crate) fn status(&self) -> Vec<Value> {
        let directory = self.directory.path.display().to_string();
        let ran = quorate(&["status", "--cluster", &directory, "--json"]);
        let status: Value = serde_json::from_str(&ran.stdout).unwrap();
        status["nodes"].as_array().unwrap().clone()
    }

    /// The nodes' ZooKeeper addresses, separated by commas.
    pub(crate) fn servers(&self) -> String {
        self.addresses("zookeeper").join(",")
    }

    /// The output of `up` so far.
    pub(crate) fn stdout(&self) -> String {
        read(&self.up.stdout)
    }

    /// The error output of `up` so far.
    pub(crate) fn stderr(&self) -> String {
        read(&self.up.stderr)
    }

    /// Sends Ctrl-C and returns the exit code.
    pub(crate) fn interrupt(&mut self) -> Option<i32> {
        self.up.interrupt()
    }

    /// Kills the `up` process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        kill(u64::from(self.up.child.id()));
        let _ = self.up.child.wait();
    }
}

/// Returns the name and size of each file in a directory.
pub(crate) fn names_and_sizes(directory: &Path) -> BTreeMap<String, u64> {
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let file = |entry: DirEntry| {
        (entry.file_name().to_string_lossy().into_owned(), entry.metadata().unwrap().len())
    };
    entries.map(file).collect()
}

/// Kills a process with SIGKILL.
pub(crate) fn kill(pid: u64) {
    signal(pid, rustix::process::Signal::KILL);
}

/// Whether a process is gone or a zombie.
pub(crate) fn ended(pid: u64) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_none_or(|rest| rest.is_empty() || rest.starts_with('Z'))
}

/// Waits for a condition, and panics with `what` on timeout.
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(30));
    }
}

/// Sends a signal.
pub(crate) fn signal(pid: u64, signal: rustix::process::Signal) {
    let pid = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// An offset at which all ports of a cluster are currently free. A port looks free while its node is
/// down, so it stays reserved until the test's thread ends.
pub(crate) fn free_offset(size: u64) -> u16 {
    static RESERVED: Mutex<BTreeMap<u16, Weak<()>>> = Mutex::new(BTreeMap::new());
    thread_local!(static TEST: Arc<()> = Arc::new(()));
    let mut reserved = RESERVED.lock().unwrap();
    reserved.retain(|_, test| test.strong_count() > 0);
    let start = 10_000 + (std::process::id() % 500) as u16 * 10;
    let ports = |offset| {
        FIRST_PORTS.iter().flat_map(move |port| (0..size as u16).map(move |i| port + i + offset))
    };
    let is_free =
        |port| !reserved.contains_key(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok();
    // The ports stay below 32768, where the range for outgoing connections begins.
    let mut offsets = (start..22_000).chain(10_000..start).step_by(10);
    let offset = offsets.find(|offset| ports(*offset).all(is_free)).expect("a free range of ports");
    reserved.extend(ports(offset).map(|port| (port, TEST.with(Arc::downgrade))));
    offset
}
