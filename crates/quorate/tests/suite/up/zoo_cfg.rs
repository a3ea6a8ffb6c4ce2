//! Tests `quorate serve --zoo-cfg` with ZooKeeper's own configuration files.

use std::io::Write;
use std::net::TcpStream;
use std::process::{Child, Stdio};

use super::cluster::{Directory, free_offset, until};
use crate::{binary, exits_with, quorate};

/// A node process that is killed when the test ends.
struct Node(Child);

impl Node {
    fn start(zoo_cfg: &str) -> Self {
        Self(binary().args(["serve", "--zoo-cfg", zoo_cfg]).stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// ZK-18: if only `secureClientPort` is set, the node does not open a plaintext port or any other
/// port that ZooKeeper would leave closed.
#[test]
fn only_the_configured_ports_are_open() {
    let place = Directory::new();
    let offset = free_offset(1);
    let path = |name: &str| place.path.join(name).display().to_string();
    exits_with(0, &["certs", "--dir", &path("")]);
    let stores = ["n1.key", "n1.pem"].map(|name| std::fs::read_to_string(path(name)).unwrap());
    std::fs::write(path("store.pem"), stores.concat()).unwrap();
    let [plain, secure, admin, member] = [2181, 2281, 8080, 7400].map(|port: u16| port + offset);
    let text = format!(
        "dataDir: {}\nserver.1: localhost\\:{member}\\:1\nsecureClientPort {secure}\nsecureClientPortAddress=localhost\n\
         admin.serverPort={admin}\n\
         ssl.keyStore.location={}\nssl.trustStore.location={}\n",
        path("data"),
        path("store.pem"),
        path("ca.pem")
    );
    let file = path("zoo.cfg");
    std::fs::write(&file, text).unwrap();
    exits_with(0, &["format", "--zoo-cfg", &file]);
    let _node = Node::start(&file);
    let is_open = |port| TcpStream::connect(("127.0.0.1", port)).is_ok();
    until("the secure port being open", || is_open(secure));
    assert!(is_open(admin) && !is_open(plain));
    let config = quorate(&["doctor", "--zoo-cfg", &file]);
    assert!(!config.stdout.contains(&plain.to_string()), "{config:?}");
}

/// ZK-18: without a client address, the port accepts IPv4 and IPv6. An IPv4 client keeps its address.
#[test]
fn a_port_without_an_address_accepts_both_families() {
    let place = Directory::new();
    let offset = free_offset(1);
    let [port, admin, member] = [2181, 8080, 7400].map(|port: u16| port + offset);
    let data = place.path.join("data");
    let file = place.path.join("zoo.cfg").display().to_string();
    let text = format!(
        "dataDir={}\nserver.1=localhost:{member}:1\nclientPort={port}\nadmin.serverPort={admin}\n4lw.commands.whitelist=*\n",
        data.display()
    );
    std::fs::write(&file, text).unwrap();
    exits_with(0, &["format", "--zoo-cfg", &file]);
    let _node = Node::start(&file);
    let ask = |host: &str, word: &[u8]| {
        let mut socket = TcpStream::connect((host, port)).ok()?;
        socket.write_all(word).ok()?;
        std::io::read_to_string(socket).ok()
    };
    until("the client being listed", || {
        ask("127.0.0.1", b"cons").is_some_and(|it| it.contains("/127.0.0.1:"))
    });
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    assert_eq!(ask("::1", b"ruok").as_deref(), has_ipv6.then_some("imok"));
}

/// If a security setting cannot be honoured, the node refuses to start and says what to do.
#[test]
fn an_unsatisfiable_security_setting_prevents_startup() {
    let place = Directory::new();
    let file = place.path.join("zoo.cfg").display().to_string();
    let text = format!(
        "dataDir={}\nclientPort=2181\nsessionRequireClientSASLAuth=true\n",
        place.path.display()
    );
    std::fs::write(&file, text).unwrap();
    let ran = exits_with(78, &["serve", "--zoo-cfg", &file]);
    assert!(ran.stderr.contains("zoo.cfg, line 3: sessionRequireClientSASLAuth=true"), "{ran:?}");
    assert!(ran.stderr.contains("secureClientPort"), "no way out: {ran:?}");
}
