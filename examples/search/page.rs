//! A search page, served by a guest from an index in Redis. The set `word:<word>` holds the URLs that contain a word, and
//! the hash `titles` maps URLs to titles. The guest reaches Redis by accepting on descriptor 4.

#[path = "../guests/system.rs"]
mod system;

use std::cmp::Reverse;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

use system::PollFd;

const UPSTREAM: RawFd = 4;
const TIMEOUT_MS: i32 = 2000;
const RETRY_FOR: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const CLIENTS_MAX: usize = 1000;
const REQUEST_BYTES_MAX: usize = 16 << 10;
const RANKED_MAX: usize = 5000;
const SHOWN_MAX: usize = 50;

fn main() -> io::Result<()> {
    let listener = system::listener(3);
    let mut site = Site::default();
    let mut clients = Vec::new();
    loop {
        let mut fds: Vec<PollFd> = clients.iter().map(Client::interest).collect();
        fds.push(PollFd::new(listener.as_raw_fd(), true, false));
        system::wait(&mut fds, -1)?;
        let mut ready = fds.iter().map(PollFd::is_ready);
        let is_waiting = |error: io::Error| error.kind() == ErrorKind::WouldBlock;
        clients.retain_mut(|client| {
            ready.next() == Some(false) || client.serve(&mut site).is_err_and(is_waiting)
        });
        if ready.next() == Some(true)
            && let Ok((socket, _)) = listener.accept()
            && clients.len() < CLIENTS_MAX
        {
            socket.set_nonblocking(true)?;
            clients.push(Client { socket, input: Vec::new(), output: Vec::new(), closing: false });
        }
    }
}

struct Client {
    socket: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    closing: bool,
}

impl Client {
    fn interest(&self) -> PollFd {
        PollFd::new(self.socket.as_raw_fd(), self.output.is_empty(), !self.output.is_empty())
    }

    /// Answers requests until the socket would block or the connection is closed.
    fn serve(&mut self, site: &mut Site) -> io::Result<()> {
        let mut buffer = [0; 4096];
        loop {
            if !self.output.is_empty() {
                self.output.drain(..self.socket.write(&self.output)?);
            } else if self.closing || self.input.len() > REQUEST_BYTES_MAX {
                return Ok(());
            } else if let Some(end) = self.input.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                let request: Vec<u8> = self.input.drain(..end + 4).collect();
                self.answer(&String::from_utf8_lossy(&request), site);
            } else {
                let length = self.socket.read(&mut buffer)?;
                self.input.extend(&buffer[..length]);
                self.closing = length == 0;
            }
        }
    }

    fn answer(&mut self, request: &str, site: &mut Site) {
        let query = query_of(request);
        self.closing = query.is_none()
            || request.contains(" HTTP/1.0\r")
            || request.to_lowercase().contains("\nconnection: close");
        let (status, page) =
            query.map_or(("404 Not Found", String::new()), |query| site.page(&query));
        let length = page.len();
        let connection = if self.closing { "close" } else { "keep-alive" };
        self.output = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/html; charset=utf-8\r\nContent-Length: {length}\r\n\
             Connection: {connection}\r\n\r\n{page}"
        )
        .into();
    }
}

/// The decoded parameter `q` of a request for `/`.
fn query_of(request: &str) -> Option<String> {
    let target = request.strip_prefix("GET ")?.split(' ').next()?;
    let ("/", parameters) = target.split_once('?').unwrap_or((target, "")) else { return None };
    let encoded = parameters
        .split('&')
        .find_map(|pair| pair.strip_prefix("q="))
        .unwrap_or("")
        .replace('+', " ");
    let mut parts = encoded.split('%');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let escape = part.get(..2).and_then(|hex| u8::from_str_radix(hex, 16).ok());
        let (byte, rest) = escape.map_or((b'%', part), |byte| (byte, &part[2..]));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    Some(String::from_utf8_lossy(&bytes).into())
}

#[derive(Default)]
struct Site {
    redis: Option<BufReader<Upstream>>,
    searches: u64,
}

impl Site {
    /// Returns the HTTP status and the page.
    fn page(&mut self, query: &str) -> (&'static str, String) {
        let wanted: Vec<String> = words(query).collect();
        let (status, results) = match self.search_with_retries(&wanted) {
            Ok(results) => ("200 OK", results),
            Err(error) => {
                eprintln!("cannot read the index: {error}");
                (
                    "503 Service Unavailable",
                    "<p>The index does not answer. Try again in a moment.</p>".into(),
                )
            }
        };
        let top = include_str!("page.html").replace("{query}", &escape(query));
        let footer = format!(
            "Served by a fault-tolerant guest. Searches since it started: {}",
            self.searches
        );
        (status, format!("{top}{results}\n<footer>{footer}</footer>\n"))
    }

    /// A search only reads, so it can be repeated. While a server dies, it may still accept a new
    /// connection and then reset it.
    fn search_with_retries(&mut self, wanted: &[String]) -> io::Result<String> {
        let began = Instant::now();
        loop {
            match self.search(wanted) {
                Err(_) if began.elapsed() < RETRY_FOR => std::thread::sleep(RETRY_PAUSE),
                result => return result,
            }
        }
    }

    /// Lists the pages that contain all words. Those with the words in their title come first.
    fn search(&mut self, wanted: &[String]) -> io::Result<String> {
        if wanted.is_empty() {
            return Ok(String::new());
        }
        let keys: Vec<String> = wanted.iter().map(|word| format!("word:{word}")).collect();
        let urls = self.ask(&["SINTER"], &keys)?;
        let ranked = &urls[..urls.len().min(RANKED_MAX)];
        let titles =
            if urls.is_empty() { Vec::new() } else { self.ask(&["HMGET", "titles"], ranked)? };
        let mut hits: Vec<_> = ranked.iter().zip(&titles).collect();
        hits.sort_by_cached_key(|&(url, title)| {
            (Reverse(words(title).filter(|word| wanted.contains(word)).count()), url)
        });
        let items: String =
            hits.iter().take(SHOWN_MAX).map(|(url, title)| item(url, title)).collect();
        let summary = match urls.len() {
            1 => "1 result".into(),
            count @ ..=SHOWN_MAX => format!("{count} results"),
            count => format!("{count} results, showing the first {SHOWN_MAX}"),
        };
        self.searches += 1;
        Ok(format!("<p>{summary}</p><ol>\n{items}</ol>"))
    }

    /// Sends a command whose reply is an array of strings. Any error drops the connection.
    fn ask(&mut self, command: &[&str], arguments: &[String]) -> io::Result<Vec<String>> {
        let mut redis = self.redis.take().map_or_else(Upstream::connect, Ok)?;
        let mut request = format!("*{}\r\n", command.len() + arguments.len());
        for word in command.iter().copied().chain(arguments.iter().map(String::as_str)) {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
        redis.get_mut().0.write_all(request.as_bytes())?;
        let reply = (0..read_length(&mut redis, '*')?)
            .map(|_| read_string(&mut redis))
            .collect::<Result<_, _>>()?;
        self.redis = Some(redis);
        Ok(reply)
    }
}

/// Splits a query as the indexer splits text. Other characters than letters, digits, spaces and
/// punctuation are taken for combining marks, which belong to their word.
fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(|c: char| !c.is_alphanumeric() && (c.is_whitespace() || is_punctuation(c)))
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
}

fn is_punctuation(c: char) -> bool {
    let in_blocks = matches!(c, '\0'..='\u{ff}' | '\u{2010}'..='\u{303f}' | '\u{fe30}'..);
    in_blocks || "،؟।॥".contains(c)
}

fn item(url: &str, title: &str) -> String {
    let title = escape(if title.is_empty() { url } else { title });
    let url = escape(url);
    let link = if url.starts_with("http://") || url.starts_with("https://") { &url } else { "#" };
    format!("<li><a href=\"{link}\">{title}</a><cite>{url}</cite></li>\n")
}

fn escape(text: &str) -> String {
    text.chars()
        .map(|c| if "<>&\"'".contains(c) { format!("&#{};", c as u32) } else { c.into() })
        .collect()
}

/// A Redis connection with a read timeout.
struct Upstream(TcpStream);

impl Upstream {
    fn connect() -> io::Result<BufReader<Self>> {
        await_readable(UPSTREAM)?;
        Ok(BufReader::new(Self(system::listener(UPSTREAM).accept()?.0)))
    }
}

impl Read for Upstream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        await_readable(self.0.as_raw_fd())?;
        self.0.read(buffer)
    }
}

fn await_readable(fd: RawFd) -> io::Result<()> {
    let mut fds = [PollFd::new(fd, true, false)];
    system::wait(&mut fds, TIMEOUT_MS)?;
    if fds[0].is_ready() { Ok(()) } else { Err(ErrorKind::TimedOut.into()) }
}

fn read_length(redis: &mut impl BufRead, tag: char) -> io::Result<i32> {
    let line = redis.lines().next().ok_or(ErrorKind::UnexpectedEof)??;
    line.strip_prefix(tag)
        .and_then(|length| length.parse().ok())
        .ok_or_else(|| io::Error::other(line))
}

/// Reads a string from a Redis reply. A null value is returned as an empty string.
fn read_string(redis: &mut impl BufRead) -> io::Result<String> {
    let Ok(length) = usize::try_from(read_length(redis, '$')?) else { return Ok(String::new()) };
    let mut bytes = vec![0; length + 2];
    redis.read_exact(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes[..length]).into())
}
