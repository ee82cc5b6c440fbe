//! The share that one client has of a replica: what its answers may hold, and what its transactions
//! may cost.
//!
//! Every replica evaluates every transaction, one after the other, in the order of timestamps. So
//! every transaction after a costly one waits for it, and an accepted transaction cannot be moved
//! behind others. Only the entry can be fair: a client's next transaction is let in when the cost
//! of its last ones is paid off, at a steady rate.
//!
//! The cost of a transaction is known once it is evaluated. Until then it is expected to cost as
//! much as the last ones with the same thunk. Small transactions are not charged. If no other
//! client is present, a client may have much more work under way. It is held back only when a new
//! client would wait for long. Beside others, a client's debt is forgiven while the worker is idle
//! for at least half of the time.
//!
//! Nothing here changes the result of a transaction, only the time at which it is accepted. The
//! shell decides how a caller waits, and provides the time. Tests: here, in `compat` and in
//! `tests/shares.rs`.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_core::codec::decode_value;
use plimsoll_core::id::TransactionId;
use plimsoll_core::limits::{
    CLIENT_COST_PER_SECOND, CLIENT_OPEN_COST_MAX, CLIENT_RESERVATIONS_MAX, COSTLY_FROM, EVALUATION_COST_MAX, LONG_FROM,
    RECORD_BYTE_COST, RESERVATION_MAX,
};
use plimsoll_core::record::Submitted;
use plimsoll_core::thunk::{Reserve, Thunk};
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::ThunkId;

/// The least expected cost of a client's first transaction of a thunk. It is let in only while no
/// costly transaction of the client is under way. It is not long, or every new client would wait
/// for the turn of the node.
const UNKNOWN_COST: u64 = LONG_FROM - 1;

/// A client that owes at most this much may still submit small transactions.
const SMALL_ONES_UNTIL: Duration = Duration::from_secs(1);

/// No client owes more than this, so no client is kept out for longer.
const DEBT_MAX: Duration = Duration::from_secs(30);

/// How many thunks have their cost remembered for a client.
const THUNKS_MAX: usize = 64;

/// How soon to ask again if a transaction must wait for the end of another one.
const SOON: Duration = Duration::from_millis(2);

/// The share of one client at a replica. A client is a name: all of its connections have one share.
#[derive(Debug, Default)]
pub struct ClientShare {
    /// The bytes of answers that the client has not taken yet.
    pub(crate) answers: AtomicUsize,
    account: Mutex<Account>,
}

/// What is known of a transaction when it asks to be let in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    pub(crate) thunk: ThunkId,
    /// The bytes of its arguments.
    bytes: usize,
    /// The staged transaction for which it reserves keys, and for how long.
    reserves: Option<(TransactionId, Duration)>,
    /// The staged transaction whose reservation ends when this one commits.
    releases: Option<TransactionId>,
}

impl Intent {
    /// The intent of a call, which may be invalid.
    pub fn of(call: &Submitted) -> Self {
        let (thunk, arguments) = (&call.thunk, &call.arguments);
        let (mut reserves, mut releases) = (None, call.holder());
        if *thunk.name == *Reserve::NAME
            && let Ok(reserve) = decode_value::<Reserve>(arguments)
        {
            let lasts = Duration::from_millis(reserve.lasts_ms).min(RESERVATION_MAX);
            match reserve.is_release() {
                true => releases = Some(reserve.holder),
                false => reserves = Some((reserve.holder, lasts)),
            }
        }
        Self {
            thunk: thunk.clone(),
            bytes: call.bytes(),
            reserves,
            releases,
        }
    }
}

/// The entry in the account for a transaction that was let in.
#[derive(Debug)]
pub(crate) struct Entry {
    intent: Intent,
    /// The expected cost of the transaction.
    expected: u64,
    /// The part of the expected cost that the client owes.
    owed: u64,
    /// Whether nothing was known of the thunk.
    is_first: bool,
}

/// What a client has spent, and what it is expected to spend.
#[derive(Debug, Default)]
struct Account {
    /// The expected cost of all its transactions that are not answered.
    open: u64,
    /// The recent cost of evaluating a transaction, by thunk.
    usual: Vec<(ThunkId, u64)>,
    /// The time at which the debt of the client is paid off.
    paid_at: Monotonic,
    /// The staged transactions for which it holds reservations, each with the latest time at which
    /// the reservation ends.
    reservations: BTreeMap<TransactionId, Monotonic>,
}

impl Entry {
    /// Whether the transaction uses up the turn of its node.
    pub(crate) fn is_long(&self) -> bool {
        self.expected >= LONG_FROM
    }

    /// Whether this price shows that the first transaction of a thunk can be long.
    pub(crate) fn is_warning(&self, price: u64) -> bool {
        self.is_first && price >= LONG_FROM
    }
}

/// Whether other clients are present when a transaction asks to be let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Company {
    /// No other client waits for evaluation.
    Alone,
    /// Other clients wait.
    Others {
        /// A long transaction is let in at this time at the earliest.
        turn: Monotonic,
        /// Whether first transactions count as long, because one has just been.
        is_wary: bool,
        /// From when on the worker has time to spare for this client, if it stays idle. The client
        /// then needs neither its share nor a turn.
        spare_at: Monotonic,
    },
}

impl ClientShare {
    /// Lets a transaction in. If it must wait, it returns the earliest time at which to try again.
    pub(crate) fn enter(&self, intent: &Intent, company: Company, now: Monotonic) -> Result<Entry, Monotonic> {
        self.account().enter(intent, company, now)
    }

    /// Notes the end of a transaction that was let in. `price` is the price of its evaluation;
    /// `None` if it is not known.
    pub(crate) fn end(&self, entry: &Entry, price: Option<u64>, is_committed: bool, is_alone: bool, now: Monotonic) {
        let mut account = self.account();
        account.open -= entry.expected;
        let cost = price.map_or(0, |price| {
            account.note(&entry.intent.thunk, price);
            counted(price + record_cost(entry.intent.bytes))
        });
        match entry.owed {
            // Nothing was charged when the transaction was let in.
            0 if !is_alone => account.owe(cost, now),
            0 => {}
            // The debt runs from the time at which the transaction was let in, not from its end.
            owed => {
                let owes = account.paid_at.minus(time_to_pay(owed)).plus(time_to_pay(cost));
                account.paid_at = owes.min(now.plus(DEBT_MAX));
            }
        }
        if is_committed && let Some(holder) = entry.intent.releases {
            account.reservations.remove(&holder);
        }
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        // Every change is complete in one step, even if a thread panics.
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Account {
    fn enter(&mut self, intent: &Intent, company: Company, now: Monotonic) -> Result<Entry, Monotonic> {
        let usual = self.usual_of(&intent.thunk).copied();
        let of_record = record_cost(intent.bytes);
        let expected = counted(match (usual, company) {
            (Some(usual), _) => usual + of_record,
            (None, Company::Others { is_wary: true, .. }) => LONG_FROM + of_record,
            (None, _) => UNKNOWN_COST.max(of_record),
        });
        let is_costly = expected > 0;
        let open_max = match company {
            _ if usual.is_none() => 0,
            // This is as much as one transaction may cost. It may also be several cheaper ones.
            Company::Others { .. } => EVALUATION_COST_MAX,
            Company::Alone => CLIENT_OPEN_COST_MAX,
        };
        if is_costly && self.open > 0 && self.open + expected > open_max {
            return Err(now.plus(SOON));
        }
        if let Company::Others { turn, spare_at, .. } = company {
            // A thunk of unknown cost gets no spare time, or new connections would avoid the turns.
            let spare_at = if usual.is_some() { spare_at } else { Monotonic::NEVER };
            let may_owe = if is_costly { Duration::ZERO } else { SMALL_ONES_UNTIL };
            let paid = self.paid_at.minus(may_owe);
            let due = if expected >= LONG_FROM { paid.max(turn) } else { paid };
            if spare_at <= now {
                self.paid_at = self.paid_at.min(now);
            } else if due > now {
                return Err(due.min(spare_at));
            }
        }
        if let Some((holder, lasts)) = intent.reserves {
            self.reservations.retain(|_, until| *until > now);
            if !self.reservations.contains_key(&holder) && self.reservations.len() >= CLIENT_RESERVATIONS_MAX {
                return Err(now.plus(10 * SOON));
            }
            self.reservations.insert(holder, now.plus(lasts));
        }
        self.open += expected;
        let owed = if company == Company::Alone { 0 } else { expected };
        self.owe(owed, now);
        Ok(Entry {
            intent: intent.clone(),
            expected,
            owed,
            is_first: usual.is_none(),
        })
    }

    /// Adds a cost to the debt of the client.
    fn owe(&mut self, cost: u64, now: Monotonic) {
        if cost > 0 {
            let owes = self.paid_at.max(now).plus(time_to_pay(cost));
            self.paid_at = owes.min(now.plus(DEBT_MAX));
        }
    }

    /// Notes the price of a transaction of this thunk. The expected cost rises at once, and falls
    /// by an eighth each time.
    fn note(&mut self, thunk: &ThunkId, price: u64) {
        if let Some(usual) = self.usual_of(thunk) {
            *usual = price.max(*usual - usual.div_ceil(8));
            return;
        }
        if self.usual.len() >= THUNKS_MAX {
            self.usual.remove(0);
        }
        self.usual.push((thunk.clone(), price));
    }

    /// There are few thunks, and names are tested for equality much faster than they are ordered.
    fn usual_of(&mut self, thunk: &ThunkId) -> Option<&mut u64> {
        let mut all = self.usual.iter_mut();
        let name = thunk;
        all.find_map(|(known, usual)| name.is(known).then_some(usual))
    }
}

/// The part of a cost that counts: a small cost counts as nothing.
fn counted(cost: u64) -> u64 {
    if cost < COSTLY_FROM { 0 } else { cost }
}

/// The cost of storing and sending a record with arguments of so many bytes.
fn record_cost(bytes: usize) -> u64 {
    bytes as u64 * RECORD_BYTE_COST
}

fn time_to_pay(cost: u64) -> Duration {
    Duration::from_micros(cost * 1_000_000 / CLIENT_COST_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client;
    use plimsoll_core::key::Value;
    use plimsoll_core::thunk::{Merge, Put};

    const GREATEST: u64 = EVALUATION_COST_MAX;

    /// Other clients are present, and it is the turn of the node.
    const BESIDE: Company = others(Monotonic(0));

    const fn others(turn: Monotonic) -> Company {
        Company::Others {
            turn,
            is_wary: false,
            spare_at: Monotonic::NEVER,
        }
    }

    fn of<T: Thunk>(bytes: usize) -> Intent {
        Intent::of(&Submitted::bare(ThunkId::of::<T>(), Value::new(vec![0; bytes])))
    }

    fn at(ms: u64) -> Monotonic {
        Monotonic(1_000_000).plus(Duration::from_millis(ms))
    }

    /// How many transactions of this price are let in within so many milliseconds, if each ends 5
    /// ms later.
    fn let_in(share: &ClientShare, intent: &Intent, price: u64, is_alone: bool, ms: std::ops::Range<u64>) -> u64 {
        let company = if is_alone { Company::Alone } else { BESIDE };
        let (mut open, mut count) = (Vec::new(), 0);
        for ms in ms {
            open.retain(|(begun, entry)| {
                let has_ended = begun + 5 <= ms;
                if has_ended {
                    share.end(entry, Some(price), true, is_alone, at(ms));
                }
                !has_ended
            });
            while open.len() < 1_000
                && let Ok(entry) = share.enter(intent, company, at(ms))
            {
                open.push((ms, entry));
                count += 1;
            }
        }
        open.iter()
            .for_each(|(_, entry)| share.end(entry, None, false, is_alone, at(0)));
        count
    }

    #[test]
    fn costly_transactions_beside_others_come_in_at_the_rate_of_a_share() {
        let share = ClientShare::default();
        let seconds = 10;
        let count = let_in(&share, &of::<Merge>(100), GREATEST, false, 0..1_000 * seconds);
        let paid = seconds * CLIENT_COST_PER_SECOND / GREATEST;
        assert!(
            (paid / 2..=paid + 5).contains(&count),
            "{count} came in, and {paid} are paid"
        );
    }

    #[test]
    fn a_client_that_is_alone_is_held_back_by_what_is_under_way_only() {
        let share = ClientShare::default();
        let count = let_in(&share, &of::<Merge>(100), GREATEST, true, 0..1_000);
        let at_once = CLIENT_OPEN_COST_MAX / GREATEST;
        assert!(
            count >= (at_once - 1) * 1_000 / 6,
            "{count} came in, {at_once} at a time"
        );
        assert!(
            share.enter(&of::<Merge>(100), BESIDE, at(1_000)).is_ok(),
            "it owes nothing for that"
        );
    }

    #[test]
    fn small_transactions_are_not_held_back_also_after_a_costly_one() {
        let share = ClientShare::default();
        let small = of::<Put>(100);
        assert!(let_in(&share, &small, 0, false, 0..10) >= 1_000);
        let costly = share.enter(&of::<Merge>(100), BESIDE, at(20)).unwrap();
        share.end(&costly, Some(GREATEST), true, false, at(25));
        let next = share.enter(&of::<Merge>(100), BESIDE, at(26)).unwrap_err();
        assert!(next > at(100), "the next one comes in at {next:?}");
        assert!(let_in(&share, &small, 0, false, 30..40) >= 1_000);
        // After many costly transactions at once, which could not be foreseen, even small ones must
        // wait, but no longer than for the largest debt.
        for _ in 0..20 {
            share.account().owe(GREATEST, at(50));
        }
        assert!(share.enter(&small, BESIDE, at(60)).unwrap_err() <= at(50).plus(DEBT_MAX));
    }

    #[test]
    fn a_long_transaction_waits_for_its_turn_beside_others_and_a_shorter_one_does_not() {
        let share = ClientShare::default();
        for (price, waits) in [(GREATEST, true), (LONG_FROM / 2, false)] {
            share.account().usual = vec![(ThunkId::of::<Merge>(), price)];
            let merge = of::<Merge>(100);
            let entered = share.enter(&merge, others(at(9)), at(8));
            assert_eq!(entered.as_ref().err(), waits.then_some(&at(9)));
            assert_eq!(entered.as_ref().ok().map(Entry::is_long), (!waits).then_some(false));
        }
    }

    #[test]
    fn bytes_of_records_count_before_anything_is_evaluated() {
        let share = ClientShare::default();
        let large = of::<Put>(900_000);
        let first = share.enter(&large, BESIDE, at(0)).unwrap();
        assert!(share.enter(&large, BESIDE, at(1)).is_err(), "one at a time");
        share.end(&first, Some(0), true, false, at(2));
        let next = share.enter(&large, BESIDE, at(2)).unwrap_err();
        assert!(next >= at(0).plus(time_to_pay(900_000 * RECORD_BYTE_COST)));
    }

    #[test]
    fn what_has_no_end_here_costs_nothing() {
        let share = ClientShare::default();
        let entry = share.enter(&of::<Put>(900_000), BESIDE, at(0)).unwrap();
        share.end(&entry, None, false, false, at(1));
        assert!(share.enter(&of::<Put>(900_000), BESIDE, at(1)).is_ok());
    }

    #[test]
    fn a_client_holds_some_reservations_and_the_next_one_when_one_has_ended() {
        let (share, thunk) = (ClientShare::default(), ThunkId::of::<Reserve>());
        let reserve = |number: usize, keys: &[&str]| {
            let reserve = Reserve {
                holder: TransactionId::from_parts(1, [number as u8; 10]),
                keys: keys.iter().map(|key| (*key).into()).collect(),
                ranges: Vec::new(),
                lasts_ms: 2_000,
            };
            Intent::of(&Submitted::bare(thunk.clone(), client::arguments(&reserve).unwrap()))
        };
        // No other client is present, and the reservations cost almost nothing.
        share.account().note(&thunk, 0);
        let end = |entry: &Entry| share.end(entry, Some(0), true, true, at(0));
        for number in 0..CLIENT_RESERVATIONS_MAX {
            end(&share.enter(&reserve(number, &["a"]), Company::Alone, at(0)).unwrap());
        }
        let more = reserve(CLIENT_RESERVATIONS_MAX, &["a"]);
        assert!(share.enter(&more, Company::Alone, at(0)).is_err());
        end(&share
            .enter(&reserve(0, &["b"]), Company::Alone, at(0))
            .expect("one that it has may be made again"));
        end(&share.enter(&reserve(0, &[]), Company::Alone, at(0)).unwrap());
        end(&share.enter(&more, Company::Alone, at(0)).expect("it has let go of one"));
        assert!(share.enter(&reserve(0, &["a"]), Company::Alone, at(0)).is_err());
        assert!(
            share.enter(&reserve(0, &["a"]), Company::Alone, at(2_001)).is_ok(),
            "they have expired"
        );
    }
}
