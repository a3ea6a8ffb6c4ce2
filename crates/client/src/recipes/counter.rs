//! A shared counter with exactly-once additions (ZK-3, ZK-16). Each addition is a read followed by a compare-and-set,
//! with random backoff on conflict.

use quorate_zookeeper::command::ErrorCode;
use thiserror::Error;

use super::back_off::BackOff;
use super::witness::Witness;
use super::{random_id, retry_until_known};
use crate::call::Multi;
use crate::client::Client;
use crate::failure::Failure;

/// A counter that is stored in a znode as a decimal number.
#[derive(Debug)]
pub struct Counter {
    client: Client,
    path: String,
    witness: Witness,
    back_off: BackOff,
}

/// The result of an addition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Added {
    /// The value immediately after the addition.
    pub value: i64,
    /// The number of retries caused by conflicts.
    pub collisions: u32,
}

/// Why a counter operation failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CounterError {
    /// A request to the servers failed.
    #[error(transparent)]
    Failure(#[from] Failure),
    /// The znode does not contain a number.
    #[error("{path} does not hold a number")]
    NoNumber {
        /// The znode.
        path: String,
    },
    /// The sum would overflow 64 bits, so the counter is unchanged.
    #[error("{path} would overflow")]
    Overflow {
        /// The znode.
        path: String,
    },
}

impl Counter {
    /// Opens the counter at `path`. A new counter starts at 0.
    pub async fn open(client: &Client, path: &str) -> Result<Self, Failure> {
        let witness = Witness::new(client, path).await?;
        let back_off = BackOff::new(random_id());
        Ok(Self { client: client.clone(), path: path.to_owned(), witness, back_off })
    }

    /// Reads the current value.
    pub async fn value(&self) -> Result<i64, CounterError> {
        self.read().await.map(|(value, _)| value)
    }

    /// Adds `amount` to the counter.
    pub async fn add(&mut self, amount: i64) -> Result<Added, CounterError> {
        self.back_off.reset();
        for collisions in 0.. {
            let (before, version) = self.read().await?;
            let value = before
                .checked_add(amount)
                .ok_or_else(|| CounterError::Overflow { path: self.path.clone() })?;
            let text = value.to_string();
            let path = &self.path;
            let set = || Multi::new().set_data(path, text.as_bytes(), version);
            match self.witness.execute(set).await? {
                Ok(()) => return Ok(Added { value, collisions }),
                Err(refused) if refused.error.0 == ErrorCode::BadVersion as i32 => {
                    tokio::time::sleep(self.back_off.next()).await;
                }
                Err(refused) => return Err(Failure::answered(refused.error.0).into()),
            }
        }
        unreachable!("an addition ends")
    }

    async fn read(&self) -> Result<(i64, i32), CounterError> {
        let (data, stat) = retry_until_known(|| self.client.get_data(&self.path)).await?;
        let text = std::str::from_utf8(&data).ok();
        let value = if data.is_empty() { Some(0) } else { text.and_then(|text| text.parse().ok()) };
        let value = value.ok_or_else(|| CounterError::NoNumber { path: self.path.clone() })?;
        Ok((value, stat.version))
    }
}
