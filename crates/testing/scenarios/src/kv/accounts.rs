//! Records account operations for the checker (LIN-5, KV-4). Each operation either transfers money
//! or reads all accounts, and the history must be strictly serializable.
//!
//! Balances can repeat, so each account version is identified by the number of the transfer that
//! wrote it. A successful transfer counts as a read of the versions that it compared. A failed
//! transfer does not constrain the order. A transfer with an unknown outcome counts as committed if
//! a client observed its number. Such a transfer may have taken effect at any time after it was
//! submitted.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_checker::models::Txn;
use quorate_checker::models::txn::{Input, Micro, Output};
use quorate_checker::{ClientId, History, HistoryOf, Interval, Nanos, Outcome, Value};
use quorate_contracts::Time;
use quorate_etcd::messages::mvccpb::KeyValue;

use super::clients::ClerkIndex;
use crate::{Failure, check_history};

/// A transfer of money between two accounts.
pub(crate) struct Transfer {
    /// The transfer's number, starting at 1.
    pub(crate) number: i64,
    /// The two accounts. Each is paired with the number of the last transfer that modified it, or 0
    /// if it has never been modified.
    pub(crate) between: [(String, i64); 2],
}

/// An account's value.
#[derive(Clone, Copy, Default)]
pub(crate) struct Holding {
    pub(crate) money: i64,
    /// The number of the transfer that wrote this value.
    pub(crate) transfer: i64,
}

impl Holding {
    /// Parses an account's stored value.
    ///
    /// # Panics
    /// If the value is not an account.
    pub(crate) fn of(account: &KeyValue) -> Self {
        let text = String::from_utf8_lossy(&account.value);
        let numbers = text.split_once(' ').and_then(|(money, transfer)| {
            Some(Self { money: money.parse().ok()?, transfer: transfer.parse().ok()? })
        });
        numbers.expect("an account holds money and the number of a transfer")
    }
}

/// Formats the stored value, such as `-20 7`.
impl fmt::Display for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.money, self.transfer)
    }
}

/// Completed reads and transfers.
#[derive(Default)]
pub(crate) struct Accounts {
    over: Vec<Interval<Input, Output>>,
    /// The transfers with an unknown outcome. Each is tagged with its number and recorded as if it
    /// had succeeded.
    unknown: Vec<(Value, Interval<Input, Output>)>,
}

/// A transaction's client and time interval.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub(crate) clerk_index: ClerkIndex,
    pub(crate) asked: Time,
    pub(crate) answered: Time,
}

impl Accounts {
    /// Records an atomic read of all accounts.
    pub(crate) fn looked(&mut self, span: Span, names: &[String], found: &[KeyValue]) {
        let last = |name: &String| {
            let account = found.iter().find(|kv| kv.key == name.as_bytes());
            version(account.map_or(0, |account| Holding::of(account).transfer))
        };
        let reads = names.iter().map(|name| Micro::Read(name.as_str().into())).collect();
        self.over.push(interval(span, reads, names.iter().map(last).collect()));
    }

    /// Records a successful transfer.
    pub(crate) fn transferred(&mut self, span: Span, transfer: &Transfer) {
        self.over.push(transfer.interval(span));
    }

    /// Records a transfer with an unknown outcome.
    pub(crate) fn record_unknown_transfer(
        &mut self,
        clerk_index: ClerkIndex,
        asked: Time,
        transfer: &Transfer,
    ) {
        let whenever = Span { clerk_index, asked, answered: asked + Duration::MAX };
        self.unknown.push((version(transfer.number), transfer.interval(whenever)));
    }

    /// Checks that the transactions are strictly serializable.
    pub(crate) fn judge(&self, steps_max: u64) -> Result<(), Failure> {
        let seen: BTreeSet<_> =
            self.over.iter().filter_map(|it| it.outcome.output()).flatten().collect();
        let took_place = self.unknown.iter().filter(|(number, _)| seen.contains(number));
        let all = self.over.iter().chain(took_place.map(|(_, transfer)| transfer));
        let history: HistoryOf<Txn> = History::from_intervals(all.cloned().collect());
        check_history::strictly_serializable(&history, steps_max)
    }
}

impl Transfer {
    /// Converts the transfer to a successful transaction.
    fn interval(&self, span: Span) -> Interval<Input, Output> {
        let names = || self.between.iter().map(|(name, _)| name.as_str().into());
        let writes = names().map(|name| Micro::Write(name, version(self.number)));
        let found = self.between.iter().map(|(_, found)| version(*found)).collect();
        interval(span, names().map(Micro::Read).chain(writes).collect(), found)
    }
}

fn interval(span: Span, input: Input, found: Output) -> Interval<Input, Output> {
    Interval {
        client: ClientId(span.clerk_index as u64),
        input,
        outcome: Outcome::Returned(found),
        called: Nanos(span.asked.as_nanos()),
        ended: Some(Nanos(span.answered.as_nanos())),
        server: None,
        position: None,
    }
}

/// The checker's value for an account version.
fn version(transfer: i64) -> Value {
    if transfer == 0 { Value::Nil } else { Value::Int(transfer) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CHECKER_STEPS;

    fn is_serializable(accounts: &Accounts) -> bool {
        let result = accounts.judge(CHECKER_STEPS);
        assert!(!result.as_ref().is_err_and(Failure::is_undecided), "{result:?}");
        result.is_ok()
    }

    fn span(clerk_index: ClerkIndex, asked_ms: u64, answered_ms: u64) -> Span {
        let at = |ms| Time::ZERO + Duration::from_millis(ms);
        Span { clerk_index, asked: at(asked_ms), answered: at(answered_ms) }
    }

    fn account(name: &str, transfer: i64) -> KeyValue {
        let value = Holding { money: 0, transfer }.to_string().into();
        KeyValue { key: name.to_owned().into(), value, ..Default::default() }
    }

    fn transfer(number: i64, found: i64) -> Transfer {
        Transfer { number, between: ["a", "b"].map(|name| (name.to_owned(), found)) }
    }

    /// LIN-5: the check detects a partly visible transfer and a read that misses an acknowledged
    /// transfer.
    #[test]
    fn partial_transfers_and_stale_reads_are_detected() {
        let names = ["a", "b"].map(str::to_owned);
        let looks = [
            (vec![account("a", 5), account("b", 5)], true),
            (vec![account("a", 5)], false),
            (vec![], false),
        ];
        for (found, fine) in looks {
            let mut accounts = Accounts::default();
            accounts.transferred(span(1, 0, 10), &transfer(5, 0));
            accounts.looked(span(2, 20, 30), &names, &found);
            assert_eq!(is_serializable(&accounts), fine, "{found:?}");
        }
    }

    /// LIN-5: a transfer with an unknown outcome may take effect late or not at all. If it does
    /// take effect, it must do so atomically, after it was submitted, and while its comparison
    /// still holds.
    #[test]
    fn a_transfer_of_unknown_outcome_may_be_seen() {
        let names = ["a", "b"].map(str::to_owned);
        let both = |transfer| vec![account("a", transfer), account("b", transfer)];
        let looks = [
            (5, 70, both(6), true),
            (5, 70, both(5), true),
            (5, 70, vec![account("a", 6), account("b", 5)], false),
            (5, 15, both(6), false),
            (0, 70, both(6), false),
            (5, 70, both(7), false),
        ];
        for (found, at, seen, fine) in looks {
            let mut accounts = Accounts::default();
            accounts.transferred(span(1, 0, 10), &transfer(5, 0));
            accounts.record_unknown_transfer(
                2,
                Time::ZERO + Duration::from_millis(20),
                &transfer(6, found),
            );
            accounts.looked(span(3, at - 1, at), &names, &seen);
            assert_eq!(is_serializable(&accounts), fine, "{seen:?} at {at}, found {found}");
        }
    }
}
