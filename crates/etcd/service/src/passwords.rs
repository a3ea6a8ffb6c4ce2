//! Password hashing and verification. Both are slow by design, so they run on blocking threads.
//!
//! ```text
//! $2a$10$...                             bcrypt, as in etcd, so snapshots can carry users in both directions
//! $pbkdf2-sha256$ROUNDS$SALT$HASH        for passwords too long for bcrypt; salt and hash in hexadecimal
//! ```

use std::num::NonZeroU32;
use std::sync::LazyLock;
use std::time::Duration;

use quorate_contracts::{from_hex, hex};
use quorate_etcd::Refusal;
use quorate_etcd::command::Caller;
use quorate_etcd::server::{CallId, ClientRequest, NewToken};
use quorate_runtime::os::random_u64;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_local};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::jwt::Signer;
use super::message::GroupMessage;

/// The bcrypt cost, which matches etcd's default. Its 2^10 rounds take about 50 ms.
const COST: u32 = 10;
/// The highest cost that is accepted in a stored hash. At this cost (2^14 rounds), verification
/// takes about a second.
const COST_MAX: u32 = 14;
/// The longest password that bcrypt accepts.
const BCRYPT_BYTES_MAX: usize = 71;
const NAME: &str = "pbkdf2-sha256";
const ROUNDS: u32 = 100_000;
const ROUNDS_MAX: u32 = 10_000_000;
const HASH_BYTES: usize = 32;

/// How long a request may wait for a hashing thread. After this time, its call has timed out anyway.
const WAIT_MAX: Duration = Duration::from_secs(7);
/// A request that has waited this long yields to newer ones. etcdctl gives up after 2 s.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// A semaphore that favours recent requests under overload. An overdue request moves to a second
/// queue, from which requests return one at a time. With a single FIFO queue, clients would time out
/// before their turn, and their retries would sustain the overload.
struct OverloadSemaphore {
    threads: Semaphore,
    overdue: Semaphore,
}

impl OverloadSemaphore {
    fn new(threads: usize) -> Self {
        Self { threads: Semaphore::new(threads), overdue: Semaphore::new(1) }
    }

    async fn acquire(&self, overdue_after: Duration) -> Option<SemaphorePermit<'_>> {
        if let Ok(turn) = timeout(overdue_after, self.threads.acquire()).await {
            return turn.ok();
        }
        let _permit = self.overdue.acquire().await.ok()?;
        self.threads.acquire().await.ok()
    }
}

/// Runs slow work on one of as many threads as there are cores. With more threads, a flood of
/// logins would starve the rest of the node.
async fn run_on_hashing_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    static HASHING_THREADS: LazyLock<OverloadSemaphore> = LazyLock::new(|| {
        OverloadSemaphore::new(std::thread::available_parallelism().map_or(1, Into::into))
    });
    let _turn = timeout(WAIT_MAX, HASHING_THREADS.acquire(OVERDUE_AFTER)).await.ok()??;
    spawn_blocking(work).await.ok()
}

/// Hashes a password and sends the result to the group.
pub(super) fn hash(queue: RequestQueue<GroupMessage>, call: CallId, password: String) {
    spawn_local(async move {
        let Some(hash) = run_on_hashing_thread(move || hashed(&password, &salt())).await else {
            return;
        };
        queue.push(GroupMessage::Asked(ClientRequest::PasswordHashed { call, hash }));
    });
}

/// Verifies a password and sends a new token to the group. The token is a JWT if a signer is
/// configured, and a random secret otherwise.
pub(super) fn check(
    queue: RequestQueue<GroupMessage>,
    call: CallId,
    password: String,
    hash: String,
    caller: Caller,
    signer: Option<Signer>,
) {
    spawn_local(async move {
        let work = move || match (matches(&password, &hash), signer) {
            (false, _) => Err(Refusal::AuthFailed),
            (true, Some(signer)) => signer.sign(&caller),
            (true, None) => secret().map(NewToken::Secret).ok_or(Refusal::AuthFailed),
        };
        let Some(token) = run_on_hashing_thread(work).await else { return };
        queue.push(GroupMessage::Asked(ClientRequest::PasswordChecked { call, token }));
    });
}

/// Hashes a password in the store's format. This is slow and blocks the thread.
pub fn hash_password(password: &str) -> String {
    hashed(password, &salt())
}

fn secret() -> Option<[u8; 16]> {
    let mut secret = [0; 16];
    secret[..8].copy_from_slice(&random_u64().ok()?.to_be_bytes());
    secret[8..].copy_from_slice(&random_u64().ok()?.to_be_bytes());
    Some(secret)
}

fn salt() -> [u8; 16] {
    secret().unwrap_or_default()
}

fn hashed(password: &str, salt: &[u8; 16]) -> String {
    if password.len() <= BCRYPT_BYTES_MAX
        && let Ok(parts) = bcrypt::hash_with_salt(password, COST, *salt)
    {
        return parts.format_for_version(bcrypt::Version::TwoA);
    }
    let mut hash = [0; HASH_BYTES];
    let rounds = NonZeroU32::new(ROUNDS).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(PBKDF2_HMAC_SHA256, rounds, salt, password.as_bytes(), &mut hash);
    format!("${NAME}${ROUNDS}${}${}", hex(salt), hex(&hash))
}

/// Whether a password matches a hash. A user without a password has an empty hash, which never
/// matches.
fn matches(password: &str, hash: &str) -> bool {
    if hash.starts_with("$2") {
        let cost = hash.get(4..6).and_then(|cost| cost.parse().ok());
        let in_reason = cost.is_some_and(|cost: u32| cost <= COST_MAX);
        return in_reason && bcrypt::verify(password, hash).unwrap_or(false);
    }
    let parts: Vec<&str> = hash.split('$').collect();
    let ["", NAME, rounds, salt, hash] = parts[..] else { return false };
    let rounds = rounds.parse().ok().filter(|rounds| *rounds <= ROUNDS_MAX);
    let (Some(rounds), Some(salt), Some(hash)) =
        (rounds.and_then(NonZeroU32::new), from_hex(salt), from_hex(hash))
    else {
        return false;
    };
    pbkdf2::verify(PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &hash).is_ok()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_new_password_waits_behind_only_one_that_is_overdue() {
        let turns = OverloadSemaphore::new(1);
        let running = turns.acquire(Duration::MAX).await;
        let [mut first, mut second, mut new] = [Duration::ZERO, Duration::ZERO, Duration::MAX]
            .map(|overdue_after| Box::pin(turns.acquire(overdue_after)));
        for waiter in [&mut first, &mut second, &mut new] {
            assert!(waiter.now_or_never().is_none());
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert!(waiter.now_or_never().is_none());
        }
        drop(running);
        for waiter in [first, new, second] {
            assert!(waiter.now_or_never().flatten().is_some());
        }
    }

    /// KV-8: passwords can be verified against PBKDF2 hashes and against bcrypt hashes imported
    /// from etcd.
    #[test]
    fn a_password_matches_its_own_hash_and_no_other() {
        let long = "x".repeat(BCRYPT_BYTES_MAX + 1);
        for (password, begins) in [("secret", "$2a$10$"), (&long, "$pbkdf2-sha256$100000$")] {
            let hash = hashed(password, b"salt of 16 bytes");
            assert!(hash.starts_with(begins), "{hash}");
            assert!(matches(password, &hash));
            assert!(!matches("Secret", &hash) && !matches(&format!("{password}x"), &hash));
        }
        // A widely used bcrypt test vector from John the Ripper.
        let known = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";
        assert!(matches("U*U", known) && !matches("U*V", known));
        for foreign in [
            "",
            "$",
            "$pbkdf2-sha256$0$00$00",
            "$pbkdf2-sha256$99999999999$00$00",
            "$2a$10$x",
            "$2a$31$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW",
        ] {
            assert!(!matches("", foreign), "{foreign:?}");
        }
    }
}
