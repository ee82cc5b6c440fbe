//! Evaluates records of format 1 as their release did.

use std::time::Duration;

use serde::Deserialize;

use plimsoll_core::codec::{decode_plain, decode_value, encode_plain, encode_value};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::limits::{RESERVATION_BYTES_MAX, RESERVATION_MAX, RESERVATIONS_MAX};
use plimsoll_core::record::legacy;
use plimsoll_core::thunk::{Effects, Guarded, Registry, Reservations, Reserve, Thunk, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Outcome, ThunkId, Transaction};

/// The effects of a record. The thread must use the shapeless dialect. The error says in words why
/// this release cannot compute them.
pub(in super::super) fn evaluate(
    registry: &Registry,
    transaction: &Transaction,
    now: Timestamp,
    view: &dyn View,
) -> Result<Effects, String> {
    if transaction.call.thunk.name == Reserve::NAME {
        return reserve(&transaction.call.arguments, now, view)
            .ok_or_else(|| format!("the reservation at {now} cannot be decoded"));
    }
    let transaction = current(transaction);
    let thunk = transaction.call.thunk.clone();
    let effects = registry.evaluate(&transaction, now, view).map_err(|_| {
        format!(
            "its log has unflushed transactions of thunk {thunk}, and format 1 did not store their results; open or \
             rebuild it with a program that has this thunk"
        )
    })?;
    match &effects.outcome {
        Outcome::Aborted(Abort::TooCostly { limit }) => Err(format!(
            "an unflushed transaction of thunk {thunk} touches more than {limit} bytes, which this release does not \
             evaluate; run the earlier release for a minute, so that it flushes"
        )),
        Outcome::Aborted(Abort::Malformed(text)) if text.contains("arguments") => Err(format!(
            "thunk {thunk} no longer takes the arguments that are in the log ({text}); migrate before you edit it"
        )),
        Outcome::Aborted(Abort::KeyMissed { .. }) => Err(format!(
            "thunk {thunk} no longer declares its keys; migrate before you edit it"
        )),
        _ => Ok(effects),
    }
}

/// The same transaction with today's version of the guarded thunk, whose arguments end with a
/// footprint. That one is empty: three lists without elements.
pub(super) fn current(transaction: &Transaction) -> Transaction {
    let mut transaction = transaction.clone();
    if transaction.call.is_bare() && transaction.call.thunk.name == Guarded::NAME {
        let arguments = Value::new([transaction.call.arguments.as_bytes(), &[0; 3]].concat());
        transaction.call = legacy::unwrap(ThunkId::of::<Guarded>(), arguments);
    }
    transaction
}

/// The first version of [`Reserve`], in which the client said since when it waits.
#[derive(Deserialize)]
struct FirstReserve {
    holder: TransactionId,
    since: Option<Timestamp>,
    keys: Vec<Key>,
    ranges: Vec<KeyRange>,
    lasts_ms: u64,
}

/// A stored reservation, which has not changed.
#[derive(Encode, Decode)]
struct Reservation {
    since: Timestamp,
    holder: TransactionId,
    until: Hlc,
    keys: Vec<Key>,
    ranges: Vec<KeyRange>,
}

fn reserve(arguments: &Value, now: Timestamp, view: &dyn View) -> Option<Effects> {
    let FirstReserve {
        holder,
        since,
        keys,
        ranges,
        lasts_ms,
    } = decode_value(arguments).ok()?;
    let since = since.map_or(now, |since| since.min(now));
    let stored = view
        .get(&Reservations::key())
        .map(|stored| decode_plain(stored.value.as_bytes()));
    let mut all: Vec<Reservation> = stored.transpose().ok()?.unwrap_or_default();
    all.retain(|reservation| reservation.until > now.hlc && reservation.holder != holder);
    if !keys.is_empty() || !ranges.is_empty() {
        let ends = ranges
            .iter()
            .flat_map(|range| [Some(range.start()), range.end()])
            .flatten();
        let bytes: usize = keys.iter().chain(ends).map(|key| key.as_bytes().len() + 8).sum();
        if bytes > RESERVATION_BYTES_MAX || all.len() >= RESERVATIONS_MAX {
            let outcome = Outcome::Aborted(Abort::Refused("there is no room for the reservation".to_owned()));
            return Some(Effects {
                outcome,
                writes: [].into(),
                cost: 0,
            });
        }
        let until = now.hlc.plus(Duration::from_millis(lasts_ms).min(RESERVATION_MAX));
        all.push(Reservation {
            since,
            holder,
            until,
            keys,
            ranges,
        });
        all.sort_by_key(|reservation| (reservation.since, reservation.holder));
    }
    let mut bytes = Vec::new();
    encode_plain(&all, &mut bytes);
    let writes = [(Reservations::key(), (!all.is_empty()).then(|| Value::new(bytes)))].into();
    Some(Effects {
        outcome: Outcome::Committed(encode_value(&since).ok()?),
        writes,
        cost: 0,
    })
}
