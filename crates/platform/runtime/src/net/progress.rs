//! Distinguishes slow clients from stalled ones. A client that transfers at least 1 kB/s never times out.

use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The time that a client earns with each byte. This is twice what a byte takes at 1 kB/s, because
/// bytes arrive in packets.
const TIME_PER_BYTE: Duration = Duration::from_millis(2);
/// How long a client may make no progress while other clients, or a shutdown, wait for it.
pub const STALL_MAX: Duration = Duration::from_secs(5);

/// A client's remaining time before it counts as stalled. Waiting for the client uses it up, and each
/// transferred byte adds to it.
#[derive(Clone, Copy, Debug)]
pub struct TimeCredit {
    left: Duration,
    pause_max: Duration,
}

impl TimeCredit {
    /// Creates a credit that lets a client pause for up to `pause_max`, provided that it kept the minimum
    /// rate before.
    pub fn new(pause_max: Duration) -> Self {
        Self { left: pause_max, pause_max }
    }

    /// Sets a lower initial credit, which gives the client less time for its first bytes.
    pub fn starting_with(self, left: Duration) -> Self {
        Self { left, ..self }
    }

    /// Records that the client has sent or read bytes.
    pub fn earn(&mut self, bytes: u64) {
        self.left = self.left.saturating_add(time_for(bytes)).min(self.pause_max);
    }

    /// Waits for the client. Returns `None` if it runs out of time.
    pub async fn wait<T>(&mut self, client: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        let result = timeout(self.left, client).await;
        self.left = self.left.saturating_sub(began.elapsed());
        result.ok()
    }
}

/// The longest that a client may take for this many bytes.
pub fn time_for(bytes: u64) -> Duration {
    TIME_PER_BYTE.saturating_mul(bytes.try_into().unwrap_or(u32::MAX))
}

/// Reads the kernel's count of the bytes that a TCP peer has sent or acknowledged. The server's own
/// writes would not show a slow reader's progress, because it refills the send buffer in large steps.
///
/// The count has no meaning once the socket is closed. The default always counts 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress(Option<RawFd>);

impl Progress {
    /// The progress of this socket's peer.
    pub fn of(socket: &impl AsRawFd) -> Self {
        Self(Some(socket.as_raw_fd()))
    }

    /// The bytes so far, in both directions.
    pub fn bytes(self) -> u64 {
        let Counts { acknowledged, received, .. } = self.counts();
        acknowledged.saturating_add(received)
    }

    /// The bytes that have reached the peer so far.
    pub fn acknowledged_bytes(self) -> u64 {
        self.counts().acknowledged
    }

    /// Whether output waits in the kernel, because the link or the peer is slower than the server.
    pub fn has_unsent(self) -> bool {
        self.counts().unsent > 0
    }

    #[expect(unsafe_code, reason = "rustix does not wrap `TCP_INFO`")]
    fn counts(self) -> Counts {
        // The positions of `tcpi_bytes_acked`, `_bytes_received` and `_notsent_bytes` in `tcp_info`.
        const ACKNOWLEDGED: usize = 15;
        const RECEIVED: usize = 16;
        const UNSENT: usize = 18;
        let Some(socket) = self.0 else { return Counts::default() };
        let mut info = [0_u64; UNSENT + 1];
        let mut length = size_of_val(&info) as libc::socklen_t;
        // SAFETY: the kernel writes at most `length` bytes, and any bytes are valid integers. After a
        // failure, the counts stay 0.
        unsafe {
            let info = info.as_mut_ptr().cast();
            libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, info, &mut length);
        }
        let [a, b, c, d, ..] = info[UNSENT].to_ne_bytes();
        let unsent = u32::from_ne_bytes([a, b, c, d]);
        Counts { acknowledged: info[ACKNOWLEDGED], received: info[RECEIVED], unsent }
    }
}

#[derive(Default)]
struct Counts {
    acknowledged: u64,
    received: u64,
    unsent: u32,
}

/// Finds out from regular samples whether a client has stalled.
#[derive(Debug)]
pub struct StallDetector {
    progress: Progress,
    bytes: u64,
    deadline: Instant,
    stall_max: Duration,
}

impl StallDetector {
    /// Starts to watch a client, which may make no progress for up to `stall_max`.
    pub fn new(progress: Progress, stall_max: Duration) -> Self {
        Self { progress, bytes: progress.bytes(), deadline: Instant::now() + stall_max, stall_max }
    }

    /// Takes a sample. Returns whether the client has fallen too far behind the minimum rate.
    pub fn sample_shows_stall(&mut self) -> bool {
        self.record(Instant::now(), self.progress.bytes())
    }

    /// Samples until the client has stalled.
    pub async fn wait_for_stall(mut self) {
        while !self.sample_shows_stall() {
            sleep(self.stall_max / 5).await;
        }
    }

    fn record(&mut self, now: Instant, bytes: u64) -> bool {
        let moved = bytes.saturating_sub(std::mem::replace(&mut self.bytes, bytes));
        self.deadline = (self.deadline + time_for(moved)).clamp(now, now + self.stall_max);
        self.deadline == now
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// The second in which a client counts as stalled, if that happens within an hour.
    fn stalls_at(bytes_until: impl Fn(u64) -> u64) -> Option<u64> {
        let mut detector = StallDetector::new(Progress::default(), STALL_MAX);
        let began = detector.deadline - STALL_MAX;
        (1..3_600).find(|s| detector.record(began + Duration::from_secs(*s), bytes_until(*s)))
    }

    #[test]
    fn only_a_client_below_the_minimum_rate_stalls() {
        assert_eq!(stalls_at(|s| 1_000 * s), None);
        assert_eq!(stalls_at(|s| 1_000 * s / 4_000 * 4_000), None, "in bursts");
        assert_eq!(stalls_at(|_| 0), Some(5));
        assert_eq!(stalls_at(|s| 10 * s), Some(6), "a trickle");
        assert_eq!(stalls_at(|s| 1_000_000 * s.min(10)), Some(15), "speed earns no long pause");
    }

    #[tokio::test]
    async fn a_client_earns_its_time_up_to_the_longest_pause() {
        let mut credit = TimeCredit::new(Duration::from_secs(60)).starting_with(Duration::ZERO);
        assert_eq!(credit.wait(std::future::pending::<()>()).await, None);
        credit.earn(1_000);
        assert_eq!(credit.left, Duration::from_secs(2));
        credit.earn(u64::MAX);
        assert_eq!(credit.left, Duration::from_secs(60));
        assert_eq!(credit.wait(async { 7 }).await, Some(7));
    }

    #[test]
    fn the_kernel_counts_both_directions() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(&[0; 70]).unwrap();
        client.read_exact(&mut [0; 70]).unwrap();
        // The client's ACK is piggybacked on these bytes.
        client.write_all(&[0; 1_000]).unwrap();
        server.read_exact(&mut [0; 1_000]).unwrap();
        let progress = Progress::of(&server);
        assert_eq!((progress.bytes(), progress.has_unsent()), (1_070, false));
        server.set_nonblocking(true).unwrap();
        while server.write(&[0; 1 << 16]).is_ok() {}
        assert!(progress.has_unsent());
    }
}
