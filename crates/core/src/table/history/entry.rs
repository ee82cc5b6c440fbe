//! What an entry of a row's history holds. The order of fields and variants is their stored format.

use crate::codec::{Annexed, Datum, append_expiry, decode_plain, decode_value, encode_plain, without_annex};
use crate::encoding::{Decode, Encode};
use crate::id::IdPrefix;
use crate::key::{Value, with_buffer};
use crate::limits::VALUE_BYTES_MAX;
use crate::role::ClientName;
use crate::thunk::build::Build;
use crate::time::{Hlc, Timestamp};
use crate::transaction::ThunkId;

/// How much of the earlier value lies in the entry of a change. A row may fill a whole value, so
/// the rest needs a [tail](Entry::Tail).
pub(crate) const HEAD_BYTES_MAX: usize = VALUE_BYTES_MAX / 2;

#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Entry {
    Change {
        cause: Cause,
        /// The row as it was stored; `None` if there was none.
        before: Option<Value>,
        has_tail: bool,
        is_deletion: bool,
    },
    Tail(Value),
    Forgetting(Mark),
}

/// The call that has made a change. Each entry has it, since the rows of one transaction may lie in
/// different groups and scopes, and are forgotten one by one.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Cause {
    /// Not the whole id, because every reader of the row reads the entry as it is stored.
    pub(crate) id_prefix: IdPrefix,
    pub(crate) thunk: ThunkId,
    pub(crate) build: Option<Build>,
    pub(crate) caller: Option<ClientName>,
    /// Those that `audit` lists, each with its name. As a `Value`, a name needs no allocation.
    pub(crate) arguments: Vec<(Value, Value)>,
}

/// A range deletion, which leaves no entry for each row.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Mark {
    pub(crate) at: Timestamp,
    pub(crate) cause: Cause,
    /// Whether it has deleted the history, and not the rows.
    pub(crate) forgets: bool,
}

impl Entry {
    pub(crate) fn expiring_at(&self, expiry: Hlc) -> Value {
        with_buffer(|bytes| {
            encode_plain(self, bytes);
            append_expiry(bytes, expiry);
            Value::new(bytes)
        })
    }

    pub(crate) fn of(stored: &Value) -> Option<Self> {
        decode_plain(without_annex(stored.as_bytes())).ok()
    }
}

/// Whether storing a row as a new type has left all its values as they were. It may have added
/// fields.
#[cold]
pub(crate) fn keeps_values(before: &Value, after: &Value) -> bool {
    if Annexed::of(before.as_bytes()).is_none() {
        return before.as_bytes() == without_annex(after.as_bytes());
    }
    match (decode_value(before), decode_value(after)) {
        (Ok(before), Ok(after)) => is_kept_in(&before, &after),
        _ => false,
    }
}

fn is_kept_in(before: &Datum, after: &Datum) -> bool {
    match (before, after) {
        (Datum::Map(before), Datum::Map(after)) => before.iter().enumerate().all(|(position, (name, value))| {
            // A large map keeps its order, and must not be searched for each of its keys.
            let mut candidates = after.get(position).into_iter().chain(after);
            let same = candidates.find(|(other, _)| other == name);
            same.is_some_and(|(_, other)| is_kept_in(value, other))
        }),
        (Datum::List(before), Datum::List(after)) => {
            before.len() == after.len() && before.iter().zip(after).all(|(one, other)| is_kept_in(one, other))
        }
        _ => before == after,
    }
}
