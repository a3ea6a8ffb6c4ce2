//! A guest for tests. It serves one client at a time, and answers each line with one line.
//! `VERSION` at build time names the module; the version `broken` damages its file and fails to start.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant, UNIX_EPOCH};

const VERSION: &str = env!("VERSION");

fn listen() -> io::Result<TcpListener> {
    if cfg!(target_env = "p2") {
        return TcpListener::bind("0.0.0.0:80");
    }
    // SAFETY: a guest inherits its listening socket as descriptor 3.
    Ok(unsafe { std::os::fd::FromRawFd::from_raw_fd(3) })
}

/// Computes for a time, and returns how often it has read the clock.
fn work(time: Duration) -> usize {
    let began = Instant::now();
    let rounds = (0..).take_while(|_| began.elapsed() < time);
    rounds.inspect(|_| (0..5_000_000).for_each(|step| _ = std::hint::black_box(step))).count()
}

fn use_files() -> io::Result<String> {
    fs::create_dir_all("/tmp/a/b")?;
    fs::write("/tmp/a/b/one", "some text")?;
    fs::rename("/tmp/a/b/one", "/tmp/a/two")?;
    fs::hard_link("/tmp/a/two", "/tmp/a/three")?;
    File::options().write(true).open("/tmp/a/three")?.set_len(4)?;
    let mut names: Vec<_> = fs::read_dir("/tmp/a")?.flatten().map(|it| it.file_name()).collect();
    names.sort();
    let text = fs::read_to_string("/tmp/a/two")?;
    fs::remove_dir_all("/tmp/a")?;
    Ok(format!("{names:?} {text} {:?}", fs::metadata("/tmp/a").map(drop).map_err(|it| it.kind())))
}

fn serve(mut client: &TcpStream, count: &mut u64) -> io::Result<()> {
    for line in BufReader::new(client).lines() {
        let line = line?;
        let answer = match line.split_once(' ').unwrap_or((&line, "")) {
            ("add", _) => {
                File::options().create(true).append(true).open("/count")?.write_all(b"+")?;
                *count += 1;
                format!("{count} in memory, {} in the file", fs::metadata("/count")?.len())
            }
            ("version", _) => VERSION.into(),
            ("time", _) => UNIX_EPOCH.elapsed().unwrap().as_millis().to_string(),
            ("cat", path) => fs::read_to_string(path)?,
            ("files", _) => use_files()?,
            ("env", name) => std::env::var(name).unwrap_or_default(),
            ("peer", _) => client.peer_addr()?.to_string(),
            ("fetch", address) => TcpStream::connect(address)
                .and_then(io::read_to_string)
                .unwrap_or_else(|it| it.kind().to_string()),
            ("udp", _) => std::net::UdpSocket::bind("127.0.0.1:0").is_ok().to_string(),
            ("listen", _) => TcpListener::bind("127.0.0.1:81").unwrap_err().kind().to_string(),
            ("work", ms) => work(Duration::from_millis(ms.parse().unwrap())).to_string(),
            ("reserve", _) => std::hint::black_box(&mut Vec::<u8>::new())
                .try_reserve(400 << 20)
                .is_ok()
                .to_string(),
            ("panic", _) => panic!("as requested"),
            ("spin", _) => loop {},
            ("flood", _) => loop {
                client.write_all(&[b'z'; 65536])?;
            },
            _ => line,
        };
        client.write_all((answer + "\n").as_bytes())?;
    }
    Ok(())
}

fn main() -> io::Result<()> {
    if VERSION == "broken" {
        fs::write("/count", "")?;
        panic!("the migration failed");
    }
    let mut count = 0;
    for client in listen()?.incoming() {
        serve(&client?, &mut count).unwrap_or_else(|error| eprintln!("{error}"));
    }
    Ok(())
}
